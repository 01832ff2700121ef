//! Hook steps that run before and after the steps of every logical unit.
//!
//! A logical unit names its hook, the nodes on which it runs, and the scripts' environment. Those
//! nodes are queried for their scripts together with the other facts. If they have none, no steps
//! are added and nothing more is logged. The pre scripts run on all nodes before the opcode's first
//! step, and only then are their results checked for a denial.
//!
//! The scripts themselves are run by a node call, [`NodeRunHooks`].

mod env;

use std::collections::BTreeMap;

use gantry_engine::jobs::NextStep;
use gantry_engine::state::ClusterState;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::hooks::{
    CONFIG_UPDATE, HOOKS_TIMEOUT, HOOKS_TIMEOUT_EXCLUSIVE, HookFailure, HookPhase, HookScripts,
};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::hook_plan::{HookPlan, HookRun, HookStage};
use gantry_model::jobs::locks::{LockChange, LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord, StepResult};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::OpCode;
use gantry_model::rpc::calls::{CallWithAnswer, NodeCall, NodeRunHooks};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::units::Millis;

pub use self::env::{HookEnv, HookStates};
use crate::planned::PlannedUnit;
use crate::projection;

/// The type of an opcode's object, which scripts see as `GANETI_OBJECT_TYPE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HookObject {
    /// The cluster itself.
    Cluster,
    /// A node.
    Node,
    /// An instance.
    Instance,
    /// A node group.
    Group,
    /// A network.
    Network,
}

impl HookObject {
    fn as_str(self) -> &'static str {
        match self {
            Self::Cluster => "CLUSTER",
            Self::Node => "NODE",
            Self::Instance => "INSTANCE",
            Self::Group => "GROUP",
            Self::Network => "NETWORK",
        }
    }
}

/// The hook of an opcode, and the nodes on which its scripts run. A list may name a node twice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hook {
    /// The hook's name, such as `instance-start`.
    pub name: &'static str,
    /// The type of the opcode's object.
    pub object: HookObject,
    /// The nodes that run the pre scripts.
    pub pre: Vec<NodeUuid>,
    /// The nodes that run the post scripts.
    pub post: Vec<NodeUuid>,
    /// The node that the opcode removes from the cluster. It runs its post scripts beforehand.
    pub leaving: Option<NodeUuid>,
}

impl Hook {
    /// Creates a hook whose pre and post scripts run on the same nodes.
    pub(super) fn for_nodes(name: &'static str, object: HookObject, nodes: Vec<NodeUuid>) -> Self {
        Self { name, object, pre: nodes.clone(), post: nodes, leaving: None }
    }

    /// Creates a hook that runs only on the master.
    pub(super) fn for_master(name: &'static str, object: HookObject, state: &ClusterState) -> Self {
        Self::for_nodes(name, object, state.master.into_iter().collect())
    }

    /// Creates a hook that runs on the master and on the instance's nodes. Returns `None` if the
    /// instance does not exist.
    pub(super) fn for_instance(
        name: &'static str,
        state: &ClusterState,
        instance: &InstanceName,
    ) -> Option<Self> {
        let nodes = state.instance_by_name(instance)?.nodes();
        Some(Self::for_nodes(
            name,
            HookObject::Instance,
            state.master.into_iter().chain(nodes).collect(),
        ))
    }

    fn planned_runs(&self) -> impl Iterator<Item = (HookStage, NodeUuid)> {
        let at = |when| move |node: &NodeUuid| (when, *node);
        let before = self.pre.iter().map(at(HookStage::Before));
        let leaving = self.leaving.iter().map(at(HookStage::Leaving));
        before.chain(leaving).chain(self.post.iter().map(at(HookStage::After)))
    }
}

fn scripts_query(hook: &str) -> FactQuery {
    TypedQuery::hooks(hook).into()
}

fn is_online(state: &ClusterState, node: NodeUuid) -> bool {
    state.nodes.get(&node).is_some_and(|node| !node.offline)
}

/// Appends the queries for hook scripts to a logical unit's own queries. An offline node is queried
/// only if the logical unit queries it too, which means that the node is about to come back.
pub(super) fn add_queries(
    hook: Option<Hook>,
    updates_config: bool,
    state: &ClusterState,
    queries: &mut Vec<(NodeUuid, FactQuery)>,
) {
    let n_own = queries.len();
    if let Some(hook) = hook {
        for (_, node) in hook.planned_runs() {
            let query = (node, scripts_query(hook.name));
            let may_query = is_online(state, node)
                || queries[..n_own].iter().any(|(queried, _)| *queried == node);
            if may_query && !queries[n_own..].contains(&query) {
                queries.push(query);
            }
        }
    }
    if updates_config {
        queries.extend(state.master.map(|master| (master, scripts_query(CONFIG_UPDATE))));
    }
}

/// Plans the hook runs around a logical unit's steps. Returns `None` if no node has scripts for it.
pub(super) fn plan_hooks(
    op: &OpCode,
    unit: &dyn PlannedUnit,
    state: &ClusterState,
    facts: &Facts,
) -> Option<Box<HookPlan>> {
    let hook = unit.hook(state);
    let alone = holds_big_lock(unit, state);
    let mut runs: Vec<HookRun> = Vec::new();
    let hook_runs = hook
        .iter()
        .flat_map(|hook| hook.planned_runs().map(|(when, node)| (when, node, hook.name)));
    let config_update = state.master.filter(|_| super::updates_config(op));
    let config_update = config_update.map(|master| (HookStage::Changed, master, CONFIG_UPDATE));
    for (when, node, name) in hook_runs.chain(config_update) {
        let scripts = reported_scripts(facts, node, name, when);
        let is_new = !runs.iter().any(|run| (run.when, run.node) == (when, node));
        if is_new && !scripts.is_empty() {
            let Some(node_name) = state.nodes.get(&node).map(|node| node.name.clone()) else {
                continue;
            };
            let timeout =
                if alone { timeout_under_big_lock(state, when, node) } else { HOOKS_TIMEOUT };
            runs.push(HookRun { when, node, node_name, scripts, time: timeout });
        }
    }
    // A node that is offline now runs no pre scripts, and a node that will be offline runs no post
    // scripts.
    runs.retain(|run| run.when != HookStage::Before || is_online(state, run.node));
    if runs.is_empty() {
        return None;
    }
    let mut env = common_env(op, hook.as_ref(), state);
    env.extend(
        unit.hook_env(&HookStates { before: state, current: state }).into_prefixed("GANETI_"),
    );
    let mut env_after = BTreeMap::new();
    if runs.iter().any(|run| matches!(run.when, HookStage::Leaving | HookStage::After)) {
        let projected = projection::project_state(state, &unit.steps(&[]), facts.now);
        runs.retain(|run| run.when != HookStage::After || is_online(&projected, run.node));
        let states = HookStates { before: state, current: &projected };
        env_after = unit.hook_env(&states).into_prefixed("GANETI_POST_");
    }
    let hook = hook.map(|hook| hook.name.to_owned()).unwrap_or_default();
    (!runs.is_empty()).then(|| Box::new(HookPlan { hook, env, env_after, runs, alone }))
}

/// Plans the post scripts of `hook` for a logical unit that runs them as its own steps, because its
/// result depends on them.
pub(super) fn plan_post_scripts(
    op: &OpCode,
    hook: &Hook,
    env: HookEnv,
    state: &ClusterState,
    facts: &Facts,
) -> HookPlan {
    let run = |node: &NodeUuid| {
        let when = HookStage::After;
        let node_name = state.nodes.get(node)?.name.clone();
        let scripts = reported_scripts(facts, *node, hook.name, when);
        let run = HookRun { when, node: *node, node_name, scripts, time: HOOKS_TIMEOUT };
        (!run.scripts.is_empty()).then_some(run)
    };
    let mut variables = common_env(op, Some(hook), state);
    let env_after = env.clone().into_prefixed("GANETI_POST_");
    variables.extend(env.into_prefixed("GANETI_"));
    let runs = hook.post.iter().filter_map(run).collect();
    HookPlan { hook: hook.name.to_owned(), env: variables, env_after, runs, alone: false }
}

/// Whether the logical unit holds the big lock exclusively, so that no other job can run.
fn holds_big_lock(unit: &dyn PlannedUnit, state: &ClusterState) -> bool {
    let big_lock = (LockName::bgl(), LockChange::Hold(LockMode::Exclusive));
    unit.first_locks(state).is_ok_and(|stage| stage.changes.contains(&big_lock))
}

/// Returns the script timeout for a logical unit that holds the big lock exclusively.
fn timeout_under_big_lock(state: &ClusterState, when: HookStage, node: NodeUuid) -> Millis {
    let is_trusted = state.nodes.get(&node).is_some_and(|node| node.master_candidate);
    match when {
        HookStage::Before | HookStage::Leaving if !is_trusted => HOOKS_TIMEOUT_EXCLUSIVE,
        _ => HOOKS_TIMEOUT,
    }
}

fn reported_scripts(facts: &Facts, node: NodeUuid, hook: &str, when: HookStage) -> Vec<String> {
    // As in Ganeti, a node that does not answer is skipped.
    let Some(HookScripts { pre, post }) = facts.answer(node, &TypedQuery::hooks(hook)) else {
        return Vec::new();
    };
    if when == HookStage::Before { pre.clone() } else { post.clone() }
}

/// Returns the environment variables that scripts get for every opcode.
fn common_env(op: &OpCode, hook: Option<&Hook>, state: &ClusterState) -> BTreeMap<String, String> {
    let cluster = state.cluster.as_ref().map(|cluster| cluster.name.to_string());
    let variables = [
        ("GANETI_OP_CODE", Some(op.op_id().to_owned())),
        ("GANETI_OBJECT_TYPE", hook.map(|hook| hook.object.as_str().to_owned())),
        ("GANETI_CLUSTER", cluster),
        ("GANETI_MASTER", state.master.map(|master| state.name_of_node(master))),
    ];
    variables.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
}

/// Returns the next step of an opcode that has hook runs. `next_of_unit` returns the logical unit's
/// own next step, given its part of the journal.
///
/// # Errors
/// `HooksAbort` if a pre script denied the opcode, and any error of `next_of_unit`.
pub(super) fn next(
    plan: &HookPlan,
    done: &[StepRecord],
    next_of_unit: impl FnOnce(&[StepRecord]) -> Result<NextStep, Fault>,
) -> Result<NextStep, Fault> {
    let step = |run| Ok(NextStep::Step(Box::new(plan.step(run))));
    if let Some(run) = plan.runs_at(HookStage::Before).nth(done.len()) {
        return step(run);
    }
    let (pre_records, rest) = done.split_at(plan.runs_at(HookStage::Before).count());
    let denials = collect_denials(plan, pre_records);
    if !denials.is_empty() {
        return Err(Fault::from_hook_failures(denials));
    }
    if let Some(run) = plan.runs_at(HookStage::Leaving).nth(rest.len()) {
        return step(run);
    }
    let rest = &rest[plan.runs_at(HookStage::Leaving).count()..];
    let is_after = |record: &&StepRecord| is_post_step(plan, &record.step);
    let n_after = rest.iter().rev().take_while(is_after).count();
    let unit_records = &rest[..rest.len() - n_after];
    let result = match next_of_unit(unit_records)? {
        NextStep::Finish(result) => NextStep::Finish(result),
        next @ NextStep::Step(_) => return Ok(next),
    };
    let changed =
        unit_records.iter().any(|record| matches!(record.step.action, StepAction::Config(_)));
    let updates = plan.runs_at(HookStage::Changed).filter(|_| changed);
    match plan.runs_at(HookStage::After).chain(updates).nth(n_after) {
        Some(run) => step(run),
        None => Ok(result),
    }
}

/// Returns the logical unit's steps with the hook steps around them, if no script denies.
pub(super) fn wrap_steps(plan: &HookPlan, unit_steps: Vec<Step>) -> Vec<Step> {
    let runs = |when| plan.runs_at(when).map(|run| plan.step(run));
    let changes = unit_steps.iter().any(|step| matches!(step.action, StepAction::Config(_)));
    let before = runs(HookStage::Before).chain(runs(HookStage::Leaving));
    let after = runs(HookStage::After).chain(runs(HookStage::Changed).filter(|_| changes));
    before.chain(unit_steps).chain(after).collect()
}

/// Whether `step` runs post scripts, which follow the logical unit's own steps.
fn is_post_step(plan: &HookPlan, step: &Step) -> bool {
    let StepAction::Call { call, .. } = &step.action else { return false };
    matches!(call.as_ref(), NodeCall::NodeRunHooks(call)
        if call.phase == HookPhase::Post && (call.hook == plan.hook || call.hook == CONFIG_UPDATE))
}

/// Collects the denials of pre scripts. A run with an unknown outcome counts as a denial. As in
/// Ganeti, an unreachable node does not.
fn collect_denials(plan: &HookPlan, pre_records: &[StepRecord]) -> Vec<HookFailure> {
    let denials_of_run = |(run, record): (&HookRun, &StepRecord)| match &record.result {
        Some(StepResult::Done(outcome)) => {
            NodeRunHooks::answer(outcome).cloned().unwrap_or_default()
        }
        Some(StepResult::Failed(fault)) if fault.code == FaultCode::OutcomeUnknown => {
            vec![HookFailure {
                node: run.node_name.to_string(),
                script: HookPhase::Pre.directory(&plan.hook),
                output: fault.one_line(),
            }]
        }
        Some(StepResult::Failed(_)) | None => Vec::new(),
    };
    plan.runs_at(HookStage::Before).zip(pre_records).flat_map(denials_of_run).collect()
}

#[cfg(test)]
mod tests;
