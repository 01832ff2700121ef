//! Node calls that instance actors handle.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::config::adoption::GuestOwner;
use crate::config::machine::{DiskDevice, NicDevice};
use crate::config::{BulkAddress, GuestSpec, Nic, Volume};
use crate::ids::{InstanceUuid, NicUuid, NodeUuid, RunEpoch};
use crate::params::{HvParams, HypervisorKind, KvmParams};
use crate::units::{MiB, Millis};

/// Starts a guest. Succeeds if a guest of this epoch is already running. Fails if a guest of an
/// older epoch is running, because an instance must never run twice.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceStart {
    pub spec: GuestSpec,
    /// Leave the guest paused before its first instruction.
    pub paused: bool,
}

/// Asks a guest to shut down, and kills it after the timeout. Succeeds if it is not running.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceStop {
    pub instance: InstanceUuid,
    pub hypervisor: HypervisorKind,
    /// How long to wait before killing the guest; 0 kills it immediately.
    pub timeout: Millis,
    /// Stop the guest only if it has this epoch. The rollback of a failed start must not stop the
    /// older guest that made the start fail.
    pub epoch: Option<RunEpoch>,
    /// The disks to release once the guest has stopped.
    pub disks: Vec<Volume>,
}

/// Resets a guest in place, without restarting its process.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceReboot {
    pub instance: InstanceUuid,
    pub hypervisor: HypervisorKind,
    /// The unique id of this reboot. It is stored with the guest, so that the node can tell whether
    /// the reboot happened if the response was lost.
    pub mark: Uuid,
}

/// Prepares an incoming migration: starts a guest that waits for the memory of the guest that runs
/// on another node under the previous epoch. It executes nothing until then.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceAccept {
    pub spec: GuestSpec,
    /// The source node. No other node may send the memory.
    pub from: NodeUuid,
    /// Whether that node also sends the content of the disks.
    pub with_disks: bool,
    /// Whether the guest may resume as soon as that node signals that it has stopped its own. Only
    /// an [`InstanceDiscard`] takes this permission back.
    pub direct_switchover: bool,
    /// See [`MigrationLimits::channels`].
    pub channels: u8,
}

/// Moves a running guest between Ganeti's hypervisor process and Gantry's, on its node. It first
/// completes or undoes a handover that was interrupted. Succeeds if there is no guest.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceChangeOwner {
    /// The configured guest, with the epoch that is running.
    pub spec: GuestSpec,
    /// `None` moves nothing: the guest continues in the process that has it.
    pub owner: Option<GuestOwner>,
}

/// The answer to an [`InstanceChangeOwner`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum HandoverAnswer {
    /// The guest can only change its owner by a restart, for this reason.
    NeedsRestart(String),
    /// Who has a guest that the call has not tried to move. `None` if it has ended.
    Found(Option<GuestOwner>),
}

/// Removes an incoming guest unless it may have executed. Success proves that the guest of this
/// epoch has never run on the node and never will, so its source node may resume the original.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceDiscard {
    pub instance: InstanceUuid,
    pub hypervisor: HypervisorKind,
    /// The epoch under which the guest was accepted.
    pub epoch: RunEpoch,
    /// The disks to release once the guest is gone.
    pub disks: Vec<Volume>,
}

/// Migrates a running guest to the node that has accepted it. Afterwards the guest is paused here,
/// and the target node has its memory. Only the target node can tell whether it is running there.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceMigrate {
    pub instance: InstanceUuid,
    pub hypervisor: HypervisorKind,
    /// The epoch of the incoming guest on the target node.
    pub epoch: RunEpoch,
    /// Whether the guest keeps running while its memory is transferred.
    pub live: bool,
    /// Whether the disks are being copied too. The copies complete while the guest is paused for
    /// the last part of its memory.
    pub with_disks: bool,
    pub target: NodeUuid,
    pub target_address: BulkAddress,
    pub limits: MigrationLimits,
    /// After this time the call returns the progress, even if the migration is still running.
    /// Repeating the call continues to wait.
    pub report_after: Millis,
    pub stage: MigrationStage,
}

/// A stage of a migration. Without post-copy there is only the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MigrationStage {
    /// Sends the memory (pre-copy). The guest can still stay on the source node.
    Send,
    /// Stops the guest for good, and sends the state that it needs to start on the target node.
    Switch,
    /// Sends the remaining memory while the guest runs on the target node. Reconnects if necessary.
    Rest,
}

/// The state of an unfinished migration. Repeating the call as a new step waits for the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MigrationInProgress {
    /// Whether the guest writes faster than its memory is sent, and post-copy is allowed.
    pub is_behind: bool,
}

/// The resource limits and optional features of a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MigrationLimits {
    /// How long the hypervisor may pause the guest for the last part of its memory.
    pub downtime: Millis,
    /// The maximum transfer rate per second; 0 means no limit.
    pub bandwidth: MiB,
    /// Whether to throttle a guest that dirties memory faster than it is sent (`auto-converge`).
    pub throttles: bool,
    /// Whether to spend memory and CPU time to send only the changes of a page (`xbzrle`).
    pub sends_differences: bool,
    /// Whether the guest may start on the target node before all of its memory has arrived.
    pub post_copy: bool,
    /// Whether the source node waits until the target has loaded the guest, and then tells it to
    /// resume. The target node must have [accepted](InstanceAccept::direct_switchover) that.
    pub direct_switchover: bool,
    /// How many connections carry the memory in addition to the main one (QEMU's `multifd`). The
    /// target node must have [accepted](InstanceAccept::channels) as many.
    pub channels: u8,
}

/// Resumes a guest after a migration: on the target node if the guest has arrived, on the source
/// node if it has to stay. Succeeds if the guest is already running.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceResume {
    pub instance: InstanceUuid,
    pub hypervisor: HypervisorKind,
    /// Resume the guest only if it has this epoch.
    pub epoch: RunEpoch,
    /// After a switch to post-copy: the node that has the remaining memory. That node may reconnect
    /// until the next call for this guest.
    pub rest_from: Option<NodeUuid>,
    /// The guest was paused before the migration. The node takes it over, but leaves it paused.
    #[serde(default)]
    pub paused: bool,
}

impl MigrationLimits {
    /// The limits that `hvparams` configure. Hypervisors other than KVM use KVM's defaults.
    #[must_use]
    pub fn from_hvparams(hvparams: &HvParams) -> Self {
        let defaults;
        let params = match hvparams {
            HvParams::Kvm(params) => params.as_ref(),
            _ => {
                defaults = KvmParams::default();
                &defaults
            }
        };
        Self {
            downtime: Millis(params.migration_downtime.into()),
            bandwidth: MiB(params.migration_bandwidth.into()),
            throttles: params.migration_caps().any(|cap| cap == "auto-converge"),
            sends_differences: params.migration_caps().any(|cap| cap == "xbzrle"),
            post_copy: params.has_post_copy(),
            direct_switchover: false,
            channels: 0,
        }
    }
}

/// Notifies a running guest of a disk's new size. Does nothing for a stopped guest, which sees the
/// size when it starts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceResizeDisk {
    pub hypervisor: HypervisorKind,
    /// The disk, with its new size.
    pub disk: Volume,
}

/// Changes the devices of a running guest. Idempotent. Does nothing if the guest is not running.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceHotplug {
    pub instance: InstanceUuid,
    pub hypervisor: HypervisorKind,
    pub change: Hotplug,
}

/// A change to a running guest. A removal is complete when the guest has released the device.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Hotplug {
    /// Attaches the disk to the node and adds it to the guest, at its stored address if it has one.
    AddDisk(Volume, Option<DiskDevice>),
    /// Removes the disk from the guest and detaches it from the node.
    RemoveDisk(Volume),
    AddNic {
        /// With all parameters filled in.
        nic: Nic,
        /// The index among the instance's NICs.
        index: usize,
        /// The environment variables that describe the NIC's network, for network scripts.
        variables: BTreeMap<String, String>,
        /// Its stored address, if it has one.
        stored: Option<NicDevice>,
    },
    RemoveNic(NicUuid),
    /// Inserts a CD or ejects it.
    Medium {
        /// The index in [`CDROM_PARAMS`](crate::params::CDROM_PARAMS).
        drive: usize,
        /// The value of that parameter in the guest's spec.
        medium: String,
    },
    /// Adds virtual CPUs up to this total.
    Vcpus(u32),
    /// Adds memory up to this total.
    Memory(MiB),
    /// Sets the balloon so that the guest can use this much memory.
    Balloon(MiB),
    /// Replaces the rate limits of all disks and NICs, and of those that are added later.
    Limits(crate::config::RateLimits),
}
