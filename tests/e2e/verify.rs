//! Tests that `cluster verify` finds real faults, and that its advice or `harep` repairs them.

use crate::fixture::{Cluster, eventually};

/// Runs the last command that the finding with this code suggests, and verifies the cluster again.
fn follow_advice(cluster: &Cluster, code: &str) {
    let live = cluster.gantry(&["cluster", "verify", "--live", "--error-codes"]);
    assert_eq!(live.code(), Some(1), "{}", live.stdout);
    assert_eq!(cluster.gantry(&["cluster", "verify"]).code(), Some(1), "only --live has seen it");
    let finding = live.stdout.lines().find(|line| line.contains(&format!("ERROR:{code}:")));
    let advice = finding.and_then(|line| line.rsplit('`').nth(1)).expect(&live.stdout);
    cluster.run_line(advice.trim_start_matches("gnt-"));
    cluster.run_line("cluster verify");
}

// covers: C10 C11 C12 S166 S168 O4 O7 V50 V57
#[test]
#[ignore = "needs QEMU"]
fn a_truncated_and_a_deleted_disk_are_found_and_repaired() {
    let cluster = Cluster::with_one_node();
    cluster
        .run_line("instance add -t file -s 20M --no-nics -o noop --no-install --no-start web1.t");
    assert!(cluster.run_line("cluster verify").contains("NOTICE: 1 non-redundant instance(s)"));
    assert!(cluster.run_line("cluster verify-disks").contains("No disks need to be activated."));
    let disk = cluster.list_disk_files().pop_first().expect("a disk");
    std::fs::File::create(&disk).and_then(|file| file.set_len(8 << 20)).expect("truncated");
    follow_advice(&cluster, "EINSTANCEFAULTYDISK");
    std::fs::remove_file(disk).expect("removed");
    assert_eq!(cluster.gantry(&["cluster", "verify-disks"]).code(), Some(1));
    follow_advice(&cluster, "EINSTANCEMISSINGDISK");
}

// covers: S203 S204 S210 S217 S219 C288 V80 V84 V85 V86 V87
#[test]
fn harep_fails_over_once_a_tag_allows_it() {
    let mut cluster = Cluster::with_nodes(2);
    let tag = "ganeti:watcher:autorepair";
    cluster.run_line("cluster modify --enabled-hypervisors fake,kvm");
    let disks = "-t sharedfile -s 20M -H fake -n node2.t";
    cluster.run_line(&format!("instance add {disks} --no-nics -o noop --no-install web1.t"));
    cluster.kill(2);
    cluster.run_line("node modify -f --offline yes node2.t");
    let harep = || cluster.run_line("placement harep --job-delay 0");
    assert!(harep().contains("Not repairing web1.t"));
    cluster.run_line(&format!("cluster add-tags {tag}:fix-storage {tag}:suspend:1"));
    assert!(harep().contains(":enoperm:"));
    assert!(!harep().contains(">>>"));
    cluster.run_line(&format!("instance add-tags web1.t {tag}:failover"));
    assert!(harep().contains("Executing failover repair on web1.t"));
    eventually("the repair has ended", || harep().contains(":success:").then_some(()));
    assert_eq!(cluster.run_line("instance list --no-headers -o pnode").trim(), "node1.t");
    assert_eq!(cluster.run_line("instance list-tags web1.t").lines().count(), 2);
    assert_eq!(cluster.run_line("cluster list-tags").trim(), format!("{tag}:fix-storage"));
}

#[test]
fn a_queued_repair_does_nothing_if_its_cause_is_gone() {
    let cluster = Cluster::with_nodes(2);
    cluster.run_line("cluster modify --enabled-hypervisors fake,kvm");
    cluster.run_line(
        "instance add -t diskless -H fake -n node2.t --no-nics -o noop --no-install web1.t",
    );
    cluster.run_line("cluster add-tags ganeti:watcher:autorepair:migrate");
    cluster.run_line("node modify -f --drained yes node2.t");
    let rule = r#"[["opcode",["=","OP_ID","OP_INSTANCE_FAILOVER"]]]"#;
    let filter = cluster.run_line(&format!("filter add --action=PAUSE --predicates={rule}"));
    assert!(cluster.run_line("placement harep --job-delay 0").contains("Executing migrate"));
    cluster.run_line("node modify -f --drained no node2.t");
    cluster.run_line(&format!("filter delete {}", filter.trim()));
    let has_failed = || cluster.run_line("placement harep").contains(":failure:").then_some(());
    eventually("the repair has ended", has_failed);
    assert_eq!(cluster.run_line("instance list --no-headers -o pnode").trim(), "node2.t");
}

#[test]
fn an_unusable_storage_directory_is_reported_and_its_disks_do_not_count_as_lost() {
    let cluster = Cluster::with_one_node();
    cluster.run_line(
        "instance add -t sharedfile -s 4M --no-nics -o noop --no-install --no-start web1.t",
    );
    let codes = || cluster.gantry(&["cluster", "verify", "--live", "--error-codes"]).stdout;
    std::fs::rename(cluster.shared_disk_dir(), cluster.dir.join("away")).expect("moved");
    std::fs::write(cluster.disk_dir(), "no directory").expect("written");
    let found = codes();
    for code in [":ENODESHAREDFILESTORAGEPATHUNUSABLE:", ":ENODEFILESTORAGEPATHUNUSABLE:"] {
        assert!(found.contains(code), "{found}");
    }
    assert!(!found.contains("recreate-disks"), "{found}");
    std::fs::write(cluster.node(1).state_dir.join("file-storage-paths"), "").expect("written");
    assert!(codes().contains(":ENODEFILESTORAGEPATHS:"));
}
