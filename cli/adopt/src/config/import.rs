//! Converts Ganeti's configuration into the log entries of a new cluster.
//!
//! The entries are applied to a state here, so that the state machine's own rules find conflicts
//! before anything happens. The conversion continues after an obstacle, to report the others too.

mod disks;
mod instances;
mod settings;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::SocketAddr;

use gantry_engine::state::{ClusterState, Command, Entry, InitCluster, STATE_LEVEL};
use gantry_framework::machine::DEFAULT_PORT;
use gantry_model::config::adoption::{AdoptionChange, GanetiParameters};
use gantry_model::config::job_filters::{JobFilter, JobFilterError};
use gantry_model::config::machine::Devices;
use gantry_model::config::{
    AddressSet, GroupSettings, Network, NetworkError, NetworkOptions, Node, NodeGroup,
};
use gantry_model::deltas::ConfigDelta;
use gantry_model::ids::{InstanceUuid, JobId, Serial};
use gantry_model::jobs::steps::StepAction;
use gantry_model::reasons::Reason;

pub(crate) use self::settings::IGNORED_HV_PARAMETERS;
use super::format::{self, Config};
use crate::report::Report;

/// The devices of the running guests. Hotplug has given some of them other addresses than a start
/// would. A guest that is not KVM's has none.
pub(crate) type RunningGuests = BTreeMap<InstanceUuid, Devices>;

/// A cluster with the objects of a Ganeti cluster. All nodes but the master are offline, because
/// they have not joined yet.
pub(crate) struct Import {
    pub(crate) first_entry: InitCluster,
    pub(crate) parameters: GanetiParameters,
    /// The changes that add one object each, in order. The first change names the object.
    pub(crate) objects: Vec<Vec<ConfigDelta>>,
    pub(crate) filters: Vec<JobFilter>,
    /// The state after all of `objects`.
    pub(crate) state: ClusterState,
}

struct Importer<'a> {
    config: &'a Config,
    running: &'a RunningGuests,
    report: &'a mut Report,
    import: Import,
    /// The volumes, files and minors that have a disk already.
    used_storage: BTreeSet<String>,
}

/// Converts the configuration. The result is complete only if `report` gets no obstacle.
pub(crate) fn import(
    config: &Config,
    running: &RunningGuests,
    report: &mut Report,
) -> Option<Import> {
    check_keys(config, report);
    let master = config.nodes.get(&config.cluster.master_node).ok_or("there is no such node");
    let master = report.require("cluster.master_node", master)?;
    let group = config.nodegroups.get(&master.group).ok_or("there is no such group");
    let group = report.require(format!("nodes.{}.group", master.uuid), group)?;
    let first_entry = InitCluster {
        cluster: settings::convert_cluster(&config.cluster, report),
        group: convert_group(config, group, report),
        node: Node { master_candidate: true, offline: false, ..convert_node(master, report) },
        level: STATE_LEVEL,
    };
    let names = |values: &format::Parameters| values.keys().cloned().collect();
    let parameters: GanetiParameters =
        config.cluster.hvparams.iter().map(|(kind, values)| (*kind, names(values))).collect();

    let mut state = ClusterState::default();
    let at = config.mtime.into();
    let command = Command::Init(Box::new(first_entry.clone()));
    state.apply(state.revision.next(), &Entry { at, command });
    let begin = AdoptionChange::Begin { parameters: parameters.clone(), last_job: JobId(0) };
    let begin = StepAction::change(ConfigDelta::Adoption(begin));
    report.require("cluster", gantry_ops::projection::apply_action(&mut state, &begin, at))?;

    let import =
        Import { first_entry, parameters, objects: Vec::new(), filters: Vec::new(), state };
    let mut importer = Importer { config, running, report, import, used_storage: BTreeSet::new() };
    importer.add_infrastructure();
    importer.add_instances();
    Some(importer.import)
}

impl Importer<'_> {
    fn add(&mut self, subject: impl Display, deltas: Vec<ConfigDelta>) {
        let action = StepAction::Config(deltas.clone());
        match gantry_ops::projection::apply_action(
            &mut self.import.state,
            &action,
            self.config.mtime.into(),
        ) {
            Ok(()) => self.import.objects.push(deltas),
            Err(fault) => self.report.obstacle(subject, fault.message),
        }
    }

    fn add_infrastructure(&mut self) {
        let config = self.config;
        for network in config.networks.values() {
            let subject = format!("network {}", network.name);
            if let Some(network) = self.report.require(&subject, convert_network(network)) {
                self.add(
                    subject,
                    vec![ConfigDelta::NetworkSet { expected: None, network: Box::new(network) }],
                );
            }
        }
        for group in config.nodegroups.values() {
            if group.uuid != self.import.first_entry.group.uuid {
                let converted = Box::new(convert_group(config, group, self.report));
                self.add(format!("group {}", group.name), vec![ConfigDelta::GroupAdd(converted)]);
            }
        }
        for node in config.nodes.values().filter(|node| node.uuid != config.cluster.master_node) {
            if !config.nodegroups.contains_key(&node.group) {
                self.report
                    .obstacle(format!("nodes.{}.group", node.uuid), "there is no such group");
            }
            let converted = Box::new(convert_node(node, self.report));
            self.add(format!("node {}", node.name), vec![ConfigDelta::NodeAdd(converted)]);
        }
        for (os, values) in &config.cluster.osparams_private_cluster {
            let parameters = settings::to_texts(values);
            self.add(
                format!("OS {os}"),
                vec![ConfigDelta::OsPrivate { os: os.clone(), parameters }],
            );
        }
        for filter in config.filters.values() {
            let converted =
                self.report.require(format!("filter {}", filter.uuid), convert_filter(filter));
            self.import.filters.extend(converted);
        }
    }
}

fn check_keys(config: &Config, report: &mut Report) {
    let mut check = |section: &str, key: uuid::Uuid, uuid: uuid::Uuid| {
        if key != uuid {
            report.obstacle(format!("{section}.{key}.uuid"), format!("{uuid} is not its key"));
        }
    };
    config.nodes.iter().for_each(|(key, node)| check("nodes", key.0, node.uuid.0));
    config.nodegroups.iter().for_each(|(key, group)| check("nodegroups", key.0, group.uuid.0));
    config.networks.iter().for_each(|(key, network)| check("networks", key.0, network.uuid.0));
    config.instances.iter().for_each(|(key, instance)| check("instances", key.0, instance.uuid.0));
    config.disks.iter().for_each(|(key, disk)| check("disks", key.0, disk.uuid));
}

fn sort_tags(tags: &[String]) -> Vec<String> {
    BTreeSet::from_iter(tags).into_iter().cloned().collect()
}

/// The address at which the daemon of a node will listen.
pub(crate) fn daemon_address(node: &format::Node) -> SocketAddr {
    SocketAddr::new(node.primary_ip, DEFAULT_PORT)
}

fn convert_node(node: &format::Node, report: &mut Report) -> Node {
    let address = daemon_address(node).to_string();
    Node {
        offline: true,
        master_capable: node.master_capable,
        vm_capable: node.vm_capable,
        powered: node.powered,
        secondary_ip: Some(node.secondary_ip).filter(|ip| *ip != node.primary_ip),
        ndparams: settings::convert_ndparams(
            &format!("node {}", node.name),
            &node.ndparams,
            report,
        ),
        mtime: node.mtime.into(),
        serial: Serial(node.serial_no),
        tags: sort_tags(&node.tags),
        ..Node::new(node.uuid, node.name.clone(), address, node.group, node.ctime.into())
    }
}

fn convert_group(config: &Config, group: &format::Group, report: &mut Report) -> NodeGroup {
    let subject = format!("group {}", group.name);
    let mut networks = BTreeMap::new();
    for (network, overrides) in &group.networks {
        if !config.networks.contains_key(network) {
            report.obstacle(
                format!("nodegroups.{}.networks", group.uuid),
                format!("there is no network {network}"),
            );
        }
        networks.insert(*network, overrides.apply_to(&config.cluster.nicparams.default));
    }
    let mut policy = group.ipolicy.clone();
    policy.std.clear();
    NodeGroup {
        settings: GroupSettings {
            alloc_policy: group.alloc_policy,
            ndparams: settings::convert_ndparams(&subject, &group.ndparams, report),
            diskparams: settings::convert_diskparams(&subject, &group.diskparams, report),
            policy,
            ..GroupSettings::default()
        },
        networks,
        mtime: group.mtime.into(),
        serial: Serial(group.serial_no),
        tags: sort_tags(&group.tags),
        ..NodeGroup::new(group.uuid, group.name.clone(), group.ctime.into())
    }
}

#[derive(Debug, thiserror::Error)]
enum InvalidNetwork {
    #[error("ext_reservations must be {0} zeros and ones")]
    Reservations(u64),
    #[error(transparent)]
    Settings(#[from] NetworkError),
}

fn convert_network(network: &format::Network) -> Result<Network, InvalidNetwork> {
    let range = network.network.range();
    let bits = network.ext_reservations.as_bytes();
    if bits.len() as u64 != range.size() || bits.iter().any(|bit| !b"01".contains(bit)) {
        return Err(InvalidNetwork::Reservations(range.size()));
    }
    let mut reserved = AddressSet::default();
    for (address, bit) in range.addresses().zip(bits) {
        // Gantry reserves the gateway implicitly, so that the reservation moves with it.
        if *bit == b'1' && Some(address) != network.gateway {
            reserved.insert(address);
        }
    }
    let converted = Network {
        uuid: network.uuid,
        name: network.name.clone(),
        subnet: Some(network.network),
        gateway: network.gateway,
        subnet6: network.network6,
        gateway6: network.gateway6,
        mac_prefix: network.mac_prefix,
        options: NetworkOptions::default(),
        pools: AddressSet::default(),
        reserved,
        rule_sets: Vec::new(),
        private: None,
        ctime: network.ctime.into(),
        mtime: network.mtime.into(),
        serial: Serial(network.serial_no),
        tags: sort_tags(&network.tags),
    };
    converted.check()?;
    Ok(converted)
}

fn convert_filter(filter: &format::Filter) -> Result<JobFilter, JobFilterError> {
    let trail = filter.reason_trail.iter().cloned();
    Ok(JobFilter {
        uuid: filter.uuid,
        priority: filter.priority,
        watermark: JobId(filter.watermark),
        predicates: filter.predicates.to_string().parse()?,
        action: filter.action.to_string().parse()?,
        reason: trail.map(|(source, text, at_ns)| Reason { source, text, at_ns }).collect(),
    })
}
