//! Runs `gantry_lab::sequences` on files, thin volumes and DRBD.

use gantry_lab::sequences::{Shells, Site, check_sequences};
use gantry_lab::{Hardware, Machine, Shell, boot, form_cluster};

/// Exported by the first machine, which never loses its power.
const SHARED_DIR: &str = "/srv/nfs";

struct Machines([Machine; 3]);

fn set_up_after_boot(machine: &Machine) {
    machine.run("ip link add br9 up type bridge");
    if machine.number() > 1 {
        machine.mount_nfs(SHARED_DIR, "vers=4.2");
    }
}

impl Machines {
    fn boot() -> Self {
        let machines: [Machine; 3] = boot(Hardware::Plain);
        machines[0].start_nfs();
        for machine in &machines {
            machine.create_volume_group();
            machine.run("lvcreate -q -T -L 2G xenvg/thin");
            set_up_after_boot(machine);
        }
        form_cluster(&machines, "--enabled-disk-templates file,thin,drbd");
        Self(machines)
    }
}

impl Shells for Machines {
    fn shell(&self, node: usize) -> &Shell {
        &self.0[node - 1]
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
        &["file", "thin", "drbd"]
    }

    fn crash_daemon(&mut self, node: usize) {
        self.0[node - 1].kill_daemon();
        self.0[node - 1].start_daemon();
    }

    fn power_off(&mut self, node: usize) {
        self.0[node - 1].power_off();
    }

    fn power_on(&mut self, node: usize) {
        let machine = &mut self.0[node - 1];
        machine.power_on();
        set_up_after_boot(machine);
        machine.launch_daemon();
        machine.wait_for("gantry local list", "");
    }

    fn list_storage(&self) -> Vec<String> {
        let list = "lvs --noheadings -o name -S 'name != thin' xenvg; \
                    find /var/lib/gantry -path '*/file-storage/*/*' -type f";
        let outputs = self.0.iter().map(|machine| machine.run(list));
        outputs
            .flat_map(|output| output.text().lines().map(str::to_owned).collect::<Vec<_>>())
            .collect()
    }
}

#[test]
#[ignore = "needs the lab"]
fn random_commands_leave_the_cluster_as_the_model_says() {
    check_sequences(Machines::boot, 1, 500);
}
