//! Tests the master IP with three real daemons in network namespaces. External clients reach the
//! current master at that address, and no other machine has it.

use crate::rig::{Cluster, Machines, eventually};

const N_NODES: usize = 3;

/// An address in the network of the machines.
const MASTER_IP: &str = "10.77.0.100";

/// The nodes whose interface has the master IP.
fn holders(cluster: &Cluster) -> Vec<usize> {
    let machines = cluster.machines.as_ref().expect("network namespaces");
    (1..=N_NODES).filter(|node| machines.has_address(*node, MASTER_IP)).collect()
}

/// Asks the daemon at the master IP for the name of the master.
fn master_outside(cluster: &Cluster) -> Option<String> {
    let output = cluster.ask_outside(MASTER_IP, &["cluster", "getmaster"]);
    output.is_success().then(|| output.success().trim().to_owned())
}

/// Waits until exactly one node has the master IP and answers there as the master. Returns it.
fn wait_for_one(cluster: &Cluster) -> usize {
    wait_for_another(cluster, 0)
}

/// Like [`wait_for_one`], but the node must not be `former`.
fn wait_for_another(cluster: &Cluster, former: usize) -> usize {
    eventually("another machine alone has the address", || {
        let [owner] = holders(cluster)[..] else { return None };
        let master = master_outside(cluster)?;
        (owner != former && master == format!("node{owner}.t")).then_some(owner)
    })
}

// covers: S5 P63 P81 C265 C26 C29 C30
#[test]
#[ignore = "needs iproute2 and root"]
fn only_the_master_has_the_master_ip() {
    let machines = Machines::made(N_NODES);
    let mut cluster = Cluster::of_voters_on(Some(machines), N_NODES);
    assert_eq!(holders(&cluster), [0; 0]);
    cluster.gantry(&["cluster", "modify", "--master-ip", MASTER_IP]).success();
    wait_for_one(&cluster);

    cluster.gantry(&["cluster", "deactivate-master-ip", "--yes"]).success();
    eventually("nobody has the address", || holders(&cluster).is_empty().then_some(()));
    cluster.gantry(&["cluster", "activate-master-ip"]).success();
    eventually("cluster info shows the node with the address", || {
        let expected = format!("Master IP: {MASTER_IP} on node{}.t", wait_for_one(&cluster));
        cluster.gantry(&["cluster", "info"]).success().contains(&expected).then_some(())
    });

    // After a kill, no daemon is left on that node to remove the address.
    let first = wait_for_one(&cluster);
    cluster.kill(first);
    let second = wait_for_another(&cluster, first);
    cluster.start(first);

    // The daemon keeps running and is not told that it has lost the leadership.
    let machines = cluster.machines.as_ref().expect("network namespaces");
    machines.cut(second);
    let third = wait_for_another(&cluster, second);
    machines.mend(second);

    // A clean shutdown removes the address.
    cluster.stop(third).success();
    assert!(!holders(&cluster).contains(&third));
    wait_for_another(&cluster, third);
}
