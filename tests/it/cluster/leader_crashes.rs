//! Crashes and restarts the leader before and after every disk flush and every effect of an
//! operation. A run without a crash counts the failpoints, and then each one gets its own run.

use gantry_runtime::simulate;
use gantry_tests::{CrashPlan, MachineNumber};

use super::scenario::{Operation, Scenario};
use super::shard;

const LEADER: MachineNumber = MachineNumber(1);

/// Runs the scenario with a crash at failpoint number `at`, if any. Returns the failpoints that
/// were reached.
fn run(scenario: &Scenario, at: Option<usize>) -> Vec<String> {
    simulate(async {
        let mut cluster = scenario.set_up().await;
        cluster.arm(CrashPlan {
            victim: LEADER,
            at,
            victim_runs_effects: scenario.is_only_on(LEADER),
        });
        let job = scenario.begin(&cluster);
        if at.is_none() {
            let end = job.await.expect("no panic");
            let (points, _) = cluster.disarm();
            scenario.assert_outcome(&cluster, &end, "without a crash").await;
            return points;
        }
        cluster.wait_until("the leader dies", |cluster| cluster.is_down(LEADER)).await;
        let (points, fired) = cluster.disarm();
        assert!(fired);
        cluster.restart(LEADER).await;
        let end = job.await.expect("no panic");
        let context = format!("crash {:?}", points.last());
        scenario.assert_outcome(&cluster, &end, &context).await;
        points
    })
}

fn crash_at_every_failpoint(operation: Operation, primary: MachineNumber) {
    let scenario = Scenario::new(operation, primary);
    let points = run(&scenario, None);
    // The submission, a step (two entries) and the end are log entries. Each entry has two flushes,
    // and each flush has two failpoints.
    assert!(points.len() >= 14, "{operation:?} passes only {points:?}");
    for at in shard::select(0..points.len()) {
        let reached = run(&scenario, Some(at));
        assert_eq!(reached, points[..=at], "the same seed passes the same points");
    }
}

/// Crashes at failpoint `first` of the operation, and again at failpoint `at` of the recovery.
/// Returns the failpoints that the recovery reached.
fn run_with_second_crash(scenario: &Scenario, first: usize, at: Option<usize>) -> Vec<String> {
    let plan =
        |at| CrashPlan { victim: LEADER, at, victim_runs_effects: scenario.is_only_on(LEADER) };
    simulate(async {
        let mut cluster = scenario.set_up().await;
        cluster.arm(plan(Some(first)));
        let job = scenario.begin(&cluster);
        cluster.wait_until("the leader dies", |cluster| cluster.is_down(LEADER)).await;
        cluster.restart_with_crash(plan(at)).await;
        if at.is_some() {
            cluster.wait_until("the leader dies again", |cluster| cluster.is_down(LEADER)).await;
            let (points, fired) = cluster.disarm();
            assert!(fired);
            cluster.restart(LEADER).await;
            let end = job.await.expect("no panic");
            let context = format!("second crash {:?}", points.last());
            scenario.assert_outcome(&cluster, &end, &context).await;
            return points;
        }
        let end = job.await.expect("no panic");
        let (points, _) = cluster.disarm();
        scenario.assert_outcome(&cluster, &end, "one crash").await;
        points
    })
}

#[test]
fn crash_during_create_and_again_during_recovery() {
    let scenario = Scenario::new(Operation::Create, MachineNumber(2));
    let points = run(&scenario, None);
    let disk_created = points.iter().position(|point| point == "AfterEffect Create");
    let first = disk_created.expect("a disk is made");
    let recovery = run_with_second_crash(&scenario, first, None);
    assert!(recovery.len() >= 16, "{recovery:?}");
    for at in shard::select(0..recovery.len()) {
        run_with_second_crash(&scenario, first, Some(at));
    }
}

#[test]
fn crash_during_create_on_another_node() {
    crash_at_every_failpoint(Operation::Create, MachineNumber(2));
}

#[test]
fn crash_during_create_on_the_leader() {
    crash_at_every_failpoint(Operation::Create, LEADER);
}

#[test]
fn crash_during_mirrored_create() {
    crash_at_every_failpoint(Operation::CreateMirrored, MachineNumber(2));
}

#[test]
fn crash_during_mirrored_remove() {
    crash_at_every_failpoint(Operation::RemoveMirrored, LEADER);
}

#[test]
fn crash_during_failover_from_the_leader() {
    crash_at_every_failpoint(Operation::Failover, LEADER);
}

#[test]
fn crash_during_failover_to_the_leader() {
    crash_at_every_failpoint(Operation::Failover, MachineNumber(2));
}

#[test]
fn crash_during_migration_from_the_leader() {
    crash_at_every_failpoint(Operation::Migrate, LEADER);
}

#[test]
fn crash_during_migration_to_the_leader() {
    crash_at_every_failpoint(Operation::Migrate, MachineNumber(2));
}

#[test]
fn crash_during_rolled_back_migration() {
    crash_at_every_failpoint(Operation::MigrateFailing, MachineNumber(2));
}

#[test]
fn crash_during_rolled_back_create() {
    crash_at_every_failpoint(Operation::CreateFailing, MachineNumber(2));
}

#[test]
fn crash_during_create_that_fails_to_start() {
    crash_at_every_failpoint(Operation::CreateUnstarted, MachineNumber(2));
}

#[test]
fn crash_during_startup_on_another_node() {
    crash_at_every_failpoint(Operation::Startup, MachineNumber(2));
}

#[test]
fn crash_during_startup_on_the_leader() {
    crash_at_every_failpoint(Operation::Startup, LEADER);
}

#[test]
fn crash_during_shutdown_on_another_node() {
    crash_at_every_failpoint(Operation::Shutdown, MachineNumber(2));
}

#[test]
fn crash_during_shutdown_on_the_leader() {
    crash_at_every_failpoint(Operation::Shutdown, LEADER);
}

#[test]
fn crash_during_suspend_on_the_leader() {
    crash_at_every_failpoint(Operation::Suspend, LEADER);
}

#[test]
fn crash_during_resume_on_the_leader() {
    crash_at_every_failpoint(Operation::Resume, LEADER);
}

#[test]
fn crash_during_reboot_on_another_node() {
    crash_at_every_failpoint(Operation::Reboot, MachineNumber(2));
}

#[test]
fn crash_during_reboot_on_the_leader() {
    crash_at_every_failpoint(Operation::Reboot, LEADER);
}

#[test]
fn crash_during_full_reboot_on_another_node() {
    crash_at_every_failpoint(Operation::RebootFull, MachineNumber(2));
}

#[test]
fn crash_during_full_reboot_on_the_leader() {
    crash_at_every_failpoint(Operation::RebootFull, LEADER);
}

#[test]
fn crash_during_remove_on_another_node() {
    crash_at_every_failpoint(Operation::Remove, MachineNumber(2));
}

#[test]
fn crash_during_remove_on_the_leader() {
    crash_at_every_failpoint(Operation::Remove, LEADER);
}
