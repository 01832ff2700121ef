//! Three real daemons on machines of their own: clients outside reach the master at one address,
//! whichever machine it is on, and no other machine has that address.

use crate::rig::{Cluster, Machines, eventually};

const N_NODES: usize = 3;

/// In the network of the machines.
const MASTER_IP: &str = "10.77.0.100";

/// The machines that have the address.
fn holders(cluster: &Cluster) -> Vec<usize> {
    let machines = cluster.machines.as_ref().expect("it has some");
    (1..=N_NODES).filter(|node| machines.has_address(*node, MASTER_IP)).collect()
}

/// Who is the master, as is said at its address.
fn master_outside(cluster: &Cluster) -> Option<String> {
    let said = cluster.ask_outside(MASTER_IP, &["cluster", "getmaster"]);
    said.is_success().then(|| said.success().trim().to_owned())
}

/// Waits until one machine alone has the address, and answers there; which it is.
fn wait_for_one(cluster: &Cluster) -> usize {
    wait_for_another(cluster, 0)
}

/// The same, for another machine than `former`.
fn wait_for_another(cluster: &Cluster, former: usize) -> usize {
    eventually("another machine alone has the address", || {
        let [heir] = holders(cluster)[..] else { return None };
        let says = master_outside(cluster)?;
        (heir != former && says == format!("node{heir}.t")).then_some(heir)
    })
}

// covers: S5 P63 P81 C265 C26 C29 C30
#[test]
#[ignore = "needs iproute2 and root"]
fn the_address_is_where_the_master_is_and_nowhere_else() {
    let machines = Machines::made(N_NODES);
    let mut cluster = Cluster::of_voters_on(Some(machines), N_NODES);
    assert_eq!(holders(&cluster), [0; 0]);
    cluster.gantry(&["cluster", "modify", "--master-ip", MASTER_IP]).success();
    wait_for_one(&cluster);

    cluster.gantry(&["cluster", "deactivate-master-ip", "--yes"]).success();
    eventually("nobody has the address", || holders(&cluster).is_empty().then_some(()));
    cluster.gantry(&["cluster", "activate-master-ip"]).success();
    eventually("it is said where the address is", || {
        let shown = format!("Master IP: {MASTER_IP} on node{}.t", wait_for_one(&cluster));
        cluster.gantry(&["cluster", "info"]).success().contains(&shown).then_some(())
    });

    // Nobody is left there who could take it down.
    let first = wait_for_one(&cluster);
    cluster.kill(first);
    let second = wait_for_another(&cluster, first);
    cluster.start(first);

    // Its daemon lives on and hears from nobody that it is deposed.
    let machines = cluster.machines.as_ref().expect("it has some");
    machines.cut(second);
    let third = wait_for_another(&cluster, second);
    machines.mend(second);

    // In order, it is gone with the daemon.
    cluster.stop(third).success();
    assert!(!holders(&cluster).contains(&third));
    wait_for_another(&cluster, third);
}
