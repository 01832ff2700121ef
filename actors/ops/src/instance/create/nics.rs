//! The NICs and the display port of a new instance.

use std::collections::{BTreeMap, BTreeSet};

use gantry_engine::state::{ClusterState, NO_NETWORK};
use gantry_model::config::disks::{PORT_FIRST, PORT_LAST};
use gantry_model::config::{Address, NICS_MAX, Nic};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{NetworkUuid, NodeUuid};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::opcodes::NicRequest;
use gantry_model::params::{HvParams, HypervisorKind};
use gantry_model::rpc::facts::Facts;

use super::Creation;
use crate::firewall;
use crate::instance::checks::communication;
use crate::instance::checks::nics::{
    NicBuilder, all_addresses_lock, check_request, network_locks, with_nic_context,
};
use crate::steps::guest;
use crate::steps::links::find_free_ports;

/// Checks the NIC requests without looking at the cluster state.
pub(super) fn check_arguments(nics: &[NicRequest]) -> Result<(), Fault> {
    if nics.len() > NICS_MAX {
        let text = format!("{} interfaces, at most {NICS_MAX}", nics.len());
        return Err(Fault::new(FaultCode::WrongInput, text));
    }
    for (idx, nic) in nics.iter().enumerate() {
        check_request(nic).map_err(|fault| with_nic_context(idx, fault))?;
    }
    Ok(())
}

impl Creation {
    /// Whether it is not known before the locks are taken which addresses the NICs will have.
    fn has_unknown_nics(&self) -> bool {
        self.source.is_external() && !self.op.no_nics
    }

    /// Returns the locks for the firewall rules that the new instance may get.
    pub(super) fn firewall_locks(&self, state: &ClusterState) -> BTreeSet<(LockName, LockMode)> {
        let op = &self.op;
        let mut locks =
            firewall::locks::for_requests(state, op.nics.iter(), op.instance_communication);
        if self.source.is_external() {
            locks.extend(firewall::locks::for_unknown_nics(state));
        }
        locks
    }

    /// Returns the locks for the networks and addresses that the new instance may get.
    pub(super) fn network_locks(&self, state: &ClusterState) -> Vec<(LockName, LockMode)> {
        let mut locks: BTreeMap<_, _> = network_locks(state, self.op.nics.iter()).collect();
        if self.has_unknown_nics() {
            let names = state.networks.keys().map(|network| LockName::network(*network));
            locks.extend(
                names.chain([all_addresses_lock()]).map(|name| (name, LockMode::Exclusive)),
            );
        }
        locks
            .into_iter()
            .chain(communication::lock(state, self.op.instance_communication))
            .collect()
    }

    /// Returns the addresses outside of networks that the job must reserve, because it has no locks
    /// for them.
    pub(super) fn unmanaged_addresses(&self) -> Vec<(NetworkUuid, Address)> {
        let is_unmanaged =
            |nic: &&NicRequest| self.has_unknown_nics() && nic.requested_network().is_none();
        let addresses =
            self.op.nics.iter().filter(is_unmanaged).flat_map(NicRequest::requested_addresses);
        addresses.map(|ip| (NO_NETWORK, Address(ip))).collect()
    }
}

/// Builds the new instance's NICs, including the communication NIC if it is requested.
/// Warnings are appended to `log_lines`.
pub(super) fn new_nics(
    Creation { op, source, .. }: &Creation,
    hypervisor: HypervisorKind,
    node: NodeUuid,
    state: &ClusterState,
    facts: &Facts,
    log_lines: &mut Vec<String>,
) -> Result<Vec<Nic>, Fault> {
    let defaults = guest::defaults(state, node)?;
    let conflicts_check = op.conflicts_check;
    let builder = NicBuilder {
        state,
        facts,
        hypervisor,
        node,
        defaults,
        instance: None,
        conflicts_check,
        is_import: source.is_external(),
    };
    let mut nics = Vec::new();
    // An import may already have a communication NIC.
    let has_communication_nic = op.nics.iter().any(NicRequest::is_for_communication);
    let extra = if op.instance_communication && !has_communication_nic {
        Some(communication::nic_request(state, &op.instance_name)?)
    } else {
        None
    };
    if extra.is_some() && op.nics.len() >= NICS_MAX {
        let text = format!("at most {NICS_MAX} interfaces, including the one for communication");
        return Err(Fault::new(FaultCode::WrongInput, text));
    }
    for (idx, request) in op.nics.iter().chain(&extra).enumerate() {
        nics.push(
            builder
                .build(idx, request, None, &nics, log_lines)
                .map_err(|fault| with_nic_context(idx, fault))?,
        );
    }
    Ok(nics)
}

/// Returns a step that reserves the instance's IP addresses, if it has any, so that the networks
/// need not stay locked while the disks are created.
pub(super) fn reserve_addresses_step(plan: &super::Plan) -> Option<Step> {
    let outside = plan.unmanaged_addresses.iter().copied();
    let addresses: Vec<_> = plan.instance.addresses().chain(outside).collect();
    if addresses.is_empty() {
        return None;
    }
    let instance = plan.instance.uuid;
    let reserve = ConfigDelta::AddressesReserve { instance, addresses: addresses.clone() };
    let release = ConfigDelta::AddressesRelease { instance, addresses };
    Some(
        Step::new("reserve IP addresses", StepAction::change(reserve))
            .undone_by(StepAction::change(release)),
    )
}

/// Allocates the display port. As in Ganeti, every kvm and xen-hvm instance gets a permanent port,
/// even without a display.
///
/// # Errors
/// `InsufficientResources` if no port is free and the instance has a display.
pub(super) fn allocate_display_port(
    state: &ClusterState,
    hvparams: &HvParams,
    facts: &Facts,
) -> Result<Option<u16>, Fault> {
    let has_display = match hvparams {
        HvParams::Kvm(params) => params.has_display(),
        HvParams::XenHvm(params) => !params.vnc_bind_address.is_empty(),
        _ => return Ok(None),
    };
    match find_free_ports(state, facts).next() {
        None if has_display => {
            let text = format!(
                "no network port is free for a display: all from {PORT_FIRST} to {PORT_LAST} are \
                 taken by instances"
            );
            Err(Fault::new(FaultCode::InsufficientResources, text))
        }
        port => Ok(port),
    }
}

#[cfg(test)]
mod tests;
