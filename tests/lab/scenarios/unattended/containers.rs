//! Incidents on containers. Each takes about a minute.

use std::time::Instant;

use gantry_lab::poll;

use super::rack::Rack;
use super::rounds::{Incident, make_master, rounds};

/// Strikes the node with the guest, and brings it back as the manual says.
fn run_incident(rack: &mut Rack, incident: Incident) {
    let victim = rack.primary;
    let node = &mut rack.nodes[victim];
    let began = Instant::now();
    match incident {
        Incident::PowerCut => node.power_off(),
        Incident::FrozenDaemon => drop(node.run("systemctl kill --kill-whom main -s STOP gantry")),
        Incident::Partition => drop(node.run("ip link set eth0 down")),
        Incident::Reboot => return reboot(rack),
    }
    rack.wait_for_failover();
    println!("=== the guest runs elsewhere after {:.1?}", began.elapsed());
    let expected = if incident == Incident::PowerCut { "" } else { "off" };
    assert_eq!(rack.controllers[victim].take_requests(), expected);
    rack.power_on(victim);
    let command = format!("gantry node modify --offline no --node-powered yes lab{}", victim + 1);
    rack.nodes[rack.primary].wait_for(&command, "");
}

/// The machine stays away for longer than an unannounced outage may last.
fn reboot(rack: &mut Rack) {
    let victim = rack.primary;
    let node = &mut rack.nodes[victim];
    node.run("systemd-run --on-active 1 --timer-property AccuracySec=1 systemctl reboot");
    assert!(!poll(|| node.is_running(), |is_running| !is_running), "the shutdown hangs");
    rack.assert_nobody_is_fenced((victim + 1) % 3);
    rack.power_on(victim);
}

#[test]
#[ignore = "needs the lab, systemd-container and socat"]
fn rounds_with_a_fence_agent() {
    let mut rack = Rack::build();
    for round in rounds(30) {
        let master = if round.strikes_master { rack.primary } else { (rack.primary + 1) % 3 };
        make_master(&rack.nodes[master], master);
        run_incident(&mut rack, round.incident);
        rack.wait_until_protected(1 + round.number);
        round.assert_notified(|| rack.messages());
        rack.assert_no_power_request();
        // A second start would fail on the lock of the disk, and so hide a wrong decision.
        let jobs = rack.nodes[master].run("gantry job list -o status,summary");
        jobs.assert_lacks("^error +INSTANCE_FAILOVER");
    }
    println!("{:#?}", rack.messages());
}

#[test]
#[ignore = "needs the lab, systemd-container and socat"]
fn a_short_outage_or_one_broken_link_fences_nobody() {
    let rack = Rack::build();
    for master in [0, 1] {
        make_master(&rack.nodes[master], master);
        rack.nodes[0].run("ip link set eth0 down; sleep 10; ip link set eth0 up");
        rack.assert_nobody_is_fenced(2);
    }
    make_master(&rack.nodes[1], 1);
    rack.nodes[0].run("ip route add blackhole 192.0.2.2");
    rack.assert_nobody_is_fenced(2);
    rack.nodes[0].run("ip route delete blackhole 192.0.2.2");
    rack.wait_until_protected(1);
}

#[test]
#[ignore = "needs the lab, systemd-container and socat"]
fn by_policy_a_guest_migrates_when_systemd_reboots_its_node() {
    let mut rack = Rack::build();
    rack.nodes[0].run("gantry group modify --node-parameters shutdown_policy=migrate default");
    reboot(&mut rack);
    rack.wait_for_move();
    let console = "timeout 4 gantry instance console web1 || [ $? = 124 ]";
    rack.nodes[rack.primary].wait_for(console, "TICK").assert_lacks("boot=2");
}
