//! Incidents on emulated machines. Each takes about five minutes.

use std::time::Instant;

use super::rounds::{FIND_GUEST, Incident, make_master, rounds};
use super::site::{Method, Site};

const DAEMON: &str = "-fx 'gantry daemon'";
const UNPLUG: &str = "ip link set eth1 down; ip link set eth2 down";

fn stop_daemon(site: &Site, signal: &str) {
    let machine = &site.machines[site.primary];
    machine.run(&format!("pkill -{signal} {DAEMON}"));
    machine.wait_for(&format!("pgrep {DAEMON} || echo gone"), "^gone$");
}

/// Strikes the node with the guest, and brings it back.
fn run_incident(site: &mut Site, incident: Incident) {
    let victim = site.primary;
    let machine = &mut site.machines[victim];
    match incident {
        Incident::PowerCut => machine.power_off(),
        Incident::FrozenDaemon => drop(machine.run(&format!("pkill -STOP {DAEMON}"))),
        Incident::Partition => drop(machine.run(UNPLUG)),
        Incident::Reboot => return reboot(site),
    }
    let began = Instant::now();
    site.wait_for_failover();
    println!("=== the guest runs elsewhere after {:.1?}", began.elapsed());
    site.power_on(victim);
    let name = format!("lab{}", victim + 1);
    let powered = site.observer().run(&format!("gantry node list --no-headers -o powered {name}"));
    let option = if powered.text() == "N" { "--node-powered yes" } else { "" };
    site.observer().wait_for(&format!("gantry node modify --offline no {option} {name}"), "");
}

fn reboot(site: &mut Site) {
    let victim = site.primary;
    site.machines[victim].run("echo stopping >/tmp/system-state");
    stop_daemon(site, "TERM");
    let machine = &mut site.machines[victim];
    machine.assert_fails(FIND_GUEST, "");
    machine.assert_fails("grep -x active /sys/class/watchdog/watchdog0/state", "");
    machine.run("sync");
    machine.power_off();
    site.assert_nobody_is_fenced();
    site.power_on(victim);
}

fn run_rounds(method: Method) {
    let mut site = Site::build(method);
    for round in rounds(6) {
        let master = if round.strikes_master { site.primary } else { 2 };
        make_master(&site.machines[master], master);
        run_incident(&mut site, round.incident);
        site.wait_for_guest_boot();
        site.wait_until_protected();
        round.assert_notified(|| site.messages());
    }
    println!("{:#?}", site.messages());
}

#[test]
#[ignore = "needs the lab"]
fn rounds_with_watchdogs() {
    run_rounds(Method::Watchdog);
}

#[test]
#[ignore = "needs the lab"]
fn rounds_with_power_control() {
    run_rounds(Method::Power);
}

#[test]
#[ignore = "needs the lab"]
fn restarts_and_short_outages_reset_no_machine() {
    let mut site = Site::build(Method::Watchdog);
    let qemu = site.machines[0].run(FIND_GUEST);
    stop_daemon(&site, "KILL");
    site.machines[0].start_daemon();
    make_master(site.observer(), 2);
    site.wait_until_protected();
    site.machines[0].run(&format!("{UNPLUG}; sleep 10; {}", UNPLUG.replace("down", "up")));
    site.wait_until_protected();
    site.machines[0].run("cat /sys/class/watchdog/watchdog0/state").assert_is("active");
    stop_daemon(&site, "TERM");
    site.assert_nobody_is_fenced();
    site.machines[0].start_daemon();
    site.wait_until_protected();
    site.machines[0].run(FIND_GUEST).assert_is(qemu.text());
}

/// Linux feeds the watchdog when it closes the files of a dead process.
#[test]
#[ignore = "needs the lab"]
fn a_daemon_that_dies_at_the_end_of_its_lease_is_still_fenced_in_time() {
    let mut site = Site::build(Method::Watchdog);
    make_master(site.observer(), 2);
    site.machines[0].run(&format!("pkill -STOP {DAEMON}; sleep 24; pkill -KILL {DAEMON}"));
    site.machines[0].run(&format!("sleep 15; {FIND_GUEST}"));
    site.wait_for_failover();
}
