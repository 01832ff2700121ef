//! The adoption of a Ganeti cluster, from its beginning until the operator commits it.
//!
//! ```text
//!  Importing ──Open──▶ Trial ──Commit──▶ (no record)
//!                        └─────HandBack──▶ HandedBack
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::Instance;
use super::job_filters::JobFilter;
use crate::ids::{InstanceUuid, JobId, RunEpoch};
use crate::names::NodeName;
use crate::params::HypervisorKind;

/// The epoch of all instances when they are adopted, and of the guests that Ganeti has started.
pub const ADOPTED_EPOCH: RunEpoch = RunEpoch(1);

/// The names of the parameters that a version of Ganeti has for each hypervisor.
pub type GanetiParameters = BTreeMap<HypervisorKind, BTreeSet<String>>;

/// An adoption that can still be undone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Adoption {
    pub phase: AdoptionPhase,
    /// The instances whose guest, if there is one, may be a process of Ganeti's. Gantry watches
    /// and stops such a guest, but cannot change it. A start or a failover removes the entry.
    pub with_ganeti: BTreeSet<InstanceUuid>,
    /// Those of `with_ganeti` whose handover is running or has failed. Only their nodes know whose
    /// process has the guest.
    pub in_handover: BTreeSet<InstanceUuid>,
    pub parameters: GanetiParameters,
    /// The node that has ended the cluster, and so is the one to start Ganeti.
    pub handed_back_by: Option<NodeName>,
}

impl Adoption {
    /// Whether `owner` has yet to get `instance`. A forthcoming one belongs to both owners, and one
    /// in a handover to neither.
    #[must_use]
    pub fn must_move(&self, instance: &Instance, owner: GuestOwner) -> bool {
        let is_with_other =
            self.with_ganeti.contains(&instance.uuid) == (owner == GuestOwner::Gantry);
        (is_with_other || self.in_handover.contains(&instance.uuid))
            && instance.forthcoming.is_none()
    }
}

/// How far an adoption has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum AdoptionPhase {
    /// Objects are being added and nodes are joining. No other job runs, so Ganeti's configuration
    /// stays current.
    Importing,
    /// The cluster is in use, but refuses what Ganeti cannot express.
    Trial,
    /// The cluster has ended, and accepts no more changes.
    HandedBack,
}

/// The cluster manager that has started the process of a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum GuestOwner {
    Gantry,
    Ganeti,
}

impl fmt::Display for GuestOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Gantry => "Gantry",
            Self::Ganeti => "Ganeti",
        })
    }
}

/// A change to the [`Adoption`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum AdoptionChange {
    /// Refused if the cluster has instances. Job ids continue after `last_job`.
    Begin { parameters: GanetiParameters, last_job: JobId },
    /// Begins the trial. The filters come last, because they could have kept nodes from joining.
    Open { filters: Vec<JobFilter> },
    /// Records that an instance may be with either owner, until the next [`Self::Owner`].
    BeginHandover { instance: InstanceUuid },
    /// Records who has an instance.
    Owner { instance: InstanceUuid, owner: GuestOwner },
    /// Gives up the way back. Refused while an instance is with Ganeti.
    Commit,
    /// Ends the cluster. Refused unless all instances are with Ganeti and all jobs have ended.
    HandBack { by: NodeName },
}
