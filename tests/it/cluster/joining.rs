//! Tests of valid and invalid join tokens.

use std::collections::BTreeSet;
use std::time::Duration;

use gantry_engine::state::ClusterState;
use gantry_link::identity::{Door, Fingerprint, JoinToken};
use gantry_model::errors::FaultCode;
use gantry_model::ids::NodeUuid;
use gantry_model::messages::{Join, TokenIssue};
use gantry_model::reasons::Reason;
use gantry_model::units::Millis;
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};

const NEWCOMER: MachineNumber = MachineNumber(3);

/// How often an unauthenticated peer repeats its request. None of them may create a job, because
/// that job would lock the whole cluster.
const REPEATED: usize = 20;

async fn token(cluster: &SimCluster, valid_ms: u64) -> String {
    let wanted = TokenIssue::new(ops::node_name(NEWCOMER), Millis(valid_ms));
    let issued = cluster.client().issue_token(&wanted).await;
    issued.expect("a token").token
}

async fn assert_refused(cluster: &SimCluster, request: Join, words: &str) {
    let before = cluster.state();
    for _ in 0..REPEATED {
        let fault = cluster.join(request.clone()).await.expect_err("refused");
        assert_eq!(fault.code, FaultCode::Forbidden, "{fault:?}");
        assert!(fault.one_line().contains(words), "{}", fault.one_line());
    }
    let now = cluster.state();
    assert_eq!((now.nodes.len(), now.jobs.len()), (before.nodes.len(), before.jobs.len()));
    cluster.assert_all_well().await;
}

#[test]
fn an_expired_token_is_refused() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let request = cluster.join_request(&token(&cluster, 1_000).await, 3);
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_refused(&cluster, request, "expired").await;
    });
}

#[test]
fn a_token_that_was_used_is_refused_to_another_key() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let token = token(&cluster, 60_000).await;
        cluster.join(cluster.join_request(&token, 3)).await.expect("joins");
        assert_refused(&cluster, cluster.join_request(&token, 4), "already been used").await;
    });
}

#[test]
fn a_token_of_another_cluster_is_refused() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let _own = token(&cluster, 60_000).await;
        let addr = "10.0.0.9:1811".parse().expect("an address");
        let door = Door { node: cluster.node(MachineNumber(1)).into(), addr };
        let foreign =
            JoinToken::new(Fingerprint::of(b"another"), [7; 32], vec![door]).expect("valid");
        assert_refused(&cluster, cluster.join_request(&foreign.to_string(), 3), "not known").await;
    });
}

// covers: C106 S232
#[test]
fn a_node_is_as_it_was_added_and_one_without_vm_capable_takes_no_instance() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let mut wanted = TokenIssue::new(ops::node_name(NEWCOMER), Millis(60_000));
        wanted.terms.vm_capable = false;
        wanted.terms.ndparams.ssh_port = Some(2222);
        wanted.priority = -10;
        wanted.reason =
            vec![Reason { source: "gnt:user".into(), text: "more room".into(), at_ns: 7 }];
        let token = cluster.client().issue_token(&wanted).await.expect("a token").token;
        cluster.join(cluster.join_request(&token, 3)).await.expect("joins");
        let state = cluster.state();
        let node = state.node_by_name(&ops::node_name(NEWCOMER)).expect("a member");
        assert!(!node.vm_capable && node.master_capable);
        assert_eq!(node.ndparams.ssh_port, Some(2222));
        let job = state.jobs.values().next_back().expect("the job that added it");
        let asked = &job.ops[0].input;
        let fields = asked.input_fields();
        assert_eq!((&fields["OP_ID"], &fields["priority"]), (&"OP_NODE_ADD".into(), &(-10).into()));
        let terms = &fields["terms"];
        assert_eq!(
            (&terms["vm_capable"], &terms["ndparams"]["ssh_port"]),
            (&false.into(), &2222.into())
        );
        assert_eq!(asked.common.reason, wanted.reason);
        let end = cluster.client().submit_and_wait(ops::create("web1", NEWCOMER)).await;
        let fault = end.fault.expect("refused");
        assert!(fault.prerequisite);
        let name = ops::node_name(NEWCOMER);
        assert_eq!(fault.message, format!("Cannot use non-vm_capable primary node '{name}'"));
        cluster.assert_all_well().await;
    });
}

// covers: C106
#[test]
fn a_token_for_a_node_that_cannot_be_is_refused_at_once() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let n_tokens = cluster.state().tokens.len();
        let mut wanted = TokenIssue::new(ops::node_name(NEWCOMER), Millis(60_000));
        wanted.terms.ndparams.exclusive_storage = Some(true);
        let refused = cluster
            .client()
            .issue_token(&wanted)
            .await
            .expect_err("not a parameter of a single node");
        assert_eq!(refused.fault().expect("an answer").code, FaultCode::WrongInput);
        assert_eq!(cluster.state().tokens.len(), n_tokens);
    });
}

#[test]
fn a_newer_token_for_the_same_name_replaces_the_older() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let older = cluster.join_request(&token(&cluster, 60_000).await, 3);
        let newer = cluster.join_request(&token(&cluster, 60_000).await, 3);
        assert_refused(&cluster, older, "not known").await;
        cluster.join(newer).await.expect("joins");
    });
}

#[test]
fn the_same_request_again_gets_the_same_node_also_after_a_restart_of_the_leader() {
    simulate(async {
        let mut cluster = SimCluster::new(1, 2).await;
        let request = cluster.join_request(&token(&cluster, 600_000).await, 3);
        let first = cluster.join(request.clone()).await.expect("joins");
        let n_jobs = cluster.state().jobs.len();
        assert_eq!(cluster.join(request.clone()).await, Ok(first.clone()));
        assert_eq!(cluster.state().jobs.len(), n_jobs, "nothing was left to do");
        cluster.restart(MachineNumber(1)).await;
        assert_eq!(cluster.join(request).await, Ok(first.clone()));
        assert_eq!(first.node_name, ops::node_name(NEWCOMER));
        assert_eq!(cluster.state().nodes.len(), 3);
        cluster.assert_all_well().await;
    });
}

#[test]
fn a_token_has_one_job_at_a_time() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let token = token(&cluster, 600_000).await;
        let [first, other] = [3, 4].map(|key| cluster.join_request(&token, key));
        let busy = cluster.client().submit_one(ops::delay_on(MachineNumber(2), 20_000)).await;
        cluster.wait_for_state("it acts", |state| state.locks.contains_key(&busy)).await;
        let n_jobs = cluster.state().jobs.len();
        let late = async {
            let is_queued = |state: &ClusterState| state.jobs.len() > n_jobs;
            cluster.wait_for_state("the first one waits", is_queued).await;
            let refused = cluster.join(other.clone()).await.expect_err("the token is in use");
            (refused, cluster.join(first.clone()).await)
        };
        let (joined, (refused, again)) = tokio::join!(cluster.join(first.clone()), late);
        assert!(refused.retryable && refused.message.contains("is already adding node"));
        assert_eq!(joined.as_ref().expect("joins").node_name, ops::node_name(NEWCOMER));
        assert_eq!(again, joined);
        assert_eq!(cluster.state().jobs.len(), n_jobs + 1);
        assert_refused(&cluster, other, "already been used").await;
    });
}

#[test]
fn a_request_with_a_field_that_is_too_long_is_refused_by_the_name_of_the_field() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let good = cluster.join_request(&token(&cluster, 60_000).await, 3);
        let before = cluster.state();
        let long = "n".repeat(10_000);
        for (field, request) in [
            ("secret", Join { secret: vec![7; 33], ..good.clone() }),
            ("csr", Join { csr: vec![7; 10_000], ..good.clone() }),
            ("address", Join { address: format!("{long}:1811"), ..good.clone() }),
        ] {
            let fault = cluster.join(request).await.expect_err(field);
            assert_eq!(fault.code, FaultCode::WrongInput, "{fault:?}");
            assert!(fault.message.starts_with(&format!("{field} must have")), "{fault:?}");
        }
        assert_eq!(*cluster.state(), *before);
        cluster.join(good).await.expect("joins");
    });
}

/// Anyone who has the keys of a removed candidate could receive the token's secret.
#[test]
fn a_token_ends_with_a_master_candidate_that_it_names() {
    simulate(async {
        let mut cluster = SimCluster::with_pool(1, 4, 3).await;
        cluster.until_holders(3, 0).await;
        let newcomer = ops::node_name(MachineNumber(5));
        let wanted = TokenIssue::new(newcomer, Millis(600_000));
        let issued = cluster.client().issue_token(&wanted).await.expect("a token");
        let token: JoinToken = issued.token.parse().expect("a token");
        assert_eq!(token.doors[0].node, cluster.node(MachineNumber(1)).into(), "the master");
        let named: BTreeSet<NodeUuid> = token.doors.iter().map(|door| door.node.into()).collect();
        assert_eq!(named, [1, 2, 3].map(|machine| cluster.node(MachineNumber(machine))).into());
        let request = cluster.join_request(&issued.token, 5);
        cluster.client().done(ops::remove_node(MachineNumber(3))).await;
        assert_refused(&cluster, request, "no longer valid").await;
    });
}

#[test]
fn a_node_that_was_removed_while_it_was_off_leaves_when_it_is_back() {
    simulate(async {
        let mut cluster = SimCluster::new(1, 3).await;
        cluster.crash(NEWCOMER);
        cluster.client().done(ops::remove_node(NEWCOMER)).await;
        cluster.restart(NEWCOMER).await;
        cluster.wait_until("it leaves", |cluster| cluster.has_left(NEWCOMER)).await;
        cluster.assert_all_well().await;
    });
}

#[test]
fn a_node_that_is_removed_leaves() {
    simulate(async {
        let cluster = SimCluster::new(1, 3).await;
        assert!(!cluster.has_left(NEWCOMER));
        cluster.client().done(ops::remove_node(NEWCOMER)).await;
        cluster.wait_until("it leaves", |cluster| cluster.has_left(NEWCOMER)).await;
        assert_eq!(cluster.state().nodes.len(), 2);
        cluster.assert_all_well().await;
    });
}
