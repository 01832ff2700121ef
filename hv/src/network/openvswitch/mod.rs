//! Connects NICs to an Open vSwitch bridge.

use futures_util::future::BoxFuture;
use gantry_host::{Command, CommandRunner};
use gantry_model::config::{Nic, Vlans};

use super::links::{
    NETWORK_TIMEOUT, check_mtu, find_program, link_name, netlink_error, network_command_error,
    parse_vlans, require_link,
};
use super::{NetworkBackend, Port};
use crate::error::{HvError, invalid};

/// Where `ovs-vsctl` may be installed.
const OVS_PROGRAMS: [&str; 2] = ["/usr/bin/ovs-vsctl", "/bin/ovs-vsctl"];

pub(super) struct OpenVswitch;

impl NetworkBackend for OpenVswitch {
    fn check<'a>(
        &'a self,
        runner: &'a dyn CommandRunner,
        nic_idx: usize,
        nic: &'a Nic,
    ) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(async move {
            vsctl(runner)?;
            let name = link_name(nic);
            if nix::net::if_::if_nametoindex(name).is_err() {
                let accepted = format!(
                    "an Open vSwitch bridge of this node, for interface {nic_idx}. Create the \
                     bridge, or choose another link"
                );
                return Err(invalid("link", name, &accepted));
            }
            check_mtu(nic, false).await
        })
    }

    fn attach<'a>(&'a self, port: Port<'a>) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(attach(port))
    }

    fn detach<'a>(
        &'a self,
        runner: &'a dyn CommandRunner,
        name: &'a str,
        _nic: &'a Nic,
    ) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(async move {
            let command = vsctl(runner)?.args(["--if-exists", "del-port", name]);
            let result = runner.run(command).await;
            result.map(drop).map_err(network_command_error("take from its switch", name))
        })
    }
}

fn vsctl(runner: &dyn CommandRunner) -> Result<Command, HvError> {
    let program = find_program(runner, &OVS_PROGRAMS, "openvswitch-switch")?;
    Ok(Command::new(program).timeout(NETWORK_TIMEOUT))
}

async fn attach(Port { link, nic, netlink, runner, .. }: Port<'_>) -> Result<(), HvError> {
    let tap = link.name.as_str();
    let switch = require_link(netlink, link_name(nic)).await?;
    netlink.set_mtu(link, switch.mtu).await.map_err(netlink_error("set the MTU of", tap))?;
    netlink.set_up(link).await.map_err(netlink_error("switch on", tap))?;
    let command = vsctl(runner)?
        // A port outlives its interface and a reboot, with its old VLANs.
        .args(["--if-exists", "del-port", tap, "--", "add-port", &switch.name, tap])
        .args(ovs_vlan_args(&parse_vlans(nic)?));
    runner.run(command).await.map(drop).map_err(network_command_error("put on its switch", tap))
}

/// The VLAN arguments for `ovs-vsctl add-port`.
fn ovs_vlan_args(vlans: &Vlans) -> Vec<String> {
    let mut args = Vec::from_iter(vlans.untagged.map(|id| format!("tag={id}")));
    if !vlans.tagged.is_empty() {
        let ids: Vec<_> = vlans.tagged.iter().map(u16::to_string).collect();
        args.push(format!("trunks={}", ids.join(",")));
        args.extend(vlans.untagged.map(|_| "vlan_mode=native-untagged".to_owned()));
    }
    args
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: C221
    #[test]
    fn vlans_become_tags_and_trunks() {
        let args = |vlan: &str| ovs_vlan_args(&vlan.parse().expect("valid")).join(" ");
        assert_eq!(args(""), "");
        assert_eq!(args(".10"), "tag=10");
        assert_eq!(args("10"), "tag=10");
        assert_eq!(args(":20:30"), "trunks=20,30");
        assert_eq!(args(".10:20"), "tag=10 trunks=20 vlan_mode=native-untagged");
    }
}
