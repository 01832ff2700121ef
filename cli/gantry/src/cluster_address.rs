//! The address of the master of a new cluster (rows C6, P80): the one that was named, or that of
//! the cluster's name.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use gantry_daemon::DaemonError;
use gantry_framework::machine::DEFAULT_PORT;
use gantry_host::{MovingAddress, RealRunner};
use gantry_model::config::{ClusterSettings, MasterIpChoice, MasterIpSettings, host_of};
use gantry_model::names::ClusterName;
use tokio::net::TcpStream;

/// How long the name of the cluster may take to be resolved. Most have no address; lower takes a
/// slow resolver for that, higher delays every new cluster where there is none.
const LOOKUP: Duration = Duration::from_secs(5);

/// How long somebody may take to answer at an address that should be free (as in Ganeti). Nobody
/// answers at one that is; higher makes everybody wait longer for that.
const ANSWER: Duration = Duration::from_secs(5);

/// What is set of the address of the master.
///
/// # Errors
/// When what was named cannot be it, or somebody has it already.
pub(crate) async fn choose(
    choice: Option<MasterIpChoice>,
    name: &ClusterName,
    node_address: &str,
    settings: &ClusterSettings,
) -> Result<MasterIpSettings, DaemonError> {
    let mut chosen = settings.of_master_ip();
    let is_v6 = settings.primary_ip_version.map_or(host_of(node_address).contains(':'), |v| v == 6);
    chosen.ip = match choice {
        Some(choice) => choice.ip(),
        None => of_name(name, is_v6, &chosen).await,
    };
    let refused = |text: String| Err(DaemonError::Input(text));
    if let Err(error) = chosen.check(if is_v6 { 6 } else { 4 }) {
        return refused(error.to_string());
    }
    let Some(ip) = chosen.ip else { return Ok(chosen) };
    if is_own(ip) {
        return refused(format!(
            "{ip} is one of this machine's own addresses; the master IP must be able to move \
             between nodes"
        ));
    }
    let there = |netdev: &String| Path::new("/sys/class/net").join(netdev).exists();
    if let Some(netdev) = chosen.netdev.as_ref().filter(|netdev| !there(netdev)) {
        return refused(format!("Invalid master netdev given ({netdev}): it does not exist"));
    }
    if answers(ip).await {
        return refused(format!("Cluster IP already active: a host answers at {ip}"));
    }
    Ok(chosen)
}

/// The address of the cluster's name, if it has one that this machine could have. Names that are no
/// more than names are usual; `cluster info` says what became of it.
async fn of_name(name: &ClusterName, is_v6: bool, set: &MasterIpSettings) -> Option<IpAddr> {
    let found = tokio::time::timeout(LOOKUP, tokio::net::lookup_host((name.as_str(), 0)));
    let found = found.await.ok()?.ok()?.map(|address| address.ip());
    let ip = { found }.find(|ip| ip.is_ipv6() == is_v6).filter(|ip| !is_own(*ip))?;
    let is_valid = MasterIpSettings { ip: Some(ip), ..set.clone() }.check(4).is_ok();
    let prefix = if is_v6 { 128 } else { 32 };
    let address = MovingAddress { ip, prefix, interface: set.netdev.clone() };
    let is_near = address.interface(&RealRunner).await.is_ok();
    Some(ip).filter(|_| is_valid && is_near)
}

fn is_own(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

/// Whether a machine has the address: it takes a connection, or refuses it.
async fn answers(ip: IpAddr) -> bool {
    let connecting = TcpStream::connect(SocketAddr::new(ip, DEFAULT_PORT));
    match tokio::time::timeout(ANSWER, connecting).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => error.kind() == std::io::ErrorKind::ConnectionRefused,
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn chosen(choice: Option<&str>) -> Result<Option<IpAddr>, String> {
        let choice = choice.map(|text| text.parse().expect("an address, or none"));
        let name = ClusterName::new("localhost").expect("valid");
        let chosen = choose(choice, &name, "127.0.0.1:1811", &ClusterSettings::default()).await;
        chosen.map(|settings| settings.ip).map_err(|error| error.to_string())
    }

    // covers: C6 P80
    #[tokio::test]
    async fn an_address_that_this_machine_has_is_not_that_of_the_master() {
        assert_eq!(chosen(Some("none")).await, Ok(None));
        assert_eq!(chosen(None).await, Ok(None), "the name is that of this machine");
        let refused = chosen(Some("127.0.0.1")).await.expect_err("it does not move");
        assert!(refused.contains("not identify a single machine"), "{refused}");
    }
}
