//! Shared test fixtures: an initial cluster, commands, and a clock that follows virtual time.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_engine::state::{Applied, Command, InitCluster, STATE_LEVEL, STATE_LEVELS};
use gantry_model::config::{Cluster, DiskTemplate, Node, NodeGroup};
use gantry_model::ids::{ClusterUuid, GroupUuid, JobId, MasterTerm, NodeUuid, Revision};
use gantry_model::names::{ClusterName, GroupName, NodeName};
use gantry_model::opcodes::{NewJob, OpRequest, TestDelay};
use gantry_model::params::HypervisorKind;
use gantry_model::units::{Millis, Timestamp};
use gantry_store::disk::FaultyDisk;
use gantry_store::{
    Clock, Committed, Compaction, DiskKind, ProposeError, RaftReply, RaftRequest, RaftThread,
    RaftTiming, RaftTransport, Store, StoreConfig, TransportError,
};
use gantry_wire::RequestId;
use uuid::Uuid;

/// The timeout for any operation that is expected to succeed.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) fn node(number: u128) -> NodeUuid {
    NodeUuid(Uuid::from_u128(number))
}

pub(crate) fn init_command(this: NodeUuid) -> InitCluster {
    let at = Timestamp(1_700_000_000_000_000);
    let group = GroupUuid(Uuid::from_u128(0xa0));
    InitCluster {
        cluster: Cluster {
            enabled_hypervisors: vec![HypervisorKind::Fake],
            enabled_disk_templates: vec![DiskTemplate::Fake],
            file_storage_dir: "/srv/gantry".into(),
            ..Cluster::new(
                ClusterUuid(Uuid::from_u128(0xc0)),
                ClusterName::new("cluster1").expect("valid"),
                at,
            )
        },
        group: NodeGroup::new(group, GroupName::new("default").expect("valid"), at),
        node: Node {
            master_candidate: true,
            ..Node::new(
                this,
                NodeName::new("node1").expect("valid"),
                "127.0.0.1:1811".into(),
                group,
                at,
            )
        },
        level: STATE_LEVEL,
    }
}

/// A command that submits one job under the request ID `request`.
pub(crate) fn submit_command(term: MasterTerm, request: u128) -> Command {
    let delay = TestDelay { duration: Millis(1).into(), ..TestDelay::default() };
    Command::Submit {
        term,
        request: RequestId(Uuid::from_u128(request)),
        jobs: vec![NewJob { ops: vec![OpRequest::from(delay)] }],
        secrets: std::collections::BTreeMap::new(),
    }
}

/// Submits one job and returns its ID.
pub(crate) async fn submit_one(
    store: &Store,
    term: MasterTerm,
    request: u128,
) -> Result<JobId, ProposeError> {
    let Committed { applied, .. } = store.propose(submit_command(term, request), TIMEOUT).await?;
    match applied {
        Applied::Jobs(ids) => Ok(ids[0]),
        other => panic!("submitting answered {other:?}"),
    }
}

/// A clock that follows tokio's time.
pub(crate) fn clock() -> Clock {
    let start = tokio::time::Instant::now();
    Arc::new(move || Timestamp(1_700_000_000_000_000 + start.elapsed().as_micros() as u64))
}

/// The transport of a node without peers.
pub(crate) struct NoPeers;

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

pub(crate) fn real_disk_config(dir: &Path) -> StoreConfig {
    StoreConfig {
        dir: dir.to_owned(),
        node: node(1),
        in_use: false,
        known_revision: Revision(0),
        clock: clock(),
        transport: Arc::new(NoPeers),
        disk: DiskKind::Real,
        raft_thread: RaftThread::Dedicated,
        timing: RaftTiming::default(),
        compaction: Compaction::default(),
        levels: STATE_LEVELS,
        seed: 1,
    }
}

pub(crate) fn simulated_config(disk: &FaultyDisk) -> StoreConfig {
    StoreConfig {
        dir: "simulated".into(),
        disk: DiskKind::Backend(Arc::new(disk.clone())),
        raft_thread: RaftThread::Caller,
        ..real_disk_config(Path::new(""))
    }
}

/// Bootstraps a single-node cluster and starts a master term.
pub(crate) async fn bootstrap(config: StoreConfig) -> (Store, MasterTerm) {
    let this = config.node;
    let store = Store::open(config).await.expect("opens");
    store.bootstrap(init_command(this)).await.expect("bootstraps");
    let term = store.take_over(TIMEOUT).await.expect("takes over");
    (store, term)
}

/// Formats an error and all its causes on one line.
pub(crate) fn error_chain(error: &dyn std::error::Error) -> String {
    match error.source() {
        Some(source) => format!("{error}: {}", error_chain(source)),
        None => error.to_string(),
    }
}
