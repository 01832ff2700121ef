//! Tests the conversion of query results into a cluster description.

use gantry_model::config::{Cluster, Node, NodeGroup};
use gantry_model::ids::{ClusterUuid, GroupUuid, MasterTerm, NodeUuid, Revision};
use gantry_model::levels::LevelStatus;
use gantry_model::messages::{MasterIpStatus, RaftMembers, Versions};
use gantry_model::names::{ClusterName, GroupName, NodeName};
use gantry_model::query::FieldDef;
use gantry_model::units::Timestamp;
use gantry_placement::cluster::{Cluster as Prepared, Layout, N1Rules, PrepareOptions};
use uuid::Uuid;

use super::*;

fn info() -> ClusterInfo {
    let at = Timestamp(1);
    let group = GroupUuid(Uuid::from_u128(9));
    let name = NodeName::new("n1").expect("valid");
    let cluster = ClusterName::new("c").expect("valid");
    ClusterInfo {
        cluster: Cluster::new(ClusterUuid(Uuid::from_u128(1)), cluster, at),
        master: Node::new(NodeUuid(Uuid::from_u128(2)), name, "n1:1".to_owned(), group, at),
        groups: vec![NodeGroup::new(group, GroupName::new("default").expect("valid"), at)],
        term: MasterTerm(1),
        revision: Revision(1),
        software_version: String::new(),
        architecture: String::new(),
        versions: Versions::default(),
        level: LevelStatus { level: 1, newest: 1, held_by: Vec::new() },
        raft_members: RaftMembers::default(),
        master_ip: MasterIpStatus::default(),
        unreported_nodes: Vec::new(),
        detached: Vec::new(),
    }
}

/// Builds a table from `rows`, taking missing fields from `defaults`.
fn table(fields: &[&str], defaults: &Value, rows: &[Value]) -> Table {
    let cell = |row: &Value, field: &str| match row.get(field).or(defaults.get(field)) {
        None | Some(Value::Null) => Cell::NoData,
        Some(value) => Cell::Value(value.clone()),
    };
    Table {
        fields: fields.iter().map(|field| FieldDef::unknown(field)).collect(),
        rows: rows
            .iter()
            .map(|row| fields.iter().map(|field| cell(row, field)).collect())
            .collect(),
        caveat: None,
        unknown_fields: Vec::new(),
        rest: None,
    }
}

fn cluster(nodes: &[Value], instances: &[Value]) -> Description {
    let node = json!({
        "group.uuid": Uuid::from_u128(9), "offline": false, "drained": false, "vm_capable": true,
        "witness": false, "mtotal": 24_000, "mnode": 1_000, "mfree": 23_000, "dtotal": 258_000,
        "dfree": 32_000, "ctotal": 2, "ndparams": {}, "tags": [], "master": false,
    });
    let instance = json!({
        "disk_usage": 10_000, "disk.sizes": [10_000], "disk.spindles": [null], "snodes": [],
        "beparams": {"maxmem": 9_000, "vcpus": 1, "spindle_use": 1, "auto_balance": true},
        "live_migration": true, "pnode": "n1", "status": "running", "tags": [],
        "disk_template": "sharedfile", "forthcoming": false,
    });
    let nodes = table(&NODE_FIELDS, &node, nodes);
    build_description(&info(), &nodes, &table(&INSTANCE_FIELDS, &instance, instances))
        .expect("complete")
}

fn prepare_cluster(description: Description) -> (Prepared, Layout) {
    let cluster = Prepared::new(description, &PrepareOptions::default()).expect("nothing is named");
    let layout = Layout::from_description(&cluster, N1Rules::default());
    (cluster, layout)
}

#[test]
fn memory_that_guests_have_not_touched_is_no_inconsistency() {
    let web = |name: &str, status: &str| json!({"name": name, "status": status});
    let instances = [web("web1", "running"), web("web2", "ERROR_down"), web("web3", "ADMIN_down")];
    let (cluster, layout) =
        prepare_cluster(cluster(&[json!({"name": "n1", "mfree": 5_000})], &instances));
    assert_eq!(cluster.describe_inconsistencies(), Vec::<String>::new());
    let node = cluster.nodes().next().expect("one");
    let free = layout.load(node).unallocated_memory_mib(cluster.capacity(node));
    assert_eq!(free, 5_000, "web2 should run, and has its memory");
}

#[test]
fn only_instances_count_towards_the_vcpu_ratio() {
    let (cluster, layout) =
        prepare_cluster(cluster(&[json!({"name": "n1"})], &[json!({"name": "web1"})]));
    let node = cluster.nodes().next().expect("one");
    assert_eq!(layout.load(node).real.n_vcpus, 1);
}

#[test]
fn instances_that_the_cluster_would_not_move_are_pinned() {
    let nodes = [json!({"name": "n1"}), json!({"name": "n2", "mtotal": null})];
    let instances = [
        json!({"name": "moves"}),
        json!({"name": "stopped", "status": "ADMIN_down", "live_migration": null}),
        json!({"name": "cannot", "live_migration": false}),
        json!({"name": "unknown", "status": null, "live_migration": null}),
        json!({"name": "silent", "pnode": "n2", "status": "ERROR_nodedown"}),
    ];
    let (cluster, _) = prepare_cluster(cluster(&nodes, &instances));
    let can_move = cluster.instances().filter(|instance| cluster.demand(*instance).is_movable);
    let names = can_move.map(|instance| cluster.description.instance(instance).name.as_str());
    assert_eq!(names.collect::<Vec<_>>(), ["moves", "stopped"]);
}

#[test]
fn instances_leave_a_node_that_is_marked_offline() {
    let nodes = [json!({"name": "n1", "offline": true, "mtotal": null}), json!({"name": "n2"})];
    let instance = json!({"name": "web1", "status": "ERROR_nodeoffline", "live_migration": null});
    let description = cluster(&nodes, &[instance]);
    assert!(description.nodes[0].is_offline && !description.instances[0].is_pinned);
}
