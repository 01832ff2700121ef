//! Chooses the master IP of a new cluster: the given address, or the cluster name's address.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use gantry_daemon::DaemonError;
use gantry_framework::machine::DEFAULT_PORT;
use gantry_host::{FloatingIp, RealRunner};
use gantry_model::config::{ClusterSettings, MasterIpChoice, MasterIpSettings, host_of};
use gantry_model::names::ClusterName;
use tokio::net::TcpStream;

/// Timeout for resolving the cluster name. Most cluster names have no address. A lower value would
/// mistake a slow resolver for that; a higher one delays `cluster init` if no resolver answers.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for probing that the master IP is unused, as in Ganeti. An unused address never answers,
/// so `cluster init` usually waits this long.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Determines and validates the master IP settings.
///
/// # Errors
/// [`DaemonError::Input`] if the settings are invalid, the network device does not exist, or this
/// or another host already has the address.
pub(crate) async fn choose_master_ip(
    choice: Option<MasterIpChoice>,
    name: &ClusterName,
    node_address: &str,
    settings: &ClusterSettings,
) -> Result<MasterIpSettings, DaemonError> {
    let mut master_ip = settings.master_ip_settings();
    let is_v6 = settings
        .primary_ip_version
        .map_or(host_of(node_address).contains(':'), |version| version == 6);
    master_ip.ip = match choice {
        Some(choice) => choice.ip(),
        None => resolve_cluster_name(name, is_v6, &master_ip).await,
    };
    let invalid = |text: String| Err(DaemonError::Input(text));
    if let Err(error) = master_ip.check(if is_v6 { 6 } else { 4 }) {
        return invalid(error.to_string());
    }
    let Some(ip) = master_ip.ip else { return Ok(master_ip) };
    if is_local(ip) {
        return invalid(format!(
            "{ip} is one of this machine's own addresses; the master IP must be able to move \
             between nodes"
        ));
    }
    let exists = |netdev: &String| Path::new("/sys/class/net").join(netdev).exists();
    if let Some(netdev) = master_ip.netdev.as_ref().filter(|netdev| !exists(netdev)) {
        return invalid(format!("Invalid master netdev given ({netdev}): it does not exist"));
    }
    if is_in_use(ip).await {
        return invalid(format!("Cluster IP already active: a host answers at {ip}"));
    }
    Ok(master_ip)
}

/// Resolves the cluster name to an address that this machine could take on. Many cluster names do
/// not resolve, so that is not an error; `cluster info` shows the outcome.
async fn resolve_cluster_name(
    name: &ClusterName,
    is_v6: bool,
    settings: &MasterIpSettings,
) -> Option<IpAddr> {
    let lookup = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((name.as_str(), 0)));
    let ip = lookup.await.ok()?.ok()?.map(|address| address.ip()).find(|ip| ip.is_ipv6() == is_v6);
    let ip = ip.filter(|ip| !is_local(*ip))?;
    let is_valid = MasterIpSettings { ip: Some(ip), ..settings.clone() }.check(4).is_ok();
    let prefix = if is_v6 { 128 } else { 32 };
    let address = FloatingIp { ip, prefix, interface: settings.netdev.clone() };
    let has_interface = address.find_interface(&RealRunner).await.is_ok();
    (is_valid && has_interface).then_some(ip)
}

fn is_local(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

/// Whether a host has this address: it either accepts or refuses a TCP connection.
async fn is_in_use(ip: IpAddr) -> bool {
    let connecting = TcpStream::connect(SocketAddr::new(ip, DEFAULT_PORT));
    match tokio::time::timeout(PROBE_TIMEOUT, connecting).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => error.kind() == std::io::ErrorKind::ConnectionRefused,
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn selected_ip(choice: Option<&str>) -> Result<Option<IpAddr>, String> {
        let choice = choice.map(|text| text.parse().expect("an address, or none"));
        let name = ClusterName::new("localhost").expect("valid");
        let result =
            choose_master_ip(choice, &name, "127.0.0.1:1811", &ClusterSettings::default()).await;
        result.map(|settings| settings.ip).map_err(|error| error.to_string())
    }

    // covers: C6 P80
    #[tokio::test]
    async fn a_local_address_is_never_the_master_ip() {
        assert_eq!(selected_ip(Some("none")).await, Ok(None));
        assert_eq!(selected_ip(None).await, Ok(None), "the name resolves to this machine");
        let error = selected_ip(Some("127.0.0.1")).await.expect_err("a loopback address");
        assert!(error.contains("not identify a single machine"), "{error}");
    }
}
