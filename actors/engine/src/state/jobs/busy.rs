//! Finds the instances that jobs are working on, or waiting for.

use std::collections::BTreeSet;

use gantry_model::config::Instance;
use gantry_model::config::drills::drill_copy_name;
use gantry_model::jobs::OpRecord;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::OpCode;

use crate::state::ClusterState;

/// Whether an unfinished job refers to the instance.
#[must_use]
pub fn is_busy(state: &ClusterState, instance: &Instance) -> bool {
    busy_instances(state).contains(&instance.name)
}

/// The instances that unfinished jobs refer to, or are creating.
#[must_use]
pub fn busy_instances(state: &ClusterState) -> BTreeSet<InstanceName> {
    let jobs = state.unfinished.iter().filter_map(|job| state.jobs.get(job));
    let names = |op: &OpCode| -> Vec<InstanceName> {
        if let OpCode::BackupDrill(drill) = op {
            return Vec::from_iter(drill_copy_name(&drill.instance_name));
        }
        let mut op = op.clone();
        op.referenced_names().instances.into_iter().map(|name| name.clone()).collect()
    };
    let ops = jobs.flat_map(|job| &job.ops);
    ops.flat_map(|op| names(&op.input.op).into_iter().chain(new_name(op).cloned())).collect()
}

/// The name that an opcode gives to an instance. Until the opcode has passed its checks, that name
/// may belong to somebody else's instance.
fn new_name(op: &OpRecord) -> Option<&InstanceName> {
    op.plan.as_ref()?;
    match &op.input.op {
        OpCode::InstanceCreate(create) => Some(&create.instance_name),
        OpCode::InstanceClone(clone) => Some(&clone.new_name),
        OpCode::InstanceRename(rename) => Some(&rename.new_name),
        OpCode::InstanceUndelete(undelete) => undelete.new_name.as_ref(),
        _ => None,
    }
}
