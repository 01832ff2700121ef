//! The `gantry notification list` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::rows::{Column, column, show_rows_with_defaults};
use gantry_framework::options::ListArgs;
use gantry_model::messages::ReceiverStatus;
use gantry_model::notifications::{MailSettings, Target};
use gantry_model::query::FieldKind;

use super::cell;

/// List the receivers, and whether messages reach them
///
/// URLs, keys and passwords are never shown.
///
/// Other fields: since, own_ca, smtp_server, smtp_port, smtp_tls, smtp_user, mail_from, mail_to.
///
/// Example: gantry notification list
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    list: ListArgs,
}

fn mail(row: &ReceiverStatus) -> Option<&MailSettings> {
    match &row.receiver.target {
        Target::Mail(mail) => Some(mail),
        Target::Webhook | Target::Heartbeat => None,
    }
}

const COLUMNS: &[Column<ReceiverStatus>] = &[
    column!("name", "Receiver", Text, |row| cell(&row.receiver.name)),
    column!("kind", "Kind", Text, |row| cell(row.receiver.target.kind())),
    column!("severity", "Severity", Text, |row| cell(row.receiver.severity)),
    column!("tags", "Tags", Text, |row| cell(row.receiver.tags.join(","))),
    column!("queued", "Queued", Number, |row| cell(row.n_queued)),
    column!("dropped", "Dropped", Number, |row| cell(row.n_dropped)),
    column!("problem", "Problem", Text, |row| cell(row.failure.as_ref().map(|last| &last.reason))),
    column!("since", "Since", Timestamp, |row| cell(row.failure.as_ref().map(|last| last.since))),
    column!("own_ca", "OwnCA", Bool, |row| cell(row.receiver.ca_certificates.is_some())),
    column!("smtp_server", "Server", Text, |row| cell(mail(row).map(|mail| &mail.server))),
    column!("smtp_port", "Port", Number, |row| cell(mail(row).map(MailSettings::effective_port))),
    column!("smtp_tls", "TLS", Text, |row| cell(mail(row).map(|mail| mail.tls))),
    column!("smtp_user", "User", Text, |row| cell(mail(row).map(|mail| &mail.user))),
    column!("mail_from", "From", Text, |row| cell(mail(row).map(|mail| &mail.from))),
    column!("mail_to", "To", Text, |row| cell(mail(row).map(|mail| mail.to.join(",")))),
];

const DEFAULT_FIELDS: &[&str] =
    &["name", "kind", "severity", "tags", "queued", "dropped", "problem"];

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let status = ctx.client().await?.query_notifications().await?;
    show_rows_with_defaults(ctx, COLUMNS, DEFAULT_FIELDS, &status.receivers, &args.list)
}
