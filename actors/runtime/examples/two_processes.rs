//! Example: actors in two processes exchange messages while one process is killed and restarted.

use std::time::Duration;
use std::{env, process};

use gantry_runtime::{Actor, Context, Handler, Protocol, QuickNode, Reply, SpawnOptions};
use gantry_wire::{Access, ActorPath, Message};

/// Asks for a greeting. An empty name makes the greeter panic.
#[derive(serde::Serialize, serde::Deserialize)]
struct Greet(String);

impl Message for Greet {
    const WIRE_NAME: &'static str = "greet";
    const ACCESS: Access = Access::Peer;
    type Reply = String;
}

struct Greeter;
impl Actor for Greeter {
    const KIND: &'static str = "greeter";
    fn protocol() -> Protocol<Self> {
        Protocol::new().on::<Greet>()
    }
}

impl Handler<Greet> for Greeter {
    fn handle(&mut self, Greet(name): Greet, reply: Reply<String>, _: &mut Context<Self>) {
        assert!(!name.is_empty(), "nobody to greet");
        reply.send(format!("hello {name}, this is process {}", process::id()));
    }
}

#[expect(clippy::print_stdout, clippy::disallowed_methods, reason = "prints and spawns itself")]
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let args = env::args().skip(1).collect::<Vec<_>>();
    let timeout = Duration::from_secs(20);
    let scratch = env::temp_dir().join(format!("gantry-two-processes-{}", process::id()));
    let dir = args.first().map_or(scratch, Into::into);
    let (this, other) = if args.is_empty() { (1, 2) } else { (2, 1) };
    let node = QuickNode::start(&dir, this)?;
    node.system.spawn(ActorPath::new("/greeter")?, SpawnOptions::default(), || Greeter)?;
    let remote_greeter =
        node.system.remote::<Greet>(QuickNode::node_id(other), ActorPath::new("/greeter")?);
    if let Some(addr) = args.get(1) {
        node.add_peer(other, addr.parse()?);
        println!("2 hears: {}", remote_greeter.ask(Greet("two".into()), timeout).await?);
        std::future::pending::<()>().await;
    }
    let mut nodes = node.system.watch_nodes();
    for name in ["one", "one again"] {
        let mut command = process::Command::new(env::current_exe()?);
        let mut child = command.arg(&dir).arg(node.addr.to_string()).spawn()?;
        while !matches!(nodes.recv().await?, gantry_link::PeerEvent::Up(_)) {}
        for name in [name, "", "after the panic"] {
            println!("1 hears: {:?}", remote_greeter.ask(Greet(name.into()), timeout).await);
        }
        child.kill()?;
        println!("process {} killed: {}", child.id(), child.wait()?);
    }
    Ok(std::fs::remove_dir_all(dir)?)
}
