//! Simulated nodes for job tests. They execute each step at most once and record its result.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::MasterTerm;
use gantry_model::jobs::steps::{Direction, StepId, StepResult};
use gantry_model::rpc::calls::{CallOutcome, NodeCall};

use super::super::CallEnd;

/// A network fault injected into one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NetworkFault {
    /// The request is never sent.
    NotSent,
    /// The request is lost before it reaches the node. The sender cannot tell.
    RequestLost,
    /// The node executes the request, but the reply is lost.
    ReplyLost,
}

/// The state of all simulated nodes. A call takes effect even if it reports a failure.
#[derive(Clone, Debug, Default)]
pub(super) struct FakeNodes {
    pub(super) disks: BTreeSet<u32>,
    /// The steps that were executed, in order.
    pub(super) executed: Vec<StepId>,
    /// Every call that was sent, in order.
    pub(super) sent: Vec<StepId>,
    /// How many more attempts to install a new master term fail.
    pub(super) n_install_failures: u32,
    results: BTreeMap<StepId, StepResult>,
    network_faults: BTreeMap<String, VecDeque<NetworkFault>>,
    failing: BTreeSet<String>,
    /// Results that replace the normal result, by step name.
    result_overrides: BTreeMap<String, StepResult>,
    /// Steps that the node always rejects as coming from an old master term.
    fenced_steps: BTreeSet<String>,
    term: MasterTerm,
}

impl FakeNodes {
    /// Makes the named step (for example `1.0.2u`) always fail.
    pub(super) fn fail_step(&mut self, step: &str) {
        self.failing.insert(step.to_owned());
    }

    /// Makes the named step end with `result`.
    pub(super) fn set_result(&mut self, step: &str, result: StepResult) {
        self.result_overrides.insert(step.to_owned(), result);
    }

    /// Makes the node always reject the named step, as if it followed another master.
    pub(super) fn fence_step(&mut self, step: &str) {
        self.fenced_steps.insert(step.to_owned());
    }

    /// Injects `faults` into the next calls of the named step, one fault per call.
    pub(super) fn inject_faults(&mut self, step: &str, faults: &[NetworkFault]) {
        self.network_faults.entry(step.to_owned()).or_default().extend(faults);
    }

    /// Returns the names of the steps executed in `direction`, in order.
    pub(super) fn executed_steps(&self, direction: Direction) -> Vec<String> {
        let executed = self.executed.iter().filter(|step| step.direction == direction);
        executed.map(ToString::to_string).collect()
    }

    pub(super) fn call(&mut self, term: MasterTerm, step: StepId, call: &NodeCall) -> CallEnd {
        self.sent.push(step);
        let name = step.to_string();
        let injected = self.network_faults.get_mut(&name).and_then(VecDeque::pop_front);
        let fault = |text: &str| Fault::new(FaultCode::OutcomeUnknown, text);
        match injected {
            Some(NetworkFault::NotSent) => return CallEnd::NotSent(fault("not connected")),
            Some(NetworkFault::RequestLost) => return CallEnd::Unknown(fault("connection lost")),
            Some(NetworkFault::ReplyLost) | None => {}
        }
        if term < self.term || self.fenced_steps.contains(&name) {
            return CallEnd::Failed(Fault::new(FaultCode::StaleToken, "an old term"));
        }
        if !self.results.contains_key(&step) {
            let result = self.execute(step, &name, call);
            self.results.insert(step, result);
        }
        match (injected, &self.results[&step]) {
            (Some(_), _) => CallEnd::Unknown(fault("connection lost")),
            (None, StepResult::Done(outcome)) => CallEnd::Done(outcome.clone()),
            (None, StepResult::Failed(fault)) => CallEnd::Failed(fault.clone()),
        }
    }

    fn execute(&mut self, step: StepId, name: &str, call: &NodeCall) -> StepResult {
        self.executed.push(step);
        match call {
            NodeCall::DiskCreate(create) => {
                assert!(self.disks.insert(create.disk.index), "{name}: made twice");
            }
            NodeCall::DiskRemove(remove) => {
                self.disks.remove(&remove.disk.index);
            }
            _ => {}
        }
        if let Some(result) = self.result_overrides.get(name) {
            return result.clone();
        }
        if self.failing.contains(name) {
            return StepResult::Failed(Fault::new(FaultCode::EnvironmentError, "disk full"));
        }
        StepResult::Done(CallOutcome::with_notes(vec![format!("did {name}")]))
    }

    /// Installs a master term, which fences off older terms, and returns the result of `step` if
    /// the node has executed it.
    pub(super) fn install_term(
        &mut self,
        term: MasterTerm,
        step: StepId,
    ) -> Result<Option<StepResult>, Fault> {
        if self.n_install_failures > 0 {
            self.n_install_failures -= 1;
            return Err(Fault::new(FaultCode::NotDelivered, "not connected"));
        }
        if term < self.term {
            return Err(Fault::new(FaultCode::StaleToken, "an old term"));
        }
        self.term = term;
        Ok(self.results.get(&step).cloned())
    }
}
