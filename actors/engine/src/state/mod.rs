//! The replicated state machine: what every entry of the log means.
//!
//! [`ClusterState::apply`] is the only way the state changes. It checks preconditions and sets
//! values; it computes nothing that depends on when or where it runs. Time comes from the entry.
//! Every replica that applies the same entries has an equal state, and [`ClusterState::hash`] says
//! so. A clone is cheap (shared structure): it is what a snapshot, a query and a check work on.
//!
//! Who may call it: the store, for committed entries, in log order. Deliberately absent: deciding
//! what to propose (logical units and the job machine do), and everything volatile (lock queues,
//! waiting jobs, the picture of the nodes).

mod apply;
mod command;
mod config;
mod detached;
mod difference;
mod fencing;
mod find;
mod groups;
mod history;
mod holders;
mod images;
mod journal;
pub mod level;
mod merging;
mod networks;
mod past;
mod pool;
mod reconnecting;
mod recovery;
mod replica_sets;
mod replication;
mod repositories;
mod submitter;
mod tags;
mod touch;
mod transitions;
mod trust;
mod watcher;

#[cfg(feature = "schema")]
use std::collections::{BTreeMap as Map, BTreeSet as Set};
use std::io::Write;
use std::sync::Arc;

pub use command::{Applied, Command, ENTRY_BYTES_MAX, Entry, InitCluster, JobEntry, JobFact};
pub use fencing::{FENCING, Fencing, FencingEffect, SILENT_LOOKS};
pub use find::not_known;
pub(crate) use find::{not_found, unknown};
use gantry_model::config::backups::Repository;
use gantry_model::config::job_filters::JobFilter;
use gantry_model::config::replicas::ReplicaSet;
use gantry_model::config::trust::{ClusterTrust, SealedSecret};
use gantry_model::config::{
    Address, Cluster, DetachedDisk, Instance, JoinTokenRecord, Network, Node, NodeGroup, Successor,
};
use gantry_model::ids::{
    DiskUuid, FilterUuid, GroupUuid, InstanceUuid, JobId, NetworkUuid, NodeUuid, ReignId, Revision,
};
use gantry_model::jobs::JobRecord;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::names::{InstanceName, NodeName, RepositoryName, SecretName};
use gantry_model::params::PrivateParams;
use gantry_model::transitions::{GuestPast, Transition};
use gantry_wire::{CodecError, RequestId};
pub use history::{Emitted, HISTORY_RECORD_BYTES_MAX, HistoryEvent, HistoryHead, HistoryRecord};
pub use holders::{HolderRequests, HolderStep, Membership, VOTERS_MAX, n_voters};
use imbl::{OrdMap, OrdSet};
#[cfg(feature = "next-version")]
pub use level::{NEXT_LEVEL, NEXT_LEVELS};
pub use level::{NotPermitted, STATE_LEVEL, STATE_LEVEL_LOWEST, STATE_LEVELS};
pub use past::{Change, author_of};
pub use pool::PoolStanding;
pub use reconnecting::Reconnecting;
pub use recovery::{NUMBERS_SKIPPED, next_generation};
pub use repositories::Rounds;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
pub use submitter::Submitter;
pub use transitions::TRANSITIONS_MAX;
pub use trust::SECRETS_MAX;
pub(crate) use watcher::is_busy;
pub use watcher::{ATTEMPTS_MAX, WATCHER, Watcher, WatcherEffect};

pub use self::networks::NO_NETWORK;

/// Most unfinished jobs (row Q27). Each holds an actor and a record of a few KiB; lower would
/// refuse what scripts submit at once for a large cluster, higher lets a runaway script fill
/// memory.
pub const UNFINISHED_JOBS_MAX: usize = 5_000;

/// Most finished jobs kept in the state; the oldest are archived first. Ganeti's queue holds 5,000
/// before it must be archived. Lower and lists miss last night's jobs; higher and snapshots grow.
pub const FINISHED_JOBS_MAX: usize = 5_000;

/// Most opcodes in one job, and jobs in one submission: what a frame can carry and one entry of the
/// log should. Scripts that create a whole cluster's instances submit about 1,000.
pub const BATCH_MAX: usize = 5_000;

/// Most answered submissions remembered for repetition. A client repeats within seconds; at 3,000
/// jobs per second submitted one by one this still covers several.
pub const REQUESTS_MAX: usize = 20_000;

/// Everything that the master candidates agree on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterState {
    /// Rules and variants up to this level may appear in the log.
    pub level: u32,
    /// Log index of the last applied entry.
    pub revision: Revision,
    /// Log index of the last takeover.
    pub reign: ReignId,
    /// The node that took over.
    pub master: Option<NodeUuid>,
    /// The cluster; `None` before its first entry.
    pub cluster: Option<Arc<Cluster>>,
    /// Whether it has been destroyed: nothing is accepted any more.
    pub destroyed: bool,
    /// The cluster that this one was merged into: nothing is accepted any more.
    pub successor: Option<Successor>,
    #[cfg_attr(feature = "schema", schemars(with = "Map<GroupUuid, NodeGroup>"))]
    pub groups: OrdMap<GroupUuid, Arc<NodeGroup>>,
    #[cfg_attr(feature = "schema", schemars(with = "Map<NodeUuid, Node>"))]
    pub nodes: OrdMap<NodeUuid, Arc<Node>>,
    #[cfg_attr(feature = "schema", schemars(with = "Map<String, NodeUuid>"))]
    pub node_names: OrdMap<NodeName, NodeUuid>,
    #[cfg_attr(feature = "schema", schemars(with = "Map<InstanceUuid, Instance>"))]
    pub instances: OrdMap<InstanceUuid, Arc<Instance>>,
    #[cfg_attr(feature = "schema", schemars(with = "Map<String, InstanceUuid>"))]
    pub instance_names: OrdMap<InstanceName, InstanceUuid>,
    /// Disks that belong to no instance.
    #[cfg_attr(feature = "schema", schemars(with = "Map<DiskUuid, DetachedDisk>"))]
    pub detached: OrdMap<DiskUuid, Arc<DetachedDisk>>,
    /// Which replica of each mirrored disk is current. It is not part of the instance, because it
    /// changes while jobs hold the instance.
    #[cfg_attr(feature = "schema", schemars(with = "Map<DiskUuid, ReplicaSet>"))]
    pub replicas: OrdMap<DiskUuid, ReplicaSet>,
    /// Instances by the MAC addresses of their interfaces: no two interfaces have the same.
    #[cfg_attr(feature = "schema", schemars(with = "Map<String, InstanceUuid>"))]
    pub macs: OrdMap<String, InstanceUuid>,
    #[cfg_attr(feature = "schema", schemars(with = "Map<NetworkUuid, Network>"))]
    pub networks: OrdMap<NetworkUuid, Arc<Network>>,
    /// Who uses which address of a network. The instance may still be being created.
    #[cfg_attr(feature = "schema", schemars(with = "Map<NetworkUuid, Map<String, InstanceUuid>>"))]
    pub addresses: OrdMap<NetworkUuid, OrdMap<Address, InstanceUuid>>,
    /// Repositories of backups, with their keys.
    #[cfg_attr(feature = "schema", schemars(with = "Map<String, Repository>"))]
    pub repositories: OrdMap<RepositoryName, Arc<Repository>>,
    /// Private defaults of OS parameters. They are not in the cluster, which readers are shown.
    #[cfg_attr(feature = "schema", schemars(with = "Map<String, PrivateParams>"))]
    pub os_private: OrdMap<String, PrivateParams>,
    /// Rules for the queue.
    #[cfg_attr(feature = "schema", schemars(with = "Map<FilterUuid, JobFilter>"))]
    pub filters: OrdMap<FilterUuid, Arc<JobFilter>>,
    /// Instances by the ports of their displays and disks.
    #[cfg_attr(feature = "schema", schemars(with = "Map<u16, InstanceUuid>"))]
    pub network_ports: OrdMap<u16, InstanceUuid>,
    /// What became of the guests of instances; nothing of one that was never seen.
    #[cfg_attr(feature = "schema", schemars(with = "Map<InstanceUuid, GuestPast>"))]
    pub guests: OrdMap<InstanceUuid, Arc<GuestPast>>,
    /// Join tokens, by hash of their secret.
    #[cfg_attr(feature = "schema", schemars(with = "Map<String, JoinTokenRecord>"))]
    pub tokens: OrdMap<String, Arc<JoinTokenRecord>>,
    /// Which authorities are believed, and the generation of the cluster key.
    pub trust: Arc<ClusterTrust>,
    /// Secrets, sealed with the cluster key.
    #[cfg_attr(feature = "schema", schemars(with = "Map<String, SealedSecret>"))]
    pub secrets: OrdMap<SecretName, Arc<SealedSecret>>,
    #[cfg_attr(feature = "schema", schemars(with = "Map<JobId, JobRecord>"))]
    pub jobs: OrdMap<JobId, Arc<JobRecord>>,
    /// What only the version after this one knows.
    #[cfg(feature = "next-version")]
    #[serde(default, skip_serializing_if = "is_zero")]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub trial: u64,
    /// Which history this is: 0 from the creation of the cluster on, and another number from each
    /// recovery on, also of the same state.
    pub generation: u64,
    /// Jobs that have not ended.
    #[cfg_attr(feature = "schema", schemars(with = "Set<JobId>"))]
    pub unfinished: OrdSet<JobId>,
    /// What has left the state for the history.
    pub history: HistoryHead,
    /// The last job id given.
    pub last_job: JobId,
    /// Locks that jobs hold and have acted under.
    #[cfg_attr(feature = "schema", schemars(with = "Map<JobId, Vec<(LockName, LockMode)>>"))]
    pub locks: OrdMap<JobId, Arc<Vec<(LockName, LockMode)>>>,
    /// Answered submissions: the ids that a repetition gets again.
    #[cfg_attr(feature = "schema", schemars(with = "Map<String, Vec<JobId>>"))]
    pub requests: OrdMap<RequestId, Arc<Vec<JobId>>>,
    /// The same in order of arrival, to forget the oldest.
    #[cfg_attr(feature = "schema", schemars(with = "Map<Revision, String>"))]
    pub request_order: OrdMap<Revision, RequestId>,
}

impl ClusterState {
    /// Whether it was destroyed or merged into another cluster.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.destroyed || self.successor.is_some()
    }

    /// What last became of the guest of an instance, if it was ever seen.
    #[must_use]
    pub fn last_transition(&self, instance: InstanceUuid) -> Option<&Transition> {
        self.guests.get(&instance).map(|past| &past.last)
    }

    /// A node by name.
    #[must_use]
    pub fn node_by_name(&self, name: &NodeName) -> Option<&Arc<Node>> {
        self.node_names.get(name).and_then(|uuid| self.nodes.get(uuid))
    }

    /// An instance by name.
    #[must_use]
    pub fn instance_by_name(&self, name: &InstanceName) -> Option<&Arc<Instance>> {
        self.instance_names.get(name).and_then(|uuid| self.instances.get(uuid))
    }

    /// The lowest job that has not ended: all below it are settled.
    #[must_use]
    pub fn settled_below(&self) -> JobId {
        self.unfinished.get_min().copied().unwrap_or_else(|| self.last_job.next())
    }

    /// A hash that is equal on equal states, whatever way they came to be.
    ///
    /// # Errors
    /// When the state cannot be encoded, which would also make a snapshot impossible.
    pub fn hash(&self) -> Result<[u8; 32], CodecError> {
        let mut hasher = HashWriter(Sha256::new());
        gantry_wire::encode_to(self, &mut hasher)?;
        Ok(hasher.0.finalize().into())
    }
}

#[cfg(feature = "next-version")]
#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(value: &u64) -> bool {
    *value == 0
}

struct HashWriter(Sha256);

impl Write for HashWriter {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
pub(crate) mod tests;
