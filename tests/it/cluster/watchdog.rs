//! Tests failover without power control: when watchdogs reset machines, and when they must not.

use std::time::Duration;

use gantry_model::errors::FaultCode;
use gantry_model::fencing::AbsenceKind;
use gantry_model::lease::{WatchdogStatus, WatchdogTimeout};
use gantry_model::messages::{RenewLease, cluster_path};
use gantry_model::opcodes::{ClusterSetParams, OpRequest};
use gantry_model::verify::Code;
use gantry_runtime::simulate;
use gantry_storage::fake::FakeLink;
use gantry_tests::{MachineNumber, SimCluster, ops, simulate_guest_writes};
use tokio::time::{Instant, sleep};

const MASTER: MachineNumber = MachineNumber(1);
const VOTER: MachineNumber = MachineNumber(2);
const SECONDARY: MachineNumber = MachineNumber(3);
const REGULAR: MachineNumber = MachineNumber(4);

const ENABLE: [(&str, &str); 1] = [("watchdog", "yes")];

/// 1.25 times the sum of the default lease and watchdog timeout, in virtual time.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(75);

async fn three_voters(seed: u64) -> SimCluster {
    let mut cluster = SimCluster::with_pool(seed, 4, 3).await;
    cluster.wait_for_raft_members(3, 0).await;
    cluster
}

async fn with_guest_on(seed: u64, primary: MachineNumber) -> SimCluster {
    let cluster = three_voters(seed).await;
    cluster.client().run_ok(ops::mirrored(ops::create("web1", primary), SECONDARY)).await;
    cluster.enable_auto_failover(&ENABLE).await;
    cluster
}

async fn wait_for_guest_on(cluster: &SimCluster, machine: MachineNumber) {
    let deadline = Instant::now() + FAILOVER_TIMEOUT;
    while cluster.guest_machines().await != [machine] {
        assert!(Instant::now() < deadline, "it runs on {:?}", cluster.guest_machines().await);
        sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(cluster.guests().violations().await.expect("an in-memory fake"), [""; 0]);
}

/// Checks that the guest on the regular node is neither reset nor failed over.
async fn assert_guest_stays(cluster: &SimCluster) {
    sleep(FAILOVER_TIMEOUT).await;
    assert_eq!(cluster.watchdog(REGULAR).n_resets(), 0);
    assert_eq!(cluster.guest_machines().await, [REGULAR]);
}

async fn assert_refused(cluster: &SimCluster, op: impl Into<OpRequest>, reason: &str) {
    let fault = cluster.client().submit_and_wait(op).await.fault.expect("a refusal").one_line();
    assert!(fault.contains(reason), "{fault}");
}

async fn has_finding(cluster: &SimCluster, code: Code) -> bool {
    let report = cluster.client().query_health(None).await.expect("the master answers");
    report.parts.iter().flat_map(|part| &part.findings).any(|found| found.problem.code == code)
}

#[test]
fn the_mode_needs_three_voters() {
    simulate(async {
        let cluster = SimCluster::new(1, 3).await;
        assert_refused(&cluster, ops::set_node_parameters(&ENABLE), "three voting nodes").await;
    });
}

#[test]
fn the_mode_needs_a_watchdog_on_every_node() {
    simulate(async {
        let cluster = three_voters(2).await;
        cluster.watchdog(REGULAR).remove();
        let reason = "node4.example: there is no /dev/watchdog0";
        assert_refused(&cluster, ops::set_node_parameters(&ENABLE), reason).await;
    });
}

#[test]
fn a_partitioned_node_is_reset_before_its_guest_starts_elsewhere() {
    simulate(async {
        let cluster = with_guest_on(3, REGULAR).await;
        cluster.isolate(REGULAR);
        wait_for_guest_on(&cluster, SECONDARY).await;
        assert_eq!(cluster.watchdog(REGULAR).n_resets(), 1);
        assert!(has_finding(&cluster, Code::NodeFenced).await);
    });
}

#[test]
fn a_partitioned_master_cannot_renew_its_own_lease() {
    simulate(async {
        let cluster = with_guest_on(4, MASTER).await;
        cluster.isolate(MASTER);
        wait_for_guest_on(&cluster, SECONDARY).await;
    });
}

#[test]
fn a_change_of_the_master_resets_no_machine() {
    simulate(async {
        let mut cluster = with_guest_on(5, REGULAR).await;
        cluster.lose_power(MASTER, None).await;
        assert_guest_stays(&cluster).await;
    });
}

#[test]
fn a_daemon_that_returns_within_its_lease_keeps_its_guests() {
    simulate(async {
        let mut cluster = with_guest_on(6, REGULAR).await;
        cluster.crash(REGULAR);
        sleep(WatchdogTimeout::DEFAULT.duration() - Duration::from_secs(3)).await;
        cluster.restart(REGULAR).await;
        assert_guest_stays(&cluster).await;
    });
}

#[test]
fn a_node_renews_through_a_voter_if_only_the_master_is_unreachable() {
    simulate(async {
        let cluster = with_guest_on(7, REGULAR).await;
        cluster.partition(MASTER, REGULAR);
        assert_guest_stays(&cluster).await;
    });
}

/// From a round trip of 400 ms, no reply to a heartbeat is in time, but the master stays in office.
#[test]
fn voters_that_answer_late_reset_no_machine() {
    for (primary, latency_ms) in [(REGULAR, 250), (REGULAR, 600), (VOTER, 600), (MASTER, 600)] {
        simulate(async move {
            let cluster = with_guest_on(13, primary).await;
            for step_ms in (50..=latency_ms).step_by(50) {
                cluster.set_latency(Duration::from_millis(step_ms));
                sleep(Duration::from_secs(1)).await;
            }
            sleep(FAILOVER_TIMEOUT).await;
            assert_eq!(cluster.watchdog(primary).n_resets(), 0, "{primary:?}, {latency_ms} ms");
            assert_eq!(cluster.guest_machines().await, [primary]);
        });
    }
}

#[test]
fn a_daemon_that_is_stopped_releases_its_lease_first() {
    simulate(async {
        let mut cluster = with_guest_on(8, REGULAR).await;
        cluster.client().run_ok(ops::set_node_parameters(&[("reboot_timeout", "30")])).await;
        cluster.stop_announced(REGULAR, AbsenceKind::DaemonStop).await;
        assert_guest_stays(&cluster).await;
    });
}

#[test]
fn stopping_a_majority_of_the_voters_disarms_all_watchdogs_first() {
    simulate(async {
        let mut cluster = with_guest_on(9, REGULAR).await;
        cluster.stop_announced(VOTER, AbsenceKind::DaemonStop).await;
        cluster.stop_announced(MASTER, AbsenceKind::Shutdown).await;
        assert_guest_stays(&cluster).await;
    });
}

#[test]
fn turning_automatic_failover_off_disarms_the_watchdogs() {
    simulate(async {
        let cluster = with_guest_on(10, REGULAR).await;
        let disable = ClusterSetParams { auto_failover: Some(false), ..Default::default() };
        cluster.client().run_ok(disable).await;
        sleep(Duration::from_secs(3)).await;
        cluster.isolate(REGULAR);
        assert_guest_stays(&cluster).await;
    });
}

#[test]
fn a_machine_that_does_not_return_from_its_reboot_is_fenced() {
    simulate(async {
        let mut cluster = with_guest_on(11, REGULAR).await;
        cluster.client().run_ok(ops::set_node_parameters(&[("reboot_timeout", "90")])).await;
        cluster.stop_announced(REGULAR, AbsenceKind::Shutdown).await;
        sleep(Duration::from_secs(80)).await;
        assert_eq!(cluster.fencing_record(REGULAR).fenced, None);
        wait_for_guest_on(&cluster, SECONDARY).await;
    });
}

#[test]
fn a_node_that_boots_without_its_watchdog_is_no_longer_fenced_by_it() {
    simulate(async {
        let mut cluster = with_guest_on(12, REGULAR).await;
        cluster.lose_power(REGULAR, None).await;
        cluster.watchdog(REGULAR).remove();
        cluster.restart(REGULAR).await;
        wait_for_guest_on(&cluster, REGULAR).await;
        cluster.client().submit_and_wait(ops::verify_live()).await;
        assert!(has_finding(&cluster, Code::NodeWatchdog).await);
        cluster.isolate(REGULAR);
        assert_guest_stays(&cluster).await;
    });
}

#[test]
fn an_expired_lease_does_not_start_a_guest_on_a_stale_replica() {
    simulate(async {
        let mut cluster = with_guest_on(13, REGULAR).await;
        let disk = *cluster.state().replicas.keys().next().expect("web1 has a disk");
        cluster.disks().set_link(disk, FakeLink::Cut).await.expect("a store in memory");
        cluster.wait_for_state("it is stale", |state| state.replicas[&disk].stale.is_some()).await;
        simulate_guest_writes(cluster.guests(), cluster.disks()).await;
        cluster.lose_power(REGULAR, None).await;
        sleep(FAILOVER_TIMEOUT).await;
        assert!(cluster.fencing_record(REGULAR).fenced.is_some());
        assert_eq!(cluster.guest_machines().await, []);
    });
}

#[test]
fn a_regular_node_cannot_speak_for_the_watchdog_of_another() {
    simulate(async {
        let cluster = with_guest_on(14, VOTER).await;
        let request = RenewLease { node: cluster.node(VOTER), watchdog: WatchdogStatus::Broken };
        let master = cluster.system(REGULAR).actor_ref::<RenewLease>(cluster_path());
        let answer = master.ask(request, Duration::from_secs(5)).await.expect("an answer");
        assert_eq!(answer.expect_err("refused").code, FaultCode::Forbidden);
    });
}
