//! Interfaces, bridge VLANs, routes and rules of the node, over rtnetlink.
//!
//! Each function fails with the kernel's error.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::TryStreamExt;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::link::{
    AfSpecBridge, BridgeVlanInfoFlags, InfoBridge, InfoData, InfoKind, InfoVlan, LinkAttribute,
    LinkExtMask, LinkInfo, LinkMessage,
};
use rtnetlink::packet_route::neighbour::NeighbourFlags;
use rtnetlink::packet_route::route::RouteScope;
use rtnetlink::packet_route::rule::{RuleAttribute, RuleMessage};
use rtnetlink::{
    Handle, LinkBridgePort, LinkBridgeVlan, LinkGetRequest, LinkUnspec, NeighbourMessageBuilder,
    RouteMessageBuilder, RuleMessageBuilder,
};
use tokio::task::JoinHandle;

/// The routing table that applies if no rule names another one.
pub const MAIN_TABLE: u32 = 254;

/// Where iproute2 keeps the names of routing tables.
const TABLE_DIRECTORIES: [&str; 3] = ["/etc/iproute2", "/usr/share/iproute2", "/usr/lib/iproute2"];

/// The timeout for a netlink request. The kernel responds at once, unless another process holds the
/// global RTNL lock.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A network interface.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Link {
    /// The kernel's interface index.
    pub index: u32,
    /// The interface name, such as `br0`.
    pub name: String,
    /// The MTU in bytes.
    pub mtu: u32,
    /// The type of the interface.
    pub kind: LinkKind,
    /// The index of the bridge or bond that it is a port of.
    pub controller: Option<u32>,
    /// The index of the interface under a VLAN interface.
    pub parent: Option<u32>,
}

/// The kinds of interface that are treated differently.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LinkKind {
    /// A Linux bridge.
    Bridge {
        /// Whether VLAN filtering is on. Without it, the VLANs of the ports have no effect.
        filters_vlans: bool,
    },
    /// A VLAN interface, which receives all frames with this tag from its parent.
    Vlan(u16),
    /// A tap or a tun.
    Tap,
    /// One end of a veth pair.
    Veth,
    /// Any other interface, such as a physical NIC or a bond.
    #[default]
    Other,
}

impl From<LinkMessage> for Link {
    fn from(message: LinkMessage) -> Self {
        let mut link = Self { index: message.header.index, ..Self::default() };
        for attribute in message.attributes {
            match attribute {
                LinkAttribute::IfName(name) => link.name = name,
                LinkAttribute::Mtu(mtu) => link.mtu = mtu,
                LinkAttribute::Controller(index) => link.controller = Some(index),
                LinkAttribute::Link(index) => link.parent = Some(index),
                LinkAttribute::LinkInfo(infos) => {
                    link.kind = infos.iter().find_map(kind_of).unwrap_or_default();
                }
                _ => {}
            }
        }
        link
    }
}

fn kind_of(info: &LinkInfo) -> Option<LinkKind> {
    match info {
        LinkInfo::Kind(InfoKind::Tun) => Some(LinkKind::Tap),
        LinkInfo::Kind(InfoKind::Veth) => Some(LinkKind::Veth),
        LinkInfo::Data(InfoData::Bridge(settings)) => Some(LinkKind::Bridge {
            filters_vlans: settings.contains(&InfoBridge::VlanFiltering(true)),
        }),
        LinkInfo::Data(InfoData::Vlan(settings)) => {
            settings.iter().find_map(|setting| match setting {
                InfoVlan::Id(id) => Some(LinkKind::Vlan(*id)),
                _ => None,
            })
        }
        _ => None,
    }
}

fn family_of(address: IpAddr) -> AddressFamily {
    if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 }
}

async fn execute<T>(request: impl Future<Output = Result<T, rtnetlink::Error>>) -> io::Result<T> {
    tokio::time::timeout(TIMEOUT, request).await?.map_err(|error| match error {
        rtnetlink::Error::NetlinkError(message) => message.to_io(),
        other => io::Error::other(other),
    })
}

/// Repeats a dump that the kernel has marked as inconsistent, because an interface came or went
/// meanwhile. Such a dump can lack interfaces that did not change.
async fn dump_links(request: impl Fn() -> LinkGetRequest) -> io::Result<Vec<LinkMessage>> {
    execute(async {
        loop {
            match request().execute().try_collect().await {
                Err(rtnetlink::Error::IncompleteDump) => {}
                outcome => return outcome,
            }
        }
    })
    .await
}

/// An rtnetlink socket in the network namespace of the thread that opened it.
pub struct Netlink {
    handle: Handle,
    connection: JoinHandle<()>,
}

impl Drop for Netlink {
    fn drop(&mut self) {
        self.connection.abort();
    }
}

impl Netlink {
    /// Opens a socket. Requires a tokio runtime with I/O enabled.
    pub fn open() -> io::Result<Self> {
        let (connection, handle, _) = rtnetlink::new_connection()?;
        let connection = gantry_tasks::spawn_once(async {
            // The requests that were waiting fail too, and their callers report that.
            let _reported = connection.await;
        });
        Ok(Self { handle, connection })
    }

    /// All interfaces.
    pub async fn list_links(&self) -> io::Result<Vec<Link>> {
        let messages = dump_links(|| self.handle.link().dump()).await?;
        Ok(messages.into_iter().map(Link::from).collect())
    }

    /// Looks up an interface by name; `None` if it does not exist.
    pub async fn find_link(&self, name: &str) -> io::Result<Option<Link>> {
        let replies = self.handle.link().dump().match_name(name).execute();
        match execute(replies.map_ok(Link::from).try_collect::<Vec<_>>()).await {
            Err(error) if error.raw_os_error() == Some(nix::libc::ENODEV) => Ok(None),
            links => Ok(links?.pop()),
        }
    }

    async fn change_link(&self, change: LinkMessage) -> io::Result<()> {
        execute(self.handle.link().set(change).execute()).await
    }

    /// Sets the MAC address of an interface.
    pub async fn set_address(&self, link: &Link, address: [u8; 6]) -> io::Result<()> {
        self.change_link(LinkUnspec::new_with_ifindex(link.index).address(address.to_vec()).build())
            .await
    }

    /// Sets the MTU of an interface, in bytes.
    pub async fn set_mtu(&self, link: &Link, mtu: u32) -> io::Result<()> {
        self.change_link(LinkUnspec::new_with_ifindex(link.index).mtu(mtu).build()).await
    }

    /// Brings an interface up.
    pub async fn set_up(&self, link: &Link) -> io::Result<()> {
        self.change_link(LinkUnspec::new_with_ifindex(link.index).up().build()).await
    }

    /// Makes an interface a port of a bridge, in the bridge's default VLAN.
    pub async fn add_to_bridge(&self, link: &Link, bridge: &Link) -> io::Result<()> {
        self.change_link(LinkUnspec::new_with_ifindex(link.index).controller(bridge.index).build())
            .await
    }

    /// Makes a bridge that runs STP disable this port when it sends a spanning tree frame.
    pub async fn enable_bpdu_guard(&self, port: &Link) -> io::Result<()> {
        let change = LinkBridgePort::new(port.index).guard(true).build();
        execute(self.handle.link().set_port(change).execute()).await
    }

    /// Deletes an interface, with its routes and VLANs but not its rules.
    pub async fn delete(&self, link: &Link) -> io::Result<()> {
        execute(self.handle.link().del_ifindex(link.index).execute()).await
    }

    /// The VLANs of all ports of all bridges, by the index of the port.
    pub async fn list_bridge_vlans(&self) -> io::Result<BTreeMap<u32, BTreeSet<u16>>> {
        let request = || {
            self.handle.link().dump().set_filter_mask(AddressFamily::Bridge, LinkExtMask::BrVlan)
        };
        let mut vlans: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for port in dump_links(request).await? {
            for attribute in port.attributes {
                let LinkAttribute::AfSpecBridge(entries) = attribute else { continue };
                let ids = entries.into_iter().filter_map(|entry| match entry {
                    AfSpecBridge::VlanInfo(vlan) => Some(vlan.vid),
                    _ => None,
                });
                vlans.entry(port.header.index).or_default().extend(ids);
            }
        }
        Ok(vlans)
    }

    /// Lets a port of a bridge pass frames with this tag.
    pub async fn add_tagged_vlan(&self, port: &Link, id: u16) -> io::Result<()> {
        self.change_link(
            LinkBridgeVlan::new(port.index).vlan(id, BridgeVlanInfoFlags::empty()).build(),
        )
        .await
    }

    /// Puts the untagged frames of a port into this VLAN.
    pub async fn add_untagged_vlan(&self, port: &Link, id: u16) -> io::Result<()> {
        let flags = BridgeVlanInfoFlags::Pvid | BridgeVlanInfoFlags::Untagged;
        self.change_link(LinkBridgeVlan::new(port.index).vlan(id, flags).build()).await
    }

    /// Takes a port out of a VLAN.
    pub async fn remove_vlan(&self, port: &Link, id: u16) -> io::Result<()> {
        let message =
            LinkBridgeVlan::new(port.index).vlan(id, BridgeVlanInfoFlags::empty()).build();
        execute(self.handle.link().del(message).execute()).await
    }

    /// Routes one address to an interface that is up. This replaces any earlier route to it.
    pub async fn route_host(&self, address: IpAddr, link: &Link, table: u32) -> io::Result<()> {
        let prefix_length = if address.is_ipv4() { 32 } else { 128 };
        let route = RouteMessageBuilder::<IpAddr>::new_static()
            .destination_prefix(address, prefix_length)
            .output_interface(link.index)
            .scope(RouteScope::Link)
            .table_id(table);
        execute(self.handle.route().replace(route.build()).execute()).await
    }

    /// Answers neighbour solicitations for an address on an interface that has `proxy_ndp`.
    pub async fn proxy_neighbour(&self, address: IpAddr, link: &Link) -> io::Result<()> {
        let entry = NeighbourMessageBuilder::new()
            .ifindex(link.index)
            .destination(address)
            .flags(NeighbourFlags::Proxy);
        execute(self.handle.neighbour().replace(entry.build()).execute()).await
    }

    /// Adds a rule that looks up traffic from an interface in `table`, for the family of `address`.
    pub async fn add_rule(&self, interface: &str, address: IpAddr, table: u32) -> io::Result<()> {
        let mut rule =
            RuleMessageBuilder::<IpAddr>::new().input_interface(interface).table_id(table).build();
        rule.header.family = family_of(address);
        execute(self.handle.rule().add(rule).execute()).await
    }

    /// Removes all rules that [`Netlink::add_rule`] added for an interface, which may be gone.
    pub async fn remove_rules(&self, interface: &str, address: IpAddr) -> io::Result<()> {
        let mut rule = RuleMessage::default();
        rule.header.family = family_of(address);
        rule.attributes.push(RuleAttribute::IifName(interface.to_owned()));
        loop {
            match execute(self.handle.rule().del(rule.clone()).execute()).await {
                Err(error)
                    if matches!(
                        error.kind(),
                        io::ErrorKind::NotFound | io::ErrorKind::Unsupported
                    ) =>
                {
                    return Ok(());
                }
                removed => removed?,
            }
        }
    }
}

/// Resolves the name or number of a routing table as `ip route` does.
#[must_use]
pub fn resolve_routing_table(name: &str) -> Option<u32> {
    if name == "main" {
        return Some(MAIN_TABLE);
    }
    let in_file = |path| {
        let text = std::fs::read_to_string(path).ok()?;
        text.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
            [number, table, ..] if table == name => number.parse().ok(),
            _ => None,
        })
    };
    let mut files = TABLE_DIRECTORIES.into_iter().flat_map(|directory| {
        let drop_ins =
            std::fs::read_dir(format!("{directory}/rt_tables.d")).into_iter().flatten().flatten();
        drop_ins.map(|entry| entry.path()).chain([format!("{directory}/rt_tables").into()])
    });
    // Table 0 means "no table", and table 255 holds the node's own addresses.
    name.parse()
        .ok()
        .or_else(|| files.find_map(in_file))
        .filter(|number| ![0, 255].contains(number))
}
