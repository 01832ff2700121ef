//! Measures the size of a Raft snapshot of 20,000 instances, and whether taking it delays writes.
//!
//! It runs only the store, with one voter on a real disk. An instance is added and removed in turn,
//! each time with a durable entry. A snapshot is taken every few hundred entries, far more often
//! than in a daemon, so that many changes overlap with a snapshot.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use futures_util::future::BoxFuture;
use gantry_engine::state::{Applied, Command, InitCluster, STATE_LEVEL, STATE_LEVELS};
use gantry_model::config::{
    AdminState, Cluster, Disk, DiskLocation, DiskMode, DiskTemplate, Instance, Node, NodeGroup,
};
use gantry_model::deltas::ConfigDelta;
use gantry_model::ids::{
    ClusterUuid, DiskUuid, GroupUuid, InstanceUuid, MasterTerm, NodeUuid, RunEpoch, Serial,
};
use gantry_model::names::{ClusterName, GroupName, InstanceName, NodeName};
use gantry_model::params::{BackendOverrides, HvOverrides, HypervisorKind, PrivateParams};
use gantry_model::units::{MiB, Timestamp};
use gantry_store::{
    Compaction, DiskKind, RaftReply, RaftRequest, RaftThread, RaftTiming, RaftTransport, Store,
    StoreConfig, TransportError,
};
use tokio::time::Instant;
use uuid::Uuid;

use crate::daemon_fixture::{block_on, create_bench_dir};
use crate::harness::{Figure, Options, median, percentile};

const INSTANCES: usize = 20_000;
/// Instances added per log entry.
const BATCH: usize = 200;
/// Changes that are measured.
const CHANGES: usize = 6_000;
/// Entries between two snapshots.
const SNAPSHOT_INTERVAL: u64 = 500;
/// The timeout for store operations, long enough for any disk.
const TIMEOUT: Duration = Duration::from_secs(60);
const LOCAL_NODE: NodeUuid = NodeUuid(Uuid::from_u128(1));
const GROUP: GroupUuid = GroupUuid(Uuid::from_u128(2));

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    block_on(async {
        let n = options.repeats(INSTANCES);
        let n_changes = options.repeats(CHANGES);
        let (with_snapshots, dir) = time_changes(n, n_changes, SNAPSHOT_INTERVAL).await?;
        let snapshot = std::fs::metadata(dir.path().join("state.snapshot"));
        let mib = snapshot.context("no snapshot was made")?.len() as f64 / f64::from(1 << 20);
        let (without_snapshots, _) = time_changes(n, n_changes, u64::MAX).await?;
        let figure = |label: &str, statistic: fn(&[f64]) -> f64| Figure {
            peer: Some(("without snapshots", statistic(&without_snapshots))),
            ..Figure::without_peer(
                format!("a change while snapshots are made, {label}"),
                "ms",
                statistic(&with_snapshots),
            )
        };
        Ok(vec![
            Figure::without_peer(format!("snapshot of {n} instances"), "MiB", mib),
            figure("p50", median),
            figure("p99", |samples| percentile(samples, 99)),
            figure("at most", |samples| percentile(samples, 100)),
        ])
    })
}

/// Returns the latency of each change in milliseconds, and the store's directory.
async fn time_changes(
    n: usize,
    n_changes: usize,
    snapshot_every: u64,
) -> anyhow::Result<(Vec<f64>, tempfile::TempDir)> {
    let dir = create_bench_dir()?;
    let (store, term) = open(dir.path(), snapshot_every).await?;
    for from in (0..n).step_by(BATCH) {
        let deltas =
            (from..(from + BATCH).min(n)).map(add_instance_delta).collect::<anyhow::Result<_>>()?;
        commit(&store, term, deltas).await?;
    }
    let mut times = Vec::with_capacity(n_changes);
    for number in 0..n_changes {
        let instance = InstanceUuid(Uuid::from_u128(n as u128));
        let delta = match number % 2 {
            0 => add_instance_delta(n)?,
            _ => ConfigDelta::InstanceRemove { instance },
        };
        let started_at = Instant::now();
        commit(&store, term, vec![delta]).await?;
        times.push(started_at.elapsed().as_secs_f64() * 1e3);
    }
    store.shutdown().await?;
    Ok((times, dir))
}

async fn commit(store: &Store, term: MasterTerm, deltas: Vec<ConfigDelta>) -> anyhow::Result<()> {
    match store.propose(Command::Config { term, deltas }, TIMEOUT).await?.applied {
        Applied::Refused(fault) => bail!("the change was refused: {fault:?}"),
        _ => Ok(()),
    }
}

struct NoPeers;

impl RaftTransport for NoPeers {
    fn send(
        &self,
        _to: NodeUuid,
        _request: RaftRequest,
        _timeout: Duration,
    ) -> BoxFuture<'static, Result<RaftReply, TransportError>> {
        Box::pin(async { Err(TransportError::Unreachable { reason: "no peers".into() }) })
    }
}

async fn open(dir: &Path, snapshot_interval: u64) -> anyhow::Result<(Store, MasterTerm)> {
    let start = Instant::now();
    let clock = move || Timestamp(u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX));
    let store = Store::open(StoreConfig {
        dir: dir.to_owned(),
        node: LOCAL_NODE,
        in_use: false,
        known_revision: gantry_model::ids::Revision(0),
        clock: Arc::new(clock),
        transport: Arc::new(NoPeers),
        disk: DiskKind::Real,
        raft_thread: RaftThread::Dedicated,
        timing: RaftTiming::default(),
        compaction: Compaction { snapshot_interval, keep: SNAPSHOT_INTERVAL },
        levels: STATE_LEVELS,
        seed: 1,
    })
    .await?;
    let now = Timestamp::default();
    let name = ClusterName::new("cluster.bench")?;
    let host = NodeName::new("node1.bench")?;
    let address = "127.0.0.1:1811".to_owned();
    let entry = InitCluster {
        cluster: Cluster {
            candidate_pool_size: 1,
            ..Cluster::new(ClusterUuid(Uuid::from_u128(3)), name, now)
        },
        group: NodeGroup::new(GROUP, GroupName::new("default")?, now),
        node: Node { master_candidate: true, ..Node::new(LOCAL_NODE, host, address, GROUP, now) },
        level: STATE_LEVEL,
    };
    store.bootstrap(entry).await?;
    let term = store.take_over(TIMEOUT).await?;
    Ok((store, term))
}

fn add_instance_delta(number: usize) -> anyhow::Result<ConfigDelta> {
    let number = number as u128;
    let now = Timestamp::default();
    let uuid = InstanceUuid(Uuid::from_u128(number));
    let disk = Disk {
        growth: None,
        uuid: DiskUuid(Uuid::from_u128(1 << 40 | number)),
        instance: uuid,
        index: 0,
        size: MiB(1024),
        mode: DiskMode::Rw,
        name: None,
        location: DiskLocation::Fake,
        damage: None,
        origin: None,
    };
    Ok(ConfigDelta::InstanceAdd(Box::new(Instance {
        uuid,
        name: InstanceName::new(&format!("web{number}.example"))?,
        primary: LOCAL_NODE,
        secondary: None,
        hvparams: HvOverrides::none(HypervisorKind::Fake),
        beparams: BackendOverrides::default(),
        os: "debian".into(),
        osparams: std::collections::BTreeMap::new(),
        osparams_private: PrivateParams::default(),
        disk_template: DiskTemplate::Fake,
        disks: vec![disk],
        nics: Vec::new(),
        admin_state: AdminState::Up,
        run_epoch: RunEpoch(1),
        async_replica: None,
        former_addresses: Vec::new(),
        suspension: None,
        grants: Default::default(),
        open_migration: None,
        unstopped: std::collections::BTreeSet::new(),
        settings: Default::default(),
        snapshots: Vec::new(),
        ctime: now,
        mtime: now,
        serial: Serial(1),
        tags: Vec::new(),
        network_port: None,
        machine: Default::default(),
        deleted: None,
        profile: None,
        forthcoming: None,
    })))
}
