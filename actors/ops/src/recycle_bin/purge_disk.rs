//! OP_DISK_PURGE: deletes a disk that is in the bin.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::{DetachedDisk, Disk, DiskDamage, Replica, Volume};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{DiskUuid, NodeUuid};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::DiskPurge;
use gantry_model::rpc::calls::DiskRemove;
use gantry_model::rpc::facts::Facts;

use crate::{LogicalUnit, one_stage, wrong_input, wrong_state};

const HINT: &str = "--ignore-failures forgets the disk anyway, and leaves its data behind";

impl LogicalUnit for DiskPurge {
    /// The disk, and the nodes that remove it.
    type Plan = (DetachedDisk, Vec<NodeUuid>);

    fn check_arguments(&self) -> Result<(), Fault> {
        parse_uuid(self).map(drop)
    }

    /// Nodes remove a disk through the actor of its instance, so that is locked too.
    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let owner = state.detached.get(&parse_uuid(self)?).map(|detached| {
            state
                .instances
                .get(&detached.disk.instance)
                .map_or(&detached.owner, |owner| &owner.name)
        });
        let names = owner.map(LockName::instance).into_iter().chain([LockName::detached_disks()]);
        Ok(one_stage(names.map(|name| (name, LockMode::Exclusive))))
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<Self::Plan, Fault> {
        let uuid = parse_uuid(self)?;
        let missing =
            || Fault::new(FaultCode::UnknownEntity, format!("disk {uuid} is not in the bin"));
        let detached =
            state.detached.get(&uuid).filter(|one| one.deletion.is_some()).ok_or_else(missing)?;
        let is_online = |node: &NodeUuid| state.nodes.get(node).is_some_and(|node| !node.offline);
        let mut nodes = detached.nodes.clone();
        if nodes.is_empty() {
            // The instance's node is known to reach the shared storage.
            let own = state.instances.get(&detached.disk.instance).map(|owner| owner.primary);
            let hosts = state.nodes.values().filter(|node| node.vm_capable && !node.witness);
            let node = own.into_iter().chain(hosts.map(|node| node.uuid)).find(is_online);
            nodes.push(node.ok_or_else(|| wrong_state("no node that runs instances is online"))?);
        }
        if let Some(node) = nodes.iter().find(|node| !self.ignore_failures && !is_online(node)) {
            let node = state.name_of_node(*node);
            return Err(wrong_state(format!("node {node} is offline; {HINT}")));
        }
        nodes.retain(is_online);
        Ok((DetachedDisk::clone(detached), nodes))
    }

    /// The disk is marked first, so that nobody restores what an interrupted purge leaves of it.
    fn steps(&self, (detached, nodes): &Self::Plan, _done: &[StepRecord]) -> Vec<Step> {
        let Disk { uuid, instance, index, size, mode, .. } = detached.disk;
        let disk = Disk { damage: Some(DiskDamage::Lost), ..detached.disk.clone() };
        let mark = ConfigDelta::DiskDetach(Box::new(DetachedDisk { disk, ..detached.clone() }));
        let mut steps = vec![Step::new("mark the disk as lost", StepAction::change(mark))];
        for node in nodes {
            let is_first = detached.nodes.first() == Some(node);
            let replica = if is_first { Replica::Primary } else { Replica::Secondary };
            let replica = detached.disk.template().is_mirrored().then_some(replica);
            let location = detached.disk.location.clone();
            let disk =
                Volume { uuid, instance, index, size, mode, replica, firmware: None, location };
            let remove = StepAction::call(*node, DiskRemove { disk, undoes_creation: false });
            let step = Step::new("remove the disk", remove).may_fail_if(self.ignore_failures);
            steps.push(step.with_failure_hint(HINT));
        }
        let forget = StepAction::change(ConfigDelta::DiskAttach { disk: uuid });
        steps.push(Step::new("forget the disk", forget));
        steps
    }
}

fn parse_uuid(op: &DiskPurge) -> Result<DiskUuid, Fault> {
    op.disk_uuid.parse().map_err(|_| wrong_input("disk_uuid must be a UUID"))
}
