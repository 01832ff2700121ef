//! The main loop: choose a round of nodes, evacuate them, run the steps, verify, move guests back.

use std::time::Duration;

use gantry_framework::confirm::ask;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_quietly;
use gantry_framework::target_nodes::{NodesArgs, why_not};
use gantry_htools::Together;
use gantry_model::units::Millis;
use gantry_model::verify::Code;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::checks::{await_health, await_majority, check_health, hand_over};
use super::guests::{bound, bring_back, check_all_migrate, evacuate, guests, resynchronise};
use super::members::{Marks, Member, Position, Stage, Todo, members, names};
use super::rounds::Rules;
use super::steps::{Step, check_is_idle, run_step};

/// How long a returned node may take to become healthy. A lower value would fail on services that
/// start late, and a higher one would report real problems later.
const SETTLING: Duration = Duration::from_secs(120);

const CONTINUE: &str =
    "run the same command again to continue, or give up with `gnt-cluster maintain --abort`";

/// What happens to the guests of a node while it is being worked on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Guests {
    Stay,
    Migrate,
    /// Guests that cannot migrate are shut down, and started again afterwards.
    MigrateOrStop,
}

/// The steps to run on each node, and the options for running them.
pub(crate) struct Work {
    pub(crate) steps: Vec<Step>,
    /// A new binary to copy to each node first. It is stored next to the daemon's, as `<name>.new`.
    pub(crate) program: Option<Vec<u8>>,
    pub(crate) guests: Guests,
    /// The maximum number of nodes per round.
    pub(crate) n_parallel: usize,
    /// The timeout for each step.
    pub(crate) timeout: Millis,
    pub(crate) ignored: Vec<Code>,
    pub(crate) only_plan: bool,
    pub(crate) force: bool,
}

impl Work {
    fn patience(&self) -> Duration {
        SETTLING.min(self.timeout.into())
    }

    /// Identifies the task. Limits and options are excluded, because they may change on resuming.
    fn digest(&self) -> String {
        let mut hasher = Sha256::new();
        for step in &self.steps {
            hasher.update(&step.command);
            hasher.update([0]);
        }
        hasher.update(self.program.as_deref().unwrap_or_default());
        hasher.finalize()[..4].iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

/// Runs the task on the selected nodes, or resumes it on the nodes that remain.
pub(crate) async fn roll(
    ctx: &mut Context<'_>,
    selected: &NodesArgs,
    task: &Work,
) -> Result<(), CommandError> {
    let mut all_nodes = members(ctx).await?;
    let digest = task.digest();
    let is_new = left(&all_nodes).next().is_none();
    let selected = selected.find(ctx).await?;
    let is_selected = |node: &Member| selected.iter().any(|target| target.uuid == node.uuid);
    let mut tag_jobs = Vec::new();
    if is_new {
        // Also clear stale tags, which two concurrent clients can leave behind.
        for node in all_nodes.iter_mut().filter(|node| is_selected(node) || node.is_marked()) {
            let todo =
                is_selected(node).then(|| Todo { digest: digest.clone(), serial: node.serial });
            tag_jobs.push(node.mark(|progress| *progress = Marks { todo, ..Marks::default() }));
        }
    } else {
        check_continues(
            &all_nodes,
            &digest,
            left(&all_nodes).all(|node| node.is_offline || is_selected(node)),
        )?;
        ctx.say(&format!("Continuing on {}", names(left(&all_nodes))))?;
    }
    if all_nodes.iter().all(|node| !node.marks.is_out) {
        check_health(ctx, &task.ignored).await?;
        show_plan(ctx, &all_nodes, task).await?;
    }
    if task.only_plan {
        return ctx.say("Nothing was changed.");
    }
    if is_new && !task.force {
        ask(ctx, &format!("Begin on {} node(s)?", selected.len()), "Begin").await?;
    }
    ctx.hint_if_interrupted = Some(CONTINUE.to_owned());
    run_quietly(ctx, tag_jobs).await?;
    let mut done = Vec::new();
    while left(&all_nodes).next().is_some() {
        let round = one_round(ctx, &all_nodes, task, done.is_empty()).await;
        done.extend(round.map_err(|error| error.hint(CONTINUE))?.into_iter().map(|node| node.name));
        ctx.set_document(json!({ "done": done }));
        all_nodes = members(ctx).await?;
        // A different digest means that another command has started its own task.
        if left(&all_nodes).any(|node| !node.has(&digest)) {
            return Err(overtaken());
        }
    }
    ctx.say("All nodes are done.")
}

/// Moves the guests back and clears the progress tags.
pub(crate) async fn abort(ctx: &mut Context<'_>, force: bool) -> Result<(), CommandError> {
    let mut all_nodes = members(ctx).await?;
    let online: Vec<Member> = all_nodes.iter().filter(|node| !node.is_offline).cloned().collect();
    if !force {
        for node in &online {
            check_is_idle(ctx, node).await?;
        }
    }
    all_nodes.retain(Member::is_marked);
    ctx.set_document(json!({ "nodes": Vec::from_iter(all_nodes.iter().map(|node| &node.name)) }));
    // A running client notices this before its next step. The nodes stay out of service for now.
    let stop =
        |progress: &mut Marks| *progress = Marks { is_out: progress.is_out, ..Marks::default() };
    run_quietly(ctx, all_nodes.iter_mut().map(|node| node.mark(stop)).collect()).await?;
    let out: Vec<Member> = online.iter().filter(|node| node.marks.is_out).cloned().collect();
    let hint = "run it again; if a node will not return, mark it offline first";
    resynchronise(ctx, &out).await.map_err(|error| error.hint(hint))?;
    bring_back(ctx, &online).await.map_err(|error| error.hint(hint))?;
    let jobs =
        all_nodes.iter_mut().map(|node| node.mark(|progress| progress.is_out = false)).collect();
    run_quietly(ctx, jobs).await?;
    if all_nodes.is_empty() {
        ctx.say("No maintenance is in progress.")
    } else {
        ctx.say(&format!(
            "The maintenance was aborted; it is not complete on {}.",
            names(&all_nodes)
        ))
    }
}

fn overtaken() -> CommandError {
    CommandError::failure("another command has finished or aborted this work")
}

impl Member {
    fn has(&self, digest: &str) -> bool {
        self.marks.todo.as_ref().is_some_and(|todo| todo.digest == digest)
    }
}

fn left(all_nodes: &[Member]) -> impl Iterator<Item = &Member> {
    all_nodes.iter().filter(|node| node.marks.todo.is_some())
}

fn check_continues(
    all_nodes: &[Member],
    digest: &str,
    are_selected: bool,
) -> Result<(), CommandError> {
    if !are_selected || left(all_nodes).any(|node| !node.has(digest)) {
        let text =
            format!("another maintenance or upgrade is unfinished on {}", names(left(all_nodes)));
        return Err(CommandError::failure(text)
            .hint("repeat its command to finish it; it is in commands.log, in the state directory")
            .hint("or end it with `gnt-cluster maintain --abort`"));
    }
    match left(all_nodes).find(|node| node.is_offline) {
        None => Ok(()),
        Some(Member { name, .. }) => {
            Err(CommandError::failure(format!("{name} is marked offline"))
                .hint(format!("first run `gnt-node modify --offline no {name}`"))
                .hint("or end the maintenance with `gnt-cluster maintain --abort`"))
        }
    }
}

/// Calls `decide` with the current scheduling rules and the names of the remaining nodes.
async fn plan<T>(
    ctx: &mut Context<'_>,
    all_nodes: &[Member],
    task: &Work,
    decide: impl FnOnce(&Rules<'_>, Vec<&str>) -> T,
) -> Result<T, CommandError> {
    let info = ctx.client().await?.cluster().await?;
    let groups = if task.n_parallel > 1 { Some(Together::load(ctx).await?) } else { None };
    let local_node = ctx.machine.node_name(&ctx.state_dir());
    let rules = Rules {
        holders: &info.holders,
        master: info.master.name.as_str(),
        own: local_node.as_ref().map(|name| name.as_str()),
        n_max: task.n_parallel,
        together: &|names| {
            let largest = groups.iter().flat_map(|groups| groups.largest(names));
            largest.map(str::to_owned).collect()
        },
    };
    Ok(decide(&rules, left(all_nodes).map(|node| node.name.as_str()).collect()))
}

async fn show_plan(
    ctx: &mut Context<'_>,
    all_nodes: &[Member],
    task: &Work,
) -> Result<(), CommandError> {
    let nodes: Vec<Member> = left(all_nodes).cloned().collect();
    let stopped = match task.guests {
        Guests::Stay => None,
        Guests::Migrate => check_all_migrate(&guests(ctx).await?, &nodes).map(|()| None)?,
        Guests::MigrateOrStop => bound(&guests(ctx).await?, &nodes),
    };
    let rounds = plan(ctx, all_nodes, task, |rules, pending| rules.all(pending)).await?;
    ctx.set_document(json!({ "rounds": rounds }));
    if task.guests != Guests::Stay {
        for step in &task.steps {
            ctx.say(&format!("Command: {}", step.command))?;
        }
    }
    for (number, round) in (1..).zip(&rounds) {
        ctx.say(&format!("Round {number}: {}", round.join(", ")))?;
    }
    if let Some(instances) = stopped {
        ctx.say(&format!("These instances will be down for a while: {instances}"))?;
    }
    Ok(())
}

/// Reloads `nodes`, applies `change` to their progress, and returns the updated nodes.
async fn mark(
    ctx: &mut Context<'_>,
    nodes: &[Member],
    change: impl Fn(&mut Marks),
) -> Result<Vec<Member>, CommandError> {
    let mut current = members(ctx).await?;
    current.retain(|node| {
        nodes.iter().any(|old| old.uuid == node.uuid && old.marks.todo == node.marks.todo)
    });
    if current.len() < nodes.len() {
        return Err(overtaken());
    }
    run_quietly(ctx, current.iter_mut().map(|node| node.mark(&change)).collect()).await?;
    Ok(current)
}

async fn one_round(
    ctx: &mut Context<'_>,
    all_nodes: &[Member],
    task: &Work,
    is_first: bool,
) -> Result<Vec<Member>, CommandError> {
    let mut round: Vec<Member> =
        left(all_nodes).filter(|node| node.marks.is_out).cloned().collect();
    if round.is_empty() {
        let next =
            plan(ctx, all_nodes, task, |rules, pending| rules.next(&pending, is_first)).await?;
        round.extend(
            all_nodes
                .iter()
                .filter(|node| next.iter().any(|name| name == node.name.as_str()))
                .cloned(),
        );
        round = mark(ctx, &round, |progress| progress.is_out = true).await?;
    }
    ctx.say(&format!("{} ({} left)", names(&round), left(all_nodes).count()))?;
    for number in 0..task.steps.len() {
        let due: Vec<Member> =
            round.iter().filter(|node| node.marks.at.step <= number).cloned().collect();
        if !due.is_empty() {
            one_step(ctx, &due, task, number).await?;
        }
    }
    if task.guests != Guests::Stay {
        resynchronise(ctx, &round).await?;
    }
    ctx.say("  Verifying")?;
    await_health(ctx, &round, &task.ignored, task.patience()).await?;
    bring_back(ctx, &round).await?;
    mark(ctx, &round, |progress| *progress = Marks::default()).await
}

/// Runs one step on `nodes`. Hours may pass between steps, so every step repeats all checks.
async fn one_step(
    ctx: &mut Context<'_>,
    nodes: &[Member],
    task: &Work,
    number: usize,
) -> Result<(), CommandError> {
    let step = &task.steps[number];
    let advance = |progress: &mut Marks| {
        progress.at = progress.at.max(Position { step: number, ..Position::default() });
    };
    let mut waiting = mark(ctx, nodes, advance).await?;
    waiting.retain(|node| node.marks.at.stage == Stage::Waiting);
    if !waiting.is_empty() {
        prepare(ctx, &waiting, task).await?;
        let info = await_majority(ctx, &waiting, task.patience()).await?;
        hand_over(ctx, &info, &waiting).await?;
    }
    let stage = if step.reboots { Stage::Rebooting } else { Stage::Running };
    let begin = |progress: &mut Marks| {
        if progress.at.step == number {
            progress.at.stage = stage;
        }
    };
    let mut nodes = mark(ctx, nodes, begin).await?;
    nodes.retain(|node| node.marks.at.step == number);
    ctx.say(&format!("  {}", step.title))?;
    let failures = run_step(ctx, &nodes, step, task.timeout).await?;
    if failures.is_empty() {
        return Ok(());
    }
    for node in nodes
        .iter()
        .filter(|node| failures.iter().any(|failure| failure.is_over && failure.node == node.name))
    {
        let next =
            Position { attempt: node.marks.at.attempt + 1, stage: Stage::Waiting, step: number };
        mark(ctx, std::slice::from_ref(node), |progress| progress.at = progress.at.max(next))
            .await?;
    }
    let lines = failures.iter().map(|failure| format!("{}: {}", failure.node, failure.why));
    Err(CommandError::failure(lines.collect::<Vec<_>>().join("; ")))
}

async fn prepare(ctx: &mut Context<'_>, nodes: &[Member], task: &Work) -> Result<(), CommandError> {
    if task.guests != Guests::Stay {
        evacuate(ctx, nodes, task.guests == Guests::MigrateOrStop).await?;
    }
    let Some(program) = &task.program else { return Ok(()) };
    ctx.say("  Copying the program")?;
    let client = ctx.client().await?;
    let command = r#"printf %s "$GANTRY_PROGRAM""#.to_owned();
    let print_path = gantry_model::messages::RunShell { command, timeout: task.timeout };
    for node in nodes {
        let failed = |error| CommandError::failure(format!("{}: {}", node.name, why_not(&error)));
        let path = client.run_shell(node.uuid, &print_path).await.map_err(failed)?.output;
        client.put_file(node.uuid, &format!("{path}.new"), program, 0o755).await.map_err(failed)?;
    }
    Ok(())
}
