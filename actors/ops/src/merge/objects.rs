//! Merges the other cluster's networks, groups, nodes, images, instances and disks.
//!
//! The objects keep their ids, because the names of their disks and files contain them.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::config::disks::{PORT_FIRST, PORT_LAST, PORT_SPARE_LAST};
use gantry_model::config::images::ImageChange;
use gantry_model::config::replicas::ReplicaUpdate;
use gantry_model::config::{
    AdminState, Defaults, Disk, Instance, Network, Node, NodeGroup, NodeRole,
};
use gantry_model::deltas::ConfigDelta;
use gantry_model::ids::{GroupUuid, NetworkUuid};
use gantry_model::messages::{GroupConflictPolicy, MergeTags};
use gantry_model::names::GroupName;
use gantry_model::tags::sorted_tags;
use serde_json::json;

use super::MergePlanner;
use super::settings::describe_differences;
use crate::check_addresses;

/// Maps an object's id in the other cluster to its id after the merge.
type IdMap<T> = BTreeMap<T, T>;

impl MergePlanner<'_> {
    pub(super) fn merge_objects(&mut self) {
        let holdings = &self.request.inventory;
        let tags = MergeTags::for_cluster(holdings.cluster.uuid);
        let n_conflicts = self.report.conflicts.len();
        self.merge_rule_sets();
        let networks: IdMap<_> = holdings
            .networks
            .iter()
            .map(|network| (network.uuid, self.merge_network(network)))
            .collect();
        let groups: IdMap<_> = holdings
            .groups
            .iter()
            .map(|group| (group.uuid, self.merge_group(group, &networks)))
            .collect();
        for node in &holdings.nodes {
            self.merge_node(node, groups.get(&node.group).copied().unwrap_or(node.group), &tags);
        }
        if self.report.conflicts.len() == n_conflicts {
            self.merge_pci_pools();
        }
        // If a node or network was rejected, everything on it would be rejected too, and those
        // conflicts would hide the cause.
        let has_no_conflicts = self.report.conflicts.len() == n_conflicts;
        for image in holdings.cluster.images.iter().filter(|_| has_no_conflicts) {
            let delta = ConfigDelta::Image(ImageChange::Add(Box::new(image.clone())));
            self.add(delta, "`gnt-image remove` does that");
        }
        let mut ports = PortAllocator::new(self);
        for instance in &holdings.instances {
            if self.check_instance(instance) && has_no_conflicts {
                self.merge_instance(instance.clone(), &networks, &mut ports, &tags);
            }
        }
        for mut detached in holdings.detached.iter().filter(|_| has_no_conflicts).cloned() {
            ports.renumber(&mut detached.disk);
            self.add(ConfigDelta::DiskDetach(Box::new(detached)), "remove some DRBD disks");
        }
        for (disk, set) in holdings.replicas.iter().cloned() {
            self.add(
                ConfigDelta::Replicas { disk, update: ReplicaUpdate::Import(set) },
                "repair the disk first",
            );
        }
    }

    fn merge_rule_sets(&mut self) {
        let holdings = &self.request.inventory;
        for (name, theirs) in &holdings.cluster.rule_sets {
            if self.state.find_rule_set(name).is_ok_and(|ours| ours != theirs.as_slice()) {
                self.report_conflict(format!(
                    "rule set {name} has other rules there; run `gantry firewall modify` in one"
                ));
            } else {
                let rules = Some(theirs.clone());
                self.add(ConfigDelta::RuleSet { name: name.clone(), rules }, "remove some");
            }
        }
    }

    /// Pools with the same name are combined.
    fn merge_pci_pools(&mut self) {
        let holdings = &self.request.inventory;
        for (name, theirs) in &holdings.cluster.pci_pools {
            let mut pool = self.state.find_pci_pool(name).unwrap_or(theirs).clone();
            if pool.kind != theirs.kind {
                self.report_conflict(format!(
                    "pool {name} has another kind of devices there; give one of them another name"
                ));
                continue;
            }
            pool.nodes.extend(theirs.nodes.clone());
            self.add(ConfigDelta::PciPool { name: name.clone(), pool: Some(pool) }, "remove some");
        }
    }

    /// Adds a network. Networks with the same name and addresses are combined, so that no address
    /// is assigned twice.
    fn merge_network(&mut self, theirs: &Network) -> NetworkUuid {
        let mut networks = self.state.networks.values();
        let addresses = |network: &Network| {
            (network.subnet, network.gateway, network.subnet6, network.gateway6)
        };
        let is_same = |network: &Network| {
            network.name == theirs.name
                && addresses(network) == addresses(theirs)
                && network.options == theirs.options
                && network.private.is_none()
                && theirs.private.is_none()
        };
        let ours = networks.find(|network| is_same(network));
        let expected = ours.map(|network| network.serial);
        let mut network = ours.map_or(theirs, AsRef::as_ref).clone();
        for range in theirs.reserved.ranges() {
            network.reserved.insert(*range);
        }
        let uuid = network.uuid;
        let covers = |outer: &Network, inner: &Network| {
            let pairs = [outer.subnet.zip(inner.subnet), outer.subnet6.zip(inner.subnet6)];
            pairs.into_iter().flatten().any(|(outer, inner)| outer.range().covers(inner.range()))
        };
        for own in self.state.networks.values().filter(|own| own.name != theirs.name) {
            if covers(own, theirs) || covers(theirs, own) {
                let text = format!("its network {} overlaps network {}", theirs.name, own.name);
                self.report.warnings.push(text);
            }
        }
        if network.rule_sets != theirs.rule_sets {
            self.report_conflict(format!(
                "network {} has other rule sets there; run `gnt-network set-firewall` in one",
                theirs.name
            ));
        }
        let advice = "it has other addresses or options, so rename one with `gnt-network rename`";
        self.add(ConfigDelta::NetworkSet { expected, network: Box::new(network) }, advice);
        uuid
    }

    fn merge_group(&mut self, theirs: &NodeGroup, networks: &IdMap<NetworkUuid>) -> GroupUuid {
        let mut group = theirs.clone();
        let connections = std::mem::take(&mut group.networks).into_iter();
        group.networks = connections
            .map(|(id, params)| (networks.get(&id).copied().unwrap_or(id), params))
            .collect();
        let ours = self.state.groups.values().find(|ours| ours.name == group.name).cloned();
        match (ours, self.request.groups) {
            (Some(ours), Some(GroupConflictPolicy::Merge)) => {
                self.join_groups(&ours, group);
                return ours.uuid;
            }
            (Some(_), Some(GroupConflictPolicy::Rename)) => {
                let name = format!("{}-{}", group.name, self.request.inventory.cluster.name);
                group.name = GroupName::new(&name).unwrap_or(group.name);
            }
            _ => {}
        }
        let advice = "give --groups merge or --groups rename, or run `gnt-group rename`";
        self.add(ConfigDelta::GroupAdd(Box::new(group)), advice);
        theirs.uuid
    }

    fn join_groups(&mut self, ours: &NodeGroup, theirs: NodeGroup) {
        let name = &ours.name;
        let group = ours.uuid;
        let Some(cluster) = self.state.cluster.clone() else { return };
        // Compare the values that nodes inherit, whichever level sets them.
        let [own, other] = [ours, &theirs].map(|node_group| {
            let inherited = Defaults { cluster: &cluster, group: Some(node_group) };
            let templates = cluster.enabled_disk_templates.iter().map(|template| template.as_str());
            let disks = BTreeMap::from_iter(
                templates
                    .map(|template| (template, inherited.disk_overrides().filled_json(template))),
            );
            json!({
                "alloc_policy": node_group.settings.alloc_policy,
                "ndparams": inherited.node_parameters(&Default::default()).to_json(),
                "diskparams": disks,
                "ipolicy": inherited.policy(),
                "tags": node_group.tags,
            })
        });
        for difference in describe_differences(&format!("group {name}"), &own, &other) {
            self.report_difference(difference);
        }
        for (network, params) in theirs.networks {
            match ours.networks.get(&network) {
                Some(own) if *own == params => {}
                Some(own) => self.report_conflict(format!(
                    "group {name} connects network {} to {} here and to {} there, or with another \
                     mode or VLAN; give --groups rename",
                    self.state.name_of(network.0).unwrap_or_else(|| network.to_string()),
                    own.link,
                    params.link
                )),
                None if !self.state.networks.contains_key(&network) => {}
                None => {
                    let delta =
                        ConfigDelta::NetworkConnect { network, group, params: Some(params) };
                    self.add(delta, "try again");
                }
            }
        }
    }

    fn merge_node(&mut self, theirs: &Node, group: GroupUuid, tags: &MergeTags) {
        let name = &theirs.name;
        let states = [
            (theirs.offline, "offline"),
            (theirs.drained, "drained"),
            (theirs.in_maintenance, "in maintenance"),
        ];
        if let Some((_, state)) = states.into_iter().find(|(applies, _)| *applies) {
            self.report_conflict(format!(
                "node {name} is {state}; put it back into service or remove it"
            ));
        }
        let is_candidate = theirs.role() == NodeRole::Candidate;
        let node = Node {
            group,
            offline: true,
            master_candidate: false,
            witness: false,
            fencing: Default::default(),
            tags: with_merge_tags(
                &theirs.tags,
                &tags.pending,
                is_candidate.then_some(&tags.candidate),
            ),
            ..theirs.clone()
        };
        if theirs.witness {
            self.report.warnings.push(format!("node {name} will no longer be a witness"));
        }
        if self.state.fence_agent(&node).is_some() {
            self.report.warnings.push(format!(
                "node {name} loses the credentials of its fence agent; set them again with \
                 `gnt-node modify --fence-secrets-from`"
            ));
        }
        if let Err(fault) = check_addresses(&self.state, &node) {
            self.report_conflict(format!("node {name}: {}", fault.message));
        }
        self.add(ConfigDelta::NodeAdd(Box::new(node)), "remove one of them");
    }

    /// Returns whether the instance can be merged, and reports a conflict if not.
    fn check_instance(&mut self, instance: &Instance) -> bool {
        let name = &instance.name;
        let text = if self.state.instance_names.contains_key(name) {
            format!("both clusters have an instance {name}; run `gnt-instance rename` in one")
        } else if instance.unfinished_migration().is_some() {
            format!("a migration did not finish; run `gnt-instance migrate --cleanup {name}` there")
        } else {
            return true;
        };
        self.report_conflict(text);
        false
    }

    /// Adds an instance, marked down so that the watcher does not start it before its secondary
    /// node has joined.
    fn merge_instance(
        &mut self,
        mut instance: Instance,
        networks: &IdMap<NetworkUuid>,
        ports: &mut PortAllocator,
        tags: &MergeTags,
    ) {
        let was_up = instance.admin_state == AdminState::Up;
        instance.tags =
            with_merge_tags(&instance.tags, &tags.pending, was_up.then_some(&tags.was_up));
        if was_up {
            instance.admin_state = AdminState::Down;
        }
        for network in instance.nics.iter_mut().filter_map(|nic| nic.network.as_mut()) {
            *network = networks.get(network).copied().unwrap_or(*network);
        }
        if let Some(port) = instance.network_port.as_mut().filter(|port| ports.ours.contains(port))
        {
            *port = ports.take(PORT_LAST).unwrap_or(*port);
        }
        for disk in &mut instance.disks {
            ports.renumber(disk);
        }
        let advice = format!("change instance {} with `gnt-instance modify`", instance.name);
        self.add(ConfigDelta::InstanceAdd(Box::new(instance)), &advice);
    }
}

fn with_merge_tags(tags: &[String], pending: &String, extra: Option<&String>) -> Vec<String> {
    sorted_tags(&Vec::from_iter(tags.iter().chain([pending]).chain(extra).cloned()))
}

/// Reassigns ports that collide, since both clusters allocate from the same range. If no port is
/// free, the old one is kept and the state machine's own check reports the collision.
struct PortAllocator {
    ours: BTreeSet<u16>,
    free: BTreeSet<u16>,
}

impl PortAllocator {
    fn new(draft: &MergePlanner<'_>) -> Self {
        let holdings = &draft.request.inventory;
        let mut ours = draft.state.ports_of_ganeti_minors();
        ours.extend(draft.state.network_ports.keys());
        let mut theirs = BTreeSet::from_iter(holdings.instances.iter().flat_map(Instance::ports));
        theirs.extend(holdings.detached.iter().flat_map(|detached| detached.disk.location.ports()));
        let is_free = |port: &u16| !ours.contains(port) && !theirs.contains(port);
        Self { free: (PORT_FIRST..=PORT_SPARE_LAST).filter(is_free).collect(), ours }
    }

    fn take(&mut self, last: u16) -> Option<u16> {
        self.free.first().filter(|port| **port <= last)?;
        self.free.pop_first()
    }

    /// Gives a DRBD disk a new port and minor if its port collides. This is safe because DRBD's
    /// metadata stores neither, and the disk is not active.
    fn renumber(&mut self, disk: &mut Disk) {
        if let Some(link) = disk.location.link_mut()
            && (link.is_ganeti_style() || link.ports().any(|port| self.ours.contains(&port)))
            && let Some(port) = self.take(PORT_SPARE_LAST)
        {
            link.port = port;
            link.minor = port - PORT_FIRST;
            for (_, minor) in link.ganeti_minors.iter_mut().flatten() {
                *minor = link.minor;
            }
        }
    }
}
