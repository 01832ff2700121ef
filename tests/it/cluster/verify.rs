//! Tests of cluster verification: each finding has a start time and a probable cause.

use std::time::Duration;

use gantry_model::opcodes::NodeSetParams;
use gantry_model::units::Millis;
use gantry_model::verify::{Code, Finding};
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};

const SECOND: MachineNumber = MachineNumber(2);
const THIRD: MachineNumber = MachineNumber(3);

/// `web1` runs on the second of three machines, and has its replicas on the third.
async fn with_web1() -> SimCluster {
    let cluster = SimCluster::new(1, 3).await;
    cluster.client().run_ok(ops::mirrored(ops::create("web1", SECOND), THIRD)).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    cluster
}

async fn query_findings(cluster: &SimCluster) -> Vec<Finding> {
    let verdict = cluster.client().query_health(None).await.expect("the master answers");
    verdict.parts.into_iter().flat_map(|part| part.findings).collect()
}

async fn require_finding(cluster: &SimCluster, code: Code) -> Finding {
    let reported = query_findings(cluster).await;
    reported
        .iter()
        .find(|finding| finding.problem.code == code)
        .unwrap_or_else(|| panic!("{reported:?}"))
        .clone()
}

// covers: S166
#[test]
fn jobs_that_succeed_never_cause_an_error() {
    simulate(async {
        let cluster = with_web1().await;
        let client = cluster.client();
        let jobs = async {
            client.run_ok(ops::migrate("web1")).await;
            client.run_ok(ops::failover("web1")).await;
            client.run_ok(ops::grow("web1")).await;
            client.run_ok(ops::shutdown("web1")).await;
            client.run_ok(ops::startup("web1")).await;
            client.run_ok(ops::create("web2", THIRD)).await;
            client.run_ok(ops::remove("web1")).await;
        };
        let poll_findings = async {
            loop {
                let reported = query_findings(&cluster).await;
                assert!(reported.iter().all(|finding| !finding.problem.is_error), "{reported:?}");
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::select! { biased; () = jobs => {}, () = poll_findings => {} }
    });
}

#[test]
fn a_finding_is_dated_in_the_background_and_cleared_by_its_repair() {
    simulate(async {
        let cluster = with_web1().await;
        let client = cluster.client();
        client.pause_watcher(Some(Millis(3_600_000))).await.expect("pauses");
        let instance = client.find_instance_uuid("web1").await.expect("it exists");
        cluster.guests().crash_guest(instance).await.expect("dies");
        tokio::time::sleep(Duration::from_secs(600)).await;
        let now = client.query_health(None).await.expect("the master answers").now;
        let since = require_finding(&cluster, Code::InstanceDown).await.since.expect("it is dated");
        assert!(now.seconds() - since.seconds() >= 580, "{since:?} {now:?}");
        client.run_ok(ops::startup("web1")).await;
        assert_eq!(query_findings(&cluster).await, []);
    });
}

// covers: S9 V29
#[test]
fn a_dead_node_is_reported_and_then_the_job_that_took_it_offline() {
    simulate(async {
        let mut cluster = with_web1().await;
        cluster.crash(THIRD);
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(
            require_finding(&cluster, Code::NodeRpc).await.object,
            cluster.name(THIRD).as_str()
        );
        let offline = NodeSetParams { offline: Some(true), force: true, ..ops::modify_node(THIRD) };
        cluster.client().run_ok(offline).await;
        let cause = require_finding(&cluster, Code::InstanceBadNode).await.cause;
        assert!(cause.as_ref().is_some_and(|cause| cause.contains("NODE_SET_PARAMS")), "{cause:?}");
    });
}

// covers: V25
#[test]
fn two_nodes_that_only_the_master_reaches_are_reported_until_they_reach_each_other() {
    simulate(async {
        let cluster = with_web1().await;
        cluster.partition(SECOND, THIRD);
        tokio::time::sleep(Duration::from_secs(400)).await;
        let unreachable_nodes = |reported: Vec<Finding>| {
            let network_findings =
                reported.into_iter().filter(|finding| finding.problem.code == Code::NodeNet);
            Vec::from_iter(network_findings.map(|finding| finding.object))
        };
        let both = [SECOND, THIRD].map(|machine| cluster.name(machine).to_string());
        assert_eq!(unreachable_nodes(query_findings(&cluster).await), both);
        cluster.heal(SECOND, THIRD);
        assert_eq!(unreachable_nodes(query_findings(&cluster).await), [""; 0]);
    });
}

#[test]
fn a_neighbor_that_answers_late_is_not_reported() {
    simulate(async {
        let cluster = with_web1().await;
        let client = cluster.client();
        cluster.partition(SECOND, THIRD);
        let job = client.submit_one(ops::verify_live()).await;
        tokio::time::sleep(Duration::from_secs(7)).await;
        cluster.heal(SECOND, THIRD);
        let log = client.wait(job).await.expect_success().log;
        assert!(log.iter().all(|line| !line.text.contains("ENODENET")), "{log:?}");
    });
}

// covers: V21 X134
#[test]
fn a_failing_verify_hook_is_an_error() {
    simulate(async {
        let cluster = with_web1().await;
        let op = ops::verify_live();
        let verify_log = async || {
            let log = cluster.client().run_ok(op.clone()).await.log;
            log.into_iter().map(|line| line.text).collect::<Vec<_>>().join("\n")
        };
        assert!(!verify_log().await.contains("ERROR"));
        cluster.scripts(SECOND).put("cluster-verify-post.d", "10-raid", Some("a disk has failed"));
        assert!(
            verify_log()
                .await
                .contains(&format!("ERROR:ENODEHOOKS:node:{}:", cluster.name(SECOND)))
        );
    });
}
