//! The `gantry affinity add` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::options::JobArgs;
use gantry_model::config::is_reserved_word;
use gantry_model::names::AffinityName;

use super::members::{self, Member};

/// Create a rule, or add instances to one
///
/// The allocator, maintenance and the automatic failover follow the rule where they can. Nothing
/// moves now; `gantry cluster balance` does that.
///
/// Example: gantry affinity add --apart pair db1 web1
#[derive(Clone, Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("kind").required(true))]
pub(crate) struct Args {
    /// Keep the instances on different nodes
    #[arg(long, group = "kind")]
    apart: bool,
    /// Keep the instances on one node; an instance can have one such rule
    #[arg(long, group = "kind")]
    together: bool,
    /// Name of the rule
    #[arg(value_name = "RULE")]
    rule: AffinityName,
    /// Instances that the rule applies to
    #[arg(value_name = "INSTANCE", required = true)]
    instances: Vec<String>,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let rule = &args.rule;
    if is_reserved_word(rule.as_str()) {
        return Err(CommandError::argument(format!("{rule} means no rule; choose another name")));
    }
    let mut members = members::query(ctx, &args.instances).await?;
    for member in &mut members {
        if args.apart {
            member.affinity.apart.insert(rule.clone());
        } else if let Some(old) = member.affinity.together.replace(rule.clone())
            && old != *rule
        {
            let name = &member.name;
            return Err(CommandError::argument(format!(
                "rule {old} already keeps {name} with other instances; add these to {old}, or \
                 first run `gantry affinity remove {old} {name}`"
            )));
        }
    }
    check_rule(&members::query(ctx, &[]).await?, &members, &args)?;
    members::store(ctx, members, &args.job).await
}

/// Each instance has its own job, so a refusal of one would leave the rule with the others.
fn check_rule(all: &[Member], changed: &[Member], args: &Args) -> Result<(), CommandError> {
    let rule = &args.rule;
    let has_other_kind = |Member { affinity, .. }: &Member| {
        if args.apart {
            affinity.together.as_ref() == Some(rule)
        } else {
            affinity.apart.contains(rule)
        }
    };
    if all.iter().any(has_other_kind) {
        let kind = if args.apart { "together" } else { "apart" };
        let text = format!("rule {rule} keeps instances {kind}; choose another name");
        return Err(CommandError::argument(text));
    }
    for member in changed {
        for other in changed.iter().chain(all).filter(|other| other.name != member.name) {
            if let Some(contradiction) = member.affinity.find_contradiction(&other.affinity) {
                let text = format!("{contradiction} for {} and {}", member.name, other.name);
                return Err(CommandError::argument(text));
            }
        }
    }
    Ok(())
}
