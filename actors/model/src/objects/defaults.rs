//! Inheritance: cluster, then node group, then the node or interface itself (rows P3, P11, P12,
//! P15, P78). Nothing else combines these levels.
//!
//! Deliberately absent: hypervisor and backend parameters, which groups do not have.

use std::collections::BTreeMap;

use serde_json::Value;

use super::settings::filled;
use super::{
    Cluster, InstancePolicy, NODE_PARAMETERS, Nic, NicOverrides, NicParams, NodeGroup,
    disk_parameters_of,
};
use crate::ids::NetworkUuid;

type Plain = BTreeMap<String, String>;

/// What the nodes and instances of a group inherit.
#[derive(Clone, Copy, Debug)]
pub struct Defaults<'a> {
    pub cluster: &'a Cluster,
    /// `None` gives the values of the cluster alone.
    pub group: Option<&'a NodeGroup>,
}

impl<'a> Defaults<'a> {
    /// The values of the cluster alone.
    #[must_use]
    pub fn of(cluster: &'a Cluster) -> Self {
        Self { cluster, group: None }
    }

    /// One parameter of a node that has the values `own`, if any level sets it.
    #[must_use]
    pub fn node_parameter(self, own: &'a Plain, name: &str) -> Option<&'a str> {
        let of_group = || self.group?.settings.ndparams.get(name);
        let of_cluster = || self.cluster.settings.ndparams.get(name);
        own.get(name).or_else(of_group).or_else(of_cluster).map(String::as_str)
    }

    /// All parameters of a node that has the values `own`, as a JSON object.
    #[must_use]
    pub fn node_parameters(self, own: &'a Plain) -> Value {
        filled(NODE_PARAMETERS, |name| self.node_parameter(own, name))
    }

    /// The out-of-band program of a node. `!` means that the inherited one cannot reach it (X201).
    #[must_use]
    pub fn oob_program(self, own: &'a Plain) -> Option<&'a str> {
        self.node_parameter(own, "oob_program").filter(|program| !["", "!"].contains(program))
    }

    /// All parameters of a disk template, as a JSON object.
    #[must_use]
    pub fn disk_parameters(self, template: &str) -> Value {
        let of_group = self.group.and_then(|group| group.settings.diskparams.get(template));
        let levels = [of_group, self.cluster.settings.diskparams.get(template)];
        filled(disk_parameters_of(template).unwrap_or_default(), |name| {
            levels.into_iter().flatten().find_map(|set| set.get(name)).map(String::as_str)
        })
    }

    /// One of them, as text; empty if there is no such parameter.
    #[must_use]
    pub fn disk_parameter(self, template: &str, name: &str) -> String {
        let mut known = super::disk_parameters_of(template).unwrap_or_default().iter();
        let default = || known.find(|it| it.name == name).map_or("", |it| it.default).to_owned();
        self.disk_parameters_set(template).remove(name).unwrap_or_else(default)
    }

    /// Only those that a level sets.
    #[must_use]
    pub fn disk_parameters_set(self, template: &str) -> Plain {
        let of_group = self.group.and_then(|group| group.settings.diskparams.get(template));
        let levels = [self.cluster.settings.diskparams.get(template), of_group];
        levels.into_iter().flatten().flat_map(Plain::clone).collect()
    }

    /// The instance policy.
    #[must_use]
    pub fn policy(self) -> InstancePolicy {
        match self.group {
            Some(group) => group.settings.policy.limits_over(&self.cluster.policy),
            None => self.cluster.policy.clone(),
        }
    }

    /// How the group is connected to a network, if it is.
    #[must_use]
    pub fn connection(self, network: NetworkUuid) -> Option<&'a NicParams> {
        self.group?.networks.get(&network)
    }

    /// How a node connects an interface.
    #[must_use]
    pub fn nic_parameters(self, nic: &Nic) -> NicParams {
        let connection = nic.network.and_then(|network| self.connection(network));
        nic.nicparams.over(connection.unwrap_or(&self.cluster.nicparams))
    }

    /// An interface with all parameters set, as a node needs it.
    #[must_use]
    pub fn filled(self, nic: &Nic) -> Nic {
        let NicParams { mode, link, vlan } = self.nic_parameters(nic);
        let nicparams = NicOverrides { mode: Some(mode), link: Some(link), vlan: Some(vlan) };
        Nic { nicparams, ..nic.clone() }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use uuid::Uuid;

    use super::*;
    use crate::ids::{ClusterUuid, GroupUuid};
    use crate::objects::Ratio;
    use crate::units::Timestamp;

    fn levels() -> (Cluster, NodeGroup) {
        let (id, at) = (Uuid::nil(), Timestamp(0));
        let cluster = Cluster::new(ClusterUuid(id), "c".parse().expect("valid"), at);
        (cluster, NodeGroup::new(GroupUuid(id), "g".parse().expect("valid"), at))
    }

    fn plain(pairs: &[(&str, &str)]) -> Plain {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    // covers: P12
    #[test]
    fn the_nearest_level_that_sets_a_node_parameter_wins() {
        let (mut cluster, mut group) = levels();
        cluster.settings.ndparams =
            plain(&[("ssh_port", "1"), ("cpu_speed", "1.5"), ("ovs", "True")]);
        group.settings.ndparams = plain(&[("ssh_port", "2"), ("cpu_speed", "2.5")]);
        let own = plain(&[("ssh_port", "3")]);
        let all = Defaults { cluster: &cluster, group: Some(&group) }.node_parameters(&own);
        let values = ["ssh_port", "cpu_speed", "ovs", "ovs_name"].map(|name| all[name].clone());
        assert_eq!(values, [json!(3), json!(2.5), json!(true), json!("switch1")]);
    }

    // covers: P12 X201
    #[test]
    fn a_node_can_opt_out_of_the_inherited_oob_program() {
        let (mut cluster, _) = levels();
        let own = |program| plain(&[("oob_program", program)]);
        assert_eq!(Defaults::of(&cluster).oob_program(&Plain::new()), None);
        cluster.settings.ndparams = own("/bin/all");
        let defaults = Defaults::of(&cluster);
        assert_eq!(defaults.oob_program(&Plain::new()), Some("/bin/all"));
        assert_eq!(defaults.oob_program(&own("/bin/one")), Some("/bin/one"));
        assert_eq!(defaults.oob_program(&own("!")), None);
        assert_eq!(defaults.oob_program(&own("")), None);
    }

    // covers: P3
    #[test]
    fn a_group_replaces_only_the_limits_that_it_sets() {
        let (cluster, mut group) = levels();
        group.settings.policy.vcpu_ratio = Some(Ratio(1_000));
        let policy = Defaults { cluster: &cluster, group: Some(&group) }.policy();
        assert_eq!(policy, InstancePolicy { vcpu_ratio: Ratio(1_000), ..cluster.policy.clone() });
    }
}
