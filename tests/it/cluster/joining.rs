//! Tests of valid and invalid join tokens.

use std::collections::BTreeSet;
use std::time::Duration;

use gantry_engine::state::ClusterState;
use gantry_link::identity::{Fingerprint, JoinEndpoint, JoinToken};
use gantry_model::errors::FaultCode;
use gantry_model::ids::NodeUuid;
use gantry_model::messages::{Join, TokenIssue};
use gantry_model::reasons::Reason;
use gantry_model::units::Millis;
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};

const NEW_NODE: MachineNumber = MachineNumber(3);

/// How often an unauthenticated peer repeats its request. None of them may create a job, because
/// that job would lock the whole cluster.
const N_REPEATS: usize = 20;

async fn issue_token(cluster: &SimCluster, valid_ms: u64) -> String {
    let issue = TokenIssue::new(ops::node_name(NEW_NODE), Millis(valid_ms));
    let issued = cluster.client().issue_token(&issue).await;
    issued.expect("a token").token
}

async fn assert_refused(cluster: &SimCluster, request: Join, message: &str) {
    let before = cluster.state();
    for _ in 0..N_REPEATS {
        let fault = cluster.join(request.clone()).await.expect_err("refused");
        assert_eq!(fault.code, FaultCode::Forbidden, "{fault:?}");
        assert!(fault.one_line().contains(message), "{}", fault.one_line());
    }
    let now = cluster.state();
    assert_eq!((now.nodes.len(), now.jobs.len()), (before.nodes.len(), before.jobs.len()));
    cluster.assert_invariants().await;
}

#[test]
fn an_expired_token_is_refused() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let request = cluster.join_request(&issue_token(&cluster, 1_000).await, 3);
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_refused(&cluster, request, "expired").await;
    });
}

#[test]
fn a_used_token_is_refused_for_another_key() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let token = issue_token(&cluster, 60_000).await;
        cluster.join(cluster.join_request(&token, 3)).await.expect("joins");
        assert_refused(&cluster, cluster.join_request(&token, 4), "already been used").await;
    });
}

#[test]
fn a_token_of_another_cluster_is_refused() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let _own = issue_token(&cluster, 60_000).await;
        let addr = "10.0.0.9:1811".parse().expect("an address");
        let endpoint = JoinEndpoint { node: cluster.node(MachineNumber(1)).into(), addr };
        let foreign = JoinToken::new(Fingerprint::from_der(b"another"), [7; 32], vec![endpoint])
            .expect("valid");
        assert_refused(&cluster, cluster.join_request(&foreign.to_string(), 3), "not known").await;
    });
}

// covers: C106 S232
#[test]
fn a_node_gets_its_join_options_and_takes_no_instance_unless_vm_capable() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let mut issue = TokenIssue::new(ops::node_name(NEW_NODE), Millis(60_000));
        issue.join_options.vm_capable = false;
        issue.join_options.ndparams.ssh_port = Some(2222);
        issue.priority = -10;
        issue.reason =
            vec![Reason { source: "gnt:user".into(), text: "more room".into(), at_ns: 7 }];
        let token = cluster.client().issue_token(&issue).await.expect("a token").token;
        cluster.join(cluster.join_request(&token, 3)).await.expect("joins");
        let state = cluster.state();
        let node = state.node_by_name(&ops::node_name(NEW_NODE)).expect("a member");
        assert!(!node.vm_capable && node.master_capable);
        assert_eq!(node.ndparams.ssh_port, Some(2222));
        let job = state.jobs.values().next_back().expect("the job that added it");
        let request = &job.ops[0].input;
        let fields = request.input_fields();
        assert_eq!((&fields["OP_ID"], &fields["priority"]), (&"OP_NODE_ADD".into(), &(-10).into()));
        let options = &fields["join_options"];
        assert_eq!(
            (&options["vm_capable"], &options["ndparams"]["ssh_port"]),
            (&false.into(), &2222.into())
        );
        assert_eq!(request.common.reason, issue.reason);
        let end = cluster.client().submit_and_wait(ops::create("web1", NEW_NODE)).await;
        let fault = end.fault.expect("refused");
        assert!(fault.prerequisite);
        let name = ops::node_name(NEW_NODE);
        assert_eq!(fault.message, format!("Cannot use non-vm_capable primary node '{name}'"));
        cluster.assert_invariants().await;
    });
}

// covers: C106
#[test]
fn a_token_with_invalid_node_parameters_is_refused_at_once() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let n_tokens = cluster.state().tokens.len();
        let mut issue = TokenIssue::new(ops::node_name(NEW_NODE), Millis(60_000));
        issue.join_options.ndparams.exclusive_storage = Some(true);
        let refused = cluster
            .client()
            .issue_token(&issue)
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
        let older = cluster.join_request(&issue_token(&cluster, 60_000).await, 3);
        let newer = cluster.join_request(&issue_token(&cluster, 60_000).await, 3);
        assert_refused(&cluster, older, "not known").await;
        cluster.join(newer).await.expect("joins");
    });
}

#[test]
fn a_repeated_request_gets_the_same_node_even_after_a_restart_of_the_leader() {
    simulate(async {
        let mut cluster = SimCluster::new(1, 2).await;
        let request = cluster.join_request(&issue_token(&cluster, 600_000).await, 3);
        let first = cluster.join(request.clone()).await.expect("joins");
        let n_jobs = cluster.state().jobs.len();
        assert_eq!(cluster.join(request.clone()).await, Ok(first.clone()));
        assert_eq!(cluster.state().jobs.len(), n_jobs, "nothing was left to do");
        cluster.restart(MachineNumber(1)).await;
        assert_eq!(cluster.join(request).await, Ok(first.clone()));
        assert_eq!(first.node_name, ops::node_name(NEW_NODE));
        assert_eq!(cluster.state().nodes.len(), 3);
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_token_has_one_job_at_a_time() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let token = issue_token(&cluster, 600_000).await;
        let [first, other] = [3, 4].map(|key| cluster.join_request(&token, key));
        let busy = cluster.client().submit_one(ops::delay_on(MachineNumber(2), 20_000)).await;
        cluster.wait_for_state("the job runs", |state| state.locks.contains_key(&busy)).await;
        let n_jobs = cluster.state().jobs.len();
        let late = async {
            let is_queued = |state: &ClusterState| state.jobs.len() > n_jobs;
            cluster.wait_for_state("the first join is queued", is_queued).await;
            let refused = cluster.join(other.clone()).await.expect_err("the token is in use");
            (refused, cluster.join(first.clone()).await)
        };
        let (joined, (refused, again)) = tokio::join!(cluster.join(first.clone()), late);
        assert!(refused.retryable && refused.message.contains("is already adding node"));
        assert_eq!(joined.as_ref().expect("joins").node_name, ops::node_name(NEW_NODE));
        assert_eq!(again, joined);
        assert_eq!(cluster.state().jobs.len(), n_jobs + 1);
        assert_refused(&cluster, other, "already been used").await;
    });
}

#[test]
fn the_error_for_an_overlong_field_names_the_field() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let good = cluster.join_request(&issue_token(&cluster, 60_000).await, 3);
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
fn a_token_becomes_invalid_when_a_candidate_that_it_names_is_removed() {
    simulate(async {
        let mut cluster = SimCluster::with_pool(1, 4, 3).await;
        cluster.wait_for_raft_members(3, 0).await;
        let new_node = ops::node_name(MachineNumber(5));
        let issue = TokenIssue::new(new_node, Millis(600_000));
        let issued = cluster.client().issue_token(&issue).await.expect("a token");
        let token: JoinToken = issued.token.parse().expect("a token");
        assert_eq!(token.endpoints[0].node, cluster.node(MachineNumber(1)).into(), "the master");
        let named: BTreeSet<NodeUuid> =
            token.endpoints.iter().map(|endpoint| endpoint.node.into()).collect();
        assert_eq!(named, [1, 2, 3].map(|machine| cluster.node(MachineNumber(machine))).into());
        let request = cluster.join_request(&issued.token, 5);
        cluster.client().run_ok(ops::remove_node(MachineNumber(3))).await;
        assert_refused(&cluster, request, "no longer valid").await;
    });
}

#[test]
fn a_node_that_was_removed_while_it_was_off_leaves_when_it_is_back() {
    simulate(async {
        let mut cluster = SimCluster::new(1, 3).await;
        cluster.crash(NEW_NODE);
        cluster.client().run_ok(ops::remove_node(NEW_NODE)).await;
        cluster.restart(NEW_NODE).await;
        cluster.wait_until("the node leaves", |cluster| cluster.has_left(NEW_NODE)).await;
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_node_that_is_removed_leaves() {
    simulate(async {
        let cluster = SimCluster::new(1, 3).await;
        assert!(!cluster.has_left(NEW_NODE));
        cluster.client().run_ok(ops::remove_node(NEW_NODE)).await;
        cluster.wait_until("the node leaves", |cluster| cluster.has_left(NEW_NODE)).await;
        assert_eq!(cluster.state().nodes.len(), 2);
        cluster.assert_invariants().await;
    });
}
