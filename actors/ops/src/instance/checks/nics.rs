//! New and changed interfaces: networks, and MAC and IP addresses that nobody else has (rows P55,
//! P72, P78, P79).

use std::net::IpAddr;

use gantry_engine::state::{ClusterState, NO_NETWORK};
use gantry_model::config::{Address, Defaults, Network, Nic, NicOverrides, parse_mac};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, NicUuid};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::Step;
use gantry_model::names::{DEVICE_NAME, is_device_name};
use gantry_model::opcodes::{IpChoice, NicRequest};
use gantry_model::rpc::facts::Facts;

use crate::steps::guest;
use crate::{wrong_input, wrong_state};

/// How often a made-up MAC address is looked for. With 20,000 of 16 million taken, one in 800 is
/// taken; lower could fail by chance, higher only delays saying that a prefix is full.
const MAC_ATTEMPTS: u32 = 64;

/// The word that removes the name of a device.
const NO_NAME: &str = "none";

/// The name of a device that was called `old`.
pub(crate) fn device_name(given: Option<&String>, old: Option<&String>) -> Option<String> {
    given.or(old).filter(|name| !name.eq_ignore_ascii_case(NO_NAME)).cloned()
}

/// Says which interface a refusal is about.
pub(crate) fn of_nic(nic: impl std::fmt::Display, fault: Fault) -> Fault {
    Fault { message: format!("interface {nic}: {}", fault.message), ..fault }
}

/// What can be said of a request without any state.
pub(crate) fn check_request(nic: &NicRequest) -> Result<(), Fault> {
    nic.own_mac().map(parse_mac).transpose().map_err(wrong_input)?;
    if nic.name.as_ref().is_some_and(|name| !is_device_name(name)) {
        return Err(wrong_input(format!("its name is not {DEVICE_NAME}")));
    }
    Ok(())
}

/// The networks that these requests name, and their addresses outside of networks. A network that
/// does not exist is refused later.
pub(crate) fn network_locks<'a>(
    state: &'a ClusterState,
    requests: impl Iterator<Item = &'a NicRequest> + Clone,
) -> impl Iterator<Item = (LockName, LockMode)> {
    let networks = requests.clone().filter_map(|nic| state.find_network(nic.own_network()?).ok());
    let networks = networks.map(|network| (LockName::network(network.uuid), LockMode::Exclusive));
    networks.chain(address_locks(requests))
}

/// Nothing but these locks keeps two jobs from giving out the same address, so they stay to the
/// end.
pub(crate) fn address_locks<'a>(
    requests: impl Iterator<Item = &'a NicRequest>,
) -> impl Iterator<Item = (LockName, LockMode)> {
    let all = requests.filter_map(|nic| match (nic.ip, nic.own_network()) {
        (Some(IpChoice::Address(ip)), None) => Some((LockName::address(ip), LockMode::Exclusive)),
        _ => None,
    });
    let mut all = all.filter(|(name, _)| *name != any_address()).peekable();
    all.peek().map(|_| (any_address(), LockMode::Shared)).into_iter().chain(all)
}

/// Stands for all addresses. An import holds it alone until it has read and reserved its own.
pub(crate) fn any_address() -> LockName {
    LockName::address(std::net::Ipv4Addr::UNSPECIFIED.into())
}

/// Lets the steps that release locks keep these, too.
pub(crate) fn keeping(mut steps: Vec<Step>, locks: &[(LockName, LockMode)]) -> Vec<Step> {
    for kept in steps.iter_mut().filter_map(|step| step.keeps.as_mut()) {
        kept.extend_from_slice(locks);
    }
    steps
}

/// What the interfaces of one instance are made from.
pub(crate) struct Wiring<'a> {
    pub(crate) state: &'a ClusterState,
    pub(crate) facts: &'a Facts,
    /// Those of the primary node.
    pub(crate) defaults: Defaults<'a>,
    /// `None` for a new instance.
    pub(crate) instance: Option<InstanceUuid>,
    pub(crate) conflicts_check: bool,
}

impl Wiring<'_> {
    /// The interface that `request` makes of `old`, beside the instance's `others`. `number` is
    /// different for each request of an opcode.
    pub(crate) fn nic(
        &self,
        (number, request): (usize, &NicRequest),
        old: Option<&Nic>,
        others: &[Nic],
    ) -> Result<Nic, Fault> {
        let network = self.network(request, old)?;
        let nicparams = match (network, old) {
            (Some(_), _) => NicOverrides::default(),
            (None, Some(old)) => request.nicparams_over(&old.nicparams),
            (None, None) => request.nicparams(),
        };
        let ip = match request.ip {
            None => old.and_then(|old| old.ip),
            Some(IpChoice::None) => None,
            Some(IpChoice::Address(ip)) => Some(ip),
            Some(IpChoice::Auto) => Some(super::name::resolved(self.facts)?),
            Some(IpChoice::Pool) => Some(self.free_address(network, others)?),
        };
        let mac = match old.filter(|_| request.mac.is_none()) {
            Some(old) => old.mac.clone(),
            None => self.mac((number, request), network, others)?,
        };
        let name = device_name(request.name.as_ref(), old.and_then(|old| old.name.as_ref()));
        if name.is_some() && others.iter().any(|other| other.name == name) {
            return Err(wrong_input("another interface of the instance has this name"));
        }
        let new_id = || NicUuid(guest::derived(self.facts, &format!("nic {number}"), 0));
        let uuid = old.map_or_else(new_id, |old| old.uuid);
        let network_id = network.map(|n| n.uuid);
        let nic = Nic { uuid, mac, ip, name, network: network_id, nicparams };
        self.defaults.nic_parameters(&nic).check(ip, true).map_err(wrong_input)?;
        let is_new = old.is_none_or(|old| {
            (old.ip, old.network, &old.nicparams.link) != (ip, network_id, &nic.nicparams.link)
        });
        match (ip.filter(|_| is_new), network) {
            (Some(ip), Some(network)) => self.check_in(network, Address(ip), others)?,
            (Some(ip), None) if self.conflicts_check => self.check_outside(&nic, ip)?,
            _ => {}
        }
        Ok(nic)
    }

    fn network(&self, request: &NicRequest, old: Option<&Nic>) -> Result<Option<&Network>, Fault> {
        let network = match &request.network {
            Some(given) => {
                given.0.as_ref().map(|name| self.state.find_network(name)).transpose()?
            }
            None => old.and_then(|old| self.state.networks.get(&old.network?)),
        };
        let Some(network) = network else { return Ok(None) };
        let name = &network.name;
        if request.nicparams() != NicOverrides::default() {
            let text = format!("mode, link and vlan cannot be set, they come from network {name}");
            return Err(wrong_input(text));
        }
        if self.defaults.connection(network.uuid).is_none() {
            let group = self.defaults.group.map_or("", |group| group.name.as_str());
            return Err(wrong_state(format!(
                "network {name} is not connected to node group {group}; connect it with \
                 `gnt-network connect`"
            )));
        }
        Ok(Some(network))
    }

    fn free_address(&self, network: Option<&Network>, others: &[Nic]) -> Result<IpAddr, Fault> {
        let network = network.ok_or_else(|| wrong_input("ip=pool needs a network"))?;
        // Nodes may have joined since the network was added.
        let of_cluster: Vec<_> = self.state.cluster_addresses().collect();
        let is_free = |address: &Address| {
            !of_cluster.contains(address)
                && self.state.address_owner(network.uuid, *address).is_none()
                && !has_address(others, network, *address)
        };
        let found = network.allocatable().addresses().find(is_free);
        found.map(|address| address.0).ok_or_else(|| {
            let text = format!("network {} has no free address", network.name);
            Fault::new(FaultCode::InsufficientResources, text)
        })
    }

    fn check_in(&self, network: &Network, ip: Address, others: &[Nic]) -> Result<(), Fault> {
        let name = &network.name;
        if !network.covers(ip) {
            return Err(wrong_input(format!("IP address {ip} is not in network {name}")));
        }
        let owner = self.state.address_owner(network.uuid, ip);
        let text = if let Some(owner) = owner.filter(|owner| Some(*owner) != self.instance) {
            let owner = self.state.name_of(owner.0).unwrap_or_else(|| "a new instance".into());
            format!("IP address {ip} of network {name} is in use by {owner}")
        } else if has_address(others, network, ip) {
            format!("another interface of the instance has IP address {ip}")
        } else if self.conflicts_check
            && self.state.cluster_addresses().any(|own| own == ip)
            && !network.external().contains(ip)
        {
            format!(
                "IP address {ip} belongs to a node or the master; --no-conflicts-check takes it"
            )
        } else if self.conflicts_check && network.external().contains(ip) {
            format!("IP address {ip} is reserved in network {name}; --no-conflicts-check takes it")
        } else {
            return Ok(());
        };
        Err(Fault::new(FaultCode::ResourceNotUnique, text))
    }

    /// An address without a network must not be one that a pool could hand out, and two interfaces
    /// on one link with the same address would not both be reached.
    fn check_outside(&self, nic: &Nic, ip: IpAddr) -> Result<(), Fault> {
        let Self { state, defaults, .. } = self;
        let link = defaults.nic_parameters(nic).link;
        let mut connected =
            state.networks.values().filter(|n| defaults.connection(n.uuid).is_some());
        let mut others = state.instances.values().filter(|other| Some(other.uuid) != self.instance);
        let same = |other: &Nic, node| {
            other.ip == Some(ip)
                && state.defaults_on(node).is_some_and(|it| it.nic_parameters(other).link == link)
        };
        let text = if let Some(network) = connected.find(|network| network.covers(Address(ip))) {
            format!("address {ip} belongs to network {0}; add network={0}", network.name)
        } else if let Some(other) = others.find(|it| it.nics.iter().any(|n| same(n, it.primary))) {
            let name = &other.name;
            format!("instance {name} already has address {ip} on link {link:?}; choose another")
        } else if state.cluster_addresses().any(|own| own.0 == ip) {
            format!("address {ip} belongs to a node or the master; choose another")
        } else if state.address_owner(NO_NETWORK, Address(ip)).is_some() {
            format!("an instance that is being imported has address {ip}; choose another")
        } else {
            return Ok(());
        };
        Err(Fault::new(FaultCode::ResourceNotUnique, text + ", or use --no-conflicts-check"))
    }

    /// The one that was asked for, or a prefix and three bytes that follow from the facts.
    fn mac(
        &self,
        (number, request): (usize, &NicRequest),
        network: Option<&Network>,
        others: &[Nic],
    ) -> Result<String, Fault> {
        let is_free = |mac: &String| {
            self.state.macs.get(mac).is_none_or(|owner| Some(*owner) == self.instance)
                && others.iter().all(|other| other.mac != *mac)
        };
        if let Some(mac) = request.own_mac() {
            let mac = parse_mac(mac).map_err(wrong_input)?;
            let text = format!("MAC address {mac} already in use in cluster");
            return Some(mac).filter(is_free).ok_or(Fault::new(FaultCode::ResourceNotUnique, text));
        }
        let own = network.and_then(|network| network.mac_prefix);
        let prefix =
            own.map_or_else(|| self.defaults.cluster.mac_prefix.clone(), |p| p.to_string());
        let mut tried = (0..MAC_ATTEMPTS).map(|attempt| {
            let bytes = guest::derived(self.facts, &format!("mac {number}"), attempt).into_bytes();
            format!("{prefix}:{:02x}:{:02x}:{:02x}", bytes[0], bytes[1], bytes[2])
        });
        tried.find(is_free).ok_or_else(|| {
            let text =
                format!("no free MAC address found with prefix {prefix}: give one, or try again");
            Fault::new(FaultCode::InsufficientResources, text).retry_later()
        })
    }
}

fn has_address(nics: &[Nic], network: &Network, address: Address) -> bool {
    nics.iter().any(|nic| (nic.network, nic.ip) == (Some(network.uuid), Some(address.0)))
}
