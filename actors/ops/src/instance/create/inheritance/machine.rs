//! The addresses of devices that a new instance inherits, and whether it is the same machine.

use gantry_engine::state::ClusterState;
use gantry_model::config::Instance;
use gantry_model::config::machine::{Board, Devices, DiskDevice, Identity, NicDevice};
use gantry_model::errors::Fault;
use gantry_model::params::{HvParams, HypervisorKind};

use super::{Inherited, Original, Relation};
use crate::steps::exports::ini::GANETI_SCSI_SLOTS;
use crate::wrong_input;

/// What a new instance takes over from the machine of its original.
#[derive(Default)]
pub(super) struct InheritedMachine {
    /// `None` if the instance gets a new identity.
    identity: Option<Identity>,
    board: Option<Board>,
    /// In the order of the new instance's devices. `None` for one that is not described.
    pub(super) disks: Vec<Option<DiskDevice>>,
    pub(super) nics: Vec<Option<NicDevice>>,
    keeps_serials: bool,
}

impl InheritedMachine {
    /// The machine of a copy, still without disks and NICs.
    pub(super) fn new(original: &Original) -> Result<Self, Fault> {
        let board = original.description.board.clone();
        if let Some(Err(error)) = board.as_ref().map(Board::validate) {
            let document = original.relation.document();
            return Err(wrong_input(format!("{document}: its board is not valid: {error}")));
        }
        let follows_ganeti = board.as_ref().is_some_and(|board| board.follows_ganeti);
        let keeps_serials = original.export.needs_serials
            || (original.relation == Relation::Clone && follows_ganeti);
        Ok(Self { board, keeps_serials, ..Self::default() })
    }

    /// Changes the machine of the new instance, whose effective parameters are `hvparams`. It keeps
    /// its new generation id.
    pub(super) fn apply(&self, instance: &mut Instance, hvparams: &HvParams) {
        let mut devices = Devices::default();
        for (disk, device) in instance.disks.iter().zip(&self.disks) {
            devices.disks.extend(device.clone().map(|device| (disk.stable_id(), device)));
        }
        for (nic, device) in instance.nics.iter().zip(&self.nics) {
            devices.nics.extend(device.map(|device| (nic.uuid, device)));
        }
        let follows_ganeti = instance.machine.board.follows_ganeti;
        if !self.keeps_serials && !follows_ganeti {
            devices.renew_serials();
        }
        let machine = &mut instance.machine;
        machine.devices = devices;
        // Ganeti's board has these slots without listing them.
        let is_implied =
            |board: &Board| follows_ganeti && board.controllers == GANETI_SCSI_SLOTS.into();
        if let Some(board) = self.board.as_ref().filter(|board| !is_implied(board)) {
            machine.board = board.clone();
        }
        if let Some(identity) = self.identity {
            machine.identity = Identity { generation: machine.identity.generation, ..identity };
        }
        instance.machine = instance.placed_machine(hvparams);
    }
}

/// Keeps the identity if the new instance takes the place of its original: it has the same name or
/// is being moved, and the original is not in this cluster under any name.
pub(super) fn inherit_identity(
    original: &Original,
    state: &ClusterState,
    new: &mut Inherited,
) -> Result<(), Fault> {
    let op = &new.op;
    let Some(identity) = original.description.identity else {
        if op.keep_identity == Some(true) {
            return Err(wrong_input("keep_identity: this export does not record an identity"));
        }
        return Ok(());
    };
    let twin = state
        .instances
        .values()
        .find(|other| Some(other.machine.identity.effective_uuid(other.uuid)) == identity.uuid);
    let old_name = original.export.original_name.as_deref().unwrap_or(new.old_name.as_str());
    let takes_place = op.instance_name.as_str() == old_name || original.relation == Relation::Move;
    if op.keep_identity.unwrap_or(takes_place && twin.is_none()) {
        new.machine.identity = Some(identity);
        new.machine.keeps_serials = true;
        new.warnings.extend(twin.map(|twin| {
            format!(
                " - WARNING: Instance {} has the same machine UUID, so software that relies on it \
                 may confuse the two guests; --identity new avoids that",
                twin.name
            )
        }));
    } else if op.keep_identity.is_none() && op.hypervisor == Some(HypervisorKind::Kvm) {
        new.warnings.push(format!(
            " - INFO: As a copy of {old_name}, the machine gets a new identity; --identity keep \
             prevents that"
        ));
    }
    Ok(())
}
