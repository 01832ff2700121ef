//! Connects to guests with user-mode networking, through a port of the loopback interface.

use std::net::Ipv4Addr;

use futures_util::future::BoxFuture;
use gantry_model::config::GuestSpec;
use gantry_model::ids::InstanceUuid;
use tokio::net::TcpStream;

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

    fn connect(
        &self,
        instance: InstanceUuid,
        port: u16,
    ) -> BoxFuture<'_, Result<Option<TcpStream>, HvError>> {
        Box::pin(
            self.with_guest(instance, async move |guest: &AttachedGuest| {
                connect(guest, port).await
            }),
        )
    }
}

/// The port is only open for this connection, because every user of the node could use it.
async fn connect(guest: &AttachedGuest, port: u16) -> Result<Option<TcpStream>, HvError> {
    let list = || guest.execute(HumanMonitorCommand { command_line: "info usernet" });
    let mut listing = list().await?;
    // Each NIC with user-mode networking has a heading such as `Hub -1 (net-nic-1a2b):`.
    let Some((netdev, _)) = listing.split_once('(').and_then(|(_, rest)| rest.split_once(')'))
    else {
        return Ok(None);
    };
    let netdev = netdev.to_owned();
    let mut answer = String::new();
    if find_forward(&listing, port).is_none() {
        let command_line = &format!("hostfwd_add {netdev} tcp:127.0.0.1:0-:{port}");
        answer = guest.execute(HumanMonitorCommand { command_line }).await?;
        listing = list().await?;
    }
    let unexpected = |reason| HvError::Unexpected { reason };
    let local = find_forward(&listing, port).ok_or_else(|| {
        unexpected(format!("QEMU does not forward port {port}: {}", answer.trim()))
    })?;
    let connected = TcpStream::connect((Ipv4Addr::LOCALHOST, local)).await;
    // When QEMU has answered, its main loop has also accepted the connection.
    list().await?;
    // QEMU compares the port that the socket has got, not the one that was asked for.
    let command_line = &format!("hostfwd_remove {netdev} tcp:127.0.0.1:{local}");
    guest.execute(HumanMonitorCommand { command_line }).await?;
    connected.map(Some).map_err(|error| unexpected(format!("QEMU's port {local} failed: {error}")))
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
