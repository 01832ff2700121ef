//! The bin, which keeps deleted instances and disks for a while.
//!
//! A deleted instance stays in the configuration under another name, offline and without
//! interfaces. So its disks keep counting for space, move when their node is emptied, and are
//! verified like all others. A deleted disk is a detached one.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::private_network::PortForward;
use super::{AdminState, Nic};
use crate::ids::{DiskUuid, InstanceUuid, NetworkUuid};
use crate::jobs::Origin;
use crate::names::{InstanceName, ProjectName};
use crate::units::{MiB, Millis, Timestamp};

/// How the cluster uses the bin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BinSettings {
    /// How long it keeps what is deleted from now on. With 0, everything is deleted at once.
    pub time: Millis,
    /// Whether Ganeti's commands and version 2 of the API use it too.
    pub is_for_ganeti: bool,
}

impl Default for BinSettings {
    fn default() -> Self {
        // A mistake on Friday can still be corrected on Monday.
        Self { time: Millis(3 * 24 * 3_600_000), is_for_ganeti: false }
    }
}

impl BinSettings {
    /// Whether a deletion with this value of `use_bin` goes to the bin. Ganeti's clients give none.
    #[must_use]
    pub fn takes(self, use_bin: Option<bool>) -> bool {
        self.time.0 > 0 && use_bin.unwrap_or(self.is_for_ganeti)
    }

    /// The record of a deletion at this moment.
    #[must_use]
    pub fn deletion(self, at: Timestamp, project: Option<ProjectName>) -> Deletion {
        let until = Timestamp(at.0.saturating_add(self.time.0.saturating_mul(1_000)));
        Deletion { at, until, project, by: Origin::Program }
    }
}

/// When something went to the bin.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Deletion {
    pub at: Timestamp,
    /// When it is purged.
    pub until: Timestamp,
    /// The project of its instance. A disk still counts against that quota if its instance is gone.
    pub project: Option<ProjectName>,
    /// Who has submitted the job. Members cannot bring back what an administrator has deleted.
    pub by: Origin,
}

/// What an instance in the bin gets back when it is restored.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Deleted {
    pub deletion: Deletion,
    pub name: InstanceName,
    pub admin_state: AdminState,
    /// Their addresses stay reserved.
    pub nics: Vec<Nic>,
    /// The number of interfaces that it has lost, because their network or rule set was removed.
    pub n_lost_nics: u32,
    /// Their ports do not stay reserved.
    pub forwards: Vec<(NetworkUuid, PortForward)>,
}

/// The name of an instance while it is in the bin. Its own name is free for a new one then.
#[must_use]
pub fn name_in_bin(name: &InstanceName, random: Uuid) -> InstanceName {
    let label = format!("deleted-{:08x}", random.as_fields().0);
    let parsed = format!("{label}.{name}").parse().or_else(|_| label.parse());
    parsed.expect("the label alone is a valid name")
}

/// An instance or a disk in the bin.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BinEntry {
    /// The UUID of the instance or the disk.
    pub uuid: Uuid,
    /// The name that the instance had, or that the disk's instance has.
    pub instance: InstanceName,
    pub content: BinContent,
    pub size: MiB,
    pub disks: Vec<DiskUuid>,
    /// The nodes that store it; empty for a disk on shared storage.
    pub nodes: Vec<String>,
    /// It has the project that the entry counts against now.
    pub deletion: Deletion,
}

/// The kind of a [`BinEntry`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum BinContent {
    Instance {
        /// The name by which opcodes refer to it.
        name_in_bin: InstanceName,
        was_running: bool,
    },
    Disk {
        index: u32,
        name: Option<String>,
        /// The UUID of its instance; `None` if that is deleted too.
        owner: Option<InstanceUuid>,
    },
}
