//! `gantry gateway list-users`

use gantry_model::query::{Cell, FieldKind};
use serde_json::json;

use super::DirectoryArgs;
use crate::context::Context;
use crate::error::CommandError;
use crate::options::ListArgs;
use crate::rows::{Column, column, show_rows};

/// List the users of the remote API and the web interface
///
/// Example: gantry gateway list-users
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    directory: DirectoryArgs,
    #[command(flatten)]
    list: ListArgs,
}

const COLUMNS: &[Column<[String; 4]>] = &[
    column!("name", "User", Text, |row| Cell::Value(json!(row[0]))),
    column!("login", "Login", Text, |row| Cell::Value(json!(row[1]))),
    column!("rights", "Rights", Text, |row| match row[3].as_str() {
        "" => Cell::Value(json!(row[2])),
        problem => Cell::Value(json!(format!("ignored: {problem}"))),
    }),
];

pub(crate) fn run(ctx: &mut Context<'_>, args: &Args) -> Result<(), CommandError> {
    let rows = ctx.machine.gateway_users(&args.directory.directory)?;
    show_rows(ctx, COLUMNS, &rows, &args.list)
}
