//! The hooks that one opcode runs, and the steps that run them.
//!
//! Which scripts there are is found out before an opcode is decided; what is run of them, where and
//! with which variables, is decided with it and stands in the journal beside its plan. Running one
//! is a step as any other ([`NodeRunHooks`]). An opcode for which nobody has scripts has no plan of
//! hooks, and no step more.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::hooks::{CONFIG_UPDATE, HookPhase};
use crate::ids::NodeUuid;
use crate::jobs::locks::{LockMode, LockName};
use crate::jobs::steps::{Act, Step};
use crate::names::NodeName;
use crate::rpc::calls::NodeRunHooks;
use crate::units::Millis;

/// When in the course of an opcode a hook runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum HookMoment {
    /// Before anything is done, and the opcode may be refused.
    Before,
    /// Once it was not refused: on what it takes out of the cluster, which is not there afterwards.
    Leaving,
    /// When all is done.
    After,
    /// After that, if it has changed the configuration.
    Changed,
}

impl HookMoment {
    fn phase(self) -> HookPhase {
        match self {
            Self::Before => HookPhase::Pre,
            Self::Leaving | Self::After | Self::Changed => HookPhase::Post,
        }
    }
}

/// Scripts that one node runs at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HookRun {
    pub when: HookMoment,
    pub node: NodeUuid,
    /// The name of the node.
    pub node_name: NodeName,
    /// What was there when it was decided, for people. What is there when it is done is run.
    pub scripts: Vec<String>,
    /// How long they may take.
    pub time: Millis,
}

/// What an opcode runs of hooks.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HookPlan {
    /// The opcode's own hook; empty if it has none.
    pub hook: String,
    /// Variables for all scripts, by their full names.
    pub env: BTreeMap<String, String>,
    /// Variables for those of the opcode's hook that run after it: how things are then.
    pub env_after: BTreeMap<String, String>,
    /// Where something runs, in order.
    pub runs: Vec<HookRun>,
    /// Whether the opcode holds the whole cluster. Scripts that run after it let others go on.
    pub alone: bool,
}

impl HookPlan {
    /// The runs of one moment.
    pub fn at(&self, when: HookMoment) -> impl Iterator<Item = &HookRun> {
        self.runs.iter().filter(move |run| run.when == when)
    }

    /// The step that does one of them. What becomes of it is seen from its outcome: a node that is
    /// gone keeps nothing from happening (X98).
    #[must_use]
    pub fn step(&self, run: &HookRun) -> Step {
        let phase = run.when.phase();
        let hook = match run.when {
            HookMoment::Changed => CONFIG_UPDATE,
            HookMoment::Before | HookMoment::Leaving | HookMoment::After => &self.hook,
        };
        let mut env = self.env.clone();
        if matches!(run.when, HookMoment::Leaving | HookMoment::After) {
            env.extend(self.env_after.clone());
        }
        let name = format!("run hooks {}: {}", phase.directory(hook), run.scripts.join(", "));
        let call = NodeRunHooks { hook: hook.to_owned(), phase, env, time: run.time };
        let step = Step::new(name, Act::call(run.node, call)).may_fail();
        match run.when {
            HookMoment::After | HookMoment::Changed if self.alone => {
                step.keeps(vec![(LockName::bgl(), LockMode::Shared)])
            }
            _ => step,
        }
    }
}
