//! OP_INSTANCE_MIGRATE: live migration of an instance.
//!
//! The guest runs on the source node until it resumes on the target node under the next epoch, and
//! the configuration is updated right afterwards. Before the switchover every step can be rolled
//! back, after it none can. If the remaining work on the source node fails, `--cleanup` finishes
//! it.

mod channels;
mod cleanup;
mod live;
mod locks;
mod post_copy;
mod switchover;

use gantry_engine::guests::{self, MigrationBlocker};
use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Instance;
use gantry_model::config::running::GuestSettings;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::{InstanceMigrate, InstanceMove, SHUTDOWN_TIMEOUT};
use gantry_model::params::MigrationMode;
use gantry_model::rpc::facts::{FactQuery, Facts, MovableGuest, TypedQuery};
use gantry_model::rpc::report::GuestReport;
use serde::{Deserialize, Serialize};

use self::cleanup::CleanUp;
pub(crate) use self::live::{Migration, can_run_query, with_disks};
use super::r#move;
use crate::async_replica::failover::as_move;
use crate::steps::allocator::check_iallocator;
use crate::steps::relocation::{FailoverPlan, MoveOpcode, Overrides, Wording};
use crate::steps::replica_checks::Consent;
use crate::steps::{guest, relocation, target_node};
use crate::{Hook, HookEnv, HookStates, LogicalUnit, require_answer};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum Plan {
    /// The guest moves while it is running.
    Live(Box<Migration>),
    /// The guest is not running, or must not be live-migrated.
    Failover(Box<FailoverPlan>),
    /// An interrupted migration is completed or rolled back.
    CleanUp(Box<CleanUp>),
    /// The instance goes to its asynchronous replica, as this opcode would take it there.
    Replica(InstanceMove, r#move::Plan),
}

impl Plan {
    /// Adds the log message about the automatically chosen target node.
    fn with_allocator_message(self, message: String) -> Self {
        match self {
            Self::Live(plan) => Self::Live(Box::new(plan.with_allocator_message(message))),
            Self::Failover(plan) => Self::Failover(Box::new(plan.with_selected_target(message))),
            // These never use an allocator.
            Self::CleanUp(_) | Self::Replica(..) => self,
        }
    }

    /// Returns the opcode with the plan's target node filled in.
    fn resolve_opcode(&self, op: &InstanceMigrate) -> InstanceMigrate {
        match self {
            Self::Live(plan) => op.with_target(plan.target().clone()),
            Self::Failover(plan) => op.with_target(plan.target().clone()),
            Self::CleanUp(plan) => op.with_target(plan.target().clone()),
            Self::Replica(as_move, _) => op.with_target(as_move.target_node.clone()),
        }
    }
}

impl MoveOpcode for InstanceMigrate {
    const WORDING: Wording = Wording { noun: "migrations", participle: "migrated" };

    fn instance_name(&self) -> &InstanceName {
        &self.instance_name
    }

    fn target_node(&self) -> Option<&NodeName> {
        self.target_node.as_ref()
    }

    fn iallocator(&self) -> Option<&String> {
        self.iallocator.as_ref()
    }

    fn with_target(&self, node: NodeName) -> Self {
        Self { target_node: Some(node), ..self.clone() }
    }
}

impl LogicalUnit for InstanceMigrate {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        if self.cleanup && self.iallocator.is_some() {
            let text = "iallocator: cannot be used with a cleanup, which only finds out where the \
                        instance is";
            return Err(Fault::new(FaultCode::WrongInput, text));
        }
        check_iallocator(self.iallocator.as_ref(), &[&self.target_node])
    }

    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        match live_move(self, state) {
            Some(op) => op.locks(stage, state),
            None => locks::declare(self, stage, state),
        }
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        if let Some(op) = live_move(self, state) {
            return op.facts(state);
        }
        if let Some(instance) = target_node::instance_needing_target(self, state) {
            return if self.cleanup {
                guest::all_guest_queries(state, instance)
            } else {
                target_node::facts(self, state, instance)
            };
        }
        let (instance, target) = relocation::find(self, state)?;
        if self.cleanup {
            return cleanup::facts(state, instance, target);
        }
        let mut queries = relocation::facts(state, instance, target)?;
        let source = guest::primary_even_if_offline(state, instance)?;
        if !source.offline {
            queries.push((source.uuid, movable_query(instance).into()));
            queries.push((source.uuid, FactQuery::Node));
        }
        Ok(queries)
    }

    fn more_facts(&self, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        if self.cleanup {
            return Vec::new();
        }
        if let Some(op) = live_move(self, state) {
            return op.more_facts(state, facts);
        }
        let mut queries = target_queries(self, state, facts);
        if queries.is_empty() {
            queries = target_node::more_facts(self, state, facts);
            queries.retain(|(node, query)| facts.get(*node, query).is_none());
        }
        queries
    }

    /// The targets are asked about the guest as it runs, and then the allocator about them.
    fn more_rounds(&self) -> u32 {
        2
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        if let Some(op) = live_move(self, state) {
            let instance = guest::find(state, &self.instance_name)?;
            let op = InstanceMove {
                live: failover_reason(self, state, instance, facts)?.is_none(),
                ..op
            };
            let plan = op.check(state, facts)?;
            return Ok(Plan::Replica(op, plan));
        }
        if let Some(instance) = target_node::instance_needing_target(self, state) {
            if self.cleanup {
                return self
                    .with_target(cleanup::guess_target(state, facts, instance)?)
                    .check(state, facts);
            }
            let (op, message) = target_node::select_target(self, state, instance, facts)?;
            return Ok(op.check(state, facts)?.with_allocator_message(message));
        }
        let (instance, target) = relocation::find(self, state)?;
        if self.cleanup {
            return Ok(Plan::CleanUp(Box::new(cleanup::check(state, facts, instance, target)?)));
        }
        if let Some(reason) = failover_reason(self, state, instance, facts)? {
            let ignored = Overrides { consistency: Consent::Operator, policy: self.ignore_ipolicy };
            let mut plan = relocation::check(state, facts, instance, target, ignored)?;
            plan.log_lines.insert(0, format!(" - INFO: {reason}"));
            return Ok(Plan::Failover(Box::new(plan)));
        }
        Ok(Plan::Live(Box::new(live::check(self, state, facts, instance, target)?)))
    }

    fn hook(&self, state: &ClusterState, plan: Option<&Plan>) -> Option<Hook> {
        match plan {
            Some(plan) => relocation::hook("instance-migrate", &plan.resolve_opcode(self), state),
            None => relocation::hook("instance-migrate", self, state),
        }
    }

    fn hook_env(&self, states: &HookStates<'_>, plan: &Plan) -> HookEnv {
        let live = match plan {
            Plan::Live(plan) => plan.is_live(),
            Plan::Replica(op, _) => op.live,
            Plan::Failover(_) | Plan::CleanUp(_) => self.mode == Some(MigrationMode::Live),
        };
        relocation::hook_env(states, &plan.resolve_opcode(self))
            .set_flag("MIGRATE_LIVE", live)
            .set_flag("MIGRATE_CLEANUP", self.cleanup)
            .set_flag("ALLOW_RUNTIME_CHANGES", self.allow_runtime_changes)
    }

    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        match plan {
            Plan::Live(plan) => live::steps(plan, done),
            Plan::Failover(plan) => {
                relocation::steps(plan, SHUTDOWN_TIMEOUT.0, locks::after_selection, done)
            }
            Plan::CleanUp(plan) => cleanup::steps(plan, done),
            Plan::Replica(_, plan) => plan.steps(done),
        }
    }
}

/// The live move that a migration to an asynchronous replica stands for.
fn live_move(op: &InstanceMigrate, state: &ClusterState) -> Option<InstanceMove> {
    let with_restart = as_move(op, state, op.ignore_ipolicy).filter(|_| !op.cleanup)?;
    Some(InstanceMove { live: true, ..with_restart })
}

/// Builds the query for the guest as it runs.
fn movable_query(instance: &Instance) -> TypedQuery<Option<Box<MovableGuest>>> {
    TypedQuery::movable(instance.uuid, instance.hypervisor())
}

/// Returns the queries for the possible targets that depend on how the guest runs.
fn target_queries(
    op: &InstanceMigrate,
    state: &ClusterState,
    facts: &Facts,
) -> Vec<(NodeUuid, FactQuery)> {
    let Some(instance) = target_node::instance_needing_target(op, state) else {
        let Ok((instance, target)) = relocation::find(op, state) else { return Vec::new() };
        return Vec::from_iter(can_run_query(state, facts, instance, target));
    };
    let targets = target_node::possible_targets(state, instance);
    let targets = targets.iter().filter_map(|node| state.nodes.get(node));
    targets.filter_map(|target| can_run_query(state, facts, instance, target)).collect()
}

/// Returns Ganeti's message if the migration falls back to a failover. Fails with `WrongState` if
/// the guest cannot migrate and the fallback is not allowed.
fn failover_reason(
    op: &InstanceMigrate,
    state: &ClusterState,
    instance: &Instance,
    facts: &Facts,
) -> Result<Option<&'static str>, Fault> {
    let Some(reason) = find_fallback(op, state, instance, facts)? else { return Ok(None) };
    let guest = facts.answer(instance.primary, &movable_query(instance)).and_then(Option::as_ref);
    let is_running = guest.is_some_and(|guest| !guest.report.state.has_ended());
    if op.never_restart && is_running && state.should_run(instance) {
        let text = format!("instance {} is running, and its move would restart it", instance.name);
        return Err(Fault::new(FaultCode::WrongState, text));
    }
    Ok(Some(reason))
}

fn find_fallback(
    op: &InstanceMigrate,
    state: &ClusterState,
    instance: &Instance,
    facts: &Facts,
) -> Result<Option<&'static str>, Fault> {
    let cluster = guest::cluster(state)?;
    if !state.should_run(instance) && op.allow_failover {
        let reason = "Instance is marked down or offline, fallback allowed, switching to failover";
        return Ok(Some(reason));
    }
    if instance.beparams.apply_to(&cluster.beparams).always_failover {
        return Ok(Some("Instance configured to always failover; fallback to failover"));
    }
    match find_migration_blocker(state, instance, facts)? {
        None => Ok(None),
        Some(_) if op.allow_failover => {
            Ok(Some("Can't migrate, instance offline, fallback to failover"))
        }
        Some(reason) => {
            let text = format!("Can't migrate, please use failover: {reason}");
            Err(Fault::new(FaultCode::WrongState, text))
        }
    }
}

/// Returns the reason why the guest cannot be live-migrated, if there is one.
fn find_migration_blocker(
    state: &ClusterState,
    instance: &Instance,
    facts: &Facts,
) -> Result<Option<String>, Fault> {
    let name = &instance.name;
    let source = guest::primary_even_if_offline(state, instance)?;
    if source.offline {
        return Ok(Some(format!("node {} is marked offline", source.name)));
    }
    let guest = match require_answer(facts, source, &movable_query(instance)) {
        Ok(Some(guest)) => guest,
        Ok(None) => return Ok(Some(format!("Instance {name} is not running"))),
        Err(fault) => return Ok(Some(fault.message)),
    };
    if guest.report.epoch != instance.run_epoch {
        return Ok(Some(format!(
            "node {} runs it from another start (epoch {}, the last one is {})",
            source.name, guest.report.epoch, instance.run_epoch
        )));
    }
    // The target gets this spec, so it is checked instead of what the node says about it.
    let settings = Some(Box::new(GuestSettings::new(&guest.spec)));
    let report = GuestReport { settings, ..guest.report.clone() };
    let blocker = guests::find_migration_blocker(state, instance, &report, None);
    Ok(blocker.map(|blocker| match blocker {
        MigrationBlocker::NotRunning => format!("Instance {name} is not running"),
        blocker => format!("instance {name}: {blocker}"),
    }))
}

#[cfg(test)]
mod model_check;
#[cfg(test)]
mod running_tests;
#[cfg(test)]
mod switchover_tests;
#[cfg(test)]
mod tests;
