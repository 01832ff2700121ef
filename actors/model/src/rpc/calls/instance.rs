//! Calls to instance actors.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::config::{GuestSpec, Nic, Volume};
use crate::ids::{InstanceUuid, NicUuid, NodeUuid, RunEpoch};
use crate::params::{HvParams, HypervisorKind, KvmParams};
use crate::units::{MiB, Millis};

/// Starts a guest. If a guest of this epoch runs already, that is the result; if one of an older
/// epoch runs, it is refused: a guest never runs twice.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceStart {
    pub spec: GuestSpec,
    /// Leave it stopped at its first instruction.
    pub paused: bool,
}

/// Stops a guest: asks it, waits, then kills it. If it does not run, that is the result.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceStop {
    pub instance: InstanceUuid,
    pub hypervisor: HypervisorKind,
    /// How long to wait before killing it; 0 kills at once.
    pub timeout: Millis,
    /// Stop only the guest of this start. What takes back a start must not end a guest that kept it
    /// from starting.
    pub epoch: Option<RunEpoch>,
    /// Its disks, which are given up once it does not run.
    pub disks: Vec<Volume>,
}

/// Restarts a guest in place: its processor is reset, its process stays.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceReboot {
    pub instance: InstanceUuid,
    pub hypervisor: HypervisorKind,
    /// Names this reboot for ever. It is kept with the guest, so that one whose answer was lost is
    /// known to have happened.
    pub mark: Uuid,
}

/// Makes a guest that takes over the memory of one that runs on another node under the epoch
/// before. It executes nothing until then.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceAccept {
    pub spec: GuestSpec,
    /// The node where it runs. No other may send its memory.
    pub from: NodeUuid,
    /// Whether that node also sends the content of the disks.
    pub with_disks: bool,
}

/// Sends a running guest to the node that has accepted it. Afterwards it is stopped here, and the
/// other node has its memory. Whether it executes there, only that node can tell.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceMigrate {
    pub instance: InstanceUuid,
    pub hypervisor: HypervisorKind,
    /// Of the guest that was accepted.
    pub epoch: RunEpoch,
    /// Whether it executes while its memory moves.
    pub live: bool,
    /// Whether its disks are being copied there. The copies end while the guest is stopped for the
    /// last part of its memory.
    pub with_disks: bool,
    /// The node that has accepted it.
    pub target: NodeUuid,
    /// Where the daemon of that node listens, `host:port`.
    pub target_address: String,
    /// What the migration may cost.
    pub limits: MigrationLimits,
    /// After this time the call returns even if the migration is still under way, and says how far
    /// it is. The same call then continues to wait for it.
    pub report_after: Millis,
    /// What this call does.
    pub stage: MigrationStage,
}

/// A part of a migration. Without post-copy there is only the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MigrationStage {
    /// Sends the memory while the guest can still stay.
    Send,
    /// Stops the guest for good, and sends what it needs to begin on the other node.
    Switch,
    /// Sends the rest of the memory while the guest runs there. Connects again if it must.
    Rest,
}

/// A migration that is still under way. The same call, as another step, waits for the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Sending {
    /// Whether the guest writes faster than its memory is sent, and post-copy is allowed.
    pub is_behind: bool,
}

/// What a migration may cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MigrationLimits {
    /// How long the hypervisor may stop the guest for the last part of its memory.
    pub downtime: Millis,
    /// How much it may send per second; 0 for no limit.
    pub bandwidth: MiB,
    /// Whether it may slow down a guest that writes faster than that.
    pub throttles: bool,
    /// Whether it may spend memory and CPU time to send only the changes of a page.
    pub sends_differences: bool,
    /// Whether the guest may begin on the other node before all its memory is there.
    pub post_copy: bool,
}

/// Lets a guest execute after a migration: on the new node one that has arrived, on the old node
/// one that has to stay. If it already executes, that is the result.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceResume {
    pub instance: InstanceUuid,
    pub hypervisor: HypervisorKind,
    /// Only the guest of this start.
    pub epoch: RunEpoch,
    /// After a switch to post-copy: the node that has the rest of its memory. That node may connect
    /// again until the guest's next call.
    pub rest_from: Option<NodeUuid>,
}

impl MigrationLimits {
    /// What a hypervisor is set to.
    #[must_use]
    pub fn of(hvparams: &HvParams) -> Self {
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
        }
    }
}

/// Tells a running guest how large a disk has become. If the guest does not run, there is nothing
/// to tell: it sees the size when it starts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceResizeDisk {
    /// By what it runs.
    pub hypervisor: HypervisorKind,
    /// The disk, with its new size.
    pub disk: Volume,
}

/// Changes the devices of a running guest. Done again, it changes nothing. If the guest does not
/// run, there is nothing to change.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceHotplug {
    pub instance: InstanceUuid,
    pub hypervisor: HypervisorKind,
    pub change: Hotplug,
}

/// One change of a running guest. A removal ends when the guest has released the device.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Hotplug {
    /// The disk is attached to the node and given to the guest.
    AddDisk(Volume),
    /// The disk is taken from the guest and detached.
    RemoveDisk(Volume),
    /// The guest gets an interface.
    AddNic {
        /// With all parameters filled in.
        nic: Nic,
        /// Its position among the instance's interfaces, from 0.
        index: usize,
        /// The variables of its network, for network scripts.
        variables: BTreeMap<String, String>,
    },
    /// The guest loses an interface.
    RemoveNic(NicUuid),
    /// The guest gets virtual CPUs until it has this many.
    Vcpus(u32),
    /// Its machine gets memory until it has this much.
    Memory(MiB),
    /// The guest gives up or takes back memory until it uses this much.
    Balloon(MiB),
}
