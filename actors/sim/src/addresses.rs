//! The simulated master IP: which machines have it configured, independently of their daemons.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_model::config::MasterIp;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_node::MasterAddress;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The master IP on all machines. The address expires unless it is renewed in time, even on a
/// machine whose daemon has died.
#[derive(Clone, Default)]
pub struct Addresses(Arc<Mutex<AddressState>>);

#[derive(Default)]
struct AddressState {
    up: BTreeMap<NodeUuid, (MasterIp, Instant)>,
    /// The name of an interface that no machine has.
    missing_interface: Option<String>,
}

impl Addresses {
    fn with_state<T>(&self, f: impl FnOnce(&mut AddressState) -> T) -> T {
        f(&mut self.0.lock())
    }

    /// Returns the machines that currently have the address.
    pub fn configured_addresses(&self) -> BTreeMap<NodeUuid, MasterIp> {
        let now = Instant::now();
        self.with_state(|state| {
            let unexpired = state.up.iter().filter(|(_, (_, expires_at))| *expires_at > now);
            unexpired.map(|(node, (address, _))| (*node, address.clone())).collect()
        })
    }

    /// Makes the interface `name` missing on all machines.
    pub fn lose_interface(&self, name: &str) {
        self.with_state(|state| state.missing_interface = Some(name.to_owned()));
    }

    /// Returns the view of one machine.
    pub(super) fn for_machine(&self, node: NodeUuid) -> MachineAddresses {
        MachineAddresses { node, addresses: self.clone() }
    }
}

pub(super) struct MachineAddresses {
    node: NodeUuid,
    addresses: Addresses,
}

impl MachineAddresses {
    fn assign(
        &self,
        address: &MasterIp,
        lifetime: Duration,
    ) -> BoxFuture<'static, Result<(), Fault>> {
        let result = self.addresses.with_state(|state| {
            if address.netdev.is_some() && address.netdev == state.missing_interface {
                return Err(Fault::new(FaultCode::EnvironmentError, "no such interface"));
            }
            state.up.insert(self.node, (address.clone(), Instant::now() + lifetime));
            Ok(())
        });
        Box::pin(std::future::ready(result))
    }
}

impl MasterAddress for MachineAddresses {
    fn acquire<'a>(
        &'a self,
        address: &'a MasterIp,
        lifetime: Duration,
    ) -> BoxFuture<'a, Result<(), Fault>> {
        self.assign(address, lifetime)
    }

    fn renew<'a>(
        &'a self,
        address: &'a MasterIp,
        lifetime: Duration,
        _announce: bool,
    ) -> BoxFuture<'a, Result<(), Fault>> {
        self.assign(address, lifetime)
    }

    fn release<'a>(&'a self, _address: &'a MasterIp) -> BoxFuture<'a, Result<(), Fault>> {
        self.addresses.with_state(|state| state.up.remove(&self.node));
        Box::pin(std::future::ready(Ok(())))
    }
}
