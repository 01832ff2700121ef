//! OP_TEST_ALLOCATOR: shows the input or the output of an allocator.
//!
//! It takes no locks on nodes, because nothing is done with the answer.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::{DiskTemplate, Instance};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::{AllocatorDirection, AllocatorMode, InstanceCreate, TestAllocator};
use gantry_model::rpc::facts::{FactQuery, Facts};
use serde_json::json;

use crate::steps::allocator::{
    AllocationRequest, Evacuation, RequestKind, allocable_nodes, check_iallocator,
};
use crate::steps::{allocator, evacuation, guest};
use crate::{LogicalUnit, one_stage, wrong_input, wrong_state};

/// The maximum number of new instances per request, as in a batch creation.
const COUNT_MAX: u32 = 200;

/// The maximum length of the result. It is stored in the job, and so in every snapshot until the
/// job is archived. This is enough for about 1,500 instances.
const TEXT_BYTES_MAX: usize = 768 * 1024;

fn new_instances(op: &TestAllocator, state: &ClusterState) -> Result<Vec<InstanceCreate>, Fault> {
    let default = guest::cluster(state)?.enabled_disk_templates.first().copied();
    let template = op.disk_template.or(default).unwrap_or(DiskTemplate::Diskless);
    let build = |name: String| {
        let fields = json!({
            "instance_name": name, "disk_template": template, "hypervisor": op.hypervisor,
            "disks": if template == DiskTemplate::Diskless { &[][..] } else { &op.disks },
            "nics": op.nics, "os_type": op.os, "tags": op.tags, "group_name": op.group_name,
        });
        let mut new: InstanceCreate = serde_json::from_value(fields).map_err(wrong_input)?;
        new.beparams.maxmem = op.memory;
        new.beparams.vcpus = op.vcpus;
        new.beparams.spindle_use = op.spindle_use;
        Ok(new)
    };
    match op.mode {
        AllocatorMode::Allocate => Ok(vec![build(op.name.to_string())?]),
        AllocatorMode::MultiAllocate => {
            (0..op.count).map(|number| build(format!("{}{number}", op.name))).collect()
        }
        _ => Ok(Vec::new()),
    }
}

fn build_evacuation<'a>(
    op: &TestAllocator,
    state: &'a ClusterState,
) -> Result<Evacuation<'a>, Fault> {
    let names =
        if op.instances.is_empty() { std::slice::from_ref(&op.name) } else { &op.instances };
    let instances = names.iter().map(|name| guest::find(state, name).map(AsRef::as_ref));
    let instances: Vec<&Instance> = instances.collect::<Result<_, _>>()?;
    let first_primary = instances.first().and_then(|instance| state.nodes.get(&instance.primary));
    let from = first_primary.map(|node| node.group);
    let groups = (op.mode == AllocatorMode::ChangeGroup)
        .then(|| evacuation::target_groups(state, from, &op.target_groups));
    Ok(Evacuation {
        instances,
        mode: op.evac_mode,
        groups: groups.transpose()?,
        ignore_ratios: false,
    })
}

fn allocation_request<'a>(
    op: &'a TestAllocator,
    state: &'a ClusterState,
    facts: &'a Facts,
    new: &'a [InstanceCreate],
) -> Result<AllocationRequest<'a>, Fault> {
    let kind = match (op.mode, new) {
        (AllocatorMode::Allocate, [instance]) => RequestKind::Allocate(instance),
        (AllocatorMode::Allocate | AllocatorMode::MultiAllocate, _) => {
            RequestKind::MultiAllocate(new)
        }
        (AllocatorMode::Relocate, _) => RequestKind::Relocate(guest::find(state, &op.name)?),
        (AllocatorMode::NodeEvacuate | AllocatorMode::ChangeGroup, _) => {
            RequestKind::Evacuate(build_evacuation(op, state)?)
        }
    };
    let cluster = guest::cluster(state)?;
    let allocator = allocator::effective_allocator(op.iallocator.as_ref(), cluster);
    let candidates = allocable_nodes(state).iter().map(|node| node.name.to_string()).collect();
    Ok(AllocationRequest { allocator, state, cluster, facts, kind, candidates })
}

impl LogicalUnit for TestAllocator {
    /// The allocator's input or output.
    type Plan = String;
    const UPDATES_CONFIG: bool = false;

    fn check_arguments(&self) -> Result<(), Fault> {
        if !(1..=COUNT_MAX).contains(&self.count) {
            return Err(wrong_input(format!("count: {} is not from 1 to {COUNT_MAX}", self.count)));
        }
        for (index, disk) in self.disks.iter().enumerate() {
            crate::instance::check_disk(DiskTemplate::Plain, index, disk)?;
        }
        check_iallocator(self.iallocator.as_ref(), &[])
    }

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let nodes = state.nodes.values().filter(|node| node.vm_capable && !node.offline);
        Ok(nodes.map(|node| (node.uuid, FactQuery::Node)).collect())
    }

    fn more_facts(&self, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        match (self.direction, new_instances(self, state)) {
            (AllocatorDirection::Out, Ok(new)) => {
                let build_request = || allocation_request(self, state, facts, &new);
                allocator::external_query(self.iallocator.as_ref(), state, build_request)
            }
            _ => Vec::new(),
        }
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<String, Fault> {
        let new = new_instances(self, state)?;
        let request = allocation_request(self, state, facts, &new)?;
        let text = match self.direction {
            AllocatorDirection::In => request.build_input_json(),
            AllocatorDirection::Out => request.compute_output()?,
        };
        if text.len() > TEXT_BYTES_MAX {
            return Err(wrong_state(format!(
                "the document has {} bytes, and a job can return {TEXT_BYTES_MAX}; to see it, run \
                 an allocator that copies its input file",
                text.len()
            )));
        }
        Ok(text)
    }

    fn steps(&self, _plan: &String, _done: &[StepRecord]) -> Vec<Step> {
        Vec::new()
    }

    fn result(&self, text: &String, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(text.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::model::{op, with_movable, with_rack};
    use crate::samples::with_mirrored;

    fn run_allocator(
        mut fixture: crate::fixture::Fixture,
        direction: &str,
        mode: &str,
        name: &str,
    ) -> serde_json::Value {
        let fields = json!({
            "direction": direction, "mode": mode, "name": name, "count": 2,
            "disks": [{ "size": 64 }], "evac_mode": "primary-only",
        });
        let text = fixture.run(op("TEST_ALLOCATOR", fields));
        serde_json::from_str(text.as_str().expect("text")).expect("a document")
    }

    // covers: C35 O67 O115 X156 X159 X160
    #[test]
    fn every_mode_has_an_input_and_an_answer() {
        for (mode, name) in [
            ("allocate", "new"),
            ("multi-allocate", "new"),
            ("relocate", "web1"),
            ("node-evacuate", "web1"),
            ("change-group", "web1"),
        ] {
            let fixture = || with_rack(with_movable());
            assert_eq!(run_allocator(fixture(), "in", mode, name)["request"]["type"], mode);
            let answer = run_allocator(fixture(), "out", mode, name);
            assert_eq!(answer["success"], true, "{mode}: {answer}");
        }
    }

    // covers: X158
    #[test]
    fn a_mirrored_instance_is_relocated_from_its_secondary_node() {
        let input = run_allocator(with_mirrored(), "in", "relocate", "web1");
        assert_eq!(input["request"]["relocate_from"], json!(["node3"]));
        assert_eq!(
            run_allocator(with_mirrored(), "out", "relocate", "web1")["result"],
            json!(["node1"])
        );
    }
}
