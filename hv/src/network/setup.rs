//! How hypervisors use the backends: with what all modes share, or with the node's own script.

use std::path::{Path, PathBuf};

use gantry_host::net::netlink::{LinkKind, Netlink};
use gantry_host::{Command, CommandError, CommandRunner};
use gantry_model::config::{GuestSpec, Nic, NicMode};

use super::links::{
    IP_PROGRAMS, NETWORK_TIMEOUT, find_program, netlink_error, network_command_error, require_link,
};
use super::{Port, backend};
use crate::blocking::run_path_io;
use crate::error::HvError;

/// Sets up the host side of guest NICs.
#[derive(Clone, Copy)]
pub(crate) struct NicSetup<'a> {
    pub(crate) runner: &'a dyn CommandRunner,
    /// A script that connects the interfaces instead of the daemon.
    pub(crate) script: Option<&'a Path>,
}

/// The MAC address of a tap. A bridge takes the lowest address of its ports, so it starts with
/// 0xfe. It is the same on every node, because a routed guest caches it as its gateway's address.
fn tap_address(nic: &Nic) -> [u8; 6] {
    let [a, b, c, d, e, ..] = *nic.uuid.0.as_bytes();
    [0xfe, a, b, c, d, e]
}

impl NicSetup<'_> {
    /// The script for a NIC of this mode. It knows nothing of the links that Gantry creates.
    fn script_for(&self, mode: Option<NicMode>) -> Option<&Path> {
        self.script.filter(|_| mode.is_none_or(|mode| mode.link_kind().is_external()))
    }

    /// Checks the NIC's link before anything is created. With a script, nothing is checked.
    pub(crate) async fn check_link(
        &self,
        nic_idx: usize,
        nic: &Nic,
        mode: NicMode,
    ) -> Result<(), HvError> {
        if self.script_for(Some(mode)).is_some() {
            return Ok(());
        }
        backend(mode).check(self.runner, nic_idx, nic).await
    }

    /// Connects `tap`, the host side of the guest's `nic`.
    pub(crate) async fn connect(
        &self,
        tap: &str,
        spec: &GuestSpec,
        nic_idx: usize,
        nic: &Nic,
    ) -> Result<(), HvError> {
        if nic.is_for_communication() {
            isolate(tap).await?;
        }
        if nic.nicparams.mode.is_none() && self.script.is_none() {
            return Ok(());
        }
        let netlink = Netlink::open().map_err(netlink_error("connect", tap))?;
        let port = require_link(&netlink, tap).await?;
        // Xen's own interfaces already have a high MAC address.
        if port.kind == LinkKind::Tap {
            netlink
                .set_address(&port, tap_address(nic))
                .await
                .map_err(netlink_error("set the address of", tap))?;
        }
        match (self.script_for(nic.nicparams.mode), nic.nicparams.mode) {
            (Some(script), _) => self.run_script(script, tap, spec, nic_idx, nic).await,
            (None, Some(mode)) => {
                let network = nic.network.and_then(|network| spec.networks.get(&network));
                let runner = self.runner;
                backend(mode)
                    .attach(Port { link: &port, nic, network, netlink: &netlink, runner })
                    .await
            }
            (None, None) => Ok(()),
        }
    }

    /// Removes the rules and ports from [`NicSetup::connect`] that outlive the interface.
    pub(crate) async fn disconnect(&self, tap: &str, nic: &Nic) -> Result<(), HvError> {
        // A script may have added routing rules, as Ganeti's does.
        match nic.nicparams.mode.filter(|_| self.script.is_none() || nic.is_routed()) {
            Some(mode) => backend(mode).detach(self.runner, tap, nic).await,
            None => Ok(()),
        }
    }

    async fn run_script(
        &self,
        script: &Path,
        tap: &str,
        spec: &GuestSpec,
        nic_idx: usize,
        nic: &Nic,
    ) -> Result<(), HvError> {
        let mut command = Command::new(script).arg(tap).timeout(NETWORK_TIMEOUT);
        for (name, value) in script_environment(spec, nic_idx, nic, tap) {
            command = command.env(name, value);
        }
        let result = self.runner.run(command).await;
        result.map(|_| ()).map_err(network_command_error("connect", tap))
    }

    /// Runs `ip`. The outer error means that it is not installed, the inner one that it failed.
    pub(crate) async fn run_ip<'w>(
        &self,
        args: impl IntoIterator<Item = &'w str>,
    ) -> Result<Result<(), CommandError>, HvError> {
        let command = Command::new(find_program(self.runner, &IP_PROGRAMS, "iproute2")?)
            .args(args)
            .timeout(NETWORK_TIMEOUT);
        Ok(self.runner.run(command).await.map(|_| ()))
    }
}

/// Stops the node from forwarding packets that arrive on this interface.
async fn isolate(tap: &str) -> Result<(), HvError> {
    let setting = |family, name| PathBuf::from(format!("/proc/sys/net/{family}/conf/{tap}/{name}"));
    run_path_io("write", setting("ipv4", "forwarding"), |path| std::fs::write(path, "0")).await?;
    // A kernel without IPv6 has no such file.
    let disable = |path: &Path| if path.exists() { std::fs::write(path, "1") } else { Ok(()) };
    run_path_io("write", setting("ipv6", "disable_ipv6"), disable).await
}

/// The environment of a network script, with Ganeti's names.
pub(crate) fn script_environment<'a>(
    spec: &'a GuestSpec,
    nic_idx: usize,
    nic: &Nic,
    interface: &str,
) -> Vec<(&'a str, String)> {
    let mode = nic.nicparams.mode.map_or("", NicMode::as_str);
    let link = nic.nicparams.link.clone().unwrap_or_default();
    let mut env = vec![
        ("INSTANCE", spec.name.to_string()),
        ("MAC", nic.mac.to_string()),
        ("MODE", mode.to_owned()),
        ("INTERFACE", interface.to_owned()),
        ("INTERFACE_INDEX", nic_idx.to_string()),
        ("INTERFACE_UUID", nic.uuid.to_string()),
        ("TAGS", spec.tags.join(" ")),
        ("VLAN", nic.nicparams.vlan.clone().unwrap_or_default()),
    ];
    env.extend(nic.ip.map(|ip| ("IP", ip.to_string())));
    env.extend(nic.ip6.map(|ip| ("IP6", ip.to_string())));
    env.extend(nic.name.clone().map(|name| ("INTERFACE_NAME", name)));
    if nic.is_on_linux_bridge() {
        env.push(("BRIDGE", link.clone()));
    }
    if !link.is_empty() {
        env.push(("LINK", link));
    }
    let network = nic.network.and_then(|network| spec.networks.get(&network));
    env.extend(network.into_iter().flatten().map(|(name, value)| (&**name, value.clone())));
    env
}
