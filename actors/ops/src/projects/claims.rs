//! Derives what an opcode needs of a quota from the configuration that its steps lead to.

use gantry_engine::state::ClusterState;
use gantry_model::accounts::QuotaClaim;
use gantry_model::config::SettingChanges;
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::PlanRecord;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::OpCode;
use gantry_model::units::Timestamp;

use crate::{planned_steps, projection};

/// Returns the claims of a plan, and fails if they do not fit now. The log checks them again.
pub(crate) fn plan_claims(
    op: &OpCode,
    plan: &PlanRecord,
    state: &ClusterState,
    now: Timestamp,
) -> Result<Vec<QuotaClaim>, Fault> {
    if !may_add_to_project(op, state) {
        return Ok(Vec::new());
    }
    let mut after = state.clone();
    for step in planned_steps(op, plan)? {
        projection::apply_action(&mut after, &step.action, now)?;
    }
    let claims = state.claims_until(&after);
    claims.iter().try_for_each(|claim| state.check_claim(claim))?;
    Ok(claims)
}

/// Other opcodes can round a size up, but a quota must never prevent a repair or a failover.
fn may_add_to_project(op: &OpCode, state: &ClusterState) -> bool {
    let is_in_project = |name: &InstanceName| {
        state.find_instance(name.as_str()).is_ok_and(|instance| instance.settings.project.is_some())
    };
    let sets_project = |settings: &Option<SettingChanges>| {
        settings.as_ref().and_then(SettingChanges::project).is_some()
    };
    match op {
        OpCode::InstanceCreate(op) => sets_project(&op.settings),
        OpCode::InstanceSetParams(op) => {
            sets_project(&op.settings) || is_in_project(&op.instance_name)
        }
        OpCode::InstanceClone(op) => is_in_project(&op.instance_name),
        OpCode::InstanceUndelete(op) => is_in_project(&op.instance_name),
        OpCode::InstanceGrowDisk(op) => is_in_project(&op.instance_name),
        OpCode::InstanceRecreateDisks(op) => is_in_project(&op.instance_name),
        OpCode::InstanceTakeSnapshot(op) => is_in_project(&op.instance_name),
        _ => false,
    }
}
