//! `gantry cluster merge`, also available as `cluster-merge`.

use std::path::PathBuf;

use clap::ValueEnum;
use futures_util::future::BoxFuture;
use gantry_client::cross_cluster::{
    MergeError, MergeEvent, MergeFailure, MergeOptions, MergeState, MergeStatus, MergeSummary,
    RestartPolicy, SourceCluster, plan_merge,
};
use gantry_client::{Client, ClientError};
use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::{Connector, Context};
use gantry_framework::error::CommandError;
use gantry_framework::parse::arguments::parse_address;
use gantry_framework::parse::duration::parse_duration;
use gantry_model::ids::ClusterUuid;
use gantry_model::messages::GroupConflictPolicy;
use gantry_model::names::{InstanceName, join_names};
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
    fn merge_options(&self, ctx: &Context<'_>) -> MergeOptions {
        MergeOptions {
            groups: self.groups.map(|groups| match groups {
                Groups::Merge => GroupConflictPolicy::Merge,
                Groups::Rename => GroupConflictPolicy::Rename,
            }),
            is_strict: self.parameter_conflicts == Conflicts::Strict,
            restart: match self.restart {
                Restart::All => RestartPolicy::All,
                Restart::Up => RestartPolicy::Up,
                Restart::None => RestartPolicy::None,
            },
            may_stop_instances: !self.skip_stop_instances,
            shutdown_timeout: self.shutdown_timeout,
            watcher_pause: self.watcher_pause_period,
            jobs: ctx.job_options(),
        }
    }
}

/// The cluster that the arguments name.
struct OtherCluster {
    uuid: ClusterUuid,
    certificate_dir: PathBuf,
    endpoint: Option<String>,
    connector: Connector,
}

impl SourceCluster for OtherCluster {
    fn cluster_uuid(&self) -> ClusterUuid {
        self.uuid
    }

    fn connect(&self, address: Option<String>) -> BoxFuture<'_, Result<Client, ClientError>> {
        let endpoint = address.or_else(|| self.endpoint.clone());
        Box::pin(self.connector.connect(self.certificate_dir.clone(), endpoint))
    }
}

const RESUME_HINT: &str = "run the same command again to continue";

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let other = OtherCluster {
        // Take the id from the certificate, because the other cluster may no longer exist.
        uuid: ctx.machine.cluster_of_certificate(&args.other)?,
        certificate_dir: args.other.clone(),
        endpoint: args.other_endpoint.clone(),
        connector: ctx.connector(),
    };
    let client = ctx.client().await?;
    let options = args.merge_options(ctx);
    let mut printer = EventPrinter { shows_warnings: true, result: Ok(()) };
    let plan = plan_merge(&other, &client, options, |event| printer.print(ctx, event)).await;
    let plan = plan.map_err(convert_error)?;
    printer.result?;
    print_status(ctx, plan.status())?;
    match plan.status() {
        MergeStatus::Finished => return Ok(()),
        _ if args.dry_run => return ctx.print_line("Nothing was changed."),
        MergeStatus::Ready(summary) if !summary.has_ended && !args.force => {
            let question = format!(
                "This shuts down its {} running instance(s), and ends it for good.\nContinue?",
                summary.running.len()
            );
            confirm_or_abort(ctx, &question, "Merge the clusters").await?;
        }
        MergeStatus::Ready(_) | MergeStatus::Unfinished { .. } => {}
    }

    ctx.hint_if_interrupted = Some(RESUME_HINT.to_owned());
    let mut printer = EventPrinter { shows_warnings: false, result: Ok(()) };
    let merged = plan.run(|event| printer.print(ctx, event)).await;
    let outcome = merged.map_err(|failure| report_failure(ctx, failure))?;
    printer.result?;
    ctx.set_document(json!({ "nodes": outcome.nodes, "started": outcome.started }));
    ctx.print_message("The clusters are merged. Check the result with `gnt-cluster verify`.")
}

fn print_status(ctx: &mut Context<'_>, status: &MergeStatus) -> Result<(), CommandError> {
    match status {
        MergeStatus::Ready(MergeSummary { cluster, n_nodes, n_instances, .. }) => {
            ctx.print_line(&format!(
                "Cluster {cluster} can be merged: {n_nodes} node(s), {n_instances} instance(s)."
            ))
        }
        MergeStatus::Unfinished { nodes, instances } => {
            let mut left: Vec<&str> = nodes.iter().map(|node| node.as_str()).collect();
            left.extend(instances.iter().map(InstanceName::as_str));
            ctx.set_document(json!({ "left": left }));
            ctx.print_line(&format!("An earlier merge has left: {}", join_names(left)))
        }
        MergeStatus::Finished => {
            ctx.set_document(json!({ "left": [] }));
            ctx.print_line("That cluster has already been merged into this one.")
        }
    }
}

/// Prints the progress of a merge. A failed write does not interrupt it, because guests are down.
struct EventPrinter {
    /// The configurations are compared several times, with the same warnings.
    shows_warnings: bool,
    /// The first write error.
    result: Result<(), CommandError>,
}

impl EventPrinter {
    fn print(&mut self, ctx: &mut Context<'_>, event: MergeEvent) {
        if self.result.is_ok() {
            self.result = self.try_print(ctx, event);
        }
    }

    fn try_print(&self, ctx: &mut Context<'_>, event: MergeEvent) -> Result<(), CommandError> {
        match event {
            MergeEvent::Compared(report) => {
                ctx.set_document(json!(report));
                for conflict in &report.conflicts {
                    ctx.warn(&format!("Conflict: {conflict}"))?;
                }
                if self.shows_warnings && report.conflicts.is_empty() {
                    for warning in &report.warnings {
                        ctx.warn(&format!("Warning: {warning}"))?;
                    }
                }
                Ok(())
            }
            MergeEvent::StoppingInstances => ctx.print_line("Shutting down its instances"),
            MergeEvent::EndingSource(name) => ctx.print_line(&format!("Ending cluster {name}")),
            MergeEvent::AddingConfiguration => ctx.print_line("Adding its configuration"),
            MergeEvent::MovingNode(name) => ctx.print_line(&format!("Moving node {name}")),
            MergeEvent::StartingInstances(names) => {
                ctx.print_line(&format!("Starting {} instance(s)", names.len()))
            }
        }
    }
}

/// Errors of the other cluster lose their usual hints, which refer to this one's daemon and jobs.
fn convert_error(error: MergeError) -> CommandError {
    match error {
        MergeError::SourceUnavailable(source) => {
            let hint = "this concerns the other cluster; --other-endpoint must name one of its \
                        master candidates";
            CommandError::from(source).without_hints().hint(hint)
        }
        MergeError::SourceRequest(source) | MergeError::DestinationRequest(source) => source.into(),
        MergeError::DestinationJob(source) => source.into(),
        MergeError::Shutdown(source) => CommandError::from(source).without_hints(),
        MergeError::NodeUnreachable { node, source } => {
            let hint = format!("node {node} must be reachable from this cluster");
            CommandError::from(*source).without_hints().hint(hint)
        }
        MergeError::InstancesRunning { cluster, instances } => {
            let names = join_names(instances.iter().map(InstanceName::as_str));
            let text = format!("these instances of cluster {cluster} are not stopped: {names}");
            CommandError::failure(text).hint("stop them, or leave out --skip-stop-instances")
        }
        MergeError::Conflicts { .. } | MergeError::NodeNotJoined(_) => CommandError::failure(error),
    }
}

/// Converts a failure into an error whose hints say what to do next.
fn report_failure(ctx: &mut Context<'_>, failure: MergeFailure) -> CommandError {
    let error = convert_error(*failure.error);
    match failure.state {
        MergeState::Unchanged => error,
        MergeState::SourceInService { cluster, is_watcher_paused } => {
            if is_watcher_paused {
                let warning =
                    "Its guests stay down until you run `gnt-cluster watcher continue` there.";
                // The failure of the merge matters more than that of this write.
                drop(ctx.warn(warning));
            }
            error.hint(format!("cluster {cluster} stays in service"))
        }
        MergeState::SourceEnded { cluster } => {
            error.hint(format!("cluster {cluster} has ended; {RESUME_HINT}"))
        }
        MergeState::NodePending { node, tags } => error
            .without_hints()
            .hint(format!("to move it by hand, run `gantry node add --readd {node}`"))
            .hint(format!("to give it up, run `gnt-node remove-tags {node} {}`", tags.join(" ")))
            .hint(RESUME_HINT),
        MergeState::Unfinished => error.hint(RESUME_HINT),
        MergeState::Merged => error.hint(
            "the clusters are merged; `gnt-job list --error` shows which instances did not start",
        ),
    }
}
