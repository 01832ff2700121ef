//! Node calls that save the memory of a guest to a file, and load it again.

use serde::{Deserialize, Serialize};

use crate::config::{GuestSpec, MemoryId};
use crate::ids::{InstanceUuid, RunEpoch};
use crate::params::HypervisorKind;

/// Creates or removes saved memory. Idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceSavedMemory {
    pub instance: InstanceUuid,
    pub hypervisor: HypervisorKind,
    pub memory: MemoryId,
    pub action: MemoryAction,
}

/// What an [`InstanceSavedMemory`] does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MemoryAction {
    /// Saves the guest of this epoch. It then still exists, like one that has migrated away.
    Save(RunEpoch),
    /// Undoes `Save`: the guest of this epoch executes again.
    Abandon(RunEpoch),
    /// Makes it a copy of other saved memory of the instance.
    CopyFrom(MemoryId),
    Discard,
}

/// Creates a guest from saved memory. Like one that has arrived from another node, it executes
/// nothing before an [`InstanceResume`](super::InstanceResume).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceLoad {
    pub spec: GuestSpec,
    pub memory: MemoryId,
}
