//! Tests that every node answers queries about other nodes, and that the master's commands reach
//! all nodes.

use crate::console;
use crate::fixture::{Cluster, require_qemu};

// covers: C60 C62 C70
#[test]
#[ignore = "needs QEMU"]
fn requests_about_a_guest_are_routed_from_any_node() {
    require_qemu();
    let cluster = Cluster::with_nodes(3);
    let args = cluster.add_instance_args(2, "web1.t", &[]);
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    cluster.gantry(&args).success();
    cluster.wait_for_qemu(2);
    assert_eq!((cluster.find_qemu_processes(1), cluster.find_qemu_processes(3)), (vec![], vec![]));

    let through_master = console::open(&cluster, 1, "web1.t", "");
    console::wait_for_output(&through_master, "TICK ");
    // Root on a node that is not a master candidate may not read the consoles of other nodes.
    let refused = cluster.gantry_via(3, &["instance", "console", "web1.t"]);
    assert!(refused.failure(1).contains("read-console"), "{refused}");

    let lists: Vec<String> = [1, 2, 3]
        .into_iter()
        .map(|node| cluster.gantry_via(node, &["instance", "list"]).success().to_owned())
        .collect();
    assert!(lists[0].contains("running"), "{}", lists[0]);
    assert_eq!((&lists[1], &lists[2]), (&lists[0], &lists[0]));
    let remove = ["instance", "remove", "-f", "--shutdown-timeout", "0", "web1.t"];
    cluster.gantry_via(2, &remove).failure(1);
    cluster.gantry(&remove).success();
    assert_eq!(cluster.find_qemu_processes(2), []);
    cluster.assert_nothing_left();
}
