//! The hooks that one opcode runs, and the steps that run them.
//!
//! The available scripts are listed before an opcode is planned. Which of them run, where and with
//! which variables is decided together with the opcode's plan, and journaled next to it. Each run
//! is an ordinary step ([`NodeRunHooks`]). If no node has scripts for an opcode, the opcode has no
//! hook plan and no extra steps.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::hooks::{CONFIG_UPDATE, HookPhase};
use crate::ids::NodeUuid;
use crate::jobs::locks::{LockMode, LockName};
use crate::jobs::steps::{Step, StepAction};
use crate::names::NodeName;
use crate::rpc::calls::NodeRunHooks;
use crate::units::Millis;

/// The point in an opcode's execution at which a hook runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum HookStage {
    /// Before any change. The scripts may reject the opcode.
    Before,
    /// After the pre hooks have passed, on nodes that the opcode is about to remove.
    Leaving,
    /// After the last step.
    After,
    /// After the post hooks, if the opcode has changed the configuration.
    Changed,
}

impl HookStage {
    fn phase(self) -> HookPhase {
        match self {
            Self::Before => HookPhase::Pre,
            Self::Leaving | Self::After | Self::Changed => HookPhase::Post,
        }
    }
}

/// The scripts that one node runs at one stage.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HookRun {
    pub when: HookStage,
    pub node: NodeUuid,
    pub node_name: NodeName,
    /// The scripts found during planning, for display only. The node runs those that exist later.
    pub scripts: Vec<String>,
    /// The timeout for all of the scripts together.
    pub time: Millis,
}

/// The hooks that an opcode runs.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HookPlan {
    /// The opcode's own hook; empty if it has none.
    pub hook: String,
    /// Variables for all scripts, by their full names.
    pub env: BTreeMap<String, String>,
    /// Additional variables for the opcode's post hook, which describe the new state.
    pub env_after: BTreeMap<String, String>,
    /// The runs, in order.
    pub runs: Vec<HookRun>,
    /// Whether the opcode locks the whole cluster. Post hooks then downgrade that lock to shared.
    pub alone: bool,
}

impl HookPlan {
    /// The runs of one stage.
    pub fn runs_at(&self, when: HookStage) -> impl Iterator<Item = &HookRun> {
        self.runs.iter().filter(move |run| run.when == when)
    }

    /// The step that executes `run`. It may fail and the caller judges its outcome, so that an
    /// unreachable node does not block the opcode.
    #[must_use]
    pub fn step(&self, run: &HookRun) -> Step {
        let phase = run.when.phase();
        let hook = match run.when {
            HookStage::Changed => CONFIG_UPDATE,
            HookStage::Before | HookStage::Leaving | HookStage::After => &self.hook,
        };
        let mut env = self.env.clone();
        if matches!(run.when, HookStage::Leaving | HookStage::After) {
            env.extend(self.env_after.clone());
        }
        let name = format!("run hooks {}: {}", phase.directory(hook), run.scripts.join(", "));
        let call = NodeRunHooks { hook: hook.to_owned(), phase, env, time: run.time };
        let step = Step::new(name, StepAction::call(run.node, call)).may_fail();
        match run.when {
            HookStage::After | HookStage::Changed if self.alone => {
                step.keep_locks(vec![(LockName::bgl(), LockMode::Shared)])
            }
            _ => step,
        }
    }
}
