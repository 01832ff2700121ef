//! The typed request for whole instances. Lists of a few fields use [`super::QueryTable`].

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{LocalActionKind, LocalActionOutcome};
use crate::config::running::PendingChange;
use crate::config::{AdminState, DiskTemplate, InstanceSettings, Nic, NicParams, Snapshot};
use crate::errors::Fault;
use crate::ids::{DiskUuid, GroupUuid, InstanceUuid, Revision, RunEpoch, Serial};
use crate::names::{GroupName, InstanceName, NetworkName, NodeName};
use crate::opcodes::{DiskRequest, NicRequest};
use crate::params::{BackendOverrides, BackendParams, HypervisorKind, RawHvParams};
use crate::query::{InstanceStatus, TableCursor};
use crate::transitions::TransitionCause;
use crate::units::{Millis, Timestamp};

/// Asks for everything that a reader may know about instances.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GetInstances {
    /// Names or UUIDs; empty selects all. An unknown name is an error.
    pub names: Vec<String>,
    /// Where to continue after a partial answer ([`InstancePage::rest`]).
    pub from: Option<TableCursor>,
    /// Reads the configuration as it was before this log entry. Nothing is observed then.
    pub at: Option<Revision>,
}

/// The answer to [`GetInstances`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstancePage {
    pub instances: Vec<InstanceDetails>,
    /// The start of the next page; `None` on the last one.
    pub rest: Option<TableCursor>,
}

/// An instance with its effective parameters and its observed state, and without private values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceDetails {
    pub name: InstanceName,
    pub uuid: InstanceUuid,
    pub serial: Serial,
    pub ctime: Timestamp,
    pub mtime: Timestamp,
    pub admin_state: AdminState,
    pub settings: InstanceSettings,
    pub tags: Vec<String>,
    pub primary: NodeInGroup,
    pub secondary: Option<NodeInGroup>,
    pub replica: Option<ReplicaDetails>,
    /// Whether `drop-old-disks` would delete something.
    pub has_old_disks: bool,
    /// Empty if Gantry did not install one.
    pub os: String,
    pub osparams: BTreeMap<String, String>,
    /// The TCP port of the display.
    pub network_port: Option<u16>,
    pub hypervisor: HypervisorKind,
    pub profile: Option<crate::params::GuestProfile>,
    /// The effective parameters, except those that only the cluster can set.
    pub hvparams: RawHvParams,
    /// Those that the instance sets itself.
    pub own_hvparams: RawHvParams,
    pub beparams: BackendParams,
    pub own_beparams: BackendOverrides,
    /// The UUID that the guest sees; only for kvm.
    pub machine_uuid: Option<Uuid>,
    pub nics: Vec<NicDetails>,
    pub disk_template: DiskTemplate,
    pub disks: Vec<DiskDetails>,
    /// Oldest first.
    pub snapshots: Vec<Snapshot>,
    pub observed: ObservedInstance,
}

/// A node of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeInGroup {
    pub name: NodeName,
    pub group: GroupName,
    pub group_uuid: GroupUuid,
}

/// The asynchronous replica of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReplicaDetails {
    pub node: NodeName,
    pub interval: Millis,
    /// What a failover may lose without consent.
    pub loss_max: Option<Millis>,
    /// The moment that it holds; `None` until it is complete.
    pub as_of: Option<Timestamp>,
    /// Whether nothing has been written since then.
    pub is_current: bool,
}

/// A NIC of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NicDetails {
    pub config: Nic,
    /// The effective parameters on the primary node.
    pub params: NicParams,
    pub network: Option<NetworkName>,
    /// The bus address in the guest; only for kvm.
    pub slot: Option<String>,
}

impl NicDetails {
    /// The request that creates such a NIC.
    #[must_use]
    pub fn to_request(&self) -> NicRequest {
        self.config.to_request(self.network.clone())
    }
}

/// A disk of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskDetails {
    /// `None` while the instance is only a reservation.
    pub uuid: Option<DiskUuid>,
    /// The request that creates such a disk, without the parameters of a provider.
    pub request: DiskRequest,
    /// Where the disk is in its storage, as in Ganeti; empty for a fake disk.
    pub logical_id: Vec<String>,
    /// The bus address and the serial number in the guest; only for kvm.
    pub slot: Option<String>,
    pub serial: Option<String>,
    /// What is wrong with it and how to repair it, as far as its nodes have reported.
    pub problem: Option<String>,
}

/// What the nodes have reported about an instance, and what has happened to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ObservedInstance {
    /// `None` if its node cannot read the guest's state, and in the past.
    pub status: Option<InstanceStatus>,
    /// A problem that the status does not express.
    pub fault: Option<String>,
    /// `None` if the node has not reported on the guest.
    pub is_running: Option<bool>,
    pub local_action: Option<LastLocalAction>,
    /// Newest first.
    pub events: Vec<GuestEvent>,
    /// The changes that wait for a restart, as far as they are known.
    pub pending_changes: Vec<PendingChange>,
    /// The last backup that is not damaged.
    pub last_backup: Option<Timestamp>,
    /// The last restore drill that has passed.
    pub last_drill: Option<Timestamp>,
}

/// The last action of `gantry local` on a guest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LastLocalAction {
    /// The node's name, or its id if it has been removed.
    pub node: String,
    pub action: LocalActionKind,
    pub at: Timestamp,
    /// The epoch of the guest that the action applied to.
    pub epoch: RunEpoch,
    /// The instance's current epoch.
    pub run_epoch: RunEpoch,
    pub end: LocalActionOutcome,
}

/// A change of a guest's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GuestEvent {
    pub at: Timestamp,
    pub event: TransitionCause,
    /// `None` if the node has been removed.
    pub node: Option<NodeName>,
    pub epoch: RunEpoch,
    /// The signal that killed the guest, if known.
    pub signal: Option<i32>,
}

/// The OS as lists show it: its name, or else the file name of the parameter `os-image`.
#[must_use]
pub fn os_label(os: &str, osparams: &BTreeMap<String, String>) -> Option<String> {
    if !os.is_empty() {
        return Some(os.to_owned());
    }
    Some(format!("image:{}", osparams.get("os-image")?.rsplit('/').next()?))
}

super::messages! {
    GetInstances = "cluster.get-instances", Read, Result<InstancePage, Fault>;
}
