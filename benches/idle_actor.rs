//! Measures the memory that an idle actor uses.
//!
//! It compares the resident memory of a fresh process before and after spawning many actors.

use std::time::Duration;

use anyhow::{Context as _, bail};
use gantry_runtime::{Actor, Platform, Protocol, SpawnOptions, System, SystemConfig, simulate};
use gantry_wire::{ActorPath, BootId, NodeId};
use uuid::Uuid;

use crate::child::{PeerProcess, print_to_parent, resident_kib};
use crate::harness::{Budget, Figure, Options};

const N_ACTORS: usize = 100_000;

/// Actors spawned between two yields. Small, so that the queue of pending spawns is not measured.
const SPAWN_BATCH: usize = 100;

const OURS: &str = "ours";
const ACTIX: &str = "actix";
const RAW: &str = "raw";

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let n = options.repeats(N_ACTORS);
    let mut bytes = [const { Vec::new() }; 3];
    for _ in 0..options.passes(3) {
        for (samples, kind) in bytes.iter_mut().zip([OURS, ACTIX, RAW]) {
            let child = PeerProcess::start(&["idle", kind, &n.to_string()])?;
            samples.push(
                child
                    .first_line
                    .parse::<f64>()
                    .with_context(|| format!("told: {}", child.first_line))?,
            );
        }
    }
    let [ours, actix, raw] = bytes;
    let label = format!("idle actor, of {n}");
    Ok(vec![
        Figure::from_passes(&label, "bytes", &ours, ("plain actix", &actix))
            .with_budget(Budget::Max(1536.0)),
        Figure::from_passes(&label, "bytes", &ours, ("raw tokio task and mpsc", &raw)),
    ])
}

struct Idle;

impl Actor for Idle {
    const KIND: &'static str = "idle";
    fn protocol() -> Protocol<Self> {
        Protocol::new()
    }
}

struct PlainIdle;

impl actix::Actor for PlainIdle {
    type Context = actix::Context<Self>;
}

/// Runs in the child process: spawns `n` actors of one kind and reports the bytes per actor.
pub(crate) fn serve(kind: &str, n: usize) -> anyhow::Result<()> {
    let kind = kind.to_owned();
    let kib = simulate(async move {
        match kind.as_str() {
            OURS => measure_ours(n).await,
            ACTIX => {
                let mut addrs = Vec::with_capacity(n);
                measure_growth_kib(n, |_| {
                    addrs.push(actix::Actor::start(PlainIdle));
                    Ok(())
                })
                .await
            }
            RAW => {
                let mut senders = Vec::with_capacity(n);
                measure_growth_kib(n, |_| {
                    let (sender, mut queue) = tokio::sync::mpsc::unbounded_channel::<()>();
                    tokio::task::spawn_local(async move { while queue.recv().await.is_some() {} });
                    senders.push(sender);
                    Ok(())
                })
                .await
            }
            other => bail!("nobody is called {other:?}"),
        }
    })?;
    print_to_parent(&format!("{}", kib * 1024 / n as u64))
}

async fn measure_ours(n: usize) -> anyhow::Result<u64> {
    let id = Uuid::from_u128(1);
    let config = SystemConfig { node: NodeId(id), boot: BootId(id) };
    let system = System::new(Platform::simulated(1), config);
    let kib = measure_growth_kib(n, |number| {
        let path = ActorPath::new(&format!("/idle/{number}"))?;
        drop(system.spawn(path, SpawnOptions::default(), || Idle)?);
        Ok(())
    })
    .await?;
    let n_live = system.actors().len();
    if n_live != n {
        bail!("{n_live} actors live, {n} were spawned");
    }
    Ok(kib)
}

/// Calls `spawn` `n` times and returns the growth of resident memory in KiB.
async fn measure_growth_kib(
    n: usize,
    mut spawn: impl FnMut(usize) -> anyhow::Result<()>,
) -> anyhow::Result<u64> {
    let before = resident_kib(std::process::id())?;
    for number in 0..n {
        spawn(number)?;
        if number % SPAWN_BATCH == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    Ok(resident_kib(std::process::id())?.saturating_sub(before))
}
