//! `gantry node list-drbd` (C125)

use gantry_model::names::NodeName;
use gantry_model::query::Resource;
use serde_json::{Value, json};

use crate::context::Context;
use crate::error::CommandError;
use crate::options::HeaderArgs;
use crate::output::table::{Column, format_table};
use crate::records::{leaf, records};

const FIELDS: [&str; 5] = ["name", "pnode", "snodes", "disk_template", "disk.logical_ids"];
const KEYS: [&str; 6] = ["node", "minor", "instance", "disk", "role", "peer"];

/// The place of the minor in the logical id of a DRBD disk.
const MINOR_AT: usize = 5;

/// List the DRBD devices of a node, as the configuration has them
///
/// The device of minor N is /dev/drbdN on both nodes.
///
/// Example: gantry node list-drbd node1.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Node name
    #[arg(value_name = "NODE")]
    node_name: NodeName,
    #[command(flatten)]
    headers: HeaderArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let (typed, client) = ([args.node_name.to_string()], ctx.client().await?);
    ctx.typed(Resource::Node, &typed);
    let nodes = client.query(Resource::Node, &["name"], &typed).await?;
    let node: String = records(&nodes).map(|node| node.text("name")).collect();
    let instances = client.query(Resource::Instance, &FIELDS, &[]).await?;
    let mut rows = Vec::new();
    for instance in records(&instances).filter(|it| it.text("disk_template") == "drbd") {
        let (primary, secondary) =
            (instance.text("pnode"), instance.items("snodes").iter().map(leaf).collect());
        let (role, peer): (_, String) = match () {
            () if primary == node => ("primary", secondary),
            () if secondary == node => ("secondary", primary),
            () => continue,
        };
        for (index, id) in instance.items("disk.logical_ids").iter().enumerate() {
            let (minor, disk) = (leaf(&id[MINOR_AT]), format!("disk/{index}"));
            rows.push(vec![
                node.clone(),
                minor,
                instance.text("name"),
                disk,
                role.into(),
                peer.clone(),
            ]);
        }
    }
    rows.sort_by_key(|row| row[1].parse::<u32>().ok());
    if ctx.json() {
        let object = |row| {
            Value::Object(
                KEYS.map(String::from)
                    .into_iter()
                    .zip(row)
                    .map(|(key, value)| (key, json!(value)))
                    .collect(),
            )
        };
        ctx.set_document(rows.iter().map(object).collect());
        return Ok(());
    }
    let mut columns = ["Node", "Minor", "Instance", "Disk", "Role", "PeerNode"].map(Column::left);
    columns[1].align_right = true;
    let (headers, separator) = (!args.headers.no_headers, args.headers.separator.as_deref());
    format_table(&columns, &rows, headers, separator).iter().try_for_each(|line| ctx.say(line))
}
