//! The format of `config.data` in Ganeti 3.0 and 3.1, with Ganeti's names.
//!
//! Unknown keys are refused. They may mean something that a conversion would lose, and Ganeti's
//! master does not start with one either.

use std::collections::BTreeMap;
use std::net::IpAddr;

use gantry_model::config::{
    Address, AdminState, AllocPolicy, DiskMode, DiskTemplate, MacPrefix, NicOverrides, NicParams,
    PolicyChange, ResourceStates, Subnet,
};
use gantry_model::ids::{
    ClusterUuid, DiskUuid, FilterUuid, GroupUuid, InstanceUuid, NetworkUuid, NicUuid, NodeUuid,
};
use gantry_model::names::{ClusterName, GroupName, InstanceName, NetworkName, NodeName};
use gantry_model::params::{BackendParams, HypervisorKind};
use gantry_model::units::{MiB, Timestamp};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::report::Finding;

pub(crate) const VERSION_3_0: u32 = 3_000_000;
const VERSION_3_1: u32 = 3_010_000;

/// The value of `primary_ip_family` for IPv6.
pub(crate) const AF_INET6: u8 = 10;

/// Parameters by name. Their types depend on their names.
pub(crate) type Parameters = BTreeMap<String, Value>;

/// Returns a parameter as an operator would type it.
pub(crate) fn to_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

/// A time in seconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Seconds(f64);

impl From<Seconds> for Timestamp {
    fn from(seconds: Seconds) -> Self {
        Self((seconds.0 * 1e6).round() as u64)
    }
}

impl From<Timestamp> for Seconds {
    fn from(time: Timestamp) -> Self {
        Self(time.0 as f64 / 1e6)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    pub(crate) version: u32,
    pub(crate) cluster: Cluster,
    pub(crate) nodes: BTreeMap<NodeUuid, Node>,
    pub(crate) nodegroups: BTreeMap<GroupUuid, Group>,
    pub(crate) instances: BTreeMap<InstanceUuid, Instance>,
    pub(crate) networks: BTreeMap<NetworkUuid, Network>,
    /// Those that no instance names are detached.
    pub(crate) disks: BTreeMap<DiskUuid, Disk>,
    pub(crate) filters: BTreeMap<FilterUuid, Filter>,
    #[serde(default)]
    pub(crate) ctime: Seconds,
    #[serde(default)]
    pub(crate) mtime: Seconds,
    pub(crate) serial_no: u64,
}

impl Config {
    /// Parses the file. The error names the place of the problem.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, Finding> {
        #[derive(Deserialize)]
        struct Header {
            version: u32,
        }
        match parse_json(bytes)? {
            Header { version: VERSION_3_0 | VERSION_3_1 } => parse_json(bytes),
            Header { version } => Err(Finding::new(
                "version",
                format!("{version} is neither Ganeti 3.0 ({VERSION_3_0}) nor 3.1 ({VERSION_3_1})"),
            )),
        }
    }
}

fn parse_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Finding> {
    let mut json = serde_json::Deserializer::from_slice(bytes);
    let parsed = serde_path_to_error::deserialize(&mut json)
        .map_err(|error| Finding::new(error.path(), error.inner()))?;
    json.end().map_err(|error| Finding::new("its end", error))?;
    Ok(parsed)
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Cluster {
    pub(crate) uuid: ClusterUuid,
    pub(crate) cluster_name: ClusterName,
    pub(crate) master_node: NodeUuid,
    pub(crate) master_ip: IpAddr,
    pub(crate) master_netdev: String,
    pub(crate) master_netmask: u8,
    pub(crate) use_external_mip_script: bool,
    pub(crate) primary_ip_family: u8,
    pub(crate) rsahostkeypub: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) dsahostkeypub: Option<String>,
    pub(crate) ssh_key_type: String,
    pub(crate) ssh_key_bits: u32,
    pub(crate) modify_ssh_setup: bool,
    pub(crate) modify_etc_hosts: bool,
    pub(crate) candidate_certs: BTreeMap<NodeUuid, String>,
    pub(crate) candidate_pool_size: u32,
    pub(crate) highest_used_port: u16,
    /// The free ports below `highest_used_port`.
    pub(crate) tcpudp_port_pool: Vec<u16>,
    pub(crate) mac_prefix: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) volume_group_name: Option<String>,
    pub(crate) reserved_lvs: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) drbd_usermode_helper: Option<String>,
    pub(crate) file_storage_dir: String,
    pub(crate) shared_file_storage_dir: String,
    pub(crate) gluster_storage_dir: String,
    pub(crate) enabled_hypervisors: Vec<HypervisorKind>,
    pub(crate) enabled_disk_templates: Vec<DiskTemplate>,
    pub(crate) hvparams: BTreeMap<HypervisorKind, Parameters>,
    pub(crate) os_hvp: BTreeMap<String, BTreeMap<HypervisorKind, Parameters>>,
    pub(crate) beparams: DefaultProfile<BackendParams>,
    pub(crate) nicparams: DefaultProfile<NicParams>,
    pub(crate) ndparams: Parameters,
    pub(crate) diskparams: BTreeMap<String, Parameters>,
    pub(crate) osparams: BTreeMap<String, Parameters>,
    pub(crate) osparams_private_cluster: BTreeMap<String, Parameters>,
    pub(crate) hidden_os: Vec<String>,
    pub(crate) blacklisted_os: Vec<String>,
    pub(crate) ipolicy: PolicyChange,
    #[serde(default)]
    pub(crate) hv_state_static: ResourceStates,
    #[serde(default)]
    pub(crate) disk_state_static: BTreeMap<String, ResourceStates>,
    pub(crate) maintain_node_health: bool,
    pub(crate) uid_pool: Vec<(u32, u32)>,
    pub(crate) default_iallocator: String,
    pub(crate) default_iallocator_params: Parameters,
    pub(crate) prealloc_wipe_disks: bool,
    pub(crate) max_running_jobs: u32,
    pub(crate) max_tracked_jobs: u32,
    pub(crate) install_image: String,
    pub(crate) instance_communication_network: String,
    pub(crate) zeroing_image: String,
    pub(crate) compression_tools: Vec<String>,
    pub(crate) enabled_user_shutdown: bool,
    pub(crate) data_collectors: BTreeMap<String, Collector>,
    #[serde(default)]
    pub(crate) ctime: Seconds,
    #[serde(default)]
    pub(crate) mtime: Seconds,
    pub(crate) serial_no: u64,
    #[serde(default)]
    pub(crate) tags: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DefaultProfile<T> {
    pub(crate) default: T,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Collector {
    pub(crate) active: bool,
    /// In microseconds.
    pub(crate) interval: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Node {
    pub(crate) uuid: NodeUuid,
    pub(crate) name: NodeName,
    pub(crate) primary_ip: IpAddr,
    pub(crate) secondary_ip: IpAddr,
    pub(crate) group: GroupUuid,
    pub(crate) master_candidate: bool,
    pub(crate) offline: bool,
    pub(crate) drained: bool,
    pub(crate) master_capable: bool,
    pub(crate) vm_capable: bool,
    pub(crate) powered: bool,
    pub(crate) ndparams: Parameters,
    #[serde(default)]
    pub(crate) ctime: Seconds,
    #[serde(default)]
    pub(crate) mtime: Seconds,
    pub(crate) serial_no: u64,
    #[serde(default)]
    pub(crate) tags: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Group {
    pub(crate) uuid: GroupUuid,
    pub(crate) name: GroupName,
    /// Not kept up to date.
    #[serde(default)]
    pub(crate) members: Vec<NodeUuid>,
    pub(crate) alloc_policy: AllocPolicy,
    pub(crate) ndparams: Parameters,
    pub(crate) diskparams: BTreeMap<String, Parameters>,
    pub(crate) ipolicy: PolicyChange,
    pub(crate) networks: BTreeMap<NetworkUuid, NicOverrides>,
    #[serde(default)]
    pub(crate) ctime: Seconds,
    #[serde(default)]
    pub(crate) mtime: Seconds,
    pub(crate) serial_no: u64,
    #[serde(default)]
    pub(crate) tags: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Network {
    pub(crate) uuid: NetworkUuid,
    pub(crate) name: NetworkName,
    pub(crate) network: Subnet,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) gateway: Option<Address>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) network6: Option<Subnet>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) gateway6: Option<Address>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) mac_prefix: Option<MacPrefix>,
    /// A `1` for each address that an instance has, and a `0` for the others.
    pub(crate) reservations: String,
    /// The same for the addresses that no instance may get.
    pub(crate) ext_reservations: String,
    #[serde(default)]
    pub(crate) ctime: Seconds,
    #[serde(default)]
    pub(crate) mtime: Seconds,
    pub(crate) serial_no: u64,
    #[serde(default)]
    pub(crate) tags: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Instance {
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) forthcoming: bool,
    pub(crate) uuid: InstanceUuid,
    pub(crate) name: InstanceName,
    pub(crate) primary_node: NodeUuid,
    #[serde(default)]
    pub(crate) os: String,
    pub(crate) hypervisor: HypervisorKind,
    pub(crate) hvparams: Parameters,
    pub(crate) beparams: Parameters,
    pub(crate) osparams: Parameters,
    pub(crate) osparams_private: Parameters,
    pub(crate) admin_state: AdminState,
    pub(crate) admin_state_source: String,
    pub(crate) nics: Vec<Nic>,
    pub(crate) disks: Vec<DiskUuid>,
    pub(crate) disks_active: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) network_port: Option<u16>,
    #[serde(default)]
    pub(crate) ctime: Seconds,
    #[serde(default)]
    pub(crate) mtime: Seconds,
    pub(crate) serial_no: u64,
    #[serde(default)]
    pub(crate) tags: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Nic {
    pub(crate) uuid: NicUuid,
    pub(crate) mac: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ip: Option<IpAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) network: Option<NetworkUuid>,
    pub(crate) nicparams: NicOverrides,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Disk {
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) forthcoming: bool,
    pub(crate) uuid: Uuid,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
    pub(crate) dev_type: DiskTemplate,
    pub(crate) logical_id: LogicalId,
    /// The data and metadata volumes of DRBD.
    #[serde(default)]
    pub(crate) children: Vec<Disk>,
    #[serde(default)]
    pub(crate) nodes: Vec<NodeUuid>,
    #[serde(default)]
    pub(crate) iv_name: String,
    pub(crate) size: MiB,
    pub(crate) mode: DiskMode,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) spindles: Option<u32>,
    #[serde(default)]
    pub(crate) params: Parameters,
    #[serde(default)]
    pub(crate) ctime: Seconds,
    #[serde(default)]
    pub(crate) mtime: Seconds,
    pub(crate) serial_no: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "it must be two texts, or two nodes, a port, two minors and a secret"
)]
pub(crate) enum LogicalId {
    /// A volume group, driver or provider, and a name or path.
    Named(String, String),
    /// Two nodes, the port, their minors and the secret. A failover does not change the order.
    Drbd(NodeUuid, NodeUuid, u16, u16, u16, String),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Filter {
    pub(crate) uuid: FilterUuid,
    pub(crate) watermark: u64,
    pub(crate) priority: u32,
    pub(crate) predicates: Value,
    pub(crate) action: Value,
    pub(crate) reason_trail: Vec<(String, String, u64)>,
}
