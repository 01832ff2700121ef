//! Tests of `cluster merge`, which takes over the nodes and instances of another cluster.

use std::path::PathBuf;

use crate::fixture::{Cluster, Output, eventually, path_str, require_qemu};

/// The old cluster has three voters, `east1.t` to `east3.t`, and the regular node `east4.t`.
struct ClusterPair {
    new: Cluster,
    old: Cluster,
    certificate: PathBuf,
}

impl ClusterPair {
    fn new() -> Self {
        let new = Cluster::with_one_node();
        let old = Cluster::with_name_prefix("east", 3, 4);
        for node in &old.nodes {
            let paths = format!("{}\n{}\n", path_str(&old.disk_dir()), path_str(&new.disk_dir()));
            std::fs::write(node.state_dir.join("file-storage-paths"), paths).expect("written");
        }
        old.run_line(&format!("cluster modify --file-storage-dir {}", path_str(&new.disk_dir())));
        let certificate = new.dir.join("for-east");
        old.run_line(&format!(
            "cluster issue-certificate --role admin --out {} new",
            path_str(&certificate)
        ));
        Self { new, old, certificate }
    }

    fn merge(&self, options: &str) -> Output {
        let dir = path_str(&self.certificate);
        let address = &self.old.node(1).address;
        let line = format!(
            "cluster merge -f --shutdown-timeout 0 --other-endpoint {address} {options} {dir}"
        );
        self.new.gantry(&line.split(' ').collect::<Vec<_>>())
    }

    fn assert_merged(&self) {
        assert_eq!(self.new.run_line("node list --no-headers -o offline").trim(), "N\nN\nN\nN\nN");
        assert!(self.new.gantry(&["cluster", "search-tags", "merge:"]).stdout.is_empty());
        self.new.run_line("cluster verify --live --no-nplus1-mem");
        assert!(self.merge("--restart up").success().contains("already been merged"));
    }
}

fn add_instance(cluster: &Cluster, options: &str) {
    cluster.run_line(&format!("instance add -H fake --no-nics -o noop -t fake -s 4M {options}"));
}

// covers: C258
#[test]
#[ignore = "needs QEMU"]
fn a_guest_boots_from_its_disk_in_the_new_cluster() {
    require_qemu();
    let clusters = ClusterPair::new();
    let args = clusters.old.add_instance_args(4, "real.t", &[]);
    clusters.old.gantry(&args.iter().map(String::as_str).collect::<Vec<_>>()).success();
    add_instance(&clusters.old, "-n east2.t --no-start idle.t");
    add_instance(&clusters.new, "-n node1.t own.t");
    eventually("the guest has booted", || (clusters.new.n_boots() == 1).then_some(()));
    clusters.merge("--groups rename").success();
    eventually("the guest has booted again", || (clusters.new.n_boots() == 2).then_some(()));
    let expected = [("idle.t", "ADMIN_down"), ("own.t", "running"), ("real.t", "running")];
    let expected = expected.map(|(name, status)| (name.to_owned(), status.to_owned()));
    eventually("the instances have their previous status", || {
        (clusters.new.list_instances() == expected).then_some(())
    });
    clusters.old.wait_for_qemu(4);
    clusters.assert_merged();
}

#[test]
fn conflicts_are_listed_before_anything_changes() {
    let clusters = ClusterPair::new();
    add_instance(&clusters.old, "-n east1.t web1.t");
    add_instance(&clusters.new, "-n node1.t web1.t");
    let refused = clusters.merge("--restart up");
    let stderr = refused.failure(1);
    assert!(stderr.contains("instance web1.t") && stderr.contains("--groups merge"), "{stderr}");
    clusters.old.wait_for_status("web1.t", "running");
    clusters.old.run_line("debug delay 0.001");
}

/// The last node is moved long after the old cluster has lost its quorum.
#[test]
#[ignore = "needs QEMU"]
fn a_merge_continues_after_a_node_was_down() {
    let mut clusters = ClusterPair::new();
    add_instance(&clusters.old, "-n east3.t web1.t");
    // The hook kills the last master candidate while the first one joins.
    let hook = clusters.new.node(1).state_dir.join("hooks/node-add-pre.d/stop");
    let pid = clusters.old.daemon_pid(3);
    crate::tools::write_script(
        &hook,
        &format!("[ $GANETI_NODE_NAME != east1.t ] || kill -9 {pid}"),
    );
    assert!(clusters.merge("--groups merge").failure(1).contains("--readd east3.t"));
    assert!(clusters.new.gantry(&["cluster", "verify"]).stdout.contains("merge` again"));
    clusters.old.wait_for_exit(3);
    clusters.old.start_without_waiting(3);
    let refused = clusters.old.gantry_on(3, &["local", "list"]);
    assert!(!refused.stdout.contains("running"), "{refused}");
    clusters.merge("--groups merge").success();
    clusters.new.wait_for_status("web1.t", "running");
    clusters.assert_merged();
}

#[test]
fn a_conflict_that_arises_during_the_shutdown_leaves_the_old_cluster_in_service() {
    let clusters = ClusterPair::new();
    add_instance(&clusters.old, "-n east1.t web1.t");
    let hook = clusters.old.node(1).state_dir.join("hooks/instance-stop-pre.d/add");
    let new = clusters.new.node(1);
    let program = env!("CARGO_BIN_EXE_gantry");
    let add = "instance add -H fake --no-nics -o noop -t diskless -n node1.t web1.t";
    crate::tools::write_script(
        &hook,
        &format!("{program} {add} --state-dir {}", path_str(&new.state_dir)),
    );
    assert!(clusters.merge("--groups merge").failure(1).contains("stays in service"));
    clusters.old.wait_for_status("web1.t", "running");
    assert_eq!(clusters.new.run_line("cluster list-tags"), "");
}
