//! `gantry backup list-fields`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::rows::{Column, column, show_rows};
use gantry_framework::options::{FieldsArgs, ListArgs};
use gantry_model::query::{Cell, FieldKind};
use serde_json::{Value, json};

/// List the fields available for exports
///
/// Example: gantry backup list-fields
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    wanted: FieldsArgs,
}

const FIELDS: [[&str; 3]; 2] = [["export", "Export", "Export name"], ["node", "Node", "Node name"]];

const COLUMNS: &[Column<Value>] = &[
    column!("name", "Name", Text, |row| Cell::Value(row[0].clone())),
    column!("type", "Type", Text, |_| Cell::Value("Text".into())),
    column!("title", "Title", Text, |row| Cell::Value(row[1].clone())),
    column!("description", "Description", Text, |row| Cell::Value(row[2].clone())),
];

pub(crate) fn run(ctx: &mut Context<'_>, args: &Args) -> Result<(), CommandError> {
    let FieldsArgs { fields, headers } = &args.wanted;
    if let Some(unknown) = fields.iter().find(|name| FIELDS.iter().all(|field| field[0] != *name)) {
        return Err(CommandError::argument(format!("exports have no field {unknown}")));
    }
    let selected = FIELDS
        .iter()
        .filter(|field| fields.is_empty() || fields.iter().any(|name| name == field[0]));
    let no_headers = headers.no_headers;
    let separator = headers.separator.clone();
    let list = ListArgs { no_headers, separator, ..ListArgs::default() };
    show_rows(ctx, COLUMNS, &selected.map(|field| json!(field)).collect::<Vec<_>>(), &list)
}
