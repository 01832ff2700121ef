//! Tests of OP_NODE_REMOVE.

use gantry_model::errors::FaultCode;

use crate::fixture::{Fixture, all_steps, node_id, node_name};
use crate::samples::{add_node, remove_node, set_pool_size, with_token};

// covers: O21 L1
#[test]
fn takes_the_big_lock() {
    assert_eq!(Fixture::new().locks(remove_node(3)), [["cluster/BGL Hold(Exclusive)"]]);
}

// covers: O21
#[test]
fn the_master_or_a_node_in_use_or_unknown_is_refused() {
    assert_eq!(
        Fixture::new().check_error(remove_node(8)),
        (FaultCode::UnknownEntity, "Node 'node8' not known".into())
    );
    let master = "Node is the master node, failover to another node is required";
    assert_eq!(Fixture::new().check_error(remove_node(1)), (FaultCode::WrongInput, master.into()));
    let in_use = "Instance web1 is still running on the node, please remove first";
    assert_eq!(
        Fixture::with_instance().check_error(remove_node(2)),
        (FaultCode::WrongInput, in_use.into())
    );
}

// covers: O21
#[test]
fn node_is_removed_even_if_it_cannot_be_notified() {
    let mut fixture = Fixture::new();
    fixture.run(set_pool_size(1));
    let op = remove_node(3).into();
    let plan = fixture.check(&op).expect("not refused");
    let steps = all_steps(&op, &plan);
    let summary: Vec<(&str, bool)> =
        steps.iter().map(|step| (step.name.as_str(), step.may_fail)).collect();
    assert_eq!(summary, [("tell node node3 to leave", true), ("remove node node3", false)]);
    fixture.run(remove_node(3));
    assert!(fixture.state.node_by_name(&node_name(3)).is_none());
    assert_eq!(fixture.nodes.departed, [node_id(3)].into());
}

// covers: O21
#[test]
fn a_node_that_was_removed_needs_a_new_token() {
    let mut fixture = with_token();
    fixture.run(add_node());
    fixture.run(remove_node(9));
    assert_eq!(fixture.check_error(add_node()).1, "the join token is not known to this cluster");
}

// covers: O21 P32
#[test]
fn another_node_is_promoted_to_replace_a_removed_candidate() {
    let mut fixture = Fixture::new();
    fixture.run(set_pool_size(2));
    let op = remove_node(2).into();
    let steps = all_steps(&op, &fixture.check(&op).expect("not refused"));
    let message = steps[1].log_message.as_deref().expect("it says something");
    assert!(
        message.ends_with(" - INFO: Promoted nodes to master candidate role: node3"),
        "{message}"
    );
    fixture.run(remove_node(2));
    assert!(fixture.state.nodes[&node_id(3)].master_candidate);
}
