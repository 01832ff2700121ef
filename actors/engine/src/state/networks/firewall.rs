//! The cluster's firewall rule sets, and the rules that they give to a NIC.

use std::sync::Arc;

use gantry_model::config::Nic;
use gantry_model::config::firewall::{NicFirewall, RULE_SETS_MAX, Rule};
use gantry_model::config::running::Grants;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NetworkUuid;
use gantry_model::names::RuleSetName;

use crate::state::ClusterState;
use crate::state::find::refuse;

impl ClusterState {
    /// The rules of a set.
    ///
    /// # Errors
    /// `UnknownEntity` if there is no such set.
    pub fn find_rule_set(&self, name: &RuleSetName) -> Result<&[Rule], Fault> {
        let rules = self.cluster.as_ref().and_then(|cluster| cluster.rule_sets.get(name));
        rules.map(Vec::as_slice).ok_or_else(|| {
            let text = format!("rule set {name} does not exist; `gantry firewall add` creates it");
            Fault::new(FaultCode::UnknownEntity, text)
        })
    }

    /// The rule sets that apply to a NIC, in order: its own, then those of its network.
    #[must_use]
    pub fn rule_sets_of<'a>(&'a self, nic: &'a Nic) -> Vec<&'a RuleSetName> {
        let network = nic.network.and_then(|network| self.networks.get(&network));
        let inherited = network.into_iter().flat_map(|network| &network.rule_sets);
        nic.firewall.rule_sets.iter().chain(inherited).collect()
    }

    /// The firewall settings of a NIC with the rules filled in, as a node needs them.
    ///
    /// # Errors
    /// `UnknownEntity` if one of its rule sets does not exist.
    pub fn firewall_of(&self, nic: &Nic) -> Result<NicFirewall, Fault> {
        let rules = self.join_rule_sets(self.rule_sets_of(nic))?;
        Ok(NicFirewall { rules, ..nic.firewall.clone() })
    }

    /// Like [`Self::firewall_of`], but for the guest of the last start, which has `grants`. Its NIC
    /// may still be in a former network.
    ///
    /// # Errors
    /// `UnknownEntity` if one of its rule sets does not exist.
    pub fn running_firewall_of(&self, grants: &Grants, nic: &Nic) -> Result<NicFirewall, Fault> {
        let Some(former) = grants.before_pending_change(nic) else { return self.firewall_of(nic) };
        let mut firewall = self.firewall_of(&former)?;
        if let Some(last_rules) = former.firewall.rules {
            firewall.rules.get_or_insert_default().extend(last_rules);
        }
        Ok(firewall)
    }

    /// Leaves the rules of a network that is being removed to the guests that are still in it.
    pub(in crate::state) fn keep_rules_of_network(
        &mut self,
        uuid: NetworkUuid,
    ) -> Result<(), Fault> {
        let Some(network) = self.networks.get(&uuid) else { return Ok(()) };
        let rules = self.join_rule_sets(network.rule_sets.iter().collect())?;
        let users =
            self.instances.values().filter(|instance| instance.grants.has_former_nic_in(uuid));
        let users: Vec<_> = users.map(|instance| instance.uuid).collect();
        for user in users {
            self.change_grants(user, |grants| {
                grants.record_removed_network(uuid, rules.as_deref());
            });
        }
        Ok(())
    }

    /// The rules of these sets in order, or `None` if there is no set.
    fn join_rule_sets(&self, names: Vec<&RuleSetName>) -> Result<Option<Vec<Rule>>, Fault> {
        let mut rules: Option<Vec<Rule>> = None;
        for name in names {
            rules.get_or_insert_default().extend_from_slice(self.find_rule_set(name)?);
        }
        Ok(rules)
    }

    pub(in crate::state) fn set_rule_set(
        &mut self,
        name: &RuleSetName,
        rules: Option<&[Rule]>,
    ) -> Result<(), Fault> {
        let Some(cluster) = &mut self.cluster else {
            return refuse(FaultCode::WrongState, "there is no cluster");
        };
        let rule_sets = &mut Arc::make_mut(cluster).rule_sets;
        rule_sets.remove(name);
        rule_sets.extend(rules.map(|rules| (name.clone(), rules.to_vec())));
        if rule_sets.len() > RULE_SETS_MAX {
            let text = format!("a cluster can have at most {RULE_SETS_MAX} rule sets");
            return refuse(FaultCode::InsufficientResources, text);
        }
        Ok(())
    }
}
