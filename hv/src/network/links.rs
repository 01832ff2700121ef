//! Finds and checks the interfaces and tools that the network backends share.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use gantry_host::net::netlink::{Link, Netlink};
use gantry_host::{CommandError, CommandRunner};
use gantry_model::config::{Nic, Vlans};

use crate::error::{HvError, invalid};

/// Where iproute2's `ip` may be installed.
pub(crate) const IP_PROGRAMS: [&str; 4] = ["/usr/sbin/ip", "/sbin/ip", "/usr/bin/ip", "/bin/ip"];

/// Timeout of network tools, which talk to the kernel, and of scripts, which may talk to a
/// controller. A lower value fails starts with a slow script; a higher one detects hangs later.
pub(crate) const NETWORK_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the first of `candidates` that is installed. The error advises installing `package`.
pub(crate) fn find_program(
    runner: &dyn CommandRunner,
    candidates: &[&str],
    package: &'static str,
) -> Result<PathBuf, HvError> {
    let found = candidates.iter().map(PathBuf::from).find(|path| runner.has_program(path));
    found.ok_or_else(|| HvError::ProgramMissing { program: candidates[0].into(), package })
}

pub(crate) fn network_command_error(
    attempt: &'static str,
    tap: &str,
) -> impl FnOnce(CommandError) -> HvError {
    move |source| HvError::Network { attempt, tap: tap.to_owned(), source: Box::new(source) }
}

pub(crate) fn netlink_error(
    attempt: &'static str,
    interface: &str,
) -> impl Fn(io::Error) -> HvError {
    let interface = interface.to_owned();
    move |source| HvError::Netlink { attempt, interface: interface.clone(), source }
}

pub(super) fn link_name(nic: &Nic) -> &str {
    nic.nicparams.link.as_deref().unwrap_or_default()
}

pub(crate) fn parse_vlans(nic: &Nic) -> Result<Vlans, HvError> {
    let text = nic.nicparams.vlan.as_deref().unwrap_or_default();
    text.parse().map_err(|_| invalid("vlan", text, "N, .N, :A:B or .N:A"))
}

/// Rejects a NIC with a VLAN if the guest cannot use one. `reason` follows the word "because".
pub(crate) fn reject_vlans(nic: &Nic, reason: &str) -> Result<(), HvError> {
    match nic.nicparams.vlan.as_deref().unwrap_or_default() {
        "" => Ok(()),
        vlan => Err(invalid("vlan", vlan, &format!("empty, because {reason}"))),
    }
}

pub(super) async fn require_link(netlink: &Netlink, name: &str) -> Result<Link, HvError> {
    let link =
        netlink.find_link(name).await.and_then(|link| link.ok_or(io::ErrorKind::NotFound.into()));
    link.map_err(netlink_error("find", name))
}

/// Checks that the NIC's MTU, if it has one, fits its bridge or switch. With `must_be_equal`, a
/// lower one is refused too.
pub(crate) async fn check_mtu(nic: &Nic, must_be_equal: bool) -> Result<(), HvError> {
    let Some(mtu) = nic.mtu else { return Ok(()) };
    let netlink = Netlink::open().map_err(netlink_error("inspect", link_name(nic)))?;
    let link = require_link(&netlink, link_name(nic)).await?;
    if mtu == link.mtu || (mtu < link.mtu && !must_be_equal) {
        return Ok(());
    }
    let bound = if must_be_equal { "exactly" } else { "at most" };
    let accepted = format!(
        "{bound} {}, the MTU of {}. Change that, or use `gnt-network modify --mtu`",
        link.mtu, link.name
    );
    Err(invalid("mtu", mtu, &accepted))
}
