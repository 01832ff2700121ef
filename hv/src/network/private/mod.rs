//! Private networks: what a node sets up for them, and the backend that connects their NICs.
//!
//! Each network has a bridge, a VXLAN interface and a dnsmasq on every node. All of it outlives the
//! daemon. `docs/design/networks.md` explains how packets travel.

mod diagnosis;
mod dnsmasq;
mod forwarding;
mod host_firewall;
mod interfaces;
mod provider;
mod rules;
mod survey;
mod tools;
mod topology;

use futures_util::future::BoxFuture;
use gantry_host::CommandRunner;
use gantry_model::config::Nic;

pub use self::diagnosis::diagnose;
pub use self::provider::Provider;
pub use self::survey::{list_host_addresses, list_own_addresses, resolve_host, survey};
pub use self::tools::check_support;
pub use self::topology::{Peer, TOPOLOGY_FILE, Topology};
use super::links::check_mtu;
use super::{NetworkBackend, Port, bridged};
use crate::error::HvError;

pub(super) struct Private;

impl NetworkBackend for Private {
    fn check<'a>(
        &'a self,
        _runner: &'a dyn CommandRunner,
        _nic_idx: usize,
        nic: &'a Nic,
    ) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(async move {
            let bridge = super::links::link_name(nic);
            if !interfaces::exists(bridge) {
                let reason = format!("bridge {bridge} does not exist; `gantry doctor` says why");
                return Err(HvError::PrivateNetwork { reason });
            }
            check_mtu(nic, false).await
        })
    }

    fn attach<'a>(&'a self, port: Port<'a>) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(async move {
            // The node would otherwise have an address on the port, outside the network's rules.
            interfaces::disable_ipv6(&port.link.name).await?;
            bridged::connect(port.netlink, port.link, port.nic).await
        })
    }
}
