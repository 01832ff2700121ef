//! The main loop: choose a round of nodes, evacuate them, run the steps, verify, move guests back.

use std::time::Duration;

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_quietly;
use gantry_framework::target_nodes::{NodesArgs, failure_reason};
use gantry_htools::RebootPlanner;
use gantry_model::units::Millis;
use gantry_model::verify::Code;
use gantry_wire::hex;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::checks::{await_health, await_quorum, check_health, hand_over};
use super::guests::{
    check_all_migrate, evacuate, list_unmigratable, query_guests, restore_guests, resynchronise,
};
use super::progress::{
    PendingTask, Position, Progress, RollingNode, Stage, join_names, query_nodes,
};
use super::rounds::RoundRules;
use super::steps::{Step, check_is_idle, run_step};

/// How long a returned node may take to become healthy. A lower value would fail on services that
/// start late, and a higher one would report real problems later.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

const RESUME_HINT: &str =
    "run the same command again to continue, or give up with `gnt-cluster maintain --abort`";

/// What happens to the guests of a node while it is being worked on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GuestPolicy {
    Stay,
    Migrate,
    /// Guests that cannot migrate are shut down, and started again afterwards.
    MigrateOrStop,
}

/// The steps to run on each node, and the options for running them.
pub(crate) struct RollingTask {
    pub(crate) steps: Vec<Step>,
    /// A new binary to copy to each node first. It is stored next to the daemon's, as `<name>.new`.
    pub(crate) program: Option<Vec<u8>>,
    pub(crate) guests: GuestPolicy,
    /// The maximum number of nodes per round.
    pub(crate) n_parallel: usize,
    /// The timeout for each step.
    pub(crate) timeout: Millis,
    pub(crate) ignored_errors: Vec<Code>,
    pub(crate) only_plan: bool,
    pub(crate) force: bool,
}

impl RollingTask {
    fn recovery_timeout(&self) -> Duration {
        RECOVERY_TIMEOUT.min(self.timeout.into())
    }

    /// Identifies the task. Limits and options are excluded, because they may change on resuming.
    fn digest(&self) -> String {
        let mut hasher = Sha256::new();
        for step in &self.steps {
            hasher.update(&step.command);
            hasher.update([0]);
        }
        hasher.update(self.program.as_deref().unwrap_or_default());
        hex(&hasher.finalize()[..4])
    }
}

/// Runs the task on the selected nodes, or resumes it on the nodes that remain.
pub(crate) async fn run_rolling(
    ctx: &mut Context<'_>,
    selected: &NodesArgs,
    task: &RollingTask,
) -> Result<(), CommandError> {
    let mut all_nodes = query_nodes(ctx).await?;
    let digest = task.digest();
    let is_new = pending_nodes(&all_nodes).next().is_none();
    let selected = selected.resolve(ctx).await?;
    let is_selected = |node: &RollingNode| selected.iter().any(|target| target.uuid == node.uuid);
    let mut tag_jobs = Vec::new();
    if is_new {
        // Also clear stale tags, which two concurrent clients can leave behind.
        for node in
            all_nodes.iter_mut().filter(|node| is_selected(node) || node.has_progress_tags())
        {
            let todo = is_selected(node)
                .then(|| PendingTask { digest: digest.clone(), serial: node.serial });
            tag_jobs.push(
                node.update_progress(|progress| {
                    *progress = Progress { todo, ..Progress::default() }
                }),
            );
        }
    } else {
        check_can_resume(
            &all_nodes,
            &digest,
            pending_nodes(&all_nodes).all(|node| node.is_offline || is_selected(node)),
        )?;
        ctx.print_line(&format!("Continuing on {}", join_names(pending_nodes(&all_nodes))))?;
    }
    if all_nodes.iter().all(|node| !node.progress.is_out_of_service) {
        check_health(ctx, &task.ignored_errors).await?;
        show_plan(ctx, &all_nodes, task).await?;
    }
    if task.only_plan {
        return ctx.print_line("Nothing was changed.");
    }
    if is_new && !task.force {
        confirm_or_abort(ctx, &format!("Begin on {} node(s)?", selected.len()), "Begin").await?;
    }
    ctx.hint_if_interrupted = Some(RESUME_HINT.to_owned());
    run_quietly(ctx, tag_jobs).await?;
    let mut done = Vec::new();
    while pending_nodes(&all_nodes).next().is_some() {
        let round = run_round(ctx, &all_nodes, task, done.is_empty()).await;
        done.extend(
            round.map_err(|error| error.hint(RESUME_HINT))?.into_iter().map(|node| node.name),
        );
        ctx.set_document(json!({ "done": done }));
        all_nodes = query_nodes(ctx).await?;
        // A different digest means that another command has started its own task.
        if pending_nodes(&all_nodes).any(|node| !node.has_task(&digest)) {
            return Err(superseded_error());
        }
    }
    ctx.print_line("All nodes are done.")
}

/// Moves the guests back and clears the progress tags.
pub(crate) async fn abort(ctx: &mut Context<'_>, force: bool) -> Result<(), CommandError> {
    let mut all_nodes = query_nodes(ctx).await?;
    let online: Vec<RollingNode> =
        all_nodes.iter().filter(|node| !node.is_offline).cloned().collect();
    if !force {
        for node in &online {
            check_is_idle(ctx, node).await?;
        }
    }
    all_nodes.retain(RollingNode::has_progress_tags);
    ctx.set_document(json!({ "nodes": Vec::from_iter(all_nodes.iter().map(|node| &node.name)) }));
    // A running client notices this before its next step. The nodes stay out of service for now.
    let stop = |progress: &mut Progress| {
        *progress =
            Progress { is_out_of_service: progress.is_out_of_service, ..Progress::default() }
    };
    run_quietly(ctx, all_nodes.iter_mut().map(|node| node.update_progress(stop)).collect()).await?;
    let out: Vec<RollingNode> =
        online.iter().filter(|node| node.progress.is_out_of_service).cloned().collect();
    let hint = "run it again; if a node will not return, mark it offline first";
    resynchronise(ctx, &out).await.map_err(|error| error.hint(hint))?;
    restore_guests(ctx, &online).await.map_err(|error| error.hint(hint))?;
    let jobs = all_nodes
        .iter_mut()
        .map(|node| node.update_progress(|progress| progress.is_out_of_service = false))
        .collect();
    run_quietly(ctx, jobs).await?;
    if all_nodes.is_empty() {
        ctx.print_line("No maintenance is in progress.")
    } else {
        ctx.print_line(&format!(
            "The maintenance was aborted; it is not complete on {}.",
            join_names(&all_nodes)
        ))
    }
}

fn superseded_error() -> CommandError {
    CommandError::failure("another command has finished or aborted this work")
}

impl RollingNode {
    fn has_task(&self, digest: &str) -> bool {
        self.progress.todo.as_ref().is_some_and(|todo| todo.digest == digest)
    }
}

fn pending_nodes(all_nodes: &[RollingNode]) -> impl Iterator<Item = &RollingNode> {
    all_nodes.iter().filter(|node| node.progress.todo.is_some())
}

fn check_can_resume(
    all_nodes: &[RollingNode],
    digest: &str,
    are_selected: bool,
) -> Result<(), CommandError> {
    if !are_selected || pending_nodes(all_nodes).any(|node| !node.has_task(digest)) {
        let text = format!(
            "another maintenance or upgrade is unfinished on {}",
            join_names(pending_nodes(all_nodes))
        );
        return Err(CommandError::failure(text)
            .hint("repeat its command to finish it; it is in commands.log, in the state directory")
            .hint("or end it with `gnt-cluster maintain --abort`"));
    }
    match pending_nodes(all_nodes).find(|node| node.is_offline) {
        None => Ok(()),
        Some(RollingNode { name, .. }) => {
            Err(CommandError::failure(format!("{name} is marked offline"))
                .hint(format!("first run `gnt-node modify --offline no {name}`"))
                .hint("or end the maintenance with `gnt-cluster maintain --abort`"))
        }
    }
}

/// Calls `decide` with the current scheduling rules and the names of the remaining nodes.
async fn with_round_rules<T>(
    ctx: &mut Context<'_>,
    all_nodes: &[RollingNode],
    task: &RollingTask,
    decide: impl FnOnce(&RoundRules<'_>, Vec<&str>) -> T,
) -> Result<T, CommandError> {
    let info = ctx.client().await?.query_cluster().await?;
    let groups = if task.n_parallel > 1 { Some(RebootPlanner::load(ctx).await?) } else { None };
    let local_node = ctx.machine.node_name(&ctx.state_dir());
    let rules = RoundRules {
        raft_members: &info.raft_members,
        master: info.master.name.as_str(),
        local_node: local_node.as_ref().map(|name| name.as_str()),
        n_max: task.n_parallel,
        largest_reboot_group: &|names| {
            let largest = groups.iter().flat_map(|groups| groups.largest_group(names));
            largest.map(str::to_owned).collect()
        },
    };
    Ok(decide(&rules, pending_nodes(all_nodes).map(|node| node.name.as_str()).collect()))
}

async fn show_plan(
    ctx: &mut Context<'_>,
    all_nodes: &[RollingNode],
    task: &RollingTask,
) -> Result<(), CommandError> {
    let nodes: Vec<RollingNode> = pending_nodes(all_nodes).cloned().collect();
    let stopped = match task.guests {
        GuestPolicy::Stay => None,
        GuestPolicy::Migrate => {
            check_all_migrate(&query_guests(ctx).await?, &nodes).map(|()| None)?
        }
        GuestPolicy::MigrateOrStop => list_unmigratable(&query_guests(ctx).await?, &nodes),
    };
    let rounds =
        with_round_rules(ctx, all_nodes, task, |rules, pending| rules.plan_all_rounds(pending))
            .await?;
    ctx.set_document(json!({ "rounds": rounds }));
    if task.guests != GuestPolicy::Stay {
        for step in &task.steps {
            ctx.print_line(&format!("Command: {}", step.command))?;
        }
    }
    for (number, round) in (1..).zip(&rounds) {
        ctx.print_line(&format!("Round {number}: {}", round.join(", ")))?;
    }
    if let Some(instances) = stopped {
        ctx.print_line(&format!("These instances will be down for a while: {instances}"))?;
    }
    Ok(())
}

/// Reloads `nodes`, applies `change` to their progress, and returns the updated nodes.
async fn update_progress(
    ctx: &mut Context<'_>,
    nodes: &[RollingNode],
    change: impl Fn(&mut Progress),
) -> Result<Vec<RollingNode>, CommandError> {
    let mut current = query_nodes(ctx).await?;
    current.retain(|node| {
        nodes.iter().any(|old| old.uuid == node.uuid && old.progress.todo == node.progress.todo)
    });
    if current.len() < nodes.len() {
        return Err(superseded_error());
    }
    run_quietly(ctx, current.iter_mut().map(|node| node.update_progress(&change)).collect())
        .await?;
    Ok(current)
}

async fn run_round(
    ctx: &mut Context<'_>,
    all_nodes: &[RollingNode],
    task: &RollingTask,
    is_first: bool,
) -> Result<Vec<RollingNode>, CommandError> {
    let mut round: Vec<RollingNode> =
        pending_nodes(all_nodes).filter(|node| node.progress.is_out_of_service).cloned().collect();
    if round.is_empty() {
        let next = with_round_rules(ctx, all_nodes, task, |rules, pending| {
            rules.choose_next_round(&pending, is_first)
        })
        .await?;
        round.extend(
            all_nodes
                .iter()
                .filter(|node| next.iter().any(|name| name == node.name.as_str()))
                .cloned(),
        );
        round = update_progress(ctx, &round, |progress| progress.is_out_of_service = true).await?;
    }
    ctx.print_line(&format!("{} ({} left)", join_names(&round), pending_nodes(all_nodes).count()))?;
    for number in 0..task.steps.len() {
        let due: Vec<RollingNode> =
            round.iter().filter(|node| node.progress.position.step <= number).cloned().collect();
        if !due.is_empty() {
            prepare_and_run_step(ctx, &due, task, number).await?;
        }
    }
    if task.guests != GuestPolicy::Stay {
        resynchronise(ctx, &round).await?;
    }
    ctx.print_line("  Verifying")?;
    await_health(ctx, &round, &task.ignored_errors, task.recovery_timeout()).await?;
    restore_guests(ctx, &round).await?;
    update_progress(ctx, &round, |progress| *progress = Progress::default()).await
}

/// Runs one step on `nodes`. Hours may pass between steps, so every step repeats all checks.
async fn prepare_and_run_step(
    ctx: &mut Context<'_>,
    nodes: &[RollingNode],
    task: &RollingTask,
    number: usize,
) -> Result<(), CommandError> {
    let step = &task.steps[number];
    let advance = |progress: &mut Progress| {
        progress.position = progress.position.max(Position { step: number, ..Position::default() });
    };
    let mut waiting = update_progress(ctx, nodes, advance).await?;
    waiting.retain(|node| node.progress.position.stage == Stage::Waiting);
    if !waiting.is_empty() {
        prepare(ctx, &waiting, task).await?;
        let info = await_quorum(ctx, &waiting, task.recovery_timeout()).await?;
        hand_over(ctx, &info, &waiting).await?;
    }
    let stage = if step.reboots { Stage::Rebooting } else { Stage::Running };
    let begin = |progress: &mut Progress| {
        if progress.position.step == number {
            progress.position.stage = stage;
        }
    };
    let mut nodes = update_progress(ctx, nodes, begin).await?;
    nodes.retain(|node| node.progress.position.step == number);
    ctx.print_line(&format!("  {}", step.title))?;
    let failures = run_step(ctx, &nodes, step, task.timeout).await?;
    if failures.is_empty() {
        return Ok(());
    }
    for node in nodes.iter().filter(|node| {
        failures.iter().any(|failure| failure.has_finished && failure.node == node.name)
    }) {
        let next = Position {
            attempt: node.progress.position.attempt + 1,
            stage: Stage::Waiting,
            step: number,
        };
        update_progress(ctx, std::slice::from_ref(node), |progress| {
            progress.position = progress.position.max(next);
        })
        .await?;
    }
    let lines = failures.iter().map(|failure| format!("{}: {}", failure.node, failure.reason));
    Err(CommandError::failure(lines.collect::<Vec<_>>().join("; ")))
}

async fn prepare(
    ctx: &mut Context<'_>,
    nodes: &[RollingNode],
    task: &RollingTask,
) -> Result<(), CommandError> {
    if task.guests != GuestPolicy::Stay {
        evacuate(ctx, nodes, task.guests == GuestPolicy::MigrateOrStop).await?;
    }
    let Some(program) = &task.program else { return Ok(()) };
    ctx.print_line("  Copying the program")?;
    let client = ctx.client().await?;
    let command = r#"printf %s "$GANTRY_PROGRAM""#.to_owned();
    let print_path = gantry_model::messages::RunShell { command, timeout: task.timeout };
    for node in nodes {
        let failed =
            |error| CommandError::failure(format!("{}: {}", node.name, failure_reason(&error)));
        let path = client.run_shell(node.uuid, &print_path).await.map_err(failed)?.output;
        client.put_file(node.uuid, &format!("{path}.new"), program, 0o755).await.map_err(failed)?;
    }
    Ok(())
}
