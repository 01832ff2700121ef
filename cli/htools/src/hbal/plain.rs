//! `gantry cluster balance`: what `hbal -L -X` does, with a table and a question.

use std::sync::Arc;

use clap::{Args as _, FromArgMatches as _};
use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::options::Priority;
use gantry_framework::output::table::{Column, format_plain_table};
use gantry_placement::balance::Step;
use gantry_placement::cluster::{Cluster, Placement, PrepareOptions};
use gantry_placement::score::{Balance, unavoidable_n1_score};
use gantry_placement::text::DuplicateNames;
use serde_json::json;

use super::report::{build_job_sets, print_cost};
use super::{Args, InitialState, choose_group, exec};
use crate::output::error;
use crate::source::build_cluster;

/// Spread the instances evenly over the nodes
///
/// It shows the moves and asks. Running guests migrate, and none is restarted. The master carries
/// out the moves as a workflow, which continues after Ctrl-C. `gantry placement hbal` has more
/// options.
///
/// Example: gantry cluster balance --plan
///
/// Example: gantry cluster balance --group default
#[derive(Clone, Debug, clap::Args)]
pub struct BalanceArgs {
    /// Node group to balance; required if there is more than one
    #[arg(short = 'G', long, value_name = "GROUP")]
    group: Option<String>,
    /// Make no move that copies a disk
    #[arg(long)]
    no_disk_moves: bool,
    /// Show the moves, but do not make them
    #[arg(long)]
    plan: bool,
}

impl BalanceArgs {
    /// The options of `hbal` that mean the same.
    fn to_hbal_args(&self) -> Result<Args, clap::Error> {
        let mut words = vec!["hbal", "-L", "--time-limit=1m"];
        words.extend(self.no_disk_moves.then_some("--no-disk-moves"));
        let command = Args::augment_args(clap::Command::new("hbal"));
        Args::from_arg_matches(&command.try_get_matches_from(words)?)
    }
}

/// Runs `gantry cluster balance`.
///
/// # Errors
/// If the group is unknown or ambiguous, the user declines, or a move fails.
pub async fn balance_cluster(ctx: &mut Context<'_>, own: BalanceArgs) -> Result<(), CommandError> {
    let args = own.to_hbal_args().map_err(error)?;
    let description = args.source.load_description(ctx, &[], DuplicateNames::Reject).await?;
    let kvm_node_memory_mib = args.source.kvm_node_memory_mib();
    let mut preparation = PrepareOptions { kvm_node_memory_mib, ..PrepareOptions::default() };
    args.moves.apply_to(&mut preparation);
    let mut cluster = Arc::new(build_cluster(ctx, description, &preparation, 0)?);
    let group = choose_group(ctx, &cluster, own.group.as_deref())?;
    let options = args.moves.balance_options(&args.enough, false);

    let layout = args.source.layout(&cluster);
    let score = Balance::new(&cluster, &layout, &group.nodes).score();
    let optimum = unavoidable_n1_score(&cluster, &layout, &group.nodes);
    let has_work = score - optimum >= options.optimum_tolerance || layout.has_split_rule(&cluster);
    let start = InitialState { layout, score };
    let mut solution = None;
    if !group.instances.is_empty() && has_work {
        solution =
            Some(exec::find_moves(ctx, &args, &mut cluster, &start, &group, &options).await?);
    }
    let Some(solution) = solution.filter(|solution| !solution.steps.is_empty()) else {
        ctx.set_document(json!({ "moves": [] }));
        if start.layout.has_broken_rule(&cluster, &group.instances) {
            ctx.print_line("No possible move repairs the rules; see `gantry affinity list`.")?;
        }
        return ctx.print_line("No move would improve the balance.");
    };

    print_moves(ctx, &cluster, &solution.steps)?;
    print_cost(ctx, &cluster, &solution)?;
    if own.plan {
        return ctx.print_line("Nothing was moved.");
    }
    confirm_or_abort(ctx, "Make these moves?", "Move the instances").await?;
    let sets = build_job_sets(&args, &cluster, &solution);
    exec::execute_job_sets(ctx, Priority::Normal.number(), &cluster, &sets).await
}

fn print_moves(
    ctx: &mut Context<'_>,
    cluster: &Cluster,
    steps: &[Step],
) -> Result<(), CommandError> {
    let description = &cluster.description;
    let nodes = |placement: Placement| -> Vec<&str> {
        placement.nodes().map(|node| description.node(node).name.as_str()).collect()
    };
    let mut rows = Vec::new();
    let mut moves = Vec::new();
    for step in steps {
        let name = &description.instance(step.instance).name;
        let (from, to) = (nodes(step.from), nodes(step.to));
        rows.push(vec![name.clone(), from.join(","), to.join(",")]);
        moves.push(json!({ "instance": name, "from": from, "to": to }));
    }
    ctx.set_document(json!({ "moves": moves }));
    let lines =
        format_plain_table(&["Instance", "From", "To"].map(Column::left), &rows, true, None);
    lines.iter().try_for_each(|line| ctx.print_line(line))
}
