//! The replicated state machine, which defines the effect of every log entry.
//!
//! [`ClusterState::apply`] is the only way the state changes. It checks preconditions and sets
//! values, and never depends on when or where it runs: the time comes from the entry. Replicas that
//! apply the same entries have equal states, which [`ClusterState::hash`] verifies. Clones share
//! structure and are cheap, so snapshots, queries and checks each work on a clone.
//!
//! Only the store calls `apply`, for committed entries, in log order. Logical units and the job
//! machine decide what to propose. Volatile data (lock queues, waiting jobs, the observed state of
//! the nodes) is kept elsewhere.

mod access;
mod adoption;
mod apply;
mod backups;
mod command;
mod config;
mod find;
mod history;
mod instances;
mod jobs;
pub mod level;
mod networks;
pub(crate) mod nodes;
mod notifications;
mod provenance;
mod recovery;
mod requests;
mod versions;

#[cfg(feature = "schema")]
use std::collections::{BTreeMap as Map, BTreeSet as Set};
use std::io::Write;
use std::sync::Arc;

use gantry_model::accounts::{Accounts, Authenticator, UserName};
use gantry_model::acme::Acme;
use gantry_model::config::adoption::{Adoption, AdoptionPhase};
use gantry_model::config::async_replica::RecoveryPoint;
use gantry_model::config::backups::Repository;
use gantry_model::config::change_tracking::WriteLog;
use gantry_model::config::job_filters::JobFilter;
use gantry_model::config::replicas::ReplicaSet;
use gantry_model::config::trust::{ClusterTrust, SealedSecret};
use gantry_model::config::{
    Address, Cluster, DetachedDisk, Instance, JoinTokenRecord, MacAddress, Network, Node,
    NodeGroup, Successor,
};
use gantry_model::ids::{
    DiskUuid, FilterUuid, GroupUuid, InstanceUuid, JobId, MasterTerm, NetworkUuid, NodeUuid,
    Revision, WorkflowId,
};
use gantry_model::jobs::JobRecord;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::names::{InstanceName, NodeName, RepositoryName, SecretName};
use gantry_model::notifications::Notifications;
use gantry_model::objects::ObjectRef;
use gantry_model::params::PrivateParams;
use gantry_model::tasks::{InstanceTask, RepositoryTasks};
use gantry_model::transitions::{GuestHistory, Transition};
use gantry_model::units::Timestamp;
use gantry_model::workflows::{Provenance, WorkflowRecord};
use gantry_wire::{CodecError, RequestId};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

pub use self::access::trust::SECRETS_MAX;
pub use self::command::{Applied, Command, ENTRY_BYTES_MAX, Entry, InitCluster, JobEntry, JobFact};
pub use self::find::not_known_fault;
pub(crate) use self::find::{does_not_exist_fault, not_found_fault};
pub use self::history::config::{ChangeRecord, author_of};
pub use self::history::{
    EmittedRecord, HISTORY_RECORD_BYTES_MAX, HistoryEvent, HistoryHead, HistoryRecord,
};
pub use self::instances::index::{InstanceIndex, has_active_snapshot_schedule};
pub use self::instances::transitions::TRANSITIONS_MAX;
pub use self::jobs::busy::{busy_instances, is_busy};
pub(crate) use self::jobs::submitter::RESERVED_JOBS;
pub use self::jobs::submitter::Submitter;
pub use self::jobs::workflows::{
    FINISHED_WORKFLOWS_MAX, StepJob, WORKFLOW_SOURCE, WorkflowChange, WorkflowStep, WorkflowStop,
};
pub use self::level::{LevelTooLow, STATE_LEVEL, STATE_LEVEL_LOWEST, STATE_LEVELS};
#[cfg(feature = "next-version")]
pub use self::level::{NEXT_LEVEL, NEXT_LEVELS};
pub use self::networks::NO_NETWORK;
pub use self::nodes::membership::{
    Membership, MembershipRequests, MembershipStep, VOTERS_MAX, n_voters,
};
use self::nodes::memory::ReservationCache;
pub use self::nodes::pool::PoolStatus;
pub use self::recovery::{RECOVERY_ID_GAP, next_generation};

/// Maximum number of unfinished jobs. Each takes an actor and a record of a few KiB. The limit fits
/// what scripts submit at once on a large cluster, but keeps a runaway script from filling memory.
pub const UNFINISHED_JOBS_MAX: usize = 5_000;

/// Maximum number of finished jobs in the state; the oldest are archived first. Ganeti's queue also
/// holds 5,000. A lower limit would hide last night's jobs; a higher one makes snapshots larger.
pub const FINISHED_JOBS_MAX: usize = 5_000;

/// Maximum number of opcodes in a job, and of jobs in a submission, so that they fit into one frame
/// and one log entry. Scripts that create all instances of a cluster submit about 1,000.
pub const BATCH_MAX: usize = 5_000;

/// Maximum number of submissions remembered to deduplicate retries. Clients retry within seconds,
/// and this covers several seconds even at 3,000 submissions per second.
pub const REQUESTS_MAX: usize = 20_000;

/// Everything that the master candidates agree on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterState {
    /// Rules and variants up to this level may appear in the log.
    pub level: u32,
    /// Log index of the last applied entry.
    pub revision: Revision,
    /// The current master term: the log index of the last takeover.
    pub term: MasterTerm,
    /// The node that last took over as master.
    pub master: Option<NodeUuid>,
    /// The cluster; `None` before its first entry.
    pub cluster: Option<Arc<Cluster>>,
    /// Whether the cluster has been destroyed. It then accepts no new jobs or changes.
    pub destroyed: bool,
    /// The cluster that this one was merged into. Once set, no new jobs or changes are accepted.
    pub successor: Option<Successor>,
    /// Set while the cluster can be handed back to Ganeti.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adoption: Option<Arc<Adoption>>,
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
    /// The moment that each asynchronous replica holds.
    #[cfg_attr(feature = "schema", schemars(with = "Map<InstanceUuid, RecoveryPoint>"))]
    pub recovery_points: OrdMap<InstanceUuid, Arc<RecoveryPoint>>,
    /// Instances by the MAC addresses of their NICs. This index keeps MAC addresses unique.
    #[cfg_attr(feature = "schema", schemars(with = "Map<String, InstanceUuid>"))]
    pub macs: OrdMap<MacAddress, InstanceUuid>,
    #[cfg_attr(feature = "schema", schemars(with = "Map<NetworkUuid, Network>"))]
    pub networks: OrdMap<NetworkUuid, Arc<Network>>,
    /// The instance that uses each address of a network. Its creation may still be in progress.
    #[cfg_attr(feature = "schema", schemars(with = "Map<NetworkUuid, Map<String, InstanceUuid>>"))]
    pub addresses: OrdMap<NetworkUuid, OrdMap<Address, InstanceUuid>>,
    /// Backup repositories, with their keys.
    #[cfg_attr(feature = "schema", schemars(with = "Map<String, Repository>"))]
    pub repositories: OrdMap<RepositoryName, Arc<Repository>>,
    /// The outcomes of prunes and verifications.
    #[cfg_attr(feature = "schema", schemars(with = "Map<String, RepositoryTasks>"))]
    pub repository_tasks: OrdMap<RepositoryName, Arc<RepositoryTasks>>,
    /// The outcomes of the background tasks of instances.
    #[cfg_attr(feature = "schema", schemars(with = "Map<InstanceUuid, Vec<InstanceTask>>"))]
    pub instance_tasks: OrdMap<InstanceUuid, Arc<Vec<InstanceTask>>>,
    /// Who has opened the disks of the instances that have backups for writing.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(with = "Map<InstanceUuid, WriteLog>"))]
    pub write_logs: OrdMap<InstanceUuid, WriteLog>,
    /// Private defaults of OS parameters. They are not in `cluster`, which readers can see.
    #[cfg_attr(feature = "schema", schemars(with = "Map<String, PrivateParams>"))]
    pub os_private: OrdMap<String, PrivateParams>,
    /// The sealed credentials of fence agents. They are not in `nodes`, which readers can see.
    #[cfg_attr(feature = "schema", schemars(with = "Map<NodeUuid, PrivateParams>"))]
    pub fence_secrets: OrdMap<NodeUuid, PrivateParams>,
    /// Receivers with their sealed secrets, open incidents, and messages that wait.
    pub notifications: Arc<Notifications>,
    /// The users, tokens and projects of the remote API.
    pub accounts: Arc<Accounts>,
    /// One for each user with a second factor. They are not in `accounts`, which every gateway
    /// reads again after each change.
    #[cfg_attr(feature = "schema", schemars(with = "Map<String, Authenticator>"))]
    pub authenticators: OrdMap<UserName, Authenticator>,
    /// The certificate of the gateways with its sealed keys, if the master orders one.
    pub acme: Option<Arc<Acme>>,
    /// Job filters.
    #[cfg_attr(feature = "schema", schemars(with = "Map<FilterUuid, JobFilter>"))]
    pub filters: OrdMap<FilterUuid, Arc<JobFilter>>,
    /// Instances by the ports of their displays and disks.
    #[cfg_attr(feature = "schema", schemars(with = "Map<u16, InstanceUuid>"))]
    pub network_ports: OrdMap<u16, InstanceUuid>,
    /// Recent guest state changes by instance; no entry if the guest was never observed.
    #[cfg_attr(feature = "schema", schemars(with = "Map<InstanceUuid, GuestHistory>"))]
    pub guests: OrdMap<InstanceUuid, Arc<GuestHistory>>,
    /// Join tokens, by hash of their secret.
    #[cfg_attr(feature = "schema", schemars(with = "Map<String, JoinTokenRecord>"))]
    pub tokens: OrdMap<String, Arc<JoinTokenRecord>>,
    /// The trusted certificate authorities, and the generation of the cluster key.
    pub trust: Arc<ClusterTrust>,
    /// Secrets, sealed with the cluster key.
    #[cfg_attr(feature = "schema", schemars(with = "Map<String, SealedSecret>"))]
    pub secrets: OrdMap<SecretName, Arc<SealedSecret>>,
    #[cfg_attr(feature = "schema", schemars(with = "Map<JobId, JobRecord>"))]
    pub jobs: OrdMap<JobId, Arc<JobRecord>>,
    /// A field that only the test-only next version knows.
    #[cfg(feature = "next-version")]
    #[serde(default, skip_serializing_if = "is_zero")]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub next_version_value: u64,
    /// The recovery generation: 0 for a new cluster. Every recovery gets a different number, even
    /// if it starts from the same state.
    pub generation: u64,
    /// Jobs that have not ended.
    #[cfg_attr(feature = "schema", schemars(with = "Set<JobId>"))]
    pub unfinished: OrdSet<JobId>,
    /// The length and hash of the history.
    pub history: HistoryHead,
    /// The most recently assigned job id.
    pub last_job: JobId,
    /// Locks that jobs hold and have acted under.
    #[cfg_attr(feature = "schema", schemars(with = "Map<JobId, Vec<(LockName, LockMode)>>"))]
    pub locks: OrdMap<JobId, Arc<Vec<(LockName, LockMode)>>>,
    /// The job ids of recent submissions, so that a retry gets the same answer.
    #[cfg_attr(feature = "schema", schemars(with = "Map<String, Vec<JobId>>"))]
    pub requests: OrdMap<RequestId, Arc<Vec<JobId>>>,
    /// The keys of `requests` in order of arrival, used to evict the oldest.
    #[cfg_attr(feature = "schema", schemars(with = "Map<Revision, String>"))]
    pub request_order: OrdMap<Revision, RequestId>,
    /// The unfinished workflows, and the last finished ones of each kind.
    #[cfg_attr(feature = "schema", schemars(with = "Map<WorkflowId, WorkflowRecord>"))]
    pub workflows: OrdMap<WorkflowId, Arc<WorkflowRecord>>,
    /// What `gantry apply` has created, and may therefore prune.
    #[cfg_attr(feature = "schema", schemars(with = "Map<String, Provenance>"))]
    pub provenance: OrdMap<ObjectRef, Arc<Provenance>>,
    /// The most recently assigned workflow id.
    pub last_workflow: WorkflowId,
    /// Derived from `instances`. Read it through [`nodes::memory::MemoryReservations`].
    #[serde(skip)]
    pub reservation_cache: ReservationCache,
    /// Derived from `instances`. Methods such as [`Self::instances_with_address`] read it.
    #[serde(skip)]
    pub instance_index: InstanceIndex,
}

impl ClusterState {
    /// Whether the cluster was destroyed, merged into another cluster or handed back to Ganeti.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.destroyed
            || self.successor.is_some()
            || self.adoption_phase() == Some(AdoptionPhase::HandedBack)
    }

    /// The last state change of an instance's guest, if the guest was ever observed.
    #[must_use]
    pub fn last_transition(&self, instance: InstanceUuid) -> Option<&Transition> {
        self.guests.get(&instance).map(|past| &past.last)
    }

    /// The end of the watcher's pause, if it is paused at `now`.
    #[must_use]
    pub fn watcher_pause(&self, now: Timestamp) -> Option<Timestamp> {
        self.cluster.as_ref()?.settings.watcher_pause?.in_force_until(now)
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

    /// The lowest id of an unfinished job, or the next id. All jobs below it have ended.
    #[must_use]
    pub fn oldest_unfinished_job(&self) -> JobId {
        self.unfinished.get_min().copied().unwrap_or_else(|| self.last_job.next())
    }

    /// The SHA-256 hash of the state. Equal states have equal hashes, however they were reached.
    ///
    /// # Errors
    /// [`CodecError`] if the state cannot be encoded. A snapshot would then fail as well.
    pub fn hash(&self) -> Result<[u8; 32], CodecError> {
        let mut hasher = HashWriter(Sha256::new());
        self.encode_to(&mut hasher)?;
        Ok(hasher.0.finalize().into())
    }

    /// Writes the encoding of the whole state, which may be larger than a frame.
    ///
    /// # Errors
    /// [`CodecError`] if the state cannot be encoded or `writer` fails.
    pub fn encode_to(&self, writer: &mut dyn std::io::Write) -> Result<(), CodecError> {
        gantry_wire::encode_to(self, writer)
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
