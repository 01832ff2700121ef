//! Tests of adding and removing nodes, and of destroying a cluster.

use crate::fixture::{Cluster, Program, eventually};

// covers: C7 C106 C116
#[test]
fn a_node_joins_while_jobs_run_and_leaves_again() {
    let mut cluster = Cluster::with_nodes(3);
    let n_earlier = cluster.list_jobs().len();
    let jobs: Vec<Program> =
        (0..4).map(|_| cluster.spawn(1, &["debug", "delay", "-l", "-n", "node2.t", "2"])).collect();
    // On a busy machine, the first job may end before the last one starts.
    eventually("the jobs have begun", || {
        let has_begun = |(_, status): &(u64, String)| status == "running" || status == "success";
        (cluster.list_jobs().into_iter().filter(has_begun).count() == n_earlier + 4).then_some(())
    });
    let joiner = cluster.allocate_node();
    let token = cluster.issue_token(joiner);
    cluster.join(joiner, &token).success();
    cluster.start(joiner);
    cluster.wait_for_reports();
    for job in jobs {
        job.wait().success();
    }
    // The new node can run a job.
    cluster.gantry(&["debug", "delay", "-n", "node4.t", "0.01"]).success();

    cluster.gantry(&["node", "remove", "node4.t"]).success();
    let left = cluster.wait_for_exit(joiner);
    left.success();
    let old_dirs = std::fs::read_dir(&cluster.node(joiner).state_dir).expect("its directory");
    let old_dirs = old_dirs.map(|entry| entry.expect("an entry").path());
    let old_dirs = old_dirs.filter(|path| path.join("node.json").exists()).collect::<Vec<_>>();
    assert!(!old_dirs.is_empty() && old_dirs.iter().all(|dir| !dir.join("node.pem").exists()));
    let names = cluster.gantry(&["node", "list", "--no-headers", "-o", "name"]);
    assert_eq!(names.success().split_whitespace().count(), 3, "{names}");
    // The state directory can be used again.
    let token = cluster.issue_token(joiner);
    cluster.join(joiner, &token).success();
    cluster.start(joiner);
    cluster.wait_for_reports();
}

// covers: D5 S26
#[test]
fn a_removed_node_deletes_nothing_from_a_shared_directory() {
    let mut cluster = Cluster::with_nodes(2);
    for (instance, node) in [("web1", "node1.t"), ("web2", "node2.t")] {
        let options = ["-n", node, "--no-start", "--no-install", instance];
        let add = ["instance", "add", "-t", "sharedfile", "-s", "1M", "-o", "none"];
        cluster.gantry(&[&add[..], &options[..]].concat()).success();
    }
    let disks = |cluster: &Cluster| {
        let count = |name| {
            std::fs::read_dir(cluster.shared_disk_dir().join(name)).map_or(0, Iterator::count)
        };
        (count("web1"), count("web2"))
    };
    assert_eq!(disks(&cluster), (1, 1));
    let template = ["instance", "list", "--no-headers", "-o", "disk_template", "web2"];
    assert_eq!(cluster.gantry(&template).success().trim(), "sharedfile");

    cluster.gantry(&["instance", "remove", "-f", "web2"]).success();
    assert_eq!(disks(&cluster), (1, 0));
    cluster.gantry(&["node", "remove", "node2.t"]).success();
    cluster.wait_for_exit(2).success();
    assert_eq!(disks(&cluster), (1, 0), "the disk of the other node still exists");
}

// covers: C6 C7
#[test]
fn a_new_cluster_can_use_the_directory_of_a_destroyed_one() {
    let mut cluster = Cluster::with_one_node();
    cluster.gantry(&["debug", "delay", "0.01"]).success();
    let first = cluster.run_json(&["cluster", "info"])["cluster"]["uuid"].clone();
    cluster.gantry(&["cluster", "destroy", "--yes-do-it"]).success();
    let orphan = cluster.gantry(&["cluster", "info"]);
    orphan.failure(5);

    cluster.init().success();
    cluster.wait_for_exit(1).success();
    cluster.start(1);
    let second = cluster.run_json(&["cluster", "info"])["cluster"]["uuid"].clone();
    assert_ne!(first, second);
    assert_eq!(cluster.list_jobs(), []);
    cluster.gantry(&["debug", "delay", "0.01"]).success();
}
