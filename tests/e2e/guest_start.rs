//! Tests of error messages and cleanup for guests that cannot start or do not stop.

use std::os::unix::fs::PermissionsExt;

use crate::console;
use crate::fixture::{Cluster, eventually, require_qemu};

const NAME: &str = "web1.t";

/// Allows node 1 to run guests with `program`. Returns the hypervisor parameter that selects it.
fn allow_program(cluster: &Cluster, program: &str) -> String {
    let list = cluster.node(1).state_dir.join("guest-programs");
    let text = format!("/usr/bin/qemu-system-x86_64\n{program}\n");
    std::fs::write(list, text).expect("the list of the node");
    format!("kvm:kvm_path={program}")
}

/// Installs a script as a replacement for QEMU. Returns the hypervisor parameter that selects it.
fn install_fake_qemu(cluster: &Cluster, script: &str) -> String {
    let path = cluster.dir.join("qemu.sh");
    std::fs::write(&path, format!("#!/bin/sh\n{script}\n")).expect("the script");
    let executable = std::fs::Permissions::from_mode(0o755);
    std::fs::set_permissions(&path, executable).expect("executable");
    allow_program(cluster, &path.to_string_lossy())
}

/// As in Ganeti, an instance that was created but fails to start is kept and marked up. No QEMU
/// process is left, and the instance can be removed.
fn assert_kept_without_a_guest(cluster: &Cluster) {
    cluster.gantry(&["cluster", "watcher", "pause", "1h"]).success();
    cluster.wait_for_status(NAME, "ERROR_down");
    assert_eq!(cluster.find_qemu_processes(1), []);
    cluster.gantry(&["instance", "remove", "-f", NAME]).success();
    cluster.assert_nothing_left();
}

/// Asserts that the node's check has failed before anything was created.
fn assert_refused_before_creation(cluster: &Cluster) {
    assert_eq!(cluster.list_instances(), []);
    cluster.assert_nothing_left();
}

// covers: I1
#[test]
#[ignore = "needs QEMU"]
fn the_error_for_a_missing_qemu_names_the_package() {
    let cluster = Cluster::with_one_node();
    let refused = cluster.add_instance(NAME, &["-H", &allow_program(&cluster, "/nonexistent")]);
    let text = refused.failure(1);
    for word in ["/nonexistent", "qemu-system-x86"] {
        assert!(text.contains(word), "{word}: {refused}");
    }
    assert_refused_before_creation(&cluster);
}

#[test]
#[ignore = "needs QEMU"]
fn the_error_quotes_a_qemu_that_does_not_run_at_all() {
    let cluster = Cluster::with_one_node();
    let qemu = install_fake_qemu(&cluster, "echo 'no such luck' >&2; exit 1");
    let refused = cluster.add_instance(NAME, &["-H", &qemu]);
    let text = refused.failure(1);
    assert!(text.contains("no such luck"), "{refused}");
    assert_refused_before_creation(&cluster);
}

#[test]
#[ignore = "needs QEMU"]
fn the_error_quotes_a_qemu_that_dies_when_a_guest_starts() {
    let cluster = Cluster::with_one_node();
    let script = "case \"$1\" in --version) echo 'QEMU emulator version 7.2.0';; \
                  -name) echo 'could not set up the machine' >&2; exit 1;; esac";
    let qemu = install_fake_qemu(&cluster, script);
    let refused = cluster.add_instance(NAME, &["-H", &qemu]);
    let text = refused.failure(1);
    assert!(text.contains("could not set up the machine"), "{refused}");
    assert_kept_without_a_guest(&cluster);
}

#[test]
#[ignore = "needs QEMU"]
fn a_guest_that_ignores_the_power_button_is_killed_with_a_message() {
    require_qemu();
    let cluster = Cluster::with_one_node();
    cluster.add_instance(NAME, &[]).success();
    eventually("the guest is up", || (cluster.n_boots() == 1).then_some(()));
    let console = console::open(&cluster, 1, NAME, "i");
    console::wait_for_output(&console, "IGNORE 1");
    let stopped = cluster.gantry(&["instance", "shutdown", "--timeout", "1", NAME]);
    let stdout = stopped.success();
    assert!(stdout.contains("killed"), "{stopped}");
    cluster.wait_for_status(NAME, "ADMIN_down");
    assert_eq!(cluster.find_qemu_processes(1), []);
}

// covers: C76 H53 H134
#[test]
#[ignore = "needs QEMU"]
fn a_guest_with_reboot_behavior_exit_runs_again_after_a_reboot() {
    require_qemu();
    let cluster = Cluster::with_one_node();
    cluster.add_instance(NAME, &["-H", "kvm:reboot_behavior=exit"]).success();
    for (n_boots, kind) in [(1, "soft"), (2, "hard"), (3, "full")] {
        eventually("the guest is up", || (cluster.n_boots() == n_boots).then_some(()));
        cluster.gantry(&["instance", "reboot", "--type", kind, NAME]).success();
    }
    eventually("the guest is up again", || (cluster.n_boots() == 4).then_some(()));
    cluster.wait_for_status(NAME, "running");
}

#[test]
#[ignore = "needs QEMU"]
fn a_guest_gets_no_file_that_the_node_does_not_allow() {
    let cluster = Cluster::with_one_node();
    let args = ["instance", "add", "-n", "node1.t", "--no-nics", "-t", "file", "-s", "4M"];
    let extra_args = ["-B", "maxmem=32,minmem=32", "-O", "os-image=/etc/hostname", NAME];
    let refused = cluster.gantry(&[&args[..], &extra_args[..]].concat());
    let text = refused.failure(1);
    assert!(text.contains("/etc/hostname") && text.contains("image-paths"), "{refused}");
    assert_eq!(cluster.list_instances(), []);
    let refused = cluster.add_instance(NAME, &["-H", "kvm:cdrom_image_path=/etc/hostname"]);
    let text = refused.failure(1);
    assert!(text.contains("cdrom_image_path") && text.contains("image-paths"), "{refused}");
    assert_refused_before_creation(&cluster);
}
