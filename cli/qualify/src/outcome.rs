//! The checks of a qualification, and how each has ended.

use gantry_client::{ClientError, OperationError};
use gantry_model::config::DiskTemplate;
use gantry_model::params::HypervisorKind;
use gantry_wire::ErrorChain;
use serde::Serialize;

use crate::site::Number;

/// What a check does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Check {
    Node,
    Write,
    Grow,
    Migrate,
    Kill,
    Failover,
    Snapshot,
    Backup,
    ChangeProcessor,
    Network,
    Fence,
}

impl Check {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Write => "write",
            Self::Grow => "grow",
            Self::Migrate => "migrate",
            Self::Kill => "kill",
            Self::Failover => "failover",
            Self::Snapshot => "snapshot",
            Self::Backup => "backup",
            Self::ChangeProcessor => "change-processor",
            Self::Network => "network",
            Self::Fence => "fence",
        }
    }
}

/// What a check is about. The numbers refer to the lists of the [`Site`](crate::site::Site).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Subject {
    pub(crate) hypervisor: Option<HypervisorKind>,
    pub(crate) storage: Option<DiskTemplate>,
    pub(crate) repository: Option<Number>,
    pub(crate) network: Option<Number>,
    /// A tagged VLAN of that network.
    pub(crate) vlan: Option<Number>,
    pub(crate) node: Option<Number>,
    /// The node that the guest or its packets go to.
    pub(crate) peer: Option<Number>,
}

/// Why a check has failed, without any names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Problem {
    #[error("the node does not answer")]
    NodeSilent,
    #[error("a job failed")]
    JobFailed,
    #[error("a request to the cluster failed")]
    RequestFailed,
    #[error("the guest does not answer")]
    GuestSilent,
    #[error("the guest did not understand a request")]
    Protocol,
    #[error("the guest has restarted")]
    Restarted,
    #[error("data that were written and flushed are lost or damaged")]
    DataLost,
    #[error("the disk has data from after the capture")]
    DataTooNew,
    #[error("the guest's memory is damaged")]
    MemoryDamaged,
    #[error("the guest's disk reports errors")]
    DiskError,
    #[error("the guest does not see the new size")]
    NotGrown,
    #[error("the guest's interface does not come up")]
    NoLink,
    #[error("no packet arrives; check the VLAN and the link on both nodes and their switch ports")]
    NoPackets,
    #[error("small packets arrive, but those of the network's MTU are lost")]
    LargePacketsLost,
    #[error("the node has other instances now")]
    NodeInUse,
    #[error("the controller did not switch the machine")]
    PowerControl,
    #[error("the guest was not started on another node")]
    NoFailover,
    #[error("the node did not come back")]
    NodeStaysDown,
}

/// Why a check has not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Omission {
    #[error("left out with --skip")]
    Requested,
    #[error("an earlier check of its guest failed")]
    EarlierFailure,
    #[error("the node takes no instances")]
    NodeUnavailable,
    #[error("the hypervisor cannot run the test guest")]
    NoTestGuest,
    #[error("it uses a boot loader; name a kernel with -H")]
    BootLoader,
    #[error("Gantry creates no disks with data there")]
    NoDisks,
    #[error("it needs --provider")]
    NoProvider,
    #[error("the policy of the node's group does not allow it")]
    Policy,
    #[error("no other node of the group is tested")]
    NoOtherNode,
    #[error("the hypervisor cannot do that with this storage")]
    Unsupported,
    #[error("the storage has no snapshots")]
    NoSnapshots,
    #[error("the cluster has no repository")]
    NoRepository,
    #[error("it has object lock; name it with --repository")]
    ObjectLock,
    #[error("it belongs to a project")]
    ProjectNetwork,
    #[error("guests cannot reach each other in this mode")]
    IsolatedGuests,
    #[error("the test guest has no driver for the card")]
    NoDriver,
    #[error("it is routed, and has no IPv4 pool")]
    NoPool,
    #[error("it is connected to no tested node")]
    NotConnected,
}

/// A [`Problem`], with details that may contain names.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) problem: Problem,
    pub(crate) details: String,
}

impl Problem {
    pub(crate) fn with(self, details: impl ToString) -> Failure {
        Failure { problem: self, details: details.to_string() }
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        problem.with("")
    }
}

impl From<OperationError> for Failure {
    fn from(error: OperationError) -> Self {
        Problem::JobFailed.with(ErrorChain(&error))
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Problem::RequestFailed.with(ErrorChain(&error))
    }
}

/// What a check that has passed has measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub(crate) struct Measurements {
    /// The duration of the job that the check is about.
    pub(crate) job_seconds: Option<f64>,
    pub(crate) restore_seconds: Option<f64>,
    pub(crate) write_mib_per_second: Option<f64>,
    pub(crate) read_mib_per_second: Option<f64>,
    /// The size of the packets that have arrived, in bytes.
    pub(crate) mtu: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(tag = "result", rename_all = "kebab-case")]
pub(crate) enum Verdict {
    Planned,
    Passed(Measurements),
    Failed { reason: Problem },
    Skipped { reason: Omission },
}

/// One line of the report.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Outcome {
    pub(crate) check: Check,
    #[serde(flatten)]
    pub(crate) subject: Subject,
    #[serde(flatten)]
    pub(crate) verdict: Verdict,
    /// For the operator only, because it may contain names.
    #[serde(skip)]
    pub(crate) details: String,
}

impl Outcome {
    pub(crate) fn new(check: Check, subject: Subject, verdict: Verdict) -> Self {
        Self { check, subject, verdict, details: String::new() }
    }

    pub(crate) fn skipped(check: Check, subject: Subject, reason: Omission) -> Self {
        Self::new(check, subject, Verdict::Skipped { reason })
    }

    pub(crate) fn from_result(
        check: Check,
        subject: Subject,
        result: Result<Measurements, Failure>,
    ) -> Self {
        match result {
            Ok(measurements) => Self::new(check, subject, Verdict::Passed(measurements)),
            Err(Failure { problem, details }) => {
                Self { check, subject, verdict: Verdict::Failed { reason: problem }, details }
            }
        }
    }
}
