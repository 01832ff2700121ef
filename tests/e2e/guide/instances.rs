//! Tests for the sections "Instance management", "Instance HA features" and "Hypervisor
//! Configuration" of Ganeti's admin guide.

use serde_json::json;

use super::Shell;
use crate::fixture::{Cluster, eventually, require_qemu};

// covers: S46 S48 S50 S51 S52 S55 S56
#[test]
fn an_instance_is_added_with_the_options_of_the_guide_and_removed() {
    let shell = Shell::new(Cluster::with_one_node());
    shell.run_ok(
        "gnt-instance add -n node1 -o noop -t fake -s 50G -B memory=64,vcpus=2 \
              --net 0:ip=192.0.2.7,link=br7 instance1",
    );
    let fields = "status,disk.sizes,be/minmem,be/maxmem,be/vcpus,nic.ips,nic.links";
    assert_eq!(shell.list("instance", fields), "running 51200 64 64 2 192.0.2.7 br7");
    shell.run_confirmed("gnt-instance remove instance1");
    shell.cluster.assert_nothing_left();
}

// covers: S54 C61
#[test]
fn a_batch_file_creates_all_its_instances() {
    let shell = Shell::new(Cluster::with_one_node());
    let instance = |name| {
        json!({ "instance_name": name, "disk_template": "diskless", "os_type": "noop",
            "beparams": { "memory": "64M" } })
    };
    let file = shell.cluster.dir.join("instances.json");
    std::fs::write(&file, format!("[{}, {}]", instance("a"), instance("b"))).expect("written");
    shell.run_ok(&format!("gnt-instance batch-create {}", file.display()));
    assert_eq!(shell.list("instance", "name,status"), "a running\nb running");
}

// covers: S57 S59 S60 S61 O116
#[test]
fn an_offline_instance_starts_only_after_it_is_online_again() {
    let shell = Shell::with_instance(Cluster::with_one_node());
    shell.run_ok("gnt-instance shutdown instance1");
    shell.run_ok("gnt-instance modify --offline instance1");
    assert_eq!(shell.list("instance", "status"), "ADMIN_offline");
    assert!(shell.run_failing("gnt-instance startup instance1").contains("offline"));
    shell.run_ok("gnt-instance modify --online instance1");
    shell.run_ok("gnt-instance startup instance1");
    assert_eq!(shell.list("instance", "status"), "running");
}

// covers: S64 S65
#[test]
fn list_has_one_line_for_an_instance_and_info_has_its_details() {
    let shell = Shell::with_instance(Cluster::with_one_node());
    assert_eq!(shell.run_ok("gnt-instance list | grep -c instance1"), "1");
    let info = shell.run_ok("gnt-instance info instance1");
    assert!(info.contains("Instance name: instance1") && info.contains("sharedfile"), "{info}");
}

// covers: S87 S90
#[test]
fn a_failover_goes_to_the_node_that_is_named_or_chosen() {
    let shell = Shell::with_instance(Cluster::with_nodes(2));
    shell.run_confirmed("gnt-instance failover instance1");
    assert_eq!(shell.list("instance", "pnode,status"), "node2.t running");
    shell.run_confirmed("gnt-instance failover -n node1 instance1");
    assert_eq!(shell.list("instance", "pnode,status"), "node1.t running");
}

const SMALL_INSTANCE_OPTIONS: &str = "-B memory=32 --no-nics";

/// Adds `instance1`, a real guest on node 1 that can move to any node.
pub(super) fn with_guest(cluster: Cluster) -> Shell {
    let shell = Shell::new(cluster);
    let image = shell.cluster.write_guest_image();
    shell.run_ok(&format!(
        "gnt-instance add -n node1 -H kvm -t sharedfile -s 4M {SMALL_INSTANCE_OPTIONS} --image \
         {image} instance1"
    ));
    shell
}

// covers: S91 S94
#[test]
#[ignore = "needs QEMU"]
fn a_migration_goes_to_the_node_that_is_named_or_chosen() {
    require_qemu();
    let shell = with_guest(Cluster::with_nodes(2));
    shell.run_confirmed("gnt-instance migrate instance1");
    assert_eq!(shell.list("instance", "pnode,status"), "node2.t running");
    shell.run_confirmed("gnt-instance migrate -n node1 instance1");
    assert_eq!(shell.list("instance", "pnode,status"), "node1.t running");
}

// covers: S117 S118 S119
#[test]
#[ignore = "needs QEMU"]
fn a_guest_shows_its_console_and_boots_again() {
    require_qemu();
    let shell = Shell::new(Cluster::with_one_node());
    let image = shell.cluster.write_guest_image();
    shell.run_ok(&format!(
        "gnt-instance add -H kvm -t file -s 4M {SMALL_INSTANCE_OPTIONS} --image {image} instance1"
    ));
    shell.run_ok("gnt-instance console instance1 </dev/null | grep -m 1 TICK");
    shell.run_ok("gnt-instance reboot instance1");
    eventually("the second boot", || (shell.cluster.n_boots() == 2).then_some(()));
}

// covers: S21 S162 P13
#[test]
#[ignore = "needs QEMU"]
fn an_instance_follows_the_clusters_hypervisor_parameters_unless_it_has_its_own() {
    require_qemu();
    let shell = with_guest(Cluster::with_one_node());
    let values = || shell.list("instance", "hv/cpu_type,hv/boot_order");
    // An emulated processor lacks some features of this model.
    shell
        .run_ok(r"gnt-cluster modify -H 'kvm:cpu_type=Cooperlake\,enforce=off,boot_order=network'");
    assert_eq!(values(), "Cooperlake,enforce=off network");
    shell.run_ok("gnt-instance modify -H cpu_type=qemu64,boot_order=disk instance1");
    shell.run_ok("gnt-cluster modify -H kvm:cpu_type=x86-64-v2");
    assert_eq!(values(), "qemu64 disk");
    let cpu_models = shell.run_ok("gnt-cluster command 'qemu-system-x86_64 -cpu help'");
    assert!(cpu_models.contains("Cooperlake"), "{cpu_models}");
}

#[test]
fn an_instance_whose_guest_runs_cannot_be_marked_offline() {
    let shell = Shell::with_instance(Cluster::with_one_node());
    shell.run_ok("gnt-instance shutdown instance1 && gnt-instance startup --no-remember instance1");
    assert!(shell.run_failing("gnt-instance modify --offline instance1").contains("run"));
}
