//! Changes the primary node of a stopped instance whose disks the operator has copied there.

use gantry_engine::state::ClusterState;
use gantry_model::config::{AdminState, Instance};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::opcodes::InstanceSetParams;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};

use super::Plan;
use crate::steps::policy::check_new_group;
use crate::steps::{cdrom, fence, guest, mirror};
use crate::{node, require_answer, wrong_input, wrong_state};

pub(super) fn queries(
    op: &InstanceSetParams,
    state: &ClusterState,
    instance: &Instance,
) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
    let Some(name) = &op.pnode else { return Ok(Vec::new()) };
    let target = node::find(state, name)?;
    mirror::check_usable(target)?;
    let spec = cdrom::spec_for_query(&guest::spec_for_target(state, instance, target)?);
    let can_run = TypedQuery::can_run(spec);
    Ok(guest::other_node_queries(state, instance).chain([(target.uuid, can_run.into())]).collect())
}

pub(super) fn plan_change(
    op: &InstanceSetParams,
    state: &ClusterState,
    facts: &Facts,
    plan: &mut Plan,
) -> Result<(), Fault> {
    let Some(name) = &op.pnode else { return Ok(()) };
    let target = node::find(state, name)?;
    let old = &plan.old;
    if target.uuid == old.primary || old.secondary.is_some() {
        let text = "pnode: must be another node, and the instance must not have a secondary one";
        return Err(wrong_input(text));
    }
    if !plan.node.offline {
        guest::check_stopped(state, facts, old, "change its primary node")?;
    } else if old.admin_state == AdminState::Up {
        return Err(wrong_state(format!(
            "Instance '{0}' is marked to be up; run `gnt-instance shutdown --ignore-offline {0}`",
            old.name
        )));
    }
    let warning = check_new_group(state, &plan.node, target, old, op.ignore_ipolicy)?;
    plan.log_lines.extend(warning);
    let spec = cdrom::spec_for_query(&guest::spec_for_target(state, old, target)?);
    match require_answer(facts, target, &TypedQuery::can_run(spec)) {
        Err(fault) if op.force => plan.log_lines.push(format!(" - WARNING: {}", fault.one_line())),
        checked => checked.map(drop)?,
    }
    plan.new.primary = target.uuid;
    plan.new.run_epoch = state.next_epoch(old);
    if plan.node.offline {
        plan.steps_before.extend(fence::steps(old, target.uuid));
    } else {
        plan.steps_before.extend(fence::release_steps(old));
    }
    plan.report_param("pnode", name);
    Ok(())
}
