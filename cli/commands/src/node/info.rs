//! `gantry node info` (C110)

use gantry_model::objects::NodeGroup;
use gantry_model::params::InheritedOverrides;
use gantry_model::query::Resource;

use crate::context::Context;
use crate::error::CommandError;
use crate::options::RomanArgs;
use crate::output::info::Info;
use crate::output::json::table_document;
use crate::past::AtArgs;
use crate::records::{Record, filled, records};

const FIELDS: [&str; 15] = [
    "name",
    "group",
    "pip",
    "sip",
    "master_candidate",
    "drained",
    "offline",
    "powered",
    "master_capable",
    "vm_capable",
    "witness",
    "pinst_list",
    "sinst_list",
    "ndparams",
    "custom_ndparams",
];

/// Show the configuration of nodes
///
/// Example: gantry node info node1.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Nodes to show; the default is all
    #[arg(value_name = "NODE")]
    names: Vec<String>,
    #[command(flatten)]
    roman: RomanArgs,
    #[command(flatten)]
    at: AtArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    args.at.announce(ctx).await?;
    ctx.typed(Resource::Node, &args.names);
    let client = ctx.client().await?;
    let table = client.query(Resource::Node, &FIELDS, &args.names).await?;
    if ctx.json() {
        ctx.set_document(table_document(&table));
        return Ok(());
    }
    let groups = client.cluster().await?.groups;
    let group_of =
        |node: &Record<'_>| groups.iter().find(|it| it.name.as_str() == node.text("group"));
    let nodes: Vec<Info> = records(&table).map(|node| tree(&node, group_of(&node))).collect();
    ctx.print(&args.roman.of(Info::List(nodes)).to_text())
}

/// A value that the group sets says so; other defaults are the cluster's.
fn node_parameters(node: &Record<'_>, group: Option<&NodeGroup>) -> Info {
    let mut all = filled(node, "ndparams", "custom_ndparams");
    if let (Info::Map(entries), Some(group)) = (&mut all, group) {
        for (_, value) in entries
            .iter_mut()
            .filter(|(name, _)| group.settings.ndparams.to_texts().contains_key(name))
        {
            if let Info::Inherited(inherited) = value {
                *value = Info::Text(format!("default ({inherited}) from group {}", group.name));
            }
        }
    }
    all
}

fn tree(node: &Record<'_>, group: Option<&NodeGroup>) -> Info {
    let flag = |field: &str| Info::flag(node.flag(field).unwrap_or_default());
    let list = |field: &str| Info::List(node.items(field).iter().map(Info::json).collect());
    // Title, the field it needs, value. What the cluster does not know is left out, not made up.
    let entries = vec![
        ("Node name", "name", Info::text(node.text("name"))),
        ("primary ip", "pip", Info::text(node.text("pip"))),
        ("secondary ip", "sip", Info::text(node.text("sip"))),
        ("master candidate", "master_candidate", flag("master_candidate")),
        ("drained", "drained", flag("drained")),
        ("offline", "offline", flag("offline")),
        ("powered", "powered", flag("powered")),
        ("master_capable", "master_capable", flag("master_capable")),
        ("vm_capable", "vm_capable", flag("vm_capable")),
        ("witness", "witness", flag("witness")),
        ("primary for instances", "pinst_list", list("pinst_list")),
        ("secondary for instances", "sinst_list", list("sinst_list")),
        ("node parameters", "ndparams", node_parameters(node, group)),
    ];
    // Ganeti has no witnesses: where there are none either, nothing is said of them. And only a
    // node with a power switch is known to have power.
    let is_said = |field: &str| match field {
        "witness" => node.flag(field) == Some(true),
        "powered" => node.flag(field).is_some(),
        _ => node.knows(field),
    };
    let known = entries.into_iter().filter(|(_, field, _)| is_said(field));
    Info::map(known.map(|(title, _, value)| (title, value)).collect())
}
