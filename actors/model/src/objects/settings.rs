//! What else an operator sets for the whole cluster (row C6).
//!
//! Owns the values and what each of them accepts; whether they go together with the rest of the
//! cluster is the business of whoever makes one. Most of them are for work that is not done yet:
//! `--help` of `cluster init` names these. Deliberately absent: the instance policy, which has
//! rules of its own.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::policy::Ratio;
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
    pub os: crate::os::OsSettings,
    /// Image to run OS scripts in: a path or a URL.
    pub install_image: String,
    /// The network of new communication interfaces.
    pub communication_network: Option<crate::names::NetworkName>,
    /// Image that wipes disks: a path or a URL.
    pub zeroing_image: String,
    /// Programs that may compress what goes from node to node.
    pub compression_tools: Vec<String>,
    /// Parameters of nodes that differ from [`NODE_PARAMETERS`].
    pub ndparams: BTreeMap<String, String>,
    /// Parameters of templates that differ from [`DISK_PARAMETERS`], by template.
    pub diskparams: BTreeMap<String, BTreeMap<String, String>>,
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

/// What a plain parameter accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlainKind {
    /// Yes or no.
    Flag,
    /// A whole number.
    Number,
    /// A number with decimals.
    Decimal,
    /// A number of a port.
    Port,
    /// How a guest reaches a disk: through its node's kernel, or by itself.
    Access,
    /// The same where hypervisors cannot connect by themselves.
    KernelAccess,
    /// When DRBD reports a write as done.
    Protocol,
    /// Which ways of ordering writes DRBD does not use.
    Barriers,
    /// Any text.
    Text,
}

/// What [`PlainKind::Access`] is one of.
const ACCESSES: [&str; 2] = ["kernelspace", "userspace"];

/// What [`PlainKind::Barriers`] is one of, with its letters sorted (row D23).
const BARRIERS: [&str; 8] = ["n", "b", "d", "f", "bd", "bf", "df", "bdf"];

/// A parameter of nodes or disks.
#[derive(Clone, Copy, Debug)]
pub struct PlainParam {
    /// Ganeti's name.
    pub name: &'static str,
    /// Ganeti's value where nobody has set it.
    pub default: &'static str,
    pub kind: PlainKind,
}

impl PlainParam {
    /// The value as it is stored; nothing when it is none.
    #[must_use]
    pub fn read(&self, text: &str) -> Option<String> {
        match self.kind {
            PlainKind::Flag => match text.to_ascii_lowercase().as_str() {
                "true" | "yes" | "y" => Some("True".into()),
                "false" | "no" | "n" => Some("False".into()),
                _ => None,
            },
            PlainKind::Number => text.parse::<u64>().ok().map(|number| number.to_string()),
            PlainKind::Port => {
                let port = text.parse::<u16>().ok().filter(|port| *port > 0);
                port.map(|port| port.to_string())
            }
            PlainKind::Access => ACCESSES.contains(&text).then(|| text.to_owned()),
            PlainKind::KernelAccess => (text == "kernelspace").then(|| text.to_owned()),
            PlainKind::Protocol => ["A", "B", "C"].contains(&text).then(|| text.to_owned()),
            PlainKind::Barriers => {
                let mut letters: Vec<char> = text.chars().collect();
                letters.sort_unstable();
                BARRIERS.contains(&String::from_iter(letters).as_str()).then(|| text.to_owned())
            }
            PlainKind::Decimal => Ratio::read(text).map(|ratio| ratio.to_string()),
            PlainKind::Text => {
                let plain = text.len() <= TEXT_BYTES_MAX && !text.contains(char::is_control);
                plain.then(|| text.to_owned())
            }
        }
    }

    /// What it accepts, for people.
    #[must_use]
    pub fn expected(&self) -> &'static str {
        match self.kind {
            PlainKind::Flag => "yes or no",
            PlainKind::Number => "a whole number (0 or more)",
            PlainKind::Port => "a whole number from 1 to 65535",
            PlainKind::Access => "kernelspace or userspace",
            PlainKind::KernelAccess => "kernelspace, because QEMU 11 has no driver for Gluster",
            PlainKind::Protocol => "A, B or C",
            PlainKind::Barriers => "n, or some of the letters b, d and f",
            PlainKind::Decimal => "a number with at most three decimals",
            PlainKind::Text => "a text of at most 1024 bytes without control characters",
        }
    }

    fn json(&self, stored: &str) -> Value {
        match self.kind {
            PlainKind::Flag => json!(stored == "True"),
            PlainKind::Number | PlainKind::Port => {
                stored.parse::<u64>().map_or(Value::Null, |n| json!(n))
            }
            PlainKind::Decimal => match stored.parse::<u64>() {
                Ok(whole) => json!(whole),
                Err(_) => stored.parse::<f64>().map_or(Value::Null, |n| json!(n)),
            },
            PlainKind::Text
            | PlainKind::Access
            | PlainKind::KernelAccess
            | PlainKind::Protocol
            | PlainKind::Barriers => {
                json!(stored)
            }
        }
    }
}

/// Longest text of such a parameter: paths and options of programs are far shorter, and the
/// configuration holds it for ever. Lower refuses long options, higher fills every snapshot.
const TEXT_BYTES_MAX: usize = 1024;

pub(super) fn filled<'a>(params: &[PlainParam], set: impl Fn(&str) -> Option<&'a str>) -> Value {
    let value = |param: &PlainParam| {
        let stored = set(param.name).unwrap_or(param.default);
        (param.name.to_owned(), param.json(stored))
    };
    Value::Object(params.iter().map(value).collect())
}

/// `table!("name" = "default", Kind; …)`
macro_rules! table {
    ($($name:literal = $default:literal, $kind:ident;)*) => {
        &[$(PlainParam { name: $name, default: $default, kind: PlainKind::$kind }),*]
    };
}

/// Parameters of nodes (P12).
pub const NODE_PARAMETERS: &[PlainParam] = table!(
    "cpu_speed" = "1", Decimal;
    "exclusive_storage" = "False", Flag;
    "oob_program" = "", Text;
    "ovs" = "False", Flag;
    "ovs_link" = "", Text;
    "ovs_name" = "switch1", Text;
    "spindle_count" = "1", Number;
    "ssh_port" = "22", Port;
);

/// Those that all nodes of a group have alike.
pub const CLUSTER_NODE_PARAMETERS: [&str; 1] = ["exclusive_storage"];

const DRBD: &[PlainParam] = table!(
    "c-delay-target" = "1", Number;
    "c-fill-target" = "0", Number;
    "c-max-rate" = "61440", Number;
    "c-min-rate" = "4096", Number;
    "c-plan-ahead" = "20", Number;
    "data-stripes" = "1", Number;
    "disk-barriers" = "n", Barriers;
    "disk-custom" = "", Text;
    "dynamic-resync" = "False", Flag;
    "meta-barriers" = "False", Flag;
    "meta-stripes" = "1", Number;
    "metavg" = "xenvg", Text;
    "net-custom" = "", Text;
    "protocol" = "C", Protocol;
    "resync-rate" = "61440", Number;
);

const RBD: &[PlainParam] = table!(
    "access" = "kernelspace", Access;
    "namespace" = "", Text;
    "pool" = "rbd", Text;
    "user-id" = "", Text;
);

const GLUSTER: &[PlainParam] = table!(
    "access" = "kernelspace", KernelAccess;
    "host" = "127.0.0.1", Text;
    "port" = "24007", Port;
    "volume" = "gv0", Text;
);

/// The parameters that are set, as a JSON object with typed values.
#[must_use]
pub fn custom_parameters(params: &[PlainParam], set: &BTreeMap<String, String>) -> Value {
    let of = |param: &&PlainParam| Some((param.name.to_owned(), param.json(set.get(param.name)?)));
    Value::Object(params.iter().filter_map(|param| of(&param)).collect())
}

/// Parameters of Ganeti's templates (P15), sorted by template.
pub const DISK_PARAMETERS: &[(&str, &[PlainParam])] = &[
    ("blockdev", &[]),
    ("diskless", &[]),
    ("drbd", DRBD),
    ("ext", table!("access" = "kernelspace", Access;)),
    ("file", &[]),
    ("gluster", GLUSTER),
    ("plain", table!("stripes" = "1", Number;)),
    ("rbd", RBD),
    ("sharedfile", &[]),
];

/// Parameters of a template by name; nothing when there is no such template.
#[must_use]
pub fn disk_parameters_of(template: &str) -> Option<&'static [PlainParam]> {
    DISK_PARAMETERS.iter().find_map(|(name, params)| (*name == template).then_some(*params))
}

/// What hypervisors have of a node (P16).
pub const HV_STATE_KEYS: [&str; 5] = ["cpu_node", "cpu_total", "mem_hv", "mem_node", "mem_total"];

/// What storages have of a node (P16).
pub const DISK_STATE_KEYS: [&str; 3] = ["disk_overhead", "disk_reserved", "disk_total"];

/// The compression tools of a new cluster, as in Ganeti.
pub const COMPRESSION_TOOLS: [&str; 3] = ["gzip", "gzip-fast", "gzip-slow"];

#[cfg(test)]
mod tests {
    use super::*;

    // covers: P12 P15
    #[test]
    fn every_default_is_a_value_that_its_parameter_accepts() {
        let of_disks = DISK_PARAMETERS.iter().flat_map(|(_, params)| *params);
        for param in NODE_PARAMETERS.iter().chain(of_disks) {
            assert_eq!(param.read(param.default).as_deref(), Some(param.default), "{}", param.name);
        }
    }

    // covers: P12
    #[test]
    fn values_are_read_and_shown_with_their_types() {
        let param = |name| NODE_PARAMETERS.iter().find(|p| p.name == name).expect("known");
        for (name, text, value) in [
            ("ssh_port", "2222", json!(2222)),
            ("ovs", "yes", json!(true)),
            ("cpu_speed", "1.50", json!(1.5)),
            ("oob_program", "/bin/oob", json!("/bin/oob")),
        ] {
            let stored = param(name).read(text).expect(name);
            assert_eq!(param(name).json(&stored), value);
        }
        for (name, bad) in [
            ("ssh_port", "x"),
            ("ssh_port", "0"),
            ("ssh_port", "65536"),
            ("ovs", "maybe"),
            ("cpu_speed", "-1"),
        ] {
            assert_eq!(param(name).read(bad), None, "{name}");
        }
    }
}
