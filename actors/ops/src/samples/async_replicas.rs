//! Sample opcodes for asynchronous replicas.

use gantry_model::config::DiskTemplate;
use gantry_model::opcodes::OpCode;
use serde_json::{Value, json};

use super::disks::{one_disk, with_lvm};
use super::model::op;
use super::{Sample, create};
use crate::fixture::{Fixture, node_id};

pub(crate) fn on_web1(id: &str, mut fields: Value) -> OpCode {
    fields["instance_name"] = json!("web1");
    op(id, fields)
}

pub(crate) fn set_replica(fields: Value) -> OpCode {
    on_web1("INSTANCE_SET_REPLICA", fields)
}

pub(crate) fn replicate() -> OpCode {
    on_web1("INSTANCE_REPLICATE", json!({}))
}

pub(crate) fn forced_failover() -> OpCode {
    on_web1("INSTANCE_FAILOVER", json!({ "ignore_consistency": true }))
}

/// `web1` runs on node 2, with one logical volume.
fn with_local_disk() -> Fixture {
    let mut fixture = with_lvm();
    fixture.run(one_disk(DiskTemplate::Plain, create()));
    Fixture { seed: 8, ..fixture }
}

/// It also has a replica on node 3, which has had no round.
pub(crate) fn with_empty_replica() -> Fixture {
    let mut fixture = with_local_disk();
    fixture.run(set_replica(json!({ "target_node": "node3" })));
    fixture
}

pub(crate) fn with_replica() -> Fixture {
    let mut fixture = with_empty_replica();
    fixture.run(replicate());
    Fixture { seed: 9, ..fixture }
}

/// Node 2 has died since the round.
pub(crate) fn with_dead_primary() -> Fixture {
    let mut fixture = with_replica();
    fixture.nodes.guests.clear();
    fixture.nodes.guest_nodes.clear();
    fixture.change_node(2, |node| node.offline = true);
    fixture.unreachable.insert(node_id(2));
    fixture
}

pub(crate) fn with_old_disks() -> Fixture {
    let mut fixture = with_dead_primary();
    fixture.run(forced_failover());
    fixture.change_node(2, |node| node.offline = false);
    fixture.unreachable.clear();
    fixture
}

pub(super) fn all() -> Vec<Sample> {
    let named = |name, op, fixture| Sample { name, op, fixture };
    vec![
        named("add a replica", set_replica(json!({ "target_node": "node3" })), with_local_disk()),
        named("remove a replica", set_replica(json!({ "remove": true })), with_replica()),
        named("first round", replicate(), with_empty_replica()),
        named("later round", replicate(), with_replica()),
        named("switch to a replica", on_web1("INSTANCE_FAILOVER", json!({})), with_replica()),
        named("promote a replica", forced_failover(), with_dead_primary()),
        named("drop old disks", on_web1("INSTANCE_DROP_OLD_DISKS", json!({})), with_old_disks()),
    ]
}
