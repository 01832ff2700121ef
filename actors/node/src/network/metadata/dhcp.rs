//! A DHCP server (RFC 2131) for a link with one client and one address. It offers no router and no
//! name server, so that the guest keeps those of its other interfaces.

use std::convert::Infallible;
use std::io;
use std::net::Ipv4Addr;

use gantry_model::config::metadata::SERVICE_ADDRESS;
use tokio::net::UdpSocket;

/// The length of the fixed header, and the magic cookie that precedes the options.
const HEADER_BYTES: usize = 236;
const COOKIE: [u8; 4] = [99, 130, 83, 99];

/// Replies are padded to this length, because some clients drop shorter ones.
const REPLY_BYTES_MIN: usize = 300;

const NETMASK: u8 = 1;
const REQUESTED_IP: u8 = 50;
const LEASE_TIME: u8 = 51;
const MESSAGE_TYPE: u8 = 53;
const SERVER_ID: u8 = 54;
const ROUTES: u8 = 121;
const END: u8 = 255;

const DISCOVER: u8 = 1;
const OFFER: u8 = 2;
const REQUEST: u8 = 3;
const ACK: u8 = 5;
const NAK: u8 = 6;

fn find_option(mut options: &[u8], wanted: u8) -> Option<&[u8]> {
    loop {
        options = match options {
            [0, rest @ ..] => rest,
            [code, length, rest @ ..] if *code != END => {
                let (value, rest) = rest.split_at_checked((*length).into())?;
                if *code == wanted {
                    return Some(value);
                }
                rest
            }
            _ => return None,
        };
    }
}

fn build_reply(request: &[u8], address: Ipv4Addr) -> Option<Vec<u8>> {
    let (header, rest) = request.split_at_checked(HEADER_BYTES)?;
    let options = rest.strip_prefix(&COOKIE).filter(|_| header[0] == 1)?;
    let client = address.octets();
    let server = SERVICE_ADDRESS.octets();
    let kind = match find_option(options, MESSAGE_TYPE)? {
        [DISCOVER] => OFFER,
        // A renewing client sends its address in the header (`ciaddr`).
        [REQUEST] if find_option(options, REQUESTED_IP).unwrap_or(&header[12..16]) == client => ACK,
        [REQUEST] => NAK,
        _ => return None,
    };
    // Keep the transaction ID, the flags and the client's hardware address.
    let mut reply = header[..44].to_vec();
    reply[0] = 2;
    reply[16..28].fill(0);
    reply.resize(HEADER_BYTES, 0);
    reply.extend(COOKIE);
    reply.extend([MESSAGE_TYPE, 1, kind, SERVER_ID, 4].into_iter().chain(server));
    if kind != NAK {
        reply[16..20].copy_from_slice(&client);
        let host_part = if address.is_link_local() { 0 } else { 255 };
        reply.extend([LEASE_TIME, 4, 255, 255, 255, 255, NETMASK, 4, 255, 255]);
        reply.extend([host_part, host_part, ROUTES, 9, 32].into_iter().chain(server).chain([0; 4]));
    }
    reply.push(END);
    reply.resize(REPLY_BYTES_MIN, 0);
    Some(reply)
}

pub(super) async fn serve(
    socket: std::net::UdpSocket,
    address: Ipv4Addr,
) -> io::Result<Infallible> {
    let socket = UdpSocket::from_std(socket)?;
    let mut request = [0; 1500];
    loop {
        let length = socket.recv(&mut request).await?;
        if let Some(reply) = build_reply(&request[..length], address) {
            // The client retries if the reply is lost.
            let _lost = socket.send_to(&reply, (Ipv4Addr::BROADCAST, 68)).await;
        }
        tokio::time::sleep(super::REQUEST_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: Ipv4Addr = Ipv4Addr::new(169, 254, 0, 7);

    fn request(options: &[u8]) -> Vec<u8> {
        [&[1][..], &[0; HEADER_BYTES - 1], &COOKIE, options].concat()
    }

    #[test]
    fn a_client_gets_its_own_address_and_no_other() {
        for (options, kind) in [
            (&[0, MESSAGE_TYPE, 1, DISCOVER][..], OFFER),
            (&[MESSAGE_TYPE, 1, REQUEST, REQUESTED_IP, 4, 169, 254, 0, 7], ACK),
            (&[MESSAGE_TYPE, 1, REQUEST, REQUESTED_IP, 4, 169, 254, 0, 8], NAK),
        ] {
            let reply = build_reply(&request(options), CLIENT).expect("it is answered");
            assert_eq!(find_option(&reply[HEADER_BYTES + 4..], MESSAGE_TYPE), Some(&[kind][..]));
            assert_eq!(reply[16..20] == CLIENT.octets(), kind != NAK);
        }
    }

    #[test]
    fn a_truncated_request_is_ignored() {
        let whole = request(&[REQUESTED_IP, 4, 169, 254, 0, 7, MESSAGE_TYPE, 1, REQUEST]);
        assert!((0..whole.len()).all(|length| build_reply(&whole[..length], CLIENT).is_none()));
    }
}
