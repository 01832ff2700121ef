//! Loads the cluster that this node belongs to.
//!
//! Query results have the same fields as Ganeti's remote API, so they go through the same parser.
//! Details that only Gantry knows are filled in before and after parsing.

use std::collections::BTreeSet;
use std::time::Duration;

use gantry_client::Client;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::config::DiskTemplate;
use gantry_model::messages::ClusterInfo;
use gantry_model::query::{Cell, Resource, Table};
use gantry_placement::description::Constraints;
use gantry_placement::description::Description;
use gantry_placement::rapi::{Documents, read};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep};

use crate::output::error;

const NODE_FIELDS: [&str; 19] = [
    "name",
    "group.uuid",
    "offline",
    "drained",
    "in_maintenance",
    "vm_capable",
    "witness",
    "mtotal",
    "mnode",
    "mfree",
    "dtotal",
    "dfree",
    "ctotal",
    "sptotal",
    "spfree",
    "ndparams",
    "tags",
    "master",
    "pci_devices",
];

/// The instance fields to query. `oper_ram` is omitted, because a moved instance needs its maximum
/// memory, not its current usage.
const INSTANCE_FIELDS: [&str; 16] = [
    "name",
    "disk_usage",
    "disk.sizes",
    "disk.spindles",
    "beparams",
    "live_migration",
    "pnode",
    "snodes",
    "status",
    "tags",
    "disk_template",
    "forthcoming",
    "pci_demand",
    "keep_apart",
    "keep_together",
    "uuid",
];

/// How long to wait for a new master to hear from all nodes. The master itself gives up on a node
/// after 10 s. A shorter timeout could expire before that; a longer one only helps if the master
/// keeps changing.
const REPORTS_TIMEOUT: Duration = Duration::from_secs(30);
const REPORTS_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Queries the local cluster for its groups, nodes and instances.
pub(super) async fn query_description(ctx: &mut Context<'_>) -> Result<Description, CommandError> {
    let client = ctx.client().await?;
    let info = wait_for_node_reports(ctx, &client).await?;
    query_description_with(&client, &info).await
}

/// Like [`query_description`], for a caller that already has complete cluster info.
pub(super) async fn query_description_with(
    client: &Client,
    info: &ClusterInfo,
) -> Result<Description, CommandError> {
    let nodes = client.query(Resource::Node, &NODE_FIELDS, &[]).await?;
    let instances = client.query(Resource::Instance, &INSTANCE_FIELDS, &[]).await?;
    build_description(info, &nodes, &instances)
}

/// Waits until the master has heard from all reachable nodes, and returns the cluster info. Before
/// that, some nodes look dead and their instances would be moved.
pub async fn wait_for_node_reports(
    ctx: &mut Context<'_>,
    client: &Client,
) -> Result<ClusterInfo, CommandError> {
    let deadline = Instant::now() + REPORTS_TIMEOUT;
    loop {
        let info = client.query_cluster().await?;
        if info.unreported_nodes.is_empty() {
            ctx.clear_status()?;
            return Ok(info);
        }
        let nodes = info.unreported_nodes.join(", ");
        if Instant::now() >= deadline {
            return Err(error(format_args!(
                "the master is new and has not heard from {nodes} yet; try again"
            )));
        }
        if ctx.io.stderr_is_terminal && !ctx.json() {
            ctx.show_status(&format!("waiting for reports from {nodes}"))?;
        }
        sleep(REPORTS_POLL_INTERVAL).await;
    }
}

fn build_description(
    info: &ClusterInfo,
    nodes: &Table,
    instances: &Table,
) -> Result<Description, CommandError> {
    let policy = info.cluster.policy.to_ganeti_json();
    let group = |group: &gantry_model::config::NodeGroup| {
        json!({
            "name": group.name.to_string(),
            "uuid": group.uuid.to_string(),
            "alloc_policy": group.settings.alloc_policy,
            "ipolicy": group.settings.policy.apply_limits_to(&info.cluster.policy).to_ganeti_json(),
            "tags": group.tags,
        })
    };
    let groups: Vec<Value> = info.groups.iter().map(group).collect();
    let mut nodes = rows_to_objects(nodes);
    // A witness only holds a copy of the Raft log and never runs instances.
    nodes.retain(|node| node.get("witness") != Some(&json!(true)));
    let unresponsive: BTreeSet<String> = nodes.iter_mut().filter_map(complete_node).collect();
    let devices: Vec<_> = nodes.iter().map(|node| read_field(node, "pci_devices")).collect();
    let mut instances = rows_to_objects(instances);
    let is_pinned: Vec<bool> =
        instances.iter().map(|instance| is_pinned(instance, &unresponsive)).collect();
    let constraints: Vec<Constraints> = instances.iter().map(read_constraints).collect();
    instances.iter_mut().for_each(complete_instance);
    let hypervisor = info.cluster.enabled_hypervisors.first().map(ToString::to_string);
    let cluster = json!({
        "master": info.master.name.to_string(),
        "tags": info.cluster.tags,
        "ipolicy": policy,
        "default_hypervisor": hypervisor.unwrap_or_default(),
    });
    let bytes = |value: &Value| value.to_string().into_bytes();
    let values = [json!(groups), json!(nodes), json!(instances), cluster];
    let [groups, nodes, instances, info] = values.each_ref().map(bytes);
    let documents =
        Documents { groups: &groups, nodes: &nodes, instances: &instances, info: &info };
    let mut description = read(&documents)
        .map_err(|reason| error(format_args!("failed to load data, aborting: {reason}")))?;
    for (instance, is_pinned) in description.instances.iter_mut().zip(is_pinned) {
        instance.is_pinned = is_pinned;
    }
    for (instance, constraints) in description.instances.iter_mut().zip(constraints) {
        instance.constraints = constraints;
    }
    for (node, devices) in description.nodes.iter_mut().zip(devices) {
        node.devices = devices;
    }
    description.reconcile_totals();
    Ok(description)
}

/// Converts rows to JSON objects. A cell without a value becomes `null`.
fn rows_to_objects(table: &Table) -> Vec<Map<String, Value>> {
    let object = |row: &Vec<Cell>| {
        let fields = table.fields.iter().zip(row).map(|(field, cell)| {
            let value = match cell {
                Cell::Value(value) => value.clone(),
                _ => Value::Null,
            };
            (field.name.clone(), value)
        });
        fields.collect()
    };
    table.rows.iter().map(object).collect()
}

/// Reads a field for which Ganeti's format has no place. A missing one is empty.
fn read_field<T: DeserializeOwned + Default>(object: &Map<String, Value>, key: &str) -> T {
    object.get(key).and_then(|value| T::deserialize(value).ok()).unwrap_or_default()
}

fn read_constraints(instance: &Map<String, Value>) -> Constraints {
    Constraints {
        devices: read_field(instance, "pci_demand"),
        apart: read_field(instance, "keep_apart"),
        together: read_field(instance, "keep_together"),
    }
}

fn is_null(object: &Map<String, Value>, key: &str) -> bool {
    object.get(key).is_none_or(Value::is_null)
}

/// Fills in missing node fields and marks unresponsive nodes offline. Returns the node's name if it
/// is unresponsive although it should be in use.
fn complete_node(node: &mut Map<String, Value>) -> Option<String> {
    let is_in_use =
        node.get("offline") != Some(&json!(true)) && node.get("vm_capable") != Some(&json!(false));
    let is_unresponsive = ["mtotal", "mfree", "ctotal"].iter().any(|key| is_null(node, key));
    if is_unresponsive {
        node.insert("offline".to_owned(), json!(true));
    }
    if node.get("in_maintenance") == Some(&json!(true)) {
        node.insert("drained".to_owned(), json!(true));
    }
    if is_null(node, "mnode") {
        node.insert("mnode".to_owned(), json!(0));
    }
    // The node's OS may use all CPUs and reserves none.
    node.insert("cnos".to_owned(), json!(0));
    let mut parameters = json!({"spindle_count": 1, "exclusive_storage": false});
    if let (Some(Value::Object(known)), Some(merged)) =
        (node.get("ndparams"), parameters.as_object_mut())
    {
        merged.extend(known.iter().map(|(key, value)| (key.clone(), value.clone())));
    }
    node.insert("ndparams".to_owned(), parameters);
    let name = node.get("name").and_then(Value::as_str);
    name.filter(|_| is_in_use && is_unresponsive).map(str::to_owned)
}

/// Whether an instance must stay because the cluster would refuse to move it or could only restart
/// it elsewhere. An unresponsive node may still be running its instances.
fn is_pinned(instance: &Map<String, Value>, unresponsive: &BTreeSet<String>) -> bool {
    let node = instance.get("pnode").and_then(Value::as_str);
    is_null(instance, "status")
        || instance.get("status") == Some(&json!("ADMIN_suspended"))
        || instance.get("live_migration") == Some(&json!(false))
        || node.is_some_and(|node| unresponsive.contains(node))
}

fn complete_instance(instance: &mut Map<String, Value>) {
    if is_null(instance, "disk_usage") {
        instance.insert("disk_usage".to_owned(), json!(0));
    }
    // The state of the guest is unknown, so count its memory as used.
    if is_null(instance, "status") {
        instance.insert("status".to_owned(), json!("ERROR_nodedown"));
    }
    let template = instance.get("disk_template").and_then(Value::as_str);
    if let Some(template) = template.and_then(DiskTemplate::from_name) {
        instance.insert("disk_template".to_owned(), json!(template.ganeti_name()));
    }
}

#[cfg(test)]
mod tests;
