//! The phases that every node call goes through: fence, intent, effect, result.
//!
//! ```text
//!  begin ──New──────────────────────────▶ execute ──▶ record ──▶ answer
//!    ├──Open──▶ recover ──NotStarted──────▲             ▲
//!    │             └──Done, Failed, Unknown─────────────┘
//!    ├──Finished───────────────────────────────────────────────▶ answer
//!    └──refused────────────────────────────────────────────────▶ answer
//! ```

use std::time::Duration;

use gantry_host::{OutstandingWork, stall};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::StepResult;
use gantry_model::messages::CallNode;
use gantry_model::rpc::calls::{
    BackupAction, CallOutcome, DumpDirection, ImageAction, NodeCall, Recovery, ReplicaStage,
    SnapshotAction, TimeoutClass,
};

use super::CallRunner;
use crate::env::{JournalAccessError, NodeEnv};
use crate::failpoints::CrashAt;
use crate::journal::{Begin, Journal, JournalError, QueuedIntent, QueuedWrite};

/// How many times to try writing a result to the journal. With the delays this covers a disk error
/// of about a second. More would block the guest's other calls while the disk is full; fewer would
/// needlessly leave the caller without an outcome.
const RECORD_TRIES: u32 = 5;

/// The delay between two tries.
const RECORD_RETRY_DELAY: Duration = Duration::from_millis(250);

/// How a call ended, from the caller's point of view.
#[derive(Debug)]
pub(super) enum CallEnd {
    /// The outcome is known.
    Answer(Result<CallOutcome, Fault>),
    /// The outcome is not known yet. No answer is sent, so the caller sees *outcome unknown* and
    /// resends the step. Answering with a fault would end the step.
    OutcomeUnknown(Fault),
}

/// Executes a call, and journals it before and after.
pub(super) async fn perform(
    runner: &CallRunner,
    message: &CallNode,
    outstanding: &OutstandingWork,
) -> CallEnd {
    let env = &runner.env;
    let name = message.call.wire_name();
    env.crash_points.run_hook(CrashAt::BeforeIntent, name).await;
    let begin = match begin(env, message).await {
        Ok(begin) => begin,
        Err(ended) => return ended,
    };
    env.crash_points.run_hook(CrashAt::AfterIntent, name).await;
    crate::streams::limit_bandwidth(env, message.transfer_bandwidth);
    let result = match begin {
        Begin::Finished(result) => return CallEnd::Answer(into_answer(result)),
        Begin::New => {
            runner.handlers.end_superseded_work(&message.call);
            execute(runner, &message.call, outstanding).await
        }
        // The journal has checked that this is the same call, but its copy lacks the secrets.
        Begin::Open(_) => resume(runner, &message.call, outstanding).await,
    };
    let result = match result {
        Ok(result) => result,
        Err(fault) => return CallEnd::OutcomeUnknown(fault),
    };
    env.crash_points.run_hook(CrashAt::AfterEffect, name).await;
    if let Err(fault) = record(env, message, &result).await {
        return CallEnd::OutcomeUnknown(fault);
    }
    env.crash_points.run_hook(CrashAt::AfterRecord, name).await;
    CallEnd::Answer(into_answer(result))
}

fn into_answer(result: StepResult) -> Result<CallOutcome, Fault> {
    match result {
        StepResult::Done(outcome) => Ok(outcome),
        StepResult::Failed(fault) => Err(fault),
    }
}

fn into_step_result(outcome: Result<CallOutcome, Fault>) -> StepResult {
    match outcome {
        Ok(outcome) => StepResult::Done(outcome),
        Err(fault) => StepResult::Failed(fault),
    }
}

async fn begin(env: &NodeEnv, message: &CallNode) -> Result<Begin, CallEnd> {
    let mut call = message.clone();
    let now = env.now();
    call.call.redact_transient_secrets();
    // Queued before the wait for a thread, so that all waiting calls share the next flush.
    let queued = env.journal_memory().queue_intent(call, now);
    let begun = env
        .commit_to_journal("begin a step", queued, QueuedIntent::is_flushed, Journal::commit_intent)
        .await;
    begun.map_err(|error| {
        let attempted = format!("begin step {} ({})", message.step, message.call.wire_name());
        let fault = error.to_fault(&attempted);
        let refused = match &error {
            JournalAccessError::Journal(JournalError::Disk { .. } | JournalError::Lost)
            | JournalAccessError::Pool(_) => !env.journal_memory().may_have_begun(message.step),
            JournalAccessError::Journal(_) => true,
        };
        if refused { CallEnd::Answer(Err(fault)) } else { CallEnd::OutcomeUnknown(fault) }
    })
}

/// Executes a call that has not been started. `Err` means that the outcome is unknown.
async fn execute(
    runner: &CallRunner,
    call: &NodeCall,
    outstanding: &OutstandingWork,
) -> Result<StepResult, Fault> {
    let timeout = call.timeout();
    let result =
        outstanding.track(stall::run_unless_stalled(timeout, runner.handlers.execute(call))).await;
    // Progress reports that were not fetched are out of date now.
    let unfetched_notes = match call.output_instance() {
        Some(instance) => runner.env.call_output.take(instance).await.0,
        None => Vec::new(),
    };
    match result {
        Ok(outcome) => Ok(into_step_result(outcome.map(|outcome| CallOutcome {
            notes: [unfetched_notes, outcome.notes].concat(),
            ..outcome
        }))),
        Err(_) => end_stalled(runner, call, outstanding).await,
    }
}

/// Finds the result of a call that has stalled. Its threads and commands may still be running, so
/// the absence of its effect does not show that it has failed.
async fn end_stalled(
    runner: &CallRunner,
    call: &NodeCall,
    outstanding: &OutstandingWork,
) -> Result<StepResult, Fault> {
    let text = format!("{} made no progress for {:?}", call.wire_name(), call.timeout());
    if endangers_data(call) && !outstanding.is_idle() {
        // This has no deadline. The job must keep its locks, or another node could use the disk.
        tracing::warn!(reason = text, "waiting for hung storage that may still change a disk");
        outstanding.wait_until_idle().await;
    }
    let fault = if outstanding.is_idle() {
        Fault::new(FaultCode::DeadlineExceeded, text)
    } else {
        Fault::new(FaultCode::OutcomeUnknown, format!("{text}, and may still take effect"))
    };
    Ok(recovered_result(recover(runner, call).await?).unwrap_or(StepResult::Failed(fault)))
}

/// Whether a late effect of the call could destroy data that a later job or guest has written.
pub(crate) fn endangers_data(call: &NodeCall) -> bool {
    match call {
        NodeCall::DiskRemove(_)
        | NodeCall::DiskWriteImage(_)
        | NodeCall::DiskWipe(_)
        | NodeCall::DiskGrow(_)
        | NodeCall::DiskRename(_)
        | NodeCall::DiskSetRole(_)
        | NodeCall::DiskChangeReplica(_)
        | NodeCall::DiskFence(_)
        | NodeCall::DiskCopy(_)
        | NodeCall::DiskClone(_)
        | NodeCall::DiskFetch(_) => true,
        NodeCall::InstanceReplica(call) => !matches!(call.stage, ReplicaStage::Send(_)),
        NodeCall::InstanceSnapshot(call) => matches!(call.action, SnapshotAction::Revert { .. }),
        NodeCall::InstanceDump(call) => matches!(call.direction, DumpDirection::Import { .. }),
        NodeCall::NodeImage(call) => matches!(call.action, ImageAction::Write { .. }),
        NodeCall::NodeBackup(call) => {
            matches!(call.action, BackupAction::Restore { .. } | BackupAction::Live(_))
        }
        _ => false,
    }
}

/// Finds out how an interrupted call ended, and executes it if it had not started.
async fn resume(
    runner: &CallRunner,
    call: &NodeCall,
    outstanding: &OutstandingWork,
) -> Result<StepResult, Fault> {
    tracing::info!(call = call.wire_name(), "checking the outcome of an interrupted step");
    match recovered_result(recover(runner, call).await?) {
        Some(result) => Ok(result),
        None => execute(runner, call, outstanding).await,
    }
}

/// Ends the emulator of a start that was dropped before its guest began, as the recovery after a
/// crash does. It would keep the locks of the disks, for which a failover waits.
pub(super) async fn roll_back_dropped(runner: &CallRunner, call: &NodeCall) {
    if matches!(call, NodeCall::InstanceStart(_))
        && let Err(fault) = recover(runner, call).await
    {
        tracing::warn!(fault = fault.one_line(), "could not roll back an abandoned start");
    }
}

async fn recover(runner: &CallRunner, call: &NodeCall) -> Result<Recovery, Fault> {
    let timeout = TimeoutClass::Urgent.duration();
    tokio::time::timeout(timeout, runner.handlers.recover(call)).await.map_err(|_| {
        let text =
            format!("no answer within {timeout:?} about the outcome of {}", call.wire_name());
        Fault::new(FaultCode::DeadlineExceeded, text)
    })
}

/// Converts a recovery to a step result; `None` if the call had not started.
fn recovered_result(recovery: Recovery) -> Option<StepResult> {
    match recovery {
        Recovery::Done(outcome) => Some(StepResult::Done(outcome)),
        Recovery::Failed(fault) => Some(StepResult::Failed(fault)),
        Recovery::NotStarted => None,
        Recovery::Unknown(reason) => {
            Some(StepResult::Failed(Fault::new(FaultCode::OutcomeUnknown, reason)))
        }
    }
}

async fn record(env: &NodeEnv, message: &CallNode, result: &StepResult) -> Result<(), Fault> {
    let step = message.step;
    let mut tries = 0;
    loop {
        let queued = env.journal_memory().queue_result(step, result);
        let is_flushed = QueuedWrite::is_flushed;
        let recorded = env
            .commit_to_journal("record a result", queued, is_flushed, Journal::commit_result)
            .await;
        let Err(error) = recorded else { return Ok(()) };
        tries += 1;
        if tries == RECORD_TRIES {
            let name = message.call.wire_name();
            return Err(error.to_fault(&format!("record the result of step {step} ({name})")));
        }
        tokio::time::sleep(RECORD_RETRY_DELAY).await;
    }
}
