//! Reports nodes that were fenced or are absent, and whatever would prevent fencing.

use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::fencing::{Absence, AbsenceKind, ControllerProblem, Fenced, Proof};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord, StepResult};
use gantry_model::names::NodeName;
use gantry_model::oob::{OobAction, OobAnswer, PowerControl};
use gantry_model::opcodes::OOB_TIMEOUT;
use gantry_model::rpc::calls::{CallWithAnswer as _, NodeOob};
use gantry_model::verify::{Code, Problem};
use serde::{Deserialize, Serialize};

use super::{CheckDepth, Findings, Scope};

/// A request of `verify --live` to the controller of a running node.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct ControllerProbe {
    master: NodeUuid,
    call: NodeOob,
}

impl ControllerProbe {
    /// Returns `None` unless the node has a fence agent that would be used.
    pub(crate) fn new(state: &ClusterState, node: &Node) -> Option<Self> {
        let agent = state.fence_agent(node).filter(|_| state.can_fence_by_power(node))?;
        let call = NodeOob {
            control: PowerControl::Agent(agent),
            action: OobAction::PowerStatus,
            about: node.name.clone(),
            timeout: OOB_TIMEOUT,
        };
        Some(Self { master: state.master?, call })
    }

    /// The step releases all locks, so that a dead controller delays no other job.
    pub(crate) fn step(&self) -> Step {
        let name = format!("ask the controller of node {}", self.call.about);
        let action = StepAction::call(self.master, self.call.clone());
        Step::new(name, action).may_fail().keep_locks(Vec::new())
    }

    pub(crate) fn find_problem(&self, record: &StepRecord) -> Option<(NodeName, Problem)> {
        let problem = match record.result.as_ref()? {
            StepResult::Failed(fault) => ControllerProblem::Failed(fault.one_line()),
            StepResult::Done(outcome) => match NodeOob::answer(outcome)? {
                OobAnswer::Powered(false) => ControllerProblem::ReportsOff,
                OobAnswer::Powered(true) | OobAnswer::Health(_) => return None,
            },
        };
        Some((self.call.about.clone(), controller_problem(&self.call.about, &problem)))
    }
}

pub(super) fn check(scope: &Scope<'_>, findings: &mut Findings) {
    check_watchdog_mode(scope, findings);
    for node in &scope.nodes {
        let name = node.name.as_str();
        if let Some(fenced) = node.fencing.fenced {
            findings.add(name, fenced_problem(node, fenced));
        }
        if node.offline {
            continue;
        }
        if let Some(absence) = node.fencing.absence {
            findings.add(name, absence_problem(scope, node, absence));
        }
        if !scope.evidence.is_reachable(node)
            && node.fencing.absence.is_none()
            && let Some(job) = scope.state.failed_power_off(node)
        {
            let text = "the last attempt to fence it has failed, so its instances stay there";
            let fix = format!("see `gnt-job info {job}`");
            findings.add_error(Code::NodeController, name, text.to_owned(), fix);
        }
        let is_probed = scope.evidence.depth == CheckDepth::Live
            && scope.evidence.is_reachable(node)
            && ControllerProbe::new(scope.state, node).is_some();
        if !is_probed && let Some(problem) = &node.fencing.controller_problem {
            findings.add(name, controller_problem(&node.name, problem));
        }
    }
}

fn check_watchdog_mode(scope: &Scope<'_>, findings: &mut Findings) {
    if scope.group.settings.ndparams.enabled_watchdog().is_none() {
        return;
    }
    let (reason, fix) = if !scope.state.has_auto_failover() {
        ("automatic failover is off", "run `gnt-cluster modify --auto-failover yes`")
    } else if !scope.state.has_voters_for_leases() {
        ("fewer than three nodes vote", "add a master candidate or a witness, or bring one back")
    } else {
        return;
    };
    let text = format!("its watchdogs are not in use, because {reason}");
    findings.add_warning(Code::GroupWatchdog, scope.group.name.as_str(), text, fix.to_owned());
}

fn fenced_problem(node: &Node, fenced: Fenced) -> Problem {
    let name = &node.name;
    let at = fenced.at.to_utc_text();
    let (how, power_on) = match fenced.proof {
        Proof::PoweredOff => ("it was switched off", format!("`gnt-node power on {name}` and ")),
        Proof::LeaseExpired(_) => ("its lease had expired", String::new()),
    };
    let text = format!("it stopped answering, and was fenced at {at}: {how}");
    let fix = format!("find the cause, then run {power_on}`gnt-node modify --offline no {name}`");
    Problem::new(Code::NodeFenced, text, fix)
}

fn absence_problem(scope: &Scope<'_>, node: &Node, absence: Absence) -> Problem {
    let state = scope.state;
    let since = absence.since.to_utc_text();
    let (text, fix) = match absence.kind {
        AbsenceKind::DaemonStop => {
            (format!("its daemon was stopped at {since}"), "run `systemctl start gantry` there")
        }
        AbsenceKind::Shutdown => {
            (format!("it began to shut down at {since}"), "wait for its reboot, or switch it on")
        }
    };
    let mut fix = fix.to_owned();
    let can_fence = state.can_fence_by_power(node) || node.fencing.armed_lease().is_some();
    if state.has_auto_failover() && can_fence {
        let seconds = state.node_parameters(node).reboot_timeout.millis().seconds();
        fix += &format!("; it may be fenced after {seconds} s of silence (reboot_timeout)");
    }
    Problem::new(Code::NodeAbsent, text, fix).error_if(false)
}

fn controller_problem(name: &NodeName, problem: &ControllerProblem) -> Problem {
    let text = match problem {
        ControllerProblem::Failed(reason) => format!("its fence agent fails: {reason}"),
        ControllerProblem::ReportsOff => {
            "its controller reports it as off while it runs, and is not used for fencing".to_owned()
        }
        ControllerProblem::SharedWith(other) => {
            format!("node {other} has the same controller and plug, so neither is used for fencing")
        }
    };
    let fix = format!("check its fence_* parameters; `gnt-node power status {name}` tests them");
    Problem::new(Code::NodeController, text, fix)
}
