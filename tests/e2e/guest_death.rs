//! Tests of guests that exit or die, and of guests that outlive their daemon.

use crate::console;
use crate::fixture::{Cluster, eventually, require_qemu};

const NAME: &str = "web1.t";

fn cluster_with_guest() -> Cluster {
    let cluster = Cluster::with_one_node();
    cluster.add_instance(NAME, &[]).success();
    cluster.wait_for_status(NAME, "running");
    eventually("the guest is up", || (cluster.n_boots() == 1).then_some(()));
    cluster
}

// covers: S62 S176
#[test]
#[ignore = "needs QEMU"]
fn a_killed_qemu_is_noticed_and_started_again() {
    require_qemu();
    let cluster = cluster_with_guest();
    let first = cluster.wait_for_qemu(1);
    assert!(first.kill().expect("our guest"));
    eventually("the guest is up again", || (cluster.n_boots() == 2).then_some(()));
    assert_ne!(cluster.wait_for_qemu(1), first);
    let info = cluster.gantry(&["instance", "info", NAME]);
    assert!(info.success().contains("died on node1.t (signal 9)"), "{info}");
}

#[test]
#[ignore = "needs QEMU"]
fn a_guest_that_powers_itself_off_is_user_down() {
    require_qemu();
    let cluster = cluster_with_guest();
    let console = console::open(&cluster, 1, NAME, "q");
    cluster.wait_for_status(NAME, "USER_down");
    let ended = console.wait();
    ended.success();
    assert!(ended.stderr.contains("is not running any more"), "{ended}");
    assert_eq!(cluster.find_qemu_processes(1), []);
    // The status must persist: once QEMU is gone, the guest must not be mistaken for a crashed one.
    let later = cluster.list_instances();
    assert_eq!(later, [(NAME.to_owned(), "USER_down".to_owned())]);
    cluster.gantry(&["instance", "startup", NAME]).success();
    cluster.wait_for_status(NAME, "running");
}

#[test]
#[ignore = "needs QEMU"]
fn a_guest_keeps_running_without_its_daemon() {
    require_qemu();
    let mut cluster = cluster_with_guest();
    let before = cluster.wait_for_qemu(1);
    cluster.kill(1);
    assert!(before.is_alive().expect("/proc"), "the guest died with its daemon");
    cluster.start(1);
    cluster.wait_for_status(NAME, "running");
    assert_eq!(cluster.wait_for_qemu(1), before);
    let console = console::open(&cluster, 1, NAME, "");
    console::wait_for_output(&console, "TICK ");
    assert!(!console.stdout().contains("GANTRY-GUEST UP"), "{}", console.stdout());
    assert_eq!(cluster.n_boots(), 1);
}

#[test]
#[ignore = "needs QEMU"]
fn a_guest_that_dies_while_its_daemon_is_down_is_restarted_afterwards() {
    require_qemu();
    let mut cluster = cluster_with_guest();
    let guest = cluster.wait_for_qemu(1);
    cluster.kill(1);
    assert!(guest.kill().expect("our guest"));
    cluster.start(1);
    cluster.wait_for_status(NAME, "running");
    assert_ne!(cluster.wait_for_qemu(1), guest);
}
