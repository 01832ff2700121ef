//! Tests that operations preserve every byte of a disk, and that a reinstallation wipes old data.

use std::os::unix::fs::FileExt as _;

use gantry_lab::{DiskModel, Shell, number_from_env};

use crate::backup::{disk_path, read_disk};
use crate::fixture::{Cluster, GANTRY, path_str};
use crate::repository::with_instance;

#[test]
fn random_operations_keep_every_byte() {
    let cluster = Cluster::with_nodes(2);
    let repository = cluster.dir.join("main");
    cluster.run_line(&format!(
        "repository add --keep-last 1 --key-file {0}.key main {0}",
        path_str(&repository)
    ));
    let programs = format!("PATH={}:/usr/bin:/bin", GANTRY.trim_end_matches("/gantry"));
    let state = format!("GANTRY_STATE_DIR={}", path_str(&cluster.node(1).state_dir));
    let shell = Shell::new("host", &["env", &programs, &state, "bash", "-c"]);

    let nodes = [("node1.t", &shell), ("node2.t", &shell)];
    let mut model = DiskModel::new(nodes, &["file", "sharedfile"], number_from_env("SEED", 1));
    for _ in 0..number_from_env("ROUNDS", 2) {
        model.run_round();
    }
}

/// The disk of `web1.t` has 6 MiB instead of the recorded 4.
fn with_enlarged_disk() -> Cluster {
    let cluster = with_instance(1);
    let disk = std::fs::File::options().write(true).open(disk_path(&cluster, "web1.t"));
    disk.and_then(|disk| disk.write_all_at(b"end", (6 << 20) - 3)).expect("written");
    cluster
}

#[test]
fn verify_reports_a_disk_that_is_larger_than_recorded() {
    let report = with_enlarged_disk().gantry(&["cluster", "verify", "--live"]);
    assert!(report.to_string().contains("repair-disk-sizes web1.t"), "{report}");
}

#[test]
fn a_template_has_all_of_a_disk_that_is_larger_than_recorded() {
    let cluster = with_enlarged_disk();
    cluster.run_line("image capture web1.t base");
    cluster.run_line("instance add -t file -s 8M --no-nics -H fake -o image:base web2.t");
    assert!(read_disk(&cluster, "web2.t").starts_with(&read_disk(&cluster, "web1.t")));
}

/// Marks the end of each disk, reinstalls, and counts the marks that are left.
fn count_kept_disks(cluster: &Cluster, command: &str) -> usize {
    for file in cluster.list_disk_files() {
        let mut bytes = std::fs::read(&file).expect("a disk");
        bytes.splice(bytes.len() - 3.., *b"old");
        std::fs::write(file, bytes).expect("written");
    }
    crate::backup::run(cluster, command);
    let disks =
        cluster.list_disk_files().into_iter().map(|file| std::fs::read(file).expect("a disk"));
    disks.filter(|bytes| bytes.ends_with(b"old")).count()
}

#[test]
fn a_reinstallation_wipes_other_disks_only_on_request_and_none_if_it_is_refused() {
    let cluster = Cluster::with_one_node();
    cluster.add_instance("web1.t", &["--no-start", "-H", "fake"]).success();
    cluster.run_line("instance modify --no-hotplug --disk add:size=1M web1.t");
    assert_eq!(count_kept_disks(&cluster, "instance reinstall -f -O os-image=/missing web1.t"), 2);
    assert_eq!(count_kept_disks(&cluster, "instance reinstall -f web1.t"), 1);
    assert_eq!(count_kept_disks(&cluster, "instance reinstall -f --wipe-all-disks web1.t"), 0);
}

#[test]
#[ignore = "needs QEMU, OVMF and swtpm"]
fn a_reinstallation_wipes_the_tpm_and_the_uefi_variables() {
    let cluster = Cluster::with_one_node();
    cluster.add_instance("web1.t", &["--no-start", "-H", "kvm:firmware=uefi,tpm=true"]).success();
    assert_eq!(cluster.list_disk_files().len(), 3);
    assert_eq!(count_kept_disks(&cluster, "instance reinstall -f web1.t"), 0);
}
