//! Query fields of nodes.
//!
//! In addition to Ganeti's fields there is `address`, which includes the daemon's port.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::config::{Instance, Node};
use gantry_model::errors::FaultCode;
use gantry_model::params::InheritedOverrides;
use gantry_model::query::{Cell, DisplayedRole, FieldKind, TableCursor, unique_nice_key};
use gantry_model::rpc::report::{NodeInfo, PoolReport};
use gantry_model::units::MiB;
use serde_json::{Value, json};

use super::column::{
    Column, Columns, LiveData, Names, column, count, flag, list, number, sorted_names, text,
};
use super::instances_by_node::NodeInstances;
use super::page::{Row, Rows, last_key};
use crate::observed::ObservedNode;
use crate::state::nodes::memory;
use crate::state::{ClusterState, not_found_fault};

pub(super) fn rows<'a>(
    state: &'a ClusterState,
    names: Names<'a>,
    from: Option<&'a TableCursor>,
) -> Rows<'a, Node> {
    if names.is_empty() {
        let nodes = state.nodes.values().map(Arc::as_ref);
        let rank = |node: &'a Node| unique_nice_key(node.name.as_str());
        return Rows::sorted(nodes, last_key(from).map(unique_nice_key), rank, |node| {
            node.name.to_string()
        });
    }
    Rows::by_name(names, from, |(_, name)| match state.find_node(name) {
        Ok(node) => Ok(Row::Found(node.as_ref())),
        Err(fault) if fault.code == FaultCode::UnknownEntity => Err(not_found_fault("Node", name)),
        Err(fault) => Err(fault),
    })
}

fn live_cell(live: LiveData<'_>, node: &Node, value: impl Fn(&ObservedNode) -> Cell) -> Cell {
    if node.offline {
        return Cell::Offline;
    }
    match live.observed.node(node.uuid) {
        Some(observed) if observed.connected => value(observed),
        _ => Cell::NoData,
    }
}

fn info_cell(live: LiveData<'_>, node: &Node, value: fn(&NodeInfo) -> Cell) -> Cell {
    live_cell(live, node, |observed| value(&observed.info))
}

/// Returns a spindle count of the pool for the cluster's default disk template.
fn spindles(
    state: &ClusterState,
    live: LiveData<'_>,
    node: &Node,
    count: fn(&PoolReport) -> u32,
) -> Cell {
    live_cell(live, node, |observed| {
        let cluster = state.cluster.as_ref().filter(|_| state.has_exclusive_storage(node));
        let pool = cluster.and_then(|cluster| observed.info.disk_pool(cluster));
        pool.map_or(Cell::NoData, |pool| number(count(pool)))
    })
}

fn disk_pool(
    state: &ClusterState,
    live: LiveData<'_>,
    node: &Node,
    size: fn(&PoolReport) -> MiB,
) -> Cell {
    live_cell(live, node, |observed| {
        let pool = state.cluster.as_ref().and_then(|cluster| observed.info.disk_pool(cluster));
        pool.map_or(Cell::Unavailable, |pool| number(size(pool).0))
    })
}

/// Returns the node's primary or secondary instances, as chosen by `select`.
fn node_instances<'a>(
    state: &ClusterState,
    live: LiveData<'a>,
    node: &Node,
    select: fn(&NodeInstances) -> &Vec<Arc<Instance>>,
) -> &'a [Arc<Instance>] {
    live.instances_by_node
        .get(state, node.uuid)
        .map(|on_node| select(on_node).as_slice())
        .unwrap_or_default()
}

fn instance_names(instances: &[Arc<Instance>]) -> Cell {
    sorted_names(instances.iter().map(|instance| instance.name.as_str()))
}

fn role(state: &ClusterState, node: &Node) -> DisplayedRole {
    if state.master == Some(node.uuid) {
        DisplayedRole::Master
    } else if node.master_candidate {
        DisplayedRole::Candidate
    } else if node.drained {
        DisplayedRole::Drained
    } else if node.offline {
        DisplayedRole::Offline
    } else if node.is_witness() {
        DisplayedRole::Witness
    } else {
        DisplayedRole::Regular
    }
}

/// Returns the cell for a reported number, where 0 means that the node does not report it.
fn nonzero_number(value: u32) -> Cell {
    if value == 0 { Cell::NoData } else { number(value) }
}

/// Returns the node's effective parameters, including inherited ones.
fn parameters(state: &ClusterState, node: &Node) -> Value {
    let defaults = state.defaults_in(node.group);
    defaults.map_or(Value::Null, |defaults| defaults.node_parameters(&node.ndparams).to_json())
}

fn parameter(state: &ClusterState, node: &Node, name: &str) -> Cell {
    parameters(state, node).get(name).map_or(Cell::Unavailable, |value| Cell::Value(value.clone()))
}

fn state_cell(states: &BTreeMap<String, BTreeMap<String, u64>>) -> Cell {
    if states.is_empty() { Cell::Unavailable } else { Cell::Value(json!(states)) }
}

pub(super) const COLUMNS: Columns<Node> = Columns {
    tables: &[CONFIG_COLUMNS, LIVE_COLUMNS, ALL_PARAMETERS, PARAMETERS, COMMON_COLUMNS],
    aliases: &[],
};

/// Fields from the configuration.
const CONFIG_COLUMNS: &[Column<Node>] = &[
    column!(Name: "name", "Node", Text, "Node name", |_, _, node| text(node.name.as_str())),
    column!("role", "Role", Text, ROLE_DOC, |state, _, node| text(role(state, node).as_str())),
    column!("master", "IsMaster", Bool, "Whether node is master", |state, _, node| {
        flag(state.master == Some(node.uuid))
    }),
    column!(
        "master_candidate",
        "MasterC",
        Bool,
        "Whether node is a master candidate",
        |_, _, node| flag(node.master_candidate)
    ),
    column!(
        "master_capable",
        "MasterCapable",
        Bool,
        "Whether node can become a master candidate",
        |_, _, node| flag(node.master_capable)
    ),
    column!("offline", "Offline", Bool, "Whether node is marked offline", |_, _, node| {
        flag(node.offline)
    }),
    column!("drained", "Drained", Bool, "Whether node is drained", |_, _, node| flag(node.drained)),
    column!(
        "in_maintenance",
        "InMaintenance",
        Bool,
        "Whether a rolling maintenance or upgrade is working on the node",
        |_, _, node| flag(node.in_maintenance)
    ),
    column!(
        "displaced_list",
        "Displaced",
        Other,
        "List of instances that wait for the end of the node's maintenance",
        |state, _, node| {
            let instances =
                node.displaced.iter().filter_map(|guest| state.instances.get(&guest.instance));
            Cell::Value(instances.map(|instance| instance.name.as_str()).collect())
        }
    ),
    column!("vm_capable", "VMCapable", Bool, "Whether node can host instances", |_, _, node| {
        flag(node.vm_capable)
    }),
    column!(
        "witness",
        "Witness",
        Bool,
        "Whether node is a witness: it votes but never becomes master",
        |_, _, node| { flag(node.witness) }
    ),
    column!(
        "powered",
        "Powered",
        Bool,
        "Whether node is thought to be powered on",
        |state, _, node| {
            if state.has_power_control(node) { flag(node.powered) } else { Cell::Unavailable }
        }
    ),
    column!(
        "fencing",
        "Fencing",
        Text,
        "How the node would be fenced now: power, watchdog, both or none; fenced if it has been",
        |state, _, node| text(state.describe_fencing(node))
    ),
    column!("pip", "PrimaryIP", Text, "Primary IP address", |_, _, node| text(node.host())),
    column!("sip", "SecondaryIP", Text, "Secondary IP address", |_, _, node| {
        node.secondary_ip.map_or_else(|| text(node.host()), |ip| text(ip.to_string()))
    }),
    column!("address", "Address", Text, "Address of the node's daemon", |_, _, node| {
        text(node.address.clone())
    }),
    column!("group", "Group", Text, "Node group", |state, _, node| {
        state.groups.get(&node.group).map_or(Cell::NoData, |group| text(group.name.as_str()))
    }),
    column!("group.uuid", "GroupUUID", Text, "UUID of node group", |_, _, node| {
        text(node.group.to_string())
    }),
    column!(
        "pinst_cnt",
        "Pinst",
        Number,
        "Number of instances with this node as primary",
        |state, live, node| count(
            node_instances(state, live, node, |on_node| &on_node.primary).len()
        )
    ),
    column!(
        "sinst_cnt",
        "Sinst",
        Number,
        "Number of instances with this node as secondary",
        |state, live, node| count(
            node_instances(state, live, node, |on_node| &on_node.secondary).len()
        )
    ),
    column!(
        "pinst_list",
        "PriInstances",
        Other,
        "List of instances with this node as primary",
        |state, live, node| instance_names(
            node_instances(state, live, node, |on_node| &on_node.primary)
        )
    ),
    column!(
        "sinst_list",
        "SecInstances",
        Other,
        "List of instances with this node as secondary",
        |state, live, node| instance_names(
            node_instances(state, live, node, |on_node| &on_node.secondary)
        )
    ),
    // Ganeti never shows these two, even if they are set.
    column!("hv_state", "HypervisorState", Other, "Hypervisor state", |_, _, node| {
        state_cell(&node.hv_state)
    }),
    column!("disk_state", "DiskState", Other, "Disk state", |_, _, node| state_cell(
        &node.disk_state
    )),
];

/// Fields that the node reports.
const LIVE_COLUMNS: &[Column<Node>] = &[
    column!(
        "dtotal",
        "DTotal",
        Unit,
        "Total storage space on storage unit for instance disk allocation",
        |state, live, node| disk_pool(state, live, node, |pool| pool.total)
    ),
    column!(
        "dfree",
        "DFree",
        Unit,
        "Available storage space on storage unit",
        |state, live, node| { disk_pool(state, live, node, |pool| pool.free) }
    ),
    column!(
        "mtotal",
        "MTotal",
        Unit,
        "Total amount of memory of physical machine",
        |_, live, node| info_cell(live, node, |info| number(info.memory_total.0))
    ),
    column!(
        "mnode",
        "MNode",
        Unit,
        "Amount of memory used by node (dom0 for Xen)",
        |_, live, node| { info_cell(live, node, |info| number(info.memory_node.0)) }
    ),
    column!(
        "mfree",
        "MFree",
        Unit,
        "Memory available for instance allocations",
        |state, live, node| {
            live_cell(live, node, |observed| {
                number(memory::free_memory(state, node.uuid, &observed.info).0)
            })
        }
    ),
    column!(
        "last_totals",
        "LastTotals",
        Other,
        "mtotal, mnode, dtotal and ctotal as last reported, even if the node is down",
        |state, live, node| {
            live.observed.node(node.uuid).map_or(Cell::NoData, |ObservedNode { info, .. }| {
                let pool = state.cluster.as_ref().and_then(|cluster| info.disk_pool(cluster));
                Cell::Value(serde_json::json!({
                    "mtotal": info.memory_total, "mnode": info.memory_node,
                    "dtotal": pool.map(|pool| pool.total), "ctotal": info.cpus,
                }))
            })
        }
    ),
    column!("ctotal", "CTotal", Number, "Number of logical processors", |_, live, node| {
        info_cell(live, node, |info| number(info.cpus))
    }),
    column!(
        "cnos",
        "CNOs",
        Number,
        "Number of logical processors used by the node OS (dom0 for Xen)",
        // Guests are ordinary processes, so the node OS may use all processors by default.
        |_, live, node| info_cell(live, node, |info| {
            number(if info.cpus_node > 0 { info.cpus_node } else { info.cpus })
        })
    ),
    column!(
        "cnodes",
        "CNodes",
        Number,
        "Number of NUMA domains on node (if exported by hypervisor)",
        |_, live, node| info_cell(live, node, |info| nonzero_number(info.numa_nodes))
    ),
    column!(
        "csockets",
        "CSockets",
        Number,
        "Number of physical CPU sockets (if exported by hypervisor)",
        |_, live, node| info_cell(live, node, |info| nonzero_number(info.cpu_sockets))
    ),
    column!(
        "spfree",
        "SpFree",
        Number,
        "Available spindles in volume group (exclusive storage only)",
        |state, live, node| spindles(state, live, node, |pool| pool.spindles.free)
    ),
    column!(
        "sptotal",
        "SpTotal",
        Number,
        "Total spindles in volume group (exclusive storage only)",
        |state, live, node| spindles(state, live, node, |pool| pool.spindles.total)
    ),
    column!(
        "bootid",
        "BootID",
        Text,
        "Random UUID renewed for each system reboot, can be used for detecting reboots by \
         tracking changes",
        |_, live, node| {
            info_cell(live, node, |info| {
                if info.boot_id.is_nil() { Cell::NoData } else { text(info.boot_id.to_string()) }
            })
        }
    ),
];

/// `ndp!(|state, object, name| cell)` defines a column for each node parameter.
macro_rules! ndp {
    (|$state:ident, $object:ident, $name:ident| $cell:expr) => {
        $crate::query::node::ndp!(|$state, $object, $name| $cell;
            "cpu_speed", "ndp/cpu_speed", Float;
            "exclusive_storage", "ExclusiveStorage", Bool;
            "fence_address", "FenceAddress", Other;
            "fence_agent", "FenceAgent", Other;
            "fence_options", "FenceOptions", Other;
            "fence_plug", "FencePlug", Other;
            "fence_user", "FenceUser", Other;
            "oob_program", "OutOfBandProgram", Other;
            "ovs", "OpenvSwitch", Bool;
            "ovs_link", "OpenvSwitchLink", Other;
            "ovs_name", "OpenvSwitchName", Other;
            "parallel_migrations", "ParallelMigrations", Number;
            "reboot_timeout", "RebootTimeout", Number;
            "shutdown_policy", "ShutdownPolicy", Other;
            "spindle_count", "SpindleCount", Number;
            "ssh_port", "ndp/ssh_port", Number;
            "transfer_bandwidth", "TransferBandwidth", Number;
            "transfer_streams", "TransferStreams", Number;
            "watchdog", "Watchdog", Bool;
            "watchdog_timeout", "WatchdogTimeout", Number;
        )
    };
    (|$state:ident, $object:ident, $name:ident| $cell:expr;
     $($parameter:literal, $title:literal, $kind:ident;)*) => {
        &[$(column!(concat!("ndp/", $parameter), $title, $kind,
            concat!("The \"", $parameter, "\" node parameter"),
            |$state, _, $object| { let $name = $parameter; $cell }),)*]
    };
}
pub(super) use ndp;

const ALL_PARAMETERS: &[Column<Node>] = &[
    column!("ndparams", "NodeParameters", Other, "Merged node parameters", |state, _, node| {
        Cell::Value(parameters(state, node))
    }),
    column!(
        "custom_ndparams",
        "CustomNodeParameters",
        Other,
        "Custom node parameters",
        |_, _, node| { Cell::Value(node.ndparams.to_json()) }
    ),
];

const PARAMETERS: &[Column<Node>] = ndp!(|state, node, name| parameter(state, node, name));

/// Fields that all configuration objects have.
const COMMON_COLUMNS: &[Column<Node>] = &[
    column!("tags", "Tags", Other, "Tags", |_, _, node| list(node.tags.iter().cloned())),
    column!(
        "pci_devices",
        "PciDevices",
        Other,
        "Number of its devices in each pool",
        |state, _, node| {
            let pools = state.pci_devices_on(node.uuid).map(|(pool, _)| pool.clone());
            Cell::Value(serde_json::json!(gantry_model::config::pci::count_pci_demand(pools)))
        }
    ),
    column!("ctime", "CTime", Timestamp, "Creation timestamp", |_, _, node| number(node.ctime.0)),
    column!("mtime", "MTime", Timestamp, "Modification timestamp", |_, _, node| number(
        node.mtime.0
    )),
    column!(
        "serial_no",
        "SerialNo",
        Number,
        "Node object serial number, incremented on each modification",
        |_, _, node| number(node.serial.0)
    ),
    column!("uuid", "UUID", Text, "Node UUID", |_, _, node| text(node.uuid.to_string())),
];

const ROLE_DOC: &str = "Node role; \"M\" for master, \"C\" for master candidate, \"R\" for \
                        regular, \"D\" for drained, \"O\" for offline, \"W\" for witness";
