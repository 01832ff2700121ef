//! Forthcoming instances: reservations of a name, addresses and a place on the nodes.
//!
//! Such an instance is stored without disks, so nothing that deals with storage has to know it. A
//! commit is an ordinary creation that replaces it in the same log entry.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::{Forthcoming, Instance};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::opcodes::{DiskRequest, InstanceCreate, IpChoice, OpCode};
use gantry_model::params::RawHvParams;
use gantry_model::units::MiB;

use super::source::Source;
use crate::steps::guest;
use crate::{firewall, first_stage, last_stage, wrong_input, wrong_state};

/// Refuses an opcode that needs the guest or the disks of a forthcoming instance.
pub(crate) fn check_applicable(op: &OpCode, state: &ClusterState) -> Result<(), Fault> {
    let needs_only_configuration = matches!(
        op,
        OpCode::InstanceRemove(_)
            | OpCode::InstanceRename(_)
            | OpCode::InstanceShutdown(_)
            | OpCode::InstanceQueryData(_)
            | OpCode::InstanceFailover(_)
            | OpCode::InstanceMigrate(_)
            | OpCode::InstanceMove(_)
            | OpCode::InstanceReplaceDisks(_)
            | OpCode::InstanceChangeGroup(_)
            | OpCode::TagsSet(_)
            | OpCode::TagsDel(_)
    );
    if needs_only_configuration {
        return Ok(());
    }
    for name in op.clone().referenced_names().instances {
        if state.instance_by_name(name).is_some_and(|instance| instance.forthcoming.is_some()) {
            return Err(wrong_state(format!(
                "instance {name} is forthcoming; create it with `gnt-instance add --commit {name}`"
            )));
        }
    }
    Ok(())
}

pub(super) fn check_arguments(op: &InstanceCreate, source: &Source) -> Result<(), Fault> {
    let problem = if op.forthcoming && op.commit {
        "forthcoming and commit cannot be used together"
    } else if (op.forthcoming || op.commit) && !matches!(source, Source::Empty | Source::Install) {
        "forthcoming and commit cannot be used with an import or with adopt"
    } else if op.forthcoming && op.settings.iter().any(|settings| settings.names().count() > 0) {
        "settings: a forthcoming instance has none; give them with commit"
    } else {
        return Ok(());
    };
    Err(wrong_input(problem))
}

/// Returns the step that adds a new instance as a reservation.
pub(super) fn reserve_step(
    mut instance: Instance,
    planned: Forthcoming,
    notices: &[String],
) -> Step {
    instance.forthcoming = Some(Box::new(planned));
    instance.disks.clear();
    instance.machine.devices.disks.clear();
    let name = format!("add forthcoming instance {}", instance.name);
    let last_line = "Instance is forthcoming; not creating the actual instance".to_owned();
    Step::new(name, StepAction::change(ConfigDelta::InstanceAdd(Box::new(instance))))
        .with_message([notices, &[last_line]].concat().join("\n"))
}

/// Returns the reservation that the opcode commits.
pub(super) fn find<'a>(
    op: &InstanceCreate,
    state: &'a ClusterState,
) -> Result<&'a Instance, Fault> {
    let instance = guest::find(state, &op.instance_name)?;
    if instance.forthcoming.is_none() {
        return Err(wrong_state(format!("instance {} is not forthcoming", instance.name)));
    }
    Ok(instance)
}

pub(super) fn commit_locks(
    op: &InstanceCreate,
    stage: u32,
    state: &ClusterState,
) -> Result<LockStage, Fault> {
    let instance = find(op, state)?;
    if stage == 0 {
        let own = (LockName::instance(&instance.name), LockMode::Exclusive);
        return Ok(first_stage(firewall::locks::for_nics(&instance.nics).into_iter().chain([own])));
    }
    let networks = instance.nics.iter().filter_map(|nic| nic.network);
    let networks = networks.map(|network| (LockName::network(network), LockMode::Shared));
    Ok(last_stage(guest::node_locks(instance.nodes()).chain(networks)))
}

/// Completes a commit from its reservation. Scripts for Ganeti repeat the whole definition, so the
/// nodes, which may have changed since, are ignored. Parameters in the opcode take precedence.
pub(super) fn complete_commit(
    op: &InstanceCreate,
    state: &ClusterState,
) -> Result<InstanceCreate, Fault> {
    let reserved = find(op, state)?;
    check_same_devices(op, reserved)?;
    let mut hvparams = reserved.hvparams.clone();
    op.hvparams.merge_into(&mut hvparams).map_err(|error| guest::param_fault(&error))?;
    let mut beparams = reserved.beparams.clone();
    for (name, text) in op.beparams.rows() {
        beparams.set(name, &text).map_err(|error| guest::param_fault(&error))?;
    }
    let name_of = |node: NodeUuid| state.nodes.get(&node).map(|node| node.name.clone());
    let has_private = op.osparams_private.names().next().is_some();
    Ok(InstanceCreate {
        pnode: name_of(reserved.primary),
        snode: reserved.secondary.and_then(name_of),
        iallocator: None,
        group_name: None,
        disk_template: reserved.disk_template,
        disks: reserved.planned_disks().cloned().collect(),
        file_storage_dir: reserved
            .forthcoming
            .as_ref()
            .and_then(|planned| planned.file_storage_dir.clone()),
        nics: Vec::new(),
        hypervisor: Some(hvparams.kind()),
        hvparams: RawHvParams::from(&hvparams),
        beparams,
        os_type: op.os_type.clone().or(Some(reserved.os.clone()).filter(|os| !os.is_empty())),
        osparams: reserved.osparams.clone().into_iter().chain(op.osparams.clone()).collect(),
        osparams_private: if has_private {
            &op.osparams_private
        } else {
            &reserved.osparams_private
        }
        .clone(),
        tags: [reserved.tags.as_slice(), &op.tags].concat(),
        ..op.clone()
    })
}

fn check_same_devices(op: &InstanceCreate, reserved: &Instance) -> Result<(), Fault> {
    let sizes = data_disk_sizes(op.disks.iter());
    let has_other_address = op.nics.iter().zip(&reserved.nics).any(|(request, nic)| {
        request.requested_mac().is_some_and(|mac| mac.parse() != Ok(nic.mac))
            || matches!(request.ip, Some(IpChoice::Address(ip)) if Some(ip) != nic.ip)
    });
    let field = if !sizes.is_empty() && sizes != data_disk_sizes(reserved.planned_disks()) {
        "disks"
    } else if !sizes.is_empty() && op.disk_template != reserved.disk_template {
        "disk_template"
    } else if op.nics.len() > reserved.nics.len() || has_other_address {
        "nics"
    } else if op.hypervisor.is_some_and(|kind| kind != reserved.hypervisor()) {
        "hypervisor"
    } else {
        return Ok(());
    };
    Err(wrong_input(format!("{field}: a commit cannot change what {} has reserved", reserved.name)))
}

fn data_disk_sizes<'a>(disks: impl Iterator<Item = &'a DiskRequest>) -> Vec<MiB> {
    disks.filter(|disk| !disk.is_firmware()).map(|disk| disk.size).collect()
}
