//! A cloud image keeps its identity, and the names and links of its remaining devices, through
//! random operations. It migrates after each. The variables `ROUNDS` and `SEED` change the run.

use std::collections::BTreeSet;

use fastrand::Rng;
use gantry_lab::{Sandbox, Shell, number_from_env};

use crate::cloud;

/// Node b needs its own namespace, because taps have the same names on both sides of a migration.
/// Further NICs are on `spare`. On the main bridge they would answer ARP too, and could stall ssh.
const CONNECT_NODE_B: &str = "ip netns add b
ip link add wire up master xen-br0 type veth peer name wire netns b
ip link add spare up type bridge
ip -n b link add spare up type bridge
ip -n b link add xen-br0 up address 52:54:00:00:00:02 type bridge
ip -n b address add 192.0.2.2/24 dev xen-br0
ip -n b link set wire up master xen-br0
ip -n b link set lo up";

const READ_BOOT_ID: &str =
    "test -e /run/cloud-init/result.json; cat /proc/sys/kernel/random/boot_id";

#[derive(Clone, Copy, Debug)]
enum Operation {
    Reboot,
    AddDisk,
    RemoveDisk,
    AddNic,
    RemoveNic,
    Move,
    Convert,
    Revert,
    Restore,
}

impl Operation {
    const ALL: [Self; 9] = [
        Self::Reboot,
        Self::AddDisk,
        Self::RemoveDisk,
        Self::AddNic,
        Self::RemoveNic,
        Self::Move,
        Self::Convert,
        Self::Revert,
        Self::Restore,
    ];

    fn changes_generation_id(self) -> bool {
        matches!(self, Self::Revert | Self::Restore)
    }
}

struct Guest {
    lab: Sandbox,
    shell: Shell,
    boot_id: String,
    /// The lines of `tests/lab/probes/identity` that must stay.
    identity: BTreeSet<String>,
}

impl Guest {
    fn boot() -> Self {
        let lab = cloud::cluster();
        lab.run(CONNECT_NODE_B);
        lab.add_node("b", "192.0.2.2:1811");
        lab.run("gantry repository add --key-file backup.key main $PWD/repository");
        lab.run(
            "gantry instance add -n a -B memory=512 --image $PWD/debian-12.qcow2 --ssh-key key.pub \
             --disk 0:size=1G --disk 1:size=24M --disk 2:size=28M \
             --net 0:network=net1,ip=192.0.2.10 --net 1:link=spare --net 2:link=spare web1",
        );
        let shell = cloud::ssh(&lab, "debian@192.0.2.10");
        let mut guest = Self { lab, shell, boot_id: String::new(), identity: BTreeSet::new() };
        guest.wait_for_new_boot();
        guest.shell.write("identity", include_str!("../probes/identity"));
        guest
    }

    fn wait_for_new_boot(&mut self) {
        let read_other_id = format!("{READ_BOOT_ID} | grep -vx '{}'", self.boot_id);
        self.shell.wait_for(&read_other_id, ".").text().clone_into(&mut self.boot_id);
    }

    fn assert_is_same_machine(&mut self) {
        let n_disks = self.lab.guest_field("disk.count");
        let n_nics = self.lab.guest_field("nic.count");
        let all_devices = format!(
            "^cloud-init .*\n(disk .* ID_PATH=.*\n){{{n_disks}}}\
             (nic .* ID_NET_NAME_PATH=.*\nname .*\n){{{n_nics}}}\\z"
        );
        let output = self.shell.wait_for("sudo sh identity", &all_devices);
        let seen = output.text().lines().map(str::to_owned).collect();
        let changed = &self.identity - &seen;
        assert!(changed.is_empty(), "{changed:#?} have changed: {output}");
        self.identity = seen;
    }

    fn is_shared(&self) -> bool {
        self.lab.guest_field("disk_template") == "sharedfile"
    }

    fn other_node(&self) -> &'static str {
        if self.lab.guest_field("pnode") == "a" { "b" } else { "a" }
    }

    fn modify(&self, options: &str) {
        self.lab.run(&format!("gantry instance modify -f {options} web1"));
    }

    /// Returns the items of a field that is a list.
    fn list(&self, field: &str) -> Vec<String> {
        let text = self.lab.guest_field(field);
        text.split(',').map(|item| item.trim_matches(['[', ']', '\'', ' ']).to_owned()).collect()
    }

    /// The first disk and NIC stay, for the system and for ssh.
    fn remove_device(&mut self, option: &str, id_field: &str, rng: &mut Rng) {
        let ids = self.list(id_field);
        let index = rng.usize(1..ids.len());
        self.identity.retain(|line| !line.contains(&ids[index]));
        self.modify(&format!("{option} {index}:remove"));
    }

    fn perform(&mut self, operation: Operation, rng: &mut Rng) {
        match operation {
            Operation::Reboot => {
                self.lab.run("gantry instance reboot web1");
                self.wait_for_new_boot();
            }
            Operation::AddDisk => self.modify(&format!("--disk add:size={}M", rng.u8(4..20))),
            Operation::RemoveDisk => self.remove_device("--disk", "disk.serials", rng),
            Operation::AddNic => self.modify("--net add:link=spare"),
            Operation::RemoveNic => self.remove_device("--net", "nic.macs", rng),
            Operation::Move => {
                self.change_node(if self.is_shared() { "failover" } else { "move" });
                self.wait_for_new_boot();
            }
            Operation::Convert if self.is_shared() => self.modify("-t file"),
            Operation::Convert => self.modify("-t sharedfile"),
            Operation::Revert => self.revert(),
            Operation::Restore => self.restore(),
        }
    }

    fn revert(&mut self) {
        self.lab.run("gantry instance snapshot web1 before");
        self.shell.run("touch later; sync");
        self.lab.run("gantry instance shutdown --timeout 0 web1");
        self.lab.run("gantry instance revert-snapshot -f web1 before");
        self.lab.run("gantry instance remove-snapshot -f web1 before");
        self.lab.run("gantry instance startup web1");
        self.wait_for_new_boot();
        self.shell.run("test ! -e later");
    }

    fn restore(&mut self) {
        let template = self.lab.guest_field("disk_template");
        let node = self.other_node();
        self.lab.run("gantry backup create web1");
        self.lab.remove_guest();
        self.lab.run(&format!("gantry backup restore -t {template} -n {node} web1"));
        self.wait_for_new_boot();
    }

    fn change_node(&self, command: &str) {
        let target = self.other_node();
        self.lab.run(&format!("gantry instance {command} -f -n {target} web1"));
        assert_eq!(self.lab.guest_field("pnode"), target);
    }

    fn migrate(&self) {
        self.change_node(if self.is_shared() { "migrate" } else { "move --live" });
        self.shell.wait_for(READ_BOOT_ID, ".").assert_is(&self.boot_id);
    }
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_stays_the_same_machine() {
    let mut guest = Guest::boot();
    guest.assert_is_same_machine();
    let identity = guest.shell.run("sudo sh identity");
    identity.assert_matches(&format!("^uuid {}$", guest.lab.guest_field("machine.uuid")));
    identity.assert_matches(&format!("^disk virtio-{} ", guest.list("disk.serials")[1]));
    identity.assert_matches("(?s) ens28$.* ens30$");
    guest.shell.run("ls -d /sys/bus/acpi/devices/QEMUVGID*");

    let mut rng = Rng::with_seed(number_from_env("SEED", 1));
    // Each operation occurs once before any is repeated, so there is always a device to remove.
    let mut remaining = Vec::new();
    for _ in 0..number_from_env("ROUNDS", 30) {
        if remaining.is_empty() {
            remaining.extend(Operation::ALL);
        }
        let operation = remaining.swap_remove(rng.usize(..remaining.len()));
        let generation_id = guest.lab.guest_field("machine.generation");
        guest.perform(operation, &mut rng);
        guest.assert_is_same_machine();
        let has_changed = guest.lab.guest_field("machine.generation") != generation_id;
        assert_eq!(has_changed, operation.changes_generation_id(), "{operation:?}");
        guest.migrate();
    }
    guest.assert_is_same_machine();
}
