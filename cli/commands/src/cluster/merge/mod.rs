//! `gantry cluster merge`, also available as `cluster-merge`.
//!
//! No guest runs twice, even if this command is interrupted: the old cluster is retired, with all
//! its guests stopped, before this cluster imports them. After that, tags record the progress.

mod handover;
mod join;

use std::path::PathBuf;

use clap::ValueEnum;
use gantry_framework::context::{Context, OtherCluster};
use gantry_framework::error::CommandError;
use gantry_framework::output::join_names;
use gantry_framework::parse::arguments::parse_address;
use gantry_framework::parse::duration::parse_duration;
use gantry_model::messages::{GroupConflictPolicy, MergeTags};
use gantry_model::units::Millis;
use serde_json::json;

/// Take over the nodes and instances of another cluster
///
/// The guests of the other cluster are shut down, that cluster ends, its nodes join this one, and
/// the guests start again. No disk is copied, and this cluster's guests keep running. All conflicts
/// are listed before anything changes. After an interruption, run the same command again.
///
/// Example: gantry cluster merge --groups rename --other-endpoint east.example:1811 /root/for-east
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Directory with an administrator's certificate for the other cluster
    ///
    /// `gantry cluster issue-certificate --role admin` makes one there.
    #[arg(value_name = "DIR")]
    other: PathBuf,
    /// Address of a master candidate of the other cluster
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    other_endpoint: Option<String>,
    /// What to do with node groups of the same name; by default they are a conflict
    #[arg(long, value_name = "STRATEGY")]
    groups: Option<Groups>,
    /// What to do if the clusters have different defaults
    #[arg(long, value_name = "STRATEGY", default_value = "strict")]
    parameter_conflicts: Conflicts,
    /// Which of its instances to start afterwards
    #[arg(long, value_name = "WHICH", default_value = "up")]
    restart: Restart,
    /// Refuse if one of its instances is running, instead of shutting it down
    #[arg(long)]
    skip_stop_instances: bool,
    /// Time for each guest to shut down before it is killed
    #[arg(long, value_name = "TIME", default_value = "120", value_parser = parse_duration)]
    shutdown_timeout: Millis,
    /// Time for which the other cluster restarts no guest, in case this command is interrupted
    #[arg(short = 'p', long, value_name = "TIME", default_value = "30m",
        value_parser = parse_duration)]
    watcher_pause_period: Millis,
    /// Only list the conflicts
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Groups {
    /// Put the nodes of both into one group
    Merge,
    /// Append the other cluster's name to its group
    Rename,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Conflicts {
    /// Refuse
    Strict,
    /// Warn, and use this cluster's defaults
    Warn,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Restart {
    /// All that are not marked offline
    All,
    /// Those that were running
    Up,
    /// Leave all stopped
    None,
}

impl Args {
    fn group_conflict_policy(&self) -> Option<GroupConflictPolicy> {
        self.groups.map(|groups| match groups {
            Groups::Merge => GroupConflictPolicy::Merge,
            Groups::Rename => GroupConflictPolicy::Rename,
        })
    }

    /// Returns the other cluster as a destination, at `address` or else at its usual endpoint.
    fn destination(&self, address: Option<&str>) -> OtherCluster {
        let address = address.map(str::to_owned).or_else(|| self.other_endpoint.clone());
        OtherCluster::new(self.other.clone(), address)
    }
}

const RESUME_HINT: &str = "run the same command again to continue";

/// Replaces the usual hints, which refer to this cluster's daemon and jobs.
fn with_other_cluster_hint(error: CommandError) -> CommandError {
    let hint = "this concerns the other cluster; --other-endpoint must name one of its master \
                candidates";
    CommandError { hints: vec![hint.to_owned()], ..error }
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    // Take the cluster's id from the certificate, because the other cluster may no longer exist.
    let tags = MergeTags::for_cluster(ctx.machine.cluster_of_certificate(&args.other)?);
    if ctx.client().await?.query_cluster().await?.cluster.tags.contains(&tags.added) {
        let pending = join::query_pending_names(ctx, &tags).await?;
        ctx.set_document(json!({ "left": pending }));
        if pending.is_empty() {
            return ctx.print_line("That cluster has already been merged into this one.");
        }
        ctx.print_line(&format!(
            "An earlier merge has left: {}",
            join_names(pending.iter().map(String::as_str))
        ))?;
    } else {
        let mut other = args.destination(None);
        let result = handover::take_over(ctx, &mut other, &args, &tags).await;
        other.close().await;
        result?;
    }
    if args.dry_run {
        return ctx.print_line("Nothing was changed.");
    }
    ctx.hint_if_interrupted = Some(RESUME_HINT.to_owned());
    let nodes =
        join::move_nodes(ctx, &args, &tags).await.map_err(|error| error.hint(RESUME_HINT))?;
    let started = join::start_instances(ctx, args.restart, &tags).await?;
    ctx.set_document(json!({ "nodes": nodes, "started": started }));
    ctx.print_line("The clusters are merged. Check the result with `gnt-cluster verify`.")
}
