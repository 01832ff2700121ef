//! OP_NETWORK_CREATE: creates a private network.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::private_network::{PrivateNetwork, Vni};
use gantry_model::config::{AddressRange, AddressSet, Network, NetworkOptions, Subnet};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{NetworkUuid, NodeUuid, Serial};
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::names::NetworkName;
use gantry_model::opcodes::NetworkCreate;
use gantry_model::rpc::facts::{FactQuery, Facts};
use serde::{Deserialize, Serialize};

use super::survey::{self, Surveys};
use crate::steps::guest;
use crate::{
    Hook, HookEnv, HookObject, HookStates, LogicalUnit, log_entry, one_stage, wrong_input,
    wrong_state,
};

/// The prefix length of a chosen subnet: 3,582 addresses for guests, and 511 for nodes.
const PREFIX_LEN: u8 = 20;

/// The prefix lengths that a user can give. A smaller subnet has no room for the nodes, and the
/// members of a larger one would not fit into one message.
const PREFIX_LENS: RangeInclusive<u8> = 16..=26;

/// The private ranges (RFC 1918) in order of preference, as first address and prefix length. Sites
/// and VPNs mostly use the lower half of 10/8, and Docker and home routers the last two.
const RANGES: [([u8; 4], u8); 4] =
    [([10, 128, 0, 0], 9), ([10, 0, 0, 0], 9), ([172, 16, 0, 0], 12), ([192, 168, 0, 0], 16)];

/// What a tunnel over IPv4 carries if the nodes have Ethernet's usual MTU. The default is never
/// higher, because a node that joins later may lack jumbo frames.
const MTU_DEFAULT: u32 = 1_450;

/// The plan for a new private network.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    network: Network,
    log_lines: Vec<String>,
}

/// A subnet that is in use, with a phrase that says by what.
type Taken = (Subnet, String);

fn taken_subnets(state: &ClusterState, surveys: &Surveys<'_>) -> Vec<Taken> {
    let mut taken = Vec::new();
    for network in state.networks.values() {
        let subnets = network.subnet.into_iter().chain(network.subnet6);
        taken.extend(subnets.map(|subnet| (subnet, format!("network {}", network.name))));
    }
    for (node, survey) in &surveys.answers {
        let routes = survey.routes.iter();
        taken.extend(
            routes.map(|route| (*route, format!("{route}, which node {} uses", node.name))),
        );
    }
    for address in state.cluster_addresses() {
        let host = Subnet::containing(address.0, if address.0.is_ipv4() { 32 } else { 128 });
        taken.extend(host.map(|host| (host, format!("the cluster's address {address}"))));
    }
    taken
}

fn check_free(field: &str, subnet: Subnet, taken: &[Taken]) -> Result<Subnet, Fault> {
    match taken.iter().find(|(other, _)| other.overlaps(subnet)) {
        Some((_, user)) => Err(wrong_state(format!(
            "{field}: {subnet} overlaps {user}; give another one, or leave the choice to Gantry"
        ))),
        None => Ok(subnet),
    }
}

/// Starts at a random place, so that two clusters can be merged or routed to each other later.
fn choose_subnet(random: u32, taken: &[Taken]) -> Result<Subnet, Fault> {
    let candidates = RANGES.into_iter().flat_map(|(first, prefix_len)| {
        let n_subnets = 1 << (PREFIX_LEN - prefix_len);
        (0..n_subnets).filter_map(move |step| {
            let number = random.wrapping_add(step) % n_subnets;
            let address =
                Ipv4Addr::from_bits(u32::from_be_bytes(first) + (number << (32 - PREFIX_LEN)));
            Subnet::containing(address.into(), PREFIX_LEN)
        })
    });
    let mut free =
        candidates.filter(|subnet| taken.iter().all(|(other, _)| !other.overlaps(*subnet)));
    free.next().ok_or_else(|| {
        let text = "subnet: the nodes route all private ranges; choose one with --subnet";
        Fault::new(FaultCode::InsufficientResources, text)
    })
}

/// A unique local prefix with a random global ID (RFC 4193).
fn random_subnet6(random: u64) -> Option<Subnet> {
    let prefix = 0xfd << 120 | u128::from(random >> 24) << 80;
    Subnet::containing(Ipv6Addr::from_bits(prefix).into(), 64)
}

pub(super) fn choose_mtu(requested: Option<u32>, surveys: &Surveys<'_>) -> Result<u32, Fault> {
    let limits =
        surveys.answers.iter().filter_map(|(node, survey)| Some((survey.tunnel_mtu?, node)));
    match (requested, limits.min_by_key(|(limit, _)| *limit)) {
        (Some(mtu), Some((limit, node))) if mtu > limit => Err(wrong_state(format!(
            "mtu: the tunnels of node {} carry at most {limit} bytes; give a lower MTU, or raise \
             that of the node's interface",
            node.name
        ))),
        (Some(mtu), _) => Ok(mtu),
        (None, lowest) => Ok(lowest.map_or(MTU_DEFAULT, |(limit, _)| limit.min(MTU_DEFAULT))),
    }
}

/// Makes a DNS label of the name, below the top-level domain that is reserved for private use.
fn domain_of(name: &NetworkName) -> String {
    let words = name.as_str().split(|c: char| !c.is_ascii_alphanumeric());
    let mut label = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-");
    label.truncate(63);
    let label = label.trim_end_matches('-').to_ascii_lowercase();
    format!("{}.internal", if label.is_empty() { "gantry" } else { &label })
}

/// The first seven eighths of the subnet. The rest is for the nodes, however many guests there are.
fn guest_pool(subnet: Subnet) -> Option<AddressRange> {
    let range = subnet.range();
    let n_addresses = i32::try_from(range.size() / 8 * 7).ok()?;
    AddressRange::new(range.first(), range.first().offset(n_addresses - 1)?)
}

fn build_network(
    op: &NetworkCreate,
    state: &ClusterState,
    facts: &Facts,
    surveys: &Surveys<'_>,
) -> Result<Network, Fault> {
    let uuid = guest::derive_uuid(facts, "network", 0);
    // The version and the variant of a UUID are in its middle.
    let (random, _, _, tail) = uuid.as_fields();
    let taken = taken_subnets(state, surveys);
    let subnet = match op.subnet {
        Some(subnet) => check_free("subnet", subnet, &taken)?,
        None => choose_subnet(random, &taken)?,
    };
    let subnet6 = match op.subnet6 {
        Some(subnet) => Some(check_free("subnet6", subnet, &taken)?),
        None => random_subnet6(u64::from_le_bytes(*tail)),
    };
    let gateway_of = |subnet: Subnet| subnet.range().first().offset(1);
    let gateway = gateway_of(subnet);
    let domain = domain_of(&op.network_name);
    let mut pools = AddressSet::default();
    pools.extend(guest_pool(subnet));
    let mut reserved = AddressSet::default();
    reserved.extend([subnet.range().first(), subnet.range().last()]);
    Ok(Network {
        uuid: NetworkUuid(uuid),
        name: op.network_name.clone(),
        subnet: Some(subnet),
        gateway,
        subnet6,
        gateway6: subnet6.and_then(gateway_of),
        mac_prefix: None,
        options: NetworkOptions {
            name_servers: gateway.into_iter().collect(),
            search_domains: vec![domain.clone()],
            mtu: Some(choose_mtu(op.mtu, surveys)?),
        },
        pools,
        reserved,
        rule_sets: Vec::new(),
        private: Some(PrivateNetwork {
            vni: Vni::from_random(random.rotate_right(8)),
            domain,
            project: op.project.clone(),
            node_addresses: BTreeMap::new(),
            forwards: Vec::new(),
        }),
        ctime: facts.now,
        mtime: facts.now,
        serial: Serial(1),
        tags: Vec::new(),
    })
}

fn describe(network: &Network) -> String {
    let subnets = network.subnet.iter().chain(&network.subnet6).map(ToString::to_string);
    format!(
        " - INFO: Network {} has the subnets {}, and its guests have names in {}",
        network.name,
        subnets.collect::<Vec<_>>().join(" and "),
        domain_of(&network.name)
    )
}

impl LogicalUnit for NetworkCreate {
    type Plan = Plan;

    const ON_MASTER_ONLY: bool = true;

    fn check_arguments(&self) -> Result<(), Fault> {
        // Loopback, link-local and multicast addresses cannot be routed to guests.
        let is_unicast = |subnet: &Subnet| match subnet.range().first().0 {
            IpAddr::V4(ip) => {
                (1..224).contains(&ip.octets()[0]) && !ip.is_loopback() && !ip.is_link_local()
            }
            IpAddr::V6(ip) => ip.is_unique_local() || ip.segments()[0] >> 13 == 1,
        };
        let fits = |subnet: &Subnet| subnet.is_ipv4() && PREFIX_LENS.contains(&subnet.prefix_len());
        if let Some(subnet) = self.subnet.filter(|subnet| !fits(subnet) || !is_unicast(subnet)) {
            return Err(wrong_input(format!(
                "subnet: {subnet} must be a routable IPv4 subnet with a prefix from /{} to /{}",
                PREFIX_LENS.start(),
                PREFIX_LENS.end()
            )));
        }
        let fits = |subnet: &Subnet| !subnet.is_ipv4() && subnet.prefix_len() == 64;
        if let Some(subnet) = self.subnet6.filter(|subnet| !fits(subnet) || !is_unicast(subnet)) {
            return Err(wrong_input(format!("subnet6: {subnet} must be a routable IPv6 /64")));
        }
        Ok(())
    }

    /// No lock is needed, because the state machine rejects a duplicate name or subnet.
    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        Ok(survey::queries(state))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        super::check_new_name(state, "network_name", &self.network_name)?;
        if let Some(project) = &self.project {
            state.find_project(project)?;
        }
        let surveys = survey::read(state, facts)?;
        let network = build_network(self, state, facts, &surveys)?;
        network.check().map_err(wrong_input)?;
        let mut log_lines = vec![describe(&network)];
        for (node, survey) in &surveys.answers {
            log_lines.extend(survey.problems.iter().map(|problem| {
                format!(" - WARNING: On node {}, {}; {}", node.name, problem.text, problem.fix)
            }));
        }
        log_lines.extend(surveys.warnings);
        Ok(Plan { network, log_lines })
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        Some(Hook::for_master("network-add", HookObject::Network, state))
    }

    fn hook_env(&self, _states: &HookStates<'_>, plan: &Plan) -> HookEnv {
        super::hook_env(&plan.network)
    }

    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        let store = super::store_step("create", &plan.network, None);
        vec![store.with_optional_message(log_entry(&plan.log_lines)), super::await_nodes_step()]
    }
}
