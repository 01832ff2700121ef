//! What goes into and comes out of a [`JobMachine`](super::JobMachine).

use gantry_model::errors::Fault;
use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::jobs::locks::{LockChange, LockMode, LockName};
use gantry_model::jobs::steps::{PlanRecord, Step, StepId, StepResult};
use gantry_model::messages::WaitReason;
use gantry_model::rpc::calls::{CallOutcome, NodeCall};
use gantry_model::rpc::facts::{FactQuery, Facts};
use gantry_model::units::Millis;

use crate::state::JobFact;

/// First pause before a call whose fate is unknown is sent again. Lower only adds load on a node
/// that is restarting (which takes some 100 ms); higher delays every job behind a restart.
pub const RETRY_FIRST: Millis = Millis(100);

/// Longest such pause: how late a job may notice that a node is back.
pub const RETRY_MAX: Millis = Millis(5_000);

/// Locks that can be named now, and whether others depend on what is read under them (L25).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LockStage {
    pub changes: Vec<(LockName, LockChange)>,
    /// Whether this is all.
    pub last: bool,
}

/// What a logical unit wants after the steps that are done.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Next {
    /// This step.
    Step(Box<Step>),
    /// It is finished, with this answer.
    Finish(serde_json::Value),
}

impl Next {
    /// Whether it is a step that only asks for leave to do the others.
    pub(super) fn asks_leave(&self) -> bool {
        matches!(self, Self::Step(step) if step.asks_leave())
    }
}

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum CallEnd {
    /// Done.
    Done(CallOutcome),
    /// The node tried and failed, or refused.
    Failed(Fault),
    /// It certainly never reached the node.
    NotSent(Fault),
    /// It did not reach the node, and never will: its machine is known to be off. What an earlier
    /// sending had begun there has ended with it.
    Off(Fault),
    /// Nobody knows: the node must be asked again.
    Unknown(Fault),
    /// Nobody knows, although the node had all the time that the call may take. It is asked again
    /// only where the opcode cannot do without it.
    Late(Fault),
    /// Nobody knows, and somebody wants to do without the node: it is not asked again.
    GivenUp(Fault),
}

impl CallEnd {
    /// Cut to what a node may say.
    fn shortened(self) -> Self {
        match self {
            Self::Done(outcome) => Self::Done(outcome.shortened()),
            Self::Failed(fault) => Self::Failed(fault.shortened()),
            Self::NotSent(fault) => Self::NotSent(fault.shortened()),
            Self::Off(fault) => Self::Off(fault.shortened()),
            Self::Unknown(fault) => Self::Unknown(fault.shortened()),
            Self::Late(fault) => Self::Late(fault.shortened()),
            Self::GivenUp(fault) => Self::GivenUp(fault.shortened()),
        }
    }
}

/// What a job is told.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum JobEvent {
    /// Go. The first event.
    Start,
    /// The logical unit has named its locks.
    Declared(Result<LockStage, Fault>),
    /// The lock actor has answered: everything that is held now.
    Locks(Result<Vec<(LockName, LockMode)>, Fault>),
    /// The logical unit has named the facts that it wants.
    Wanted(Result<Vec<(NodeUuid, FactQuery)>, Fault>),
    /// The nodes have answered, or not.
    Gathered(Facts),
    /// The logical unit has decided.
    Checked(Result<PlanRecord, Fault>),
    /// The logical unit has chosen a step.
    Next(Result<Next, Fault>),
    /// The journalled steps were derived again and are the same; or are not.
    Replayed(Result<(), Fault>),
    /// A commit was applied, or refused.
    Committed(Result<(), Fault>),
    /// A call has ended.
    CallEnded(CallEnd),
    /// A node knows the present reign now, and has told how the step under way ended, if it has.
    Installed(Result<Option<StepResult>, Fault>),
    /// A pause or a wait is over.
    Elapsed,
    /// Somebody wants the job to stop.
    Cancel,
    /// The opcodes that have not begun have another urgency now.
    Priority(i8),
}

impl JobEvent {
    /// What a node says is cut to size before anything is made of it. Facts are when they arrive:
    /// plans are made of them, too.
    pub(super) fn shortened(self) -> Self {
        match self {
            Self::CallEnded(end) => Self::CallEnded(end.shortened()),
            Self::Installed(Ok(result)) => Self::Installed(Ok(result.map(StepResult::shortened))),
            Self::Installed(Err(fault)) => Self::Installed(Err(fault.shortened())),
            other => other,
        }
    }
}

/// What a job wants done.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum JobEffect {
    /// Ask the logical unit for its locks; answer [`JobEvent::Declared`].
    Declare {
        op_idx: u32,
        /// Which stage, from 0.
        stage: u32,
    },
    /// Ask the lock actor; answer [`JobEvent::Locks`].
    Acquire { changes: Vec<(LockName, LockChange)>, priority: i8 },
    /// Tell the lock actor that the pending request has another urgency. Has no answer.
    Reprioritize(i8),
    /// Ask the logical unit for facts it wants; answer [`JobEvent::Wanted`].
    Want { op_idx: u32 },
    /// Ask the nodes; answer [`JobEvent::Gathered`].
    Gather(Vec<(NodeUuid, FactQuery)>),
    /// Let the logical unit decide; answer [`JobEvent::Checked`].
    Check { op_idx: u32, facts: Facts },
    /// Let the logical unit choose the next step; answer [`JobEvent::Next`].
    Decide { op_idx: u32 },
    /// Let the logical unit derive the journalled steps again; answer [`JobEvent::Replayed`].
    Replay { op_idx: u32 },
    /// Propose to the log; answer [`JobEvent::Committed`].
    Commit(Vec<JobFact>),
    /// Call a node; answer [`JobEvent::CallEnded`].
    Call { step: StepId, node: NodeUuid, call: Box<NodeCall> },
    /// Tell a node that a step waits no longer for its guest to shut down. The end of the call is
    /// the answer; as long as that is missing, tell it again with [`JobEvent::Cancel`].
    GiveUpGuest { step: StepId, node: NodeUuid, instance: InstanceUuid },
    /// Make the present reign known to a node with a step under way; answer
    /// [`JobEvent::Installed`].
    Install { node: NodeUuid, step: StepId },
    /// Wait; answer [`JobEvent::Elapsed`].
    Wait(Millis),
    /// Wait until a node holds the log, or does not, as its flags say; answer
    /// [`JobEvent::CallEnded`], done or failed.
    AwaitHolder {
        /// The node whose role has changed.
        node: NodeUuid,
        /// Also wait until it has restarted in its role, and reports again.
        in_service: bool,
    },
    /// Wait until the address of the master is as the configuration says; answer
    /// [`JobEvent::CallEnded`], done or failed.
    AwaitMasterIp,
    /// What the job waits for; `None` when it continues.
    Waits(Option<WaitReason>),
    /// Tell the lock actor that these are released, or held in a lesser mode. Its commit is behind
    /// us; it has no answer.
    GiveUp(Vec<(LockName, LockChange)>),
    /// Tell the lock actor that everything is released. Its commit is behind us.
    Release,
    /// The job has ended; the actor may go.
    Ended,
    /// This placement of the job is not the present one any more; the actor must go and touch
    /// nothing.
    Abandon(Fault),
}
