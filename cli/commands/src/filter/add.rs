//! `gantry filter add`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::parse::number::whole_number;
use gantry_model::config::job_filters::{FilterAction, JobFilter, Predicates};
use gantry_model::ids::{FilterUuid, JobId};
use gantry_model::messages::ChangeQueue;
use serde_json::json;

/// Add a rule that pauses, rejects or limits jobs, and print its UUID
///
/// Rules apply to jobs that have not started, including the jobs with which the master restarts
/// guests. They are tried in the order of their priority, and the first one that matches decides.
///
/// Example: gantry filter add --action PAUSE --predicates '[["jobid", [">", "id", "watermark"]]]'
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    rule: RuleArgs,
}

/// Options that define a job filter rule.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct RuleArgs {
    /// Rules with lower numbers are tried first
    #[arg(long, value_name = "N", default_value_t = 0,
        value_parser = whole_number::<u32>(0, u32::MAX.into(), "a whole number (0 or more)"))]
    priority: u32,
    /// JSON list of conditions that a job must all meet; the default matches every job
    ///
    /// Each is a pair of "jobid", "opcode" or "reason", and an expression. "jobid" has the field
    /// id, and "watermark" stands for the last job before the rule. "opcode" has OP_ID and the
    /// opcode's other fields. "reason" has source, reason and timestamp.
    #[arg(long, value_name = "JSON")]
    predicates: Option<Predicates>,
    /// ACCEPT, PAUSE, REJECT, CONTINUE, or 'RATE_LIMIT N' to run at most N of the jobs at once
    #[arg(long, value_name = "ACTION", default_value = "CONTINUE")]
    action: FilterAction,
}

impl RuleArgs {
    /// Stores the rule under `uuid`.
    pub(super) async fn store(
        self,
        ctx: &mut Context<'_>,
        uuid: FilterUuid,
    ) -> Result<(), CommandError> {
        let filter = JobFilter {
            uuid,
            priority: self.priority,
            // The master sets the watermark.
            watermark: JobId(0),
            predicates: self.predicates.unwrap_or_default(),
            action: self.action,
            reason: ctx.reason(),
        };
        ctx.client().await?.change_queue(&ChangeQueue::SetFilter(Box::new(filter))).await?;
        ctx.set_document(json!({ "uuid": uuid }));
        ctx.print_line(&uuid.to_string())
    }
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    args.rule.store(ctx, FilterUuid(uuid::Uuid::new_v4())).await
}
