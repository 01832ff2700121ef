//! Real faults are found, and repaired by doing what the message says or by `harep`.

use crate::rig::{Cluster, eventually};

fn run(cluster: &Cluster, line: &str) -> String {
    cluster.gantry(&line.split(' ').collect::<Vec<_>>()).success().to_owned()
}

/// Runs the command that the finding with this code names last; afterwards all is well.
fn follow_advice(cluster: &Cluster, code: &str) {
    let live = cluster.gantry(&["cluster", "verify", "--live", "--error-codes"]);
    assert_eq!(live.code(), Some(1), "{}", live.stdout);
    assert_eq!(cluster.gantry(&["cluster", "verify"]).code(), Some(1), "only --live has seen it");
    let finding = live.stdout.lines().find(|line| line.contains(&format!("ERROR:{code}:")));
    let advice = finding.and_then(|line| line.rsplit('`').nth(1)).expect(&live.stdout);
    run(cluster, advice.trim_start_matches("gnt-"));
    run(cluster, "cluster verify");
}

// covers: C10 C11 C12 S166 S168 O4 O7 V50 V57
#[test]
fn a_truncated_and_a_deleted_disk_are_found_and_repaired() {
    let cluster = Cluster::of_one();
    run(&cluster, "instance add -t file -s 20M --no-nics -o noop --no-install --no-start web1.t");
    assert!(run(&cluster, "cluster verify").contains("NOTICE: 1 non-redundant instance(s)"));
    assert!(run(&cluster, "cluster verify-disks").contains("No disks need to be activated."));
    let disk = cluster.disk_files().pop_first().expect("a disk");
    std::fs::File::create(&disk).and_then(|file| file.set_len(8 << 20)).expect("truncated");
    follow_advice(&cluster, "EINSTANCEFAULTYDISK");
    std::fs::remove_file(disk).expect("removed");
    assert_eq!(cluster.gantry(&["cluster", "verify-disks"]).code(), Some(1));
    follow_advice(&cluster, "EINSTANCEMISSINGDISK");
}

// covers: S203 S204 S210 S217 S219 C288 V80 V84 V85 V86 V87
#[test]
fn harep_fails_over_once_it_may() {
    let mut cluster = Cluster::of(2);
    let tag = "ganeti:watcher:autorepair";
    run(&cluster, "cluster modify --enabled-hypervisors fake,kvm");
    let disks = "-t sharedfile -s 20M -H fake -n node2.t";
    run(&cluster, &format!("instance add {disks} --no-nics -o noop --no-install web1.t"));
    cluster.kill(2);
    run(&cluster, "node modify -f --offline yes node2.t");
    let harep = || run(&cluster, "placement harep --job-delay 0");
    assert!(harep().contains("Not repairing web1.t"));
    run(&cluster, &format!("cluster add-tags {tag}:fix-storage {tag}:suspend:1"));
    assert!(harep().contains(":enoperm:"));
    assert!(!harep().contains(">>>"));
    run(&cluster, &format!("instance add-tags web1.t {tag}:failover"));
    assert!(harep().contains("Executing failover repair on web1.t"));
    eventually("the repair has ended", || harep().contains(":success:").then_some(()));
    assert_eq!(run(&cluster, "instance list --no-headers -o pnode").trim(), "node1.t");
    assert_eq!(run(&cluster, "instance list-tags web1.t").lines().count(), 2);
    assert_eq!(run(&cluster, "cluster list-tags").trim(), format!("{tag}:fix-storage"));
}

#[test]
fn a_repair_does_nothing_if_its_reason_is_gone_when_it_gets_its_turn() {
    let cluster = Cluster::of(2);
    run(&cluster, "cluster modify --enabled-hypervisors fake,kvm");
    run(
        &cluster,
        "instance add -t diskless -H fake -n node2.t --no-nics -o noop --no-install web1.t",
    );
    run(&cluster, "cluster add-tags ganeti:watcher:autorepair:migrate");
    run(&cluster, "node modify -f --drained yes node2.t");
    let rule = r#"[["opcode",["=","OP_ID","OP_INSTANCE_FAILOVER"]]]"#;
    let filter = run(&cluster, &format!("filter add --action=PAUSE --predicates={rule}"));
    assert!(run(&cluster, "placement harep --job-delay 0").contains("Executing migrate"));
    run(&cluster, "node modify -f --drained no node2.t");
    run(&cluster, &format!("filter delete {}", filter.trim()));
    let has_failed = || run(&cluster, "placement harep").contains(":failure:").then_some(());
    eventually("the repair has ended", has_failed);
    assert_eq!(run(&cluster, "instance list --no-headers -o pnode").trim(), "node2.t");
}
