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
    work: &Work,
) -> Result<(), CommandError> {
    let mut all = members(ctx).await?;
    let digest = work.digest();
    let is_new = left(&all).next().is_none();
    let selected = selected.find(ctx).await?;
    let is_selected = |node: &Member| selected.iter().any(|it| it.uuid == node.uuid);
    let mut marking = Vec::new();
    if is_new {
        // Also clear stale tags, which two concurrent clients can leave behind.
        for node in all.iter_mut().filter(|node| is_selected(node) || node.is_marked()) {
            let todo =
                is_selected(node).then(|| Todo { digest: digest.clone(), serial: node.serial });
            marking.push(node.mark(|marks| *marks = Marks { todo, ..Marks::default() }));
        }
    } else {
        check_continues(
            &all,
            &digest,
            left(&all).all(|node| node.is_offline || is_selected(node)),
        )?;
        ctx.say(&format!("Continuing on {}", names(left(&all))))?;
    }
    if all.iter().all(|node| !node.marks.is_out) {
        check_health(ctx, &work.ignored).await?;
        show_plan(ctx, &all, work).await?;
    }
    if work.only_plan {
        return ctx.say("Nothing was changed.");
    }
    if is_new && !work.force {
        ask(ctx, &format!("Begin on {} node(s)?", selected.len()), "Begin").await?;
    }
    ctx.hint_if_interrupted = Some(CONTINUE.to_owned());
    run_quietly(ctx, marking).await?;
    let mut done = Vec::new();
    while left(&all).next().is_some() {
        let round = one_round(ctx, &all, work, done.is_empty()).await;
        done.extend(round.map_err(|error| error.hint(CONTINUE))?.into_iter().map(|it| it.name));
        ctx.set_document(json!({ "done": done }));
        all = members(ctx).await?;
        // A different digest means that another command has started its own task.
        if left(&all).any(|node| !node.has(&digest)) {
            return Err(overtaken());
        }
    }
    ctx.say("All nodes are done.")
}

/// Moves the guests back and clears the progress tags.
pub(crate) async fn abort(ctx: &mut Context<'_>, force: bool) -> Result<(), CommandError> {
    let mut all = members(ctx).await?;
    let online: Vec<Member> = all.iter().filter(|node| !node.is_offline).cloned().collect();
    for node in online.iter().filter(|_| !force) {
        check_is_idle(ctx, node).await?;
    }
    all.retain(Member::is_marked);
    ctx.set_document(json!({ "nodes": Vec::from_iter(all.iter().map(|node| &node.name)) }));
    // A client that is still at work notices this before its next step. The nodes stay closed.
    let stop = |marks: &mut Marks| *marks = Marks { is_out: marks.is_out, ..Marks::default() };
    run_quietly(ctx, all.iter_mut().map(|node| node.mark(stop)).collect()).await?;
    let out: Vec<Member> = online.iter().filter(|node| node.marks.is_out).cloned().collect();
    let hint = "run it again; if a node will not return, mark it offline first";
    resynchronise(ctx, &out).await.map_err(|error| error.hint(hint))?;
    bring_back(ctx, &online).await.map_err(|error| error.hint(hint))?;
    let jobs = all.iter_mut().map(|node| node.mark(|marks| marks.is_out = false)).collect();
    run_quietly(ctx, jobs).await?;
    if all.is_empty() {
        ctx.say("No maintenance is in progress.")
    } else {
        ctx.say(&format!("The maintenance was aborted; it is not complete on {}.", names(&all)))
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

fn left(all: &[Member]) -> impl Iterator<Item = &Member> {
    all.iter().filter(|node| node.marks.todo.is_some())
}

fn check_continues(all: &[Member], digest: &str, are_selected: bool) -> Result<(), CommandError> {
    if !are_selected || left(all).any(|node| !node.has(digest)) {
        let text = format!("another maintenance or upgrade is unfinished on {}", names(left(all)));
        return Err(CommandError::failure(text)
            .hint("repeat its command to finish it; it is in commands.log, in the state directory")
            .hint("or end it with `gnt-cluster maintain --abort`"));
    }
    match left(all).find(|node| node.is_offline) {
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
    all: &[Member],
    work: &Work,
    decide: impl FnOnce(&Rules<'_>, Vec<&str>) -> T,
) -> Result<T, CommandError> {
    let info = ctx.client().await?.cluster().await?;
    let together = if work.n_parallel > 1 { Some(Together::load(ctx).await?) } else { None };
    let own = ctx.machine.node_name(&ctx.state_dir());
    let rules = Rules {
        holders: &info.holders,
        master: info.master.name.as_str(),
        own: own.as_ref().map(|name| name.as_str()),
        n_max: work.n_parallel,
        together: &|names| {
            let largest = together.iter().flat_map(|it| it.largest(names));
            largest.map(str::to_owned).collect()
        },
    };
    Ok(decide(&rules, left(all).map(|node| node.name.as_str()).collect()))
}

async fn show_plan(ctx: &mut Context<'_>, all: &[Member], work: &Work) -> Result<(), CommandError> {
    let nodes: Vec<Member> = left(all).cloned().collect();
    let stopped = match work.guests {
        Guests::Stay => None,
        Guests::Migrate => check_all_migrate(&guests(ctx).await?, &nodes).map(|()| None)?,
        Guests::MigrateOrStop => bound(&guests(ctx).await?, &nodes),
    };
    let rounds = plan(ctx, all, work, |rules, left| rules.all(left)).await?;
    ctx.set_document(json!({ "rounds": rounds }));
    for step in work.steps.iter().filter(|_| work.guests != Guests::Stay) {
        ctx.say(&format!("Command: {}", step.command))?;
    }
    for (number, round) in (1..).zip(&rounds) {
        ctx.say(&format!("Round {number}: {}", round.join(", ")))?;
    }
    stopped.map_or(Ok(()), |it| ctx.say(&format!("These instances will be down for a while: {it}")))
}

/// Reloads `nodes`, applies `change` to their progress, and returns the updated nodes.
async fn mark(
    ctx: &mut Context<'_>,
    nodes: &[Member],
    change: impl Fn(&mut Marks),
) -> Result<Vec<Member>, CommandError> {
    let mut now = members(ctx).await?;
    now.retain(|node| {
        nodes.iter().any(|it| it.uuid == node.uuid && it.marks.todo == node.marks.todo)
    });
    if now.len() < nodes.len() {
        return Err(overtaken());
    }
    run_quietly(ctx, now.iter_mut().map(|node| node.mark(&change)).collect()).await?;
    Ok(now)
}

async fn one_round(
    ctx: &mut Context<'_>,
    all: &[Member],
    work: &Work,
    is_first: bool,
) -> Result<Vec<Member>, CommandError> {
    let mut round: Vec<Member> = left(all).filter(|node| node.marks.is_out).cloned().collect();
    if round.is_empty() {
        let next = plan(ctx, all, work, |rules, left| rules.next(&left, is_first)).await?;
        round.extend(
            all.iter().filter(|node| next.iter().any(|it| it == node.name.as_str())).cloned(),
        );
        round = mark(ctx, &round, |marks| marks.is_out = true).await?;
    }
    ctx.say(&format!("{} ({} left)", names(&round), left(all).count()))?;
    for number in 0..work.steps.len() {
        let due: Vec<Member> =
            round.iter().filter(|it| it.marks.at.step <= number).cloned().collect();
        if !due.is_empty() {
            one_step(ctx, &due, work, number).await?;
        }
    }
    if work.guests != Guests::Stay {
        resynchronise(ctx, &round).await?;
    }
    ctx.say("  Verifying")?;
    await_health(ctx, &round, &work.ignored, work.patience()).await?;
    bring_back(ctx, &round).await?;
    mark(ctx, &round, |marks| *marks = Marks::default()).await
}

/// Runs one step on `nodes`. Hours may pass between steps, so every step repeats all checks.
async fn one_step(
    ctx: &mut Context<'_>,
    nodes: &[Member],
    work: &Work,
    number: usize,
) -> Result<(), CommandError> {
    let step = &work.steps[number];
    let reach = |marks: &mut Marks| {
        marks.at = marks.at.max(Position { step: number, ..Position::default() });
    };
    let mut waiting = mark(ctx, nodes, reach).await?;
    waiting.retain(|node| node.marks.at.stage == Stage::Waiting);
    if !waiting.is_empty() {
        prepare(ctx, &waiting, work).await?;
        let info = await_majority(ctx, &waiting, work.patience()).await?;
        hand_over(ctx, &info, &waiting).await?;
    }
    let stage = if step.reboots { Stage::Rebooting } else { Stage::Running };
    let begin = |marks: &mut Marks| {
        if marks.at.step == number {
            marks.at.stage = stage;
        }
    };
    let mut nodes = mark(ctx, nodes, begin).await?;
    nodes.retain(|node| node.marks.at.step == number);
    ctx.say(&format!("  {}", step.title))?;
    let setbacks = run_step(ctx, &nodes, step, work.timeout).await?;
    if setbacks.is_empty() {
        return Ok(());
    }
    for node in
        nodes.iter().filter(|node| setbacks.iter().any(|it| it.is_over && it.node == node.name))
    {
        let next =
            Position { attempt: node.marks.at.attempt + 1, stage: Stage::Waiting, step: number };
        mark(ctx, std::slice::from_ref(node), |marks| marks.at = marks.at.max(next)).await?;
    }
    let lines = setbacks.iter().map(|it| format!("{}: {}", it.node, it.why));
    Err(CommandError::failure(lines.collect::<Vec<_>>().join("; ")))
}

async fn prepare(ctx: &mut Context<'_>, nodes: &[Member], work: &Work) -> Result<(), CommandError> {
    if work.guests != Guests::Stay {
        evacuate(ctx, nodes, work.guests == Guests::MigrateOrStop).await?;
    }
    let Some(program) = &work.program else { return Ok(()) };
    ctx.say("  Copying the program")?;
    let client = ctx.client().await?;
    let command = r#"printf %s "$GANTRY_PROGRAM""#.to_owned();
    let where_is = gantry_model::messages::RunShell { command, timeout: work.timeout };
    for node in nodes {
        let failed = |error| CommandError::failure(format!("{}: {}", node.name, why_not(&error)));
        let path = client.run_shell(node.uuid, &where_is).await.map_err(failed)?.output;
        client.put_file(node.uuid, &format!("{path}.new"), program, 0o755).await.map_err(failed)?;
    }
    Ok(())
}
