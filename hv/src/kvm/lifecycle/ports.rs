//! Forwards ports of the loopback interface to guests with user-mode networking.

use std::net::{Ipv4Addr, SocketAddr};

use futures_util::future::BoxFuture;
use gantry_model::config::GuestSpec;
use gantry_model::ids::InstanceUuid;

use super::watch::AttachedGuest;
use crate::contract::capabilities::GuestPorts;
use crate::error::HvError;
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::qmp::machine::HumanMonitorCommand;

impl GuestPorts for KvmHypervisor {
    fn running_spec(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<GuestSpec, HvError>> {
        Box::pin(
            self.with_guest(instance, async |guest: &AttachedGuest| {
                Ok(guest.record().spec.clone())
            }),
        )
    }

    fn forward(
        &self,
        instance: InstanceUuid,
        port: u16,
    ) -> BoxFuture<'_, Result<Option<SocketAddr>, HvError>> {
        Box::pin(
            self.with_guest(instance, async move |guest: &AttachedGuest| {
                forward(guest, port).await
            }),
        )
    }
}

async fn forward(guest: &AttachedGuest, port: u16) -> Result<Option<SocketAddr>, HvError> {
    let list = || guest.execute(HumanMonitorCommand { command_line: "info usernet" });
    let mut listing = list().await?;
    // Each NIC with user-mode networking has a heading such as `Hub -1 (net-nic-1a2b):`.
    let Some((netdev, _)) = listing.split_once('(').and_then(|(_, rest)| rest.split_once(')'))
    else {
        return Ok(None);
    };
    let mut answer = String::new();
    if find_forward(&listing, port).is_none() {
        let command_line = &format!("hostfwd_add {netdev} tcp:127.0.0.1:0-:{port}");
        answer = guest.execute(HumanMonitorCommand { command_line }).await?;
        listing = list().await?;
    }
    match find_forward(&listing, port) {
        Some(local) => Ok(Some((Ipv4Addr::LOCALHOST, local).into())),
        None => Err(HvError::Unexpected {
            reason: format!("QEMU does not forward port {port}: {}", answer.trim()),
        }),
    }
}

/// Finds the local port that leads to `guest_port`, in the answer to `info usernet`.
fn find_forward(listing: &str, guest_port: u16) -> Option<u16> {
    listing.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["TCP[HOST_FORWARD]", _, "127.0.0.1", local, _, target, ..]
            if target.parse() == Ok(guest_port) =>
        {
            local.parse().ok()
        }
        _ => None,
    })
}
