//! Crashes and restarts a node agent at every failpoint of every node call of an operation.

use gantry_node::{CrashAt, CrashSpec};
use gantry_runtime::simulate;
use gantry_tests::MachineNumber;

use super::scenario::{Operation, Scenario};

const AGENT: MachineNumber = MachineNumber(2);

fn crash_everywhere(operation: Operation, calls: &[&'static str]) {
    crash_beside(operation, AGENT, calls);
}

/// Like [`crash_everywhere`], but the instance is on `primary`, which may be another node.
fn crash_beside(operation: Operation, primary: MachineNumber, calls: &[&'static str]) {
    let scenario = Scenario::new(operation, primary);
    for call in calls {
        for at in CrashAt::ALL {
            simulate(async {
                let mut cluster = scenario.set_up().await;
                cluster.crash_agent_at(AGENT, CrashSpec { call, at });
                let job = scenario.begin(&cluster);
                cluster.wait_until("the agent dies", |cluster| cluster.is_down(AGENT)).await;
                cluster.restart(AGENT).await;
                let end = job.await.expect("no panic");
                let context = format!("{call} {}", at.as_str());
                scenario.assert_right(&cluster, &end, &context).await;
            });
        }
    }
}

#[test]
fn crash_during_create() {
    crash_everywhere(Operation::Create, &["disk.create", "disk.write-image", "instance.start"]);
}

#[test]
fn crash_during_mirrored_create() {
    crash_everywhere(Operation::CreateMirrored, &["disk.create", "disk.set-role"]);
    let calls = ["disk.create", "disk.await-sync"];
    crash_beside(Operation::CreateMirrored, MachineNumber(1), &calls);
}

#[test]
fn crash_during_mirrored_remove() {
    crash_beside(Operation::RemoveMirrored, MachineNumber(1), &["disk.remove"]);
}

#[test]
fn crash_during_failover() {
    crash_everywhere(Operation::Failover, &["instance.stop"]);
    let calls = ["disk.set-role", "disk.await-sync", "instance.start"];
    crash_beside(Operation::Failover, MachineNumber(1), &calls);
}

#[test]
fn crash_during_migration() {
    crash_everywhere(Operation::Migrate, &["disk.set-role", "instance.migrate", "instance.stop"]);
    let calls = ["disk.set-role", "disk.await-sync", "instance.accept"];
    crash_beside(Operation::Migrate, MachineNumber(1), &calls);
}

#[test]
fn crash_during_rolled_back_migration() {
    crash_everywhere(Operation::MigrateInVain, &["disk.set-role", "instance.migrate"]);
    let calls = ["disk.set-role", "instance.accept", "instance.stop"];
    crash_beside(Operation::MigrateInVain, MachineNumber(1), &calls);
}

#[test]
fn crash_during_rolled_back_create() {
    crash_everywhere(Operation::CreateInVain, &["disk.write-image", "disk.remove"]);
}

#[test]
fn crash_during_create_that_fails_to_start() {
    crash_everywhere(Operation::CreateUnstarted, &["instance.start", "instance.stop"]);
}

#[test]
fn crash_during_startup() {
    crash_everywhere(Operation::Startup, &["instance.start"]);
}

#[test]
fn crash_during_shutdown() {
    crash_everywhere(Operation::Shutdown, &["instance.stop"]);
}

#[test]
fn crash_during_reboot() {
    crash_everywhere(Operation::Reboot, &["instance.reboot"]);
}

#[test]
fn crash_during_full_reboot() {
    crash_everywhere(Operation::RebootFull, &["instance.stop", "instance.start"]);
}

#[test]
fn crash_during_remove() {
    crash_everywhere(Operation::Remove, &["instance.stop", "disk.remove"]);
}
