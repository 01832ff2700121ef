//! Tests of the watcher, which restarts instances that should be running but are not.

use std::time::Duration;

use gantry_model::units::Millis;
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};

const FIRST: MachineNumber = MachineNumber(1);
const SECOND: MachineNumber = MachineNumber(2);

/// A wait that exceeds the watcher's delay before it restarts an instance for the second time.
const LONGER_THAN_RESTART_DELAY: Duration = Duration::from_secs(120);

async fn with_web1(seed: u64, machine: MachineNumber) -> SimCluster {
    let cluster = SimCluster::new(seed, 2).await;
    cluster.client().run_ok(ops::create("web1", machine)).await;
    cluster
}

async fn is_guest_running(cluster: &SimCluster) -> bool {
    !cluster.guests().list_guests().await.expect("a store in memory").is_empty()
}

async fn wait_until_guest_runs(cluster: &SimCluster) {
    while !is_guest_running(cluster).await {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

// covers: S62 S176 V64
#[test]
fn a_guest_that_dies_is_started_again() {
    simulate(async {
        let cluster = with_web1(1, SECOND).await;
        let instance = cluster.client().find_instance_uuid("web1").await.expect("it exists");
        cluster.guests().crash_guest(instance).await.expect("dies");
        wait_until_guest_runs(&cluster).await;
        let state = cluster.state();
        let job = state.jobs.values().next_back().expect("there are some");
        assert_eq!(job.ops[0].input.common.reason[0].source, "gnt:watcher");
        cluster.assert_invariants().await;
    });
}

#[test]
fn guests_restart_after_a_cluster_wide_power_failure() {
    simulate(async {
        let mut cluster = with_web1(2, FIRST).await;
        for machine in [FIRST, SECOND] {
            cluster.crash(machine);
            let name = format!("node{}_example", machine.0);
            cluster.guests().cut_power(&name).await.expect("a store in memory");
        }
        for machine in [FIRST, SECOND] {
            cluster.restart(machine).await;
        }
        wait_until_guest_runs(&cluster).await;
        cluster.assert_invariants().await;
    });
}

// covers: S175 S178
#[test]
fn a_paused_watcher_starts_nothing_and_stopped_instances_stay_down() {
    simulate(async {
        let cluster = with_web1(3, SECOND).await;
        let client = cluster.client();
        let instance = client.find_instance_uuid("web1").await.expect("it exists");
        let until = client.pause_watcher(Some(Millis(3_600_000))).await.expect("a pause");
        assert!(until.is_some());
        cluster.guests().crash_guest(instance).await.expect("dies");
        tokio::time::sleep(LONGER_THAN_RESTART_DELAY).await;
        assert!(!is_guest_running(&cluster).await);
        assert_eq!(client.pause_watcher(None).await.expect("no pause"), None);
        wait_until_guest_runs(&cluster).await;
        client.run_ok(ops::shutdown("web1")).await;
        tokio::time::sleep(LONGER_THAN_RESTART_DELAY).await;
        assert!(!is_guest_running(&cluster).await);
    });
}
