//! What else an operator sets for the whole cluster (row C6).
//!
//! Owns the values and what each of them accepts; whether they go together with the rest of the
//! cluster is the business of whoever makes one. Most of them are for work that is not done yet:
//! `--help` of `cluster init` names these. Deliberately absent: the instance policy, which has
//! rules of its own.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::NodeOverrides;
use crate::config::disks::DiskOverrides;
use crate::ids::ReignId;
use crate::units::{Millis, Timestamp};

/// Settings of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterSettings {
    /// The address of the master.
    pub master_ip: Option<IpAddr>,
    /// The reign in which it is to be up nowhere.
    pub master_ip_off_in: Option<ReignId>,
    /// Interface for the address of the master.
    pub master_netdev: Option<String>,
    /// Length of the prefix of that address.
    pub master_netmask: Option<u8>,
    /// Whether a script of the operator sets that address up.
    pub use_external_mip_script: bool,
    /// Volume group of disks on LVM.
    pub vg_name: Option<String>,
    /// Logical volumes that `verify` accepts: regular expressions for the whole `group/name`.
    pub reserved_lvs: Vec<String>,
    /// What DRBD calls in user space.
    pub drbd_helper: Option<String>,
    /// Where volumes of Gluster are mounted.
    pub gluster_storage_dir: String,
    /// Whether what should not run on a node is stopped there.
    pub maintain_node_health: bool,
    /// Users for guests, as ranges of ids with both ends.
    pub uid_pool: Vec<(u32, u32)>,
    /// The allocator of instances for which none is named.
    pub default_iallocator: String,
    pub default_iallocator_params: BTreeMap<String, String>,
    /// 4 or 6; nothing where the addresses of nodes say it.
    pub primary_ip_version: Option<u8>,
    /// Whether new disks are wiped before anybody can read them.
    pub prealloc_wipe_disks: bool,
    /// Whether guests may be shut down from inside.
    pub user_shutdown: bool,
    /// Hidden and blacklisted operating systems, and the defaults of their parameters.
    pub os: crate::config::os::OsSettings,
    /// Image to run OS scripts in: a path or a URL.
    pub install_image: String,
    /// The network of new communication interfaces.
    pub communication_network: Option<crate::names::NetworkName>,
    /// Image that wipes disks: a path or a URL.
    pub zeroing_image: String,
    /// Programs that may compress what goes from node to node.
    pub compression_tools: Vec<String>,
    /// The node parameters that differ from Ganeti's defaults.
    pub ndparams: NodeOverrides,
    /// The disk parameters that differ from Ganeti's defaults.
    pub diskparams: DiskOverrides,
    /// What hypervisors have of a node, by hypervisor. Stored only, as in Ganeti.
    pub hv_state: BTreeMap<String, BTreeMap<String, u64>>,
    /// What storages have of a node, by type and name. Stored only, as in Ganeti.
    pub disk_state: BTreeMap<String, BTreeMap<String, u64>>,
    /// Whether `/etc/hosts` of nodes was to be left alone.
    pub no_etc_hosts: bool,
    /// Whether instances leave a machine by themselves that is proven dead. Not in Ganeti.
    pub auto_failover: bool,
    /// Who carries jobs out. Not in Ganeti.
    pub job_placement: JobPlacement,
    /// For how long instances that are down stay so.
    pub watcher_pause: Option<WatcherPause>,
    /// Whether the queue refuses new jobs from clients (Q27).
    pub queue_drained: bool,
    /// The collectors of the monitoring agent whose settings were changed, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub collectors: BTreeMap<String, Collector>,
}

/// The collectors of the monitoring agent, in Ganeti's order (row X184).
pub const COLLECTORS: [&str; 6] =
    ["cpu-avg-load", "xen-cpu-avg-load", "diskstats", "drbd", "inst-status-xen", "lv"];

/// The settings of one of them (row X185).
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

/// A time in which no instance is started again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WatcherPause {
    pub since: Timestamp,
    /// How long it is.
    pub time: Millis,
}

impl WatcherPause {
    /// Its end, unless it is over or was set while a clock was ahead.
    #[must_use]
    pub fn in_force_until(&self, now: Timestamp) -> Option<Timestamp> {
        (!self.since.has_passed(self.time, now)).then(|| self.until())
    }

    /// Its end.
    #[must_use]
    pub fn until(&self) -> Timestamp {
        Timestamp(self.since.0.saturating_add(self.time.0.saturating_mul(1000)))
    }
}

/// Who carries jobs out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum JobPlacement {
    /// The master alone.
    #[default]
    Master,
    /// The master candidates that vote, in turns. What changes nodes or the cluster stays with the
    /// master.
    Spread,
}

/// What hypervisors have of a node (P16).
pub const HV_STATE_KEYS: [&str; 5] = ["cpu_node", "cpu_total", "mem_hv", "mem_node", "mem_total"];

/// What storages have of a node (P16).
pub const DISK_STATE_KEYS: [&str; 3] = ["disk_overhead", "disk_reserved", "disk_total"];

/// The compression tools of a new cluster, as in Ganeti.
pub const COMPRESSION_TOOLS: [&str; 3] = ["gzip", "gzip-fast", "gzip-slow"];
