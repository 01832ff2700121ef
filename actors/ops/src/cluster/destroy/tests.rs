//! Tests of OP_CLUSTER_DESTROY.

use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::FaultCode;
use gantry_model::opcodes::ClusterDestroy;
use serde_json::json;

use crate::fixture::{Fixture, instance, node_id};
use crate::samples::private_networks::create_network;

// covers: O2 L1
#[test]
fn destroy_takes_the_big_lock_exclusively() {
    assert_eq!(Fixture::single_node().locks(ClusterDestroy {}), [["cluster/BGL Hold(Exclusive)"]]);
}

// covers: O2
#[test]
fn a_cluster_with_other_nodes_or_instances_is_refused() {
    assert_eq!(
        Fixture::new().check_error(ClusterDestroy {}),
        (
            FaultCode::WrongState,
            "the cluster still has 2 other nodes, remove them first: node2, node3".into()
        )
    );
    let mut fixture = Fixture::single_node();
    let mut instance = instance();
    instance.primary = node_id(1);
    fixture.apply_config(&[ConfigDelta::InstanceAdd(Box::new(instance))]).expect("a new instance");
    assert_eq!(
        fixture.check_error(ClusterDestroy {}),
        (FaultCode::WrongState, "the cluster still has 1 instances, remove them first".into())
    );
}

// covers: O2
#[test]
fn destroy_marks_the_cluster_destroyed_and_returns_the_master() {
    let mut fixture = Fixture::single_node();
    assert_eq!(fixture.run(ClusterDestroy {}), json!("node1"));
    assert!(fixture.state.destroyed);
}

#[test]
fn a_cluster_with_a_private_network_is_refused() {
    let mut fixture = Fixture::single_node();
    fixture.run(create_network("lab", json!({})));
    let (_, message) = fixture.check_error(ClusterDestroy {});
    assert!(message.ends_with("private networks, remove them first: lab"), "{message}");
}
