//! `gantry cluster list-certificates`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::rows::{Column, column, show_rows_with_defaults};
use gantry_framework::options::ListArgs;
use gantry_model::messages::CertificateRow;
use gantry_model::query::{Cell, FieldKind};
use serde_json::json;

const COLUMNS: &[Column<CertificateRow>] = &[
    column!("id", "ID", Text, |row| Cell::Value(json!(row.id))),
    column!("role", "Role", Text, |row| Cell::Value(json!(row.record.role))),
    column!("issued", "Issued", Timestamp, |row| Cell::Value(json!(row.record.at))),
    column!("revoked", "Revoked", Bool, |row| Cell::Value(json!(row.revoked))),
    column!("holder", "Holder", Text, |row| Cell::Value(json!(row.record.holder))),
];

/// The columns shown without `-o`.
const DEFAULT_FIELDS: [&str; 5] = ["id", "role", "issued", "revoked", "holder"];

/// List the certificates created with issue-certificate
///
/// A certificate is valid for one year.
///
/// Example: gantry cluster list-certificates
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    list: ListArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let rows = ctx.client().await?.list_certificates().await?;
    show_rows_with_defaults(ctx, COLUMNS, &DEFAULT_FIELDS, &rows, &args.list)
}
