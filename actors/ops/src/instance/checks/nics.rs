//! Builds and checks new and changed NICs: their networks, and unique MAC and IP addresses.

use std::net::IpAddr;

use gantry_engine::state::{ClusterState, NO_NETWORK};
use gantry_model::config::{Address, Defaults, MacAddress, Network, Nic, NicMode, NicOverrides};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, NicUuid, NodeUuid};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::Step;
use gantry_model::names::{DEVICE_NAME_EXPECTED, is_device_name};
use gantry_model::opcodes::{IpChoice, NicRequest};
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::facts::Facts;

use super::addresses::AddressRules;
use crate::network::overlaps::allocation_locks;
use crate::steps::guest;
use crate::{wrong_input, wrong_state};

/// How many generated MAC addresses are tried. With 20,000 of 16 million in use, one in 800
/// collides. A lower limit could fail by chance; a higher one only delays the error for a full
/// prefix.
const MAC_ATTEMPTS: u32 = 64;

/// The value that removes the name of a device.
const NO_NAME: &str = "none";

/// Returns a device's new name: `requested` if set, otherwise `old`.
pub(crate) fn device_name(requested: Option<&String>, old: Option<&String>) -> Option<String> {
    requested.or(old).filter(|name| !name.eq_ignore_ascii_case(NO_NAME)).cloned()
}

/// Prefixes a fault's message with the NIC that it concerns.
pub(crate) fn with_nic_context(nic: impl std::fmt::Display, fault: Fault) -> Fault {
    Fault { message: format!("interface {nic}: {}", fault.message), ..fault }
}

/// Checks the parts of a request that do not depend on the cluster state.
pub(crate) fn check_request(nic: &NicRequest) -> Result<(), Fault> {
    nic.requested_mac().map(str::parse::<MacAddress>).transpose().map_err(wrong_input)?;
    nic.nicparams().mode.map(NicMode::check_selectable).transpose().map_err(wrong_input)?;
    if nic.name.as_ref().is_some_and(|name| !is_device_name(name)) {
        return Err(wrong_input(format!("its name is not {DEVICE_NAME_EXPECTED}")));
    }
    match nic.ip6 {
        Some(choice @ (IpChoice::Auto | IpChoice::Address(IpAddr::V4(_)))) => {
            Err(wrong_input(format!("ip6: {choice} is not an IPv6 address, pool or none")))
        }
        _ => Ok(()),
    }
}

/// Returns the locks for the networks that the requests name, and for their addresses outside of
/// networks. An unknown network is refused later.
pub(crate) fn network_locks<'a>(
    state: &'a ClusterState,
    requests: impl Iterator<Item = &'a NicRequest> + Clone,
) -> impl Iterator<Item = (LockName, LockMode)> {
    let networks =
        requests.clone().filter_map(|nic| state.find_network(nic.requested_network()?).ok());
    let networks = networks.flat_map(|network| allocation_locks(state, network));
    networks.chain(address_locks(requests))
}

/// Returns the locks for requested addresses outside of networks. Only these locks keep two jobs
/// from assigning the same address, so a job holds them until it ends.
pub(crate) fn address_locks<'a>(
    requests: impl Iterator<Item = &'a NicRequest>,
) -> impl Iterator<Item = (LockName, LockMode)> {
    let without_network = requests.filter(|nic| nic.requested_network().is_none());
    let addresses = without_network.flat_map(|nic| nic.requested_addresses());
    let locks = addresses.map(|ip| (LockName::address(ip), LockMode::Exclusive));
    let mut locks = locks.filter(|(name, _)| *name != all_addresses_lock()).peekable();
    locks.peek().map(|_| (all_addresses_lock(), LockMode::Shared)).into_iter().chain(locks)
}

/// Returns the lock that stands for all addresses. An import holds it exclusively until it has read
/// and reserved its own addresses.
pub(crate) fn all_addresses_lock() -> LockName {
    LockName::address(std::net::Ipv4Addr::UNSPECIFIED.into())
}

/// Adds `locks` to the locks that are kept by each step that releases locks.
pub(crate) fn keep_locks(mut steps: Vec<Step>, locks: &[(LockName, LockMode)]) -> Vec<Step> {
    for kept in steps.iter_mut().filter_map(|step| step.keeps.as_mut()) {
        kept.extend_from_slice(locks);
    }
    steps
}

/// A NIC that enters a private network gets addresses from its pool, unless the request has some.
fn with_default_address(
    request: &NicRequest,
    old: Option<&Nic>,
    network: Option<&Network>,
) -> NicRequest {
    let enters = network.is_some_and(|network| {
        network.private.is_some() && old.is_none_or(|old| old.network != Some(network.uuid))
    });
    if !enters {
        return request.clone();
    }
    NicRequest {
        ip: request.ip.or(Some(IpChoice::Pool)),
        ip6: request.ip6.or(Some(IpChoice::Pool)),
        ..request.clone()
    }
}

/// The context for building the NICs of one instance.
pub(crate) struct NicBuilder<'a> {
    pub(crate) state: &'a ClusterState,
    pub(crate) facts: &'a Facts,
    pub(crate) hypervisor: HypervisorKind,
    /// The primary node.
    pub(crate) node: NodeUuid,
    /// The defaults on the primary node.
    pub(crate) defaults: Defaults<'a>,
    /// `None` for a new instance.
    pub(crate) instance: Option<InstanceUuid>,
    pub(crate) conflicts_check: bool,
    /// Whether the NICs come from an export or a backup.
    pub(crate) is_import: bool,
}

impl NicBuilder<'_> {
    /// Applies `request` to `old`, or builds a new NIC. `others` are the instance's other NICs.
    /// `number` must differ for each request of an opcode, because new IDs are derived from it.
    /// Warnings are appended to `log_lines`.
    pub(crate) fn build(
        &self,
        number: usize,
        request: &NicRequest,
        old: Option<&Nic>,
        others: &[Nic],
        log_lines: &mut Vec<String>,
    ) -> Result<Nic, Fault> {
        let network = self.resolve_network(request, old)?;
        let request = &with_default_address(request, old, network);
        let nicparams = match (network, old) {
            (Some(_), _) => NicOverrides::default(),
            (None, Some(old)) => request.apply_nicparams_to(&old.nicparams),
            (None, None) => request.nicparams(),
        };
        let ip = match request.ip {
            None => old.and_then(|old| old.ip),
            Some(IpChoice::None) => None,
            Some(IpChoice::Address(ip)) => Some(ip),
            Some(IpChoice::Auto) => Some(super::name::resolved_address(self.facts)?),
            Some(IpChoice::Pool) => {
                let network = network.ok_or_else(|| wrong_input("ip=pool needs a network"))?;
                Some(self.address_rules().find_free_address(
                    network,
                    network.main_subnet(),
                    others,
                )?)
            }
        };
        let ip6 = self.choose_ip6(request, old, network, others)?;
        if let (Some(IpAddr::V6(ip)), Some(ip6)) = (ip, ip6) {
            return Err(wrong_input(format!(
                "ip {ip} and ip6 {ip6} are both IPv6 addresses; set one of them to none"
            )));
        }
        let mac = match old.filter(|_| request.mac.is_none()) {
            Some(old) => old.mac,
            None => self.choose_mac(number, request, network, others)?,
        };
        let name = device_name(request.name.as_ref(), old.and_then(|old| old.name.as_ref()));
        if name.is_some() && others.iter().any(|other| other.name == name) {
            return Err(wrong_input("another interface of the instance has this name"));
        }
        let new_id = || NicUuid(guest::derive_uuid(self.facts, &format!("nic {number}"), 0));
        let kept = old.cloned().unwrap_or_else(|| Nic::new(new_id(), mac));
        let network_id = network.map(|network| network.uuid);
        let mut nic = Nic { mac, ip, ip6, name, network: network_id, nicparams, ..kept };
        log_lines.extend(crate::firewall::apply_request(self, request, &mut nic)?);
        if let Some(network) = network.filter(|network| network.private.is_some())
            && !nic.ip.is_some_and(|ip| ip.is_ipv4())
        {
            let name = &network.name;
            return Err(wrong_input(format!(
                "ip: private network {name} needs pool or an IPv4 address"
            )));
        }
        let params = self.defaults.nic_parameters(&nic);
        params.check(nic.addresses().next(), true).map_err(wrong_input)?;
        let unmoved =
            old.filter(|old| old.network == network_id && old.nicparams.link == nic.nicparams.link);
        for ip in nic.addresses() {
            if unmoved.is_some_and(|old| old.addresses().any(|old_ip| old_ip == ip)) {
                continue;
            }
            match network {
                Some(network) => {
                    self.address_rules().check_in_network(network, Address(ip), others)?;
                }
                None if self.conflicts_check => self.check_without_network(&nic, ip)?,
                None => {}
            }
        }
        Ok(nic)
    }

    /// Returns the NIC's `ip6`. Clients written for Ganeti only know `ip`, so it also decides about
    /// an `ip6` that the request does not mention.
    fn choose_ip6(
        &self,
        request: &NicRequest,
        old: Option<&Nic>,
        network: Option<&Network>,
        others: &[Nic],
    ) -> Result<Option<IpAddr>, Fault> {
        let network = match request.ip6 {
            Some(IpChoice::Address(ip)) => return Ok(Some(ip)),
            // `check_request` has refused `auto`.
            Some(IpChoice::None | IpChoice::Auto) => return Ok(None),
            Some(IpChoice::Pool) => {
                network.ok_or_else(|| wrong_input("ip6=pool needs a network"))?
            }
            None => {
                let network_id = network.map(|network| network.uuid);
                let staying = old.filter(|old| request.ip.is_none() || old.network == network_id);
                let kept = staying.and_then(|old| old.ip6);
                let wants_both =
                    request.ip == Some(IpChoice::Pool) && !request.is_for_communication();
                let dual_stack =
                    network.filter(|network| network.subnet.is_some() && network.subnet6.is_some());
                match dual_stack {
                    Some(network) if wants_both && kept.is_none() => network,
                    _ => return Ok(kept),
                }
            }
        };
        self.address_rules().find_free_address(network, network.subnet6, others).map(Some)
    }

    fn resolve_network(
        &self,
        request: &NicRequest,
        old: Option<&Nic>,
    ) -> Result<Option<&Network>, Fault> {
        let network = match &request.network {
            Some(requested) => {
                requested.0.as_ref().map(|name| self.state.find_network(name)).transpose()?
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

    fn address_rules(&self) -> AddressRules<'_> {
        let Self { state, defaults, instance, conflicts_check, .. } = *self;
        AddressRules { state, defaults, instance, conflicts_check }
    }

    /// Checks an address without a network. No network's pool may be able to assign it, and it must
    /// be unique on its link.
    fn check_without_network(&self, nic: &Nic, ip: IpAddr) -> Result<(), Fault> {
        let Self { state, defaults, .. } = self;
        let link = defaults.nic_parameters(nic).link;
        let mut connected =
            state.networks.values().filter(|network| defaults.connection(network.uuid).is_some());
        let users = state.instances_with_address(ip).into_iter();
        let mut others = users.filter(|other| Some(other.uuid) != self.instance);
        let conflicts = |other: &Nic, node| {
            other.addresses().any(|other_ip| other_ip == ip)
                && state
                    .defaults_on(node)
                    .is_some_and(|defaults| defaults.nic_parameters(other).link == link)
        };
        let text = if let Some(network) = connected.find(|network| network.covers(Address(ip))) {
            format!("address {ip} belongs to network {0}; add network={0}", network.name)
        } else if let Some(other) =
            others.find(|instance| instance.nics.iter().any(|nic| conflicts(nic, instance.primary)))
        {
            let name = &other.name;
            format!("instance {name} already has address {ip} on link {link:?}; choose another")
        } else if state.cluster_addresses().any(|address| address.0 == ip) {
            format!("address {ip} belongs to a node or the master; choose another")
        } else if state.address_owner(NO_NETWORK, Address(ip)).is_some() {
            format!("an instance that is being imported has address {ip}; choose another")
        } else {
            return Ok(());
        };
        Err(Fault::new(FaultCode::ResourceNotUnique, text + ", or use --no-conflicts-check"))
    }

    /// Returns the requested MAC address, or generates one from a prefix and the seed in the facts.
    fn choose_mac(
        &self,
        number: usize,
        request: &NicRequest,
        network: Option<&Network>,
        others: &[Nic],
    ) -> Result<MacAddress, Fault> {
        let is_free = |mac: &MacAddress| {
            self.state.macs.get(mac).is_none_or(|owner| Some(*owner) == self.instance)
                && others.iter().all(|other| other.mac != *mac)
        };
        if let Some(mac) = request.requested_mac() {
            let mac: MacAddress = mac.parse().map_err(wrong_input)?;
            let text = format!("MAC address {mac} already in use in cluster");
            return Some(mac).filter(is_free).ok_or(Fault::new(FaultCode::ResourceNotUnique, text));
        }
        let network_prefix = network.and_then(|network| network.mac_prefix);
        let prefix = network_prefix
            .map_or_else(|| self.defaults.cluster.mac_prefix.clone(), |prefix| prefix.to_string());
        let mut candidates = (0..MAC_ATTEMPTS).filter_map(|attempt| {
            let bytes =
                guest::derive_uuid(self.facts, &format!("mac {number}"), attempt).into_bytes();
            format!("{prefix}:{:02x}:{:02x}:{:02x}", bytes[0], bytes[1], bytes[2]).parse().ok()
        });
        candidates.find(is_free).ok_or_else(|| {
            let text =
                format!("no free MAC address found with prefix {prefix}: give one, or try again");
            Fault::new(FaultCode::InsufficientResources, text).into_retryable()
        })
    }
}
