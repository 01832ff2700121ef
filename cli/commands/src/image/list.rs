//! `gantry image list`

use gantry_model::images::Image;
use gantry_model::query::{Cell, FieldKind, Resource};
use serde_json::{Value, json};

use crate::context::Context;
use crate::error::CommandError;
use crate::options::{ListArgs, UnitsArgs};
use crate::rows::{Column, column, show_usual_rows_in};

/// List the images, and the nodes that have a copy
///
/// The size is that of the smallest disk that holds the image. Other fields: sha256 (of the raw
/// disk), ctime and uuid.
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
    column!("name", "Image", Text, |(it, _)| Cell::Value(json!(it.name))),
    column!("size", "Size", Unit, |(it, _)| Cell::Value(json!(it.content.size.0))),
    column!("nodes", "Nodes", Other, |(_, nodes)| Cell::Value(json!(nodes))),
    column!("source", "Source", Text, |(it, _)| Cell::Value(json!(it.source))),
    column!("sha256", "SHA256", Text, |(it, _)| Cell::Value(json!(it.content.sha256))),
    column!("ctime", "CTime", Timestamp, |(it, _)| Cell::Value(json!(it.ctime.0))),
    column!("uuid", "UUID", Text, |(it, _)| Cell::Value(json!(it.uuid))),
];

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let images = client.cluster().await?.cluster.images;
    let nodes = client.query(Resource::Node, &["uuid", "name"], &[]).await?.rows;
    let with_nodes = |image: Image| {
        let has_copy = |uuid: &Value| image.nodes.iter().any(|it| json!(it) == *uuid);
        let names = nodes.iter().filter_map(|row| match &row[..] {
            [Cell::Value(uuid), Cell::Value(name)] if has_copy(uuid) => {
                name.as_str().map(str::to_owned)
            }
            _ => None,
        });
        let names = names.collect();
        (image, names)
    };
    let rows: Vec<_> = images.into_iter().map(with_nodes).collect();
    let usual = ["name", "size", "nodes", "source"];
    show_usual_rows_in(ctx, COLUMNS, &usual, &rows, &args.list, args.units)
}
