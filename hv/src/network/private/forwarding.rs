//! Lets the node forward packets for NAT, without making it a router between its own networks.
//!
//! IPv4 forwarding is turned on for single interfaces, so `net.ipv4.ip_forward` still says whether
//! anything else on the machine wants it. IPv6 only has a switch for all interfaces.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use gantry_host::fs::durable;
use serde::{Deserialize, Serialize};

use super::interfaces::{exists, set_sysctl};
use super::survey::list_uplinks;
use super::topology::Topology;
use crate::blocking::run_path_io;
use crate::error::HvError;

const IPV4_SWITCH: &str = "ipv4/ip_forward";
const IPV6_SWITCH: &str = "ipv6/conf/all/forwarding";

/// The settings that Gantry has changed since the boot, by their path below `/proc/sys/net`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Changes(BTreeMap<String, Change>);

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Change {
    old: String,
    new: String,
}

/// The interfaces between which the node would not forward without Gantry.
#[derive(Default)]
pub(super) struct Guard {
    uplinks: BTreeSet<String>,
    /// Those that forward IPv4 only because of Gantry.
    ipv4: BTreeSet<String>,
    has_ipv6: bool,
}

impl Guard {
    /// The nftables rules that drop such packets. A bridge is its own exception, because with the
    /// module `br_netfilter` the rules also see the frames that it passes on.
    pub(super) fn rules(&self) -> Vec<String> {
        let mut rules = Vec::new();
        for from in &self.uplinks {
            let others = self.uplinks.iter().filter(|other| *other != from);
            let others = others.map(|other| format!("\"{other}\"")).collect::<Vec<_>>().join(", ");
            for (version, applies) in [("ipv4", self.ipv4.contains(from)), ("ipv6", self.has_ipv6)]
            {
                if applies && !others.is_empty() {
                    rules.push(format!(
                        "meta nfproto {version} iifname \"{from}\" oifname {{ {others} }} drop"
                    ));
                }
            }
        }
        rules
    }
}

fn read_sysctl(name: &str) -> Option<String> {
    let text = std::fs::read_to_string(format!("/proc/sys/net/{name}")).ok()?;
    Some(text.trim().to_owned())
}

fn is_on(name: &str) -> bool {
    read_sysctl(name).is_some_and(|value| value != "0")
}

fn record_path(topology: &Topology) -> PathBuf {
    topology.run_dir().join("sysctl.json")
}

fn ipv4_setting(interface: &str) -> String {
    format!("ipv4/conf/{interface}/forwarding")
}

impl Changes {
    async fn read(topology: &Topology) -> Result<Self, HvError> {
        let read = |path: &Path| match durable::read(path)? {
            Some(bytes) => Ok(serde_json::from_slice(&bytes)?),
            None => Ok(Self::default()),
        };
        run_path_io("read", record_path(topology), read).await
    }

    /// Adds the changes that the node's interfaces need now, and records them before they are made.
    pub(super) async fn plan(topology: &Topology) -> Result<(Self, Guard), HvError> {
        let recorded = Self::read(topology).await?;
        let mut changes = recorded.clone();
        let uplinks = list_uplinks();
        for name in uplinks.keys() {
            changes.replace(ipv4_setting(name), "0", "1");
        }
        if uplinks.values().flatten().any(|ip| ip.is_ipv6()) && !is_on(IPV6_SWITCH) {
            // A router ignores router advertisements, so the node would lose its default route.
            let interfaces = nix::net::if_::if_nameindex().ok();
            let names =
                interfaces.iter().flatten().map(|interface| interface.name().to_string_lossy());
            for name in names.chain(["default".into()]) {
                changes.replace(format!("ipv6/conf/{name}/accept_ra"), "1", "2");
            }
            changes.replace(IPV6_SWITCH.to_owned(), "0", "1");
        }
        if changes != recorded {
            let content = changes.clone();
            let write = move |path: &Path| durable::write(path, &serde_json::to_vec(&content)?);
            run_path_io("write", record_path(topology), write).await?;
        }
        let mut guard = Guard::default();
        if !is_on(IPV4_SWITCH) {
            guard.uplinks = uplinks.into_keys().collect();
            guard.ipv4.clone_from(&guard.uplinks);
            guard.ipv4.retain(|name| changes.0.contains_key(&ipv4_setting(name)));
            guard.has_ipv6 = changes.0.contains_key(IPV6_SWITCH);
        }
        Ok((changes, guard))
    }

    fn replace(&mut self, name: String, old: &str, new: &str) {
        if read_sysctl(&name).as_deref() == Some(old) {
            self.0.insert(name, Change { old: old.to_owned(), new: new.to_owned() });
        }
    }

    /// Makes the changes. The switch of IPv6 comes last, because it deletes the routes from router
    /// advertisements that are no longer accepted.
    pub(super) async fn apply(&self, topology: &Topology) -> Result<(), HvError> {
        let mut changes = Vec::from_iter(&self.0);
        changes.sort_by_key(|(name, _)| *name == IPV6_SWITCH);
        for (name, Change { old, new }) in changes {
            if read_sysctl(name).as_ref() == Some(old) {
                set_sysctl(name, new).await?;
            }
        }
        // Writing 0 to the global switch, as `sysctl --system` may, resets all interfaces.
        let bridges = topology.networks.values().map(|spec| spec.vni.bridge_name());
        for bridge in bridges.filter(|bridge| exists(bridge) && !is_on(&ipv4_setting(bridge))) {
            set_sysctl(&ipv4_setting(&bridge), "1").await?;
        }
        Ok(())
    }

    /// Takes the changes back, unless something else has turned forwarding on and may rely on them.
    pub(super) async fn undo(topology: &Topology) -> Result<(), HvError> {
        if is_on(IPV4_SWITCH) {
            return Ok(());
        }
        let mut changes = Vec::from_iter(Self::read(topology).await?.0);
        changes.sort_by_key(|(name, _)| name != IPV6_SWITCH);
        for (name, Change { old, new }) in changes {
            if read_sysctl(&name) == Some(new) {
                set_sysctl(&name, &old).await?;
            }
        }
        Ok(())
    }
}
