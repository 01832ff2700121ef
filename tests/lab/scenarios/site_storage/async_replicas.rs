//! Asynchronous replicas on each local template, with a guest that checks its writes; see
//! `docs/replicas.md`.

use gantry_lab::{Hardware, Machine, boot, form_cluster};

use super::{VERIFY, Writer, add_writer, n_rounds};

const MIGRATE: &str = "gantry instance migrate -f web1";

/// The first machine is the master. Between the rounds, the guest runs on the second.
struct Site {
    lab1: Machine,
    lab2: Machine,
    writer: Writer,
    /// What a machine runs after a boot to find its storage.
    activate_storage: &'static str,
}

impl Site {
    fn new(machines: [Machine; 2], template: &str, activate_storage: &'static str) -> Self {
        form_cluster(&machines, &format!("--enabled-disk-templates {template}"));
        let [lab1, lab2] = machines;
        add_writer(&lab1, "-n lab2");
        lab1.run("gantry instance modify --replicate-to lab1 --every 10s web1");
        Self { lab1, lab2, writer: Writer::default(), activate_storage }
    }

    fn migrate(&mut self) {
        self.lab1.run(MIGRATE);
        self.writer.assert_continues(&self.lab1);
    }

    fn power_on(&mut self) {
        self.lab2.power_on();
        self.lab2.run(self.activate_storage);
        self.lab2.start_daemon();
    }

    /// The guest may lose only what it has written since the start of the last complete round.
    fn lose_primary(&mut self) {
        let replicated = self.writer.read_console(&self.lab1);
        self.lab1.run("gantry instance replicate web1");
        self.lab1.submit("gantry instance replicate web1");
        self.lab2.power_off();
        self.lab1.run("gantry node modify -f --offline yes lab2");
        self.lab1.assert_fails("gantry instance failover -f web1", "loses up to \\d+ seconds");
        self.lab1.run("gantry instance failover -f --ignore-consistency web1");
        self.writer.0.accept_loss_after(replicated);
        self.writer.assert_boots(&self.lab1);

        self.power_on();
        self.lab1.run("gantry node modify -f --offline no lab2");
        self.lab1.wait_for(VERIFY, "drop-old-disks web1");
        self.lab1.run("gantry instance drop-old-disks -f web1");
        self.migrate();
    }

    fn lose_replica(&mut self) {
        self.migrate();
        self.lab1.submit("gantry instance replicate web1");
        self.lab2.power_off();
        self.writer.assert_continues(&self.lab1);
        self.power_on();
        self.lab1.wait_for("gantry instance replicate web1", "Compared");
        self.migrate();
    }

    fn freeze_replica(&mut self) {
        self.migrate();
        self.lab1.submit("gantry instance replicate web1");
        self.lab2.run("pkill -STOP -fx 'gantry daemon'");
        self.writer.assert_continues(&self.lab1);
        self.lab2.run("pkill -CONT -fx 'gantry daemon'");
        self.lab1.wait_for("gantry instance replicate web1", "Compared");
        self.migrate();
    }

    fn restart_on_replica(&mut self) {
        self.lab1.run("gantry instance failover -f --shutdown-timeout 0 web1");
        self.writer.assert_boots(&self.lab1);
        self.migrate();
    }

    fn run_rounds(mut self) {
        let faults = [
            Self::restart_on_replica,
            Self::lose_primary,
            Self::freeze_replica,
            Self::lose_replica,
        ];
        for fault in faults.into_iter().cycle().take(n_rounds()) {
            self.writer.assert_continues(&self.lab1);
            fault(&mut self);
        }
        self.writer.assert_nothing_is_lost(&self.lab1);
        self.lab1.remove_guest();
        self.lab1.run(VERIFY).assert_lacks("is unknown");
    }
}

fn with_volume_groups() -> [Machine; 2] {
    let machines = boot(Hardware::Plain);
    machines.iter().for_each(Machine::create_volume_group);
    machines
}

#[test]
#[ignore = "needs the lab"]
fn rounds_on_plain() {
    Site::new(with_volume_groups(), "plain", "vgchange -q -ay").run_rounds();
}

#[test]
#[ignore = "needs the lab"]
fn rounds_on_thin() {
    let machines = with_volume_groups();
    for machine in &machines {
        machine.run("lvcreate -q -T -L 128M xenvg/thin");
    }
    Site::new(machines, "thin", "vgchange -q -ay").run_rounds();
}

#[test]
#[ignore = "needs the lab"]
fn rounds_on_zfs() {
    let machines = boot(Hardware::Zfs);
    machines.iter().for_each(Machine::create_zfs_pool);
    Site::new(machines, "zfs", "modprobe zfs; zpool import -f tank").run_rounds();
}
