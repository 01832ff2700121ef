//! Steps: what a logical unit does, as values (design: "steps that are values, journalled before
//! and after").

use serde::{Deserialize, Serialize};

use crate::deltas::ConfigDelta;
use crate::errors::{Fault, FaultCode};
use crate::hooks::HookPhase;
use crate::ids::{InstanceUuid, JobId, NodeUuid};
use crate::jobs::hook_plan::HookPlan;
use crate::jobs::locks::{LockMode, LockName};
use crate::rpc::calls::{
    Answered, CallOutcome, CopyStage, MigrationStage, NodeCall, SnapshotAction,
};
use crate::units::Millis;

/// Most steps of one opcode. The longest real plan (16 disks created, imaged, started) has under
/// 60; a unit that decides step after step without end is a bug and must stop.
pub const STEPS_MAX: u32 = 1_000;

/// Whether a step is done or undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Direction {
    /// Forward.
    Act,
    /// Backward, while unwinding.
    Undo,
}

/// Names one effect for ever: the same id is the same effect, however often it is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StepId {
    pub job: JobId,
    /// Which of its opcodes, from 0.
    pub op_idx: u32,
    /// Which step of it, from 0.
    pub seq: u32,
    /// Forward or back.
    pub direction: Direction,
}

impl std::fmt::Display for StepId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let undo = if self.direction == Direction::Undo { "u" } else { "" };
        write!(f, "{}.{}.{}{undo}", self.job, self.op_idx, self.seq)
    }
}

/// What a step does.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Act {
    /// A call to an actor on a node.
    Call { node: NodeUuid, call: Box<NodeCall> },
    /// Changes of the configuration, all or none.
    Config(Vec<ConfigDelta>),
    /// Waiting on the leader. Has no effect, so it is simply begun again after a crash.
    Wait { duration: Millis },
    /// Waiting on the leader until a node holds the log, or does not, as its flags say: whoever
    /// takes a candidate out of use may switch it off afterwards. Has no effect either.
    AwaitHolder {
        node: NodeUuid,
        /// Also wait until the node has restarted in its role, and reports again.
        in_service: bool,
    },
    /// Waiting on the leader until the address of the master is up, or is not, as the configuration
    /// says. Has no effect either: the leader does that by itself.
    AwaitMasterIp,
}

impl Act {
    /// A call to a node.
    #[must_use]
    pub fn call(node: NodeUuid, call: impl Into<NodeCall>) -> Self {
        Self::Call { node, call: Box::new(call.into()) }
    }

    /// One change of the configuration.
    #[must_use]
    pub fn change(delta: ConfigDelta) -> Self {
        Self::Config(vec![delta])
    }

    /// Whether it is repeated until a download or the work on a repository has ended. A canceled
    /// job ends after such a call.
    #[must_use]
    pub fn is_continued(&self) -> bool {
        let Self::Call { call, .. } = self else { return false };
        match call.as_ref() {
            NodeCall::NodeImage(it) => {
                matches!(it.action, crate::rpc::calls::ImageAction::Download { .. })
            }
            NodeCall::NodeBackup(it) => it.report_after.is_some(),
            _ => false,
        }
    }

    /// The node and the guest, if it gives that time to shut down, sends it to another node,
    /// copies or dumps its disks, or installs it. Such a call can be cut short.
    #[must_use]
    pub fn awaits_guest(&self) -> Option<(NodeUuid, InstanceUuid)> {
        let Self::Call { node, call } = self else { return None };
        match call.as_ref() {
            NodeCall::InstanceStop(stop) if stop.timeout.0 > 0 => Some((*node, stop.instance)),
            NodeCall::InstanceMigrate(migrate) if migrate.stage == MigrationStage::Send => {
                Some((*node, migrate.instance))
            }
            NodeCall::InstanceCopyDisks(copy)
                if matches!(copy.stage, CopyStage::Run { .. } | CopyStage::Verify { .. }) =>
            {
                Some((*node, copy.instance))
            }
            NodeCall::InstanceRunOsScript(it)
                if it.script != crate::config::os::OsScript::Rename =>
            {
                Some((*node, it.instance))
            }
            NodeCall::InstanceRunHelper(it) => Some((*node, it.spec.instance)),
            NodeCall::InstanceDump(it) => Some((*node, it.disk.instance)),
            NodeCall::DiskWriteImage(it) => Some((*node, it.downloads_for()?)),
            NodeCall::NodeImage(it) => Some((*node, it.copies_for()?)),
            NodeCall::NodeBackup(it) => Some((*node, it.instance()?)),
            NodeCall::InstanceSnapshot(it) if it.action == SnapshotAction::Take => {
                Some((*node, it.instance))
            }
            _ => None,
        }
    }

    /// Without the bytes of secrets, for views.
    #[must_use]
    pub fn redacted(&self) -> Self {
        match self {
            Self::Config(deltas) => {
                Self::Config(deltas.iter().map(ConfigDelta::redacted).collect())
            }
            Self::Call { node, call } => Self::call(*node, call.redacted()),
            other @ (Self::Wait { .. } | Self::AwaitHolder { .. } | Self::AwaitMasterIp) => {
                other.clone()
            }
        }
    }
}

/// One step of an opcode.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Step {
    /// What it is, for people and for the comparison on replay: `create disk 0`.
    pub name: String,
    pub act: Act,
    /// What takes it back; `None` if there is nothing to take back.
    pub undo: Option<Act>,
    /// Whether it is taken back only if the opcode is canceled. After a failure it stays.
    pub undo_if_canceled: bool,
    /// Whether the opcode goes on when the step fails; the failure becomes a warning.
    pub may_fail: bool,
    /// For the job's log, said when the step starts: a line, or several.
    pub says: Option<String>,
    /// From the beginning of this step on the opcode holds these locks only, in these modes; `None`
    /// changes nothing (rows L40 to L51, L76). They must be among those held, in the same mode or a
    /// lesser one. Others get what is given up once the beginning of the step is in the log.
    ///
    /// Undos run under what is left. They may touch what the opcode itself has made, which nobody
    /// else knows by name, and what the locks that are left protect; an undo that needs more
    /// belongs to an opcode that keeps more.
    pub keeps: Option<Vec<(LockName, LockMode)>>,
    /// Once this step is done, or nobody can say whether it is, it and all before it stay as they
    /// are, whatever comes: a later failure takes back only what was done after it.
    pub settles: bool,
    /// A socket at which it waits, for the job's log: programs look for it there (Q38).
    pub waits_at: Option<String>,
}

impl Step {
    /// A step that says nothing, must succeed, keeps all locks, and that nothing takes back.
    #[must_use]
    pub fn new(name: impl Into<String>, act: Act) -> Self {
        Self {
            name: name.into(),
            act,
            undo: None,
            undo_if_canceled: false,
            may_fail: false,
            says: None,
            keeps: None,
            settles: false,
            waits_at: None,
        }
    }

    /// With what takes it back.
    #[must_use]
    pub fn undone_by(mut self, undo: impl Into<Option<Act>>) -> Self {
        self.undo = undo.into();
        self
    }

    /// With what takes it back if the opcode is canceled, and only then.
    #[must_use]
    pub fn undone_if_canceled(mut self, undo: Act) -> Self {
        self.undo_if_canceled = true;
        self.undone_by(undo)
    }

    /// Its failure is a warning.
    #[must_use]
    pub fn may_fail(self) -> Self {
        self.may_fail_if(true)
    }

    /// Its failure is a warning, under this condition.
    #[must_use]
    pub fn may_fail_if(mut self, may_fail: bool) -> Self {
        self.may_fail = may_fail;
        self
    }

    /// With a line for the job's log.
    #[must_use]
    pub fn says(self, line: impl Into<String>) -> Self {
        self.says_if(Some(line.into()))
    }

    /// With a line for the job's log, if there is one.
    #[must_use]
    pub fn says_if(mut self, line: Option<String>) -> Self {
        self.says = line;
        self
    }

    /// With the socket at which it waits, if the log is to name one.
    #[must_use]
    pub fn waits_at_if(mut self, socket: Option<String>) -> Self {
        self.waits_at = socket;
        self
    }

    /// With the locks that are kept from its beginning on.
    #[must_use]
    pub fn keeps(mut self, locks: Vec<(LockName, LockMode)>) -> Self {
        self.keeps = Some(locks);
        self
    }

    /// Once done, it and all before it stay done.
    #[must_use]
    pub fn settles(mut self) -> Self {
        self.settles = true;
        self
    }

    /// Whether it is to be taken back when its opcode fails like this.
    #[must_use]
    pub fn is_undone_after(&self, fault: &Fault) -> bool {
        self.undo.is_some() && (!self.undo_if_canceled || fault.code == FaultCode::Canceled)
    }

    /// Whether it asks scripts for leave to do the others.
    #[must_use]
    pub fn asks_leave(&self) -> bool {
        let Act::Call { call, .. } = &self.act else { return false };
        matches!(call.as_ref(), NodeCall::NodeRunHooks(hooks) if hooks.phase == HookPhase::Pre)
    }
}

/// How a step ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum StepResult {
    /// Done. A change of the configuration has an empty outcome.
    Done(CallOutcome),
    /// Failed.
    Failed(Fault),
}

impl StepResult {
    /// With its outcome or its fault cut to the limits for a node's answer.
    #[must_use]
    pub fn shortened(self) -> Self {
        match self {
            Self::Done(outcome) => Self::Done(outcome.shortened()),
            Self::Failed(fault) => Self::Failed(fault.shortened()),
        }
    }
}

/// A step in the journal of a job.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StepRecord {
    pub step: Step,
    /// How it ended; `None` while it is under way.
    pub result: Option<StepResult>,
    /// How its undo ended; `None` while not unwound.
    pub undone: Option<StepResult>,
}

impl StepRecord {
    /// Whether the step has ended with a failure.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        matches!(self.result, Some(StepResult::Failed(_)))
    }

    /// The call of this step, if it is of type `C`.
    #[must_use]
    pub fn call<C: Answered>(&self) -> Option<&C> {
        let Act::Call { call, .. } = &self.step.act else { return None };
        C::from_call(call)
    }

    /// The node's answer, if this step is a call of type `C` that has succeeded and has one.
    #[must_use]
    pub fn answer<C: Answered>(&self) -> Option<&C::Answer> {
        let Some(StepResult::Done(outcome)) = &self.result else { return None };
        self.call::<C>().and(C::answer(outcome))
    }
}

/// A logical unit's decision, journalled with the first step: an encoded value that only the unit
/// understands, from which it derives its steps again after a crash. It may hold sealed secrets, so
/// `Debug` does not show it.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlanRecord {
    /// The encoded plan.
    #[serde(with = "serde_bytes")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u8>"))]
    pub plan: Vec<u8>,
    /// Revision of the configuration that was read.
    pub revision: crate::ids::Revision,
    /// Scripts of operators that run around its steps.
    pub hooks: Option<Box<HookPlan>>,
}

impl std::fmt::Debug for PlanRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PlanRecord")
            .field("bytes", &self.plan.len())
            .field("revision", &self.revision)
            .field("hooks", &self.hooks.as_ref().map(|hooks| &hooks.runs))
            .finish()
    }
}
