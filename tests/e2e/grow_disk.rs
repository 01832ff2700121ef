//! Tests that a running guest sees the new size after `instance grow-disk`.

use crate::console;
use crate::fixture::{Cluster, require_qemu};

const NAME: &str = "web1.t";

/// A guest that prints the size of its disk (`hv/guest/sizes.S`).
const SIZES_IMAGE: &[u8] = include_bytes!("../../hv/guest/sizes.img");

/// Returns a cluster that runs this guest on a 4 MiB disk.
fn cluster_with_guest() -> Cluster {
    let cluster = Cluster::with_one_node();
    // This also allows the other images in the same directory.
    let tiny = cluster.write_guest_image();
    let image = cluster.dir.join("sizes.img");
    std::fs::write(&image, SIZES_IMAGE).expect("the image of the guest");
    let image = format!("os-image={}", tiny.replace("tiny.img", "sizes.img"));
    let args = ["instance", "add", "-n", "node1.t", "--no-nics", "-t", "file", "-s", "4M"];
    let extra_args = ["-B", "maxmem=32,minmem=32", "-O", &image, NAME];
    cluster.gantry(&[&args[..], &extra_args[..]].concat()).success();
    cluster
}

fn disk_bytes(cluster: &Cluster) -> u64 {
    let files = cluster.list_disk_files();
    assert_eq!(files.len(), 1, "{files:?}");
    std::fs::metadata(files.first().expect("one")).expect("exists").len()
}

// covers: C80 I21 H162
#[test]
#[ignore = "needs QEMU"]
fn a_running_guest_sees_the_new_size_of_its_disk() {
    require_qemu();
    let cluster = cluster_with_guest();
    let console = console::open(&cluster, 1, NAME, "");
    console::wait_for_output(&console, "SECTORS 8192\r");
    let qemu = cluster.wait_for_qemu(1);
    cluster.gantry(&["instance", "grow-disk", NAME, "0", "8m"]).success();
    console::wait_for_output(&console, "SECTORS 24576\r");
    assert_eq!(cluster.wait_for_qemu(1), qemu, "the guest was not restarted");
    assert_eq!(disk_bytes(&cluster), 12 << 20);
    // The guest starts again, so the recorded size matches the size on disk.
    cluster
        .gantry(&["instance", "reboot", "-t", "full", "--shutdown-timeout", "0", NAME])
        .success();
    cluster.wait_for_status(NAME, "running");
    let refused = cluster.gantry(&["instance", "grow-disk", "--absolute", NAME, "0", "8m"]);
    assert!(refused.failure(1).contains("cannot shrink"), "{refused}");
    assert_eq!(disk_bytes(&cluster), 12 << 20);
}
