//! Taps: made before a guest starts, connected by a script or by us, removed after it.
//!
//! A tap is persistent and made by `ip`, not handed to QEMU as an open file: QEMU opens it by its
//! name before it becomes another user, and what a crash leaves behind has that name, which derives
//! from the interface. Where taps cannot be made, the guest gets a network of QEMU's own,
//! and the job's log says so.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use gantry_host::net::netlink::Netlink;
use gantry_host::{Command, may_execute, may_make_taps};
use gantry_model::config::{GuestSpec, Nic};
use gantry_model::params::{KvmParams, NicType};
use gantry_wire::ErrorChain;

use super::records::GuestRecord;
use crate::error::HvError;
use crate::kvm::cmdline::invalid;
use crate::kvm::cmdline::netdev::{Cable, n_queues, tap_name};
use crate::nic::{IP_PROGRAMS, NETWORK_TIME_MAX, Wiring, failed, program, refuse_vlans, refused};

/// Where network scripts are looked for: the first that is there connects every interface.
pub const SCRIPTS: [&str; 2] = ["/etc/gantry/kvm-vif-bridge", "/etc/ganeti/kvm-vif-bridge"];

/// The device through which the kernel serves virtio interfaces.
const VHOST: &str = "/dev/vhost-net";

/// The interfaces of a guest, ready for its start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cables {
    /// How each is connected.
    pub(crate) cables: Vec<Cable>,
    /// What the job's log should say.
    pub(crate) notes: Vec<String>,
}

/// The script to use on this node, if there is one.
pub(crate) fn script() -> Option<PathBuf> {
    SCRIPTS.iter().map(PathBuf::from).find(|path| may_execute(path))
}

impl Wiring<'_> {
    /// How the interfaces of a guest will be connected, and whether they can be.
    pub(crate) async fn plan(
        &self,
        spec: &GuestSpec,
        params: &KvmParams,
    ) -> Result<Cables, HvError> {
        let wanted = spec.nics.iter().any(|nic| nic.nicparams.mode.is_some());
        let denied = if wanted { may_make_taps().err() } else { None };
        let denied = denied.map(|error| ErrorChain(&error).to_string());
        let vhost = params.nic_type == NicType::Paravirtual
            && params.vhost_net
            && Path::new(VHOST).exists();
        let mut planned = Cables::default();
        for (nic_idx, nic) in spec.nics.iter().enumerate() {
            planned.cables.push(match (nic.nicparams.mode, &denied) {
                (None, _) => {
                    let mac = &nic.mac;
                    let note = format!("interface {nic_idx} ({mac}) is not connected to anything");
                    planned.notes.push(note);
                    Cable::Nowhere
                }
                // User mode networking would put the guest into the node's own network.
                (Some(mode), Some(why)) if nix::unistd::geteuid().is_root() => {
                    return Err(invalid(
                        "mode",
                        mode.as_str(),
                        &format!("one that this node can set up, but {why}; see `gantry doctor`"),
                    ));
                }
                (Some(mode), Some(why)) => {
                    refuse_vlans(nic, why)?;
                    planned.notes.push(format!(
                        "interface {nic_idx} has user mode networking instead of {mode}: {why}; \
                         the guest can connect out, but cannot be reached"
                    ));
                    Cable::User
                }
                (Some(mode), None) => {
                    self.check_link(nic_idx, nic, mode).await?;
                    Cable::Tap { vhost }
                }
            });
        }
        Ok(planned)
    }

    /// Makes and connects the taps of a guest that is to be started. What an earlier start of it
    /// has left goes first.
    pub(crate) async fn make(
        &self,
        guest: &GuestRecord,
        params: &KvmParams,
        cables: &[Cable],
    ) -> Result<(), HvError> {
        for (nic, cable) in guest.spec.nics.iter().enumerate().zip(cables) {
            self.make_one(guest, params, nic, *cable).await?;
        }
        Ok(())
    }

    /// The same for one interface.
    pub(crate) async fn make_one(
        &self,
        guest: &GuestRecord,
        params: &KvmParams,
        (nic_idx, nic): (usize, &Nic),
        cable: Cable,
    ) -> Result<(), HvError> {
        if !matches!(cable, Cable::Tap { .. }) {
            return Ok(());
        }
        self.remove_one(nic).await?;
        self.add(nic, params, guest.isolation.user()).await?;
        self.connect(&tap_name(nic), &guest.spec, (nic_idx, nic)).await
    }

    /// Removes the taps of a guest that has ended. Those that are not there are removed.
    pub(crate) async fn remove(&self, nics: &[Nic]) -> Result<(), HvError> {
        for nic in nics {
            self.remove_one(nic).await?;
        }
        Ok(())
    }

    async fn remove_one(&self, nic: &Nic) -> Result<(), HvError> {
        let tap = tap_name(nic);
        let failed = refused("remove", &tap);
        let netlink = Netlink::open().map_err(&failed)?;
        let Some(link) = netlink.link(&tap).await.map_err(&failed)? else { return Ok(()) };
        netlink.delete(&link).await.map_err(&failed)?;
        self.forget(&tap, nic).await
    }

    /// Every user could open a tap that has no owner.
    async fn add(&self, nic: &Nic, params: &KvmParams, owner: u32) -> Result<(), HvError> {
        let tap = tap_name(nic);
        let owner = owner.to_string();
        let mut words = vec!["tuntap", "add", "dev", &tap, "mode", "tap", "user", &owner];
        if n_queues(params) > 1 {
            words.push("multi_queue");
        }
        if params.vnet_hdr {
            words.push("vnet_hdr");
        }
        self.ip(words).await?.map_err(failed("make", &tap))
    }

    /// The first address of an interface of this node that the parameter `field` names. `version`
    /// is 4, 6, or 0 for any.
    pub(crate) async fn address_of(
        &self,
        field: &'static str,
        interface: &str,
        version: u32,
    ) -> Result<IpAddr, HvError> {
        let refuse = || {
            let kind = if version == 0 { "IP".to_owned() } else { format!("IPv{version}") };
            let accepted =
                format!("an IP address, a directory, or an interface that has an {kind} address");
            invalid(field, interface, &accepted)
        };
        let command = Command::new(program(self.runner, &IP_PROGRAMS, "iproute2")?)
            .args((version > 0).then(|| format!("-{version}")))
            .args(["-o", "addr", "show", "dev", interface])
            .timeout(NETWORK_TIME_MAX);
        let output = self.runner.run(command).await.map_err(|_| refuse())?;
        first_address(&output.text()).ok_or_else(refuse)
    }
}

/// The first address in what `ip -o addr show` says.
fn first_address(said: &str) -> Option<IpAddr> {
    let mut words = said.split_whitespace();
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
    fn an_interfaces_first_address_is_taken() {
        let said = "1: lo    inet 127.0.0.1/8 scope host lo\\       valid_lft forever\n\
                    1: lo    inet6 ::1/128 scope host";
        assert_eq!(first_address(said), "127.0.0.1".parse().ok());
        assert_eq!(first_address("2: eth0    inet6 fe80::1/64 scope link"), "fe80::1".parse().ok());
        assert_eq!(first_address("3: eth1"), None);
    }
}
