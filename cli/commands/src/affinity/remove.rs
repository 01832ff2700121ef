//! The `gantry affinity remove` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::options::JobArgs;
use gantry_model::names::AffinityName;

use super::members;

/// Remove a rule, or take instances out of one
///
/// Example: gantry affinity remove db
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the rule
    #[arg(value_name = "RULE")]
    rule: AffinityName,
    /// Instances that leave the rule; the default is all
    #[arg(value_name = "INSTANCE")]
    instances: Vec<String>,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let rule = &args.rule;
    let mut members = members::query(ctx, &args.instances).await?;
    members.retain_mut(|member| {
        let was_together = member.affinity.together.take_if(|own| own == rule).is_some();
        member.affinity.apart.remove(rule) || was_together
    });
    if members.is_empty() {
        let which =
            if args.instances.is_empty() { "no instance" } else { "none of these instances" };
        let text = format!("{which} has rule {rule}; `gantry affinity list` shows the rules");
        return Err(CommandError::argument(text));
    }
    members::store(ctx, members, &args.job).await
}
