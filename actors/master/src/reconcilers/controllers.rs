//! Checks that the fence agent of each node works, long before it is needed.
//!
//! The results go into the log, where `verify` finds them. They also keep the next master from
//! fencing a node through a controller that belongs to another machine.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::time::Duration;

use futures_util::future::join_all;
use gantry_engine::jobs::CallEnd;
use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::fence_agent::FenceAgent;
use gantry_model::fencing::{ControllerProblem, FencingChange};
use gantry_model::ids::NodeUuid;
use gantry_model::messages::Ping;
use gantry_model::oob::{OobAction, OobAnswer};
use gantry_model::rpc::calls::{CallWithAnswer as _, NodeOob};
use gantry_model::rpc::facts::{Fact, FactQuery};
use tokio::time::Instant;

use super::Reconciler;
use super::fencing::ping;
use crate::context::MasterContext;
use crate::job::gather_facts;

/// How often to look for changed settings. A higher value leaves wrong ones unnoticed for longer.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How often a working controller is asked. Many controllers log each login, and some lock up if
/// they get too many.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);

/// Replaces [`CHECK_INTERVAL`] after a problem. A higher value keeps a repaired one in `verify`.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

/// How many agents run at once. Each is a Python process that waits 20 s for a dead controller.
const CHECKS_AT_ONCE: usize = 4;

type Agents = BTreeMap<NodeUuid, FenceAgent>;

pub(super) struct ControllerChecker {
    context: MasterContext,
    /// When each node was last checked, and with which settings.
    checked: BTreeMap<NodeUuid, (Instant, FenceAgent)>,
}

impl Reconciler for ControllerChecker {
    async fn run_once(&mut self) {
        tokio::time::sleep(POLL_INTERVAL).await;
        let state = self.context.state();
        let controlled = state.nodes.values().filter(|node| state.has_power_control(node));
        let agents: Agents =
            controlled.filter_map(|node| Some((node.uuid, state.fence_agent(node)?))).collect();
        let rechecks = std::mem::take(&mut *self.context.controller_rechecks.lock());
        self.checked
            .retain(|node, (_, agent)| agents.get(node) == Some(agent) && !rechecks.contains(node));
        let mut due = Vec::new();
        for node in state.nodes.values() {
            let Some(agent) = agents.get(&node.uuid) else {
                self.record(node, None).await;
                continue;
            };
            if let Some(other) = find_twin(&state, &agents, node.uuid) {
                self.checked.remove(&node.uuid);
                self.record(node, Some(ControllerProblem::SharedWith(other.name.clone()))).await;
            } else if self.is_due(node) {
                due.push((node, agent));
            } else if let Some(ControllerProblem::SharedWith(_)) = node.fencing.controller_problem {
                // The node is silent, and must be fenced now that the settings are corrected.
                self.record(node, None).await;
            }
        }
        due.sort_by_key(|(node, _)| self.checked.get(&node.uuid).map(|(at, _)| *at));
        due.truncate(CHECKS_AT_ONCE);
        let mut checks = Vec::new();
        for (node, agent) in &due {
            checks.push(self.check(node, agent));
        }
        join_all(checks).await;
        for (node, agent) in due {
            self.checked.insert(node.uuid, (Instant::now(), agent.clone()));
        }
    }
}

/// Has a controller checked again if a job's query, such as that of `verify --live`, may contradict
/// the log. Otherwise it would stay in use after the operator was told that it is wrong.
pub(crate) fn recheck_after_call(context: &MasterContext, call: &NodeOob, end: &CallEnd) {
    let state = context.state();
    let Some(node) = state.node_by_name(&call.about) else { return };
    let is_on = match end {
        CallEnd::Done(outcome) => NodeOob::answer(outcome) == Some(&OobAnswer::Powered(true)),
        _ => false,
    };
    let is_confirmed = is_on && node.fencing.controller_problem.is_none();
    if call.action == OobAction::PowerStatus && !is_confirmed {
        context.controller_rechecks.lock().insert(node.uuid);
    }
}

/// Another node whose agent would switch the same machine.
fn find_twin<'a>(state: &'a ClusterState, agents: &Agents, node: NodeUuid) -> Option<&'a Node> {
    let own = agents.get(&node)?;
    let mut others = agents.iter().filter(|(other, _)| **other != node);
    let (twin, _) = others.find(|(_, agent)| has_same_target(agent, own))?;
    state.nodes.get(twin).map(AsRef::as_ref)
}

/// Compares only the parameters that select a machine, not those such as users and timeouts.
fn has_same_target(one: &FenceAgent, other: &FenceAgent) -> bool {
    let values = |name: &str| (one.options.get(name), other.options.get(name));
    match values("ip") {
        (None, None) => return one.program == other.program && one.options == other.options,
        (first, second) if first != second => return false,
        _ => {}
    }
    // A parameter that only one of them sets may have that value by default.
    ["ipport", "plug", "switch", "systems_uri", "target"].into_iter().all(|name| {
        let (Some(first), Some(second)) = values(name) else { return true };
        first.split(',').any(|item| second.split(',').any(|known| known == item))
    })
}

impl ControllerChecker {
    pub(super) fn new(context: MasterContext) -> Self {
        Self { context, checked: BTreeMap::new() }
    }

    /// A silent node is skipped: its controller may be needed for fencing, and "off" may be true.
    fn is_due(&self, node: &Node) -> bool {
        let has_problem = node.fencing.controller_problem.is_some();
        let interval = if has_problem { RECHECK_INTERVAL } else { CHECK_INTERVAL };
        let is_old = self.checked.get(&node.uuid).is_none_or(|(at, _)| at.elapsed() >= interval);
        is_old && !node.offline && self.context.reaches(node.uuid)
    }

    async fn check(&self, node: &Node, agent: &FenceAgent) {
        let query = (self.context.config.node, FactQuery::Power(Box::new(agent.clone())));
        let mut facts = gather_facts(self.context.clone(), vec![query]).await;
        let known = node.fencing.controller_problem.as_ref();
        let problem = match facts.answers.pop().map(|(_, _, fact)| fact) {
            Some(Fact::Power(true)) => return self.record(node, None).await,
            Some(Fact::Power(false)) => ControllerProblem::ReportsOff,
            // A failure does not show that the controller is the right one after all.
            _ if known == Some(&ControllerProblem::ReportsOff) => return,
            Some(Fact::No { reason } | Fact::Unreachable { reason }) => {
                ControllerProblem::Failed(reason)
            }
            _ => return,
        };
        // The messages of agents contain the time, so the first one for these settings is kept.
        let is_known = self.checked.contains_key(&node.uuid)
            && known.map(discriminant) == Some(discriminant(&problem));
        // The machine may have lost its power during the check.
        let answer = ping(&self.context, node.uuid, Ping { offers_lease: false }).await;
        if !is_known && answer.is_some() {
            self.record(node, Some(problem)).await;
        }
    }

    async fn record(&self, node: &Node, problem: Option<ControllerProblem>) {
        if node.fencing.controller_problem == problem {
            return;
        }
        let change = FencingChange::Controller(problem);
        if let Err(fault) = self.context.change_fencing(node.uuid, change).await {
            let fault = fault.one_line();
            tracing::warn!(node = %node.name, fault, "could not record the check of a controller");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agent(options: &str) -> FenceAgent {
        let pairs = options.split(' ').filter_map(|pair| pair.split_once('='));
        let options = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        FenceAgent { program: String::new(), options, secrets: Default::default() }
    }

    #[test]
    fn only_the_address_and_the_outlets_tell_machines_apart() {
        for (one, other, is_same) in [
            ("ip=a", "ip=a power_wait=1 username=x ipport=623", true),
            ("ip=a plug=3,4", "ip=a plug=4", true),
            ("ip=a plug=3", "ip=a plug=4", false),
            ("ip=a ipport=1", "ip=a ipport=2", false),
            ("ip=a", "ip=b", false),
        ] {
            assert_eq!(has_same_target(&agent(one), &agent(other)), is_same, "{one}; {other}");
        }
    }
}
