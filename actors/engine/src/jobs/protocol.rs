//! The events and effects of a [`JobMachine`](super::JobMachine).

use gantry_model::errors::Fault;
use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::jobs::locks::{LockChange, LockMode, LockName};
use gantry_model::jobs::steps::{PlanRecord, Step, StepId, StepResult};
use gantry_model::messages::WaitReason;
use gantry_model::rpc::calls::{CallOutcome, NodeCall};
use gantry_model::rpc::facts::{FactQuery, Facts};
use gantry_model::units::Millis;

use crate::state::JobFact;

/// Initial delay before a call with an unknown outcome is resent. A shorter one only adds load to a
/// restarting node, which takes about 100 ms; a longer one delays every job after a restart.
pub const RETRY_DELAY_MIN: Millis = Millis(100);

/// Maximum retry delay, and so the longest that a job takes to notice that a node is back.
pub const RETRY_DELAY_MAX: Millis = Millis(5_000);

/// One stage of lock acquisition. Later stages may depend on data that is read under these locks.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LockStage {
    pub changes: Vec<(LockName, LockChange)>,
    /// Whether this is the last stage.
    pub last: bool,
}

/// What a logical unit wants to do after the steps so far.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum NextStep {
    /// Execute this step.
    Step(Box<Step>),
    /// Finish the opcode with this result.
    Finish(serde_json::Value),
}

impl NextStep {
    /// Whether this is a step that runs pre-hooks.
    pub(super) fn is_pre_hook(&self) -> bool {
        matches!(self, Self::Step(step) if step.is_pre_hook())
    }
}

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum CallEnd {
    Done(CallOutcome),
    /// The node executed the call and failed, or rejected it.
    Failed(Fault),
    /// The call certainly did not reach the node.
    NotSent(Fault),
    /// The call did not reach the node and never will, because the machine is known to be off. That
    /// also ended any earlier attempt.
    NodeOff(Fault),
    /// The outcome is unknown, so the call must be resent.
    Unknown(Fault),
    /// The outcome is unknown although the call's full timeout has passed. The call is resent
    /// unless the step may fail.
    TimedOut(Fault),
    /// The outcome is unknown, and the job should do without the node. The call is not resent.
    Abandoned(Fault),
}

impl CallEnd {
    /// Truncates the node's output to the size limit.
    fn truncated(self) -> Self {
        match self {
            Self::Done(outcome) => Self::Done(outcome.into_truncated()),
            Self::Failed(fault) => Self::Failed(fault.into_truncated()),
            Self::NotSent(fault) => Self::NotSent(fault.into_truncated()),
            Self::NodeOff(fault) => Self::NodeOff(fault.into_truncated()),
            Self::Unknown(fault) => Self::Unknown(fault.into_truncated()),
            Self::TimedOut(fault) => Self::TimedOut(fault.into_truncated()),
            Self::Abandoned(fault) => Self::Abandoned(fault.into_truncated()),
        }
    }
}

/// An input of the job machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum JobEvent {
    /// Starts or resumes the job. Always the first event.
    Start,
    /// The logical unit has declared its locks.
    LocksDeclared(Result<LockStage, Fault>),
    /// The lock actor has answered with all locks that the job now holds.
    Locks(Result<Vec<(LockName, LockMode)>, Fault>),
    /// The logical unit has declared the facts that it needs.
    FactsDeclared(Result<Vec<(NodeUuid, FactQuery)>, Fault>),
    /// The nodes have not answered for a while.
    GatheringIsSlow,
    /// The nodes have answered or failed to answer.
    Gathered(Facts),
    /// The logical unit has checked the prerequisites and made its plan.
    Checked(Result<PlanRecord, Fault>),
    /// The logical unit has chosen a step.
    Next(Result<NextStep, Fault>),
    /// The journaled steps were derived again. An error means that they differ.
    Replayed(Result<(), Fault>),
    /// The log has applied or rejected a commit.
    Committed(Result<(), Fault>),
    /// A call has ended.
    CallEnded(CallEnd),
    /// A node has accepted the current master term and returned the open step's result, if any.
    TermInstalled(Result<Option<StepResult>, Fault>),
    /// A pause or a wait is over.
    Elapsed,
    /// The job was canceled.
    Cancel,
    /// Like `Cancel`, and the current opcode fails at its next safe step.
    Kill,
    /// The opcodes that have not begun have a new priority.
    Priority(i8),
}

impl JobEvent {
    /// Truncates output from nodes before it is used. Facts are truncated on arrival instead,
    /// because plans are also built from them.
    pub(super) fn truncated(self) -> Self {
        match self {
            Self::CallEnded(end) => Self::CallEnded(end.truncated()),
            Self::TermInstalled(Ok(result)) => {
                Self::TermInstalled(Ok(result.map(StepResult::truncated)))
            }
            Self::TermInstalled(Err(fault)) => Self::TermInstalled(Err(fault.into_truncated())),
            other => other,
        }
    }
}

/// An output of the job machine, which the job actor must execute.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum JobEffect {
    /// Ask the logical unit for its locks; answer [`JobEvent::LocksDeclared`].
    DeclareLocks {
        op_idx: u32,
        /// The stage, counted from 0.
        stage: u32,
    },
    /// Ask the lock actor; answer [`JobEvent::Locks`].
    Acquire { changes: Vec<(LockName, LockChange)>, priority: i8 },
    /// Change the priority of the pending lock request. Has no answer.
    Reprioritize(i8),
    /// Ask the logical unit which facts it needs; answer [`JobEvent::FactsDeclared`].
    DeclareFacts { op_idx: u32 },
    /// Ask the nodes; answer [`JobEvent::Gathered`].
    Gather(Vec<(NodeUuid, FactQuery)>),
    /// Let the logical unit check the prerequisites and plan; answer [`JobEvent::Checked`].
    Check { op_idx: u32, facts: Facts },
    /// Let the logical unit choose the next step; answer [`JobEvent::Next`].
    Decide { op_idx: u32 },
    /// Let the logical unit derive the journaled steps again; answer [`JobEvent::Replayed`].
    Replay { op_idx: u32 },
    /// Propose to the log; answer [`JobEvent::Committed`].
    Commit(Vec<JobFact>),
    /// Call a node; answer [`JobEvent::CallEnded`].
    Call { step: StepId, node: NodeUuid, call: Box<NodeCall> },
    /// Tell a node to stop waiting for a guest to shut down. The step's call then ends; until it
    /// does, repeat this by sending [`JobEvent::Cancel`] again.
    AbortGuestShutdown { step: StepId, node: NodeUuid, instance: InstanceUuid },
    /// Send the current master term to a node with an open step; answer
    /// [`JobEvent::TermInstalled`].
    InstallTerm { node: NodeUuid, step: StepId },
    /// Wait; answer [`JobEvent::Elapsed`].
    Wait(Millis),
    /// Wait until a node's Raft membership matches its flags; answer [`JobEvent::CallEnded`] with
    /// done or failed.
    AwaitRaftMember {
        /// The node whose role has changed.
        node: NodeUuid,
        /// Also wait until the node has taken its new role and reports again.
        in_service: bool,
    },
    /// Wait until this matches the configuration; answer [`JobEvent::CallEnded`] with done or
    /// failed.
    Await(gantry_model::jobs::steps::Reconciled),
    /// Publish what the job is waiting for; `None` when it continues.
    SetWaitReason(Option<WaitReason>),
    /// Tell the lock actor to release or downgrade these locks. The log does not list them any
    /// more, or never has. Has no answer.
    ReleaseEarly(Vec<(LockName, LockChange)>),
    /// Tell the lock actor to release all locks. The change is already committed.
    Release,
    /// The job has ended, and the actor may stop.
    Ended,
    /// Another attempt of the job has taken over. The actor must stop without changing anything.
    Abandon(Fault),
}
