//! The `gantry node info` command.

use gantry_client::View;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::history::AtArgs;
use gantry_framework::options::RomanArgs;
use gantry_framework::output::info::Info;
use gantry_framework::output::json::table_document;
use gantry_framework::output::values::{Parameters, effective_parameters};
use gantry_model::config::NodeGroup;
use gantry_model::names::{GroupName, InstanceName, NodeName};
use gantry_model::params::InheritedOverrides;
use gantry_model::query::Resource;
use serde::Deserialize;

#[derive(Deserialize)]
struct NodeDetails {
    name: NodeName,
    group: GroupName,
    #[serde(rename = "pip")]
    primary_ip: String,
    #[serde(rename = "sip")]
    secondary_ip: String,
    master_candidate: bool,
    drained: bool,
    offline: bool,
    /// `None` if the node has no power switch.
    powered: Option<bool>,
    master_capable: bool,
    vm_capable: bool,
    witness: bool,
    tags: Vec<String>,
    #[serde(rename = "pinst_list")]
    primary_instances: Vec<InstanceName>,
    #[serde(rename = "sinst_list")]
    secondary_instances: Vec<InstanceName>,
    ndparams: Parameters,
    custom_ndparams: Parameters,
}

impl View for NodeDetails {
    const RESOURCE: Resource = Resource::Node;
}

/// Show the configuration of nodes
///
/// Example: gantry node info node1.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Nodes to show; the default is all
    #[arg(value_name = "NODE")]
    pub(super) names: Vec<String>,
    #[command(flatten)]
    roman: RomanArgs,
    #[command(flatten)]
    pub(super) at: AtArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    args.at.apply_and_print_note(ctx).await?;
    ctx.record_typed_names(Resource::Node, &args.names);
    let client = ctx.client().await?;
    let table = client.query(Resource::Node, NodeDetails::fields(), &args.names).await?;
    if ctx.json() {
        ctx.set_document(table_document(&table));
        return Ok(());
    }
    let groups = client.query_cluster().await?.groups;
    let mut nodes = Vec::new();
    for node in NodeDetails::from_table(&table)? {
        let group = groups.iter().find(|group| group.name == node.group);
        nodes.push(node_info(&node, group));
    }
    ctx.print_info(args.roman.apply(Info::List(nodes)))
}

/// Returns the node parameters. Values inherited from the group are marked as such; all other
/// defaults come from the cluster.
fn node_parameters(node: &NodeDetails, group: Option<&NodeGroup>) -> Info {
    let mut parameters = effective_parameters(&node.ndparams, &node.custom_ndparams);
    if let (Info::Map(entries), Some(group)) = (&mut parameters, group) {
        let set_by_group = group.settings.ndparams.to_texts();
        for (_, value) in entries.iter_mut().filter(|(name, _)| set_by_group.contains_key(name)) {
            if let Info::Inherited(inherited) = value {
                *value = Info::Text(format!("default ({inherited}) from group {}", group.name));
            }
        }
    }
    parameters
}

fn node_info(node: &NodeDetails, group: Option<&NodeGroup>) -> Info {
    let list = |names: &[InstanceName]| Info::List(names.iter().map(Info::text).collect());
    let mut entries = vec![
        ("Node name", Info::text(&node.name)),
        ("primary ip", Info::text(&node.primary_ip)),
        ("secondary ip", Info::text(&node.secondary_ip)),
        ("master candidate", Info::flag(node.master_candidate)),
        ("drained", Info::flag(node.drained)),
        ("offline", Info::flag(node.offline)),
    ];
    if let Some(powered) = node.powered {
        entries.push(("powered", Info::flag(powered)));
    }
    entries.push(("master_capable", Info::flag(node.master_capable)));
    entries.push(("vm_capable", Info::flag(node.vm_capable)));
    // Ganeti has no witnesses, so omit this line for other nodes to match its output.
    if node.witness {
        entries.push(("witness", Info::flag(true)));
    }
    if !node.tags.is_empty() {
        entries.push(("tags", Info::words(&node.tags)));
    }
    entries.push(("primary for instances", list(&node.primary_instances)));
    entries.push(("secondary for instances", list(&node.secondary_instances)));
    entries.push(("node parameters", node_parameters(node, group)));
    Info::map(entries)
}
