//! Steps on the halves of mirrored disks, which several units share.
//!
//! Of disks that are not mirrored there are none, so that a unit need not ask.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::facts::{FactQuery, Facts, Question};
use gantry_model::ids::NodeUuid;
use gantry_model::node_calls::{DiskAwaitSync, DiskSetRole};
use gantry_model::objects::{Disk, MirrorRole, Node};
use gantry_model::steps::{Act, Step};

/// Those that have halves.
pub(super) fn mirrored(disks: &[Disk]) -> impl Iterator<Item = &Disk> {
    disks.iter().filter(|disk| disk.template().is_mirrored())
}

/// Whether a node may get halves of disks, or an instance from another node. In Ganeti's words.
pub(super) fn check_usable(node: &Node) -> Result<(), Fault> {
    let name = &node.name;
    let text = if node.offline {
        format!("Can't use offline node: {name}")
    } else if node.drained {
        format!("Can't use drained node {name}")
    } else if !node.vm_capable {
        format!("Can't use non-vm_capable node {name}")
    } else {
        return Ok(());
    };
    Err(Fault::new(FaultCode::WrongState, text))
}

/// Asks how their halves stand.
pub(super) fn queries(disks: &[Disk]) -> impl Iterator<Item = FactQuery> {
    mirrored(disks).map(|disk| Question::mirror(disk.clone()).into())
}

/// Those whose halves on a node do not even follow, as it says.
pub(super) fn asleep(facts: &Facts, disks: &[Disk], node: NodeUuid) -> Vec<Disk> {
    let is_asleep = |disk: &&Disk| {
        let said = facts.answer(node, &Question::mirror((*disk).clone()));
        said.is_some_and(|state| state.role.is_none())
    };
    mirrored(disks).filter(is_asleep).cloned().collect()
}

/// Gives a half a role.
pub(super) fn set_role(node: NodeUuid, disk: &Disk, role: MirrorRole) -> Act {
    Act::call(node, DiskSetRole { disk: disk.clone(), role, force: false })
}

/// The halves on a node follow the others from then on, if they did not yet: after a boot of their
/// machine nothing else makes them.
pub(super) fn follow(disks: &[Disk], node: NodeUuid) -> Vec<Step> {
    let step = |disk: &Disk| {
        let name = format!("make the replica of disk {} secondary", disk.index);
        Step::new(name, set_role(node, disk, MirrorRole::Secondary))
    };
    mirrored(disks).map(step).collect()
}

/// A migration is over: the halves on a node are used there alone.
pub(super) fn use_alone(disks: &[Disk], node: NodeUuid) -> Vec<Step> {
    let step = |disk: &Disk| {
        let name = format!("use disk {} on one node only", disk.index);
        Step::new(name, set_role(node, disk, MirrorRole::Primary))
    };
    mirrored(disks).map(step).collect()
}

/// The halves on a node have everything that the others have.
pub(super) fn await_sync(disks: &[Disk], node: NodeUuid) -> Vec<Step> {
    let step = |disk: &Disk| {
        let name = format!("wait until disk {} is in sync", disk.index);
        Step::new(name, Act::call(node, DiskAwaitSync { disk: disk.clone() }))
    };
    mirrored(disks).map(step).collect()
}

/// Puts steps that write to disks between those that allow it and those that end it.
pub(super) fn written(disks: &[Disk], node: NodeUuid, writes: Vec<Step>) -> Vec<Step> {
    if writes.is_empty() {
        return writes;
    }
    let open = mirrored(disks).map(|disk| {
        let act = set_role(node, disk, MirrorRole::Primary);
        Step::new(format!("open disk {}", disk.index), act).undone_by(set_role(
            node,
            disk,
            MirrorRole::Secondary,
        ))
    });
    let close = mirrored(disks).map(|disk| {
        let act = set_role(node, disk, MirrorRole::Secondary);
        Step::new(format!("close disk {}", disk.index), act)
    });
    open.chain(writes).chain(close).collect()
}
