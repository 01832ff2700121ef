//! OP_NETWORK_SET_PARAMS: modifies a network.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Network;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::NetworkSetParams;
use gantry_model::rpc::facts::{FactQuery, Facts};

use super::survey;
use crate::{Hook, HookEnv, HookObject, HookStates, LogicalUnit, wrong_input, wrong_state};

impl LogicalUnit for NetworkSetParams {
    /// The modified network, with its old serial.
    type Plan = Network;

    fn check_arguments(&self) -> Result<(), Fault> {
        if *self == Self::new(self.network_name.clone()) {
            Err(wrong_input("Please pass at least one modification"))
        } else {
            Ok(())
        }
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        super::lock(state, &self.network_name)
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let network = state.find_network(&self.network_name)?;
        if network.private.is_some() {
            return Ok(if self.mtu.is_some() { survey::queries(state) } else { Vec::new() });
        }
        let groups = state.groups_connected_to(network.uuid).filter(|_| self.network6.is_some());
        let hosts =
            groups.flat_map(|group| state.nodes_in(group.uuid)).filter(|node| !node.offline);
        Ok(hosts.map(|node| (node.uuid, FactQuery::HealthCheck(Box::default()))).collect())
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Network, Fault> {
        let old = state.find_network(&self.network_name)?;
        if self.gateway.is_some() || self.network6.is_some() || self.gateway6.is_some() {
            super::refuse_private(old, "its subnets and gateways cannot change")?;
        }
        if self.mtu == Some(0) {
            super::refuse_private(old, "it needs an MTU")?;
        }
        if old.private.is_some() && self.mtu.is_some() {
            super::create::choose_mtu(self.mtu, &survey::read(state, facts)?)?;
        }
        let mut new = Network {
            gateway: self.gateway.map_or(old.gateway, |value| value.0),
            subnet6: self.network6.map_or(old.subnet6, |value| value.0),
            gateway6: self.gateway6.map_or(old.gateway6, |value| value.0),
            mac_prefix: self.mac_prefix.map_or(old.mac_prefix, |value| value.0),
            ..old.as_ref().clone()
        };
        if let Some(name_servers) = &self.name_servers {
            super::add::check_name_servers(name_servers)?;
            new.options.name_servers.clone_from(name_servers);
        }
        if let Some(search_domains) = &self.search_domains {
            new.options.search_domains.clone_from(search_domains);
        }
        if let Some(mtu) = self.mtu {
            new.options.mtu = (mtu != 0).then_some(mtu);
        }
        if let Some(range) = self.remove_reserved_ips.iter().find(|range| !old.covers(**range)) {
            return Err(wrong_input(format!("remove_reserved_ips: {range} is not in the network")));
        }
        for range in &self.remove_reserved_ips {
            new.reserved.remove(*range);
        }
        for range in &self.remove_pools {
            new.pools.remove(*range);
        }
        new.reserved.extend(self.add_reserved_ips.iter().copied());
        new.pools.extend(self.add_pools.iter().copied());
        new.check().map_err(wrong_input)?;
        if new.subnet6.is_some() && new.subnet6 != old.subnet6 {
            // An overlap of the IPv4 subnets has been accepted before.
            let added = Network { subnet: None, ..new.clone() };
            for group in state.groups_connected_to(old.uuid) {
                let Some(link) = group.networks.get(&old.uuid) else { continue };
                super::overlaps::check_disjoint(state, &added, group, link)?;
                super::overlaps::reserve_node_addresses(state, facts, link, &mut new);
            }
        }
        let before = old.external_addresses();
        let after = new.external_addresses();
        let is_lost = |ip| !new.covers(ip) || (after.contains(ip) && !before.contains(ip));
        if let Some((ip, owner)) = state.used_addresses(old.uuid).find(|(ip, _)| is_lost(*ip)) {
            let owner = state.name_of(owner.0).unwrap_or_else(|| "a new instance".into());
            return Err(wrong_state(format!("IP address {ip} is in use by {owner}")));
        }
        Ok(new)
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Network>) -> Option<Hook> {
        Some(Hook::for_master("network-modify", HookObject::Network, state))
    }

    fn hook_env(&self, _states: &HookStates<'_>, network: &Network) -> HookEnv {
        super::hook_env(network)
    }

    fn steps(&self, network: &Network, _done: &[StepRecord]) -> Vec<Step> {
        let note = concerns_guests(self).then(|| {
            " - INFO: Running guests keep the old values until Gantry starts them again".to_owned()
        });
        vec![super::store_step("modify", network, Some(network.serial)).with_optional_message(note)]
    }
}

/// Whether the opcode sets a value that guests get when they start.
fn concerns_guests(op: &NetworkSetParams) -> bool {
    op.gateway.is_some()
        || op.network6.is_some()
        || op.gateway6.is_some()
        || op.name_servers.is_some()
        || op.search_domains.is_some()
        || op.mtu.is_some()
}
