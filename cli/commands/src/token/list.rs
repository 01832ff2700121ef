//! `gantry token list`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::rows::{Column, column, show_rows};
use gantry_framework::options::ListArgs;
use gantry_model::accounts::Token;
use gantry_model::query::{Cell, FieldKind};
use serde_json::json;

/// List the tokens, without their secrets
///
/// Example: gantry token list
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    list: ListArgs,
}

const COLUMNS: &[Column<Token>] = &[
    column!("id", "Token", Text, |token| Cell::Value(json!(token.id))),
    column!("user", "User", Text, |token| Cell::Value(json!(token.user))),
    column!("right", "Right", Text, |token| Cell::Value(json!(token.right))),
    column!("project", "Project", Text, |token| {
        token.project.as_ref().map_or(Cell::Unavailable, |name| Cell::Value(json!(name)))
    }),
    column!("expires", "Expires", Timestamp, |token| Cell::Value(json!(token.expires.0))),
    column!("parent", "Parent", Text, |token| {
        Cell::Value(json!(token.parent.map(|id| id.to_string()).unwrap_or_default()))
    }),
    column!("description", "Description", Text, |token| Cell::Value(json!(token.description))),
];

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let accounts = ctx.client().await?.query_accounts(None).await?;
    show_rows(ctx, COLUMNS, &accounts.tokens, &args.list)
}
