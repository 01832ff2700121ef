//! The secondary node of a new instance, and the creation of its disks' replicas there.

use std::sync::Arc;

use gantry_engine::state::{ClusterState, not_known_fault};
use gantry_model::config::{Disk, Instance, Node};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::opcodes::InstanceCreate;
use gantry_model::rpc::calls::{DiskCreate, DiskRemove};
use gantry_model::rpc::facts::{Facts, TypedQuery};

use crate::require_answer;
use crate::steps::mirror;

/// Ganeti's message, with the prefix that Ganeti gives its warnings.
pub(super) const SECONDARY_IGNORED: &str =
    " - WARNING: Secondary node will be ignored on non-mirrored disk template";

pub(super) fn check_arguments(op: &InstanceCreate) -> Result<(), Fault> {
    let lacks_secondary = op.disk_template.is_mirrored() && op.snode.is_none();
    if lacks_secondary && op.pnode.is_some() {
        let text = "The networked disk templates need a mirror node; use -n PRIMARY:SECONDARY";
        return Err(Fault::new(FaultCode::WrongInput, text));
    }
    if op.snode.is_some() && op.pnode.is_none() {
        let text = "a secondary node was given without a primary node: give both or neither";
        return Err(Fault::new(FaultCode::WrongInput, text));
    }
    Ok(())
}

/// Returns the named secondary node, if the disk template is mirrored.
pub(super) fn find_secondary<'a>(
    op: &InstanceCreate,
    state: &'a ClusterState,
) -> Result<Option<&'a Arc<Node>>, Fault> {
    let Some(name) = op.snode.as_ref().filter(|_| op.disk_template.is_mirrored()) else {
        return Ok(None);
    };
    state.node_by_name(name).map(Some).ok_or_else(|| not_known_fault("Node", name.as_str()))
}

/// Checks that `node` can be the secondary, with Ganeti's error messages.
pub(super) fn check_secondary(node: &Node, primary: NodeUuid) -> Result<(), Fault> {
    if node.uuid == primary {
        let text = "The secondary node cannot be the primary node";
        return Err(Fault::new(FaultCode::WrongInput, text));
    }
    mirror::check_usable(node)
}

/// Returns the secondary node, after checking that it is usable, answers and has enough free space.
pub(super) fn select_secondary(
    op: &InstanceCreate,
    state: &ClusterState,
    primary: &Node,
    facts: &Facts,
) -> Result<Option<NodeUuid>, Fault> {
    let Some(node) = find_secondary(op, state)? else { return Ok(None) };
    check_secondary(node, primary.uuid)?;
    require_answer(facts, node, &TypedQuery::node())?;
    super::disks::check_free_space(op, state, node, facts)?;
    Ok(Some(node.uuid))
}

pub(crate) fn create_replica_step(instance: &Instance, node: NodeUuid, disk: &Disk) -> Step {
    let disk = instance.volume(disk, node);
    let create = DiskCreate { disk: disk.clone(), owner: instance.name.clone() };
    let create = StepAction::call(node, create);
    Step::new(format!("create the replica of disk {}", disk.index), create)
        .undone_by(StepAction::call(node, DiskRemove { disk, undoes_creation: true }))
}

/// Returns the job log line which reports that the replicas are in sync.
pub(super) fn in_sync_message(instance: &Instance) -> String {
    format!(" - INFO: Instance {}'s disks are in sync", instance.name)
}

#[cfg(test)]
mod tests {
    use gantry_model::config::{DiskTemplate, MirrorRole};

    use super::*;
    use crate::fixture::{Fixture, node_id, node_name};
    use crate::samples::{create, create_mirrored};

    // covers: C205 I1 O31
    #[test]
    fn both_replicas_are_created_and_in_sync_before_the_instance_is_added() {
        let mut fixture = Fixture::new();
        assert_eq!(
            fixture.step_names(create_mirrored()),
            [
                "create disk 0",
                "create the replica of disk 0",
                "create disk 1",
                "create the replica of disk 1",
                "open disk 0",
                "copy an image onto disk 0",
                "close disk 0",
                "wait until disk 0 is in sync",
                "wait until disk 1 is in sync",
                "add instance web1",
                "begin the first run of the instance",
                "start instance web1",
            ]
        );
        fixture.run(create_mirrored());
        let instance = fixture.instance();
        assert_eq!((instance.primary, instance.secondary), (node_id(2), Some(node_id(3))));
        let role = |node| fixture.nodes.disks[&(node_id(node), instance.disks[0].uuid)];
        let expected = (Some(MirrorRole::Primary), Some(MirrorRole::Secondary));
        assert_eq!((role(2), role(3)), expected);
    }

    // covers: L40 L41 L42 O31
    #[test]
    fn both_nodes_are_locked() {
        let locks = Fixture::new().locks(create_mirrored()).concat();
        for lock in ["node/node2", "node/node3", "node-res/node2", "node-res/node3"] {
            assert!(locks.contains(&format!("{lock} Hold(Exclusive)")), "{locks:?}");
        }
    }

    // covers: C205 I1
    #[test]
    fn a_secondary_node_must_be_named_and_usable() {
        let error_of = |op: InstanceCreate, change: fn(&mut Node)| {
            let mut fixture = Fixture::new();
            fixture.change_node(3, change);
            fixture.check_error(op)
        };
        let no_secondary = InstanceCreate { snode: None, ..create_mirrored() };
        let fault = check_arguments(&no_secondary).expect_err("it needs one");
        let text = "The networked disk templates need a mirror node; use -n PRIMARY:SECONDARY";
        assert_eq!((fault.code, fault.message.as_str()), (FaultCode::WrongInput, text));
        let same = InstanceCreate { snode: Some(node_name(2)), ..create_mirrored() };
        let text = "The secondary node cannot be the primary node".to_owned();
        assert_eq!(error_of(same, |_| {}), (FaultCode::WrongInput, text));
        let assert_refused = |change, text: &str| {
            let expected = (FaultCode::WrongState, text.to_owned());
            assert_eq!(error_of(create_mirrored(), change), expected);
        };
        assert_refused(|node| node.offline = true, "Can't use offline node: node3");
        assert_refused(|node| node.drained = true, "Can't use drained node node3");
        assert_refused(|node| node.vm_capable = false, "Can't use non-vm_capable node node3");
    }

    // covers: C205
    #[test]
    fn an_unneeded_secondary_node_is_ignored_with_a_warning() {
        let op = InstanceCreate { snode: Some(node_name(3)), ..create() };
        let mut fixture = Fixture::new();
        let plan = fixture.check(&op.clone().into()).expect("not refused");
        let first = crate::fixture::all_steps(&op.clone().into(), &plan).remove(0);
        assert!(first.log_message.expect("it says so").starts_with(SECONDARY_IGNORED));
        fixture.run(op);
        assert_eq!(fixture.instance().secondary, None);
        assert_eq!(fixture.instance().disk_template, DiskTemplate::File);
    }
}
