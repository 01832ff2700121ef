//! Measures durable proposals on a single voter with a real disk, sequentially and concurrently.
//!
//! Run it with `cargo run -p gantry-store --example throughput [directory]`. The directory selects
//! the disk to measure, and defaults to the current directory.
#![expect(clippy::print_stdout, reason = "its output is its purpose")]

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_engine::state::{Applied, Command, InitCluster, STATE_LEVEL, STATE_LEVELS};
use gantry_model::config::{Cluster, Node, NodeGroup};
use gantry_model::ids::{ClusterUuid, GroupUuid, MasterTerm, NodeUuid, Revision};
use gantry_model::names::{ClusterName, GroupName, NodeName};
use gantry_model::opcodes::{NewJob, OpRequest, TestDelay};
use gantry_model::units::Timestamp;
use gantry_store::{
    Compaction, DiskKind, RaftReply, RaftRequest, RaftThread, RaftTiming, RaftTransport, Store,
    StoreConfig, TransportError,
};
use gantry_wire::RequestId;
use tokio::time::Instant;
use uuid::Uuid;

/// Number of sequential proposals.
const N_SEQUENTIAL: u128 = 500;
/// Number of concurrent proposals per round.
const N_CONCURRENT: u128 = 1_000;
/// Number of concurrent rounds; the median is reported.
const N_ROUNDS: u128 = 4;
/// A timeout that is long enough for any disk.
const TIMEOUT: Duration = Duration::from_secs(60);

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

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let parent = std::env::args().nth(1).map_or_else(|| PathBuf::from("."), PathBuf::from);
    let dir = tempfile::tempdir_in(parent)?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(run(dir.path()))
}

async fn run(dir: &Path) -> Result<(), Box<dyn std::error::Error>> {
    let node_id = NodeUuid(Uuid::from_u128(1));
    let start = Instant::now();
    let store = Store::open(StoreConfig {
        dir: dir.to_owned(),
        node: node_id,
        in_use: false,
        known_revision: Revision(0),
        clock: Arc::new(move || Timestamp(start.elapsed().as_micros() as u64)),
        transport: Arc::new(NoPeers),
        disk: DiskKind::Real,
        raft_thread: RaftThread::Dedicated,
        timing: RaftTiming::default(),
        compaction: Compaction::default(),
        levels: STATE_LEVELS,
        seed: 1,
    })
    .await?;
    store.bootstrap(init(node_id)?).await?;
    let term = store.take_over(TIMEOUT).await?;

    let mut latencies = Vec::new();
    for request in 0..N_SEQUENTIAL {
        let started = Instant::now();
        submit(&store, term, request).await?;
        latencies.push(started.elapsed());
    }
    latencies.sort_unstable();
    let percentile = |percent: usize| latencies[latencies.len() * percent / 100];
    println!(
        "one at a time: p50 {:?}, p90 {:?}, p99 {:?}",
        percentile(50),
        percentile(90),
        percentile(99)
    );

    let mut rounds = Vec::new();
    for round in 1..=N_ROUNDS {
        let started = Instant::now();
        let proposals: Vec<_> = (0..N_CONCURRENT)
            .map(|i| {
                let store = store.clone();
                let request = round * 1_000_000 + i;
                gantry_tasks::spawn_once(async move { submit(&store, term, request).await })
            })
            .collect();
        for proposal in proposals {
            proposal.await??;
        }
        rounds.push(started.elapsed());
    }
    rounds.sort_unstable();
    let median = rounds[rounds.len() / 2];
    let per_second = N_CONCURRENT as f64 / median.as_secs_f64();
    println!("{N_CONCURRENT} at once: all after {median:?} (median), {per_second:.0} per second");
    let entries = store.snapshot().revision;
    let started = Instant::now();
    store.shutdown().await?;
    println!("{entries} entries, shut down in {:?}", started.elapsed());
    let started = Instant::now();
    drop(store);
    println!("dropped in {:?}", started.elapsed());
    Ok(())
}

async fn submit(store: &Store, term: MasterTerm, request: u128) -> Result<(), String> {
    let command = Command::Submit {
        term,
        request: RequestId(Uuid::from_u128(request)),
        jobs: vec![NewJob { ops: vec![OpRequest::from(TestDelay::default())] }],
        secrets: std::collections::BTreeMap::new(),
    };
    match store.propose(command, TIMEOUT).await.map_err(|error| error.to_string())?.applied {
        Applied::Jobs(_) => Ok(()),
        other => Err(format!("submitting answered {other:?}")),
    }
}

fn init(node_id: NodeUuid) -> Result<InitCluster, Box<dyn std::error::Error>> {
    let created_at = Timestamp::default();
    let group = GroupUuid(Uuid::from_u128(2));
    Ok(InitCluster {
        cluster: Cluster {
            candidate_pool_size: 1,
            ..Cluster::new(
                ClusterUuid(Uuid::from_u128(3)),
                ClusterName::new("cluster1")?,
                created_at,
            )
        },
        group: NodeGroup::new(group, GroupName::new("default")?, created_at),
        node: Node {
            master_candidate: true,
            ..Node::new(
                node_id,
                NodeName::new("node1")?,
                "127.0.0.1:1811".into(),
                group,
                created_at,
            )
        },
        level: STATE_LEVEL,
    })
}
