//! The routes for nodes, groups, networks, the firewall and PCI devices.

use super::{PERIOD, READ, READ_SOME, WRITE, choice, operation};
use crate::routes::{Argument, ArgumentKind, Mode, REASON, Route, argument};
use crate::v3::{firewall, groups, networks, nodes, pci, usage, workflows};

const STOP_INSTANCES: Argument =
    choice::<gantry_api::StopInstances>("stop_instances", "The default is `never`.");
const SUSPEND_INSTANCES: Argument =
    argument("suspend_instances", ArgumentKind::Flag, "Suspend KVM guests that cannot move live.");
const IGNORE_SOFT_ERRORS: Argument = argument(
    "ignore_soft_errors",
    ArgumentKind::Flag,
    "Accept violations of exclusion tags, N+1 and policy ratios.",
);

pub(super) fn node_routes() -> Vec<Route> {
    vec![
        operation("list_nodes", "GET /3/nodes", READ).summary("List nodes").answers(nodes::list),
        operation("get_node", "GET /3/nodes/{node_name}", READ)
            .summary("Show a node")
            .shows(nodes::show),
        operation("update_node", "PATCH /3/nodes/{node_name}", WRITE)
            .summary("Change a node")
            .submits(nodes::update),
        operation("delete_node", "DELETE /3/nodes/{node_name}", WRITE)
            .summary("Remove an empty node")
            .submits(nodes::delete),
        operation("evacuate_node", "POST /3/nodes/{node_name}/evacuate", WRITE)
            .summary("Empty a node for good")
            .submits(nodes::evacuate),
        operation("plan_maintenance", "GET /3/nodes/{node_name}/maintenance", READ)
            .summary("Show what its maintenance would do to each instance")
            .answers(workflows::plan_maintenance)
            .with_arguments(&[STOP_INSTANCES, SUSPEND_INSTANCES, IGNORE_SOFT_ERRORS]),
        operation("begin_maintenance", "POST /3/nodes/{node_name}/maintenance", WRITE)
            .summary("Take a node out of service")
            .takes_body(workflows::begin_maintenance)
            .with_arguments(&[REASON]),
        operation("end_maintenance", "POST /3/nodes/{node_name}/end-maintenance", WRITE)
            .summary("Return a node to service, and bring its instances back")
            .takes_body(workflows::end_maintenance)
            .with_arguments(&[REASON]),
        operation("recover_node", "POST /3/nodes/{node_name}/recover", WRITE)
            .summary("Restart the instances of a dead node")
            .submits(nodes::recover)
            .with_mode(Mode::Urgent),
        operation("make_master", "POST /3/nodes/{node_name}/make-master", WRITE)
            .summary("Make a candidate the master")
            .answers(nodes::make_master),
        operation("forecast_failure", "GET /3/nodes/{node_name}/forecast", READ)
            .summary("Show what its failure would do")
            .answers(nodes::forecast),
        operation("get_node_usage", "GET /3/nodes/{node_name}/usage", READ)
            .summary("Show what it has used")
            .answers(usage::show_node_history)
            .with_arguments(&[PERIOD]),
        operation("list_storage", "GET /3/storage", READ)
            .summary("List the storage of the nodes")
            .answers(nodes::list_storage),
    ]
}

pub(super) fn group_routes() -> Vec<Route> {
    vec![
        operation("list_groups", "GET /3/groups", READ)
            .summary("List node groups")
            .answers(groups::list),
        operation("create_group", "POST /3/groups", WRITE)
            .summary("Create a node group")
            .submits(groups::create),
        operation("get_group", "GET /3/groups/{group_name}", READ)
            .summary("Show a node group")
            .shows(groups::show),
        operation("update_group", "PATCH /3/groups/{group_name}", WRITE)
            .summary("Change a node group")
            .submits(groups::update),
        operation("delete_group", "DELETE /3/groups/{group_name}", WRITE)
            .summary("Remove an empty node group")
            .submits(groups::delete),
        operation("propose_balance", "GET /3/groups/{group_name}/balance", READ)
            .summary("Propose moves")
            .answers(groups::balance),
    ]
}

pub(super) fn network_routes() -> Vec<Route> {
    vec![
        operation("list_networks", "GET /3/networks", READ_SOME)
            .summary("List networks")
            .answers(networks::list),
        operation("create_network", "POST /3/networks", WRITE)
            .summary("Create a network")
            .submits(networks::create),
        operation("get_network", "GET /3/networks/{network_name}", READ_SOME)
            .summary("Show a network")
            .shows(networks::show),
        operation("update_network", "PATCH /3/networks/{network_name}", WRITE)
            .summary("Change a network")
            .submits(networks::update),
        operation("delete_network", "DELETE /3/networks/{network_name}", WRITE)
            .summary("Remove a network")
            .submits(networks::delete),
        operation("get_connection", "GET /3/networks/{network_name}/groups/{group_name}", READ)
            .summary("Show the connection of a node group")
            .shows(networks::show_connection),
        operation("connect_network", "PUT /3/networks/{network_name}/groups/{group_name}", WRITE)
            .summary("Connect a node group")
            .submits(networks::connect),
        operation(
            "disconnect_network",
            "DELETE /3/networks/{network_name}/groups/{group_name}",
            WRITE,
        )
        .summary("Disconnect a node group")
        .submits(networks::disconnect),
        operation("add_forward", "POST /3/networks/{network_name}/forwards", WRITE)
            .summary("Forward a port into a private network")
            .submits(networks::add_forward),
        operation("get_forward", "GET /3/networks/{network_name}/forwards/{protocol}/{port}", READ)
            .summary("Show a forwarded port")
            .shows(networks::show_forward),
        operation(
            "delete_forward",
            "DELETE /3/networks/{network_name}/forwards/{protocol}/{port}",
            WRITE,
        )
        .summary("Stop forwarding a port")
        .submits(networks::delete_forward),
    ]
}

pub(super) fn firewall_routes() -> Vec<Route> {
    vec![
        operation("list_rule_sets", "GET /3/firewall", READ)
            .summary("List rule sets")
            .answers(firewall::list),
        operation("create_rule_set", "POST /3/firewall", WRITE)
            .summary("Create a rule set")
            .submits(firewall::create),
        operation("get_rule_set", "GET /3/firewall/{rule_set_name}", READ)
            .summary("Show a rule set")
            .shows(firewall::show),
        operation("update_rule_set", "PATCH /3/firewall/{rule_set_name}", WRITE)
            .summary("Replace its rules")
            .submits(firewall::update),
        operation("delete_rule_set", "DELETE /3/firewall/{rule_set_name}", WRITE)
            .summary("Remove a rule set")
            .submits(firewall::delete),
    ]
}

pub(super) fn pci_routes() -> Vec<Route> {
    vec![
        operation("list_pci_pools", "GET /3/pci-pools", READ)
            .summary("List pools of PCI devices")
            .answers(pci::list),
        operation("create_pci_pool", "POST /3/pci-pools", WRITE)
            .summary("Create a pool")
            .submits(pci::create),
        operation("get_pci_pool", "GET /3/pci-pools/{pool_name}", READ)
            .summary("Show a pool")
            .shows(pci::show),
        operation("update_pci_pool", "PATCH /3/pci-pools/{pool_name}", WRITE)
            .summary("Add or remove devices")
            .submits(pci::update),
        operation("delete_pci_pool", "DELETE /3/pci-pools/{pool_name}", WRITE)
            .summary("Remove a pool")
            .submits(pci::delete),
    ]
}
