//! Finds the address of a client behind reverse proxies.

use std::net::{IpAddr, SocketAddr};

use hyper::HeaderMap;
use ipnet::IpNet;

/// The networks whose `X-Forwarded-For` header is trusted.
#[derive(Clone, Debug, Default)]
pub struct TrustedProxies(pub Vec<IpNet>);

impl TrustedProxies {
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&address.to_canonical()))
    }

    /// Reads the header from the right, where each proxy appends its own peer, up to the first
    /// address that is not a proxy. The client has written whatever comes before that.
    pub(crate) fn client_address(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        let lines = headers.get_all("x-forwarded-for").into_iter().rev();
        let mut hops = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        let mut client = peer;
        while self.contains(client)
            && let Some(address) = hops.next().and_then(parse_hop)
        {
            client = address.to_canonical();
        }
        client
    }
}

/// Some proxies add the client's port.
fn parse_hop(bytes: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(bytes).ok()?.trim();
    text.parse().or_else(|_| text.parse::<SocketAddr>().map(|address| address.ip())).ok()
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    fn client_of(peer: &str, lines: &[&str]) -> String {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append("x-forwarded-for", HeaderValue::from_bytes(line.as_bytes()).unwrap());
        }
        let proxies = TrustedProxies(vec!["10.0.0.0/24".parse().unwrap()]);
        proxies.client_address(peer.parse().unwrap(), &headers).to_string()
    }

    #[test]
    fn a_client_cannot_choose_its_address() {
        assert_eq!(client_of("192.0.2.1", &["192.0.2.9"]), "192.0.2.1");
        for lines in [&["192.0.2.9, 192.0.2.1"][..], &["10.0.0.2", "192.0.2.1"], &["é, 192.0.2.1"]]
        {
            assert_eq!(client_of("10.0.0.1", lines), "192.0.2.1", "{lines:?}");
        }
    }

    #[test]
    fn a_chain_of_proxies_is_followed() {
        assert_eq!(client_of("::ffff:10.0.0.1", &["[2001:db8::1]:443, 10.0.0.2"]), "2001:db8::1");
    }

    #[test]
    fn a_proxy_that_names_no_client_counts_as_the_client() {
        assert_eq!(client_of("10.0.0.1", &[]), "10.0.0.1");
        assert_eq!(client_of("10.0.0.1", &["192.0.2.9, unknown"]), "10.0.0.1");
    }
}
