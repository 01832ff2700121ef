//! Steps: the actions of a logical unit, represented as values. Each step is journaled before it
//! starts and after it ends.

use serde::{Deserialize, Serialize};

use crate::deltas::ConfigDelta;
use crate::errors::{Fault, FaultCode};
use crate::hooks::HookPhase;
use crate::ids::{InstanceUuid, JobId, NodeUuid};
use crate::jobs::hook_plan::HookPlan;
use crate::jobs::locks::{LockMode, LockName};
use crate::rpc::calls::{
    CallOutcome, CallWithAnswer, CopyStage, MemoryAction, MigrationStage, NodeCall, ReplicaStage,
    SnapshotAction,
};
use crate::units::Millis;

/// Maximum number of steps of one opcode. The longest real plan (create, image and start 16 disks)
/// has fewer than 60, so a logical unit that reaches this limit is looping and must be stopped.
pub const STEPS_MAX: u32 = 1_000;

/// Whether a step is done or undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Direction {
    /// The step's action.
    Forward,
    /// Its undo action, during a rollback.
    Undo,
}

/// The idempotency key of an effect: however often an ID is sent, the effect happens only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StepId {
    pub job: JobId,
    /// The index of the opcode in the job.
    pub op_idx: u32,
    /// The index of the step in the opcode.
    pub seq: u32,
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
pub enum StepAction {
    /// A call to an actor on a node.
    Call { node: NodeUuid, call: Box<NodeCall> },
    /// Configuration changes that are applied atomically.
    Config(Vec<ConfigDelta>),
    /// Waits on the leader. It has no effect, so it is simply restarted after a crash.
    Wait { duration: Millis },
    /// Waits on the leader until the node's Raft membership matches its flags, so that an operator
    /// can power off a candidate as soon as it has been taken out of use. It has no effect.
    AwaitMembership {
        node: NodeUuid,
        /// Also wait until the node has taken its role, and reports again.
        in_service: bool,
    },
    /// Waits on the leader until something matches the configuration. It has no effect: a
    /// reconciler of the leader does the work anyway.
    Await(Reconciled),
}

/// Something that the leader keeps equal to the configuration, and that a job can wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Reconciled {
    MasterIp,
    /// The private networks of all nodes that respond.
    Networks,
}

impl StepAction {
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

    /// Whether this call is repeated until a download or a repository operation has finished. A
    /// canceled job ends after such a call.
    #[must_use]
    pub fn is_polled(&self) -> bool {
        let Self::Call { call, .. } = self else { return false };
        match call.as_ref() {
            NodeCall::NodeImage(image) => {
                matches!(image.action, crate::rpc::calls::ImageAction::Download { .. })
            }
            NodeCall::NodeBackup(backup) => backup.report_after.is_some(),
            _ => false,
        }
    }

    /// The node and the instance, if this call waits for a guest: to shut down, to migrate, to be
    /// saved, to have its disks copied or dumped, or to be installed. It can be interrupted.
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
            NodeCall::InstanceReplica(call) if matches!(call.stage, ReplicaStage::Send(_)) => {
                Some((*node, call.instance))
            }
            NodeCall::InstanceRunOsScript(run)
                if run.script != crate::config::os::OsScript::Rename =>
            {
                Some((*node, run.instance))
            }
            NodeCall::InstanceSavedMemory(call) if matches!(call.action, MemoryAction::Save(_)) => {
                Some((*node, call.instance))
            }
            NodeCall::InstanceRunHelper(helper) => Some((*node, helper.spec.instance)),
            NodeCall::InstanceAwaitBoot(boot) => Some((*node, boot.instance)),
            NodeCall::InstanceDump(dump) => Some((*node, dump.disk.instance)),
            NodeCall::DiskWriteImage(write) => Some((*node, write.downloading_instance()?)),
            NodeCall::NodeImage(image) => Some((*node, image.copying_instance()?)),
            NodeCall::NodeBackup(backup) => Some((*node, backup.instance()?)),
            NodeCall::InstanceSnapshot(snapshot) if snapshot.action == SnapshotAction::Take => {
                Some((*node, snapshot.instance))
            }
            _ => None,
        }
    }

    /// A copy without the bytes of secrets, for views.
    #[must_use]
    pub fn redacted(&self) -> Self {
        match self {
            Self::Config(deltas) => {
                Self::Config(deltas.iter().map(ConfigDelta::redacted).collect())
            }
            Self::Call { node, call } => Self::call(*node, call.redacted()),
            other @ (Self::Wait { .. } | Self::AwaitMembership { .. } | Self::Await(_)) => {
                other.clone()
            }
        }
    }
}

/// One step of an opcode.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Step {
    /// A description such as `create disk 0`. It is displayed, and compared on replay.
    pub name: String,
    pub action: StepAction,
    /// The action that rolls the step back; `None` if there is nothing to roll back.
    pub undo: Option<StepAction>,
    /// Whether the step is rolled back only if the opcode is canceled, and not after a failure.
    pub undo_if_canceled: bool,
    /// Whether the opcode continues if the step fails. The failure becomes a warning.
    pub may_fail: bool,
    /// Whether the opcode continues after a retryable fault, because it then repeats the step.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_retried: bool,
    /// What the operator can do if the failure of this step ends the opcode. It is appended to the
    /// error message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure_hint: Option<String>,
    /// One or more lines that are added to the job's log when the step starts.
    pub log_message: Option<String>,
    /// The only locks that the opcode holds from the start of this step on; `None` changes nothing.
    /// They must already be held, in the same or a stronger mode. Other jobs get the released locks
    /// once the start of the step is in the log.
    ///
    /// Undo actions run under the remaining locks. They may touch only what those locks protect,
    /// and objects that the opcode created and nobody else can name. An opcode whose undo needs
    /// more must keep more locks.
    pub keeps: Option<Vec<(LockName, LockMode)>>,
    /// Once this step has succeeded or its outcome is unknown, it and all earlier steps are final.
    /// A later failure rolls back only the steps after it.
    pub settles: bool,
    /// If the undo action fails, the rollback ends, because undoing the earlier steps is only safe
    /// after it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub undo_must_succeed: bool,
    /// The socket on which the step waits. It is written to the job's log, where programs find it.
    pub waits_at: Option<String>,
}

impl Step {
    /// A step that logs nothing, must succeed, keeps all locks and has no undo action.
    #[must_use]
    pub fn new(name: impl Into<String>, action: StepAction) -> Self {
        Self {
            name: name.into(),
            action,
            undo: None,
            undo_if_canceled: false,
            may_fail: false,
            is_retried: false,
            failure_hint: None,
            log_message: None,
            keeps: None,
            settles: false,
            undo_must_succeed: false,
            waits_at: None,
        }
    }

    /// Sets the action that rolls the step back.
    #[must_use]
    pub fn undone_by(mut self, undo: impl Into<Option<StepAction>>) -> Self {
        self.undo = undo.into();
        self
    }

    /// Sets an undo action that must succeed before any earlier step is rolled back.
    #[must_use]
    pub fn undone_only_by(mut self, undo: StepAction) -> Self {
        self.undo_must_succeed = true;
        self.undone_by(undo)
    }

    /// Sets an action that rolls the step back only if the opcode is canceled.
    #[must_use]
    pub fn undone_if_canceled(mut self, undo: StepAction) -> Self {
        self.undo_if_canceled = true;
        self.undone_by(undo)
    }

    /// Turns a failure of the step into a warning.
    #[must_use]
    pub fn may_fail(self) -> Self {
        self.may_fail_if(true)
    }

    /// Turns a failure of the step into a warning if `may_fail` is true.
    #[must_use]
    pub fn may_fail_if(mut self, may_fail: bool) -> Self {
        self.may_fail = may_fail;
        self
    }

    /// Sets the advice for a failure of this step, such as the option that overrides it.
    #[must_use]
    pub fn with_failure_hint(mut self, hint: impl Into<String>) -> Self {
        self.failure_hint = Some(hint.into());
        self
    }

    /// Sets the line that is added to the job's log when the step starts.
    #[must_use]
    pub fn with_message(self, line: impl Into<String>) -> Self {
        self.with_optional_message(Some(line.into()))
    }

    /// Sets or clears the line that is added to the job's log when the step starts.
    #[must_use]
    pub fn with_optional_message(mut self, line: Option<String>) -> Self {
        self.log_message = line;
        self
    }

    /// Sets or clears the socket that the job's log names for this step.
    #[must_use]
    pub fn with_wait_socket(mut self, socket: Option<String>) -> Self {
        self.waits_at = socket;
        self
    }

    /// Releases or downgrades all locks except these when the step starts.
    #[must_use]
    pub fn keep_locks(mut self, locks: Vec<(LockName, LockMode)>) -> Self {
        self.keeps = Some(locks);
        self
    }

    /// Makes this step and all earlier ones final once it has succeeded.
    #[must_use]
    pub fn settles(mut self) -> Self {
        self.settles = true;
        self
    }

    /// The lines of its log message that inform or warn, without those that report progress.
    pub fn notes(&self) -> impl Iterator<Item = &str> {
        let lines = self.log_message.iter().flat_map(|message| message.lines());
        let marked = lines.filter_map(|line| line.strip_prefix(" - "));
        marked.filter(|note| note.starts_with("INFO: ") || note.starts_with("WARNING: "))
    }

    /// Whether the step must be rolled back when its opcode fails with `fault`.
    #[must_use]
    pub fn is_undone_after(&self, fault: &Fault) -> bool {
        self.undo.is_some() && (!self.undo_if_canceled || fault.code == FaultCode::Canceled)
    }

    /// Whether the step runs pre hooks, which may reject the opcode.
    #[must_use]
    pub fn is_pre_hook(&self) -> bool {
        let StepAction::Call { call, .. } = &self.action else { return false };
        matches!(call.as_ref(), NodeCall::NodeRunHooks(hooks) if hooks.phase == HookPhase::Pre)
    }
}

/// How a step ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum StepResult {
    /// The step succeeded. A configuration change has an empty outcome.
    Done(CallOutcome),
    Failed(Fault),
}

gantry_wire::stored!(StepResult);

impl StepResult {
    /// Truncates the outcome or the fault to the size limits for a node's answer.
    #[must_use]
    pub fn truncated(self) -> Self {
        match self {
            Self::Done(outcome) => Self::Done(outcome.into_truncated()),
            Self::Failed(fault) => Self::Failed(fault.into_truncated()),
        }
    }
}

/// A step in the journal of a job.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StepRecord {
    pub step: Step,
    /// `None` while the step is running.
    pub result: Option<StepResult>,
    /// The result of the undo action; `None` until the step has been rolled back.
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
    pub fn call<C: CallWithAnswer>(&self) -> Option<&C> {
        let StepAction::Call { call, .. } = &self.step.action else { return None };
        C::from_call(call)
    }

    /// The node's answer, if this step is a call of type `C` that has succeeded and has one.
    #[must_use]
    pub fn answer<C: CallWithAnswer>(&self) -> Option<&C::Answer> {
        let Some(StepResult::Done(outcome)) = &self.result else { return None };
        self.call::<C>().and(C::answer(outcome))
    }
}

/// A logical unit's plan, journaled with the first step. Only the logical unit can decode it, and
/// derives its steps from it again after a crash. It may contain sealed secrets, so `Debug` does
/// not show it.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlanRecord {
    /// The encoded plan.
    #[serde(with = "serde_bytes")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u8>"))]
    pub plan: Vec<u8>,
    /// Revision of the configuration that was read.
    pub revision: crate::ids::Revision,
    /// The hooks that run before and after the steps.
    pub hooks: Option<Box<HookPlan>>,
    /// Whether the plan is valid only if it was made under an exclusive lock on the node's
    /// resources. A job that shares that lock takes it exclusively and repeats the check.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_exclusive_node: bool,
    /// What the opcode needs of the quotas of projects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub claims: Vec<crate::accounts::QuotaClaim>,
}

impl std::fmt::Debug for PlanRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PlanRecord")
            .field("bytes", &self.plan.len())
            .field("revision", &self.revision)
            .field("hooks", &self.hooks.as_ref().map(|hooks| &hooks.runs))
            .field("needs_exclusive_node", &self.needs_exclusive_node)
            .finish()
    }
}
