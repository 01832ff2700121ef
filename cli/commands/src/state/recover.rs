//! The `gantry state recover` command.

use gantry_framework::confirm::prompt_for_name;
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::machine::LocalLogSummary;
use gantry_framework::output::time::format_time;
use serde_json::json;

use crate::installation::unit::print_start_hint;
use crate::state::{CHECK_INSTANCES_NOTE, NEW_KEY_NOTE};

/// Continue with this node alone after voting nodes or log entries are lost
///
/// A cluster works as long as more than half of its voting nodes do. If the others are lost for
/// good, this node can continue alone as the master. Everything that is missing in its log is lost:
/// the command shows how recent the log is, and asks for confirmation. If several nodes are left,
/// use the one with the most recent log.
///
/// The command also works if this node has only an older copy of the log, or has lost its journal.
///
/// Stop the daemon of this node first. If one of the other nodes can still be started, start that
/// node instead, because then nothing is lost. Voting nodes that return later put their log aside
/// as soon as they reach this node, and have no vote any more.
///
/// Example: gantry state recover
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Args {
    /// Do not ask for confirmation
    #[arg(long)]
    yes_do_it: bool,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let state_dir = ctx.state_dir();
    let machine = ctx.machine.clone();
    let local = machine.summarize_log(state_dir.clone()).await?;
    for line in summary_lines(ctx, &local) {
        ctx.print_line(&line)?;
    }
    let question = "To accept this loss, type the name of the cluster: ";
    if !args.yes_do_it && !prompt_for_name(ctx, question, local.cluster_name.as_str()).await? {
        ctx.warn("Nothing was changed.")?;
        return Err(CommandError::new(CommandErrorKind::Declined, Failure::Declined));
    }
    let old_log = machine.recover_state(state_dir.clone()).await?;
    ctx.set_document(json!({
        "cluster_name": local.cluster_name,
        "node_name": local.node_name,
        "last_entry": local.last_revision,
        "last_time_us": local.last_entry_time.0,
        "voters": local.voters,
        "old_log": old_log,
    }));
    ctx.print_line(&format!("Node {} is now the only voting node.", local.node_name))?;
    ctx.print_line(&format!("Its old log was moved to {}", old_log.display()))?;
    print_start_hint(ctx, &state_dir)?;
    ctx.print_line(CHECK_INSTANCES_NOTE)?;
    ctx.print_line(NEW_KEY_NOTE)?;
    ctx.print_line(super::MORE_CANDIDATES_NOTE)
}

fn summary_lines(ctx: &Context<'_>, local: &LocalLogSummary) -> Vec<String> {
    let at = format_time(local.last_entry_time, &(ctx.io.time_zone)());
    let others: Vec<&str> = local
        .voters
        .iter()
        .map(String::as_str)
        .filter(|voter| *voter != local.node_name.as_str())
        .collect();
    let mut lines = vec![
        format!(
            "Node {} has the log of cluster {} up to entry {} of {at}:",
            local.node_name, local.cluster_name, local.last_revision.0
        ),
        format!(
            "Nodes: {}, instances: {}, unfinished jobs: {}.",
            local.n_nodes, local.n_instances, local.n_unfinished
        ),
        match others.as_slice() {
            [] => "No other node had a vote.".to_owned(),
            others => format!("The other voters were: {}.", others.join(", ")),
        },
        "Everything recorded after that entry will be lost: jobs, new instances, changes.".into(),
    ];
    match local.journal_revision {
        Some(known) if known > local.last_revision => lines
            .push(format!("Entries are missing: this node has already acted on entry {known}.",)),
        Some(_) => {}
        None => lines.push(
            "The journal of this node is missing or damaged, and will be replaced: unfinished jobs \
             may repeat steps on this node."
                .into(),
        ),
    }
    if !local.has_cluster_key {
        lines.push(
            "This node does not have the cluster key for this log: no node can join and no \
             certificate can be renewed until you copy the file cluster.key to its state \
             directory, from another candidate or from the same backup as the log."
                .into(),
        );
    }
    lines
}
