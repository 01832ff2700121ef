//! Interprets what a node says about the command of a step.

use gantry_model::messages::{RunProgress, RunState};
use gantry_model::workflows::RollingStep;

use crate::workflows::RunAnswer;

/// The exit status of timeout(1) when the time is up.
const TIMEOUT_EXIT_STATUS: u8 = 124;
/// The lowest exit status of a shell whose command was killed by a signal.
const SIGNAL_EXIT_STATUS_MIN: u8 = 129;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum StepStatus {
    NotStarted,
    /// The command may still be running, or the machine may still go down.
    Waiting(String),
    Done,
    /// The command has finished, so the next attempt may run it again.
    Failed(String),
}

/// Returns the status of a step on a node. `answer` is `None` if the node was not asked.
pub(super) fn judge(step: RollingStep, answer: Option<&RunAnswer>) -> StepStatus {
    match answer {
        Some(RunAnswer::Progress(progress)) => judge_progress(step, progress),
        Some(RunAnswer::Refused(reason)) => StepStatus::Waiting(reason.clone()),
        Some(RunAnswer::Unreachable(reason)) => {
            StepStatus::Waiting(format!("it does not answer: {reason}"))
        }
        None => StepStatus::Waiting("it was not asked".to_owned()),
    }
}

fn judge_progress(step: RollingStep, progress: &RunProgress) -> StepStatus {
    let failed = |reason: &str| StepStatus::Failed(reason.to_owned());
    let reboots = step.reboots();
    let has_gone_down = match &progress.state {
        RunState::NotStarted => return StepStatus::NotStarted,
        RunState::Running => return StepStatus::Waiting("the command has not ended".to_owned()),
        RunState::Ended(result) if result.status == TIMEOUT_EXIT_STATUS => {
            return failed("the command was killed because of --timeout");
        }
        RunState::Ended(result) if result.status == 0 => reboots,
        RunState::Ended(result) if reboots && result.status >= SIGNAL_EXIT_STATUS_MIN => true,
        RunState::Ended(result) => {
            return failed(&format!("the command ended with exit code {}", result.status));
        }
        RunState::Interrupted if reboots => true,
        RunState::Interrupted => return failed("the command was interrupted"),
    };
    if has_gone_down && !progress.has_rebooted {
        StepStatus::Waiting("it has not rebooted".to_owned())
    } else {
        StepStatus::Done
    }
}

/// Whether the command has ended and has written something.
pub(super) fn has_output(answer: Option<&RunAnswer>) -> bool {
    let Some(RunAnswer::Progress(progress)) = answer else { return false };
    matches!(&progress.state, RunState::Ended(result) if !result.output.is_empty())
}

#[cfg(test)]
mod tests {
    use gantry_model::rpc::calls::ProgramResult;

    use super::*;

    #[test]
    fn reboot_step_finishes_only_after_the_machine_has_booted() {
        let ended = |status| RunState::Ended(ProgramResult { status, output: String::new() });
        let status = |line: &str, state, has_rebooted| {
            judge_progress(RollingStep::for_command(line), &RunProgress { state, has_rebooted })
        };
        for state in [ended(0), ended(143), RunState::Interrupted] {
            assert!(matches!(status("reboot", state.clone(), false), StepStatus::Waiting(_)));
            assert_eq!(status("reboot", state, true), StepStatus::Done);
        }
        assert!(matches!(status("false && reboot", ended(1), false), StepStatus::Failed(_)));
        assert!(matches!(
            status("apt upgrade", RunState::Interrupted, true),
            StepStatus::Failed(_)
        ));
    }
}
