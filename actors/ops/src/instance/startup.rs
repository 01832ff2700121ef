//! OP_INSTANCE_STARTUP: starts an instance.

mod restore;

use gantry_engine::jobs::LockStage;
use gantry_engine::memory;
use gantry_engine::state::ClusterState;
use gantry_model::config::adoption::GuestOwner;
use gantry_model::config::{AdminState, GuestSpec, Instance, MemoryId, Node, Suspension};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{NodeUuid, Serial};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::InstanceStartup;
use gantry_model::params::BackendOverrides;
use gantry_model::rpc::calls::InstanceResume;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::rpc::report::GuestState;
use gantry_model::units::MiB;
use serde::{Deserialize, Serialize};

use crate::steps::growth::PendingGrowths;
use crate::steps::mirror::Replicas;
use crate::steps::{cdrom, fence, guest, saved_memory};
use crate::{Hook, HookEnv, HookStates, LogicalUnit, adoption, first_stage, last_stage};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    /// The guest, with its new epoch.
    spec: GuestSpec,
    node: Node,
    /// The instance's serial at the time of the check.
    serial: Serial,
    /// Whether the guest is already running, so that at most the admin state has to be set.
    is_running: bool,
    /// Whether a failed handover has left the guest, which may be paused or may have ended.
    finishes_handover: bool,
    /// The steps that let the running guest execute, if it does not.
    resume: Vec<Step>,
    /// Whether the previous guest has exited on its own and has not been cleaned up.
    has_exited: bool,
    /// Whether the admin state was already `up`.
    is_up: bool,
    /// Whether the primary node is offline, so that only the admin state is set.
    offline: bool,
    /// Whether the new run reserves all memory of the guest, so that the node can be released.
    reserves_memory: bool,
    /// The most memory that may be reserved on the node once the instance is up. `None` if the
    /// guest may compete with other starts for memory.
    memory_limit: Option<MiB>,
    /// The secondary replicas to activate.
    secondary: Option<Replicas>,
    /// Steps that remove what a migration left on other nodes.
    leftovers: Vec<Step>,
    /// Steps that fetch the guest's ISOs to the node.
    iso_steps: Vec<Step>,
    fences: Vec<Step>,
    growths: PendingGrowths,
    /// The memory that the guest continues from, instead of booting.
    saved_memory: Option<MemoryId>,
}

impl Plan {
    /// Returns a plan that does nothing on any node.
    fn config_only(spec: GuestSpec, instance: &Instance, node: &Node) -> Self {
        Self {
            spec,
            node: node.clone(),
            serial: instance.serial,
            is_running: false,
            finishes_handover: false,
            resume: Vec::new(),
            has_exited: false,
            is_up: instance.admin_state == AdminState::Up,
            offline: false,
            reserves_memory: false,
            memory_limit: None,
            secondary: None,
            leftovers: Vec::new(),
            iso_steps: Vec::new(),
            fences: Vec::new(),
            growths: PendingGrowths::default(),
            saved_memory: None,
        }
    }

    /// Returns the steps that finish a failed handover, if there is one, and resume the guest.
    fn running_guest_steps(&self, done: &[StepRecord]) -> Vec<Step> {
        if !self.finishes_handover {
            return self.resume.clone();
        }
        let owner = adoption::find_owner(done);
        let mut steps = vec![
            adoption::finish_handover_step(self.spec.clone(), self.node.uuid),
            adoption::owner_step(self.spec.instance, owner.unwrap_or(GuestOwner::Gantry)),
        ];
        if owner == Some(GuestOwner::Gantry) {
            steps.extend(self.resume.clone());
        }
        steps
    }
}

/// Returns the steps that let an existing guest execute, if it does not.
fn resume_steps(spec: &GuestSpec, node: &Node, state: GuestState) -> Vec<Step> {
    match state {
        // A live move has brought the guest here, or its memory was loaded from a file.
        GuestState::Arriving => {
            let resume = InstanceResume {
                instance: spec.instance,
                hypervisor: spec.hvparams.kind(),
                epoch: spec.epoch,
                rest_from: None,
                paused: false,
            };
            let name = format!("resume instance {}", spec.name);
            vec![Step::new(name, StepAction::call(node.uuid, resume))]
        }
        _ if state.is_resumable() => vec![guest::resume_step(spec, node)],
        _ => Vec::new(),
    }
}

impl LogicalUnit for InstanceStartup {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        cdrom::check_temporary(&self.hvparams)?;
        check_sizes(&self.beparams)
    }

    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        Ok(match stage {
            0 => first_stage([(LockName::instance(&self.instance_name), LockMode::Exclusive)]),
            _ => last_stage([(LockName::node_res(instance.primary), LockMode::Shared)]),
        })
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        if only_sets_admin_state(self, state, instance)? || is_unwanted(self, instance) {
            return Ok(Vec::new());
        }
        let node = guest::primary(state, instance)?;
        let effective = with_temporary_params(self, instance)?;
        let spec = guest::spec(state, &effective, state.next_epoch(instance))?;
        let about_new_guest = match instance.suspension {
            Some(suspension) => saved_memory::query(instance, suspension.memory()).into(),
            None => TypedQuery::can_run(cdrom::spec_for_query(&spec)).into(),
        };
        let mut queries = vec![
            (node.uuid, FactQuery::NodeMemory),
            (node.uuid, guest::guest_query(instance)),
            (node.uuid, about_new_guest),
        ];
        queries.extend(guest::other_node_queries(state, instance));
        Ok(queries)
    }

    /// Asks the node of a suspended instance about the guest as it was saved.
    fn more_facts(&self, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        let query = || {
            let instance = state.instance_by_name(&self.instance_name)?;
            let memory = instance.suspension?.memory();
            let spec = saved_memory::spec_to_load(state, facts, instance, memory).ok()?;
            Some((instance.primary, TypedQuery::can_run(cdrom::spec_for_query(&spec)).into()))
        };
        Vec::from_iter(query())
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        if !is_unwanted(self, instance) {
            guest::check_not_offline(instance)?;
        }
        let cluster = guest::cluster(state)?;
        let effective = with_temporary_params(self, instance)?;
        let mut spec = guest::spec(state, &effective, state.next_epoch(instance))?;
        let primary = guest::primary_even_if_offline(state, instance)?;
        if is_unwanted(self, instance) {
            return Ok(Plan {
                is_running: true,
                is_up: true,
                ..Plan::config_only(spec, instance, primary)
            });
        }
        if only_sets_admin_state(self, state, instance)? {
            return Ok(Plan { offline: true, ..Plan::config_only(spec, instance, primary) });
        }
        guest::check_parameters(cluster, &effective)?;
        let node = guest::primary(state, instance)?;
        guest::check_not_running_elsewhere(state, facts, instance, None)?;
        let report = guest::reported_guest(facts, instance, node)?;
        let is_in_handover = adoption::has_unfinished_handover(state, facts, instance);
        let saved_memory = instance.suspension.map(Suspension::memory);
        // A start that could not be rolled back has left a guest with a part of the saved memory.
        let is_remnant = |state: GuestState| {
            state.has_ended() || (saved_memory.is_some() && state == GuestState::Arriving)
        };
        let has_exited = report.is_some_and(|report| is_remnant(report.state)) && !is_in_handover;
        let is_running = match report {
            Some(_) if has_exited => false,
            Some(report) if report.epoch == instance.run_epoch => true,
            Some(report) => return Err(guest::epoch_mismatch(report, instance, node)),
            None => false,
        };
        let mut iso_steps = Vec::new();
        if is_running {
            check_no_start_requests(self)?;
            spec.epoch = instance.run_epoch;
        } else if let Some(memory) = saved_memory {
            spec = restore::check(self, state, facts, instance, memory)?;
            iso_steps = cdrom::fetch_steps(state, &spec, node)?;
        } else {
            spec.balloon = guest::check_can_run(
                state,
                facts,
                node,
                &cdrom::spec_for_query(&spec),
                memory::min_memory(state, &effective),
            )?;
            iso_steps = cdrom::prepare_start(state, &mut spec, node)?;
        }
        let will_be_up = !self.no_remember || instance.admin_state == AdminState::Up;
        Ok(Plan {
            reserves_memory: will_be_up
                && guest::is_memory_reservable(state, facts, instance, &spec),
            memory_limit: guest::limit_for_parallel_start(state, facts, instance, &spec)
                .filter(|_| will_be_up),
            finishes_handover: is_in_handover && !self.startup_paused,
            resume: report
                .filter(|_| is_running && !self.startup_paused)
                .map(|report| resume_steps(&spec, node, report.state))
                .unwrap_or_default(),
            is_running,
            has_exited,
            secondary: guest::online_secondary(state, instance)
                .map(|node| Replicas::for_node(instance, node.uuid)),
            leftovers: guest::stop_leftovers_steps(state, facts, instance),
            iso_steps,
            fences: if fence::has_lost_target(state, instance) {
                fence::steps(instance, node.uuid)
            } else {
                Vec::new()
            },
            growths: PendingGrowths::new(state, instance, node.uuid),
            saved_memory,
            ..Plan::config_only(spec, instance, node)
        })
    }

    fn needs_exclusive_node(&self, plan: &Plan) -> bool {
        let starts_guest = !plan.offline && !plan.is_running;
        let takes_disk_space = !plan.iso_steps.is_empty() || !plan.growths.steps(&[]).is_empty();
        starts_guest && (plan.memory_limit.is_none() || takes_disk_space)
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        Hook::for_instance("instance-start", state, &self.instance_name)
    }

    fn hook_env(&self, states: &HookStates<'_>, _plan: &Plan) -> HookEnv {
        states.instance(&self.instance_name).set_flag("FORCE", self.force)
    }

    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let remember = !self.no_remember;
        let change = |change, name: &str| {
            Step::new(name, guest::change_action(plan.spec.instance, plan.serial, change))
        };
        if plan.offline {
            let up = InstanceChange::AdminState(AdminState::Up);
            let step = change(up, "mark instance as up").with_message(NODE_OFFLINE);
            return if remember { vec![step] } else { Vec::new() };
        }
        if plan.is_running {
            let up = InstanceChange::AdminState(AdminState::Up);
            let mark = (remember && !plan.is_up).then(|| change(up, "mark instance as up"));
            return mark.into_iter().chain(plan.running_guest_steps(done)).collect();
        }
        let epoch = plan.spec.epoch;
        let start = match plan.saved_memory {
            Some(_) => InstanceChange::Restore { epoch },
            None => InstanceChange::Start { epoch, remember },
        };
        let mut steps = plan.leftovers.clone();
        steps.extend(plan.iso_steps.iter().cloned());
        if plan.has_exited {
            steps.extend(guest::clean_up_steps(&plan.spec, &plan.node));
        }
        steps.extend(plan.fences.iter().cloned());
        // This must precede the new epoch, which implies that a guest may have used the new space.
        let growths = plan.growths.steps(done);
        let begin = ConfigDelta::InstanceChange {
            instance: plan.spec.instance,
            expected: growths.is_empty().then_some(plan.serial),
            change: start,
        };
        steps.extend(growths);
        // Creations without disks share the node too, and the check may not have seen them. They
        // leave an instance that is already up its memory.
        let limit = plan.memory_limit.filter(|_| !plan.is_up);
        let check = limit.map(|limit| ConfigDelta::MemoryCheck { node: plan.node.uuid, limit });
        let deltas = [begin].into_iter().chain(check).collect();
        let begin = Step::new("begin a new run of the instance", StepAction::Config(deltas))
            .undone_by(plan.saved_memory.map(|_| restore::mark_down_action(&plan.spec)));
        steps.push(if plan.reserves_memory {
            guest::release_node(begin, &plan.spec)
        } else {
            begin
        });
        if let Some(secondary) = plan.secondary.as_ref() {
            let follow = secondary.demote_steps().into_iter();
            let hint = "--force starts the instance without its secondary node";
            steps.extend(follow.map(|step| step.may_fail_if(self.force).with_failure_hint(hint)));
        }
        match plan.saved_memory {
            Some(memory) => steps.extend(restore::steps(&plan.spec, &plan.node, memory)),
            None => steps.push(guest::start_step(&plan.spec, &plan.node, self.startup_paused)),
        }
        steps
    }

    fn result(&self, plan: &Plan, done: &[StepRecord]) -> Result<(), Fault> {
        if plan.finishes_handover && adoption::find_owner(done).is_none() {
            let name = &plan.spec.name;
            let text = format!(
                "the guest of instance {name} has ended during its handover; `gantry instance \
                 startup {name}` now boots it"
            );
            return Err(Fault::new(FaultCode::WrongState, text));
        }
        Ok(())
    }
}

/// Ganeti's message, including its log prefix.
const NODE_OFFLINE: &str = " - INFO: Primary node offline, marked instance as started";

/// Whether the start is conditional and the instance is no longer marked up. Nothing is done then.
fn is_unwanted(op: &InstanceStartup, instance: &Instance) -> bool {
    op.if_wanted && instance.admin_state != AdminState::Up
}

/// Whether the primary node is offline and the opcode ignores offline nodes.
fn only_sets_admin_state(
    op: &InstanceStartup,
    state: &ClusterState,
    instance: &Instance,
) -> Result<bool, Fault> {
    Ok(op.ignore_offline_nodes && guest::primary_even_if_offline(state, instance)?.offline)
}

/// Refuses what only a new start can do, for a guest that is already running.
fn check_no_start_requests(op: &InstanceStartup) -> Result<(), Fault> {
    let is_request = |name: &&str| matches!(*name, "cdrom_boot_once" | "enroll_certificates");
    let Some(name) = op.hvparams.names().find(is_request) else { return Ok(()) };
    let text = format!("{name}: instance {} is running; shut it down first", op.instance_name);
    Err(Fault::new(FaultCode::WrongState, text))
}

/// Fails with `WrongInput` if a memory size or the vCPU count is 0.
fn check_sizes(beparams: &BackendOverrides) -> Result<(), Fault> {
    let zero =
        [("maxmem", beparams.maxmem), ("minmem", beparams.minmem), ("vcpus", beparams.vcpus)]
            .into_iter()
            .find_map(|(name, value)| (value == Some(0)).then_some(name));
    match zero {
        Some(name) => {
            let text = format!("beparams: {name} must not be 0");
            Err(Fault::new(FaultCode::WrongInput, text))
        }
        None => Ok(()),
    }
}

/// Returns the instance with the opcode's temporary parameters applied.
fn with_temporary_params(op: &InstanceStartup, instance: &Instance) -> Result<Instance, Fault> {
    let mut effective = instance.clone();
    op.hvparams.merge_into(&mut effective.hvparams).map_err(|error| guest::param_fault(&error))?;
    for (name, text) in op.beparams.rows() {
        effective.beparams.set(name, &text).map_err(|error| guest::param_fault(&error))?;
    }
    Ok(effective)
}

#[cfg(test)]
mod tests;
