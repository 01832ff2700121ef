//! Crashes and restarts a node agent at every failpoint of every node call of an operation.

use gantry_node::{CrashAt, CrashSpec};
use gantry_runtime::simulate;
use gantry_tests::MachineNumber;

use super::scenario::{Operation, Scenario};

const AGENT: MachineNumber = MachineNumber(2);

fn crash_at_every_failpoint(operation: Operation, calls: &[&'static str]) {
    crash_with_primary(operation, AGENT, calls);
}

/// Like [`crash_at_every_failpoint`], but the instance is on `primary`, which may be another node.
fn crash_with_primary(operation: Operation, primary: MachineNumber, calls: &[&'static str]) {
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
                scenario.assert_outcome(&cluster, &end, &context).await;
            });
        }
    }
}

#[test]
fn crash_during_create() {
    crash_at_every_failpoint(
        Operation::Create,
        &["disk.create", "disk.write-image", "instance.start"],
    );
}

#[test]
fn crash_during_mirrored_create() {
    crash_at_every_failpoint(Operation::CreateMirrored, &["disk.create", "disk.set-role"]);
    let calls = ["disk.create", "disk.await-sync"];
    crash_with_primary(Operation::CreateMirrored, MachineNumber(1), &calls);
}

#[test]
fn crash_during_mirrored_remove() {
    crash_with_primary(Operation::RemoveMirrored, MachineNumber(1), &["disk.remove"]);
}

#[test]
fn crash_during_failover() {
    crash_at_every_failpoint(Operation::Failover, &["instance.stop"]);
    let calls = ["disk.set-role", "disk.await-sync", "instance.start"];
    crash_with_primary(Operation::Failover, MachineNumber(1), &calls);
}

#[test]
fn crash_during_migration() {
    crash_at_every_failpoint(
        Operation::Migrate,
        &["disk.set-role", "instance.migrate", "instance.stop"],
    );
    let calls = ["disk.set-role", "disk.await-sync", "instance.accept"];
    crash_with_primary(Operation::Migrate, MachineNumber(1), &calls);
}

#[test]
fn crash_during_suspend() {
    crash_at_every_failpoint(Operation::Suspend, &["instance.saved-memory", "instance.stop"]);
}

#[test]
fn crash_during_resume() {
    crash_at_every_failpoint(Operation::Resume, &["instance.load", "instance.resume"]);
}

#[test]
fn crash_during_rolled_back_migration() {
    crash_at_every_failpoint(Operation::MigrateFailing, &["disk.set-role", "instance.migrate"]);
    let calls = ["disk.set-role", "instance.accept", "instance.stop"];
    crash_with_primary(Operation::MigrateFailing, MachineNumber(1), &calls);
}

#[test]
fn crash_during_rolled_back_create() {
    crash_at_every_failpoint(Operation::CreateFailing, &["disk.write-image", "disk.remove"]);
}

#[test]
fn crash_during_create_that_fails_to_start() {
    crash_at_every_failpoint(Operation::CreateUnstarted, &["instance.start", "instance.stop"]);
}

#[test]
fn crash_during_startup() {
    crash_at_every_failpoint(Operation::Startup, &["instance.start"]);
}

#[test]
fn crash_during_shutdown() {
    crash_at_every_failpoint(Operation::Shutdown, &["instance.stop"]);
}

#[test]
fn crash_during_reboot() {
    crash_at_every_failpoint(Operation::Reboot, &["instance.reboot"]);
}

#[test]
fn crash_during_full_reboot() {
    crash_at_every_failpoint(Operation::RebootFull, &["instance.stop", "instance.start"]);
}

#[test]
fn crash_during_remove() {
    crash_at_every_failpoint(Operation::Remove, &["instance.stop", "disk.remove"]);
}
