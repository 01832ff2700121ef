//! The `gantry job list` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::{Listing, list};
use gantry_framework::options::{FilterArgs, ListArgs, UnitsArgs};
use gantry_framework::parse::filter::{RowKey, parse_row_selection};
use gantry_model::opcodes::JobStatus;
use gantry_model::query::{Filter, FilterValue, Resource};

pub(super) const DEFAULT_FIELDS: [&str; 3] = ["id", "status", "summary"];

/// List jobs and their states
///
/// By default, the fields are id, status and summary. `gantry job list-fields` shows all fields.
///
/// Example: gantry job list --running -o +received_ts
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// What to list: job numbers, or one filter
    #[arg(value_name = "JOB")]
    jobs: Vec<String>,
    /// Also list the newest archived jobs, and mark them (slow)
    #[arg(long)]
    archived: bool,
    #[command(flatten)]
    status: StatusArgs,
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    list: ListArgs,
}

/// Options that select jobs by status. A job is listed if it matches any of them.
#[derive(Clone, Copy, Debug, clap::Args)]
struct StatusArgs {
    /// Only list jobs that have not started yet or are being canceled
    #[arg(long)]
    pending: bool,
    /// Only list running jobs
    #[arg(long)]
    running: bool,
    /// Only list failed jobs
    #[arg(long)]
    error: bool,
    /// Only list jobs that have ended
    #[arg(long)]
    finished: bool,
}

impl StatusArgs {
    /// Returns a filter for the selected statuses, or `None` if no option was given.
    fn filter(self) -> Option<Filter> {
        let is_given = self.pending || self.running || self.error || self.finished;
        let statuses = JobStatus::ALL.into_iter().filter(|status| self.includes(*status));
        let words = statuses.map(|status| FilterValue::Text(status.as_str().to_owned()));
        is_given.then(|| Filter::one_of("status", words))
    }

    fn includes(self, status: JobStatus) -> bool {
        let by_state = match status {
            JobStatus::Queued | JobStatus::Waiting | JobStatus::Canceling => self.pending,
            JobStatus::Running => self.running,
            JobStatus::Error => self.error,
            JobStatus::Canceled | JobStatus::Success => false,
        };
        by_state || (self.finished && status.is_final())
    }
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let selection = parse_row_selection(&args.jobs, args.filter.force_filter, RowKey::JobId)?;
    let listing = Listing {
        resource: Resource::Job,
        selection,
        extra_filter: args.status.filter(),
        archived: args.archived,
        default_fields: &DEFAULT_FIELDS,
        args: &args.list,
        units: UnitsArgs::default(),
    };
    list(ctx, listing).await
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: C85
    #[test]
    fn status_options_can_be_combined() {
        let none = StatusArgs { pending: false, running: false, error: false, finished: false };
        let statuses = |args: StatusArgs| {
            let statuses = JobStatus::ALL.into_iter().filter(move |status| args.includes(*status));
            statuses.map(JobStatus::as_str).collect::<Vec<_>>()
        };
        let pending = StatusArgs { pending: true, ..none };
        assert_eq!(statuses(pending), ["queued", "waiting", "canceling"]);
        let finished = StatusArgs { finished: true, ..none };
        assert_eq!(statuses(finished), ["canceled", "success", "error"]);
        let two = StatusArgs { running: true, error: true, ..none };
        assert_eq!(statuses(two), ["running", "error"]);
        assert_eq!(statuses(none), Vec::<&str>::new());
    }
}
