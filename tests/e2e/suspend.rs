//! Tests of saved memory under real QEMU. The guest's key `i` toggles a flag that exists only in
//! its memory, and it counts its boots on its disk.

use std::path::PathBuf;

use crate::console;
use crate::disk_full::launch_with_mounts;
use crate::fixture::{Cluster, eventually, require_qemu};
use crate::repository::add_repository;

const NAME: &str = "web1.t";

fn memory_dir(cluster: &Cluster) -> PathBuf {
    cluster.node(1).state_dir.join("saved-memory")
}

fn count_files(cluster: &Cluster) -> usize {
    let inside = format!("/proc/{}/root{}", cluster.daemon_pid(1), memory_dir(cluster).display());
    std::fs::read_dir(inside).expect("the daemon's view").count()
}

/// Toggles the flag, and expects its new value.
fn toggle(cluster: &Cluster, expected: u8) {
    let console = console::open(cluster, 1, NAME, "i");
    console::wait_for_output(&console, &format!("IGNORE {expected}"));
}

fn boot_with_flag(cluster: &Cluster) {
    require_qemu();
    cluster.add_instance(NAME, &[]).success();
    eventually("the guest is up", || (cluster.n_boots() == 1).then_some(()));
    toggle(cluster, 1);
}

#[test]
#[ignore = "needs QEMU"]
fn a_guest_continues_with_its_memory_its_hotplugged_disk_and_its_pending_change() {
    let mut cluster = Cluster::with_one_node();
    boot_with_flag(&cluster);
    cluster.run_line("instance modify --hotplug --disk add:size=1M web1.t");
    cluster.run_line("instance modify --no-hotplug -B vcpus=2 web1.t");
    cluster.run_line("instance suspend web1.t");
    cluster.wait_for_status(NAME, "ADMIN_suspended");
    assert_eq!(cluster.find_qemu_processes(1), []);
    cluster.kill(1);
    cluster.start(1);
    cluster.run_line("instance startup web1.t");
    toggle(&cluster, 0);
    let vcpus = cluster.run_line("instance list --no-headers --separator , -o oper_vcpus,be/vcpus");
    assert_eq!(vcpus.trim(), "1,2");
    assert_eq!(count_files(&cluster), 0);
}

#[test]
#[ignore = "needs QEMU, and root or user namespaces"]
fn a_full_file_system_leaves_the_guest_running() {
    let mut cluster = Cluster::create();
    let dir = memory_dir(&cluster);
    std::fs::create_dir_all(&dir).expect("a mount point");
    let mount = format!("mount -t tmpfs -o size=64k tmpfs {}", dir.display());
    let launch = launch_with_mounts(&cluster, &mount);
    cluster.start_with(1, &launch);
    boot_with_flag(&cluster);
    let refused = cluster.gantry(&["instance", "suspend", NAME]);
    let text = refused.failure(1);
    assert!(text.contains("No space left") || text.contains("nearly full"), "{refused}");
    toggle(&cluster, 0);
    assert_eq!(count_files(&cluster), 0);
}

#[test]
#[ignore = "needs QEMU"]
fn each_revert_to_a_snapshot_with_memory_continues_the_guest() {
    let cluster = Cluster::with_one_node();
    boot_with_flag(&cluster);
    cluster.run_line("instance snapshot --with-memory web1.t live");
    toggle(&cluster, 0);
    cluster.run_line("instance reboot -t soft web1.t");
    eventually("the guest has written", || (cluster.n_boots() == 2).then_some(()));
    for _ in 0..2 {
        cluster.run_line("instance shutdown --timeout 0 web1.t");
        cluster.run_line("instance revert-snapshot -f web1.t live");
        cluster.run_line("instance startup web1.t");
        toggle(&cluster, 0);
        assert_eq!(cluster.n_boots(), 1);
    }
    cluster.run_line("instance remove-snapshot -f web1.t live");
    assert_eq!(count_files(&cluster), 0);
}

#[test]
#[ignore = "needs QEMU"]
fn a_revert_gives_a_guest_neither_a_removed_interface_nor_more_than_its_quota_counts() {
    let cluster = Cluster::with_one_node();
    require_qemu();
    cluster.run_line("project add shop");
    cluster.add_instance(NAME, &["--project", "shop"]).success();
    cluster.run_line("instance shutdown --timeout 0 web1.t");
    cluster.run_line("instance modify -B vcpus=2 --net add:mode=user web1.t");
    cluster.run_line("instance startup web1.t");
    cluster.run_line("instance snapshot --with-memory web1.t live");
    cluster.run_line("instance shutdown --timeout 0 web1.t");
    let revert = || {
        cluster.gantry(&["instance", "revert-snapshot", "-f", NAME, "live"]).failure(1).to_owned()
    };
    cluster.run_line("instance modify -B vcpus=1 web1.t");
    assert!(revert().contains("quota would not count"), "{}", revert());
    cluster.run_line("instance modify -B vcpus=2 --net 0:remove web1.t");
    assert!(revert().contains("not configured"), "{}", revert());
}

#[test]
#[ignore = "needs QEMU"]
fn a_revert_gives_a_guest_no_iso_that_its_project_may_not_use() {
    let cluster = Cluster::with_one_node();
    require_qemu();
    let iso = cluster.dir.join("private.iso");
    let mut content = vec![0; 1 << 20];
    content[0x8001..0x8006].copy_from_slice(b"CD001");
    std::fs::write(&iso, content).expect("written");
    cluster.run_line("project add shop");
    cluster.add_instance(NAME, &["--project", "shop"]).success();
    cluster.run_line(&format!("image add --name private {}", iso.display()));
    cluster.run_line("instance shutdown --timeout 0 web1.t");
    cluster.run_line("instance modify -H cdrom_image_path=image:private web1.t");
    cluster.run_line("instance startup web1.t");
    cluster.run_line("instance snapshot --with-memory web1.t live");
    cluster.run_line("instance shutdown --timeout 0 web1.t");
    cluster.run_line("instance modify --cdrom eject web1.t");
    let refused = cluster.gantry(&["instance", "revert-snapshot", "-f", NAME, "live"]);
    assert!(refused.failure(1).contains("has the ISO private,"), "{refused}");
}

#[test]
#[ignore = "needs QEMU"]
fn a_backup_of_a_suspended_instance_is_not_listed_as_stopped() {
    let cluster = Cluster::with_one_node();
    add_repository(&cluster, "main", &cluster.dir.join("main"));
    boot_with_flag(&cluster);
    cluster.run_line("instance suspend web1.t");
    cluster.run_line("backup create web1.t");
    let list = cluster.run_line("backup catalog web1.t");
    assert!(list.contains("running"), "{list}");
}
