//! `gantry image list`

use gantry_client::View;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::rows::{Column, column, show_rows_with_defaults_and_units};
use gantry_framework::options::{ListArgs, UnitsArgs};
use gantry_model::config::images::{Image, ImageKind};
use gantry_model::ids::NodeUuid;
use gantry_model::names::NodeName;
use gantry_model::query::{Cell, FieldKind, Resource};
use serde::Deserialize;
use serde_json::json;

/// List the images, and the nodes that have a copy
///
/// Size is the minimum size of a disk for the image. Type is iso or disk; for a template, it shows
/// the firmware instead. Other fields: sha256 (of the raw disk), ctime and uuid.
///
/// Example: gantry image list
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    list: ListArgs,
    #[command(flatten)]
    units: UnitsArgs,
}

const COLUMNS: &[Column<(Image, Vec<String>)>] = &[
    column!("name", "Image", Text, |(image, _)| Cell::Value(json!(image.name))),
    column!("type", "Type", Text, |(image, _)| Cell::Value(json!(type_name(image)))),
    column!("size", "Size", Unit, |(image, _)| Cell::Value(json!(image.content.size.0))),
    column!("nodes", "Nodes", Other, |(_, nodes)| Cell::Value(json!(nodes))),
    column!("source", "Source", Text, |(image, _)| Cell::Value(json!(image.source))),
    column!("sha256", "SHA256", Text, |(image, _)| Cell::Value(json!(image.content.sha256))),
    column!("ctime", "CTime", Timestamp, |(image, _)| Cell::Value(json!(image.ctime.0))),
    column!("uuid", "UUID", Text, |(image, _)| Cell::Value(json!(image.uuid))),
];

fn type_name(image: &Image) -> &'static str {
    match image.kind {
        ImageKind::Disk => "disk",
        ImageKind::Template { firmware, .. } => firmware.as_str(),
        ImageKind::Iso => "iso",
    }
}

#[derive(Deserialize)]
struct NamedNode {
    name: NodeName,
    uuid: NodeUuid,
}

impl View for NamedNode {
    const RESOURCE: Resource = Resource::Node;
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let images = client.query_cluster().await?.cluster.images;
    let nodes: Vec<NamedNode> = client.list(&[]).await?;
    let with_nodes = |image: Image| {
        let with_copy = nodes.iter().filter(|node| image.nodes.contains(&node.uuid));
        let names: Vec<String> = with_copy.map(|node| node.name.to_string()).collect();
        (image, names)
    };
    let rows: Vec<_> = images.into_iter().map(with_nodes).collect();
    let default_fields = ["name", "type", "size", "nodes", "source"];
    show_rows_with_defaults_and_units(ctx, COLUMNS, &default_fields, &rows, &args.list, args.units)
}
