//! A client for Gantry's or Ganeti's confd.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use ring::hmac;
use serde_json::{Value, json};
use tokio::net::UdpSocket;
use tokio::time::timeout;

use super::confd::{DATAGRAM_BYTES_MAX, sign_message, verify_message};

/// How many times a query is sent, because datagrams can get lost. The total time equals Ganeti's
/// timeout.
const ATTEMPTS_MAX: u32 = 5;
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends a confd query of type `kind` to `address` (`HOST:PORT`). If confd rejects the query, the
/// inner error is its answer.
///
/// # Errors
/// `TimedOut` if no reply signed with `key` arrives, or the error of the name lookup or socket.
pub async fn query_confd(
    address: &str,
    key: &[u8],
    kind: u8,
    query: Value,
) -> io::Result<Result<Value, Value>> {
    let resolved = tokio::net::lookup_host(address).await?.min_by_key(|address| address.is_ipv6());
    let address = resolved.ok_or(io::ErrorKind::AddrNotAvailable)?;
    let unspecified: IpAddr =
        if address.is_ipv6() { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
    // The socket is not connected, because a node may reply from another of its addresses.
    let socket = UdpSocket::bind((unspecified, 0)).await?;
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, key);
    let id = crate::random_secret();
    let request = json!({ "protocol": 1, "type": kind, "query": query, "rsalt": id });
    let request = sign_message(&key, &crate::now().seconds().to_string(), &request);
    for _ in 0..ATTEMPTS_MAX {
        socket.send_to(&request, address).await?;
        if let Ok(reply) = timeout(ATTEMPT_TIMEOUT, receive_reply(&socket, &key, &id)).await {
            let mut reply = reply?;
            let answer = reply["answer"].take();
            return Ok(if reply["status"] == 0 { Ok(answer) } else { Err(answer) });
        }
    }
    Err(io::ErrorKind::TimedOut.into())
}

async fn receive_reply(socket: &UdpSocket, key: &hmac::Key, id: &str) -> io::Result<Value> {
    let mut datagram = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        let (length, _) = socket.recv_from(&mut datagram).await?;
        if let Some((_, text)) =
            verify_message(key, &datagram[..length]).filter(|message| message.0 == id)
        {
            return Ok(Value::Object(serde_json::from_str(&text)?));
        }
    }
}
