//! The logical units, which implement the opcodes. Each has its own file, `<noun>/<verb>.rs`.
//!
//! A logical unit is pure. It declares its locks and the facts that it needs, checks them, and
//! returns a plan. From the plan and the results so far it derives the next step. After a crash it
//! is called again and must give the same answers, so a plan contains everything that the unit has
//! read, and steps are plain values.
//!
//! To add an opcode, add a line to the opcode table. This crate then fails to build until the
//! opcode implements [`LogicalUnit`].

#![expect(unnameable_types, reason = "only its logical unit reads a plan")]

mod adoption;
mod async_replica;
mod backup;
mod cluster;
mod firewall;
#[cfg(test)]
pub(crate) mod fixture;
#[cfg(test)]
mod generic_tests;
mod group;
mod hooks;
mod image;
mod instance;
pub mod merge;
mod network;
mod node;
mod notification;
mod os;
mod pci;
mod planned;
pub mod projection;
mod projects;
mod read_only;
mod recycle_bin;
mod repository;
#[cfg(test)]
mod samples;
mod steps;
mod storage;
mod tags;
mod test;
pub mod undo;
pub mod verify;
pub mod workflows;

use std::panic::AssertUnwindSafe;

use gantry_engine::jobs::{LockStage, NextStep};
use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::formats::HasSchema;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockChange, LockMode, LockName};
use gantry_model::jobs::steps::{PlanRecord, STEPS_MAX, Step, StepRecord, StepResult};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{OpCode, Operation};
use gantry_model::rpc::calls::CallOutcome;
use gantry_model::rpc::facts::{Fact, FactQuery, Facts, TypedQuery};
use gantry_model::units::Millis;
use gantry_model::{fault_injection, on_opcode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub use self::cluster::renew_crypto::check_can_replace_ca;
pub use self::hooks::{Hook, HookEnv, HookObject, HookStates};
pub use self::instance::batch_create::INSTANCES_TO_PLACE_MAX;
pub use self::instance::create::inheritance::untrusted::find_harmless_private;
pub(crate) use self::node::check_addresses;
pub use self::node::{check_join_options, check_readd};
use self::planned::PlannedUnit;
pub use self::projects::check_member_request;
pub use self::steps::allocator::risks::find_n_plus_one_failures;
pub use self::steps::departures::choose_failover_targets;
pub use self::steps::firmware::add_disk as add_firmware_disks;

/// The implementation of one opcode, like Ganeti's `LogicalUnit`.
pub trait LogicalUnit: Operation {
    /// The result of [`LogicalUnit::check`], which is stored in the journal. Another version may
    /// continue the job, so the format is locked.
    type Plan: Serialize + DeserializeOwned + HasSchema;

    /// Whether the unit must run on the master, because it needs keys, the master's address or the
    /// Raft membership. Other units may run on any master candidate.
    const ON_MASTER_ONLY: bool = false;

    /// Whether the unit may change the configuration, so that the `config-update` hook runs.
    const UPDATES_CONFIG: bool = true;

    /// Validates the arguments without looking at the cluster. Also called when a job is submitted.
    ///
    /// # Errors
    /// Usually `WrongInput`, if the arguments are invalid in any cluster state.
    fn check_arguments(&self) -> Result<(), Fault> {
        Ok(())
    }

    /// Returns the locks of one stage. Later stages may depend on state that earlier ones protect.
    ///
    /// # Errors
    /// Usually `UnknownEntity`, if an object that the opcode names does not exist.
    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault>;

    /// Returns the instance whose guest the unit stops, and the shutdown timeout. While the unit
    /// waits for its locks, this timeout also limits any other job that is stopping the guest.
    fn stops_guest(&self) -> Option<(&InstanceName, Millis)> {
        None
    }

    /// Returns the queries to send to nodes once the locks are held.
    ///
    /// # Errors
    /// Usually `UnknownEntity` if an object that the opcode names does not exist, or `WrongState`
    /// if a required node is offline.
    fn facts(&self, _state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        Ok(Vec::new())
    }

    /// Returns follow-up queries that depend on the answers so far. If those answers show a
    /// problem, it returns none, and [`LogicalUnit::check`] reports the problem.
    fn more_facts(&self, _state: &ClusterState, _facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        Vec::new()
    }

    /// Returns how many times [`LogicalUnit::more_facts`] is called.
    fn more_rounds(&self) -> u32 {
        1
    }

    /// Checks the prerequisites and returns the plan.
    ///
    /// # Errors
    /// A fault such as `WrongState` or `InsufficientResources` if the opcode cannot run in the
    /// current state. Nothing has changed at that point.
    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Self::Plan, Fault>;

    /// Whether the plan is valid only under an exclusive lock on the node's resources. A job that
    /// shares that lock then takes it exclusively and repeats the check. The unit must not declare
    /// that lock in its first stage.
    fn needs_exclusive_node(&self, _plan: &Self::Plan) -> bool {
        false
    }

    /// Returns all steps in order. Later steps may depend on the results of earlier ones, but a
    /// longer journal must not change the steps that it already contains.
    fn steps(&self, plan: &Self::Plan, done: &[StepRecord]) -> Vec<Step>;

    /// Returns the opcode's hook, if Ganeti has one for it. It is called without a plan to find the
    /// nodes that may have scripts, and again with the plan to find the nodes that run them.
    fn hook(&self, _state: &ClusterState, _plan: Option<&Self::Plan>) -> Option<Hook> {
        None
    }

    /// Returns the environment of the hook scripts. It is called with the state before the opcode
    /// and, if post-hooks run, with the projected state after it.
    fn hook_env(&self, _states: &HookStates<'_>, _plan: &Self::Plan) -> HookEnv {
        HookEnv::default()
    }

    /// Returns the opcode's result once all steps are done. The same journal must give the same
    /// result. Only an opcode without a result can use the default implementation.
    ///
    /// # Errors
    /// A fault that fails the opcode, if the steps have not achieved what was requested.
    fn result(&self, _plan: &Self::Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        serde_json::from_value(Value::Null)
            .map_err(|error| Fault::from_error(FaultCode::InternalError, "make the result", &error))
    }
}

/// Calls [`LogicalUnit::check_arguments`] for an opcode.
///
/// # Errors
/// The unit's fault, or `InternalError` if it panics.
pub fn check_arguments(op: &OpCode) -> Result<(), Fault> {
    catch_unit_panic(op, "arguments", || on_opcode!(op, unit => unit.check_arguments()))
}

/// Calls [`LogicalUnit::locks`] for an opcode and sorts the locks into the global lock order.
///
/// # Errors
/// The unit's fault, or `InternalError` if it panics.
pub fn locks(op: &OpCode, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
    let mut stage =
        catch_unit_panic(op, "locks", || on_opcode!(op, unit => unit.locks(stage, state)))?;
    stage.changes.sort_by(|left, right| left.0.cmp(&right.0));
    stage.changes.dedup();
    Ok(stage)
}

/// Calls [`LogicalUnit::stops_guest`] for an opcode.
pub fn stops_guest(op: &OpCode) -> Option<(&InstanceName, Millis)> {
    on_opcode!(op, unit => unit.stops_guest())
}

/// Calls [`LogicalUnit::facts`] for an opcode and adds the queries for its hook scripts.
///
/// # Errors
/// The unit's fault, or `InternalError` if it panics.
pub fn facts(op: &OpCode, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
    instance::create::forthcoming::check_applicable(op, state)?;
    recycle_bin::check_applicable(op, state)?;
    adoption::check_applicable(op, state)?;
    let call = || {
        let mut queries = on_opcode!(op, unit => unit.facts(state))?;
        let hook = on_opcode!(op, unit => unit.hook(state, None));
        hooks::add_queries(hook, updates_config(op), state, &mut queries);
        Ok(queries)
    };
    catch_unit_panic(op, "facts", call)
}

/// Calls [`LogicalUnit::more_facts`] for an opcode.
pub fn more_facts(op: &OpCode, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
    let call = || Ok(on_opcode!(op, unit => unit.more_facts(state, facts)));
    // After a panic, the check reports the missing facts.
    catch_unit_panic(op, "more facts", call).unwrap_or_default()
}

/// Calls [`LogicalUnit::more_rounds`] for an opcode.
pub fn more_rounds(op: &OpCode) -> u32 {
    on_opcode!(op, unit => unit.more_rounds())
}

/// Calls [`LogicalUnit::check`] for an opcode and encodes the plan for the journal.
///
/// # Errors
/// The unit's fault, `InsufficientResources` if the plan exceeds a quota, or `InternalError` if the
/// unit panics or its plan cannot be encoded.
pub fn check(op: &OpCode, state: &ClusterState, facts: &Facts) -> Result<PlanRecord, Fault> {
    adoption::check_facts(op, state, facts)?;
    let decide = || {
        let unit = on_opcode!(op, unit => planned::from_check(unit, state, facts))?;
        let hooks = hooks::plan_hooks(op, &*unit, state, facts);
        Ok(PlanRecord { hooks, ..encode_plan(&*unit, state)? })
    };
    let plan = catch_unit_panic(op, "check", decide)
        .map_err(|fault| recycle_bin::explain(fault, op, state))?;
    adoption::check_plan(op, &plan, state)?;
    check_keeps_saved_memory(op, &plan, state)?;
    Ok(PlanRecord { claims: projects::plan_claims(op, &plan, state, facts.now)?, ..plan })
}

/// Refuses a plan that would outdate the memory of a suspended instance, unless it gives that
/// memory up first. So a logical unit need not know about suspended instances.
fn check_keeps_saved_memory(
    op: &OpCode,
    plan: &PlanRecord,
    state: &ClusterState,
) -> Result<(), Fault> {
    if state.suspended_instances().is_empty() {
        return Ok(());
    }
    // Some opcodes cannot name all of their steps without the answers of nodes.
    let first_steps = || catch_unit_panic(op, "next", || Ok(decode_plan(op, plan)?.steps(&[])));
    let steps = planned_steps(op, plan).or_else(|_| first_steps())?;
    match state.find_outdated_suspension(&steps) {
        Some(instance) => Err(steps::saved_memory::suspended_fault(instance)),
        None => Ok(()),
    }
}

/// Returns the next step of an opcode, or its result.
///
/// # Errors
/// `LuDiverged` if the plan cannot be decoded, the fault of [`LogicalUnit::result`], or
/// `InternalError` if the unit panics.
pub fn next(op: &OpCode, plan: &PlanRecord, done: &[StepRecord]) -> Result<NextStep, Fault> {
    catch_unit_panic(op, "next", || unit_next(&*decode_plan(op, plan)?, plan, done))
}

/// Returns all steps of an opcode, assuming that each succeeds. Use it to show a plan: calling
/// [`next`] repeatedly gives the same steps but takes quadratic time.
///
/// # Errors
/// `LuDiverged` if the plan cannot be decoded, `InternalError` if there are more than `STEPS_MAX`
/// steps, or the fault of [`LogicalUnit::result`].
pub fn planned_steps(op: &OpCode, plan: &PlanRecord) -> Result<Vec<Step>, Fault> {
    planned_run(op, plan).map(|(steps, _)| steps)
}

/// Like [`planned_steps`], and also returns the result that the opcode would then have.
///
/// # Errors
/// As for [`planned_steps`].
pub fn planned_run(op: &OpCode, plan: &PlanRecord) -> Result<(Vec<Step>, Value), Fault> {
    let call = || unit_planned_steps(&*decode_plan(op, plan)?);
    let Some((steps, result)) = catch_unit_panic(op, "planned steps", call)? else {
        let text = format!("{} has more than {STEPS_MAX} steps", op.summary());
        return Err(Fault::new(FaultCode::InternalError, text));
    };
    Ok(match &plan.hooks {
        Some(hooks) => (hooks::wrap_steps(hooks, steps), result),
        None => (steps, result),
    })
}

/// Calls a logical unit and turns a panic into a fault, so that the job fails and is rolled back
/// from the journal. The caller keeps running, because a restarted job actor would panic again.
fn catch_unit_panic<T>(
    op: &OpCode,
    stage: &str,
    call: impl FnOnce() -> Result<T, Fault>,
) -> Result<T, Fault> {
    let result = std::panic::catch_unwind(AssertUnwindSafe(|| {
        fault_injection::maybe_panic(stage);
        call()
    }));
    result.unwrap_or_else(|_| {
        let id = op.op_id();
        let text = format!("{id}: internal error (in '{stage}'); see the master's log");
        Err(Fault::new(FaultCode::InternalError, text))
    })
}

/// Derives the journaled steps again and compares them with the journal.
///
/// # Errors
/// `LuDiverged` if a step differs.
pub fn replay(op: &OpCode, plan: &PlanRecord, steps: &[StepRecord]) -> Result<(), Fault> {
    for (seq, record) in steps.iter().enumerate() {
        match next(op, plan, &steps[..seq])? {
            NextStep::Step(step) if is_same_step(&step, &record.step) => {}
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

/// Whether two steps do the same thing. Log messages are ignored, because another version of Gantry
/// may word them differently.
fn is_same_step(derived: &Step, journalled: &Step) -> bool {
    let without_message = |step: &Step| Step { log_message: None, ..step.clone() };
    without_message(derived) == without_message(journalled)
}

fn encode_plan(unit: &dyn PlannedUnit, state: &ClusterState) -> Result<PlanRecord, Fault> {
    let needs_exclusive_node = unit.needs_exclusive_node();
    let plan = unit
        .encode_plan()
        .map_err(|error| Fault::from_error(FaultCode::InternalError, "encode the plan", &error))?;
    let revision = state.revision;
    Ok(PlanRecord { plan, revision, hooks: None, needs_exclusive_node, claims: Vec::new() })
}

/// Returns the unit's steps without hooks and its result; `None` if it has over `STEPS_MAX` steps.
fn unit_planned_steps(unit: &dyn PlannedUnit) -> Result<Option<(Vec<Step>, Value)>, Fault> {
    let succeeded = |step| {
        let result = Some(StepResult::Done(CallOutcome::default()));
        StepRecord { step, result, undone: None }
    };
    let mut done: Vec<StepRecord> = Vec::new();
    // A step's result can change only the steps after it, so the stable prefix grows with each
    // round.
    for _ in 0..=STEPS_MAX {
        let steps = unit.steps(&done);
        if steps.len() > STEPS_MAX as usize {
            break;
        }
        let n_same =
            done.iter().zip(&steps).take_while(|(record, step)| record.step == **step).count();
        if n_same == done.len() && n_same == steps.len() {
            return Ok(Some((steps, unit.result(&done)?)));
        }
        done.truncate(n_same);
        done.extend(steps.into_iter().skip(n_same).map(succeeded));
    }
    Ok(None)
}

fn unit_next(
    unit: &dyn PlannedUnit,
    record: &PlanRecord,
    done: &[StepRecord],
) -> Result<NextStep, Fault> {
    let next_unit_step = |done: &[StepRecord]| match unit.steps(done).into_iter().nth(done.len()) {
        Some(step) => Ok(NextStep::Step(Box::new(step))),
        None => unit.result(done).map(NextStep::Finish),
    };
    match &record.hooks {
        Some(hooks) => hooks::next(hooks, done, next_unit_step),
        None => next_unit_step(done),
    }
}

fn decode_plan<'a>(
    op: &'a OpCode,
    record: &PlanRecord,
) -> Result<Box<dyn PlannedUnit + 'a>, Fault> {
    on_opcode!(op, unit => planned::from_record(unit, record))
        .map_err(|error| Fault::from_error(FaultCode::LuDiverged, "read the plan", &error))
}

/// The formats of the plans of all opcodes.
#[cfg(feature = "schema")]
#[must_use]
pub fn plan_formats() -> Vec<gantry_model::formats::Format> {
    fn format_of<U: LogicalUnit>(op_id: &str) -> gantry_model::formats::Format {
        // The schema is inline, because most of these types have the same name.
        let schema = U::Plan::json_schema;
        let name = format!("plan/{op_id}");
        gantry_model::formats::Format {
            name,
            version: gantry_engine::state::STATE_LEVEL,
            schema,
            decoders: None,
        }
    }
    gantry_model::map_opcodes!(format_of)
}

fn updates_config(op: &OpCode) -> bool {
    fn of_unit<U: LogicalUnit>(_unit: &U) -> bool {
        U::UPDATES_CONFIG
    }
    on_opcode!(op, unit => of_unit(unit))
}

/// Whether an opcode may run on a node other than the master. See [`LogicalUnit::ON_MASTER_ONLY`].
pub fn may_run_elsewhere(op: &OpCode) -> bool {
    fn is_allowed<U: LogicalUnit>(_unit: &U) -> bool {
        !U::ON_MASTER_ONLY
    }
    on_opcode!(op, unit => is_allowed(unit))
}

/// Returns the only lock stage of an opcode: the big lock in shared mode, then `locks`.
pub(crate) fn one_stage(locks: impl IntoIterator<Item = (LockName, LockMode)>) -> LockStage {
    stage(locks, true)
}

/// Returns the first of several lock stages: the big lock in shared mode, then `locks`.
pub(crate) fn first_stage(locks: impl IntoIterator<Item = (LockName, LockMode)>) -> LockStage {
    stage(locks, false)
}

fn stage(locks: impl IntoIterator<Item = (LockName, LockMode)>, last: bool) -> LockStage {
    let mut changes = vec![(LockName::bgl(), LockChange::Hold(LockMode::Shared))];
    changes.extend(locks.into_iter().map(|(name, mode)| (name, LockChange::Hold(mode))));
    LockStage { changes, last }
}

/// Returns the last of several lock stages. The big lock is already held.
pub(crate) fn last_stage(locks: impl IntoIterator<Item = (LockName, LockMode)>) -> LockStage {
    let changes = locks.into_iter().map(|(name, mode)| (name, LockChange::Hold(mode))).collect();
    LockStage { changes, last: true }
}

/// Returns a single stage that takes the big lock exclusively.
pub(crate) fn big_lock() -> LockStage {
    let changes = vec![(LockName::bgl(), LockChange::Hold(LockMode::Exclusive))];
    LockStage { changes, last: true }
}

/// Returns a `WrongInput` fault.
fn wrong_input(message: impl ToString) -> Fault {
    Fault::new(FaultCode::WrongInput, message.to_string())
}

/// Returns a `WrongState` fault.
fn wrong_state(message: impl ToString) -> Fault {
    Fault::new(FaultCode::WrongState, message.to_string())
}

/// Calls [`gantry_model::names::join_names`] for a list that may be empty, which gives `None`.
pub fn format_names(names: impl IntoIterator<Item = impl ToString>) -> Option<String> {
    let names: Vec<String> = names.into_iter().map(|name| name.to_string()).collect();
    (!names.is_empty()).then(|| gantry_model::names::join_names(&names))
}

fn master(state: &ClusterState) -> Result<&std::sync::Arc<gantry_model::config::Node>, Fault> {
    let node = state.master.and_then(|uuid| state.nodes.get(&uuid));
    node.ok_or_else(|| wrong_state("there is no master"))
}

/// Joins lines into one job log entry. Returns `None` if there are none.
fn log_entry(lines: &[String]) -> Option<String> {
    (!lines.is_empty()).then(|| lines.join("\n"))
}

/// Returns a node's answer to a query, or a fault that explains why there is none.
pub(crate) fn require_answer<'a, T>(
    facts: &'a Facts,
    node: &Node,
    query: &TypedQuery<T>,
) -> Result<&'a T, Fault> {
    let fact = require_fact(facts.get(node.uuid, query.query()), node)?;
    query.read(fact).ok_or_else(|| {
        let text = format!("node {} sent an unexpected answer: {fact:?}", node.name);
        Fault::new(FaultCode::InternalError, text)
    })
}

/// Turns a negative or missing answer into a fault. The fault is retryable if the node was
/// unreachable.
pub(crate) fn require_fact<'a>(fact: Option<&'a Fact>, node: &Node) -> Result<&'a Fact, Fault> {
    let name = &node.name;
    match fact {
        Some(Fact::No { reason }) => {
            let text = format!("node {name}: {reason}");
            Err(Fault::new(FaultCode::EnvironmentError, text))
        }
        Some(Fact::Unreachable { reason }) => {
            let text = format!("node {name} does not answer: {reason}");
            Err(Fault::new(FaultCode::EnvironmentError, text).into_retryable())
        }
        Some(fact) => Ok(fact),
        None => {
            let text = format!("node {name} was not asked for a fact that the check needs");
            Err(Fault::new(FaultCode::InternalError, text))
        }
    }
}
