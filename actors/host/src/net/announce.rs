//! Announces a new address with a gratuitous ARP request (IPv4) or an unsolicited neighbour
//! advertisement (IPv6).
//!
//! Otherwise, neighbours could keep the previous owner in their caches for minutes.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsRawFd as _;

use nix::ifaddrs::getifaddrs;
use nix::sys::socket::{
    AddressFamily, LinkAddr, MsgFlags, SockFlag, SockType, SockaddrLike as _, sendto, socket,
};

type Mac = [u8; 6];

/// The Ethernet broadcast address, used for ARP.
const BROADCAST: Mac = [0xff; 6];
/// The Ethernet and IPv6 multicast addresses of all nodes on the link.
const ALL_NODES_MAC: Mac = [0x33, 0x33, 0, 0, 0, 1];
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

const TYPE_ARP: u16 = 0x0806;
const TYPE_IPV6: u16 = 0x86dd;
const NEXT_ICMPV6: u8 = 58;

/// Sends the announcement through an interface.
///
/// # Errors
/// `NotFound` if the interface does not exist or has no hardware address, or the OS error.
pub(crate) fn announce(interface: &str, ip: IpAddr) -> io::Result<()> {
    let link = look_up_link_address(interface)?;
    let mac = link.addr().unwrap_or_default();
    let frame = match ip {
        IpAddr::V4(ip) => gratuitous_arp(mac, ip),
        IpAddr::V6(ip) => neighbour_advertisement(mac, ip),
    };
    // With protocol 0, the socket receives nothing.
    let raw = socket(AddressFamily::Packet, SockType::Raw, SockFlag::SOCK_CLOEXEC, None)?;
    sendto(raw.as_raw_fd(), &frame, &link, MsgFlags::empty())?;
    Ok(())
}

/// The index and hardware address of an interface.
fn look_up_link_address(interface: &str) -> io::Result<LinkAddr> {
    let not_found = || io::Error::new(io::ErrorKind::NotFound, format!("no interface {interface}"));
    getifaddrs()?
        .filter(|entry| entry.interface_name == interface)
        .filter_map(|entry| entry.address)
        .find(|address| address.family() == Some(AddressFamily::Packet))
        .and_then(|address| address.as_link_addr().copied())
        .ok_or_else(not_found)
}

fn frame(to: Mac, from: Mac, kind: u16) -> Vec<u8> {
    [&to[..], &from, &kind.to_be_bytes()].concat()
}

/// An ARP request whose sender and target are both our own address (RFC 5944, 4.6).
fn gratuitous_arp(mac: Mac, ip: Ipv4Addr) -> Vec<u8> {
    let mut out = frame(BROADCAST, mac, TYPE_ARP);
    // The ARP header: Ethernet and IPv4, the lengths of their addresses, and the opcode "request".
    out.extend([0, 1, 8, 0, 6, 4, 0, 1]);
    out.extend(mac);
    out.extend(ip.octets());
    out.extend([0; 6]);
    out.extend(ip.octets());
    out
}

/// An unsolicited neighbour advertisement for our own address (RFC 4861, 4.4 and 7.2.6).
fn neighbour_advertisement(mac: Mac, ip: Ipv6Addr) -> Vec<u8> {
    // ICMPv6 type 136, with the Override flag set.
    let mut body = vec![136, 0, 0, 0, 0x20, 0, 0, 0];
    body.extend(ip.octets());
    // The Target Link-Layer Address option, 8 bytes long.
    body.extend([2, 1]);
    body.extend(mac);
    let length = u16::try_from(body.len()).expect("32 bytes");
    let pseudo =
        [&ip.octets()[..], &ALL_NODES.octets(), &[0, 0], &length.to_be_bytes(), &[0, 0, 0, 58]];
    let sum = checksum(&[&pseudo.concat()[..], &body].concat());
    body[2..4].copy_from_slice(&sum.to_be_bytes());

    let mut out = frame(ALL_NODES_MAC, mac, TYPE_IPV6);
    out.extend([0x60, 0, 0, 0]);
    out.extend(length.to_be_bytes());
    // A hop limit of 255 proves that no router has forwarded the packet.
    out.extend([NEXT_ICMPV6, 255]);
    out.extend(ip.octets());
    out.extend(ALL_NODES.octets());
    out.extend(body);
    out
}

/// The Internet checksum (RFC 1071) of an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    let words = bytes.as_chunks().0.iter().map(|pair| u32::from(u16::from_be_bytes(*pair)));
    let mut sum: u32 = words.sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !u16::try_from(sum).expect("folded")
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAC: Mac = [0x02, 0, 0, 0, 0, 0x2a];

    #[test]
    fn gratuitous_arp_targets_the_senders_address() {
        let frame = gratuitous_arp(MAC, Ipv4Addr::new(192, 0, 2, 9));
        assert_eq!(frame.len(), 14 + 28);
        assert_eq!((&frame[..6], &frame[6..12]), (&BROADCAST[..], &MAC[..]));
        assert_eq!((&frame[28..32], &frame[38..]), (&[192, 0, 2, 9][..], &[192, 0, 2, 9][..]));
    }

    #[test]
    fn advertisement_has_a_valid_checksum() {
        let ip: Ipv6Addr = "2001:db8::9".parse().expect("an address");
        let frame = neighbour_advertisement(MAC, ip);
        assert_eq!(frame.len(), 14 + 40 + 32);
        let (header, body) = frame[14..].split_at(40);
        let pseudo = [&header[8..40], &[0, 0, 0, 32, 0, 0, 0, 58][..], body].concat();
        assert_eq!(checksum(&pseudo), 0, "a valid packet sums to zero");
        assert_eq!(&body[8..24], &ip.octets());
        assert_eq!(&body[26..], &MAC);
    }
}
