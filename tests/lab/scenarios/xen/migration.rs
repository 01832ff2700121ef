//! Migrations on DRBD. They need an idle host: under load, DRBD's ping times out.

use gantry_lab::{Hardware, Machine};

use super::{
    ADD_HVM, ADD_LINUX, PING, STATUS, cluster, table, wait_for_new_line, wait_until_clean,
};

const ON_DRBD: &str = "-t drbd -n lab1:lab2";
const MIGRATE: &str = "gantry instance migrate -f web1";
const FIND_SENDER: &str = "pgrep -af 'xl ([m]igrate|[s]ave) -'";

#[derive(Clone, Copy)]
enum Side {
    Source,
    Target,
}

/// The daemon that is killed during a migration, and a command that succeeds at that moment.
const CRASH_POINTS: [(Side, &str); 4] = [
    (Side::Target, "ls /var/lib/gantry/run/xen-pvm/*/received"),
    (Side::Source, "xl list | grep '^web1.*ss'"),
    (Side::Source, FIND_SENDER),
    (Side::Target, "pgrep -f 'xl [r]estore'"),
];

/// Returns the node of the guest, and the other one.
fn by_role([lab1, lab2]: &[Machine; 2]) -> (&Machine, &Machine) {
    if lab1.guest_field("pnode") == "lab1.example" { (lab1, lab2) } else { (lab2, lab1) }
}

/// Polls in the machine, because the moment could pass between two commands.
fn restart_daemon_when(lab: &Machine, condition: &str) {
    lab.run(&format!(
        "daemon=$(pgrep -fx 'gantry daemon')
         until {condition}; do ((SECONDS < 900)); sleep 0.5; done
         kill -9 $daemon"
    ));
    lab.start_daemon();
}

fn assert_runs_once_after(machines: &[Machine; 2], job: &str) {
    let master = &machines[0];
    master.run(&format!("gantry job wait {job} || [ $? = 1 ]"));
    master.wait_for(STATUS, ":running$");
    wait_until_clean(by_role(machines).1);
    wait_for_new_line(master, "boot=1 ");
}

fn migrate_with_crashes(mode: &str) {
    let machines = cluster(Hardware::XenForPvh);
    let master = &machines[0];
    master.run(&format!("gantry cluster modify -H xen-pvm:migration_mode={mode}"));
    master.run(&format!("{ADD_LINUX} {ON_DRBD} -B memory=96 -H xen-pvm:guest_type=pvh"));
    let job = master.submit("gantry instance startup web1");
    restart_daemon_when(master, "pgrep -f 'xl [c]reate'");
    assert_runs_once_after(&machines, &job);

    for (side, condition) in CRASH_POINTS {
        let (source, target) = by_role(&machines);
        let job = master.submit(MIGRATE);
        // Earlier polling would slow the node so much that the job's calls time out.
        master.run(&format!("grep -m 1 'migrating instance to' <(gantry job watch {job} 2>&1)"));
        let victim = match side {
            Side::Source => source,
            Side::Target => target,
        };
        restart_daemon_when(victim, condition);
        assert_runs_once_after(&machines, &job);
    }
    master.run(MIGRATE);
    master.wait_for(PING, "");
    if by_role(&machines).0.number() != 1 {
        master.run(MIGRATE);
    }
    lose_the_target(machines);
}

fn lose_the_target([lab1, mut lab2]: [Machine; 2]) {
    lab1.submit(MIGRATE);
    lab2.wait_for("xl list", "^web1");
    lab2.power_off();
    lab1.run("gantry node modify -f --offline yes lab2");
    lab1.wait_for(STATUS, "^lab1.example:running$");
    wait_for_new_line(&lab1, "boot=1 ");

    lab2.power_on();
    lab2.start_daemon();
    lab1.run("gantry node modify -f --offline no lab2");
    lab1.remove_guest();
}

#[test]
#[ignore = "needs the lab"]
fn a_pvh_guest_survives_crashes_during_live_migrations() {
    migrate_with_crashes("live");
}

#[test]
#[ignore = "needs the lab"]
fn a_pvh_guest_survives_crashes_during_non_live_migrations() {
    migrate_with_crashes("non-live");
}

/// Debian's Xen lacks the shadow paging that a live migration of a PV guest needs.
#[test]
#[ignore = "needs the lab"]
fn a_pv_guest_migrates_only_while_paused() {
    let [lab1, _lab2] = cluster(Hardware::Xen);
    lab1.run(&format!("{ADD_LINUX} {ON_DRBD} -B memory=112; gantry instance startup web1"));
    wait_for_new_line(&lab1, "boot=1 ");
    lab1.assert_fails(MIGRATE, "shadow paging.*--non-live");
    lab1.run("gantry cluster modify -H xen-pvm:migration_mode=non-live");
    lab1.run(MIGRATE).assert_matches("transfer complete");
    let probe = "gnt-instance migrate, on a Xen without shadow paging";
    table(&lab1, "xen-pvm").check_row(
        "migration_mode=non-live",
        probe,
        "refused",
        "transfer complete",
    );

    lab1.run(STATUS).assert_is("lab2.example:running");
    lab1.wait_for(PING, "");
    wait_for_new_line(&lab1, "boot=1 ");
    lab1.run("gantry instance reboot -t soft web1");
    wait_for_new_line(&lab1, "boot=2 ");
}

#[test]
#[ignore = "needs the lab"]
fn an_hvm_guest_migrates_paused_and_live() {
    let [lab1, lab2] = cluster(Hardware::XenForHvm);
    lab1.run(&format!("{ADD_HVM} {ON_DRBD} -H xen-hvm"));
    lab1.wait_for_console("web1", "TICK");
    let migrate_from = |source: &Machine| {
        let job = lab1.submit(MIGRATE);
        let sender = source.wait_for(FIND_SENDER, "").last_capture("(xl (migrate|save)) -");
        lab1.run(&format!("gantry job wait {job}"));
        wait_until_clean(source);
        sender
    };
    let paused = migrate_from(&lab1);
    lab1.run("gantry cluster modify -H xen-hvm:migration_mode=live");
    let live = migrate_from(&lab2);
    let probe = "the program that sends the guest";
    table(&lab1, "xen-hvm").check_row("migration_mode=live", probe, &paused, &live);

    lab1.run("gantry instance shutdown web1");
    lab1.assert_fails("gantry instance console web1", "POWERDOWN");
    lab1.run("gantry instance startup web1");
    lab1.wait_for_guest_boot(2);
}
