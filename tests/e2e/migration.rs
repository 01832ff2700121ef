//! Tests of live migration over the link between the daemons.

use std::os::unix::fs::PermissionsExt;

use crate::console;
use crate::fixture::{Cluster, Output, eventually, require_qemu};

const NAME: &str = "web1.t";

/// Starts three nodes and a guest with these hypervisor parameters on node 2. Only node 1 is a Raft
/// member, so the other two do not know each other.
fn with_guest(parameters: impl FnOnce(&Cluster) -> String) -> Cluster {
    let cluster = Cluster::with_nodes(3);
    for node in 2..=3 {
        let list = cluster.node(node).state_dir.join("guest-programs");
        let text = format!(
            "/usr/bin/qemu-system-x86_64\n{}\n",
            write_qemu_without_incoming_serial(&cluster)
        );
        std::fs::write(list, text).expect("the list of the node");
    }
    let image = format!("os-image={}", cluster.write_guest_image());
    let args = ["instance", "add", "-n", "node2.t", "--no-nics", "-t", "sharedfile", "-s", "4M"];
    let small = ["-B", "maxmem=32,minmem=32", "-O", &image];
    let parameters = parameters(&cluster);
    let hypervisor = ["-H", &parameters];
    cluster.gantry(&[&args[..], &small, &hypervisor, &[NAME]].concat()).success();
    console::wait_for_output(&console::open(&cluster, 1, NAME, ""), "TICK 1");
    cluster
}

/// Writes a QEMU wrapper that omits the serial port for an incoming migration. QEMU only notices
/// the mismatch after all memory has been transferred.
fn write_qemu_without_incoming_serial(cluster: &Cluster) -> String {
    let path = cluster.dir.join("qemu.sh");
    let script = "#!/bin/sh\n\
        case \"$*\" in *-incoming*) for word; do\n\
        shift; case \"$word\" in isa-serial,*) word=isa-debugcon,chardev=serial0;; esac\n\
        set -- \"$@\" \"$word\"; done;; esac\n\
        exec /usr/bin/qemu-system-x86_64 \"$@\"\n";
    std::fs::write(&path, script).expect("the script");
    let executable = std::fs::Permissions::from_mode(0o755);
    std::fs::set_permissions(&path, executable).expect("executable");
    path.to_string_lossy().into_owned()
}

fn migrate(cluster: &Cluster, node: &str) -> Output {
    cluster.gantry(&["instance", "migrate", "-f", "-n", node, NAME])
}

/// Asserts that the guest runs on `node` and not on `other`, and that its console still ticks.
fn assert_runs_on(cluster: &Cluster, node: usize, other: usize) {
    cluster.wait_for_qemu(node);
    eventually("nothing is left on the other node", || {
        cluster.find_qemu_processes(other).is_empty().then_some(())
    });
    cluster.wait_for_status(NAME, "running");
    let console = console::open(cluster, 1, NAME, "");
    console::wait_for_output(&console, "TICK");
    cluster.wait_until_unlocked();
}

// covers: I17
#[test]
#[ignore = "needs QEMU"]
fn a_guest_moves_between_nodes_that_know_only_the_master_and_back() {
    require_qemu();
    let cluster = with_guest(|_| "kvm".to_owned());
    let moved = migrate(&cluster, "node3.t");
    assert!(moved.success().contains("* memory transfer complete"), "{moved}");
    assert_runs_on(&cluster, 3, 2);
    let console = console::open(&cluster, 1, NAME, "");
    console::wait_for_output(&console, "TICK");
    assert!(!console.stdout().contains("UP"), "the guest has rebooted: {}", console.stdout());
    eventually("the move is among the events", || {
        let info = cluster.gantry(&["instance", "info", NAME]);
        info.success().contains("moved, now running on node3.t").then_some(())
    });
    migrate(&cluster, "node2.t").success();
    assert_runs_on(&cluster, 2, 3);
}

// covers: I17
#[test]
#[ignore = "needs QEMU"]
fn a_guest_that_its_new_node_cannot_load_continues_on_the_old_one() {
    require_qemu();
    let cluster = with_guest(|cluster| {
        format!("kvm:kvm_path={}", write_qemu_without_incoming_serial(cluster))
    });
    let refused = migrate(&cluster, "node3.t");
    assert!(refused.failure(1).contains("did not arrive"), "{refused}");
    assert_runs_on(&cluster, 2, 3);
    // The return path tells the source's QEMU about the failure.
    assert!(!refused.stdout.contains("* memory transfer complete"), "{refused}");

    let args = ["instance", "migrate", "-f", "--non-live", "-n", "node3.t", NAME];
    let refused = cluster.gantry(&args);
    assert!(refused.failure(1).contains("did not arrive"), "{refused}");
    assert_runs_on(&cluster, 2, 3);
    // Without a return path, the source has sent everything, so its QEMU reports success.
    assert!(refused.stdout.contains("* memory transfer complete"), "{refused}");
}

// covers: I17
#[test]
#[ignore = "needs QEMU"]
fn canceling_the_job_aborts_the_migration_and_the_guest_stays() {
    require_qemu();
    // Non-zero memory at 1 MiB/s leaves enough time to cancel.
    let cluster = with_guest(|cluster| {
        let path = cluster.dir.join("memory");
        std::fs::write(&path, vec![0xa5; 15 << 20]).expect("a file");
        let path = path.display();
        format!("kvm:kvm_extra=-device loader\\,file={path}\\,addr=0x1000000")
    });
    cluster.gantry(&["cluster", "modify", "-H", "kvm:migration_bandwidth=1"]).success();
    let args = ["instance", "migrate", "-f", "-n", "node3.t", "--submit", NAME];
    cluster.gantry(&args).success();
    let (job, _) = cluster.list_jobs().pop().expect("it was submitted");
    let job_text = job.to_string();
    eventually("its memory is being sent", || {
        let info = cluster.gantry(&["job", "info", &job_text]);
        info.success().contains("* starting memory transfer").then_some(())
    });
    cluster.gantry(&["job", "cancel", &job_text]).success();
    assert_eq!(cluster.list_jobs().pop(), Some((job, "canceled".to_owned())));
    assert_runs_on(&cluster, 2, 3);
}

#[test]
#[ignore = "needs QEMU"]
fn the_console_follows_a_guest_that_has_left_the_node_of_the_command() {
    require_qemu();
    let cluster = with_guest(|_| "kvm".to_owned());
    migrate(&cluster, "node1.t").success();
    migrate(&cluster, "node3.t").success();
    // The old node has kept earlier output, but only the guest answers a key.
    console::wait_for_output(&console::open(&cluster, 1, NAME, "i"), "IGNORE 1");
}

// covers: C107 Q9
#[test]
#[ignore = "needs QEMU"]
fn an_evacuation_waits_for_the_migrations_that_it_submits() {
    require_qemu();
    let cluster = with_guest(|_| "kvm".to_owned());
    cluster.gantry(&["node", "modify", "--vm-capable", "no", "node1.t"]).success();
    let moved = cluster.gantry(&["node", "evacuate", "-f", "node2.t"]);
    assert!(moved.success().contains("* memory transfer complete"), "{moved}");
    assert_runs_on(&cluster, 3, 2);
}

// covers: Z24
#[test]
#[ignore = "needs QEMU"]
fn a_guest_migrates_after_disks_were_hotplugged_and_unplugged() {
    require_qemu();
    let cluster = with_guest(|_| "kvm".to_owned());
    for change in ["add:size=2M", "add:size=2M", "1:remove"] {
        let changed = cluster.gantry(&["instance", "modify", "--disk", change, NAME]);
        let stdout = changed.success();
        assert!(!stdout.contains("restart") && !stdout.contains("WARNING"), "{changed}");
    }
    let files = std::fs::read_dir(cluster.shared_disk_dir().join(NAME)).expect("its directory");
    assert_eq!(files.count(), 2, "the file of the removed disk is gone");
    migrate(&cluster, "node3.t").success();
    assert_runs_on(&cluster, 3, 2);
    let grown = cluster.gantry(&["instance", "grow-disk", NAME, "1", "1M"]);
    assert!(!grown.success().contains("WARNING"), "{grown}");
}

#[test]
#[ignore = "needs QEMU"]
fn a_guest_leaves_its_node_for_a_maintenance_and_comes_back() {
    require_qemu();
    let cluster = with_guest(|_| "kvm".to_owned());
    cluster.gantry(&["node", "modify", "--drained", "yes", "node3.t"]).success();
    let left = cluster.gantry(&["node", "maintain", "-f", "node2.t"]);
    assert!(left.success().contains("moves live node1.t"), "{left}");
    assert_runs_on(&cluster, 1, 2);
    cluster.gantry(&["node", "maintain", "-f", "--revert", "node2.t"]).success();
    assert_runs_on(&cluster, 2, 1);
}

#[test]
#[ignore = "needs QEMU"]
fn a_local_start_includes_hotplugged_disks() {
    require_qemu();
    let cluster = with_guest(|_| "kvm".to_owned());
    for change in ["add:size=2M", "add:size=2M", "1:remove"] {
        cluster.gantry(&["instance", "modify", "--disk", change, NAME]).success();
    }
    cluster.gantry_on(2, &["local", "stop", "--force", "--timeout", "0", NAME]).success();
    cluster.gantry_on(2, &["local", "start", "--force", "--yes-do-it", NAME]).success();
    let args =
        std::fs::read(format!("/proc/{}/cmdline", cluster.wait_for_qemu(2).pid)).expect("read");
    assert_eq!(String::from_utf8_lossy(&args).matches("virtio-blk-pci").count(), 2);
}

#[test]
#[ignore = "needs QEMU"]
fn a_cloud_guest_migrates_with_its_seed_after_its_parameters_have_changed() {
    require_qemu();
    let cluster = Cluster::with_nodes(2);
    cluster.gantry(&["image", "add", &cluster.write_guest_image()]).success();
    let add =
        "instance add -n node1.t --no-nics -t sharedfile -s 4M -B memory=32 -o image:tiny web1.t";
    cluster.gantry(&add.split(' ').collect::<Vec<_>>()).success();
    cluster.gantry(&["instance", "modify", "-O", "user=admin", NAME]).success();
    migrate(&cluster, "node2.t").success();
    assert_runs_on(&cluster, 2, 1);
}
