//! The interface on which a guest reaches the metadata service (X210, P58).

use gantry_engine::state::ClusterState;
use gantry_model::config::metadata::NIC_PREFIX;
use gantry_model::config::{Instance, OrNone};
use gantry_model::errors::Fault;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{DeviceAction, DeviceChange, DeviceRef, IpChoice, NicRequest};
use gantry_model::params::HypervisorKind;

use crate::steps::guest;
use crate::{wrong_input, wrong_state};

/// A new one for this instance.
pub(crate) fn request(state: &ClusterState, name: &InstanceName) -> Result<NicRequest, Fault> {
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

/// The lock of its network, if the opcode says anything about it.
pub(crate) fn lock(state: &ClusterState, is_named: bool) -> Option<(LockName, LockMode)> {
    let name = state.cluster.as_ref()?.settings.communication_network.as_ref();
    let network = state.find_network(name.filter(|_| is_named)?).ok()?;
    Some((LockName::network(network.uuid), LockMode::Exclusive))
}

pub(crate) fn check_hypervisor(kind: HypervisorKind) -> Result<(), Fault> {
    match kind {
        HypervisorKind::Kvm | HypervisorKind::Fake => Ok(()),
        _ => Err(wrong_input(format!("instance_communication needs hypervisor kvm, not {kind}"))),
    }
}

/// What gives the instance one or takes it away, unless it is as wanted.
pub(crate) fn change(
    state: &ClusterState,
    instance: &Instance,
    is_wanted: bool,
) -> Result<Option<DeviceChange<NicRequest>>, Fault> {
    let (action, device, values) = match instance.nics.iter().find(|it| it.is_for_communication()) {
        None if is_wanted => {
            check_hypervisor(instance.hypervisor())?;
            (DeviceAction::Add, DeviceRef::Index(-1), request(state, &instance.name)?)
        }
        Some(nic) if !is_wanted => {
            (DeviceAction::Remove, DeviceRef::Name(nic.uuid.to_string()), NicRequest::default())
        }
        _ => return Ok(None),
    };
    Ok(Some(DeviceChange { action, device, values }))
}
