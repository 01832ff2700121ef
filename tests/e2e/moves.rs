//! Tests of copying a disk to another node, with and without a crash of either daemon.

use std::os::unix::fs::FileExt as _;

use crate::fixture::{Cluster, LaunchOptions};

const MOVE: [&str; 6] = ["instance", "move", "-f", "-n", "node3.t", "web1.t"];

/// Creates `web1.t` on node 2. Returns the cluster and the disk's content: some data and holes.
fn with_instance() -> (Cluster, Vec<u8>) {
    let cluster = Cluster::with_nodes(3);
    cluster.gantry(&["cluster", "modify", "--enabled-hypervisors", "fake,kvm"]).success();
    let add = "instance add -n node2.t -t file -s 20M -o noop --no-install --no-start web1.t";
    cluster.gantry(&add.split(' ').collect::<Vec<_>>()).success();
    let path = cluster.list_disk_files().pop_first().expect("a disk");
    let file = std::fs::File::options().write(true).open(&path).expect("opens");
    for (offset, byte) in [(0, 1), (3_000_000, 2), (19_000_000, 3)] {
        file.write_all_at(&vec![byte; 1_500_000], offset).expect("written");
    }
    (cluster, std::fs::read(path).expect("reads"))
}

/// The nodes share one directory, so the only file in it must be the copy.
fn assert_moved(cluster: &Cluster, content: &[u8]) {
    let node = cluster.gantry(&["instance", "list", "--no-headers", "-o", "pnode"]);
    assert_eq!(node.success().trim(), "node3.t");
    let files = cluster.list_disk_files();
    assert_eq!(files.len(), 1, "{files:?}");
    assert!(std::fs::read(files.first().expect("one")).expect("reads") == content);
}

fn crash_during_move(node: usize, call: &str, failpoint: &str) {
    let (mut cluster, content) = with_instance();
    cluster.stop(node);
    cluster.start_with(node, &LaunchOptions::crash_at(call, failpoint));
    cluster.wait_for_reports();
    let client = cluster.spawn(1, &MOVE);
    assert_eq!(cluster.wait_for_exit(node).signal(), Some(9));
    cluster.start(node);
    client.wait().success();
    assert_moved(&cluster, &content);
}

// covers: S95 S97 C65 O42 D121
#[test]
fn the_copy_replaces_the_original_and_shows_its_progress() {
    let (cluster, content) = with_instance();
    assert!(cluster.gantry(&MOVE).success().contains("done: 100.0%"));
    assert_moved(&cluster, &content);
}

#[test]
fn a_disk_is_offered_again_after_a_crash_of_the_source() {
    crash_during_move(2, "disk.offer", "after-record");
}

#[test]
fn a_chunk_is_copied_again_if_its_result_is_lost() {
    crash_during_move(3, "disk.fetch", "after-effect");
}

// covers: S96
#[test]
fn a_disk_that_is_missing_does_not_move() {
    let (cluster, _) = with_instance();
    std::fs::remove_file(cluster.list_disk_files().pop_first().expect("a disk")).expect("removed");
    assert!(cluster.gantry(&MOVE).failure(1).contains("disk 0 does not exist"));
}

// covers: S107 S108 C79 O46 O118
#[test]
fn only_a_lost_disk_is_created_again() {
    let (cluster, _) = with_instance();
    let args = ["instance", "recreate-disks", "-n", "node3.t", "--disk", "0:size=8M", "web1.t"];
    assert!(cluster.gantry(&args).failure(1).contains("still exists"));
    std::fs::remove_file(cluster.list_disk_files().pop_first().expect("a disk")).expect("removed");
    cluster.gantry(&args).success();
    assert_moved(&cluster, &vec![0; 8 << 20]);
}
