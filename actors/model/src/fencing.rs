//! What the log records about a node in order to decide whether it may be fenced, and how.

use gantry_wire::BootId;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::ids::{JobId, Revision};
use crate::lease::{Lease, LeaseChange};
use crate::names::NodeName;
use crate::params::InheritedValue;
use crate::san_lock::SanLock;
use crate::units::{Millis, Timestamp};

/// The part of a node that changes without a job or a lock, and so leaves its serial number alone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FencingRecord {
    pub lease: Option<Lease>,
    pub absence: Option<Absence>,
    /// Set until the node is online again.
    pub fenced: Option<Fenced>,
    /// What the last check of the node's fence agent has found.
    pub controller_problem: Option<ControllerProblem>,
    #[serde(default, skip_serializing_if = "SanLock::is_unused")]
    pub san_lock: SanLock,
}

impl FencingRecord {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The lease, if its expiry would prove that the node runs no guest.
    #[must_use]
    pub fn armed_lease(&self) -> Option<Lease> {
        self.lease.filter(|lease| lease.is_armed)
    }

    /// Whether the machine has announced its shutdown, and has not returned yet.
    #[must_use]
    pub fn is_shutting_down(&self) -> bool {
        self.absence.is_some_and(|absence| absence.kind == AbsenceKind::Shutdown)
    }
}

/// A node has announced that it will not answer for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Absence {
    pub kind: AbsenceKind,
    /// The run of the daemon that has announced it. It ends when another run answers.
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub boot: BootId,
    pub since: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum AbsenceKind {
    /// The daemon stops or restarts. Its guests keep running.
    DaemonStop,
    /// The machine reboots or powers off.
    Shutdown,
}

/// A node was proven to run no guest, and was marked offline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Fenced {
    pub proof: Proof,
    pub at: Timestamp,
    /// The newest job at that time.
    pub last_job: JobId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Proof {
    /// Its controller has reported that it is off.
    PoweredOff,
    /// The lease with this id has expired.
    LeaseExpired(Revision),
}

/// What is wrong with a node's fence agent or with the controller behind it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ControllerProblem {
    /// The agent has failed with this message.
    Failed(String),
    /// The controller reports a running node as off, so it belongs to another machine.
    ReportsOff,
    /// This other node has the same controller and outlet.
    SharedWith(NodeName),
}

impl ControllerProblem {
    /// Whether a power-off could hit another machine, and would then prove nothing.
    #[must_use]
    pub fn forbids_fencing(&self) -> bool {
        !matches!(self, Self::Failed(_))
    }
}

/// A change of a node's [`FencingRecord`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum FencingChange {
    Lease(LeaseChange),
    Announce(Absence),
    /// Ends this absence, unless another one has replaced it.
    Return(Absence),
    /// Also marks the node offline. Refused for a lease that is not the node's armed one.
    Fence(Proof),
    Controller(Option<ControllerProblem>),
    /// Refused unless it is the next version, and for a lock that another node holds.
    SanLock(SanLock),
}

/// What happens to the guests of a machine that shuts down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ShutdownPolicy {
    /// They shut down, and start again when the node is back.
    Stop,
    /// Those that can migrate do so first.
    Migrate,
}

impl InheritedValue for ShutdownPolicy {
    const EXPECTED: &'static str = "stop or migrate";

    fn parse(text: &str) -> Option<Self> {
        [Self::Stop, Self::Migrate].into_iter().find(|policy| policy.to_text() == text)
    }

    fn to_text(&self) -> String {
        match self {
            Self::Stop => "stop",
            Self::Migrate => "migrate",
        }
        .to_owned()
    }
}

/// How many seconds a node may be silent after it has announced its absence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RebootTimeout(u32);

impl RebootTimeout {
    /// Enough for a server that tests a terabyte of memory.
    pub const DEFAULT: Self = Self(900);

    #[must_use]
    pub fn millis(self) -> Millis {
        Millis(u64::from(self.0) * 1000)
    }
}

impl InheritedValue for RebootTimeout {
    const EXPECTED: &'static str = "a number of seconds from 30 to 86400";

    fn parse(text: &str) -> Option<Self> {
        text.parse().ok().filter(|seconds| (30..=86_400).contains(seconds)).map(Self)
    }

    fn to_text(&self) -> String {
        self.0.to_string()
    }

    fn to_json(&self) -> Value {
        self.0.into()
    }
}
