//! Connects NICs to a Linux bridge.

use std::io;

use futures_util::future::BoxFuture;
use gantry_host::CommandRunner;
use gantry_host::net::netlink::{Link, LinkKind, Netlink};
use gantry_model::config::{Nic, Vlans};

use super::links::{check_mtu, link_name, netlink_error, parse_vlans, reject_vlans, require_link};
use super::{NetworkBackend, Port};
use crate::error::{HvError, invalid};

pub(super) struct Bridged;

impl NetworkBackend for Bridged {
    fn check<'a>(
        &'a self,
        _runner: &'a dyn CommandRunner,
        nic_idx: usize,
        nic: &'a Nic,
    ) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(async move {
            check_bridge(nic_idx, nic).await?;
            // The port gets the MTU of its bridge, because a lower one would lower the bridge's.
            check_mtu(nic, false).await
        })
    }

    fn attach<'a>(&'a self, port: Port<'a>) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(connect(port.netlink, port.link, port.nic))
    }
}

/// Returns the ports of a bridge that do not lead to a guest or a container.
fn uplinks<'a>(links: &'a [Link], bridge: &'a Link) -> impl Iterator<Item = &'a Link> {
    let leads_to_guest = |port: &Link| match port.kind {
        LinkKind::Tap => true,
        // LXC and Docker add at least six random characters.
        LinkKind::Veth => port.name.strip_prefix("veth").is_some_and(|rest| rest.len() >= 6),
        _ => port.name.starts_with("vif"),
    };
    links.iter().filter(move |port| port.controller == Some(bridge.index) && !leads_to_guest(port))
}

async fn check_bridge(nic_idx: usize, nic: &Nic) -> Result<(), HvError> {
    let name = link_name(nic);
    let to_error = netlink_error("inspect", name);
    let netlink = Netlink::open().map_err(&to_error)?;
    let link = netlink.find_link(name).await.map_err(&to_error)?;
    let Some(bridge @ Link { kind: LinkKind::Bridge { filters_vlans }, .. }) = link else {
        let accepted = format!(
            "a bridge of this node, for interface {nic_idx}. Create the bridge, or choose \
             another link"
        );
        return Err(invalid("link", name, &accepted));
    };
    let vlans = parse_vlans(nic)?;
    if vlans.is_empty() {
        return Ok(());
    }
    if !filters_vlans {
        return reject_vlans(
            nic,
            &format!(
                "bridge {name} would not keep VLANs apart; `ip link set {name} type bridge \
                 vlan_filtering 1` makes it do so"
            ),
        );
    }
    let links = netlink.list_links().await.map_err(&to_error)?;
    let takes_frames = |link: &&Link| {
        vlans.all().any(|id| link.kind == LinkKind::Vlan(id))
            && uplinks(&links, &bridge).any(|uplink| link.parent == Some(uplink.index))
    };
    let Some(other) = links.iter().find(takes_frames) else { return Ok(()) };
    let accepted = format!(
        "another one, because interface {} takes its frames before bridge {name} gets them",
        other.name
    );
    Err(invalid("vlan", nic.nicparams.vlan.as_deref().unwrap_or_default(), &accepted))
}

/// Adds a port to the NIC's bridge. It is brought up last, so that no frame enters the wrong VLAN.
pub(super) async fn connect(netlink: &Netlink, port: &Link, nic: &Nic) -> Result<(), HvError> {
    let bridge = require_link(netlink, link_name(nic)).await?;
    // Set the MTU first, because a bridge adopts the lowest MTU of its ports.
    netlink.set_mtu(port, bridge.mtu).await.map_err(netlink_error("set the MTU of", &port.name))?;
    netlink
        .add_to_bridge(port, &bridge)
        .await
        .map_err(netlink_error("put on its bridge", &port.name))?;
    // A bridge reads spanning tree frames before the firewall sees them.
    if nic.firewall.checks_source() {
        netlink
            .enable_bpdu_guard(port)
            .await
            .map_err(netlink_error("set BPDU guard on", &port.name))?;
    }
    let vlans = parse_vlans(nic)?;
    if !vlans.is_empty() {
        set_vlans(netlink, port, &vlans)
            .await
            .map_err(netlink_error("set the VLANs of", &port.name))?;
        tag_uplinks(nic).await?;
    }
    netlink.set_up(port).await.map_err(netlink_error("switch on", &port.name))
}

async fn set_vlans(netlink: &Netlink, port: &Link, vlans: &Vlans) -> io::Result<()> {
    // Remove the bridge's default VLAN, whose tag would let the guest reach the node's own network.
    for id in netlink.list_bridge_vlans().await?.remove(&port.index).unwrap_or_default() {
        netlink.remove_vlan(port, id).await?;
    }
    for id in &vlans.tagged {
        netlink.add_tagged_vlan(port, *id).await?;
    }
    match vlans.untagged {
        Some(id) => netlink.add_untagged_vlan(port, id).await,
        None => Ok(()),
    }
}

/// Adds the VLANs of a NIC to the bridge's uplinks. A VLAN that an uplink already has is left
/// unchanged, because it may be the untagged one there.
pub(crate) async fn tag_uplinks(nic: &Nic) -> Result<(), HvError> {
    let vlans = parse_vlans(nic)?;
    if vlans.is_empty() {
        return Ok(());
    }
    let to_error = netlink_error("add VLANs to the uplinks of", link_name(nic));
    let netlink = Netlink::open().map_err(&to_error)?;
    let bridge = require_link(&netlink, link_name(nic)).await?;
    let links = netlink.list_links().await.map_err(&to_error)?;
    let mut vlans_by_port = netlink.list_bridge_vlans().await.map_err(&to_error)?;
    for uplink in uplinks(&links, &bridge).collect::<Vec<_>>() {
        let uplink_vlans = vlans_by_port.remove(&uplink.index).unwrap_or_default();
        for id in vlans.all().filter(|id| !uplink_vlans.contains(id)).collect::<Vec<_>>() {
            netlink.add_tagged_vlan(uplink, id).await.map_err(&to_error)?;
        }
    }
    Ok(())
}
