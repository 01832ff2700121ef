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
fn a_voter_that_has_lost_its_disks_votes_again_only_with_the_log() {
    simulate(async {
        let mut cluster = SimCluster::with_pool(71, 3, 3).await;
        cluster.until_holders(3, 0).await;
        cluster.client().done(ops::create("web1", THIRD)).await;
        let serial = cluster.state().nodes[&cluster.node(THIRD)].serial;
        let joined = cluster.readd(THIRD).await;
        assert!(joined.hold_log && joined.node == cluster.node(THIRD));
        // The node is not a Raft member yet, so nobody asks it for a vote.
        let members = cluster.store().members();
        let has = |voters: &std::collections::BTreeSet<_>| voters.contains(&cluster.node(THIRD));
        assert!(!members.voters.iter().any(has) && !members.learners.contains(&joined.node));
        cluster.restart(THIRD).await;
        cluster.until_holders(3, 0).await;
        assert!(cluster.state().nodes[&cluster.node(THIRD)].serial > serial);
        // Its vote counts again: there is still a majority while another voter is down.
        cluster.crash(SECOND);
        cluster.client().done(ops::create("web2", THIRD)).await;
        cluster.restart(SECOND).await;
        cluster.assert_all_well().await;
    });
}

// covers: C106 S139
#[test]
fn a_node_that_comes_again_is_in_use_and_keeps_what_it_had() {
    simulate(async {
        let mut cluster = SimCluster::with_pool(72, 4, 1).await;
        let client = cluster.client();
        client.done(ops::create("web1", FOURTH)).await;
        cluster.crash(FOURTH);
        let offline = NodeSetParams { offline: Some(true), ..ops::modify_node(FOURTH) };
        client.done(offline).await;
        assert_eq!(role(&cluster, FOURTH), NodeRole::Offline);
        let joined = cluster.readd(FOURTH).await;
        assert_eq!((joined.hold_log, role(&cluster, FOURTH)), (false, NodeRole::Regular));
        cluster.restart(FOURTH).await;
        let state = cluster.state();
        let instance = state.find_instance("web1").expect("it is still there");
        assert_eq!(instance.primary, cluster.node(FOURTH));
        client.done(ops::shutdown("web1")).await;
        cluster.assert_all_well().await;
    });
}

// covers: C106
#[test]
fn only_a_node_that_is_there_and_not_the_master_comes_again() {
    simulate(async {
        let mut cluster = SimCluster::with_pool(73, 2, 1).await;
        let n_tokens = cluster.state().tokens.len();
        let refusal = async |machine, change: NodeChange| {
            let mut wanted = TokenIssue::new(ops::node_name(machine), Millis(60_000));
            wanted.readd = Some(Box::new(change));
            let refused = cluster.client().issue_token(&wanted).await.expect_err("refused");
            refused.fault().expect("an answer").clone()
        };
        let master = refusal(FIRST, NodeChange::default()).await;
        assert_eq!(master.message, "Cannot readd the master node");
        let unknown = refusal(THIRD, NodeChange::default()).await;
        assert_eq!(unknown.code, FaultCode::UnknownEntity);
        cluster.client().done(ops::create("web1", SECOND)).await;
        let incapable = NodeChange { vm_capable: Some(false), ..NodeChange::default() };
        let in_use = refusal(SECOND, incapable).await;
        assert!(in_use.message.contains("already holds instances"), "{}", in_use.message);
        assert_eq!(cluster.state().tokens.len(), n_tokens);
        cluster.restart(SECOND).await;
        cluster.assert_all_well().await;
    });
}

// covers: C106
#[test]
fn a_directory_with_the_state_of_a_node_is_for_that_node_alone() {
    simulate(async {
        let cluster = SimCluster::with_pool(74, 2, 1).await;
        let token = async |machine, readd| {
            let mut wanted = TokenIssue::new(ops::node_name(machine), Millis(60_000));
            wanted.readd = readd;
            cluster.client().issue_token(&wanted).await.expect("a token").token
        };
        let new = token(THIRD, None).await;
        let again = token(SECOND, Some(Box::default())).await;
        let first = cluster.node(FIRST);
        let second = cluster.node(SECOND);
        for (token, kept) in [(&new, second), (&again, first)] {
            let mut request = cluster.join_request(token, 7);
            let ours = cluster.state().cluster.as_ref().expect("there is one").uuid;
            request.keeps = Some((ours, kept));
            let fault = cluster.join(request).await.expect_err("refused");
            assert_eq!(fault.code, FaultCode::Forbidden, "{fault:?}");
        }
        assert_eq!(cluster.state().nodes.len(), 2);
        cluster.assert_all_well().await;
    });
}

/// Submits a job and crashes the third node while the job runs there.
async fn with_orphan(cluster: &mut SimCluster) -> JobId {
    let job = cluster.client().submit_one(ops::delay_on(THIRD, 3_000)).await;
    let acts = |state: &ClusterState| state.locks.contains_key(&job);
    cluster.wait_for_state("the node works on it", acts).await;
    cluster.crash(THIRD);
    job
}

#[test]
fn a_node_that_died_at_work_can_be_marked_offline() {
    simulate(async {
        let mut cluster = SimCluster::with_pool(74, 3, 1).await;
        let job = with_orphan(&mut cluster).await;
        let client = cluster.client();
        client.done(NodeSetParams { offline: Some(true), ..ops::modify_node(THIRD) }).await;
        assert_eq!(client.wait(job).await.status, JobStatus::Error);
        client.done(ops::create("web1", SECOND)).await;
    });
}

#[test]
fn a_node_that_died_at_work_can_come_again() {
    simulate(async {
        let mut cluster = SimCluster::with_pool(75, 3, 1).await;
        let job = with_orphan(&mut cluster).await;
        cluster.readd(THIRD).await;
        cluster.restart(THIRD).await;
        let client = cluster.client();
        assert_eq!(client.wait(job).await.status, JobStatus::Error);
        client.done(ops::create("web1", THIRD)).await;
        cluster.assert_all_well().await;
    });
}

#[test]
fn a_join_that_waits_for_a_long_job_ends_and_keeps_nobody_waiting() {
    simulate(async {
        let cluster = SimCluster::with_pool(76, 2, 1).await;
        let client = cluster.client();
        let long = client.submit_one(ops::delay_on(SECOND, 600_000)).await;
        cluster.wait_for_state("it works", |state| state.locks.contains_key(&long)).await;
        let wanted = TokenIssue::new(ops::node_name(THIRD), Millis(3_600_000));
        let token = client.issue_token(&wanted).await.expect("a token").token;
        let refused = cluster.join(cluster.join_request(&token, 7)).await.expect_err("it waits");
        assert_eq!(refused.code, FaultCode::TempInsufficientResources, "{refused:?}");
        client.done(ops::delay(1)).await;
        client.wait(long).await.expect_success();
        cluster.join(cluster.join_request(&token, 8)).await.expect("the token is good still");
    });
}
