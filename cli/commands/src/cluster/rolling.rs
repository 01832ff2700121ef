//! Starts, continues and aborts the rolling workflows of `maintain` and `upgrade`.

use gantry_client::Client;
use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::target_nodes::{NodesArgs, TargetNode, failure_reason};
use gantry_framework::workflows::{
    MAY_HAVE_STARTED_HINT, abort_workflow, check_succeeded, follow_workflow, job_defaults,
};
use gantry_model::ids::WorkflowId;
use gantry_model::messages::RunShell;
use gantry_model::names::{NodeName, join_names};
use gantry_model::units::Millis;
use gantry_model::workflows::{
    Departure, GuestMove, MoveMethod, PlannedDeparture, RollingProgress, RollingSpec, WorkflowKind,
    WorkflowPreview, WorkflowProgress, WorkflowRecord, WorkflowSpec, WorkflowStatus,
};
use serde_json::json;

use crate::node::departures::{print_departures, to_document};

/// A rolling workflow, and how to start it.
pub(super) struct RollingTask {
    /// [`run_rolling`] fills in the nodes.
    pub(super) spec: RollingSpec,
    /// The command line of each step.
    pub(super) commands: Vec<String>,
    pub(super) program: Option<NewProgram>,
    pub(super) only_plan: bool,
    pub(super) force: bool,
}

/// A binary that is copied to all nodes first, because it is too large for the cluster's log.
pub(super) struct NewProgram {
    pub(super) bytes: Vec<u8>,
    /// On a node, the file's path is the daemon's path, followed by this text and the node's name.
    pub(super) infix: String,
}

/// Starts the workflow on the selected nodes, or continues the unfinished one, and watches it.
pub(super) async fn run_rolling(
    ctx: &mut Context<'_>,
    selected: &NodesArgs,
    mut task: RollingTask,
) -> Result<(), CommandError> {
    let mut nodes = selected.resolve(ctx).await?;
    task.spec.nodes = nodes.iter().map(|node| node.name.clone()).collect();
    task.spec.last_node = ctx.machine.node_name(&ctx.state_dir());
    let client = ctx.client().await?;
    let unfinished = find_unfinished(&client).await?;
    if let Some(record) = &unfinished {
        let pending = progress_of(record).pending;
        if task.only_plan {
            ctx.print_line(&format!("Unfinished on {}", join_pending_nodes(record)))?;
        }
        nodes.retain(|node| pending.contains(&node.name));
    } else {
        show_plan(ctx, &client, &task).await?;
    }
    if task.only_plan {
        return ctx.print_line("Nothing was changed.");
    }
    if unfinished.is_none() && !task.force {
        confirm_or_abort(ctx, &format!("Begin on {} node(s)?", nodes.len()), "Begin").await?;
    }
    if let Some(program) = &task.program {
        ctx.print_line("Copying the program")?;
        for node in &nodes {
            copy_program(&client, node, program, task.spec.timeout).await?;
        }
    }
    ctx.hint_if_interrupted = Some(MAY_HAVE_STARTED_HINT.to_owned());
    if let Some(record) = unfinished {
        client.continue_rolling_workflow(record.id, task.spec, task.commands).await?;
        ctx.print_line(&format!("Continuing on {}", join_pending_nodes(&record)))?;
        return watch(ctx, &client, record.id, record.log_serial()).await;
    }
    let defaults = job_defaults(ctx);
    let workflow = client.start_rolling_workflow(task.spec, task.commands, defaults).await?;
    watch(ctx, &client, workflow, 0).await
}

/// Aborts the unfinished maintenance or upgrade, which brings the guests back.
pub(super) async fn abort(ctx: &mut Context<'_>, force: bool) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let Some(record) = find_unfinished(&client).await? else {
        ctx.set_document(json!({ "nodes": [] }));
        return ctx.print_line("No maintenance is in progress.");
    };
    ctx.set_document(json!({ "nodes": progress_of(&record).pending }));
    abort_workflow(ctx, record.id, force).await
}

/// There is at most one, because they conflict.
async fn find_unfinished(client: &Client) -> Result<Option<WorkflowRecord>, CommandError> {
    for workflow in client.list_workflows().await? {
        let is_rolling = matches!(workflow.kind, WorkflowKind::Maintenance | WorkflowKind::Upgrade);
        if is_rolling && !workflow.status.is_final() {
            return Ok(Some(client.query_workflow(workflow.id).await?));
        }
    }
    Ok(None)
}

fn progress_of(record: &WorkflowRecord) -> RollingProgress {
    if let WorkflowProgress::Rolling(progress) = &record.progress {
        progress.clone()
    } else {
        RollingProgress::default()
    }
}

fn join_pending_nodes(record: &WorkflowRecord) -> String {
    let pending = progress_of(record).pending;
    join_names(pending.iter().map(NodeName::as_str))
}

async fn show_plan(
    ctx: &mut Context<'_>,
    client: &Client,
    task: &RollingTask,
) -> Result<(), CommandError> {
    let preview = client.preview_workflow(WorkflowSpec::Rolling(task.spec.clone())).await?;
    let WorkflowPreview::Rolling(preview) = preview else {
        return Err(CommandError::failure("the master has planned another kind of workflow"));
    };
    ctx.set_document(
        json!({ "rounds": preview.rounds, "moves": to_document(&preview.departures) }),
    );
    if task.spec.guests.is_some() {
        for command in &task.commands {
            ctx.print_line(&format!("Command: {command}"))?;
        }
    }
    for (number, round) in (1..).zip(&preview.rounds) {
        ctx.print_line(&format!("Round {number}: {}", round.join(", ")))?;
    }
    let notable: Vec<_> = preview.departures.iter().filter(|planned| is_notable(planned)).collect();
    if notable.is_empty() {
        return Ok(());
    }
    ctx.print_line("All guests migrate and come back, except these:")?;
    print_departures(ctx, &notable)
}

/// A cluster may have thousands of guests that simply migrate.
fn is_notable(planned: &PlannedDeparture) -> bool {
    !matches!(
        planned.departure,
        Departure::Moves(GuestMove {
            method: MoveMethod::Live,
            copies_disks: false,
            uses_replica: false,
            conflict: None,
            ..
        })
    )
}

async fn copy_program(
    client: &Client,
    node: &TargetNode,
    program: &NewProgram,
    timeout: Millis,
) -> Result<(), CommandError> {
    let failed =
        |error| CommandError::failure(format!("{}: {}", node.name, failure_reason(&error)));
    let print_path = RunShell { command: r#"printf %s "$GANTRY_PROGRAM""#.to_owned(), timeout };
    let old_path = client.run_shell(node.uuid, &print_path).await.map_err(failed)?.output;
    let path = format!("{old_path}{}{}", program.infix, node.name);
    client.put_file(node.uuid, &path, &program.bytes, 0o755).await.map_err(failed)
}

async fn watch(
    ctx: &mut Context<'_>,
    client: &Client,
    workflow: WorkflowId,
    log_after: u64,
) -> Result<(), CommandError> {
    let summary = follow_workflow(ctx, workflow, log_after).await?;
    if ctx.json() {
        let done = progress_of(&client.query_workflow(workflow).await?).done;
        let mut document = ctx.take_document().unwrap_or_default();
        document["done"] = json!(done);
        ctx.set_document(document);
    }
    check_succeeded(&summary).map_err(|error| {
        if summary.status == WorkflowStatus::Paused {
            error.hint("to continue with other options, run this command again with them")
        } else {
            error
        }
    })
}
