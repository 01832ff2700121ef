//! QMP commands for the run state, devices, memory, displays and file descriptors.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::command::commands;

commands! {
    "add-fd": AddFd => AddfdInfo;
    "balloon": Balloon;
    "cont": Cont;
    "device_add": DeviceAdd;
    "device_del": DeviceDel<'_>;
    "expire_password": ExpirePassword<'_>;
    "getfd": Getfd<'_>;
    "human-monitor-command": HumanMonitorCommand<'_> => String;
    "netdev_add": NetdevAdd;
    "netdev_del": NetdevDel<'_>;
    "object-add": ObjectAdd;
    "object-del": ObjectDel<'_>;
    "qmp_capabilities": QmpCapabilities;
    "qom-get": QomGet<'_> => String;
    "qom-list": QomList<'_> => Vec<ObjectPropertyInfo>;
    "qom-set": QomSet<'_>;
    "query-balloon": QueryBalloon => BalloonInfo;
    "query-cpus-fast": QueryCpusFast => Vec<CpuInfoFast>;
    "query-hotpluggable-cpus": QueryHotpluggableCpus => Vec<HotpluggableCpu>;
    "query-status": QueryStatus => StatusInfo;
    "query-version": QueryVersion => VersionInfo;
    "quit": Quit;
    "remove-fd": RemoveFd;
    "set-action": SetAction;
    "set_password": SetPassword<'_>;
    "stop": Stop;
    "system_powerdown": SystemPowerdown;
    "system_reset": SystemReset;
    "system_wakeup": SystemWakeup;
}

#[derive(Serialize)]
pub(crate) struct AddFd;

#[derive(Serialize)]
pub(crate) struct Balloon {
    /// The memory that the guest may use, in bytes.
    pub(crate) value: u64,
}

#[derive(Serialize)]
pub(crate) struct Cont;

/// For what QMP has no command for. A failure is only a text in the answer.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct HumanMonitorCommand<'a> {
    pub(crate) command_line: &'a str,
}

#[derive(Serialize)]
pub(crate) struct DeviceAdd(pub(crate) Properties);

#[derive(Serialize)]
pub(crate) struct DeviceDel<'a> {
    pub(crate) id: &'a str,
}

#[derive(Serialize)]
pub(crate) struct ExpirePassword<'a> {
    pub(crate) protocol: DisplayProtocol,
    /// `now`, or `+` and a number of seconds.
    pub(crate) time: &'a str,
}

#[derive(Serialize)]
pub(crate) struct Getfd<'a> {
    pub(crate) fdname: &'a str,
}

#[derive(Serialize)]
pub(crate) struct NetdevAdd(pub(crate) Properties);

#[derive(Serialize)]
pub(crate) struct NetdevDel<'a> {
    pub(crate) id: &'a str,
}

#[derive(Serialize)]
pub(crate) struct ObjectAdd(pub(crate) MemoryBackend);

#[derive(Serialize)]
pub(crate) struct ObjectDel<'a> {
    pub(crate) id: &'a str,
}

#[derive(Serialize)]
pub(crate) struct QmpCapabilities;

/// Reads a QOM property. Only string properties are supported.
#[derive(Serialize)]
pub(crate) struct QomGet<'a> {
    pub(crate) path: &'a str,
    pub(crate) property: &'a str,
}

#[derive(Serialize)]
pub(crate) struct QomList<'a> {
    pub(crate) path: &'a str,
}

#[derive(Serialize)]
pub(crate) struct QomSet<'a> {
    pub(crate) path: &'a str,
    pub(crate) property: &'a str,
    pub(crate) value: &'a str,
}

#[derive(Serialize)]
pub(crate) struct Quit;

#[derive(Serialize)]
pub(crate) struct SetAction {
    /// What QEMU does when the guest powers off: `poweroff` or `pause`.
    pub(crate) shutdown: &'static str,
}

#[derive(Serialize)]
pub(crate) struct QueryBalloon;

#[derive(Serialize)]
pub(crate) struct QueryCpusFast;

#[derive(Serialize)]
pub(crate) struct QueryHotpluggableCpus;

#[derive(Serialize)]
pub(crate) struct QueryStatus;

#[derive(Serialize)]
pub(crate) struct QueryVersion;

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct RemoveFd {
    pub(crate) fdset_id: u64,
}

#[derive(Serialize)]
pub(crate) struct SetPassword<'a> {
    pub(crate) protocol: DisplayProtocol,
    pub(crate) password: &'a str,
}

/// Pauses the guest and flushes its disks.
#[derive(Serialize)]
pub(crate) struct Stop;

#[derive(Serialize)]
pub(crate) struct SystemPowerdown;

#[derive(Serialize)]
pub(crate) struct SystemReset;

/// Wakes a guest that has suspended itself to RAM. Fails in any other state.
#[derive(Serialize)]
pub(crate) struct SystemWakeup;

/// The properties of a device or netdev. Each kind has its own, which QEMU's schema does not list.
pub(crate) type Properties = BTreeMap<String, Property>;

#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum Property {
    Flag(bool),
    Number(u64),
    Text(String),
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum DisplayProtocol {
    Spice,
    Vnc,
}

impl fmt::Display for DisplayProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(Serialize)]
pub(crate) struct MemoryBackend {
    pub(crate) id: String,
    /// In bytes.
    pub(crate) size: u64,
    #[serde(flatten)]
    pub(crate) source: MemorySource,
    #[serde(flatten)]
    pub(crate) policy: Option<NumaPolicy>,
}

#[derive(Serialize)]
#[serde(tag = "qom-type", rename_all_fields = "kebab-case")]
pub(crate) enum MemorySource {
    #[serde(rename = "memory-backend-ram")]
    Ram,
    #[serde(rename = "memory-backend-file")]
    File { mem_path: String, prealloc: bool },
}

#[derive(Serialize)]
#[serde(tag = "policy", content = "host-nodes", rename_all = "kebab-case")]
pub(crate) enum NumaPolicy {
    Bind(Vec<u16>),
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct AddfdInfo {
    pub(crate) fdset_id: u64,
}

#[derive(Deserialize)]
pub(crate) struct BalloonInfo {
    /// The memory outside the balloon, in bytes.
    pub(crate) actual: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct CpuInfoFast {
    pub(crate) cpu_index: usize,
    pub(crate) qom_path: String,
    pub(crate) thread_id: u32,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct HotpluggableCpu {
    #[serde(rename = "type")]
    pub(crate) driver: String,
    /// The slot's position in the topology, as `device_add` takes it.
    pub(crate) props: BTreeMap<String, u64>,
    /// `None` for an empty slot.
    pub(crate) qom_path: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct ObjectPropertyInfo {
    pub(crate) name: String,
}

#[derive(Deserialize)]
pub(crate) struct StatusInfo {
    pub(crate) status: RunState,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RunState {
    Colo,
    Debug,
    FinishMigrate,
    GuestPanicked,
    Inmigrate,
    InternalError,
    IoError,
    Paused,
    Postmigrate,
    Prelaunch,
    RestoreVm,
    Running,
    SaveVm,
    Shutdown,
    Suspended,
    Watchdog,
    /// A state that only a newer QEMU knows.
    #[serde(untagged)]
    Other(String),
}

impl fmt::Display for RunState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(Deserialize)]
pub(crate) struct VersionInfo {
    pub(crate) qemu: VersionTriple,
}

#[derive(Deserialize)]
pub(crate) struct VersionTriple {
    pub(crate) major: u64,
    pub(crate) minor: u64,
    pub(crate) micro: u64,
}
