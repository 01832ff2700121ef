//! Measures the cost of an `ask` to an actor in another process.
//!
//! It compares the QUIC link, using mutual TLS, with plain quinn and with raw UDP. Each of the
//! three has its own server process.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use anyhow::Context as _;
use gantry_runtime::{
    Actor, ActorRef, Ask, Context, Handler, LocalRef, Protocol, QuickNode, Reply, SpawnOptions,
    Thread,
};
use gantry_wire::{Access, ActorPath, Message};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::child::{PeerProcess, cpu_us, print_to_parent, wait_for_parent};
use crate::harness::{Budget, Figure, Options, median};
use crate::quinn_peer::QuinnPeer;
use crate::udp_peer::UdpPeer;

const ROUND_TRIPS: usize = 1_000;
const PIPELINED: usize = 20_000;
const IN_FLIGHT: usize = 256;
const ONE_WAY: usize = 20_000;
/// Messages sent per reply. This is below the mailbox capacity, so that no message is rejected.
const BURST: usize = 2_000;
const ASK_TIMEOUT: Duration = Duration::from_secs(20);

/// The node numbers of the client and the server.
const CLIENT_NODE: u64 = 1;
const SERVER_NODE: u64 = 2;

/// A message of about 100 bytes, with the field types that real messages use.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Record {
    number: u64,
    wants_answer: bool,
    name: String,
    #[serde(with = "as_bytes")]
    payload: Vec<u8>,
}

/// Serializes a `Vec<u8>` as a byte string. A sequence of numbers would cost twice as much.
mod as_bytes {
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        bytes::Bytes::copy_from_slice(bytes).serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<u8>, D::Error> {
        bytes::Bytes::deserialize(deserializer).map(Vec::from)
    }
}

impl Record {
    pub(crate) fn new(number: u64) -> Self {
        let name = "instance1.example.org".to_owned();
        Self { number, wants_answer: true, name, payload: vec![7; 24] }
    }

    pub(crate) fn with_wants_answer(self, wants_answer: bool) -> Self {
        Self { wants_answer, ..self }
    }

    pub(crate) fn wants_answer(&self) -> bool {
        self.wants_answer
    }

    /// Builds the reply to this record.
    pub(crate) fn into_reply(self) -> Self {
        Self { number: self.number + 1, ..self }
    }
}

impl Message for Record {
    const WIRE_NAME: &'static str = "bench.record";
    const ACCESS: Access = Access::Peer;
    type Reply = Record;
}

/// The average cost per message of a stream of messages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MessageCost {
    wall_us: f64,
    client_cpu_us: f64,
    server_cpu_us: f64,
}

impl MessageCost {
    pub(crate) fn from_totals(
        n: usize,
        wall_us: f64,
        client_cpu_us: f64,
        server_cpu_us: f64,
    ) -> Self {
        let n = n as f64;
        Self {
            wall_us: wall_us / n,
            client_cpu_us: client_cpu_us / n,
            server_cpu_us: server_cpu_us / n,
        }
    }
}

struct Echo;

impl Actor for Echo {
    const KIND: &'static str = "echo";
    fn protocol() -> Protocol<Self> {
        Protocol::new().on::<Record>()
    }
}

impl Handler<Record> for Echo {
    fn handle(&mut self, message: Record, reply: Reply<Record>, _ctx: &mut Context<Self>) {
        reply.send(message.into_reply());
    }
}

fn echo_path() -> anyhow::Result<ActorPath> {
    ActorPath::new("/echo").context("a path")
}

fn control_thread_options() -> SpawnOptions {
    SpawnOptions { thread: Thread::Control, ..SpawnOptions::default() }
}

pub(crate) fn serve(dir: &Path) -> anyhow::Result<()> {
    let node = QuickNode::start(dir, SERVER_NODE)?;
    node.system.spawn(echo_path()?, control_thread_options(), || Echo)?;
    print_to_parent(&node.addr.to_string())?;
    wait_for_parent();
    Ok(())
}

/// The client actor and the server process that it talks to.
struct EchoClient {
    actor: LocalRef<Echo>,
    echo: ActorRef<Record>,
    _node: QuickNode,
    server: PeerProcess,
}

impl EchoClient {
    fn start(dir: &Path) -> anyhow::Result<Self> {
        let node = QuickNode::start(dir, CLIENT_NODE)?;
        let server =
            PeerProcess::start(&["actor", dir.to_str().context("a path that is no text")?])?;
        node.add_peer(SERVER_NODE, server.first_line.parse()?);
        let actor =
            node.system.spawn(ActorPath::new("/asker")?, control_thread_options(), || Echo)?;
        let echo = node.system.remote::<Record>(QuickNode::node_id(SERVER_NODE), echo_path()?);
        Ok(Self { actor, echo, _node: node, server })
    }

    /// Runs `work` as a future of the client actor.
    fn run<T: Send + 'static, F>(
        &self,
        work: impl FnOnce(ActorRef<Record>) -> F + Send + 'static,
    ) -> anyhow::Result<T>
    where
        F: Future<Output = anyhow::Result<T>> + 'static,
    {
        let (result_tx, result_rx) = mpsc::channel();
        let echo = self.echo.clone();
        self.actor.act(move |_, ctx| {
            ctx.spawn_then(work(echo), move |_, result, _| {
                // Cannot fail, because the receiver waits below.
                let _received = result_tx.send(result);
            });
        })?;
        result_rx.recv().context("the asking actor failed")?
    }

    fn measure_round_trips_us(&self, n: usize) -> anyhow::Result<Vec<f64>> {
        self.run(move |echo| async move {
            let mut samples = Vec::with_capacity(n);
            for number in 0..n as u64 {
                let start = Instant::now();
                echo.ask(Record::new(number), ASK_TIMEOUT).await?;
                samples.push(start.elapsed().as_nanos() as f64 / 1e3);
            }
            Ok(samples)
        })
    }

    fn measure_cost<F>(
        &self,
        n: usize,
        work: impl FnOnce(ActorRef<Record>) -> F + Send + 'static,
    ) -> anyhow::Result<MessageCost>
    where
        F: Future<Output = anyhow::Result<()>> + 'static,
    {
        let client_cpu_us = cpu_us(std::process::id())?;
        let server_cpu_us = self.server.cpu_us()?;
        let start = Instant::now();
        self.run(work)?;
        let wall_us = start.elapsed().as_nanos() as f64 / 1e3;
        let client_cpu_us = cpu_us(std::process::id())? - client_cpu_us;
        let server_cpu_us = self.server.cpu_us()? - server_cpu_us;
        Ok(MessageCost::from_totals(n, wall_us, client_cpu_us, server_cpu_us))
    }

    fn measure_pipelined(&self, n: usize, in_flight: usize) -> anyhow::Result<MessageCost> {
        self.measure_cost(n, move |echo| async move {
            // Replies arrive in request order, so it is enough to wait for the oldest. The quinn
            // baseline does not spawn a task per request either.
            let mut window = VecDeque::with_capacity(in_flight);
            for number in 0..n as u64 {
                if window.len() == in_flight
                    && let Some(oldest) = window.pop_front()
                {
                    let oldest: Ask<Record> = oldest;
                    oldest.await.context("an answer was lost")?;
                }
                window.push_back(echo.ask(Record::new(number), ASK_TIMEOUT));
            }
            for ask in window {
                ask.await.context("an answer was lost")?;
            }
            Ok(())
        })
    }

    fn measure_one_way(&self, n: usize) -> anyhow::Result<MessageCost> {
        self.measure_cost(n, move |echo| async move {
            let mut n_sent = 0;
            while n_sent < n {
                let burst = BURST.min(n - n_sent);
                for number in 1..burst as u64 {
                    echo.tell(Record::new(number))?;
                }
                echo.ask(Record::new(0), ASK_TIMEOUT).await?;
                n_sent += burst;
            }
            Ok(())
        })
    }
}

#[derive(Default)]
struct CostSamples {
    wall_us: Vec<f64>,
    client_cpu_us: Vec<f64>,
    server_cpu_us: Vec<f64>,
}

impl CostSamples {
    fn push(&mut self, flow: MessageCost) {
        self.wall_us.push(flow.wall_us);
        self.client_cpu_us.push(flow.client_cpu_us);
        self.server_cpu_us.push(flow.server_cpu_us);
    }
}

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let n_passes = options.passes(21);
    let ours_dir = tempfile::tempdir()?;
    let quinn_dir = tempfile::tempdir()?;
    let udp = UdpPeer::start()?;
    let mut quinn = QuinnPeer::start(quinn_dir.path())?;
    // The node creates this directory itself, with permissions that protect its keys.
    let ours = EchoClient::start(&ours_dir.path().join("nodes"))?;
    let mut p50s = [const { Vec::new() }; 3];
    let [mut our_asks, mut quinn_asks, mut our_tells, mut quinn_tells] =
        std::array::from_fn(|_| CostSamples::default());
    // The first pass opens connections and warms caches; it does not count.
    for pass in 0..=n_passes {
        let n = options.repeats(ROUND_TRIPS);
        let trips = [
            udp.measure_round_trips_us(n)?,
            quinn.measure_round_trips_us(n)?,
            ours.measure_round_trips_us(n)?,
        ];
        let n = options.repeats(PIPELINED);
        let asks = [quinn.measure_pipelined(n, IN_FLIGHT)?, ours.measure_pipelined(n, IN_FLIGHT)?];
        let n = options.repeats(ONE_WAY);
        let tells = [quinn.measure_one_way(n)?, ours.measure_one_way(n)?];
        if pass > 0 {
            for (series, samples) in p50s.iter_mut().zip(trips) {
                series.push(median(&samples));
            }
            quinn_asks.push(asks[0]);
            our_asks.push(asks[1]);
            quinn_tells.push(tells[0]);
            our_tells.push(tells[1]);
        }
    }
    let [udp, quinn, ours] = p50s;
    let mut figures = vec![
        Figure::from_passes("ask one by one, p50", "us", &ours, ("raw UDP echo", &udp))
            .with_budget(Budget::RatioMax(4.5)),
        Figure::from_passes("ask one by one, p50", "us", &ours, ("plain quinn, mTLS", &quinn)),
    ];
    figures.extend(cost_figures("256 asks in flight", &our_asks, &quinn_asks, Some(1.5)));
    figures.extend(cost_figures("one-way messages", &our_tells, &quinn_tells, None));
    Ok(figures)
}

fn cost_figures(
    label: &str,
    ours: &CostSamples,
    quinn: &CostSamples,
    cpu_us_max: Option<f64>,
) -> [Figure; 3] {
    let figure = |part: &str, ours: &[f64], quinn: &[f64]| {
        Figure::from_passes(format!("{label}, {part}"), "us", ours, ("plain quinn, mTLS", quinn))
    };
    let cpu = |figure: Figure| match cpu_us_max {
        Some(max) => figure.with_budget(Budget::Max(max)),
        None => figure,
    };
    [
        figure("wall each", &ours.wall_us, &quinn.wall_us),
        cpu(figure("CPU each, near side", &ours.client_cpu_us, &quinn.client_cpu_us)),
        cpu(figure("CPU each, far side", &ours.server_cpu_us, &quinn.server_cpu_us)),
    ]
}
