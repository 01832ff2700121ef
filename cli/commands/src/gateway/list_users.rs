//! `gantry gateway list-users`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::rows::{Column, column, show_rows};
use gantry_framework::machine::tools::ListedUser;
use gantry_framework::options::ListArgs;
use gantry_model::query::{Cell, FieldKind};
use serde_json::json;

use crate::installation::gateway::DirectoryArgs;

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

const COLUMNS: &[Column<ListedUser>] = &[
    column!("name", "User", Text, |row| Cell::Value(json!(row.name))),
    column!("login", "Login", Text, |row| Cell::Value(json!(row.login))),
    column!("rights", "Rights", Text, |row| match &row.problem {
        None => Cell::Value(json!(row.rights)),
        Some(problem) => Cell::Value(json!(format!("ignored: {problem}"))),
    }),
];

pub(crate) fn run(ctx: &mut Context<'_>, args: &Args) -> Result<(), CommandError> {
    let directory = &args.directory.directory;
    let rows = ctx.machine.list_gateway_users(directory)?;
    if rows.is_empty() {
        ctx.warn(&format!("there are no users in {}", directory.display()))?;
    }
    show_rows(ctx, COLUMNS, &rows, &args.list)
}
