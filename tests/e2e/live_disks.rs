//! Tests of snapshots, conversions and moves of a guest that keeps writing, with and without daemon
//! crashes. The guest (`hv/guest/writer.S`) checks every block before it overwrites it.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::console;
use crate::fixture::{Cluster, LaunchOptions, Output, eventually, require_qemu};

const WRITER_IMAGE: &[u8] = include_bytes!("../../hv/guest/writer.img");

/// The number of blocks that the guest cycles through. It has checked all of them after this many
/// writes.
const N_BLOCKS: u64 = 256;

const SECOND_DISK_BYTES: u64 = 8 << 20;

const MOVE: &str = "instance move -f --live -n node3.t web1.t";
const CONVERT: &str = "instance modify -f -t sharedfile web1.t";

fn run(cluster: &Cluster, line: &str) -> Output {
    cluster.gantry(&line.split(' ').collect::<Vec<_>>())
}

/// Starts the writer guest on node 2. It has two disks and boots from the first.
fn with_writer() -> Cluster {
    require_qemu();
    let cluster = Cluster::with_nodes(3);
    let image = Path::new(&cluster.write_guest_image()).with_file_name("writer.img");
    std::fs::write(&image, WRITER_IMAGE).expect("the image");
    let add = "instance add -n node2.t --no-nics -t file --disk 0:size=4M --disk 1:size=8M";
    let guest = format!("-H kvm -B memory=32 --image {}", image.display());
    run(&cluster, &format!("{add} {guest} web1.t")).success();
    assert_writes(&cluster);
    cluster
}

/// Parses the numbers in all complete lines that start with `prefix`.
fn parse_numbers(text: &str, prefix: &str) -> Vec<u64> {
    let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    lines.filter_map(|line| line.strip_prefix(prefix)?.trim().parse().ok()).collect()
}

/// The number of the last block that the guest has written to its first disk.
fn read_last_block(cluster: &Cluster) -> u64 {
    let ids = run(cluster, "instance list --no-headers -o disk.logical_ids web1.t");
    let path = ids.success().split(['\'', ',']).find(|part| part.starts_with('/'));
    let bytes = std::fs::read(path.expect("a path")).expect("the disk");
    let sectors = bytes.chunks(512).skip(1);
    sectors
        .map(|sector| u32::from_le_bytes([sector[0], sector[1], sector[2], sector[3]]).into())
        .max()
        .expect("some")
}

/// Asserts that the guest cycles through all its blocks on the configured disk. Returns the last
/// acknowledged block.
fn assert_writes(cluster: &Cluster) -> u64 {
    let from = read_last_block(cluster);
    let console = console::open(cluster, 1, "web1.t", "");
    let last = eventually("the guest has checked all blocks", || {
        let stdout = console.stdout();
        assert!(!stdout.contains("LOST"), "{stdout}");
        parse_numbers(&stdout, "ACK").pop().filter(|last| *last > from + N_BLOCKS)
    });
    assert!(read_last_block(cluster) >= last);
    last
}

fn is_second_disk(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| file.len() == SECOND_DISK_BYTES)
}

/// The file into which a node is copying the second disk.
fn find_attached_copy(cluster: &Cluster, node: usize, originals: &BTreeSet<PathBuf>) -> PathBuf {
    let links = cluster.nodes[node - 1].state_dir.join("run/instance-disks").read_dir();
    links
        .expect("disks are attached")
        .filter_map(|link| link.ok()?.path().read_link().ok())
        .find(|path| is_second_disk(path) && !originals.contains(path))
        .expect("the copy is attached")
}

fn list_field(cluster: &Cluster, field: &str) -> String {
    run(cluster, &format!("instance list --no-headers -o {field}")).success().trim().to_owned()
}

/// Runs a command while the daemon of `node` crashes once at a failpoint of a node call.
fn run_with_crash(
    cluster: &mut Cluster,
    line: &str,
    node: usize,
    call: &str,
    failpoint: &str,
) -> Output {
    crash_with(cluster, line, node, call, failpoint, |_| {})
}

/// Like [`run_with_crash`], but calls `while_down` before it restarts the daemon.
fn crash_with(
    cluster: &mut Cluster,
    line: &str,
    node: usize,
    call: &str,
    failpoint: &str,
    while_down: impl FnOnce(&Cluster),
) -> Output {
    cluster.stop(node);
    cluster.start_with(node, &LaunchOptions::crash_at(call, failpoint));
    cluster.wait_for_reports();
    let client = cluster.spawn(1, &line.split(' ').collect::<Vec<_>>());
    assert_eq!(cluster.wait_for_exit(node).signal(), Some(9));
    while_down(cluster);
    cluster.start(node);
    client.wait()
}

#[test]
#[ignore = "needs QEMU"]
fn a_snapshot_of_a_running_guest_is_consistent() {
    let cluster = with_writer();
    let before = read_last_block(&cluster);
    assert!(run(&cluster, "instance snapshot web1.t").success().contains("snap1"));
    let after = read_last_block(&cluster);
    assert_writes(&cluster);
    let list = run(&cluster, "instance list-snapshots --no-headers --separator=|");
    assert!(list.success().ends_with("|2|running|ready\n"), "{list}");
    assert!(run(&cluster, "instance revert-snapshot -f web1.t snap1").failure(1).contains("shut"));
    run(&cluster, "instance shutdown --timeout 0 web1.t").success();
    run(&cluster, "instance revert-snapshot -f web1.t snap1").success();
    let restored = read_last_block(&cluster);
    assert!((before..=after).contains(&restored), "{before} {restored} {after}");
    run(&cluster, "instance startup web1.t").success();
    console::wait_for_output(
        &console::open(&cluster, 1, "web1.t", ""),
        &format!("FOUND {restored}\n"),
    );
    run(&cluster, "instance remove -f --shutdown-timeout 0 web1.t").success();
    cluster.assert_nothing_left();
}

/// Takes two snapshots of the running guest and runs `lines`. Checks that the snapshots then
/// restore the same bytes as clones from before have.
fn assert_snapshots_survive(lines: &[&str]) {
    let cluster = with_writer();
    let read_disks = |instance: &str| -> Vec<Vec<u8>> {
        let ids =
            run(&cluster, &format!("instance list --no-headers -o disk.logical_ids {instance}"));
        let paths = ids.success().split(['\'', ',']).filter(|part| part.starts_with('/'));
        paths.map(|path| std::fs::read(path).expect("the disk")).collect()
    };
    let snapshots = ["first", "second"].map(|name| {
        run(&cluster, &format!("instance snapshot web1.t {name}")).success();
        run(&cluster, &format!("instance clone --snapshot {name} web1.t copy.t")).success();
        let content = read_disks("copy.t");
        run(&cluster, "instance remove -f copy.t").success();
        assert_writes(&cluster);
        (name, content)
    });
    assert!(snapshots[0].1 != snapshots[1].1);
    for line in lines {
        run(&cluster, line).success();
    }
    assert_writes(&cluster);
    run(&cluster, "instance shutdown --timeout 0 web1.t").success();
    for (name, content) in snapshots {
        run(&cluster, &format!("instance revert-snapshot -f web1.t {name}")).success();
        assert!(read_disks("web1.t") == content, "{name}");
    }
    run(&cluster, "instance remove -f web1.t").success();
    cluster.assert_nothing_left();
}

#[test]
#[ignore = "needs QEMU"]
fn snapshots_move_and_convert_with_a_running_guest() {
    assert_snapshots_survive(&["node maintain -f node2.t", CONVERT]);
}

#[test]
#[ignore = "needs QEMU"]
fn snapshots_move_and_convert_with_a_stopped_guest() {
    let stop = "instance shutdown --timeout 0 web1.t";
    let cold_move = "instance move -f -n node3.t web1.t";
    assert_snapshots_survive(&[stop, cold_move, CONVERT, "instance startup web1.t"]);
}

#[test]
#[ignore = "needs QEMU"]
fn a_clone_of_a_running_guest_is_consistent() {
    let cluster = with_writer();
    let before = read_last_block(&cluster);
    run(&cluster, "instance clone -n node3.t web1.t web2.t").success();
    let after = read_last_block(&cluster);
    assert_writes(&cluster);
    assert_eq!(run(&cluster, "instance list-snapshots --no-headers").success().trim(), "");
    run(&cluster, "instance remove -f --shutdown-timeout 0 web1.t").success();
    run(&cluster, "instance rename web2.t web1.t").success();
    let cloned = read_last_block(&cluster);
    assert!((before..=after).contains(&cloned), "{before} {cloned} {after}");
    run(&cluster, "instance startup web1.t").success();
    assert_writes(&cluster);
    run(&cluster, "instance remove -f --shutdown-timeout 0 web1.t").success();
    cluster.assert_nothing_left();
}

#[test]
#[ignore = "needs QEMU"]
fn a_snapshot_whose_result_is_lost_is_taken_again() {
    let mut cluster = with_writer();
    run_with_crash(
        &mut cluster,
        "instance snapshot web1.t a",
        2,
        "instance.snapshot",
        "after-effect",
    )
    .success();
    assert_eq!(cluster.list_disk_files().len(), 4);
    run(&cluster, "instance remove-snapshot -f web1.t a").success();
    assert_eq!(cluster.list_disk_files().len(), 2);
    assert_writes(&cluster);
}

// covers: I14
#[test]
#[ignore = "needs QEMU"]
fn a_running_guest_changes_its_template_and_can_then_grow_migrate_and_change_back() {
    let cluster = with_writer();
    let process = cluster.wait_for_qemu(2);
    run(&cluster, CONVERT).success();
    assert_eq!((cluster.wait_for_qemu(2), cluster.list_disk_files().len()), (process, 0));
    assert_writes(&cluster);
    run(&cluster, "instance grow-disk web1.t 1 4M").success();
    run(&cluster, "instance modify -f -t file web1.t").success();
    for file in cluster.list_disk_files().iter().map(|path| path.metadata().expect("exists")) {
        assert!(std::os::unix::fs::MetadataExt::blocks(&file) * 512 >= file.len(), "is reserved");
    }
    run(&cluster, CONVERT).success();
    run(&cluster, "instance migrate -f -n node3.t web1.t").success();
    assert_writes(&cluster);
}

#[test]
#[ignore = "needs QEMU"]
fn a_conversion_continues_after_a_crash_of_the_daemon() {
    let mut cluster = with_writer();
    run_with_crash(&mut cluster, CONVERT, 2, "instance.copy-disks", "after-effect").success();
    assert_eq!(list_field(&cluster, "disk_template"), "sharedfile");
    assert_writes(&cluster);
}

#[test]
#[ignore = "needs QEMU"]
fn a_guest_keeps_its_template_if_one_byte_of_a_copy_is_wrong() {
    let mut cluster = with_writer();
    let originals = cluster.list_disk_files();
    let damage = |cluster: &Cluster| {
        let copy = OpenOptions::new().write(true).open(find_attached_copy(cluster, 2, &originals));
        copy.and_then(|file| file.write_all_at(&[1], SECOND_DISK_BYTES - 1)).expect("written");
    };
    let output =
        crash_with(&mut cluster, CONVERT, 2, "instance.copy-disks", "after-record", damage);
    let last_block = SECOND_DISK_BYTES - 4096;
    let expected =
        format!("the copy of disk 1 differs from the original in the block at byte {last_block}");
    assert!(output.failure(1).contains(&expected), "{}", output.failure(1));
    assert_eq!(cluster.list_disk_files(), originals);
    assert_writes(&cluster);
}

#[test]
#[ignore = "needs QEMU"]
fn a_guest_stays_if_the_new_node_does_not_store_what_it_is_sent() {
    let mut cluster = with_writer();
    let originals = cluster.list_disk_files();
    let second_disk = originals.iter().find(|path| is_second_disk(path)).expect("exists");
    let second_disk = OpenOptions::new().write(true).open(second_disk);
    second_disk.and_then(|file| file.write_all_at(b"data", 1 << 20)).expect("written");
    // QEMU has opened the copy already, so all its writes succeed and are lost.
    let replace = |cluster: &Cluster| {
        let copy = find_attached_copy(cluster, 3, &originals);
        std::fs::remove_file(&copy).expect("removed");
        File::create(copy).and_then(|file| file.set_len(SECOND_DISK_BYTES)).expect("created");
    };
    let output = crash_with(&mut cluster, MOVE, 2, "instance.copy-disks", "before-intent", replace);
    let expected = "the copy of disk 1 differs from the original in the block at byte 1048576";
    assert!(output.failure(1).contains(expected), "{}", output.failure(1));
    assert_eq!((cluster.list_disk_files(), cluster.find_qemu_processes(3).len()), (originals, 0));
    assert_writes(&cluster);
}

// covers: S95
#[test]
#[ignore = "needs QEMU"]
fn a_running_guest_moves_with_its_disks_and_back() {
    let cluster = with_writer();
    for (node, line) in [(3, MOVE), (2, &MOVE.replace("node3", "node2"))] {
        run(&cluster, line).success();
        cluster.wait_for_qemu(node);
        assert_eq!(
            (cluster.find_qemu_processes(5 - node).len(), cluster.list_disk_files().len()),
            (0, 2)
        );
        assert_writes(&cluster);
    }
}

/// A crash of either daemon breaks the connection of the disk copy.
fn assert_move_is_rolled_back(node: usize, call: &str, failpoint: &str) {
    let mut cluster = with_writer();
    run_with_crash(&mut cluster, MOVE, node, call, failpoint).failure(1);
    assert_eq!(list_field(&cluster, "pnode"), "node2.t");
    assert_eq!((cluster.find_qemu_processes(3).len(), cluster.list_disk_files().len()), (0, 2));
    assert_writes(&cluster);
    run(&cluster, "instance reboot --shutdown-timeout 0 web1.t").success();
    run(&cluster, MOVE).success();
    assert_writes(&cluster);
}

#[test]
#[ignore = "needs QEMU"]
fn a_guest_stays_if_its_copies_break_before_its_memory_is_sent() {
    assert_move_is_rolled_back(2, "instance.migrate", "before-intent");
}

#[test]
#[ignore = "needs QEMU"]
fn a_guest_stays_if_the_new_node_crashes_after_accepting_it() {
    assert_move_is_rolled_back(3, "instance.accept", "after-record");
}

#[test]
#[ignore = "needs QEMU"]
fn a_guest_that_belongs_to_the_new_node_continues_there_after_a_crash() {
    let mut cluster = with_writer();
    run_with_crash(&mut cluster, MOVE, 3, "instance.resume", "after-intent").success();
    assert_eq!(list_field(&cluster, "pnode"), "node3.t");
    assert_writes(&cluster);
}
