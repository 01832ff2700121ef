//! The input and the output of the step functions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gantry_engine::query::{ObservedNode, ObservedState};
use gantry_engine::state::{ClusterState, WorkflowStep, WorkflowStop};
use gantry_model::ids::{JobId, NodeUuid};
use gantry_model::messages::{RaftMembers, RunProgress};
use gantry_model::names::SecretName;
use gantry_model::opcodes::JobStatus;
use gantry_model::units::{Millis, Timestamp};
use gantry_model::verify::VerifyReport;
use gantry_model::workflows::{AbortMode, WorkflowEvent, WorkflowRecord};
use uuid::Uuid;

/// How long to wait if only a change of the record can help. Such a change ends the wait early, so
/// this merely bounds the delay after a missed one.
pub(super) const IDLE_WAIT: Millis = Millis(10_000);

/// The interval at which a workflow looks at nodes that it waits for. A lower value loads them; a
/// higher one delays every step.
pub(super) const POLL_INTERVAL: Millis = Millis(1_000);

/// How long machines may take to boot, as in Ganeti.
pub(super) const BOOT_TIMEOUT: Millis = Millis(15 * 60 * 1_000);

/// How long a daemon may take to restart and report. A lower value fails a workflow during an
/// upgrade of a node; a higher one delays the news that a node is dead.
const RECONNECT_TIMEOUT: Millis = Millis(30_000);

/// Everything that a step may depend on, apart from the workflow's record.
#[derive(Clone, Debug, Default)]
pub struct StepInput {
    pub state: ClusterState,
    pub observed: Arc<ObservedState>,
    pub members: RaftMembers,
    pub now: Timestamp,
    /// A new random id for each call.
    pub random: Uuid,
    /// The answer, if the previous call for the same record has made a request.
    pub answer: Option<Answer>,
}

impl StepInput {
    /// Whether the master is new and still expects reports. Until then, healthy nodes look dead.
    pub(super) fn awaits_reports(&self) -> bool {
        let mut hosts = self.state.nodes.values().filter(|node| !node.offline && node.vm_capable);
        hosts.any(|node| !node.witness && self.observed.awaits_first_report(node.uuid))
    }

    /// Whether an obstacle that a workflow has met since `since` may be just a restarting daemon.
    pub(super) fn awaits_reconnect(&self, record: &WorkflowRecord, since: Timestamp) -> bool {
        let mut hosts = self.state.nodes.values().filter(|node| !node.offline && node.vm_capable);
        hosts.any(|node| !node.witness && self.report_of(node.uuid).is_none())
            && !self.is_late(record, since, RECONNECT_TIMEOUT)
    }

    /// What a node has reported, if it is connected.
    pub(super) fn report_of(&self, node: NodeUuid) -> Option<&ObservedNode> {
        self.observed.node(node).filter(|report| report.connected)
    }

    /// Whether `timeout` has passed since `since`, and since the workflow was last resumed.
    pub(super) fn is_late(
        &self,
        record: &WorkflowRecord,
        since: Timestamp,
        timeout: Millis,
    ) -> bool {
        since.max(record.resumed).has_passed(timeout, self.now)
    }
}

/// What the master does next for a workflow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Decide again after this time, or as soon as the record changes.
    Wait(Millis),
    /// Decide again with the answer. Every request is safe to repeat.
    Ask(StepRequest),
    /// Write the step to the log.
    Commit(Box<WorkflowStep>),
}

impl Action {
    pub(super) fn commit(step: WorkflowStep) -> Self {
        Self::Commit(Box::new(step))
    }

    /// Commits `step`, which also pauses or ends the workflow.
    pub(super) fn stop(step: WorkflowStep, stop: WorkflowStop) -> Self {
        Self::commit(WorkflowStep { stop: Some(stop), ..step })
    }

    /// Logs `text` unless it is the last line already, and otherwise returns `then`.
    pub(super) fn announce(record: &WorkflowRecord, text: String, then: Self) -> Self {
        let event = WorkflowEvent::Message(text);
        if record.log.last().is_some_and(|last| last.event == event) {
            return then;
        }
        Self::commit(WorkflowStep { events: vec![event], ..WorkflowStep::default() })
    }

    /// Waits for the jobs of the last step. Returns `None` if all of them have ended.
    pub(super) fn wait_for_jobs(record: &WorkflowRecord) -> Option<Self> {
        let job = record.jobs.iter().find(|job| job.outcome.is_none())?;
        let wait = Self::Wait(IDLE_WAIT);
        if record.abort.is_none() {
            return Some(wait);
        }
        Some(Self::announce(record, format!("Waiting for job {} to end", job.id), wait))
    }

    /// Like [`Self::wait_for_jobs`], but a forced abort does not wait.
    pub(super) fn wait_for_jobs_unless_forced(record: &WorkflowRecord) -> Option<Self> {
        Self::wait_for_jobs(record).filter(|_| record.abort != Some(AbortMode::Forced))
    }
}

/// Something that the master must find out or do outside the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepRequest {
    /// Which of these nodes answer?
    Ping(Vec<NodeUuid>),
    /// What does `gnt-cluster verify` find?
    Health,
    /// How far have these runs got? Those that may start get the sealed command line of `step`.
    Runs { runs: Vec<NodeRun>, commands: SecretName, step: usize, timeout: Millis },
    /// Makes this node the master, which continues the workflow.
    HandOver(NodeUuid),
    /// How have these jobs ended, which are no longer in the state?
    ArchivedJobs(Vec<JobId>),
}

/// A run of a command on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeRun {
    pub node: NodeUuid,
    pub run: Uuid,
    /// Whether the node starts the command, unless it has started this run before.
    pub may_start: bool,
}

/// What a node says about a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunAnswer {
    Progress(RunProgress),
    /// It cannot start the command or look at it, for this reason.
    Refused(String),
    /// It does not answer, for this reason.
    Unreachable(String),
}

/// The answer to the [`StepRequest`] of the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The nodes that have answered.
    Ping(BTreeSet<NodeUuid>),
    Health(VerifyReport),
    Runs(BTreeMap<NodeUuid, RunAnswer>),
    HandOver,
    /// `None` for a job that does not exist. A job that cannot be read now is left out.
    ArchivedJobs(BTreeMap<JobId, Option<JobStatus>>),
}
