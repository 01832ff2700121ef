//! Runs `gantry_lab::sequences` on real storage.

use gantry_lab::sequences::{Shells, Site, check_sequences};
use gantry_lab::{Hardware, Machine, Shell, boot, form_cluster};

/// Exported by the first machine, which never loses its power.
const SHARED_DIR: &str = "/srv/nfs";

/// The storage of a site.
struct Storage {
    hardware: Hardware,
    templates: &'static [&'static str],
    /// Runs on each machine in turn, after its first boot.
    create: fn(&Machine),
    /// Runs after each later boot.
    connect: fn(&Machine),
    /// A script that prints the volumes of disks and snapshots.
    list: &'static str,
}

const LVM: Storage = Storage {
    hardware: Hardware::Plain,
    templates: &["file", "thin", "drbd"],
    create: |machine| {
        machine.create_volume_group();
        machine.run("lvcreate -q -T -L 2G xenvg/thin");
    },
    connect: |_| {},
    list: "lvs --noheadings -o name -S 'name != thin' xenvg",
};

const ZFS_AND_SAN: Storage = Storage {
    hardware: Hardware::Zfs,
    templates: &["zfs", "san", "file"],
    create: |machine| {
        machine.create_zfs_pool();
        machine.run(&format!("truncate -s 2G {SHARED_DIR}/lun"));
        attach_lun(machine);
        if machine.number() == 1 {
            machine.run("dmsetup version; vgcreate -q san /dev/loop0");
        }
    },
    connect: |machine| {
        machine.import_zfs_pool();
        attach_lun(machine);
    },
    list: "zfs list -H -o name -t volume,snapshot; lvs --foreign --noheadings -o name san",
};

/// These machines have no iSCSI. With direct I/O, a shared file behaves like a LUN.
fn attach_lun(machine: &Machine) {
    machine.run(&format!("modprobe loop; losetup --direct-io=on /dev/loop0 {SHARED_DIR}/lun"));
}

struct Machines {
    machines: [Machine; 3],
    storage: Storage,
}

fn set_up_after_boot(machine: &Machine) {
    machine.run("modprobe tun; ip link add br9 up type bridge");
    if machine.number() > 1 {
        machine.mount_nfs(SHARED_DIR, "vers=4.2");
    }
}

impl Machines {
    fn boot(storage: Storage) -> Self {
        let machines: [Machine; 3] = boot(storage.hardware);
        machines[0].start_nfs();
        for machine in &machines {
            set_up_after_boot(machine);
            (storage.create)(machine);
        }
        let templates = storage.templates.join(",");
        form_cluster(&machines, &format!("--enabled-disk-templates {templates}"));
        Self { machines, storage }
    }
}

impl Shells for Machines {
    fn shell(&self, node: usize) -> &Shell {
        &self.machines[node - 1]
    }

    fn directory(&self) -> String {
        SHARED_DIR.to_owned()
    }
}

impl Site for Machines {
    fn node_name(&self, node: usize) -> String {
        format!("lab{node}.example")
    }

    fn templates(&self) -> &'static [&'static str] {
        self.storage.templates
    }

    fn crash_daemon(&mut self, node: usize) {
        self.machines[node - 1].kill_daemon();
        self.machines[node - 1].start_daemon();
    }

    fn power_off(&mut self, node: usize) {
        self.machines[node - 1].power_off();
    }

    fn power_on(&mut self, node: usize) {
        let machine = &mut self.machines[node - 1];
        machine.power_on();
        set_up_after_boot(machine);
        (self.storage.connect)(machine);
        machine.launch_daemon();
        machine.wait_for("gantry local list", "");
    }

    fn list_storage(&self) -> Vec<String> {
        let files = "find /var/lib/gantry -path '*/file-storage/*/*' -type f";
        let list = format!("{}; {files}", self.storage.list);
        let outputs = self.machines.iter().map(|machine| machine.run(&list));
        outputs
            .flat_map(|output| output.text().lines().map(str::to_owned).collect::<Vec<_>>())
            .collect()
    }
}

#[test]
#[ignore = "needs the lab"]
fn on_files_thin_volumes_and_drbd() {
    check_sequences(|| Machines::boot(LVM), 1, 500);
}

#[test]
#[ignore = "needs the lab"]
fn on_zfs_and_a_san() {
    check_sequences(|| Machines::boot(ZFS_AND_SAN), 1, 150);
}
