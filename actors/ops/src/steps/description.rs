//! Describes an instance for a backup, an export or a clone.

use gantry_engine::state::ClusterState;
use gantry_model::config::description::{
    DESCRIPTION_VERSION, DiskDescription, InstanceDescription, NicDescription,
};
use gantry_model::config::machine::{Devices, Identity, Machine};
use gantry_model::config::{Disk, Instance, Nic};
use gantry_model::errors::Fault;
use gantry_model::opcodes::DiskRequest;
use gantry_model::params::{CLUSTER_ONLY_PARAMS, ParameterSet as _, RawHvParams};

use crate::steps::guest;

/// Describes an instance with its own parameters, for a copy in this cluster.
pub(crate) fn describe(
    state: &ClusterState,
    instance: &Instance,
) -> Result<InstanceDescription, Fault> {
    let hvparams = guest::cluster(state)?.hvparams_of(instance);
    let Machine { identity, board, devices } = instance.placed_machine(&hvparams);
    let uuid = identity.effective_uuid(instance.uuid);
    let cloud_init_id = identity.cloud_init_id.filter(|id| *id != uuid);
    Ok(InstanceDescription {
        version: DESCRIPTION_VERSION,
        name: instance.name.clone(),
        uuid: Some(instance.uuid),
        tags: instance.tags.clone(),
        settings: instance.settings.clone(),
        os: instance.os.clone(),
        osparams: instance.osparams.clone(),
        osparams_private: instance.osparams_private.clone(),
        hypervisor: Some(instance.hypervisor()),
        hvparams: RawHvParams::from(&instance.hvparams),
        default_hvparams: RawHvParams::default(),
        beparams: instance.beparams.clone(),
        disk_template: Some(instance.disk_template),
        disks: instance.disks.iter().map(|disk| describe_disk(disk, &devices)).collect(),
        nics: instance.nics.iter().map(|nic| describe_nic(state, nic, &devices)).collect(),
        identity: Some(Identity { uuid: Some(uuid), cloud_init_id, generation: None }),
        board: Some(board),
    })
}

/// Describes an instance with its effective parameters, because the defaults may be others where
/// and when it is created again.
pub(crate) fn describe_with_defaults(
    state: &ClusterState,
    instance: &Instance,
) -> Result<InstanceDescription, Fault> {
    let cluster = guest::cluster(state)?;
    let defaults = guest::defaults(state, instance.primary)?;
    let mut filled = instance.clone();
    filled.nics = instance.nics.iter().map(|nic| defaults.fill_nic(nic)).collect();
    filled.osparams = cluster.settings.os.effective_parameters(&instance.os, &instance.osparams);
    // The cluster may have a public default for a private parameter.
    filled.osparams.retain(|name, _| !instance.osparams_private.contains(name));
    for (name, text) in instance.beparams.apply_to(&cluster.beparams).rows() {
        filled.beparams.set(name, &text).map_err(|error| guest::param_fault(&error))?;
    }
    let mut description = describe(state, &filled)?;
    let hvparams = cluster.hvparams_of(instance);
    let specs = instance.hypervisor().specs().iter();
    for spec in specs.filter(|spec| !CLUSTER_ONLY_PARAMS.contains(&spec.name)) {
        let Some(value) = hvparams.get(spec.name) else { continue };
        if value == spec.default && instance.hvparams.get(spec.name).is_none() {
            description.default_hvparams.insert(spec.name.to_owned(), value.to_value());
        } else {
            description.hvparams.insert(spec.name.to_owned(), value.to_value());
        }
    }
    Ok(description)
}

fn describe_disk(disk: &Disk, devices: &Devices) -> DiskDescription {
    let request = DiskRequest { ext_params: disk.location.provider_options(), ..disk.to_request() };
    let device = devices.disks.get(&disk.stable_id()).cloned();
    DiskDescription {
        request,
        dump: disk.uuid.to_string(),
        stable_id: Some(disk.stable_id()),
        device,
    }
}

fn describe_nic(state: &ClusterState, nic: &Nic, devices: &Devices) -> NicDescription {
    let network = nic.network.and_then(|network| state.networks.get(&network));
    let request = nic.to_request(network.map(|network| network.name.clone()));
    NicDescription { request, device: devices.nics.get(&nic.uuid).copied() }
}
