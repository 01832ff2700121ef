//! Tests of CA rotation and of the cluster key in a simulated cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use gantry_engine::state::{Applied, Command};
use gantry_model::config::Node;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::KeyGeneration;
use gantry_model::messages::{ClusterKeyFetch, ClusterKeyReply, QueryTrust, cluster_path};
use gantry_model::names::NodeName;
use gantry_model::opcodes::ClusterRenewCrypto;
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimClient, SimCluster};
use gantry_wire::Role;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

fn rotate() -> ClusterRenewCrypto {
    ClusterRenewCrypto { cluster_certificate: true, ..ClusterRenewCrypto::default() }
}

async fn fetch_cluster_key(client: &SimClient) -> Result<ClusterKeyReply, Fault> {
    let reply = client.ask(&cluster_path(), &ClusterKeyFetch {}, REQUEST_TIMEOUT).await;
    reply.unwrap_or_else(|error| Err(Fault::from_ask(error.ask_error().expect("an answer"))))
}

// covers: O16 K14
#[test]
fn a_rotation_continues_without_a_down_node_and_completes_when_it_returns() {
    simulate(async {
        let mut cluster = SimCluster::new(11, 3).await;
        let old = cluster.state().trust.bundle();
        let down = MachineNumber(3);
        cluster.crash(down);
        cluster.client().run_ok(rotate()).await;
        let trust = cluster.state().trust.clone();
        let retiring = trust.retiring.clone().expect("one node is off");
        assert_eq!(retiring.pending, BTreeSet::from([cluster.node(down)]));
        assert_eq!(retiring.authority.certificate, old);
        assert_ne!(trust.bundle(), old);
        assert_eq!(cluster.trusted_cas(MachineNumber(2)), trust.bundle());

        cluster.restart(down).await;
        let master = cluster.system(down).actor_ref::<QueryTrust>(cluster_path());
        let view = master
            .ask(QueryTrust {}, REQUEST_TIMEOUT)
            .await
            .expect("answered")
            .expect("not refused");
        assert_eq!(view.bundle, trust.bundle());
        cluster
            .wait_for_state("the old CA is retired", |state| state.trust.retiring.is_none())
            .await;
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_rotation_survives_a_crash_of_the_leader_in_the_middle() {
    simulate(async {
        let mut cluster = SimCluster::new(12, 3).await;
        let old = cluster.state().trust.bundle();
        let job = cluster.client().submit_one(rotate()).await;
        cluster.wait_for_state("both CAs are trusted", |state| state.trust.other.is_some()).await;
        cluster.restart(MachineNumber(1)).await;
        let has_ended = |state: &gantry_engine::state::ClusterState| {
            state.jobs.get(&job).is_some_and(|job| job.status().is_final())
        };
        cluster.wait_for_state("the job has ended", has_ended).await;
        let trust = cluster.state().trust.clone();
        assert_ne!(trust.bundle(), old);
        assert!(trust.other.is_none() && trust.retiring.is_none(), "{trust:?}");
        cluster.assert_invariants().await;
    });
}

#[test]
fn only_current_master_candidates_get_the_cluster_key() {
    simulate(async {
        let cluster = SimCluster::new(13, 2).await;
        let client = cluster.client_as(Role::Candidate, MachineNumber(1));
        let refused =
            fetch_cluster_key(&client).await.expect_err("the client is not a node of the cluster");
        assert_eq!(refused.code, FaultCode::Forbidden);

        // As a master candidate, the client gets the key directly from the leader.
        let mut member: Node =
            cluster.state().nodes.values().next().expect("a node").as_ref().clone();
        member.uuid = client.id().into();
        member.name = NodeName::new("candidate2").expect("valid");
        member.master_candidate = true;
        let command = |deltas| Command::Config { term: cluster.state().term, deltas };
        let add = command(vec![ConfigDelta::NodeAdd(Box::new(member.clone()))]);
        let added = cluster.store().propose(add, REQUEST_TIMEOUT).await.expect("committed");
        assert_eq!(added.applied, Applied::Done);
        let reply = fetch_cluster_key(&client).await.expect("it is a full candidate");
        assert_eq!(reply.generation, KeyGeneration(1));
        assert_eq!(reply.key.len(), 32);

        // After a demotion it is refused, although its certificate still has the candidate role.
        let remove = command(vec![ConfigDelta::NodeRemove { node: member.uuid }]);
        cluster.store().propose(remove, REQUEST_TIMEOUT).await.expect("committed");
        member.master_candidate = false;
        let add = command(vec![ConfigDelta::NodeAdd(Box::new(member))]);
        cluster.store().propose(add, REQUEST_TIMEOUT).await.expect("committed");
        let refused = fetch_cluster_key(&client).await.expect_err("not a candidate any more");
        assert_eq!(refused.code, FaultCode::Forbidden);
    });
}

#[test]
fn a_new_ca_is_never_sealed_with_the_old_cluster_key() {
    simulate(async {
        let cluster = SimCluster::new(14, 2).await;
        let old = cluster.state().trust.key_generation;
        let job = cluster.client().submit_one(rotate()).await;
        cluster.wait_for_state("there is a new CA", |state| state.trust.other.is_some()).await;
        assert!(cluster.state().secrets.values().all(|secret| secret.generation > old));
        cluster.client().wait(job).await.expect_success();
    });
}

#[test]
fn a_dry_run_keeps_the_cluster_key() {
    simulate(async {
        let cluster = SimCluster::new(15, 2).await;
        let old = cluster.state().trust.key_generation;
        let mut request = gantry_model::opcodes::OpRequest::from(rotate());
        request.common.dry_run = true;
        cluster.client().run_ok(request).await;
        assert_eq!(cluster.state().trust.key_generation, old);
    });
}
