//! The locks that keep a change of shared rules apart from the jobs that use those rules.
//!
//! A job that may add a user of a rule set or a network holds that one's lock in shared mode. A
//! change holds it exclusively, so it finds all users in the state, and locks only those.
//! `docs/design/firewall.md` has the details.

use std::collections::BTreeSet;

use gantry_engine::state::ClusterState;
use gantry_model::config::Nic;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::opcodes::NicRequest;

use crate::instance::checks::communication;

type Locks = BTreeSet<(LockName, LockMode)>;

fn shared(names: impl Iterator<Item = LockName>) -> Locks {
    names.map(|name| (name, LockMode::Shared)).collect()
}

/// Locks the rule sets and networks that the requests name, and the communication network if the
/// job may add a NIC there. Unknown names are refused later.
pub(crate) fn for_requests<'a>(
    state: &ClusterState,
    requests: impl Iterator<Item = &'a NicRequest>,
    adds_communication: bool,
) -> Locks {
    let mut names = Vec::new();
    for request in requests {
        names.extend(request.firewall.iter().flat_map(|list| &list.0).map(LockName::rule_set));
        let network = request.requested_network().and_then(|name| state.find_network(name).ok());
        names.extend(network.map(|network| LockName::network_rules(network.uuid)));
    }
    if adds_communication {
        names.extend(communication::find_network(state).map(LockName::network_rules));
    }
    shared(names.into_iter())
}

/// Locks all rule sets and networks, for a job whose opcode does not say which ones it will use. An
/// early step must keep only those of [`for_nics`].
pub(crate) fn for_unknown_nics(state: &ClusterState) -> Locks {
    let rule_sets = state.cluster.iter().flat_map(|cluster| cluster.rule_sets.keys());
    let networks = state.networks.keys().map(|network| LockName::network_rules(*network));
    shared(rule_sets.map(LockName::rule_set).chain(networks))
}

/// The locks that a job keeps until it ends if it gives these NICs to an instance.
pub(crate) fn for_nics(nics: &[Nic]) -> Locks {
    let rule_sets = nics.iter().flat_map(|nic| &nic.firewall.rule_sets);
    let networks = nics.iter().filter_map(|nic| nic.network);
    shared(rule_sets.map(LockName::rule_set).chain(networks.map(LockName::network_rules)))
}

/// Locks the instances that have an affected NIC. The mode is exclusive, because a node gets all
/// rules of a NIC at once: concurrent changes of two of its sets would undo each other.
pub(crate) fn for_users(state: &ClusterState, is_affected: impl Fn(&Nic) -> bool) -> Locks {
    let users = state.instances.values().filter(|instance| {
        instance.nics.iter().any(|nic| super::is_reached(instance, nic, &is_affected))
    });
    users.map(|instance| (LockName::instance(&instance.name), LockMode::Exclusive)).collect()
}
