//! Cluster-wide settings that an operator can change.
//!
//! The opcodes check that the settings fit the rest of the cluster. Settings that are stored but
//! have no effect yet are marked in the `--help` of `cluster init`. The instance policy has its own
//! module.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::NodeOverrides;
use crate::config::disks::DiskOverrides;
use crate::ids::MasterTerm;
use crate::units::{Millis, Timestamp};

/// Settings of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterSettings {
    /// The floating IP address of the master.
    pub master_ip: Option<IpAddr>,
    /// The master term during which the master IP is deactivated.
    pub master_ip_off_in: Option<MasterTerm>,
    /// The interface that gets the master IP.
    pub master_netdev: Option<String>,
    /// The prefix length of the master IP.
    pub master_netmask: Option<u8>,
    /// Whether an operator's script configures the master IP.
    pub use_external_mip_script: bool,
    /// Volume group of disks on LVM.
    pub vg_name: Option<String>,
    /// Logical volumes that `verify` accepts: regular expressions for the whole `group/name`.
    pub reserved_lvs: Vec<String>,
    /// DRBD's usermode helper program.
    pub drbd_helper: Option<String>,
    /// Where Gluster volumes are mounted.
    pub gluster_storage_dir: String,
    /// Whether nodes stop guests and replicas that should not run there.
    pub maintain_node_health: bool,
    /// Inclusive ranges of user IDs under which guests run.
    pub uid_pool: Vec<(u32, u32)>,
    /// The allocator to use if an opcode names none.
    pub default_iallocator: String,
    pub default_iallocator_params: BTreeMap<String, String>,
    /// 4 or 6. If `None`, the nodes' addresses determine it.
    pub primary_ip_version: Option<u8>,
    /// Whether new disks are wiped before anybody can read them.
    pub prealloc_wipe_disks: bool,
    /// Whether guests may be shut down from inside.
    pub user_shutdown: bool,
    /// Hidden and blacklisted operating systems, and the defaults of their parameters.
    pub os: crate::config::os::OsSettings,
    /// Image to run OS scripts in: a path or a URL.
    pub install_image: String,
    /// The network for new instance communication NICs.
    pub communication_network: Option<crate::names::NetworkName>,
    /// Image that wipes disks: a path or a URL.
    pub zeroing_image: String,
    /// Programs that may compress transfers between nodes.
    pub compression_tools: Vec<String>,
    /// The node parameters that differ from Ganeti's defaults.
    pub ndparams: NodeOverrides,
    /// The disk parameters that differ from Ganeti's defaults.
    pub diskparams: DiskOverrides,
    /// Hypervisor state of a node, by hypervisor. Only stored, as in Ganeti.
    pub hv_state: BTreeMap<String, BTreeMap<String, u64>>,
    /// Storage state of a node, by storage type and name. Only stored, as in Ganeti.
    pub disk_state: BTreeMap<String, BTreeMap<String, u64>>,
    /// Whether the operator asked to leave `/etc/hosts` on the nodes unchanged.
    pub no_etc_hosts: bool,
    /// Whether instances fail over automatically from a node that is proven dead. Not in Ganeti.
    pub auto_failover: bool,
    /// When the master balances the node groups. Not in Ganeti.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balance_schedule: Option<crate::schedule::Schedule>,
    /// The time zone of `balance_schedule`; UTC if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balance_time_zone: Option<crate::schedule::TimeZoneName>,
    /// What happens to deleted instances and disks. Not in Ganeti.
    pub bin: crate::config::bin::BinSettings,
    /// Which nodes run jobs. Not in Ganeti.
    pub job_placement: JobPlacement,
    /// While this is in force, instances that are down are not restarted.
    pub watcher_pause: Option<WatcherPause>,
    /// Whether the queue refuses new jobs from clients.
    pub queue_drained: bool,
    /// The collectors of the monitoring agent whose settings were changed, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub collectors: BTreeMap<String, Collector>,
}

/// The collectors of the monitoring agent, in Ganeti's order.
pub const COLLECTORS: [&str; 6] =
    ["cpu-avg-load", "xen-cpu-avg-load", "diskstats", "drbd", "inst-status-xen", "lv"];

/// The settings of one of the [`COLLECTORS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Collector {
    pub active: bool,
    /// Seconds between two measurements.
    pub interval_s: u32,
}

impl ClusterSettings {
    /// The settings of one of the [`COLLECTORS`].
    #[must_use]
    pub fn collector(&self, name: &str) -> Collector {
        self.collectors.get(name).copied().unwrap_or(Collector { active: true, interval_s: 5 })
    }
}

/// A period during which no instance is restarted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WatcherPause {
    pub since: Timestamp,
    /// The length of the pause.
    pub time: Millis,
}

impl WatcherPause {
    /// The end of the pause, or `None` if it is over or was set while a clock was ahead.
    #[must_use]
    pub fn in_force_until(&self, now: Timestamp) -> Option<Timestamp> {
        (!self.since.has_passed(self.time, now)).then(|| self.until())
    }

    /// The end of the pause.
    #[must_use]
    pub fn until(&self) -> Timestamp {
        Timestamp(self.since.0.saturating_add(self.time.0.saturating_mul(1000)))
    }
}

/// Which nodes run jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum JobPlacement {
    /// Only the master.
    #[default]
    Master,
    /// The voting master candidates, in turn. Jobs that change nodes or the cluster stay on the
    /// master.
    Spread,
}

/// The valid keys of `hv_state`.
pub const HV_STATE_KEYS: [&str; 5] = ["cpu_node", "cpu_total", "mem_hv", "mem_node", "mem_total"];

/// The valid keys of `disk_state`. Ganeti also has `disk_total`, which is always measured here.
pub const DISK_STATE_KEYS: [&str; 2] = ["disk_overhead", "disk_reserved"];

/// The compression tools of a new cluster, as in Ganeti.
pub const COMPRESSION_TOOLS: [&str; 3] = ["gzip", "gzip-fast", "gzip-slow"];
