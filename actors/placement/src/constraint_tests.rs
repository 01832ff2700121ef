//! Tests of PCI devices and affinity rules, which Ganeti's tools lack.

use crate::cluster::{Cluster, Layout, N1Rules, PrepareOptions};
use crate::description::{Constraints, Description};
use crate::evacuate::find_new_primary;
use crate::index::{InstanceIdx, NodeIdx};
use crate::plan::{NoObserver, PlanOptions, plan};
use crate::redundancy::{find_instances_without_spare_devices, tolerates_failure};
use crate::text::{DuplicateNames, read};

/// Three nodes with 4000 MiB each, and an instance of 1000 MiB on each of `hosts`.
fn describe(hosts: &[usize], constraints: &Constraints) -> Description {
    let node = |index: usize| {
        let free = 4000 - 1000 * hosts.iter().filter(|host| **host == index).count();
        format!("n{index}|4000|0|{free}|1000|1000|16|N|g|1\n")
    };
    let instance = |(index, host)| format!("i{index}|1000|0|1|running|Y|n{host}||sharedfile||1\n");
    let nodes: String = (0..3).map(node).collect();
    let instances: String = hosts.iter().enumerate().map(instance).collect();
    let text = format!("g|g|preferred||\n\n{nodes}\n{instances}\n");
    let mut description = read(&text, DuplicateNames::Reject).expect("a cluster");
    description.instances.iter_mut().for_each(|one| one.constraints = constraints.clone());
    description
}

fn prepare(description: Description) -> (Cluster, Layout, Vec<NodeIdx>) {
    let cluster = Cluster::new(description, &PrepareOptions::default()).expect("no options");
    let layout = Layout::from_description(&cluster, N1Rules::default());
    let nodes = cluster.nodes().collect();
    (cluster, layout, nodes)
}

fn hosts(cluster: &Cluster, layout: &Layout) -> Vec<usize> {
    cluster.instances().map(|instance| layout.placement(instance).primary.index()).collect()
}

fn balance(description: Description) -> Vec<usize> {
    let (cluster, layout, nodes) = prepare(description);
    hosts(&cluster, &plan(&cluster, &layout, &nodes, &PlanOptions::default(), &NoObserver).layout)
}

fn together() -> Constraints {
    Constraints { together: Some("shop".to_owned()), ..Constraints::default() }
}

/// Two instances on node 0, which has their two cards. Node 2 has one more.
fn with_cards() -> Description {
    let cards = |count| [("gpu".to_owned(), count)].into();
    let mut description =
        describe(&[0, 0], &Constraints { devices: cards(1), ..Constraints::default() });
    description.nodes[0].devices = cards(2);
    description.nodes[2].devices = cards(1);
    description
}

#[test]
fn balancing_only_moves_an_instance_to_a_free_device() {
    let mut hosts = balance(with_cards());
    hosts.sort_unstable();
    assert_eq!(hosts, [0, 2]);
}

#[test]
fn a_missing_spare_device_is_reported_but_leaves_the_group_redundant() {
    let (cluster, layout, nodes) = prepare(with_cards());
    let lacking = find_instances_without_spare_devices(&cluster, &layout, &nodes, nodes[0]);
    assert_eq!(lacking.len(), 1);
    assert!(tolerates_failure(&cluster, &layout, &nodes, nodes[0]));
}

#[test]
fn balancing_gathers_a_rule_where_most_of_it_is() {
    assert_eq!(balance(describe(&[0, 1, 1], &together())), [1, 1, 1]);
}

#[test]
fn balancing_separates_a_rule_although_the_load_is_even() {
    let mut description = describe(&[0, 0, 1, 1, 2, 2], &Constraints::default());
    for instance in &mut description.instances[..2] {
        instance.constraints.apart.push("db".to_owned());
    }
    let hosts = balance(description);
    assert_ne!(hosts[0], hosts[1]);
}

#[test]
fn the_instances_of_a_rule_leave_a_dead_node_for_the_same_one() {
    let mut description = describe(&[0, 0, 0], &together());
    description.nodes[0].is_offline = true;
    let (cluster, mut layout, nodes) = prepare(description);
    for instance in (0..3).map(InstanceIdx::new) {
        let change = find_new_primary(&cluster, &layout, instance, &nodes[1..], true);
        layout.apply(&cluster, &change.expect("there is room"));
    }
    let hosts = hosts(&cluster, &layout);
    assert!(hosts == [1, 1, 1] || hosts == [2, 2, 2], "{hosts:?}");
}

#[test]
fn a_rule_is_broken_rather_than_leave_a_guest_down() {
    let mut description = describe(&[0, 0, 1, 1, 2, 2], &Constraints::default());
    description.instances[..2].iter_mut().for_each(|one| one.constraints = together());
    description.nodes[0].is_offline = true;
    let (cluster, mut layout, nodes) = prepare(description);
    for instance in (0..2).map(InstanceIdx::new) {
        let change = find_new_primary(&cluster, &layout, instance, &nodes[1..], true);
        layout.apply(&cluster, &change.expect("each node has room for one"));
    }
}

#[test]
fn a_guest_of_a_dead_node_takes_a_fuller_node_to_stay_apart() {
    let mut description = describe(&[0, 1, 2, 2], &Constraints::default());
    for instance in &mut description.instances[..2] {
        instance.constraints.apart.push("db".to_owned());
    }
    description.nodes[0].is_offline = true;
    let (cluster, layout, nodes) = prepare(description);
    let change = find_new_primary(&cluster, &layout, InstanceIdx::new(0), &nodes[1..], true);
    assert_eq!(change.expect("there is room").placement.primary, nodes[2]);
}
