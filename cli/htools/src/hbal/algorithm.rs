//! Chooses and runs the balancing algorithm.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::parse::duration::parse_duration;
use gantry_placement::balance::{BalanceOptions, SteepestDescent, Step};
use gantry_placement::cluster::{Cluster, Layout};
use gantry_placement::plan::{PlanOptions, Schedule, SearchObserver, plan, schedule};
use tokio::time::{Instant, sleep_until};

use super::report::MoveFormatter;
use super::{InitialState, SelectedGroup};
use crate::arguments::{parse_non_negative, parse_positive};
use crate::output::{error, print_line};

/// Printed when Ctrl-C ends the search.
const INTERRUPTED_MESSAGE: &str = "Interrupted: these are the best moves so far.";

/// Interval between updates of the progress line.
const STATUS_INTERVAL: Duration = Duration::from_millis(250);

/// How moves are chosen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
enum Algorithm {
    /// The cheapest moves to a balance that is as good as hbal's, or better.
    #[default]
    Cheapest,
    /// The same moves as Ganeti's hbal: always the one that lowers the score the most.
    Hbal,
}

/// Heading of these options in `--help`.
const HEADING: &str = "How the moves are found";

/// Options that tune the search for moves.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct AlgorithmArgs {
    /// How to choose the moves
    #[arg(help_heading = HEADING, long, value_enum, default_value_t)]
    algorithm: Algorithm,
    /// Continue while the score improves by this much per GiB copied, times the number of nodes,
    /// instead of stopping where hbal does; 0 finds the best score at any cost
    #[arg(help_heading = HEADING, long, value_name = "WEIGHT", value_parser = parse_non_negative)]
    cost_weight: Option<f64>,
    /// Stop the search after this time, for example 30s, and use the best moves found so far
    #[arg(help_heading = HEADING, long, value_name = "TIME", value_parser = parse_duration)]
    time_limit: Option<gantry_model::units::Millis>,
    /// Stop the search after this many steps, so that the result is the same on every machine
    #[arg(help_heading = HEADING, long, value_name = "N")]
    max_steps: Option<usize>,
    /// Starting point of the search
    #[arg(help_heading = HEADING, long, value_name = "N", default_value_t = 0)]
    seed: u64,
    /// Copying speed of a node in MiB per second, to estimate how long the moves take
    #[arg(
        help_heading = HEADING,
        long, value_name = "MIB", default_value_t = 100.0, value_parser = parse_positive
    )]
    bandwidth: f64,
}

/// The moves that were found, and the resulting layout.
pub(super) struct Solution {
    pub(super) steps: Vec<Step>,
    pub(super) layout: Layout,
    /// Which moves run in parallel. `None` with `--algorithm=hbal`, which uses Ganeti's job sets.
    pub(super) schedule: Option<Schedule>,
    /// Whether Ctrl-C ended the search.
    pub(super) was_interrupted: bool,
}

/// State shared between the search thread and the task that waits for it.
#[derive(Debug, Default)]
struct SearchControl {
    stop_requested: AtomicBool,
    permille: AtomicUsize,
}

impl SearchObserver for SearchControl {
    fn should_stop(&self) -> bool {
        self.stop_requested.load(Ordering::Relaxed)
    }

    fn report_progress(&self, n_visits: usize, n_visits_max: usize, _: f64) {
        let permille = 1000 * n_visits / n_visits_max.max(1);
        self.permille.store(permille, Ordering::Relaxed);
    }
}

/// Polls for Ctrl-C without waiting. Must not be called again after it has returned `true`.
pub(super) async fn is_interrupted(ctx: &mut Context<'_>) -> bool {
    tokio::select! {
        biased;
        () = &mut ctx.io.interrupt => true,
        () = tokio::task::yield_now() => false,
    }
}

impl AlgorithmArgs {
    /// Finds the moves, and prints them if `print_moves` is set.
    pub(super) async fn solve(
        &self,
        ctx: &mut Context<'_>,
        cluster: &Arc<Cluster>,
        start: &InitialState,
        group: &SelectedGroup,
        options: &BalanceOptions,
        print_moves: bool,
    ) -> Result<Solution, CommandError> {
        let lines = MoveFormatter::new(cluster, group);
        if self.algorithm == Algorithm::Hbal {
            let mut steepest =
                SteepestDescent::new(cluster, start.layout.clone(), &group.nodes, options);
            let mut steps = Vec::new();
            let mut was_interrupted = false;
            while let Some(step) = steepest.step() {
                steps.push(step);
                if print_moves {
                    print_line(ctx, &lines.format_line(cluster, &step, steps.len()))?;
                }
                was_interrupted = is_interrupted(ctx).await;
                if was_interrupted {
                    ctx.warn(INTERRUPTED_MESSAGE)?;
                    break;
                }
            }
            return Ok(Solution {
                steps,
                layout: steepest.layout,
                schedule: None,
                was_interrupted,
            });
        }
        let (steps, layout, was_interrupted) =
            self.search(ctx, cluster, start, group, options).await?;
        let nodes = &group.nodes;
        let schedule = schedule(cluster, &start.layout, nodes, &steps, options, self.bandwidth);
        let steps: Vec<Step> = schedule.sets.iter().flatten().copied().collect();
        if print_moves {
            lines.print_all(ctx, cluster, &steps)?;
        }
        Ok(Solution { steps, layout, schedule: Some(schedule), was_interrupted })
    }

    /// Runs the search on a blocking thread until it finishes, times out or is interrupted.
    async fn search(
        &self,
        ctx: &mut Context<'_>,
        cluster: &Arc<Cluster>,
        start: &InitialState,
        group: &SelectedGroup,
        options: &BalanceOptions,
    ) -> Result<(Vec<Step>, Layout, bool), CommandError> {
        let options = PlanOptions {
            balance: options.clone(),
            cost_weight: self.cost_weight,
            n_visits_max: self.max_steps,
            seed: self.seed,
        };
        let control = Arc::new(SearchControl::default());
        let cluster = Arc::clone(cluster);
        let layout = start.layout.clone();
        let nodes = group.nodes.clone();
        let watcher = Arc::clone(&control);
        let mut search = tokio::task::spawn_blocking(move || {
            let plan = plan(&cluster, &layout, &nodes, &options, &*watcher);
            (plan.steps, plan.layout)
        });
        let mut was_interrupted = false;
        let stop = || control.stop_requested.store(true, Ordering::Relaxed);
        let deadline = self.time_limit.map(|limit| Instant::now() + Duration::from_millis(limit.0));
        let shows_progress = ctx.io.stderr_is_terminal && !ctx.json();
        let mut next_update = Instant::now() + STATUS_INTERVAL;
        loop {
            let is_stopping = control.should_stop();
            tokio::select! {
                biased;
                result = &mut search => {
                    ctx.clear_status()?;
                    let result = result.map(|(steps, layout)| (steps, layout, was_interrupted));
                    return result
                        .map_err(|reason| error(format_args!("the search failed: {reason}")));
                }
                () = &mut ctx.io.interrupt, if !was_interrupted => {
                    stop();
                    was_interrupted = true;
                    ctx.warn(INTERRUPTED_MESSAGE)?;
                }
                () = sleep_until(deadline.unwrap_or(next_update)),
                    if deadline.is_some() && !is_stopping => stop(),
                () = sleep_until(next_update), if shows_progress => {
                    let percent = control.permille.load(Ordering::Relaxed) / 10;
                    ctx.show_status(&format!("looking for moves: {percent} %"))?;
                    next_update = Instant::now() + STATUS_INTERVAL;
                }
            }
        }
    }
}
