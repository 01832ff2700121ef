//! A Linux guest migrates between the QEMUs of Debian 12 (7.2, on node `a`), Debian 13 (10.0, on
//! `q10`) and sid (11.1, on `q11`).

use gantry_lab::{LINUX, Sandbox, poll};

use crate::kvm::Guest;

fn three_versions() -> Sandbox {
    let lab = Sandbox::create();
    lab.init_cluster("-B memory=160");
    lab.use_qemu_of("trixie");
    lab.add_node("q10", "127.0.0.10:1811");
    lab.use_qemu_of("sid");
    lab.add_node("q11", "127.0.0.11:1811");
    lab
}

fn grow_disk(guest: &Guest<'_>, mib: u32) {
    guest.lab.run(&format!("gantry instance grow-disk --absolute web1 0 {mib}M"));
    guest.wait_for(&format!("sectors={} ", mib * 2048));
}

/// After the change, the guest must see exactly the disks with these letters.
fn hotplug(guest: &Guest<'_>, change: &str, letters: &str) {
    guest.modify(&format!("--disk {change}"));
    let disks: Vec<_> = letters.chars().map(|letter| format!("/dev/vd{letter}")).collect();
    guest.wait_for(&format!("devices: {} lo", disks.join(" ")));
}

fn assert_stays_on(guest: &Guest<'_>, node: &str, options: &str, error: &str) {
    guest.lab.assert_fails(&format!("gantry instance migrate -f {options} web1"), error);
    guest.assert_runs_on(node);
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_of_the_oldest_qemu_migrates_with_hotplugged_disks() {
    let lab = three_versions();
    let guest = Guest::boot(&lab, "acpi=true", "-n a --no-nics");
    grow_disk(&guest, 12);
    hotplug(&guest, "add:size=4M", "ab");
    hotplug(&guest, "add:size=4M", "abc");
    hotplug(&guest, "1:remove", "ac");
    guest.migrate("q11", "");
    grow_disk(&guest, 16);
    hotplug(&guest, "add:size=4M", "abc");
    hotplug(&guest, "1:remove", "ab");
    guest.migrate("a", "");
    guest.migrate("q10", "");
    grow_disk(&guest, 20);
    hotplug(&guest, "1:remove", "a");
    hotplug(&guest, "add:size=4M", "ab");
    guest.migrate("a", "");
    // A disk that was added under QEMU 10 keeps its long virtio queue across migrations.
    assert_stays_on(&guest, "a", "-n q11", "exceeds allocated max");
    hotplug(&guest, "1:remove", "a");
    guest.migrate("q11", "");
    guest.migrate("q10", "");
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_that_another_qemu_cannot_take_keeps_running() {
    let lab = three_versions();
    let guest = Guest::boot(&lab, "acpi=true", "-n q10 --no-nics");
    assert_stays_on(&guest, "q10", "-n q11", "virtio devices queues of 1024");
    assert_stays_on(&guest, "q10", "-n q11 --ignore-hvversions", "exceeds allocated max");
    assert_stays_on(&guest, "q10", "-n a", "machine type");
}

#[test]
#[ignore = "needs the lab"]
fn newer_qemus_send_the_memory_in_channels_and_keep_the_changed_blocks() {
    for release in ["trixie", "sid"] {
        let lab = Sandbox::create();
        lab.init_cluster("-B memory=512");
        lab.use_qemu_of(release);
        lab.add_node("b", "127.0.0.10:1811");
        lab.add_node("c", "127.0.0.11:1811");
        lab.run("gantry repository add --key-file key main $PWD/repository");
        let guest = Guest::boot(&lab, "acpi=true", "-n b --no-nics");
        lab.run("gantry backup create web1");
        for node in ["c", "b"] {
            guest.migrate(node, "");
            lab.run(&format!(
                "grep -a multifd-channels=4 /proc/$(cat {node}/run/kvm/*/pid)/cmdline"
            ));
        }
        lab.run("gantry instance shutdown --timeout 0 web1");
        lab.run("gantry backup create web1").assert_matches(r"read 0\.[0-4] MiB");
        lab.run("gantry backup restore -t file -n b --no-start --from web1 copy");
        lab.run("cmp */web1/*disk0 */copy/*disk0");
    }
}

/// Returns the guest's counter in a new snapshot, which must be clean and have no gaps. Returns
/// `None` if the agent has not frozen the file system.
fn read_frozen_counter(lab: &Sandbox) -> Option<usize> {
    let list = lab.run("gantry instance snapshot web1 now; gantry instance list-snapshots");
    let counter = list.matches(" now .* frozen ").then(|| {
        let image = "*/.snapshots/*/*";
        lab.run(&format!("e2fsck -fn {image}; dumpe2fs -h {image}")).assert_lacks("needs_recovery");
        let file = lab.run(&format!("debugfs -R 'cat counter' {image}"));
        let count = file.text().lines().count();
        file.assert_is(lab.run(&format!("seq {count}")).text());
        count
    });
    lab.run("gantry instance remove-snapshot -f web1 now");
    counter
}

#[test]
#[ignore = "needs the lab"]
fn a_file_system_stays_clean_through_live_moves_and_conversions() {
    let lab = three_versions();
    lab.build_linux("counter", "virtio_console");
    lab.run(&format!(
        "mkfs.ext4 -q ext4.img 16M; gantry instance add --no-nics -n a -s 16M -t file \
         --image $PWD/ext4.img -H kvm:use_guest_agent=true,{LINUX} web1"
    ));
    let mut previous = poll(|| read_frozen_counter(&lab), Option::is_some);
    assert!(previous.is_some(), "the agent has not started");
    for node in ["q11", "q10", "a"] {
        let move_there = format!("move -f --live -n {node}");
        for command in [&move_there, "modify -t sharedfile", "modify -t file"] {
            lab.run(&format!("gantry instance {command} web1"));
            let counter = poll(|| read_frozen_counter(&lab), |counter| *counter != previous);
            assert!(counter > previous, "the counter went from {previous:?} to {counter:?}");
            previous = counter;
        }
    }
}
