//! Cluster history: the `--at` option and the text format of events.

use gantry_client::wording::opcode_title;
use gantry_model::ids::Revision;
use gantry_model::messages::Author;
use gantry_model::messages::{Event, EventKind};
use gantry_model::opcodes::JobStatus;
use gantry_model::query::Resource;
use gantry_model::transitions::TransitionCause;
use jiff::tz::TimeZone;

use crate::context::Context;
use crate::dialect::Dialect;
use crate::error::CommandError;
use crate::jobs::change_line;
use crate::jobs::plain_change_lines;
use crate::output::time::format_time;

/// Options that select a past configuration to show.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct AtArgs {
    /// Show the configuration as it was before this change; `gantry history` lists the changes
    #[arg(long, value_name = "REVISION")]
    at: Option<u64>,
}

impl AtArgs {
    /// Whether the command is about the past.
    #[must_use]
    pub fn is_given(self) -> bool {
        self.at.is_some()
    }

    /// Applies `--at` to further queries. For list commands, which print the note about the
    /// revision themselves.
    pub async fn apply(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self.at {
            Some(revision) => ctx.rewind_to(Revision(revision)).await.map(drop),
            None => Ok(()),
        }
    }

    /// Applies `--at` and prints a note about the change and its author. For `info` commands.
    pub async fn apply_and_print_note(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        let Some(revision) = self.at else { return Ok(()) };
        let client = ctx.rewind_to(Revision(revision)).await?;
        let caveat = client.query(Resource::Group, &["name"], &[]).await?.caveat;
        if let Some(caveat) = caveat {
            ctx.warn(&format!("Note: {caveat}."))?;
        }
        Ok(())
    }
}

/// Formats an event as one line, plus one line for each changed value.
pub fn event_lines(event: &Event, zone: &TimeZone, dialect: Dialect) -> Vec<String> {
    let at = format_time(event.at, zone);
    match &event.what {
        EventKind::Change { revision, author, changes } => {
            let author = describe_author(author, dialect);
            let details: Vec<String> = match dialect {
                Dialect::Gantry => changes.iter().flat_map(plain_change_lines).collect(),
                Dialect::Ganeti => changes.iter().map(change_line).collect(),
            };
            let details = details.into_iter().map(|line| format!("    {line}"));
            std::iter::once(format!("{at} change {revision}: {author}")).chain(details).collect()
        }
        EventKind::Guest { instance, node, cause, signal } => {
            vec![format!("{at} guest {instance}: {}", describe_guest_event(*cause, *signal, node))]
        }
        EventKind::Job { author, status, error, .. } => {
            let word = if *status == JobStatus::Queued { "submitted" } else { status.as_str() };
            let error = error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
            vec![format!("{at} {}: {word}{error}", describe_author(author, dialect))]
        }
    }
}

fn describe_author(author: &Author, dialect: Dialect) -> String {
    if dialect == Dialect::Ganeti {
        return author.to_string();
    }
    let summary = format!("({})", opcode_title(&author.summary));
    // Without a user, this is the source in the job's reason trail.
    let user = match author.user.strip_prefix("gnt:") {
        Some(source) if source.starts_with("client:") => "a command",
        Some(source) => source,
        None => &author.user,
    };
    Author { summary, user: user.to_owned(), ..author.clone() }.to_string()
}

/// Describes a guest's state transition and names the node.
pub fn describe_guest_event(cause: TransitionCause, signal: Option<i32>, node: &str) -> String {
    let description = match cause {
        TransitionCause::Stopped if signal.is_some() => "stopped by force",
        TransitionCause::Started => "started",
        TransitionCause::Moved => "moved, now running",
        TransitionCause::Reassigned => "moved, not running",
        TransitionCause::Adopted => "found running",
        TransitionCause::Paused => "paused",
        TransitionCause::Suspended => "suspended to RAM",
        TransitionCause::Resumed => "resumed",
        TransitionCause::Stopped => "stopped",
        TransitionCause::NodeDown => "found down after a reboot or power failure",
        TransitionCause::Died => "died",
        TransitionCause::UserDown => "shut down from inside",
    };
    match signal.filter(|_| cause == TransitionCause::Died) {
        Some(signal) => format!("{description} on {node} (signal {signal})"),
        None => format!("{description} on {node}"),
    }
}
