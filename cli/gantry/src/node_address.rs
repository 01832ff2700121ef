//! Chooses and validates the address of a new node.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use gantry_daemon::DaemonError;
use gantry_framework::machine::DEFAULT_PORT;
use gantry_model::names::NodeName;

/// External addresses from the documentation ranges, for route lookups. No packet is sent to them.
const EXTERNAL_ADDRESSES: [&str; 2] = ["192.0.2.1:9", "[2001:db8::1]:9"];

/// Validates the `explicit` address, or else derives one from the node name or the default route.
///
/// # Errors
/// `DaemonError::Input` if other machines could not reach this one at the address.
pub(crate) async fn choose_address(
    explicit: Option<String>,
    name: &NodeName,
) -> Result<String, DaemonError> {
    if let Some(explicit) = explicit {
        return validate_address(explicit).await;
    }
    let address = format!("{name}:{DEFAULT_PORT}");
    if resolve(&address).await.iter().any(|ip| !ip.is_loopback()) {
        return Ok(address);
    }
    let outside =
        default_source_address().map(|ip| SocketAddr::from((ip, DEFAULT_PORT)).to_string());
    outside.ok_or_else(|| loopback_error(&address))
}

/// Returns the address in this IP version, for `--primary-ip-version`. A name with addresses of
/// both versions is replaced by one of them.
pub(crate) async fn restrict_to_version(
    address: String,
    version: u8,
) -> Result<String, DaemonError> {
    let found: Vec<_> = tokio::net::lookup_host(&address).await.into_iter().flatten().collect();
    let fits = |candidate: &SocketAddr| candidate.is_ipv6() == (version == 6);
    match found.iter().copied().find(fits) {
        Some(_) if found.iter().all(fits) => Ok(address),
        Some(chosen) => Ok(chosen.to_string()),
        None => Err(DaemonError::Input(format!(
            "--primary-ip-version: {address} has no IPv{version} address; give one with --address"
        ))),
    }
}

/// Returns the operator's address if other machines can use it to reach this one.
pub(crate) async fn validate_address(address: String) -> Result<String, DaemonError> {
    if let Ok(socket_addr) = address.parse::<SocketAddr>() {
        let text = format!("other nodes cannot reach this machine at {address}");
        return if socket_addr.ip().is_unspecified() {
            Err(DaemonError::Input(text))
        } else {
            Ok(address)
        };
    }
    match &resolve(&address).await[..] {
        [] => Err(DaemonError::Input(format!(
            "the host name in {address} has no IP address; check it, or give an IP address"
        ))),
        ips if ips.iter().any(is_debian_host_loopback) => Err(loopback_error(&address)),
        _ => Ok(address),
    }
}

async fn resolve(address: &str) -> Vec<IpAddr> {
    let addrs = tokio::net::lookup_host(address).await;
    addrs.into_iter().flatten().map(|addr| addr.ip()).collect()
}

fn loopback_error(address: &str) -> DaemonError {
    DaemonError::Input(format!(
        "{address} is only reachable from this machine (see /etc/hosts); give another one with \
         --address, such as 192.0.2.1:{DEFAULT_PORT}"
    ))
}

/// Debian maps the host name to this loopback address in /etc/hosts.
fn is_debian_host_loopback(ip: &IpAddr) -> bool {
    *ip == IpAddr::from([127, 0, 1, 1])
}

/// The source address of this machine's default route.
fn default_source_address() -> Option<IpAddr> {
    let source_for = |target: &&str| {
        let wildcard = if target.starts_with('[') { "[::]:0" } else { "0.0.0.0:0" };
        let socket = UdpSocket::bind(wildcard).ok()?;
        socket.connect(*target).ok()?;
        socket.local_addr().ok().map(|addr| addr.ip()).filter(|ip| !ip.is_loopback())
    };
    EXTERNAL_ADDRESSES.iter().find_map(source_for)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn address_for(explicit: Option<&str>, name: &str) -> Result<String, DaemonError> {
        choose_address(explicit.map(str::to_owned), &NodeName::new(name).expect("a name")).await
    }

    #[tokio::test]
    async fn a_numeric_address_is_used_unchanged() {
        assert_eq!(address_for(Some("127.0.1.1:7"), "node1").await.expect("taken"), "127.0.1.1:7");
    }

    #[tokio::test]
    async fn a_name_that_resolves_to_loopback_is_replaced_by_an_address() {
        match address_for(None, "localhost").await {
            Ok(address) => {
                let address: SocketAddr = address.parse().expect("a numeric address");
                assert!(!address.ip().is_loopback());
            }
            // A machine without a network.
            Err(error) => assert!(error.to_string().contains("--address"), "{error}"),
        }
    }
}
