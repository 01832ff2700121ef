//! Raises the state level automatically.
//!
//! Every few seconds the master asks the Raft members which levels their programs support. When all
//! of them support the next level, it is raised at once; answers from earlier rounds are never
//! reused. If a member is restarted with an older program between its answer and the log entry, its
//! store stops at that entry.
//!
//! Other nodes are not asked. They apply no log entries, they reject unknown calls before doing
//! anything, and one permanently dead node would block the level forever. Their level is checked
//! when they join.

use std::collections::BTreeMap;
use std::time::Duration;

use gantry_engine::state::level::{LevelDecision, decide_level};
use gantry_engine::state::{ClusterState, Command};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::levels::{LevelBlocker, LevelStatus, Levels};
use gantry_model::names::NodeName;
use gantry_runtime::Context;

use super::ClusterActor;
use crate::context::MasterContext;

/// Interval at which the Raft members are polled. Programs change only a few times a year, so a
/// lower value wastes messages; a higher one delays the new level after the last upgrade.
const LEVEL_POLL_INTERVAL: Duration = Duration::from_secs(10);

impl ClusterActor {
    /// Raises the level as far as possible, now and then periodically while this actor runs.
    pub(super) fn start_level_upgrades(&self, ctx: &mut Context<Self>) {
        ctx.spawn_then(raise_level(self.context.clone()), |actor, status, ctx| {
            if status != actor.level {
                log_level_status(&status);
                actor.level = status;
            }
            ctx.after(LEVEL_POLL_INTERVAL, |actor, ctx| actor.start_level_upgrades(ctx)).detach();
        });
    }

    /// Returns the current level and the members that blocked the next one at the last poll.
    pub(super) fn level_status(&self, state: &ClusterState) -> LevelStatus {
        LevelStatus { level: state.level, ..self.level.clone() }
    }
}

fn log_level_status(status: &LevelStatus) {
    let LevelStatus { level, newest, held_by } = status;
    if held_by.is_empty() {
        tracing::info!(level, "all nodes that hold the log support the state level");
    } else {
        let held_by: Vec<String> = held_by.iter().map(ToString::to_string).collect();
        tracing::warn!(level, newest, ?held_by, "the state level is held back");
    }
}

async fn raise_level(context: MasterContext) -> LevelStatus {
    loop {
        let supported = context.store.survey_levels().await;
        let state = context.state();
        let LevelDecision::Raise { to } = decide_level(state.level, &supported) else {
            return compute_level_status(&state, &supported);
        };
        match context.commit(Command::RaiseLevel { term: context.term, to }).await {
            Ok(_) => tracing::info!(to, "the state level was raised"),
            Err(fault) => {
                tracing::warn!(to, fault = fault.one_line(), "the state level was not raised");
                return compute_level_status(&state, &supported);
            }
        }
    }
}

fn compute_level_status(
    state: &ClusterState,
    supported: &BTreeMap<NodeUuid, Option<Levels>>,
) -> LevelStatus {
    let level = state.level;
    let newest = supported.values().flatten().map(|levels| levels.newest).max().unwrap_or(level);
    let blockers = match decide_level(level, supported) {
        LevelDecision::Blocked { by, .. } => by,
        LevelDecision::Raise { .. } | LevelDecision::Newest => Vec::new(),
    };
    let held_by = blockers.into_iter().map(|node| LevelBlocker {
        node,
        name: state.nodes.get(&node).map(|node| node.name.clone()),
        knows: supported.get(&node).copied().flatten(),
    });
    LevelStatus { level, newest, held_by: held_by.collect() }
}

/// Checks that a joining node supports the current level: it may become a Raft member at any time.
pub(super) fn check_joining_level(
    name: &NodeName,
    levels: Levels,
    level: u32,
) -> Result<(), Fault> {
    if levels.supports(level) {
        return Ok(());
    }
    let text = format!(
        "node {name} cannot join: its gantry supports state levels {levels}, but the cluster is \
         at level {level}; install the same version as on the other nodes and try again"
    );
    Err(Fault::new(FaultCode::WrongState, text))
}
