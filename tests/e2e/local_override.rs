//! Tests of local overrides (`gantry local`) on a real daemon whose master is down.

use crate::fixture::{Cluster, eventually};

const NAME: &str = "web1.t";

fn list_local_guests(cluster: &Cluster, node: usize) -> String {
    let list = ["local", "list", "--no-headers", "--separator", ",", "-o", "name,state,epoch"];
    cluster.gantry_on(node, &list).success().trim().to_owned()
}

#[test]
fn a_guest_is_stopped_and_started_locally_and_the_master_learns_of_it() {
    let mut cluster = Cluster::with_nodes(2);
    let args: Vec<&str> = Cluster::add_fake_instance_args(NAME)
        .into_iter()
        .map(|word| if word == "node1.t" { "node2.t" } else { word })
        .collect();
    cluster.gantry(&args).success();
    let refused = cluster.gantry_on(2, &["local", "stop", NAME]);
    assert!(refused.failure(1).contains("gantry instance shutdown web1.t"), "{refused}");

    cluster.kill(1);
    assert_eq!(list_local_guests(&cluster, 2), "web1.t,running,1");
    let stopped = cluster.gantry_on(2, &["local", "stop", "--timeout", "0", "web1"]);
    assert!(stopped.success().starts_with("Instance web1.t was stopped on node2.t."));
    assert_eq!(list_local_guests(&cluster, 2), "web1.t,down,1");
    let unconfirmed = cluster.gantry_on(2, &["local", "start", "web1"]);
    assert!(unconfirmed.failure(1).contains("Not confirmed"), "{unconfirmed}");
    cluster.gantry_on(2, &["local", "start", "--yes-do-it", "web1"]).success();
    assert_eq!(list_local_guests(&cluster, 2), "web1.t,running,1");
    let twice = cluster.gantry_on(2, &["local", "start", "--yes-do-it", "web1"]);
    assert!(twice.failure(1).contains("already running here"), "{twice}");
    // Local commands are only accepted from the same machine.
    let address = cluster.node(2).address.clone();
    let remote = cluster.gantry_on(2, &["local", "list", "--endpoint", &address]);
    assert!(remote.failure(1).contains("only works with the daemon of this machine"), "{remote}");

    cluster.start(1);
    let instances = eventually("the master knows of the local start", || {
        let info = cluster.run_json(&["instance", "list", "-o", "status,local_action"]);
        let text = info.to_string();
        (text.contains("running") && text.contains("\"start\"")).then_some(info)
    });
    assert!(instances.to_string().contains("node2.t"), "{instances}");
    let info = cluster.gantry(&["instance", "info", NAME]);
    assert!(info.success().contains("Done without the master: started on node2.t at "), "{info}");
}
