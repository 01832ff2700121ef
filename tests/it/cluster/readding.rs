//! Tests of re-adding a node that has lost its disks.

use gantry_engine::state::ClusterState;
use gantry_model::config::{NodeChange, NodeRole};
use gantry_model::errors::FaultCode;
use gantry_model::ids::JobId;
use gantry_model::messages::TokenIssue;
use gantry_model::opcodes::{JobStatus, NodeSetParams};
use gantry_model::units::Millis;
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};

const FIRST: MachineNumber = MachineNumber(1);
const SECOND: MachineNumber = MachineNumber(2);
const THIRD: MachineNumber = MachineNumber(3);
const FOURTH: MachineNumber = MachineNumber(4);

fn role(cluster: &SimCluster, machine: MachineNumber) -> NodeRole {
    cluster.state().nodes[&cluster.node(machine)].role()
}

// covers: C106 S139 P32
#[test]
fn a_readded_voter_votes_only_after_it_has_received_the_log() {
    simulate(async {
        let mut cluster = SimCluster::with_pool(71, 3, 3).await;
        cluster.wait_for_raft_members(3, 0).await;
        cluster.client().run_ok(ops::create("web1", THIRD)).await;
        let serial = cluster.state().nodes[&cluster.node(THIRD)].serial;
        let joined = cluster.readd(THIRD).await;
        assert!(joined.is_raft_member && joined.node == cluster.node(THIRD));
        // The node is not a Raft member yet, so nobody asks it for a vote.
        let members = cluster.store().members();
        let contains_third =
            |voters: &std::collections::BTreeSet<_>| voters.contains(&cluster.node(THIRD));
        assert!(
            !members.voters.iter().any(contains_third) && !members.learners.contains(&joined.node)
        );
        cluster.restart(THIRD).await;
        cluster.wait_for_raft_members(3, 0).await;
        assert!(cluster.state().nodes[&cluster.node(THIRD)].serial > serial);
        // Its vote counts again: there is still a majority while another voter is down.
        cluster.crash(SECOND);
        cluster.client().run_ok(ops::create("web2", THIRD)).await;
        cluster.restart(SECOND).await;
        cluster.assert_invariants().await;
    });
}

// covers: C106 S139
#[test]
fn a_readded_node_is_online_and_keeps_its_instances() {
    simulate(async {
        let mut cluster = SimCluster::with_pool(72, 4, 1).await;
        let client = cluster.client();
        client.run_ok(ops::create("web1", FOURTH)).await;
        cluster.crash(FOURTH);
        let offline = NodeSetParams { offline: Some(true), ..ops::modify_node(FOURTH) };
        client.run_ok(offline).await;
        assert_eq!(role(&cluster, FOURTH), NodeRole::Offline);
        let joined = cluster.readd(FOURTH).await;
        assert_eq!((joined.is_raft_member, role(&cluster, FOURTH)), (false, NodeRole::Regular));
        cluster.restart(FOURTH).await;
        let state = cluster.state();
        let instance = state.find_instance("web1").expect("it is still there");
        assert_eq!(instance.primary, cluster.node(FOURTH));
        client.run_ok(ops::shutdown("web1")).await;
        cluster.assert_invariants().await;
    });
}

// covers: C106
#[test]
fn readd_rejects_the_master_unknown_nodes_and_invalid_changes() {
    simulate(async {
        let mut cluster = SimCluster::with_pool(73, 2, 1).await;
        let n_tokens = cluster.state().tokens.len();
        let readd_error = async |machine, change: NodeChange| {
            let mut request = TokenIssue::new(ops::node_name(machine), Millis(60_000));
            request.readd = Some(Box::new(change));
            let error = cluster.client().issue_token(&request).await.expect_err("refused");
            error.fault().expect("an answer").clone()
        };
        let master = readd_error(FIRST, NodeChange::default()).await;
        assert_eq!(master.message, "Cannot readd the master node");
        let unknown = readd_error(THIRD, NodeChange::default()).await;
        assert_eq!(unknown.code, FaultCode::UnknownEntity);
        cluster.client().run_ok(ops::create("web1", SECOND)).await;
        let incapable = NodeChange { vm_capable: Some(false), ..NodeChange::default() };
        let in_use = readd_error(SECOND, incapable).await;
        assert!(in_use.message.contains("already holds instances"), "{}", in_use.message);
        assert_eq!(cluster.state().tokens.len(), n_tokens);
        cluster.restart(SECOND).await;
        cluster.assert_invariants().await;
    });
}

// covers: C106
#[test]
fn a_state_directory_cannot_be_used_to_join_as_another_node() {
    simulate(async {
        let cluster = SimCluster::with_pool(74, 2, 1).await;
        let token = async |machine, readd| {
            let mut request = TokenIssue::new(ops::node_name(machine), Millis(60_000));
            request.readd = readd;
            cluster.client().issue_token(&request).await.expect("a token").token
        };
        let add_token = token(THIRD, None).await;
        let readd_token = token(SECOND, Some(Box::default())).await;
        let first = cluster.node(FIRST);
        let second = cluster.node(SECOND);
        for (token, stored_node) in [(&add_token, second), (&readd_token, first)] {
            let mut request = cluster.join_request(token, 7);
            let cluster_uuid = cluster.state().cluster.as_ref().expect("there is one").uuid;
            request.existing_identity = Some((cluster_uuid, stored_node));
            let fault = cluster.join(request).await.expect_err("refused");
            assert_eq!(fault.code, FaultCode::Forbidden, "{fault:?}");
        }
        assert_eq!(cluster.state().nodes.len(), 2);
        cluster.assert_invariants().await;
    });
}

/// Submits a job and crashes the third node while the job runs there.
async fn crash_during_job(cluster: &mut SimCluster) -> JobId {
    let job = cluster.client().submit_one(ops::delay_on(THIRD, 3_000)).await;
    let holds_locks = |state: &ClusterState| state.locks.contains_key(&job);
    cluster.wait_for_state("the node works on it", holds_locks).await;
    cluster.crash(THIRD);
    job
}

#[test]
fn a_node_that_crashed_during_a_job_can_be_marked_offline() {
    simulate(async {
        let mut cluster = SimCluster::with_pool(74, 3, 1).await;
        let job = crash_during_job(&mut cluster).await;
        let client = cluster.client();
        client.run_ok(NodeSetParams { offline: Some(true), ..ops::modify_node(THIRD) }).await;
        assert_eq!(client.wait(job).await.status, JobStatus::Error);
        client.run_ok(ops::create("web1", SECOND)).await;
    });
}

#[test]
fn a_node_that_crashed_during_a_job_can_be_readded() {
    simulate(async {
        let mut cluster = SimCluster::with_pool(75, 3, 1).await;
        let job = crash_during_job(&mut cluster).await;
        cluster.readd(THIRD).await;
        cluster.restart(THIRD).await;
        let client = cluster.client();
        assert_eq!(client.wait(job).await.status, JobStatus::Error);
        client.run_ok(ops::create("web1", THIRD)).await;
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_join_behind_a_long_job_times_out_and_blocks_no_other_job() {
    simulate(async {
        let cluster = SimCluster::with_pool(76, 2, 1).await;
        let client = cluster.client();
        let long = client.submit_one(ops::delay_on(SECOND, 600_000)).await;
        cluster.wait_for_state("it works", |state| state.locks.contains_key(&long)).await;
        let request = TokenIssue::new(ops::node_name(THIRD), Millis(3_600_000));
        let token = client.issue_token(&request).await.expect("a token").token;
        let fault = cluster.join(cluster.join_request(&token, 7)).await.expect_err("it waits");
        assert_eq!(fault.code, FaultCode::TempInsufficientResources, "{fault:?}");
        client.run_ok(ops::delay(1)).await;
        client.wait(long).await.expect_success();
        cluster.join(cluster.join_request(&token, 8)).await.expect("the token is good still");
    });
}
