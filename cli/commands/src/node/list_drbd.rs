//! The `gantry node list-drbd` command.

use gantry_client::View;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::options::HeaderArgs;
use gantry_framework::output::table::{Column, format_table};
use gantry_model::config::DiskTemplate;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::query::Resource;
use serde::Deserialize;
use serde_json::{Value, json};

const KEYS: [&str; 6] = ["node", "minor", "instance", "disk", "role", "peer"];

/// The position of the primary node's minor in the logical id of a DRBD disk. The other follows.
const MINOR_INDEX: usize = 5;

/// List the DRBD devices of a node, as the configuration has them
///
/// The device of minor N is /dev/drbdN.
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

#[derive(Deserialize)]
struct InstanceDisks {
    name: InstanceName,
    #[serde(rename = "pnode")]
    primary: NodeName,
    #[serde(rename = "snodes")]
    secondaries: Vec<NodeName>,
    disk_template: DiskTemplate,
    #[serde(rename = "disk.logical_ids")]
    logical_ids: Vec<Option<Vec<String>>>,
}

impl View for InstanceDisks {
    const RESOURCE: Resource = Resource::Instance;
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let names = [args.node_name.to_string()];
    let client = ctx.client().await?;
    ctx.record_typed_names(Resource::Node, &names);
    let full_names: Vec<NodeName> = client.list_column(Resource::Node, "name", &names).await?;
    let node = full_names.first().unwrap_or(&args.node_name);
    let instances: Vec<InstanceDisks> = client.list(&[]).await?;
    let mut rows = Vec::new();
    for instance in instances.iter().filter(|instance| instance.disk_template == DiskTemplate::Drbd)
    {
        let secondary = instance.secondaries.first();
        let (role, peer) = if instance.primary == *node {
            ("primary", secondary)
        } else if secondary == Some(node) {
            ("secondary", Some(&instance.primary))
        } else {
            continue;
        };
        for (index, id) in instance.logical_ids.iter().enumerate() {
            let minor =
                id.as_ref().and_then(|id| id.get(MINOR_INDEX + usize::from(role == "secondary")));
            rows.push(vec![
                node.to_string(),
                minor.map_or("None", String::as_str).to_owned(),
                instance.name.to_string(),
                format!("disk/{index}"),
                role.to_owned(),
                peer.map(ToString::to_string).unwrap_or_default(),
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
    let headers = !args.headers.no_headers;
    let separator = args.headers.separator.as_deref();
    for line in &format_table(&columns, &rows, headers, separator) {
        ctx.print_line(line)?;
    }
    Ok(())
}
