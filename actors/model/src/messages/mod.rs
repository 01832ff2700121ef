//! The messages that a cluster's actors accept, and the paths of those actors.

mod accounts;
mod acme;
mod actors;
mod adoption;
mod cluster;
mod events;
mod fencing;
mod inspect;
mod instances;
mod job_ends;
mod local;
mod locks;
mod merge;
mod monitoring;
mod networks;
mod node;
mod notifications;
mod objects;
mod replicas;
mod repositories;
mod shell;
mod trust;
mod tunnels;
mod upload;
mod wait_reason;
mod workflows;

pub use accounts::{
    AccountsOutcome, AddSecondFactor, ChangeAccounts, QueryAccounts, QueryProjectUsage,
    UseLoginCode,
};
pub use acme::{ChangeAcme, FetchAcmeKey, QueryAcme, QueryAcmeChallenges};
pub use actors::{
    ACTOR_ROWS_MAX, ActorList, ActorRow, ActorState, ActorTree, QueryActorTree, QueryActors,
    StallRow, TaskRow, TurnAge, Urgency, inspector_path,
};
pub use adoption::{ChangeAdoption, ImportObjects};
pub use cluster::{
    ArchiveJobs, AutoArchiveJobs, AutoArchiveResult, CANCEL_TIMEOUT, CancelJob, CancelOutcome,
    ChangeJobPriority, ChangeQueue, ClusterInfo, ExportState, Fields, FoundTag, JOB_RECORDS_MAX,
    JOB_WAIT_MAX, JobChange, JobControlChanged, Join, JoinReply, MASTER_FAILOVER_TIMEOUT,
    MasterFailover, MasterIpStatus, PauseWatcher, PlanJob, PriorityOutcome, QueryCluster,
    QueryFields, QueryHealth, QueryJobs, QuerySubmission, QueryTable, RaftMembers, Report,
    ReportAck, ReportAnswer, SearchTags, StateChunk, SubmitJobs, TokenIssue, TokenIssued, Versions,
    WaitJob,
};
pub use events::{
    Author, EVENTS_MAX, Event, EventBatch, EventCursor, EventKind, QueryEvents, QueryHistory,
    USER_SOURCE,
};
pub use fencing::{
    AbsenceAck, AnnounceAbsence, ChangeSanLock, ConfirmStep, Ping, PingOthers, RelayRenewal,
    RenewLease, SanLockAnswer,
};
use gantry_wire::ActorPath;
pub use inspect::{
    FLIGHT_ROWS_MAX, FlightRow, LinkCounts, LinkRow, LinkTable, QueryFlight, QueryLinks,
    QuerySystem, SystemInfo,
};
pub use instances::{
    DiskDetails, GetInstances, GuestEvent, InstanceDetails, InstancePage, LastLocalAction,
    NicDetails, NodeInGroup, ObservedInstance, ReplicaDetails, os_label,
};
pub use job_ends::{JOB_ENDS_MAX, QueryJobEnds};
pub use local::{
    ConfirmMaster, LOCAL_ACTIONS_MAX, LocalAction, LocalActionKind, LocalActionOutcome, LocalGuest,
    LocalGuests, LocalReportAck, MasterReachability, QueryLocalGuests, ReadLocalConsole,
    ReportLocal, StartLocally, StopLocally, WriteLocalConsole,
};
pub use locks::{AcquireLocks, LocksGranted, QueryLocks, ReleaseLocks};
pub use merge::{
    ClusterInventory, GroupConflictPolicy, HandOver, Merge, MergeReport, MergeTags, MoveToCluster,
    QueryClusterInventory, is_merge_tag,
};
pub use monitoring::{
    ChangeCursor, ChangeStamp, ChangedInstances, ChangedRows, NodeUsage, Period,
    QueryChangedInstances, QueryInstancesAt, QueryStamp, QueryThisNode, QueryUsage,
    QueryUsageHistory, QueryVolumeDetails, Usage, UsagePoint,
};
pub use networks::{
    NetworkMember, NetworkPeer, NetworkSpec, NetworksStatus, SyncNetworks, Versioned, networks_path,
};
pub use node::{
    CallNode, ConsoleChunk, DisplayTicket, Expedite, ExpediteStop, FollowMaster, GatherFacts,
    HoldMasterIp, InstallTerm, LeaveCluster, MasterHasChanged, MembershipStatus, OpenDisplay,
    OpenedDisplay, QueryGuestAddresses, ReadConsole, ReleaseMasterIp, SelfFence, TermInstalled,
    WriteConsole,
};
pub use notifications::{
    DELIVERY_TIMEOUT, NotificationStatus, QueryNotifications, ReceiverStatus, TestReceiver,
};
pub use objects::{
    ApplyPlan, ChangePlan, Configuration, InstanceScope, PlanApply, PlanUndo, QueryBin,
    QueryConfiguration, QueryVersion, QuotaEffect,
};
pub use replicas::{ReplicaReportAck, ReplicaVerdict, ReportReplicas};
pub use repositories::{QueryBackupResults, QueryRepositories};
pub use shell::{FILE_CHUNK_BYTES, PutFile, RunOnce, RunProgress, RunShell, RunState};
pub use trust::{
    CertificateIssue, CertificateIssued, CertificateKind, CertificateRenew, CertificateRevoke,
    CertificateRow, ClusterKeyFetch, ClusterKeyReply, OperatorCertificate, QueryCertificates,
    QueryRevocationList, QueryTrust, TrustView,
};
pub use tunnels::{
    ConnectDisplay, ConnectGuest, DisplayConnection, Login, QueryLogin, ReadTunnel,
    TUNNEL_WRITE_TIMEOUT, TunnelId, WriteTunnel,
};
pub use upload::{UploadImage, UploadStep};
pub use wait_reason::WaitReason;
pub use workflows::{
    ContinueWorkflow, ControlWorkflow, ListWorkflows, PreviewWorkflow, QueryWorkflow,
    StartWorkflow, WaitWorkflow, WorkflowUpdate,
};

use crate::ids::{JobId, NodeUuid};

/// `/cluster`: the cluster actor, on the leader.
#[must_use]
pub fn cluster_path() -> ActorPath {
    crate::rpc::calls::path("/cluster")
}

/// `/cluster/workflows`: the actor that drives the workflows, on the leader.
#[must_use]
pub fn workflows_path() -> ActorPath {
    crate::rpc::calls::path("/cluster/workflows")
}

/// `/locks`: the lock actor, on the leader.
#[must_use]
pub fn locks_path() -> ActorPath {
    crate::rpc::calls::path("/locks")
}

/// `/local`: the actor for local overrides, on every node.
#[must_use]
pub fn local_path() -> ActorPath {
    crate::rpc::calls::path("/local")
}

/// `/node/<uuid>/master-ip`: the actor that brings the master IP up and down on a node.
#[must_use]
pub fn master_ip_path(node: NodeUuid) -> ActorPath {
    crate::rpc::calls::path(&format!("/node/{node}/master-ip"))
}

/// `/node/<uuid>/hv/<kind>`: the actor that watches one hypervisor of a node.
#[must_use]
pub fn hypervisor_path(node: NodeUuid, kind: crate::params::HypervisorKind) -> ActorPath {
    crate::rpc::calls::path(&format!("/node/{node}/hv/{kind}"))
}

/// `/job/<id>`: the actor of a job.
#[must_use]
pub fn job_path(job: JobId) -> ActorPath {
    crate::rpc::calls::path(&format!("/job/{job}"))
}

/// Declares messages: `messages! { Type = "wire.name", Access, Reply; … }`.
macro_rules! messages {
    ($($name:ident = $wire:literal, $access:ident, $reply:ty;)*) => {
        #[cfg(feature = "schema")]
        pub(super) fn formats() -> Vec<crate::formats::Format> {
            vec![$(crate::formats::Format::of_message::<$name>()),*]
        }
        $(impl gantry_wire::Message for $name {
            const WIRE_NAME: &'static str = $wire;
            const ACCESS: gantry_wire::Access = gantry_wire::Access::$access;
            type Reply = $reply;
            gantry_wire::codec_compiled_here!();
        })*
    };
}
pub(crate) use messages;

/// The formats of all messages. A module that is missing here causes a warning about dead code.
#[cfg(feature = "schema")]
#[must_use]
pub fn formats() -> Vec<crate::formats::Format> {
    let modules = [
        accounts::formats,
        acme::formats,
        actors::formats,
        adoption::formats,
        cluster::formats,
        events::formats,
        fencing::formats,
        inspect::formats,
        instances::formats,
        job_ends::formats,
        local::formats,
        locks::formats,
        merge::formats,
        objects::formats,
        monitoring::formats,
        networks::formats,
        node::formats,
        notifications::formats,
        replicas::formats,
        repositories::formats,
        shell::formats,
        trust::formats,
        tunnels::formats,
        upload::formats,
        workflows::formats,
    ];
    modules.iter().flat_map(|formats| formats()).collect()
}
