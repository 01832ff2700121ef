//! Tests that guest state transitions are logged and survive daemon restarts and leader changes.

use gantry_engine::state::ClusterState;
use gantry_model::ids::InstanceUuid;
use gantry_model::query::{Cell, Resource};
use gantry_model::transitions::TransitionCause;
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};

async fn query_status(cluster: &SimCluster) -> String {
    let client = cluster.client();
    let table = client.query(Resource::Instance, &["status"], &[]).await.expect("a table");
    match &table.rows[0][0] {
        Cell::Value(word) => word.as_str().expect("a word").to_owned(),
        other => panic!("no status: {other:?}"),
    }
}

fn last_transition_cause(state: &ClusterState, instance: InstanceUuid) -> Option<TransitionCause> {
    state.last_transition(instance).map(|last| last.cause)
}

// covers: S63 X51
#[test]
fn user_down_survives_restarts_of_the_node_and_the_leader() {
    simulate(async {
        let mut cluster = SimCluster::new(1, 2).await;
        let client = cluster.client();
        client.run_ok(ops::create("web1", MachineNumber(2))).await;
        let instance = client.find_instance_uuid("web1").await.expect("it exists");
        let has_cause = |expected| {
            move |state: &ClusterState| last_transition_cause(state, instance) == Some(expected)
        };
        cluster.wait_for_state("it runs", has_cause(TransitionCause::Started)).await;
        cluster.guests().user_shutdown(instance).await.expect("shuts down");
        cluster.wait_for_state("its user did it", has_cause(TransitionCause::UserDown)).await;
        assert_eq!(query_status(&cluster).await, "USER_down");
        let revision = cluster.state().guests[&instance].last.revision;

        for machine in [MachineNumber(2), MachineNumber(1)] {
            cluster.crash(machine);
            cluster.restart(machine).await;
            tokio::time::sleep(std::time::Duration::from_secs(30)).await;
            assert_eq!(query_status(&cluster).await, "USER_down", "after a crash of {machine:?}");
        }
        assert_eq!(cluster.state().guests[&instance].last.revision, revision);
        cluster.client().run_ok(ops::startup("web1")).await;
        cluster.wait_for_state("it runs again", has_cause(TransitionCause::Started)).await;
        assert_eq!(query_status(&cluster).await, "running");
        cluster.assert_invariants().await;
    });
}

#[test]
fn only_transitions_are_logged_and_a_crash_differs_from_a_stop() {
    simulate(async {
        let cluster = SimCluster::new(1, 1).await;
        let client = cluster.client();
        client.run_ok(ops::create("web1", MachineNumber(1))).await;
        let instance = client.find_instance_uuid("web1").await.expect("it exists");
        let has_cause = |expected| {
            move |state: &ClusterState| last_transition_cause(state, instance) == Some(expected)
        };
        cluster.wait_for_state("it runs", has_cause(TransitionCause::Started)).await;
        let before = cluster.state().revision;
        tokio::time::sleep(std::time::Duration::from_secs(120)).await;
        assert_eq!(cluster.state().revision, before, "samples are not written");
        cluster.guests().crash_guest(instance).await.expect("dies");
        cluster.wait_for_state("it died", has_cause(TransitionCause::Died)).await;
        client.run_ok(ops::startup("web1")).await;
        cluster.wait_for_state("it runs", has_cause(TransitionCause::Started)).await;
        client.run_ok(ops::shutdown("web1")).await;
        cluster.wait_for_state("it was stopped", has_cause(TransitionCause::Stopped)).await;
        cluster.assert_invariants().await;
    });
}
