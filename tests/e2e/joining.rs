//! Tests with real daemons of which nodes may see a join token.

use gantry_link::identity::{JoinEndpoint, JoinToken};

use crate::fixture::{Cluster, eventually};

/// An attacker redirects the join request from the master to a regular node. That node could use
/// the secret to join instead of the new machine.
#[test]
fn a_token_is_only_sent_to_the_nodes_that_it_names() {
    let mut cluster = Cluster::with_nodes(2);
    let joiner = cluster.allocate_node();
    let text = cluster.issue_token(joiner);
    let token: JoinToken = text.parse().expect("a token");
    let addr = cluster.node(2).address.parse().expect("an address");
    let endpoints =
        token.endpoints.iter().map(|endpoint| JoinEndpoint { addr, ..*endpoint }).collect();
    let redirected = JoinToken::new(token.authority, *token.secret(), endpoints).expect("a token");
    let refused = cluster.join(joiner, &redirected.to_string());
    assert!(refused.failure(1).contains("expected node"), "{refused}");
    cluster.join(joiner, &text).success();
}

#[test]
fn a_token_stays_valid_after_the_master_that_issued_it_dies() {
    let mut cluster = Cluster::with_voters(3);
    let old = cluster.wait_for_master(1, 2);
    let others = cluster.nodes_except(old);
    let joiner = cluster.allocate_node();
    let token = cluster.issue_token(joiner);
    cluster.kill(old);
    assert_ne!(cluster.wait_for_master(others[0], others[1]), old);
    cluster.join(joiner, &token).success();
    cluster.start(joiner);
    eventually("the new node has reported", || {
        let list = ["node", "list", "--no-headers", "-o", "mtotal", "node4.t"];
        (cluster.gantry_on(others[0], &list).success().trim() != "?").then_some(())
    });
}

/// A change may contain secrets that a regular node must not see.
#[test]
fn an_administrators_command_sends_changes_to_master_candidates_only() {
    let cluster = Cluster::with_nodes(2);
    cluster.gantry_via(2, &["node", "list"]).success();
    let refused = cluster.gantry_via(2, &["debug", "delay", "0.01"]);
    assert!(
        refused.failure(1).contains("is not a master candidate (`gantry node list`"),
        "{refused}"
    );
}
