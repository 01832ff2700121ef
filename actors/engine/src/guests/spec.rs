//! Builds the spec of a guest from the configuration.

use gantry_model::config::cloud_init::HOST_KEY_SEED;
use gantry_model::config::images::image_name_of;
use gantry_model::config::{Cluster, Defaults, GuestSpec, Instance, Nic};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{NodeUuid, RunEpoch};
use gantry_model::params::{HvParams, SecurityModel};
use gantry_model::units::MiB;

use super::cpu::common_cpu_level;
use super::os_parameters::{build_cloud_init, build_metadata};
use crate::state::ClusterState;

/// Builds the spec with which `node` would start the guest now.
///
/// # Errors
/// `WrongState` if there is no cluster, `WrongInput` if a parameter of cloud-init is invalid, and
/// `UnknownEntity` if a rule set does not exist.
pub fn build_spec(
    state: &ClusterState,
    instance: &Instance,
    node: NodeUuid,
    epoch: RunEpoch,
) -> Result<GuestSpec, Fault> {
    let no_cluster = || Fault::new(FaultCode::WrongState, "there is no cluster");
    let defaults = state.defaults_on(node).ok_or_else(no_cluster)?;
    let cluster = defaults.cluster;
    let nics = instance.nics.iter().map(|nic| spec_nic(state, defaults, nic));
    let networks = instance.nics.iter().filter_map(|nic| state.networks.get(&nic.network?));
    let beparams = instance.beparams.apply_to(&cluster.beparams);
    let hvparams = with_iso_uuids(cluster, cluster.hvparams_of(instance));
    let machine = instance.guest_machine(&hvparams);
    let cpu_level = if machine.board.follows_ganeti { 0 } else { common_cpu_level(state, node) };
    let from_pool =
        matches!(&hvparams, HvParams::Kvm(kvm) if kvm.security_model == SecurityModel::Pool);
    // An instance must stay changeable without its pool, so a missing one counts as empty.
    let pci_pools = defaults.pci_demand(instance).into_keys().map(|name| {
        let devices = cluster.pci_pools.get(&name).map(|pool| pool.devices_on(node).to_vec());
        (name, devices.unwrap_or_default())
    });
    Ok(GuestSpec {
        instance: instance.uuid,
        name: instance.name.clone(),
        uid_pool: if from_pool { cluster.settings.uid_pool.clone() } else { Vec::new() },
        hvparams,
        limits: instance.settings.limits,
        memory: MiB(u64::from(beparams.maxmem)),
        vcpus: beparams.vcpus,
        disks: instance.volumes(node),
        nics: nics.collect::<Result<_, _>>()?,
        networks: networks.map(|network| (network.uuid, network.script_variables())).collect(),
        pci_devices: instance.settings.pci_devices.clone(),
        pci_pools: pci_pools.collect(),
        machine,
        dimms: Vec::new(),
        balloon: None,
        cloud_init: build_cloud_init(cluster, instance)?,
        host_key_seed: instance.osparams_private.clone().keep_only(&[HOST_KEY_SEED]),
        metadata: build_metadata(state, cluster, instance),
        cpu_level,
        epoch,
        network_port: instance.network_port,
        tags: instance.tags.clone(),
    })
}

/// Returns a NIC as a node needs it: with all parameters, its firewall rules and its network's MTU.
///
/// # Errors
/// `UnknownEntity` if one of its rule sets does not exist.
pub fn spec_nic(state: &ClusterState, defaults: Defaults<'_>, nic: &Nic) -> Result<Nic, Fault> {
    let network = nic.network.and_then(|network| state.networks.get(&network));
    let mtu = network.and_then(|network| network.options.mtu);
    Ok(Nic { mtu, firewall: state.firewall_of(nic)?, ..defaults.fill_nic(nic) })
}

/// Appends its UUID to the name of each stored ISO. An unknown name stays as it is, so that the
/// instance can still be changed; no node starts a guest with it.
pub(super) fn with_iso_uuids(cluster: &Cluster, mut hvparams: HvParams) -> HvParams {
    if let HvParams::Kvm(params) = &mut hvparams {
        for value in params.cdroms_mut() {
            let name = image_name_of(value);
            let image = cluster.images.iter().find(|image| Some(image.name.as_str()) == name);
            if let Some(image) = image {
                *value = image.medium();
            }
        }
    }
    hvparams
}
