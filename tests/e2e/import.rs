//! Tests of `gantry import` with a cluster. The tests of the converter cover the sources.

use std::path::{Path, PathBuf};

use crate::dialect::try_run;
use crate::fixture::{Cluster, Output, require_qemu};

const CONFIG: &str = "boot: order=sata0
cpu: qemu64
memory: 32
name: shop.t
sata0: local-lvm:vm-100-disk-0,serial=system,size=4M
scsi0: local-lvm:vm-100-disk-1,size=2M
scsihw: virtio-scsi-single
smbios1: uuid=0a1b2c3d-0000-4000-8000-000000000100
usb0: host=046d:c52b
";

/// Returns a cluster, and the path of a configuration whose guest prints a line when it boots.
fn with_source(more_settings: &str) -> (Cluster, PathBuf) {
    require_qemu();
    let cluster = Cluster::with_one_node();
    cluster.run_line("cluster modify --enabled-hypervisors kvm");
    let image = PathBuf::from(cluster.write_guest_image());
    let mut system = std::fs::read(&image).expect("reads");
    system.resize(4 << 20, 0);
    std::fs::write(image.with_file_name("vm-100-disk-0"), system).expect("writes");
    std::fs::write(image.with_file_name("vm-100-disk-1"), vec![7; 2 << 20]).expect("writes");
    let config = image.with_file_name("100.conf");
    std::fs::write(&config, format!("{CONFIG}{more_settings}")).expect("writes");
    (cluster, config)
}

fn import(cluster: &Cluster, config: &Path, options: &str) -> Output {
    try_run(cluster, &format!("import {} --storage file {options}", config.display()))
}

fn list_exports(cluster: &Cluster) -> Vec<PathBuf> {
    let entries = cluster.node(1).state_dir.join("export").read_dir().into_iter().flatten();
    let is_stage = |path: &PathBuf| path.ends_with(".new") || path.ends_with(".old");
    entries.flatten().map(|entry| entry.path()).filter(|path| !is_stage(path)).collect()
}

#[test]
#[ignore = "needs QEMU"]
fn an_imported_guest_starts_with_its_disks_where_they_were() {
    let (cluster, config) = with_source("");
    import(&cluster, &config, "--yes --start").success();
    let fields = "instance list --no-headers --separator | -o status,machine.uuid,disk.slots";
    assert_eq!(
        cluster.run_line(fields).trim(),
        "running|0a1b2c3d-0000-4000-8000-000000000100|['SATA 0', 'bus 3 slot 1 SCSI 0:0']"
    );
    let mut disks = cluster.list_disk_files().into_iter().flat_map(std::fs::read);
    assert!(disks.any(|content| content == vec![7; 2 << 20]));
    assert_eq!(list_exports(&cluster), [] as [PathBuf; 0]);
}

#[test]
#[ignore = "needs QEMU"]
fn nothing_is_copied_for_a_plan_or_without_consent() {
    let (cluster, config) = with_source("");
    let plan = import(&cluster, &config, "--plan");
    let lost = plan.success().lines().find(|line| line.starts_with("lost")).expect("a loss");
    assert!(lost.contains("usb0"), "{lost}");
    assert!(!import(&cluster, &config, "--no-nics").is_success());
    assert_eq!(cluster.list_instances(), []);
    assert_eq!(list_exports(&cluster), [] as [PathBuf; 0]);
}

#[test]
#[ignore = "needs QEMU"]
fn a_missing_bridge_is_noticed_before_the_copy() {
    let (cluster, config) = with_source("net0: virtio=BC:24:11:00:00:01,bridge=vmbr977");
    let refusal = import(&cluster, &config, "--yes");
    assert!(refusal.failure(1).contains("--bridge FROM=BRIDGE"));
    assert_eq!(list_exports(&cluster), [] as [PathBuf; 0]);
}

#[test]
#[ignore = "needs QEMU"]
fn only_the_operator_can_choose_user_networking() {
    let (cluster, config) = with_source("net0: virtio=BC:24:11:00:00:01");
    assert!(import(&cluster, &config, "--plan").failure(1).contains("--net 0:mode=user"));
    import(&cluster, &config, "--plan --net 0:mode=user").success();
}

#[test]
#[ignore = "needs QEMU"]
fn a_trial_does_not_cost_the_real_import_its_identity() {
    let (cluster, config) = with_source("");
    import(&cluster, &config, "--yes --name trial.t").success();
    import(&cluster, &config, "--yes").success();
    let uuid = cluster.run_line("instance list --no-headers -o machine.uuid shop.t");
    assert_eq!(uuid.trim(), "0a1b2c3d-0000-4000-8000-000000000100");
}
