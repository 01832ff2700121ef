//! The logical units: what each opcode means. One opcode, one file, `lu/<noun>/<verb>.rs`.
//!
//! A unit is pure. It names its locks, the facts it wants, checks, and returns a plan; from the
//! plan and the results so far it names the next step. It is asked again after a crash and must
//! answer the same, so a plan contains everything that was read, and steps are values.
//!
//! Adding one: with a line in the table of opcodes, the build fails here until there is a unit.

mod backup;
mod cluster;
#[cfg(test)]
mod generic_tests;
mod group;
mod hooks;
mod image;
mod instance;
pub mod merge;
mod network;
mod node;
mod os;
pub mod projection;
mod read_only;
mod repository;
#[cfg(test)]
pub(crate) mod rig;
#[cfg(test)]
mod samples;
mod steps;
mod storage;
mod tags;
mod test;
pub mod verify;

use std::panic::AssertUnwindSafe;

use gantry_engine::jobs::{LockStage, Next};
use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockChange, LockMode, LockName};
use gantry_model::jobs::steps::{PlanRecord, STEPS_MAX, Step, StepRecord, StepResult};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{OpCode, Operation};
use gantry_model::rpc::calls::CallOutcome;
use gantry_model::rpc::facts::{Fact, FactQuery, Facts, Question};
use gantry_model::units::Millis;
use gantry_model::{fault_injection, on_opcode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub use self::cluster::renew_crypto::may_replace_authority;
pub use self::hooks::{Hook, HookEnv, HookObject, HookStates};
pub(crate) use self::node::check_addresses;
pub use self::node::{check_readd, check_terms};
pub use self::steps::exports::untrusted::harmless_private;
pub use self::steps::firmware::add_disk as add_firmware_disks;

/// What an opcode means.
pub trait LogicalUnit: Operation {
    /// What it decides; encoded into the journal.
    type Plan: Serialize + DeserializeOwned;

    /// Whether only the master can carry it out, because it needs keys, the master's address or who
    /// holds the log. Any other unit may run on another candidate.
    const ON_MASTER_ONLY: bool = false;

    /// Whether there may be another configuration afterwards, which scripts are told (Q7).
    const UPDATES_CONFIG: bool = true;

    /// Checks what can be checked without any state. Called at submission too.
    ///
    /// # Errors
    /// When the input is wrong whatever the state.
    fn arguments(&self) -> Result<(), Fault> {
        Ok(())
    }

    /// Locks of one stage. Later stages may depend on what earlier ones protect.
    ///
    /// # Errors
    /// When an object that it needs does not exist.
    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault>;

    /// The instance whose guest it stops, and how long that may take to shut down. While the unit
    /// waits for its locks, whoever else stops the guest gives it no more time than this.
    fn stops_guest(&self) -> Option<(&InstanceName, Millis)> {
        None
    }

    /// What it wants to know of nodes, under its locks.
    ///
    /// # Errors
    /// When an object that it needs does not exist.
    fn facts(&self, _state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        Ok(Vec::new())
    }

    /// What it still wants to know when it has these answers. Where something is wrong with them it
    /// asks nothing more: [`LogicalUnit::check`] finds the same and says it.
    fn more_facts(&self, _state: &ClusterState, _facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        Vec::new()
    }

    /// How often it is asked for [`LogicalUnit::more_facts`].
    fn more_rounds(&self) -> u32 {
        1
    }

    /// Decides.
    ///
    /// # Errors
    /// When it cannot be done as things are; nothing has changed then.
    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Self::Plan, Fault>;

    /// All its steps, in order. Later ones may depend on how earlier ones ended: a longer journal
    /// must give the same beginning.
    fn steps(&self, plan: &Self::Plan, done: &[StepRecord]) -> Vec<Step>;

    /// Its hook, if Ganeti has one for it (X101 to X130). Asked before it has decided, for the
    /// nodes that may have scripts, and again with the plan, for those on which they run.
    fn hook(&self, _state: &ClusterState, _plan: Option<&Self::Plan>) -> Option<Hook> {
        None
    }

    /// What the scripts of its hook are told. Asked for the state before, and if scripts run after
    /// it for the state as it will be then.
    fn hook_env(&self, _states: &HookStates<'_>, _plan: &Self::Plan) -> HookEnv {
        HookEnv::default()
    }

    /// Its result, when all steps are done. The same journal must give the same result. Only an
    /// opcode without a result can use the default.
    ///
    /// # Errors
    /// If the steps have not achieved what was requested. The opcode fails then.
    fn result(&self, _plan: &Self::Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        serde_json::from_value(Value::Null)
            .map_err(|error| Fault::from_error(FaultCode::InternalError, "make the result", &error))
    }
}

/// [`LogicalUnit::arguments`] of an opcode.
///
/// # Errors
/// As there.
pub fn arguments(op: &OpCode) -> Result<(), Fault> {
    guarded(op, "arguments", || on_opcode!(op, unit => unit.arguments()))
}

/// [`LogicalUnit::locks`] of an opcode, in the global order.
///
/// # Errors
/// As there.
pub fn locks(op: &OpCode, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
    let mut stage = guarded(op, "locks", || on_opcode!(op, unit => unit.locks(stage, state)))?;
    stage.changes.sort_by(|a, b| a.0.cmp(&b.0));
    stage.changes.dedup();
    Ok(stage)
}

/// [`LogicalUnit::stops_guest`] of an opcode.
pub fn stops_guest(op: &OpCode) -> Option<(&InstanceName, Millis)> {
    on_opcode!(op, unit => unit.stops_guest())
}

/// [`LogicalUnit::facts`] of an opcode, and which scripts there are for it.
///
/// # Errors
/// As there.
pub fn facts(op: &OpCode, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
    let ask = || {
        on_opcode!(op, unit => {
            let mut queries = unit.facts(state)?;
            hooks::ask(unit, state, &mut queries);
            Ok(queries)
        })
    };
    guarded(op, "facts", ask)
}

/// [`LogicalUnit::more_facts`] of an opcode.
pub fn more_facts(op: &OpCode, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
    let ask = || Ok(on_opcode!(op, unit => unit.more_facts(state, facts)));
    // The check finds that something is missing.
    guarded(op, "more facts", ask).unwrap_or_default()
}

/// [`LogicalUnit::more_rounds`] of an opcode.
pub fn more_rounds(op: &OpCode) -> u32 {
    on_opcode!(op, unit => unit.more_rounds())
}

/// [`LogicalUnit::check`] of an opcode, as it is journalled.
///
/// # Errors
/// As there.
#[expect(clippy::let_unit_value, reason = "the plan of some units is empty")]
pub fn check(op: &OpCode, state: &ClusterState, facts: &Facts) -> Result<PlanRecord, Fault> {
    let decide = || {
        on_opcode!(op, unit => {
            unit.arguments()?;
            let plan = unit.check(state, facts)?;
            let hooks = hooks::decide((op, unit), &plan, state, facts);
            Ok(PlanRecord { hooks, ..record(unit, &plan, state)? })
        })
    };
    guarded(op, "check", decide)
}

/// The next step of an opcode, or its answer.
///
/// # Errors
/// When the plan cannot be read.
pub fn next(op: &OpCode, plan: &PlanRecord, done: &[StepRecord]) -> Result<Next, Fault> {
    guarded(op, "next", || on_opcode!(op, unit => next_of(unit, plan, done)))
}

/// All steps of an opcode if each succeeds, as [`next`] would give them one by one. For plans,
/// which readers may ask for: to derive all steps again for each takes as many times as long.
///
/// # Errors
/// When the plan cannot be read, there are more than an opcode may have, or the answer would be a
/// failure.
pub fn course(op: &OpCode, plan: &PlanRecord) -> Result<Vec<Step>, Fault> {
    let steps = guarded(op, "course", || on_opcode!(op, unit => course_of(unit, plan)))?;
    let Some(steps) = steps else {
        let text = format!("{} has more than {STEPS_MAX} steps", op.summary());
        return Err(Fault::new(FaultCode::InternalError, text));
    };
    Ok(match &plan.hooks {
        Some(hooks) => hooks::around(hooks, steps),
        None => steps,
    })
}

/// Calls a unit. If it panics, its job fails and is rolled back from the journal. The caller keeps
/// running: a restarted job actor would only panic again.
fn guarded<T>(
    op: &OpCode,
    stage: &str,
    ask: impl FnOnce() -> Result<T, Fault>,
) -> Result<T, Fault> {
    let asked = std::panic::catch_unwind(AssertUnwindSafe(|| {
        fault_injection::maybe_panic(stage);
        ask()
    }));
    asked.unwrap_or_else(|_| {
        let id = op.op_id();
        let text = format!("{id}: internal error (in '{stage}'); see the master's log");
        Err(Fault::new(FaultCode::InternalError, text))
    })
}

/// Derives the journalled steps again.
///
/// # Errors
/// `lu_diverged` when one differs.
pub fn replay(op: &OpCode, plan: &PlanRecord, steps: &[StepRecord]) -> Result<(), Fault> {
    for (seq, record) in steps.iter().enumerate() {
        match next(op, plan, &steps[..seq])? {
            Next::Step(step) if is_same(&step, &record.step) => {}
            _ => {
                let text = format!(
                    "{}: the journal has '{}' as step {seq}, but this program expects a different \
                     step",
                    op.summary(),
                    record.step.name
                );
                return Err(Fault::new(FaultCode::LuDiverged, text));
            }
        }
    }
    Ok(())
}

/// Whether two steps do the same. What they say may differ: the words of another version do not
/// make it another step.
fn is_same(decided: &Step, journalled: &Step) -> bool {
    let silent = |step: &Step| Step { says: None, ..step.clone() };
    silent(decided) == silent(journalled)
}

fn record<U: LogicalUnit>(
    _unit: &U,
    plan: &U::Plan,
    state: &ClusterState,
) -> Result<PlanRecord, Fault> {
    let plan = gantry_wire::encode(plan)
        .map_err(|e| Fault::from_error(FaultCode::InternalError, "encode the plan", &e))?;
    let revision = state.revision;
    Ok(PlanRecord { plan, revision, hooks: None })
}

/// The steps of the unit itself; `None` if it does not come to an end.
fn course_of<U: LogicalUnit>(unit: &U, record: &PlanRecord) -> Result<Option<Vec<Step>>, Fault> {
    let plan = plan_of(unit, record)?;
    let succeeded = |step| {
        let result = Some(StepResult::Done(CallOutcome::default()));
        StepRecord { step, result, undone: None }
    };
    let mut done: Vec<StepRecord> = Vec::new();
    // What follows a step may depend on how it ended, never what is before it: with each round more
    // of them stay.
    for _ in 0..=STEPS_MAX {
        let steps = unit.steps(&plan, &done);
        if steps.len() > STEPS_MAX as usize {
            break;
        }
        let n_same = done.iter().zip(&steps).take_while(|(a, b)| a.step == **b).count();
        if n_same == done.len() && n_same == steps.len() {
            unit.result(&plan, &done)?;
            return Ok(Some(steps));
        }
        done.truncate(n_same);
        done.extend(steps.into_iter().skip(n_same).map(succeeded));
    }
    Ok(None)
}

fn next_of<U: LogicalUnit>(
    unit: &U,
    record: &PlanRecord,
    done: &[StepRecord],
) -> Result<Next, Fault> {
    let plan = plan_of(unit, record)?;
    let own = |done: &[StepRecord]| match unit.steps(&plan, done).into_iter().nth(done.len()) {
        Some(step) => Ok(Next::Step(Box::new(step))),
        None => {
            let stored = serde_json::to_value(unit.result(&plan, done)?).map_err(|error| {
                Fault::from_error(FaultCode::InternalError, "encode the result", &error)
            })?;
            Ok(Next::Finish(stored))
        }
    };
    match &record.hooks {
        Some(hooks) => hooks::next(hooks, done, own),
        None => own(done),
    }
}

fn plan_of<U: LogicalUnit>(_unit: &U, record: &PlanRecord) -> Result<U::Plan, Fault> {
    gantry_wire::decode(&record.plan)
        .map_err(|e| Fault::from_error(FaultCode::LuDiverged, "read the plan", &e))
}

/// [`LogicalUnit::ON_MASTER_ONLY`] of an opcode, the other way round.
pub fn may_run_elsewhere(op: &OpCode) -> bool {
    fn may<U: LogicalUnit>(_unit: &U) -> bool {
        !U::ON_MASTER_ONLY
    }
    on_opcode!(op, unit => may(unit))
}

/// Every lock in one stage, the big lock shared first (rows L1, L64).
pub(crate) fn one_stage(locks: impl IntoIterator<Item = (LockName, LockMode)>) -> LockStage {
    stage(locks, true)
}

/// A stage that another follows, the big lock shared first.
pub(crate) fn first_stage(locks: impl IntoIterator<Item = (LockName, LockMode)>) -> LockStage {
    stage(locks, false)
}

fn stage(locks: impl IntoIterator<Item = (LockName, LockMode)>, last: bool) -> LockStage {
    let mut changes = vec![(LockName::bgl(), LockChange::Hold(LockMode::Shared))];
    changes.extend(locks.into_iter().map(|(name, mode)| (name, LockChange::Hold(mode))));
    LockStage { changes, last }
}

/// The last stage of several; the big lock is held already.
pub(crate) fn last_stage(locks: impl IntoIterator<Item = (LockName, LockMode)>) -> LockStage {
    let changes = locks.into_iter().map(|(name, mode)| (name, LockChange::Hold(mode))).collect();
    LockStage { changes, last: true }
}

/// The big lock alone (row L1).
pub(crate) fn big_lock() -> LockStage {
    let changes = vec![(LockName::bgl(), LockChange::Hold(LockMode::Exclusive))];
    LockStage { changes, last: true }
}

/// A refusal of the input.
fn wrong_input(why: impl ToString) -> Fault {
    Fault::new(FaultCode::WrongInput, why.to_string())
}

/// A refusal because of how things are.
fn wrong_state(why: impl ToString) -> Fault {
    Fault::new(FaultCode::WrongState, why.to_string())
}

/// Most objects that a message names. More would bury what to do.
const NAMED_MAX: usize = 20;

/// Names for a message; `None` if there are none.
pub fn some_names(names: impl IntoIterator<Item = impl ToString>) -> Option<String> {
    let mut names: Vec<String> = names.into_iter().map(|name| name.to_string()).collect();
    names.sort_unstable();
    let n_more = names.len().saturating_sub(NAMED_MAX);
    let more = if n_more > 0 { format!(" and {n_more} more") } else { String::new() };
    (!names.is_empty()).then(|| names[..names.len() - n_more].join(", ") + &more)
}

fn master(state: &ClusterState) -> Result<&std::sync::Arc<gantry_model::config::Node>, Fault> {
    let node = state.master.and_then(|uuid| state.nodes.get(&uuid));
    node.ok_or_else(|| wrong_state("there is no master"))
}

/// The lines as one entry of the job's log; `None` if there are none.
fn log_entry(lines: &[String]) -> Option<String> {
    (!lines.is_empty()).then(|| lines.join("\n"))
}

/// What a node has answered, or why it has not.
pub(crate) fn need<'a, T>(
    facts: &'a Facts,
    node: &Node,
    question: &Question<T>,
) -> Result<&'a T, Fault> {
    let fact = given(facts.get(node.uuid, question.query()), node)?;
    question.read(fact).ok_or_else(|| {
        let text = format!("node {} sent an unexpected answer: {fact:?}", node.name);
        Fault::new(FaultCode::InternalError, text)
    })
}

/// An answer that is one, or why there is none.
pub(crate) fn given<'a>(fact: Option<&'a Fact>, node: &Node) -> Result<&'a Fact, Fault> {
    let name = &node.name;
    match fact {
        Some(Fact::No { reason }) => {
            let text = format!("node {name}: {reason}");
            Err(Fault::new(FaultCode::EnvironmentError, text))
        }
        Some(Fact::Unreachable { reason }) => {
            let text = format!("node {name} does not answer: {reason}");
            Err(Fault::new(FaultCode::EnvironmentError, text).retry_later())
        }
        Some(fact) => Ok(fact),
        None => {
            let text = format!("node {name} was not asked for a fact that the check needs");
            Err(Fault::new(FaultCode::InternalError, text))
        }
    }
}
