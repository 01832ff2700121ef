//! The NIC through which a guest reaches the metadata service (instance communication).

use gantry_engine::state::ClusterState;
use gantry_model::config::metadata::NIC_PREFIX;
use gantry_model::config::{Instance, OrNone};
use gantry_model::errors::Fault;
use gantry_model::ids::NetworkUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{DeviceAction, DeviceChange, DeviceRef, IpChoice, NicRequest};
use gantry_model::params::HypervisorKind;

use crate::steps::guest;
use crate::{wrong_input, wrong_state};

/// Builds the request for a new communication NIC of the instance `name`.
///
/// # Errors
/// `WrongState` if the cluster has no communication network.
pub(crate) fn nic_request(state: &ClusterState, name: &InstanceName) -> Result<NicRequest, Fault> {
    let Some(network) = guest::cluster(state)?.settings.communication_network.clone() else {
        return Err(wrong_state(
            "the cluster has no network for communication; `gnt-cluster modify \
             --instance-communication-network NAME` creates one",
        ));
    };
    let name = Some(format!("{NIC_PREFIX}{name}"));
    let network = Some(OrNone(Some(network)));
    Ok(NicRequest { name, network, ip: Some(IpChoice::Pool), ..NicRequest::default() })
}

/// Returns the lock of the communication network, if `is_needed` and the network exists.
pub(crate) fn lock(state: &ClusterState, is_needed: bool) -> Option<(LockName, LockMode)> {
    let network = find_network(state).filter(|_| is_needed)?;
    Some((LockName::network(network), LockMode::Exclusive))
}

/// Returns the communication network, if the cluster has one.
pub(crate) fn find_network(state: &ClusterState) -> Option<NetworkUuid> {
    let name = state.cluster.as_ref()?.settings.communication_network.as_ref()?;
    state.find_network(name).ok().map(|network| network.uuid)
}

pub(crate) fn check_hypervisor(kind: HypervisorKind) -> Result<(), Fault> {
    match kind {
        HypervisorKind::Kvm | HypervisorKind::Fake => Ok(()),
        _ => Err(wrong_input(format!("instance_communication needs hypervisor kvm, not {kind}"))),
    }
}

/// Returns the change that adds or removes the instance's communication NIC, or `None` if the
/// instance is already in the requested state.
pub(crate) fn nic_change(
    state: &ClusterState,
    instance: &Instance,
    enable: bool,
) -> Result<Option<DeviceChange<NicRequest>>, Fault> {
    let (action, device, values) = match instance.nics.iter().find(|nic| nic.is_for_communication())
    {
        None if enable => {
            check_hypervisor(instance.hypervisor())?;
            (DeviceAction::Add, DeviceRef::Index(-1), nic_request(state, &instance.name)?)
        }
        Some(nic) if !enable => {
            (DeviceAction::Remove, DeviceRef::Name(nic.uuid.to_string()), NicRequest::default())
        }
        _ => return Ok(None),
    };
    Ok(Some(DeviceChange { action, device, values }))
}
