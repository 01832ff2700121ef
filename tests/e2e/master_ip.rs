//! Tests the master IP with three real daemons in network namespaces. External clients reach the
//! current master at that address, and no other machine has it.

use crate::fixture::{Cluster, Machines, eventually};

const N_NODES: usize = 3;

/// An address in the network of the machines.
const MASTER_IP: &str = "10.77.0.100";

/// The nodes whose interface has the master IP.
fn nodes_with_master_ip(cluster: &Cluster) -> Vec<usize> {
    let machines = cluster.machines.as_ref().expect("network namespaces");
    (1..=N_NODES).filter(|node| machines.has_address(*node, MASTER_IP)).collect()
}

/// Asks the daemon at the master IP for the name of the master.
fn query_master_from_outside(cluster: &Cluster) -> Option<String> {
    let output = cluster.gantry_from_outside(MASTER_IP, &["cluster", "getmaster"]);
    output.is_success().then(|| output.success().trim().to_owned())
}

/// Waits until exactly one node has the master IP and answers there as the master. Returns it.
fn wait_for_owner(cluster: &Cluster) -> usize {
    wait_for_new_owner(cluster, 0)
}

/// Like [`wait_for_owner`], but the node must not be `former`.
fn wait_for_new_owner(cluster: &Cluster, former: usize) -> usize {
    eventually("another machine alone has the address", || {
        let [owner] = nodes_with_master_ip(cluster)[..] else { return None };
        let master = query_master_from_outside(cluster)?;
        (owner != former && master == format!("node{owner}.t")).then_some(owner)
    })
}

// covers: S5 P63 P81 C265 C26 C29 C30
#[test]
#[ignore = "needs iproute2 and root"]
fn only_the_master_has_the_master_ip() {
    let machines = Machines::create(N_NODES);
    let mut cluster = Cluster::with_voters_on(Some(machines), N_NODES);
    assert_eq!(nodes_with_master_ip(&cluster), [0; 0]);
    cluster.gantry(&["cluster", "modify", "--master-ip", MASTER_IP]).success();
    wait_for_owner(&cluster);

    cluster.gantry(&["cluster", "deactivate-master-ip", "--yes"]).success();
    eventually("nobody has the address", || {
        nodes_with_master_ip(&cluster).is_empty().then_some(())
    });
    cluster.gantry(&["cluster", "activate-master-ip"]).success();
    eventually("cluster info shows the node with the address", || {
        let expected = format!("Master IP: {MASTER_IP} on node{}.t", wait_for_owner(&cluster));
        cluster.gantry(&["cluster", "info"]).success().contains(&expected).then_some(())
    });

    // After a kill, no daemon is left on that node to remove the address.
    let first = wait_for_owner(&cluster);
    cluster.kill(first);
    let second = wait_for_new_owner(&cluster, first);
    cluster.start(first);

    // The daemon keeps running and is not told that it has lost the leadership.
    let machines = cluster.machines.as_ref().expect("network namespaces");
    machines.disconnect(second);
    let third = wait_for_new_owner(&cluster, second);
    machines.connect(second);

    // A clean shutdown removes the address.
    cluster.stop(third).success();
    assert!(!nodes_with_master_ip(&cluster).contains(&third));
    wait_for_new_owner(&cluster, third);
}
