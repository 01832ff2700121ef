//! Tests for the section "Network Management" of Ganeti's admin guide.

use super::Shell;
use crate::fixture::Cluster;

const NIC_FIELDS: &str = "nic.ip/1,nic.mode/1,nic.link/1,nic.network.name/1";

/// Connects the network `test` to both groups and gives `instance1` a second NIC in it.
fn with_nic() -> Shell {
    let shell = Shell::with_instance(Cluster::with_one_node());
    shell.run_ok("gnt-group add nodegroup1");
    shell.run_ok("gnt-network add --network=192.0.2.0/24 --gateway=192.0.2.1 test");
    shell.run_ok(
        "gnt-network connect --nic-parameters mode=bridged,link=br100 test default nodegroup1",
    );
    shell.run_ok("gnt-instance modify --net -1:add,ip=pool,network=test instance1");
    shell
}

// covers: S122 S123 S124 S125 S127 S128 C94 C99 P26
#[test]
fn a_nic_gets_the_first_free_address_and_the_link_of_its_network() {
    let shell = with_nic();
    assert_eq!(shell.list("instance", NIC_FIELDS), "192.0.2.2 bridged br100 test");
    assert_eq!(shell.list("network", "group_cnt,free_count"), "2 252");
    let again = "gnt-instance modify --net -1:add,ip=192.0.2.2,network=test instance1";
    assert!(shell.run_failing(again).contains("192.0.2.2"));
}

// covers: S129 S130
#[test]
fn a_nic_that_moves_to_another_network_releases_its_address() {
    let shell = with_nic();
    shell.run_ok("gnt-network add --network=198.51.100.0/24 test1");
    shell.run_ok("gnt-network connect --nic-parameters mode=bridged,link=br101 test1");
    shell.run_ok("gnt-instance modify --net -1:ip=none,network=test1 instance1");
    assert_eq!(shell.list("instance", NIC_FIELDS), "- bridged br101 test1");
    assert_eq!(shell.list("network", "name,free_count"), "test 253\ntest1 254");
}

// covers: S131 P71
#[test]
fn addresses_of_nodes_are_reserved_unless_conflicts_are_ignored() {
    let shell = Shell::new(Cluster::with_one_node());
    let node_ip = shell.list("node", "pip");
    let subnet = format!("{}.0/24", node_ip.rsplit_once('.').expect("IPv4").0);
    for (option, is_reserved) in [("", true), ("--no-conflicts-check", false)] {
        shell.run_ok(&format!("gnt-network add {option} --network={subnet} test"));
        let reserved = shell.list("network", "external_reservations");
        assert_eq!(reserved.split(", ").any(|ip| ip == node_ip), is_reserved, "{reserved}");
        shell.run_confirmed("gnt-network remove test");
    }
}

// covers: S132 S133 P74
#[test]
fn an_address_inside_a_network_that_it_does_not_belong_to_is_a_conflict() {
    let shell = Shell::with_instance(Cluster::with_one_node());
    shell.run_ok("gnt-instance modify --net 0:ip=192.0.2.9 instance1");
    shell.run_ok("gnt-network add --network=192.0.2.0/24 test");
    for line in [
        "gnt-network connect --nic-parameters mode=bridged,link=br100 test default",
        "gnt-instance modify --net 0:ip=192.0.2.10 instance1",
    ] {
        shell.run_failing(line);
        shell.run_ok(&format!("{line} --no-conflicts-check"));
    }
}

#[test]
fn the_pool_skips_the_address_of_a_node_that_is_not_reserved() {
    let shell = Shell::with_instance(Cluster::with_one_node());
    let node_ip = shell.list("node", "pip");
    let (prefix, last) = node_ip.rsplit_once('.').expect("IPv4");
    let next = format!("{prefix}.{}", last.parse::<u8>().expect("a number") + 1);
    // Simulate a node that has joined later.
    shell.run_ok(&format!("gnt-network add --no-conflicts-check --network {prefix}.0/24 lan"));
    shell.run_ok(&format!("gnt-network modify --add-pools {node_ip}-{next} lan"));
    shell.run_ok("gnt-network connect lan default");
    shell.run_ok("gnt-instance modify --no-hotplug --net 0:modify,network=lan,ip=pool instance1");
    assert_eq!(shell.list("instance", "nic.ip/0"), next);
}
