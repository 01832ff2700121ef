//! Runs a command on the nodes of a round, surviving daemon restarts and reboots.

use std::time::Duration;

use gantry_client::ClientError;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::target_nodes::{failure_reason, show_output};
use gantry_model::messages::{RunOnce, RunProgress, RunShell, RunState};
use gantry_model::names::NodeName;
use gantry_model::units::Millis;
use tokio::time::{Instant, sleep};

use super::progress::{RollingNode, Stage, join_names};

/// The poll interval starts short, because many commands finish at once, and then doubles.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Extra waiting time after a step's timeout: a timed-out command has ten seconds to exit, and the
/// reply takes time too.
const GRACE_PERIOD: Duration = Duration::from_secs(20);

/// The exit status of timeout(1) when the time is up.
const TIMEOUT_EXIT_STATUS: u8 = 124;
/// The lowest exit status of a shell whose command was killed by a signal.
const SIGNAL_EXIT_STATUS_MIN: u8 = 129;

/// A command line for `/bin/sh`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) command: String,
    /// The message printed when the step begins.
    pub(crate) title: &'static str,
    /// Whether the step is complete only after the machine has rebooted.
    pub(crate) reboots: bool,
}

impl Step {
    /// Detects a command line that ends with a reboot. The node keeps answering for a few seconds
    /// after such a command, and must not get its guests back during that time.
    pub(crate) fn new(command: String) -> Self {
        let last = command.trim_end_matches([' ', ';', '&', '\n']).rsplit([';', '&', '|', '\n']);
        let words = last.take(1).flat_map(str::split_whitespace);
        let words: Vec<&str> = words.filter_map(|word| word.rsplit('/').next()).collect();
        let reboots = matches!(
            words.strip_prefix(&["sudo"]).unwrap_or(&words),
            ["reboot" | "shutdown", ..] | ["systemctl", "reboot" | "kexec", ..] | ["init", "6"]
        );
        let title = if command == "reboot" { "Rebooting" } else { "Running the command" };
        Self { command, title, reboots }
    }

    fn status(&self, progress: &RunProgress) -> StepStatus {
        let failed = |reason: &str| StepStatus::Failed(reason.to_owned());
        let has_gone_down = match &progress.state {
            RunState::NotStarted | RunState::Running => {
                return StepStatus::Waiting("the command has not ended");
            }
            RunState::Ended(result) if result.status == TIMEOUT_EXIT_STATUS => {
                return failed("the command was killed because of --timeout");
            }
            RunState::Ended(result) if result.status == 0 => self.reboots,
            RunState::Ended(result) if self.reboots && result.status >= SIGNAL_EXIT_STATUS_MIN => {
                true
            }
            RunState::Ended(result) => {
                return failed(&format!("the command ended with exit code {}", result.status));
            }
            RunState::Interrupted if self.reboots => true,
            RunState::Interrupted => return failed("the command was interrupted"),
        };
        if has_gone_down && !progress.has_rebooted {
            StepStatus::Waiting("it has not rebooted")
        } else {
            StepStatus::Done
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum StepStatus {
    Waiting(&'static str),
    Done,
    /// The command has finished, so the next attempt may run it again.
    Failed(String),
}

/// Why a node cannot be polled at the moment.
#[derive(Debug, thiserror::Error)]
enum Unreachable {
    #[error("the daemon to which this command talks is not running")]
    NoDaemon,
    #[error("{}", failure_reason(.0))]
    Request(Box<ClientError>),
}

/// A step that has not succeeded on a node.
pub(super) struct StepFailure {
    pub(super) node: NodeName,
    pub(super) reason: String,
    /// Whether the command is known to have finished.
    pub(super) has_finished: bool,
}

/// Runs a step on all nodes in parallel, and returns the failures once all have finished.
pub(super) async fn run_step(
    ctx: &mut Context<'_>,
    nodes: &[RollingNode],
    step: &Step,
    timeout: Millis,
) -> Result<Vec<StepFailure>, CommandError> {
    let deadline = Instant::now() + Duration::from(timeout) + GRACE_PERIOD;
    let mut pending = Vec::from_iter(nodes);
    let mut failures = Vec::new();
    let mut interval = POLL_INTERVAL_MIN;
    loop {
        let mut waiting = Vec::new();
        let is_late = Instant::now() >= deadline;
        for node in pending {
            let shell = Some(RunShell { command: step.command.clone(), timeout });
            let request = RunOnce { run: node.progress.run_id(), shell };
            let (reason, has_finished) = match poll_step(ctx, node, step, &request).await? {
                Ok(StepStatus::Done) => continue,
                Ok(StepStatus::Failed(reason)) => (reason, true),
                Ok(StepStatus::Waiting(_)) | Err(_) if !is_late => {
                    waiting.push(node);
                    continue;
                }
                Ok(StepStatus::Waiting(reason)) => (reason.to_owned(), false),
                Err(error) => (format!("it does not answer: {error}"), false),
            };
            failures.push(StepFailure { node: node.name.clone(), reason, has_finished });
        }
        if waiting.is_empty() {
            return Ok(failures);
        }
        if ctx.io.stderr_is_terminal {
            let remaining_s = deadline.saturating_duration_since(Instant::now()).as_secs();
            let nodes = join_names(waiting.iter().copied());
            ctx.show_status(&format!("  Waiting up to {remaining_s} s for {nodes}"))?;
        }
        sleep(interval).await;
        pending = waiting;
        interval = (interval * 2).min(POLL_INTERVAL_MAX);
    }
}

/// Fails if the node is still running a step, or cannot confirm that it is not.
pub(super) async fn check_is_idle(
    ctx: &mut Context<'_>,
    node: &RollingNode,
) -> Result<(), CommandError> {
    let stage = node.progress.position.stage;
    if stage == Stage::Waiting {
        return Ok(());
    }
    let request = RunOnce { run: node.progress.run_id(), shell: None };
    let step = Step { reboots: stage == Stage::Rebooting, ..Step::new(String::new()) };
    let reason = match ctx.client().await?.run_once(node.uuid, &request).await {
        Ok(progress) => match step.status(&progress) {
            StepStatus::Waiting(reason) if progress.state != RunState::NotStarted => {
                reason.to_owned()
            }
            _ => return Ok(()),
        },
        Err(error) => format!("it does not answer: {}", failure_reason(&error)),
    };
    Err(CommandError::failure(format!("{} cannot have its guests back: {reason}", node.name))
        .hint("wait for it, or mark it offline if it will not return")
        .hint("--force brings the guests back anyway"))
}

/// Starts or polls the step on `node`. The inner error means that the node is unreachable for now.
async fn poll_step(
    ctx: &mut Context<'_>,
    node: &RollingNode,
    step: &Step,
    request: &RunOnce,
) -> Result<Result<StepStatus, Unreachable>, CommandError> {
    let Ok(client) = ctx.client().await else {
        return Ok(Err(Unreachable::NoDaemon));
    };
    let progress = match client.run_once(node.uuid, request).await {
        Ok(progress) => progress,
        Err(error @ ClientError::Fault(_)) => {
            return Err(CommandError::failure(format!(
                "{}: {}",
                node.name,
                failure_reason(&error)
            )));
        }
        Err(error) => {
            ctx.forget_connection();
            return Ok(Err(Unreachable::Request(Box::new(error))));
        }
    };
    let status = step.status(&progress);
    if let (RunState::Ended(result), StepStatus::Done | StepStatus::Failed(_)) =
        (&progress.state, &status)
    {
        show_output(ctx, &node.name, &result.output, true)?;
    }
    Ok(Ok(status))
}

#[cfg(test)]
mod tests {
    use gantry_model::rpc::calls::ProgramResult;

    use super::*;

    #[test]
    fn a_reboot_at_the_end_of_a_command_line_is_recognised() {
        let reboots = |line: &str| Step::new(line.to_owned()).reboots;
        for line in ["reboot", "apt -y upgrade && /sbin/reboot", "a; systemctl reboot;", "reboot &"]
        {
            assert!(reboots(line), "{line}");
        }
        for line in ["", "cat /run/reboot-required", "echo reboot", "systemctl restart gantry"] {
            assert!(!reboots(line), "{line}");
        }
    }

    #[test]
    fn reboot_step_finishes_only_after_the_machine_has_booted() {
        let ended = |status| RunState::Ended(ProgramResult { status, output: String::new() });
        let judge = |line: &str, state, has_rebooted| {
            Step::new(line.to_owned()).status(&RunProgress { state, has_rebooted })
        };
        for state in [ended(0), ended(143), RunState::Interrupted] {
            assert!(matches!(judge("reboot", state.clone(), false), StepStatus::Waiting(_)));
            assert_eq!(judge("reboot", state, true), StepStatus::Done);
        }
        assert!(matches!(judge("false && reboot", ended(1), false), StepStatus::Failed(_)));
        assert!(matches!(judge("apt upgrade", RunState::Interrupted, true), StepStatus::Failed(_)));
    }
}
