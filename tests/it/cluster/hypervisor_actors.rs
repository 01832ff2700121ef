//! Tests of a cluster in which a hypervisor hangs or panics, or its actor fails.

use std::time::Duration;

use gantry_hv::fake::FakeOutage;
use gantry_model::messages::hypervisor_path;
use gantry_model::params::HypervisorKind;
use gantry_model::verify::Code;
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};
use tokio::time::Instant;

const FIRST: MachineNumber = MachineNumber(1);
const SECOND: MachineNumber = MachineNumber(2);

/// The name of the second machine in the fake hypervisor's store.
const SECOND_IN_STORE: &str = "node2_example";

/// Several times the delay after which the watcher restarts an instance that is down.
const OUTAGE_DURATION: Duration = Duration::from_secs(300);

/// How long each effect of the hypervisor takes, so that an actor can fail during one.
const EFFECT_LATENCY: Duration = Duration::from_secs(2);

/// Creates `web1` on the second node, with its secondary on the first.
async fn with_web1() -> SimCluster {
    let cluster = SimCluster::new(1, 2).await;
    cluster.client().run_ok(ops::mirrored(ops::create("web1", SECOND), FIRST)).await;
    cluster
}

async fn guest_nodes(cluster: &SimCluster) -> Vec<String> {
    let guests = cluster.guests().list_guests().await.expect("a store in memory");
    guests.into_iter().map(|guest| guest.node).collect()
}

/// The texts of `verify`'s findings about hypervisors.
async fn query_hypervisor_findings(cluster: &SimCluster) -> Vec<String> {
    let verdict = cluster.client().query_health(None).await.expect("the master answers");
    let findings = verdict.parts.into_iter().flat_map(|part| part.findings);
    let problems = findings.map(|finding| finding.problem);
    problems.filter(|problem| problem.code == Code::NodeHv).map(|problem| problem.text).collect()
}

#[test]
fn verify_names_a_hypervisor_that_hangs_or_panics_until_it_recovers() {
    for outage in [FakeOutage::Hang, FakeOutage::Panic] {
        simulate(async move {
            let cluster = with_web1().await;
            cluster.guests().set_outage(SECOND_IN_STORE, Some(outage));
            let deadline = Instant::now() + OUTAGE_DURATION * 2;
            let names_it = |text: &String| text.contains("hypervisor fake");
            while !query_hypervisor_findings(&cluster).await.iter().any(names_it) {
                assert!(Instant::now() < deadline, "never named: {outage:?}");
                tokio::time::sleep(Duration::from_secs(10)).await;
            }
            cluster.guests().set_outage(SECOND_IN_STORE, None);
            let deadline = Instant::now() + OUTAGE_DURATION;
            while !query_hypervisor_findings(&cluster).await.is_empty() {
                assert!(Instant::now() < deadline, "never cleared: {outage:?}");
                tokio::time::sleep(Duration::from_secs(10)).await;
            }
        });
    }
}

#[test]
fn the_watcher_starts_nothing_while_a_hypervisor_hangs_or_panics() {
    for outage in [FakeOutage::Hang, FakeOutage::Panic] {
        simulate(async move {
            let cluster = with_web1().await;
            let last_job = cluster.state().last_job;
            cluster.guests().set_outage(SECOND_IN_STORE, Some(outage));
            tokio::time::sleep(OUTAGE_DURATION).await;
            assert_eq!(cluster.state().last_job, last_job, "{outage:?}");
            cluster.guests().set_outage(SECOND_IN_STORE, None);
            cluster.assert_invariants().await;
        });
    }
}

#[test]
fn a_migration_survives_a_restart_of_either_hypervisor_actor() {
    for victim in [FIRST, SECOND] {
        simulate(async move {
            let cluster = with_web1().await;
            let client = cluster.client();
            cluster.guests().injector().set_latency(EFFECT_LATENCY);
            let killing = async {
                while guest_nodes(&cluster).await.len() < 2 {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                // The target has accepted the guest, so the transfer is the next effect.
                tokio::time::sleep(EFFECT_LATENCY / 4).await;
                let path = hypervisor_path(cluster.node(victim), HypervisorKind::Fake);
                assert!(cluster.kill_actor(victim, &path));
            };
            tokio::join!(client.run_ok(ops::migrate("web1")), killing);
            assert_eq!(guest_nodes(&cluster).await, ["node1_example"]);
            cluster.assert_invariants().await;
        });
    }
}
