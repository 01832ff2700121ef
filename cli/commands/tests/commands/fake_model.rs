//! The fake cluster's lock, group, network and filter tables, built by the real query engine.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_engine::query::{InstancesByNode, LiveData, ObservedState, QueryParams, execute_query};
use gantry_engine::state::ClusterState;
use gantry_model::config::job_filters::JobFilter;
use gantry_model::config::{Network, NicParams};
use gantry_model::errors::Fault;
use gantry_model::messages::QueryTable;
use gantry_model::query::Table;
use serde_json::{from_value, json};
use uuid::Uuid;

use crate::fake_diagnostics::locks;
use crate::fake_tables::cluster;

fn state() -> ClusterState {
    let network = json!({
        "uuid": Uuid::from_u128(0xe11), "name": "net1", "subnet": "192.0.2.0/25",
        "gateway": "192.0.2.1", "pools": [], "reserved": ["192.0.2.0", "192.0.2.127"],
        "ctime": 0, "mtime": 0, "serial": 1, "tags": ["dmz"],
    });
    let filter = json!({
        "uuid": Uuid::from_u128(0xf11), "priority": 0, "watermark": 7, "action": "RATE_LIMIT 2",
        "predicates": r#"[["jobid", [">", "id", "watermark"]]]"#, "reason": [],
    });
    let network: Network = from_value(network).expect("a network");
    let filter: JobFilter = from_value(filter).expect("a filter");
    let info = cluster();
    let mut state = ClusterState::default();
    for mut group in info.groups {
        group.networks.insert(network.uuid, NicParams::default());
        state.groups.insert(group.uuid, Arc::new(group));
    }
    state.cluster = Some(Arc::new(info.cluster));
    state.networks.insert(network.uuid, Arc::new(network));
    state.filters.insert(filter.uuid, Arc::new(filter));
    state
}

pub(crate) fn query_engine_table(request: &QueryTable) -> Result<Table, Fault> {
    let QueryTable { resource, fields, names, filter, .. } = request;
    let query =
        QueryParams { resource: *resource, fields, names, filter: filter.as_ref(), from: None };
    let observed = ObservedState::default();
    let jobs = BTreeMap::new();
    let locks = locks();
    let instances_by_node = InstancesByNode::default();
    let live = LiveData {
        observed: &observed,
        jobs: &jobs,
        archived: &[],
        locks: &locks,
        cluster: None,
        instances_by_node: &instances_by_node,
    };
    execute_query(&state(), live, query)
}
