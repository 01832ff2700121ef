//! The journal's rules, each of which runs in one transaction. A rule that refuses changes nothing.

use std::collections::BTreeSet;

use gantry_model::fault_injection::{self, Guard};
use gantry_model::ids::{JobAttempt, JobId, MasterTerm, Revision, RunEpoch};
use gantry_model::jobs::steps::{Direction, StepId, StepResult};
use gantry_model::messages::CallNode;
use gantry_model::rpc::calls::{
    InstanceAccept, InstanceChangeOwner, InstanceLoad, InstanceStart, NodeCall,
};
use gantry_model::units::Timestamp;
use redb::ReadableTable;

use super::error::RuleError;
use super::tables::{
    META_REVISION, META_SETTLED_BELOW, META_TERM, StepKey, Tables, decode, step_key,
};
use super::{Begin, JournalError, local};

/// Refuses a master whose term has been superseded.
fn check_term(tables: &Tables<'_>, term: MasterTerm) -> Result<(), RuleError> {
    let seen = MasterTerm(tables.meta(META_TERM)?);
    if term < seen && fault_injection::is_enabled(Guard::MasterTerm) {
        return Err(JournalError::StaleTerm { given: term, seen }.into());
    }
    Ok(())
}

/// Refuses tokens that are lower than the recorded ones, and settled jobs.
fn check_tokens(
    tables: &Tables<'_>,
    term: MasterTerm,
    attempt: JobAttempt,
    job: JobId,
) -> Result<(), RuleError> {
    check_term(tables, term)?;
    let below = JobId(tables.meta(META_SETTLED_BELOW)?);
    if job < below {
        return Err(JournalError::Settled { job, below }.into());
    }
    let seen = JobAttempt(tables.attempts.get(job.0)?.map_or(0, |value| value.value()));
    if attempt < seen {
        return Err(JournalError::StaleAttempt { job, given: attempt, seen }.into());
    }
    Ok(())
}

/// Records the tokens if they are higher than the recorded ones.
fn raise_tokens(
    tables: &mut Tables<'_>,
    term: MasterTerm,
    attempt: JobAttempt,
    job: JobId,
) -> Result<(), RuleError> {
    tables.raise_meta(META_TERM, term.0)?;
    if attempt.0 > tables.attempts.get(job.0)?.map_or(0, |value| value.value()) {
        tables.attempts.insert(job.0, attempt.0)?;
        tables.changed = true;
    }
    Ok(())
}

pub(super) fn admit(
    tables: &mut Tables<'_>,
    term: MasterTerm,
    attempt: JobAttempt,
    job: JobId,
) -> Result<(), RuleError> {
    check_tokens(tables, term, attempt, job)?;
    raise_tokens(tables, term, attempt, job)
}

pub(super) fn begin(
    tables: &mut Tables<'_>,
    call: &CallNode,
    encoded: &[u8],
    now: Timestamp,
) -> Result<Begin, RuleError> {
    check_tokens(tables, call.term, call.attempt, call.step.job)?;
    let key = step_key(call.step);
    let begin = match load::<CallNode>(&tables.intents, "intent", key)? {
        None => Begin::New,
        // Ignore secrets: a master without the cluster key repeats a call with different ones.
        Some(known) if known.call.redacted() != call.call.redacted() => {
            return Err(JournalError::OtherCall {
                step: call.step,
                known: describe(&known.call),
                given: describe(&call.call),
            }
            .into());
        }
        Some(known) => match load::<StepResult>(&tables.results, "result", key)? {
            Some(result) => Begin::Finished(result),
            None if fault_injection::is_enabled(Guard::Intent) => Begin::Open(Box::new(known)),
            None => Begin::New,
        },
    };
    if !matches!(begin, Begin::Finished(_)) {
        claim_epoch(tables, &call.call, now)?;
        local::track_device_changes(tables, &call.call)?;
    }
    raise_tokens(tables, call.term, call.attempt, call.step.job)?;
    record_revision(tables, call.revision)?;
    // The sender's own job is not settled, whatever `oldest_unfinished_job` says.
    prune(tables, call.oldest_unfinished_job.min(call.step.job))?;
    if begin == Begin::New {
        tables.intents.insert(key, encoded)?;
        tables.changed = true;
    }
    Ok(begin)
}

/// A start or an incoming migration claims its epoch permanently, so an older epoch never starts
/// here again. This is the only call-specific rule, because the epoch must reach the disk together
/// with the intent.
fn claim_epoch(tables: &mut Tables<'_>, call: &NodeCall, now: Timestamp) -> Result<(), RuleError> {
    let (NodeCall::InstanceStart(InstanceStart { spec, .. })
    | NodeCall::InstanceChangeOwner(InstanceChangeOwner { spec, .. })
    | NodeCall::InstanceLoad(InstanceLoad { spec, .. })
    | NodeCall::InstanceAccept(InstanceAccept { spec, .. })) = call
    else {
        return Ok(());
    };
    let instance = spec.instance;
    let key = instance.0.as_u128();
    let seen = RunEpoch(tables.epochs.get(key)?.map_or(0, |value| value.value()));
    let given = spec.epoch;
    if given < seen {
        return Err(JournalError::StaleEpoch { instance, given, seen }.into());
    }
    if given > seen {
        tables.epochs.insert(key, given.0)?;
        local::record_start(tables, spec, now)?;
    }
    Ok(())
}

pub(super) fn finish(
    tables: &mut Tables<'_>,
    step: StepId,
    encoded: &[u8],
) -> Result<(), RuleError> {
    let key = step_key(step);
    if tables.intents.get(key)?.is_none() {
        // The job was settled while the step ran, so nobody will ask for the result.
        if step.job.0 < tables.meta(META_SETTLED_BELOW)? {
            return Ok(());
        }
        return Err(JournalError::NotBegun { step }.into());
    }
    if let Some(known) = tables.results.get(key)? {
        if known.value() == encoded {
            return Ok(());
        }
        return Err(JournalError::OtherResult { step }.into());
    }
    tables.results.insert(key, encoded)?;
    tables.changed = true;
    Ok(())
}

pub(super) fn install_term(
    tables: &mut Tables<'_>,
    term: MasterTerm,
    steps: &[StepId],
) -> Result<Vec<(StepId, Option<StepResult>)>, RuleError> {
    check_term(tables, term)?;
    let mut results = Vec::with_capacity(steps.len());
    for step in steps {
        results.push((*step, load::<StepResult>(&tables.results, "result", step_key(*step))?));
    }
    tables.raise_meta(META_TERM, term.0)?;
    Ok(results)
}

pub(super) fn record_revision(
    tables: &mut Tables<'_>,
    revision: Revision,
) -> Result<(), RuleError> {
    Ok(tables.raise_meta(META_REVISION, revision.0)?)
}

/// A master term is numbered by the revision at which it began, so it counts as a revision too.
pub(super) fn revision(tables: &mut Tables<'_>) -> Result<Revision, RuleError> {
    Ok(Revision(tables.meta(META_REVISION)?.max(tables.meta(META_TERM)?)))
}

pub(super) fn prune(
    tables: &mut Tables<'_>,
    oldest_unfinished_job: JobId,
) -> Result<(), RuleError> {
    if oldest_unfinished_job.0 > tables.meta(META_SETTLED_BELOW)? {
        tables.set_meta(META_SETTLED_BELOW, oldest_unfinished_job.0)?;
        tables.forget_below(oldest_unfinished_job)?;
    }
    Ok(())
}

pub(super) fn list_begun_steps(tables: &mut Tables<'_>) -> Result<BTreeSet<StepKey>, RuleError> {
    let mut begun = BTreeSet::new();
    for record in tables.intents.iter()? {
        begun.insert(record?.0.value());
    }
    Ok(begun)
}

pub(super) fn list_open_intents(tables: &mut Tables<'_>) -> Result<Vec<CallNode>, RuleError> {
    let mut open = Vec::new();
    for record in tables.intents.iter()? {
        let (key, bytes) = record?;
        if tables.results.get(key.value())?.is_none() {
            open.push(decode("intent", step_from_key(key.value()), bytes.value())?);
        }
    }
    Ok(open)
}

fn load<T: gantry_wire::Stored>(
    table: &redb::Table<'_, StepKey, &'static [u8]>,
    name: &'static str,
    key: StepKey,
) -> Result<Option<T>, RuleError> {
    match table.get(key)? {
        Some(bytes) => Ok(Some(decode(name, step_from_key(key), bytes.value())?)),
        None => Ok(None),
    }
}

fn step_from_key((job, op_idx, seq, is_undo): StepKey) -> StepId {
    let direction = if is_undo == 0 { Direction::Forward } else { Direction::Undo };
    StepId { job: JobId(job), op_idx, seq, direction }
}

/// Describes a call by its name and target, for error messages.
fn describe(call: &NodeCall) -> String {
    format!("{} of {:?}", call.wire_name(), call.target())
}
