//! Creates and connects a guest's tap interfaces before it starts, and removes them after it exits.
//!
//! A tap is persistent and created with `ip`, not passed to QEMU as a file descriptor. QEMU opens
//! it by name before it drops privileges. The name is derived from the NIC, so a tap that a crash
//! left behind can be found. If the daemon cannot create taps, the guest gets QEMU's user-mode
//! networking, and the job log says so.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use gantry_host::net::netlink::Netlink;
use gantry_host::{Command, check_tap_support, may_execute};
use gantry_model::config::{LinkKind, Nic, RateLimits};
use gantry_model::params::{KvmParams, NicType};
use gantry_wire::ErrorChain;

use super::records::GuestRecord;
use crate::error::HvError;
use crate::kvm::cmdline::invalid;
use crate::kvm::cmdline::netdev::{NetdevBackend, n_queues, tap_name};
use crate::network::{
    IP_PROGRAMS, NETWORK_TIMEOUT, NicSetup, find_program, netlink_error, network_command_error,
    reject_vlans,
};

/// The possible paths of the network script. The first one that is executable connects every NIC.
pub const NETWORK_SCRIPTS: [&str; 2] = ["/etc/gantry/kvm-vif-bridge", "/etc/ganeti/kvm-vif-bridge"];

/// The kernel device that accelerates virtio NICs.
const VHOST_DEVICE: &str = "/dev/vhost-net";

/// When the routed NICs of a new QEMU are connected.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Routes {
    AtLaunch,
    /// By the caller, because another process on this node still needs the routes.
    Deferred,
}

/// How the NICs of a guest will be connected when it starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NicPlan {
    /// The backend of each NIC.
    pub(crate) backends: Vec<NetdevBackend>,
    /// Messages for the job log.
    pub(crate) notes: Vec<String>,
}

/// Returns the network script of this node, if it has one.
pub(crate) fn find_network_script() -> Option<PathBuf> {
    NETWORK_SCRIPTS.iter().map(PathBuf::from).find(|path| may_execute(path))
}

impl NicSetup<'_> {
    /// Chooses a backend for each of `nics`, and checks that it can be connected. `first_idx` is
    /// the index of the first one among the instance's NICs, for messages.
    pub(crate) async fn plan(
        &self,
        nics: &[Nic],
        first_idx: usize,
        params: &KvmParams,
    ) -> Result<NicPlan, HvError> {
        let needs_taps = nics.iter().any(|nic| nic.nicparams.mode.is_some());
        let denied = if needs_taps { check_tap_support().err() } else { None };
        let denied = denied.map(|error| ErrorChain(&error).to_string());
        let vhost = params.nic_type == NicType::Paravirtual
            && params.vhost_net
            && Path::new(VHOST_DEVICE).exists();
        let mut plan = NicPlan::default();
        for (nic_idx, nic) in (first_idx..).zip(nics) {
            plan.backends.push(match (nic.nicparams.mode, &denied) {
                (None, _) => {
                    let mac = &nic.mac;
                    let note = format!("interface {nic_idx} ({mac}) is not connected to anything");
                    plan.notes.push(note);
                    NetdevBackend::Unconnected
                }
                (Some(mode), _) if mode.link_kind() == LinkKind::None => NetdevBackend::User,
                (Some(mode), _) if mode.link_kind() == LinkKind::PciPool => {
                    NetdevBackend::VirtualFunction
                }
                // User mode networking would put the guest into the node's own network.
                (Some(mode), Some(reason)) if nix::unistd::geteuid().is_root() => {
                    return Err(invalid(
                        "mode",
                        mode.as_str(),
                        &format!(
                            "one that this node can set up, but {reason}; see `gantry doctor`"
                        ),
                    ));
                }
                (Some(mode), Some(reason)) => {
                    reject_vlans(nic, reason)?;
                    plan.notes.push(format!(
                        "interface {nic_idx} has user mode networking instead of {mode}: {reason}; \
                         the guest can connect out, but cannot be reached"
                    ));
                    NetdevBackend::User
                }
                (Some(mode), None) => {
                    self.check_link(nic_idx, nic, mode).await?;
                    NetdevBackend::Tap { vhost }
                }
            });
        }
        Ok(plan)
    }

    /// Creates and connects the taps of a guest that is about to start. Replaces taps that an
    /// earlier start has left behind.
    pub(crate) async fn create_taps(
        &self,
        guest: &GuestRecord,
        params: &KvmParams,
        backends: &[NetdevBackend],
        routes: Routes,
    ) -> Result<(), HvError> {
        for (nic_idx, (nic, backend)) in guest.spec.nics.iter().zip(backends).enumerate() {
            if routes == Routes::Deferred && nic.is_routed() {
                self.remove_tap(nic).await?;
                self.add_tuntap(nic, params, guest.isolation.user()).await?;
            } else {
                self.create_tap(guest, params, nic_idx, nic, *backend).await?;
            }
        }
        Ok(())
    }

    /// Creates and connects the tap of one NIC, if its backend is a tap.
    pub(crate) async fn create_tap(
        &self,
        guest: &GuestRecord,
        params: &KvmParams,
        nic_idx: usize,
        nic: &Nic,
        backend: NetdevBackend,
    ) -> Result<(), HvError> {
        if !matches!(backend, NetdevBackend::Tap { .. }) {
            return Ok(());
        }
        self.remove_tap(nic).await?;
        self.add_tuntap(nic, params, guest.isolation.user()).await?;
        self.connect(&tap_name(nic), &guest.spec, nic_idx, nic).await?;
        self.shape(&tap_name(nic), RateLimits::default(), guest.spec.limits).await
    }

    /// Removes the taps of these NICs. Taps that do not exist are skipped.
    pub(crate) async fn remove_taps(&self, nics: &[Nic]) -> Result<(), HvError> {
        for nic in nics {
            self.remove_tap(nic).await?;
        }
        Ok(())
    }

    async fn remove_tap(&self, nic: &Nic) -> Result<(), HvError> {
        let tap = tap_name(nic);
        let to_error = netlink_error("remove", &tap);
        let netlink = Netlink::open().map_err(&to_error)?;
        let Some(link) = netlink.find_link(&tap).await.map_err(&to_error)? else { return Ok(()) };
        netlink.delete(&link).await.map_err(&to_error)?;
        self.disconnect(&tap, nic).await
    }

    /// Creates a tap for `owner`. Every user could open a tap that has no owner.
    async fn add_tuntap(&self, nic: &Nic, params: &KvmParams, owner: u32) -> Result<(), HvError> {
        let tap = tap_name(nic);
        let owner = owner.to_string();
        let mut args = vec!["tuntap", "add", "dev", &tap, "mode", "tap", "user", &owner];
        if n_queues(params) > 1 {
            args.push("multi_queue");
        }
        if params.vnet_hdr {
            args.push("vnet_hdr");
        }
        self.run_ip(args).await?.map_err(network_command_error("make", &tap))
    }

    /// Returns the first address of a network interface of this node. `version` is 4, 6, or 0 for
    /// either. `field` is the parameter that an error names.
    pub(crate) async fn query_interface_address(
        &self,
        field: &'static str,
        interface: &str,
        version: u32,
    ) -> Result<IpAddr, HvError> {
        let no_address = || {
            let kind = if version == 0 { "IP".to_owned() } else { format!("IPv{version}") };
            let accepted =
                format!("an IP address, a directory, or an interface that has an {kind} address");
            invalid(field, interface, &accepted)
        };
        let command = Command::new(find_program(self.runner, &IP_PROGRAMS, "iproute2")?)
            .args((version > 0).then(|| format!("-{version}")))
            .args(["-o", "addr", "show", "dev", interface])
            .timeout(NETWORK_TIMEOUT);
        let output = self.runner.run(command).await.map_err(|_| no_address())?;
        parse_first_address(&output.text()).ok_or_else(no_address)
    }
}

/// Parses the first address from the output of `ip -o addr show`.
fn parse_first_address(output: &str) -> Option<IpAddr> {
    let mut words = output.split_whitespace();
    while let Some(word) = words.next() {
        if matches!(word, "inet" | "inet6") {
            let (address, _) = words.next()?.split_once('/')?;
            return address.parse().ok();
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_address_of_an_interface_is_used() {
        let output = "1: lo    inet 127.0.0.1/8 scope host lo\\       valid_lft forever\n\
                    1: lo    inet6 ::1/128 scope host";
        assert_eq!(parse_first_address(output), "127.0.0.1".parse().ok());
        assert_eq!(
            parse_first_address("2: eth0    inet6 fe80::1/64 scope link"),
            "fe80::1".parse().ok()
        );
        assert_eq!(parse_first_address("3: eth1"), None);
    }
}
