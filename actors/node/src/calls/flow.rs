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

use gantry_host::stall;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::StepResult;
use gantry_model::messages::CallNode;
use gantry_model::rpc::calls::{CallOutcome, NodeCall, Recovery, TimeoutClass};

use super::handler;
use crate::env::{JournalUse, NodeEnv};
use crate::failpoints::CrashAt;
use crate::journal::{Begin, JournalError};

/// How many times to try writing a result to the journal. With the delays this covers a disk error
/// of about a second. More would block the guest's other calls while the disk is full; fewer would
/// needlessly leave the caller without an outcome.
const RECORD_TRIES: u32 = 5;

/// The delay between two tries.
const RECORD_PAUSE: Duration = Duration::from_millis(250);

/// How a call ended, from the caller's point of view.
#[derive(Debug)]
pub(super) enum Ended {
    /// The outcome is known.
    Answer(Result<CallOutcome, Fault>),
    /// The outcome is not known yet. No answer is sent, so the caller sees *outcome unknown* and
    /// resends the step. Answering with a fault would end the step.
    Unsettled(Fault),
}

/// Executes a call, and journals it before and after.
pub(super) async fn perform(env: &NodeEnv, message: &CallNode) -> Ended {
    let name = message.call.wire_name();
    env.crash_points.pass(CrashAt::BeforeIntent, name).await;
    let begin = match begin(env, message).await {
        Ok(begin) => begin,
        Err(ended) => return ended,
    };
    env.crash_points.pass(CrashAt::AfterIntent, name).await;
    let result = match begin {
        Begin::Finished(result) => return Ended::Answer(answer(result)),
        Begin::New => act(env, &message.call).await,
        // The journal has checked that this is the same call, but its copy lacks the secrets.
        Begin::Open(_) => resume(env, &message.call).await,
    };
    let result = match result {
        Ok(result) => result,
        Err(fault) => return Ended::Unsettled(fault),
    };
    env.crash_points.pass(CrashAt::AfterEffect, name).await;
    if let Err(fault) = record(env, message, &result).await {
        return Ended::Unsettled(fault);
    }
    env.crash_points.pass(CrashAt::AfterRecord, name).await;
    Ended::Answer(answer(result))
}

fn answer(result: StepResult) -> Result<CallOutcome, Fault> {
    match result {
        StepResult::Done(outcome) => Ok(outcome),
        StepResult::Failed(fault) => Err(fault),
    }
}

fn result_of(outcome: Result<CallOutcome, Fault>) -> StepResult {
    match outcome {
        Ok(outcome) => StepResult::Done(outcome),
        Err(fault) => StepResult::Failed(fault),
    }
}

async fn begin(env: &NodeEnv, message: &CallNode) -> Result<Begin, Ended> {
    let mut call = message.clone();
    let now = env.now();
    call.call.redact_transient_secrets();
    let begun = env.journal("begin a step", move |journal| journal.begin(&call, now)).await;
    begun.map_err(|error| {
        let attempted = format!("begin step {} ({})", message.step, message.call.wire_name());
        let fault = error.fault(&attempted);
        let refused = match &error {
            JournalUse::Journal(JournalError::Disk { .. } | JournalError::Lost)
            | JournalUse::Pool(_) => !env.journal_memory().may_have_begun(message.step),
            JournalUse::Journal(_) => true,
        };
        if refused { Ended::Answer(Err(fault)) } else { Ended::Unsettled(fault) }
    })
}

/// Executes a call that has not been started. `Err` means that the outcome is unknown.
async fn act(env: &NodeEnv, call: &NodeCall) -> Result<StepResult, Fault> {
    let timeout = call.timeout();
    let result = stall::unless_stalled(timeout, handler(call).act(env)).await;
    // Progress reports that were not fetched are out of date now.
    let (unfetched_notes, _) =
        call.output_instance().map(|instance| env.remarks.take(instance)).unwrap_or_default();
    match result {
        Ok(outcome) => Ok(result_of(outcome.map(|outcome| CallOutcome {
            notes: [unfetched_notes, outcome.notes].concat(),
            ..outcome
        }))),
        Err(_) => {
            let stalled = || {
                let text = format!("{} made no progress for {timeout:?}", call.wire_name());
                Fault::new(FaultCode::DeadlineExceeded, text)
            };
            Ok(recovered(recover(env, call).await?)
                .unwrap_or_else(|| StepResult::Failed(stalled())))
        }
    }
}

/// Finds out how an interrupted call ended, and executes it if it had not started.
async fn resume(env: &NodeEnv, call: &NodeCall) -> Result<StepResult, Fault> {
    tracing::info!(call = call.wire_name(), "checking the outcome of an interrupted step");
    match recovered(recover(env, call).await?) {
        Some(result) => Ok(result),
        None => act(env, call).await,
    }
}

async fn recover(env: &NodeEnv, call: &NodeCall) -> Result<Recovery, Fault> {
    let timeout = TimeoutClass::Urgent.duration();
    tokio::time::timeout(timeout, handler(call).recover(env)).await.map_err(|_| {
        let text =
            format!("no answer within {timeout:?} about the outcome of {}", call.wire_name());
        Fault::new(FaultCode::DeadlineExceeded, text)
    })
}

/// Converts a recovery to a step result; `None` if the call had not started.
fn recovered(recovery: Recovery) -> Option<StepResult> {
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
        let result = result.clone();
        let recorded =
            env.journal("record a result", move |journal| journal.finish(step, &result)).await;
        let Err(error) = recorded else { return Ok(()) };
        tries += 1;
        if tries == RECORD_TRIES {
            let name = message.call.wire_name();
            return Err(error.fault(&format!("record the result of step {step} ({name})")));
        }
        tokio::time::sleep(RECORD_PAUSE).await;
    }
}
