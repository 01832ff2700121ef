//! Asynchronous replicas on each local template, with a guest that checks its writes; see
//! `docs/replicas.md`.

use gantry_lab::{Hardware, Machine, boot, form_cluster};

use super::VERIFY;
use super::rounds::Site;

const REPLICATE: &str = "gantry instance replicate web1";

fn migrate(site: &mut Site) {
    site.lab1.run("gantry instance migrate -f web1");
    site.assert_guest_writes();
}

/// The guest may lose only what it has written since the start of the last complete round.
fn lose_primary(site: &mut Site) {
    let replicated = site.writer.read_console(&site.lab1);
    site.lab1.run(REPLICATE);
    site.lab1.submit(REPLICATE);
    site.lab2.power_off();
    site.set_offline("yes");
    site.lab1.assert_fails("gantry instance failover -f web1", r"loses up to \d+ seconds");
    site.lab1.run("gantry instance failover -f --ignore-consistency web1");
    site.writer.0.accept_loss_after(replicated);
    site.assert_guest_boots();

    site.power_on();
    site.set_offline("no");
    site.lab1.wait_for(VERIFY, "drop-old-disks web1");
    site.lab1.run("gantry instance drop-old-disks -f web1");
    migrate(site);
}

fn lose_replica(site: &mut Site) {
    migrate(site);
    site.lab1.submit(REPLICATE);
    site.lab2.power_off();
    site.assert_guest_writes();
    site.power_on();
    site.lab1.wait_for(REPLICATE, "Compared");
    migrate(site);
}

fn freeze_replica(site: &mut Site) {
    migrate(site);
    site.lab1.submit(REPLICATE);
    site.lab2.freeze();
    site.assert_guest_writes();
    site.lab2.thaw();
    site.lab1.wait_for(REPLICATE, "Compared");
    migrate(site);
}

fn restart_on_replica(site: &mut Site) {
    site.lab1.run("gantry instance failover -f --shutdown-timeout 0 web1");
    site.assert_guest_boots();
    migrate(site);
}

fn run_rounds(machines: [Machine; 2], template: &str, connect_storage: fn(&Machine)) {
    form_cluster(&machines, &format!("--enabled-disk-templates {template}"));
    let site = Site::new(machines, connect_storage);
    site.lab1.run("gantry instance modify --replicate-to lab1 --every 1m web1");
    site.run(&[restart_on_replica, lose_primary, freeze_replica, lose_replica]);
}

fn with_volume_groups() -> [Machine; 2] {
    let machines = boot(Hardware::Plain);
    machines.iter().for_each(Machine::create_volume_group);
    machines
}

fn activate_volumes(lab: &Machine) {
    lab.run("vgchange -q -ay");
}

#[test]
#[ignore = "needs the lab"]
fn rounds_on_plain() {
    run_rounds(with_volume_groups(), "plain", activate_volumes);
}

#[test]
#[ignore = "needs the lab"]
fn rounds_on_thin() {
    let machines = with_volume_groups();
    for machine in &machines {
        machine.run("lvcreate -q -T -L 128M xenvg/thin");
    }
    run_rounds(machines, "thin", activate_volumes);
}

#[test]
#[ignore = "needs the lab"]
fn rounds_on_zfs() {
    let machines = boot(Hardware::Zfs);
    machines.iter().for_each(Machine::create_zfs_pool);
    run_rounds(machines, "zfs", Machine::import_zfs_pool);
}
