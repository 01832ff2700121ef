//! OP_NETWORK_ADD: adds a network.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::{Address, AddressSet, Network, NetworkOptions};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{NetworkUuid, Serial};
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::NetworkAdd;
use gantry_model::rpc::facts::Facts;
use gantry_model::tags::{check_tags, sorted_tags};
use gantry_model::units::Timestamp;

use crate::steps::guest;
use crate::{Hook, HookEnv, HookObject, HookStates, LogicalUnit, one_stage, wrong_input};

fn build_network(op: &NetworkAdd, uuid: NetworkUuid, now: Timestamp) -> Network {
    let mut pools = AddressSet::default();
    let mut reserved = AddressSet::default();
    pools.extend(op.add_pools.iter().copied());
    reserved.extend(op.add_reserved_ips.iter().copied());
    // Reserve the network and broadcast addresses. As in Ganeti, an operator can release them.
    reserved.extend(op.network.iter().flat_map(|net| [net.range().first(), net.range().last()]));
    Network {
        uuid,
        name: op.network_name.clone(),
        subnet: op.network,
        gateway: op.gateway,
        subnet6: op.network6,
        gateway6: op.gateway6,
        mac_prefix: op.mac_prefix,
        options: NetworkOptions {
            name_servers: op.name_servers.clone(),
            search_domains: op.search_domains.clone(),
            mtu: op.mtu.filter(|mtu| *mtu != 0),
        },
        pools,
        reserved,
        rule_sets: Vec::new(),
        private: None,
        ctime: now,
        mtime: now,
        serial: Serial(1),
        tags: sorted_tags(&op.tags),
    }
}

/// Refuses addresses at which no name server can answer.
pub(super) fn check_name_servers(servers: &[Address]) -> Result<(), Fault> {
    match servers.iter().find(|server| server.0.is_unspecified() || server.0.is_multicast()) {
        Some(server) => {
            Err(wrong_input(format!("name_servers: {server} is not the address of a host")))
        }
        None => Ok(()),
    }
}

impl LogicalUnit for NetworkAdd {
    /// The new network.
    type Plan = Network;

    fn check_arguments(&self) -> Result<(), Fault> {
        check_tags(&self.tags)
            .map_err(|error| Fault::new(FaultCode::InvalidTag, error.to_string()))?;
        build_network(self, NetworkUuid(uuid::Uuid::nil()), Timestamp(0))
            .check()
            .map_err(wrong_input)
    }

    /// No object lock is needed, because the state machine rejects a duplicate network name.
    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Network, Fault> {
        check_name_servers(&self.name_servers)?;
        super::check_new_name(state, "network_name", &self.network_name)?;
        let mut new =
            build_network(self, NetworkUuid(guest::derive_uuid(facts, "network", 0)), facts.now);
        let cluster_ips =
            state.cluster_addresses().filter(|ip| self.conflicts_check && new.covers(*ip));
        let cluster_ips: Vec<Address> = cluster_ips.collect();
        new.reserved.extend(cluster_ips);
        Ok(new)
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Network>) -> Option<Hook> {
        Some(Hook::for_master("network-add", HookObject::Network, state))
    }

    fn hook_env(&self, _states: &HookStates<'_>, network: &Network) -> HookEnv {
        super::hook_env(network)
    }

    fn steps(&self, network: &Network, _done: &[StepRecord]) -> Vec<Step> {
        vec![super::store_step("add", network, None)]
    }
}
