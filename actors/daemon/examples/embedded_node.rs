//! Embeds a node in another program: creates a one-node cluster and an instance, then stops.
//!
//! ```text
//! cargo run -p gantry-daemon --example embedded_node
//! ```
//!
//! The guest runs under the fake hypervisor, so the example works on any machine. It shows all that
//! an embedder needs: [`init`] creates the state directory, [`RunningNode`] is the daemon, and a
//! [`Client`] talks to it over the same link that the command line uses.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use gantry_client::views::InstanceView;
use gantry_client::{Client, ClientConfig};
use gantry_daemon::{InitOptions, NodeExit, NodeOptions, RunningNode, StateDir, init};
use gantry_model::config::{ClusterSettings, DiskTemplate, InstancePolicy, NicParams};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::{InstanceCreate, NewJob, OpRequest};
use gantry_model::params::{BackendParams, HypervisorDefaults, HypervisorKind};

/// How long the client may take to close its connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

#[cfg_attr(test, expect(dead_code, reason = "a test calls run"))]
fn main() -> Result<(), Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let dir = tempfile::tempdir()?;
    let summary = runtime.block_on(run(dir.path()))?;
    println!("{summary}");
    Ok(())
}

/// Runs the example in `dir` and returns the name and status of the instance.
pub(crate) async fn run(dir: &Path) -> Result<String, Box<dyn Error>> {
    // Needed only once, when the cluster is created.
    let state_dir = StateDir::new(dir.join("state"));
    init(&state_dir, options(dir)?).await?;

    // Needed at every start of the program. The node runs on its own threads.
    let node = RunningNode::start(NodeOptions {
        // A free port; a real node listens at its own address.
        listen: Some("127.0.0.1:0".parse()?),
        ..NodeOptions::new(state_dir.clone())
    })
    .await?;
    println!("{} listens at {}", node.file().name, node.address());

    let summary = create_instance(&state_dir).await?;

    // Runs until the future completes or the node leaves its cluster. Real guests keep running.
    let exit = node.run(std::future::ready(())).await?;
    assert_eq!(exit, NodeExit::Stopped);
    Ok(summary)
}

fn options(dir: &Path) -> Result<InitOptions, Box<dyn Error>> {
    Ok(InitOptions {
        cluster_name: "embedded.example".parse()?,
        node_name: "node1.example".parse()?,
        address: "127.0.0.1:1811".to_owned(),
        enabled_hypervisors: vec![HypervisorKind::Fake],
        enabled_disk_templates: vec![DiskTemplate::Diskless],
        file_storage_dir: dir.join("disks").display().to_string(),
        shared_file_storage_dir: dir.join("shared").display().to_string(),
        nicparams: NicParams::default(),
        mac_prefix: "aa:00:00".to_owned(),
        beparams: BackendParams::default(),
        hvparams: HypervisorDefaults::default(),
        candidate_pool_size: 1,
        settings: ClusterSettings::default(),
        policy: InstancePolicy::without_bounds(vec![DiskTemplate::Diskless]),
        secondary_ip: None,
    })
}

/// Acts as an ordinary client: submits a job, watches it and queries the instance.
async fn create_instance(state_dir: &StateDir) -> Result<String, Box<dyn Error>> {
    let config = ClientConfig::discover(state_dir.path(), None).await?;
    let client = Client::connect(config).await?;
    let create = InstanceCreate {
        pnode: Some(NodeName::new("node1.example")?),
        os_type: Some("noop".to_owned()),
        ..InstanceCreate::new(InstanceName::new("web1.example")?, DiskTemplate::Diskless)
    };
    // The job ID is returned once the job is on disk, so the job cannot be lost any more.
    let job = client.submit(vec![NewJob { ops: vec![OpRequest::from(create)] }]).await?;
    let job = job.into_iter().next().ok_or("no answer for the job")??;
    let mut watch = client.watch(job);
    while let Some(change) = watch.next(Duration::from_secs(10)).await? {
        for line in change.log {
            println!("job {job}: {}", line.text);
        }
        if let Some(fault) = change.fault {
            return Err(fault.into());
        }
    }
    let instance: InstanceView = client.get("web1.example").await?;
    let status = instance.status.ok_or("the node cannot read the guest's state")?;
    let summary = format!("{} {status}", instance.name);
    client.close(CLOSE_TIMEOUT).await;
    Ok(summary)
}
