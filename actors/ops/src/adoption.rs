//! The rules for all opcodes while a Ganeti cluster is being adopted.

use gantry_engine::state::ClusterState;
use gantry_model::config::adoption::{AdoptionChange, AdoptionPhase, GuestOwner};
use gantry_model::config::{GuestSpec, Instance};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::jobs::steps::{PlanRecord, Step, StepAction, StepRecord};
use gantry_model::opcodes::OpCode;
use gantry_model::rpc::calls::{HandoverAnswer, InstanceChangeOwner};
use gantry_model::rpc::facts::Facts;

use crate::steps::guest;
use crate::{planned_steps, wrong_state};

/// Refuses an opcode that has to wait for the adoption, or for a restart of its instance.
pub(crate) fn check_applicable(op: &OpCode, state: &ClusterState) -> Result<(), Fault> {
    match (state.adoption_phase(), op) {
        (None, _) | (_, OpCode::NodeAdd(_) | OpCode::NodeSetParams(_)) => Ok(()),
        (Some(AdoptionPhase::Importing), _) => Err(ClusterState::importing_fault()),
        // Their changes depend on the results of earlier steps, so their plans do not show them.
        (_, OpCode::ImageAdd(_) | OpCode::ImageCapture(_)) => {
            Err(ClusterState::way_back_fault("stored images"))
        }
        _ if needs_no_control_of_guest(op) => Ok(()),
        _ => check_guests_are_ours(op, state),
    }
}

fn needs_no_control_of_guest(op: &OpCode) -> bool {
    matches!(
        op,
        OpCode::InstanceHandOver(_)
            | OpCode::InstanceStartup(_)
            | OpCode::InstanceShutdown(_)
            | OpCode::InstanceReboot(_)
            | OpCode::InstanceFailover(_)
            | OpCode::InstanceRemove(_)
            | OpCode::InstanceActivateDisks(_)
            | OpCode::InstanceReplaceDisks(_)
            | OpCode::InstanceOrderWait(_)
            | OpCode::InstanceQueryData(_)
            | OpCode::TagsGet(_)
            | OpCode::TagsSet(_)
            | OpCode::TagsDel(_)
    )
}

fn check_guests_are_ours(op: &OpCode, state: &ClusterState) -> Result<(), Fault> {
    for name in op.clone().referenced_names().instances {
        let Some(instance) = state.instance_by_name(name) else { continue };
        if state.is_in_handover(instance.uuid) {
            return Err(wrong_state(format!(
                "the handover of instance {name} did not finish; run `gantry adopt start` to keep \
                 it in Gantry, or `gantry adopt hand-back`"
            )));
        }
        if state.is_with_ganeti(instance.uuid) {
            return Err(wrong_state(format!(
                "instance {name} is still with Ganeti; `gantry adopt start` takes it over, or says \
                 why it needs `gantry instance reboot {name}`"
            )));
        }
    }
    Ok(())
}

/// Refuses an opcode that would rely on the report of a guest whose handover has failed.
pub(crate) fn check_facts(op: &OpCode, state: &ClusterState, facts: &Facts) -> Result<(), Fault> {
    let is_allowed = matches!(
        op,
        OpCode::InstanceHandOver(_)
            | OpCode::InstanceStartup(_)
            | OpCode::InstanceShutdown(_)
            | OpCode::InstanceRemove(_)
            | OpCode::InstanceQueryData(_)
    );
    if is_allowed || state.adoption.is_none() {
        return Ok(());
    }
    for name in op.clone().referenced_names().instances {
        let instance = state.instance_by_name(name);
        if instance.is_some_and(|instance| has_unfinished_handover(state, facts, instance)) {
            return Err(wrong_state(format!(
                "the handover of instance {name} did not finish, so it may be paused; first resume \
                 it with `gantry instance startup {name}`"
            )));
        }
    }
    Ok(())
}

/// Refuses a plan after which Ganeti could not take the cluster back. The state machine would
/// refuse its change too, but only after the steps before it.
pub(crate) fn check_plan(
    op: &OpCode,
    plan: &PlanRecord,
    state: &ClusterState,
) -> Result<(), Fault> {
    if state.adoption.is_none() {
        return Ok(());
    }
    // Some opcodes cannot name their steps without the answers of nodes.
    let steps = planned_steps(op, plan).unwrap_or_default();
    steps.iter().try_for_each(|step| state.check_way_back(&step.action))
}

pub(crate) fn require_trial(state: &ClusterState) -> Result<(), Fault> {
    match state.adoption_phase() {
        Some(AdoptionPhase::Trial) => Ok(()),
        Some(AdoptionPhase::Importing) => Err(ClusterState::importing_fault()),
        Some(AdoptionPhase::HandedBack) | None => Err(wrong_state("no adoption is under way")),
    }
}

/// Whether a failed handover has left a process of the guest. Its report then proves nothing:
/// Ganeti's QEMU counts as running even while it is paused, and ours as ended once it has sent.
pub(crate) fn has_unfinished_handover(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
) -> bool {
    let Some(Some(report)) = facts.answer(instance.primary, &guest::typed_guest_query(instance))
    else {
        return false;
    };
    state.is_in_handover(instance.uuid)
        && !report.state.is_off()
        && report.epoch == instance.run_epoch
}

/// Lets a guest for which [`has_unfinished_handover`] holds continue in the process that has it.
pub(crate) fn finish_handover_step(spec: GuestSpec, node: NodeUuid) -> Step {
    let name = format!("finish the handover of instance {}", spec.name);
    Step::new(name, StepAction::call(node, InstanceChangeOwner { spec, owner: None }))
}

/// Who has the guest after [`finish_handover_step`]. `None` if nobody has, or the step has not run.
pub(crate) fn find_owner(done: &[StepRecord]) -> Option<GuestOwner> {
    match done.iter().find_map(StepRecord::answer::<InstanceChangeOwner>)? {
        HandoverAnswer::Found(owner) => *owner,
        HandoverAnswer::NeedsRestart(_) => None,
    }
}

pub(crate) fn owner_step(instance: InstanceUuid, owner: GuestOwner) -> Step {
    let delta = ConfigDelta::Adoption(AdoptionChange::Owner { instance, owner });
    Step::new(format!("record that the instance is with {owner}"), StepAction::change(delta))
}

#[cfg(test)]
mod tests;
