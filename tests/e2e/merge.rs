//! Tests of `cluster merge`, which takes over the nodes and instances of another cluster.

use std::path::PathBuf;

use crate::rig::{Cluster, Finished, eventually, path, require_qemu};

/// The old cluster has three voters, `east1.t` to `east3.t`, and the regular node `east4.t`.
struct Two {
    new: Cluster,
    old: Cluster,
    certificate: PathBuf,
}

impl Two {
    fn new() -> Self {
        let new = Cluster::of_one();
        let old = Cluster::named("east", 3, 4);
        for node in &old.nodes {
            let both = format!("{}\n{}\n", path(&old.disks()), path(&new.disks()));
            std::fs::write(node.state_dir.join("file-storage-paths"), both).expect("written");
        }
        old.line(&format!("cluster modify --file-storage-dir {}", path(&new.disks())));
        let certificate = new.place.join("for-east");
        old.line(&format!(
            "cluster issue-certificate --role admin --out {} new",
            path(&certificate)
        ));
        Self { new, old, certificate }
    }

    fn merge(&self, options: &str) -> Finished {
        let dir = path(&self.certificate);
        let address = &self.old.node(1).address;
        let line = format!(
            "cluster merge -f --shutdown-timeout 0 --other-endpoint {address} {options} {dir}"
        );
        self.new.gantry(&line.split(' ').collect::<Vec<_>>())
    }

    fn assert_merged(&self) {
        assert_eq!(self.new.line("node list --no-headers -o offline").trim(), "N\nN\nN\nN\nN");
        assert!(self.new.gantry(&["cluster", "search-tags", "merge:"]).stdout.is_empty());
        self.new.line("cluster verify --live --no-nplus1-mem");
        assert!(self.merge("--restart up").success().contains("already been merged"));
    }
}

fn add(cluster: &Cluster, options: &str) {
    cluster.line(&format!("instance add -H fake --no-nics -o noop -t fake -s 4M {options}"));
}

// covers: C258
#[test]
#[ignore = "needs QEMU"]
fn a_guest_boots_from_its_disk_in_the_new_cluster() {
    require_qemu();
    let two = Two::new();
    let words = two.old.add_words(4, "real.t", &[]);
    two.old.gantry(&words.iter().map(String::as_str).collect::<Vec<_>>()).success();
    add(&two.old, "-n east2.t --no-start idle.t");
    add(&two.new, "-n node1.t own.t");
    eventually("the guest has booted", || (two.new.n_boots() == 1).then_some(()));
    two.merge("--groups rename").success();
    eventually("it has booted again", || (two.new.n_boots() == 2).then_some(()));
    let expected = [("idle.t", "ADMIN_down"), ("own.t", "running"), ("real.t", "running")];
    let expected = expected.map(|(name, status)| (name.to_owned(), status.to_owned()));
    eventually("what ran is running", || (two.new.instances() == expected).then_some(()));
    two.old.one_qemu(4);
    two.assert_merged();
}

#[test]
fn conflicts_are_listed_before_anything_changes() {
    let two = Two::new();
    add(&two.old, "-n east1.t web1.t");
    add(&two.new, "-n node1.t web1.t");
    let refused = two.merge("--restart up");
    let said = refused.failure(1);
    assert!(said.contains("instance web1.t") && said.contains("--groups merge"), "{said}");
    two.old.wait_status("web1.t", "running");
    two.old.line("debug delay 0.001");
}

/// The last node is moved long after the old cluster has lost its quorum.
#[test]
#[ignore = "needs QEMU"]
fn a_merge_continues_after_a_node_was_down() {
    let mut two = Two::new();
    add(&two.old, "-n east3.t web1.t");
    // The hook kills the last master candidate while the first one joins.
    let hook = two.new.node(1).state_dir.join("hooks/node-add-pre.d/stop");
    let pid = two.old.daemon_pid(3);
    crate::tools::script(&hook, &format!("[ $GANETI_NODE_NAME != east1.t ] || kill -9 {pid}"));
    assert!(two.merge("--groups merge").failure(1).contains("--readd east3.t"));
    assert!(two.new.gantry(&["cluster", "verify"]).stdout.contains("merge` again"));
    two.old.wait_end(3);
    two.old.launch_again(3);
    let refused = two.old.gantry_on(3, &["local", "list"]);
    assert!(!refused.stdout.contains("running"), "{refused}");
    two.merge("--groups merge").success();
    two.new.wait_status("web1.t", "running");
    two.assert_merged();
}

#[test]
fn a_conflict_that_arises_during_the_shutdown_leaves_the_old_cluster_in_service() {
    let two = Two::new();
    add(&two.old, "-n east1.t web1.t");
    let hook = two.old.node(1).state_dir.join("hooks/instance-stop-pre.d/add");
    let new = two.new.node(1);
    let program = env!("CARGO_BIN_EXE_gantry");
    let add = "instance add -H fake --no-nics -o noop -t diskless -n node1.t web1.t";
    crate::tools::script(&hook, &format!("{program} {add} --state-dir {}", path(&new.state_dir)));
    assert!(two.merge("--groups merge").failure(1).contains("stays in service"));
    two.old.wait_status("web1.t", "running");
    assert_eq!(two.new.line("cluster list-tags"), "");
}
