//! OP_INSTANCE_REBOOT: reboots an instance.

use gantry_engine::jobs::LockStage;
use gantry_engine::memory;
use gantry_engine::state::ClusterState;
use gantry_model::config::{AdminState, GuestSpec, Instance, Node};
use gantry_model::deltas::InstanceChange;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{InstanceReboot, RebootType};
use gantry_model::rpc::calls;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::rpc::report::GuestState;
use gantry_model::units::Millis;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::steps::growth::check_finished;
use crate::steps::mirror::Replicas;
use crate::steps::{cdrom, guest};
use crate::{Hook, HookEnv, HookStates, LogicalUnit, last_stage};

/// The state of the guest before the reboot.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
enum PriorState {
    /// A guest that can be reset.
    Resettable,
    /// A guest that would exit on a reset, or would not execute after it.
    Running,
    /// A guest that has exited on its own and has not been cleaned up.
    Exited,
    /// There is no guest.
    Absent,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    /// The instance before the reboot.
    instance: Instance,
    node: Node,
    /// The guest with a new epoch, in case it has to be restarted.
    spec: GuestSpec,
    prior_state: PriorState,
    /// Whether the new run reserves all memory of the guest, so that the node can be released.
    reserves_memory: bool,
    /// Identifies the reset, if there is one.
    reset_id: Uuid,
    /// The secondary replicas, which are activated again unless the disks stay active.
    secondary: Option<Replicas>,
    leftovers: Vec<Step>,
    /// Steps that fetch the guest's ISOs to the node.
    iso_steps: Vec<Step>,
}

/// Whether the guest is only reset instead of restarted.
fn is_reset(op: &InstanceReboot, before: PriorState) -> bool {
    op.reboot_type == RebootType::Soft && before == PriorState::Resettable
}

impl LogicalUnit for InstanceReboot {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        guest::check_timeout(self.shutdown_timeout.0)
    }

    /// Locks the instance. If it is not marked up, this also locks its node's resources, as a start
    /// does, so that the same memory is not reserved twice.
    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        if stage > 0 && !needs_reservation(guest::find(state, &self.instance_name)?) {
            return Ok(last_stage([]));
        }
        guest::instance_then_node_locks(stage, state, &self.instance_name, false)
    }

    fn stops_guest(&self) -> Option<(&InstanceName, Millis)> {
        let is_graceful = self.reboot_type != RebootType::Soft;
        is_graceful.then_some((&self.instance_name, self.shutdown_timeout.0))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        let node = guest::primary(state, instance)?;
        let spec = guest::spec(state, instance, state.next_epoch(instance))?;
        let mut queries = vec![
            (node.uuid, FactQuery::NodeMemory),
            (node.uuid, guest::guest_query(instance)),
            (node.uuid, TypedQuery::can_run(cdrom::spec_for_query(&spec)).into()),
        ];
        queries.extend(guest::other_node_queries(state, instance));
        Ok(queries)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        guest::check_not_offline(instance)?;
        let node = guest::primary(state, instance)?;
        let cluster = guest::cluster(state)?;
        let report = guest::reported_guest(facts, instance, node)?;
        let prior_state = match report {
            None => PriorState::Absent,
            Some(report) if report.state.has_ended() => PriorState::Exited,
            Some(report) if report.ends_on_reset => PriorState::Running,
            // After a reset, QEMU leaves a paused or suspended guest stopped.
            Some(report) if report.state != GuestState::Running => PriorState::Running,
            Some(_) => PriorState::Resettable,
        };
        let mut spec = guest::spec(state, instance, state.next_epoch(instance))?;
        let mut iso_steps = Vec::new();
        if !is_reset(self, prior_state) {
            // The guest must not be stopped if it could not be started again.
            guest::check_parameters(cluster, instance)?;
            check_finished(instance)?;
            guest::check_not_running_elsewhere(state, facts, instance, None)?;
            guest::check_not_newer(report, instance, node, spec.epoch)?;
            spec.balloon = guest::check_can_run(
                state,
                facts,
                node,
                &cdrom::spec_for_query(&spec),
                memory::min_memory(state, instance),
            )?;
            iso_steps = cdrom::prepare_start(state, &mut spec, node)?;
        }
        Ok(Plan {
            reserves_memory: guest::is_memory_reservable(state, facts, instance, &spec),
            spec,
            prior_state,
            iso_steps,
            leftovers: guest::stop_leftovers_steps(state, facts, instance),
            instance: instance.as_ref().clone(),
            node: node.as_ref().clone(),
            reset_id: guest::derive_uuid(facts, "reboot", 0),
            secondary: guest::online_secondary(state, instance)
                .map(|node| Replicas::for_node(instance, node.uuid)),
        })
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        Hook::for_instance("instance-reboot", state, &self.instance_name)
    }

    fn hook_env(&self, states: &HookStates<'_>, _plan: &Plan) -> HookEnv {
        states
            .instance(&self.instance_name)
            .set_flag("IGNORE_SECONDARIES", self.ignore_secondaries)
            .set("REBOOT_TYPE", self.reboot_type.as_str())
            .set("SHUTDOWN_TIMEOUT", self.shutdown_timeout.0.seconds())
    }

    /// As in Ganeti with KVM, `soft` resets the guest without asking it, or kills it if a reset
    /// would make it exit. `hard` shuts the guest down and starts it with the current parameters.
    /// `full` also reactivates its disks. An instance that is not running is started.
    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        if is_reset(self, plan.prior_state) {
            return reset_steps(plan);
        }
        let is_running = matches!(plan.prior_state, PriorState::Resettable | PriorState::Running);
        let keeps_disks = is_running && self.reboot_type != RebootType::Full;
        let mut steps = plan.leftovers.clone();
        steps.extend(plan.iso_steps.iter().cloned());
        if is_running {
            let is_graceful = self.reboot_type != RebootType::Soft;
            let timeout = if is_graceful { self.shutdown_timeout.0 } else { Millis(0) };
            steps.push(if keeps_disks {
                guest::stop_keeping_disks_step(&plan.instance, timeout)
            } else {
                guest::stop_step(&plan.instance, timeout, false)
            });
        } else if plan.prior_state == PriorState::Exited {
            steps.extend(guest::clean_up_steps(&plan.spec, &plan.node));
        }
        let start = InstanceChange::Start { epoch: plan.spec.epoch, remember: true };
        let action = guest::change_action(plan.instance.uuid, plan.instance.serial, start);
        let message = (!is_running).then(|| {
            let name = &plan.instance.name;
            format!(" - INFO: Instance {name} was already stopped, starting now")
        });
        let begin =
            Step::new("begin a new run of the instance", action).with_optional_message(message);
        steps.push(if plan.reserves_memory {
            guest::release_node(begin, &plan.spec)
        } else {
            begin
        });
        if let Some(secondary) = plan.secondary.as_ref().filter(|_| !keeps_disks) {
            let follow = secondary.demote_steps().into_iter();
            let hint = "--ignore-secondaries starts the instance without its secondary node";
            steps.extend(
                follow
                    .map(|step| step.may_fail_if(self.ignore_secondaries).with_failure_hint(hint)),
            );
        }
        steps.push(guest::start_step(&plan.spec, &plan.node, false));
        steps
    }
}

fn reset_steps(plan: &Plan) -> Vec<Step> {
    let instance = &plan.instance;
    let call = calls::InstanceReboot {
        instance: instance.uuid,
        hypervisor: instance.hypervisor(),
        mark: plan.reset_id,
    };
    let reset = Step::new(
        format!("reboot instance {}", instance.name),
        StepAction::call(plan.node.uuid, call),
    );
    let up = InstanceChange::AdminState(AdminState::Up);
    let mark_up = (instance.admin_state != AdminState::Up).then(|| {
        Step::new("mark instance as up", guest::change_action(instance.uuid, instance.serial, up))
    });
    [reset].into_iter().chain(mark_up).collect()
}

/// Whether the instance has no memory reserved yet, because it is not marked up.
fn needs_reservation(instance: &Instance) -> bool {
    instance.admin_state != AdminState::Up
}

#[cfg(test)]
mod tests;
