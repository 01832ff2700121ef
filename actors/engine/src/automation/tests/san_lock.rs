//! Tests of the lock on the metadata of a SAN.

use gantry_model::config::{NodeChange, NodeRole};
use gantry_model::fencing::{FencingChange, Proof};
use gantry_model::ids::NodeUuid;
use gantry_model::san_lock::SanLock;
use gantry_model::units::Timestamp;

use crate::state::ClusterState;
use crate::state::tests::sample::{Log, node_id};

fn apply(state: &mut ClusterState, node: u8, change: &FencingChange) -> bool {
    state.change_fencing(node_id(node), change, Timestamp::default()).is_ok()
}

fn set(state: &mut ClusterState, node: u8, is_held: bool, version: u64) -> bool {
    apply(state, node, &FencingChange::SanLock(SanLock { is_held, version }))
}

fn holder(state: &ClusterState) -> Option<NodeUuid> {
    state.san_lock_holder().map(|node| node.uuid)
}

fn held_by_node_2() -> ClusterState {
    let mut state = Log::new().state;
    assert!(set(&mut state, 2, true, 1));
    state
}

#[test]
fn another_node_gets_the_lock_only_after_its_release() {
    let mut state = held_by_node_2();
    assert!(!set(&mut state, 3, true, 1));
    assert!(set(&mut state, 2, false, 2));
    assert!(set(&mut state, 3, true, 1));
}

#[test]
fn a_late_release_does_not_free_the_lock_of_a_later_command() {
    let mut state = held_by_node_2();
    assert!(set(&mut state, 2, true, 2));
    assert!(!set(&mut state, 2, false, 2));
    assert_eq!(holder(&state), Some(node_id(2)));
}

#[test]
fn fencing_frees_the_lock() {
    let mut state = held_by_node_2();
    assert!(apply(&mut state, 2, &FencingChange::Fence(Proof::PoweredOff)));
    assert_eq!(holder(&state), None);
}

#[test]
fn an_offline_node_keeps_the_lock_until_it_is_known_to_be_off() {
    let mut node = held_by_node_2().nodes[&node_id(2)].as_ref().clone();
    NodeChange::from_role(NodeRole::Offline).apply_to(&mut node);
    assert!(node.fencing.san_lock.is_held);
    NodeChange { powered: Some(false), ..NodeChange::default() }.apply_to(&mut node);
    assert!(!node.fencing.san_lock.is_held);
}
