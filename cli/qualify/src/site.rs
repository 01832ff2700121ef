//! Reads what the cluster has: its nodes, hypervisors, storage, networks and repositories.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use futures_util::future::join_all;
use gantry_client::{Client, ClientError, View};
use gantry_model::config::{DiskTemplate, NicMode, NicParams};
use gantry_model::ids::NodeUuid;
use gantry_model::messages::SystemInfo;
use gantry_model::names::{GroupName, InstanceName, NetworkName, NodeName, RepositoryName};
use gantry_model::params::{HvOverrides, HypervisorDefaults, HypervisorKind};
use gantry_model::query::Resource;
use gantry_model::units::MiB;
use serde::{Deserialize, Serialize, Serializer};

/// The position of an object in its list, which replaces its name in the report. It is displayed
/// and serialized counting from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Number(pub(crate) usize);

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (self.0 + 1).fmt(f)
    }
}

impl Serialize for Number {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.0 + 1).serialize(serializer)
    }
}

/// Pairs the items of a list with their numbers.
pub(crate) fn numbered<T>(items: &[T]) -> impl Iterator<Item = (Number, &T)> {
    items.iter().enumerate().map(|(index, item)| (Number(index), item))
}

/// The cluster, as it was at the start of the run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Site {
    pub(crate) nodes: Vec<Node>,
    pub(crate) groups: Vec<Group>,
    pub(crate) hypervisors: Vec<HypervisorKind>,
    pub(crate) hypervisor_defaults: HypervisorDefaults,
    pub(crate) storages: Vec<DiskTemplate>,
    pub(crate) networks: Vec<Network>,
    pub(crate) repositories: Vec<Repository>,
    pub(crate) has_auto_failover: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) name: NodeName,
    pub(crate) group: Number,
    pub(crate) is_master: bool,
    pub(crate) is_voter: bool,
    pub(crate) is_offline: bool,
    pub(crate) takes_instances: bool,
    /// Whether it is the primary or secondary node of any instance.
    pub(crate) has_instances: bool,
    pub(crate) can_be_fenced_by_power: bool,
    pub(crate) cpus: Option<u32>,
    pub(crate) memory: Option<MiB>,
    /// `None` if it is offline or does not answer.
    pub(crate) system: Option<SystemInfo>,
}

#[derive(Clone, Debug)]
pub(crate) struct Group {
    /// The storage that its policy allows, by Ganeti's names.
    pub(crate) allowed_storages: Vec<String>,
}

/// A network of the configuration, or a link that interfaces use without one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Network {
    pub(crate) name: Option<NetworkName>,
    /// How each group reaches it.
    pub(crate) connections: BTreeMap<Number, NicParams>,
    pub(crate) has_ipv4_pool: bool,
    pub(crate) has_rule_sets: bool,
    pub(crate) has_project: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Repository {
    pub(crate) name: RepositoryName,
    pub(crate) is_s3: bool,
    pub(crate) has_object_lock: bool,
}

impl Site {
    pub(crate) fn node(&self, number: Number) -> &Node {
        &self.nodes[number.0]
    }

    /// Whether guests of this hypervisor would boot through pygrub or pvgrub.
    pub(crate) fn uses_boot_loader(&self, hypervisor: &HvOverrides) -> bool {
        let rows = hypervisor.apply_to(&self.hypervisor_defaults).rows();
        rows.iter().any(|(name, value)| match *name {
            "use_bootloader" => value.eq_ignore_ascii_case("true"),
            "kernel_path" => hypervisor.kind() == HypervisorKind::XenPvm && value.contains("grub"),
            _ => false,
        })
    }
}

#[derive(Deserialize)]
pub(crate) struct NodeRow {
    pub(crate) name: NodeName,
    pub(crate) uuid: NodeUuid,
    group: GroupName,
    pub(crate) offline: bool,
    pub(crate) drained: bool,
    pub(crate) master_candidate: bool,
    vm_capable: bool,
    in_maintenance: bool,
    pub(crate) pinst_list: Vec<InstanceName>,
    pub(crate) sinst_list: Vec<InstanceName>,
    fencing: String,
    pub(crate) powered: Option<bool>,
    ctotal: Option<u32>,
    mtotal: Option<MiB>,
    pub(crate) tags: Vec<String>,
}

impl View for NodeRow {
    const RESOURCE: Resource = Resource::Node;
}

#[derive(Deserialize)]
struct GroupRow {
    name: GroupName,
    ipolicy: Policy,
}

#[derive(Deserialize)]
struct Policy {
    #[serde(rename = "disk-templates")]
    disk_templates: Vec<String>,
}

impl View for GroupRow {
    const RESOURCE: Resource = Resource::Group;
}

#[derive(Deserialize)]
struct NetworkRow {
    name: NetworkName,
    network: Option<String>,
    /// The group, mode, link and VLAN of each connection.
    group_list: Vec<(GroupName, NicMode, String, String)>,
    firewall: Vec<String>,
    project: Option<String>,
}

impl View for NetworkRow {
    const RESOURCE: Resource = Resource::Network;
}

#[derive(Deserialize)]
struct NicsRow {
    pnode: NodeName,
    #[serde(rename = "nic.networks.names")]
    networks: Vec<Option<NetworkName>>,
    #[serde(rename = "nic.modes")]
    modes: Vec<NicMode>,
    #[serde(rename = "nic.links")]
    links: Vec<String>,
    #[serde(rename = "nic.vlans")]
    vlans: Vec<String>,
}

impl View for NicsRow {
    const RESOURCE: Resource = Resource::Instance;
}

/// Queries the cluster and each node that is online.
pub(crate) async fn survey(client: &Client) -> Result<Site, ClientError> {
    let info = client.query_cluster().await?;
    let groups: Vec<GroupRow> = client.list(&[]).await?;
    let group_number =
        |name: &GroupName| groups.iter().position(|group| group.name == *name).map(Number);

    let rows: Vec<NodeRow> = client.list(&[]).await?;
    let query_system = async |row: &NodeRow| {
        if row.offline { None } else { client.query_system(row.uuid).await.ok() }
    };
    let systems = join_all(rows.iter().map(query_system)).await;
    let nodes = rows.into_iter().zip(systems).filter_map(|(row, system)| {
        Some(Node {
            group: group_number(&row.group)?,
            is_master: row.uuid == info.master.uuid,
            is_voter: info.raft_members.voters.iter().any(|voter| voter == row.name.as_str()),
            is_offline: row.offline,
            takes_instances: row.vm_capable && !row.offline && !row.drained && !row.in_maintenance,
            has_instances: !row.pinst_list.is_empty() || !row.sinst_list.is_empty(),
            can_be_fenced_by_power: matches!(row.fencing.as_str(), "power" | "both"),
            cpus: row.ctotal,
            memory: row.mtotal,
            name: row.name,
            system,
        })
    });
    let nodes: Vec<Node> = nodes.collect();

    let mut networks = Vec::new();
    for row in client.list::<NetworkRow>(&[]).await? {
        let connections = row.group_list.into_iter().filter_map(|(group, mode, link, vlan)| {
            Some((group_number(&group)?, NicParams { mode, link, vlan }))
        });
        networks.push(Network {
            connections: connections.collect(),
            name: Some(row.name),
            has_ipv4_pool: row.network.is_some(),
            has_rule_sets: !row.firewall.is_empty(),
            has_project: row.project.is_some(),
        });
    }
    networks.extend(find_plain_links(&client.list::<NicsRow>(&[]).await?, &nodes));
    if networks.is_empty() {
        let default = |(group, _)| (group, info.cluster.nicparams.clone());
        let connections = numbered(&groups).map(default).collect();
        networks.push(Network { connections, ..Network::default() });
    }

    let repositories = client.query_repositories().await?.into_iter().map(|(found, _)| found);
    let repositories =
        repositories.filter(|found| found.copy_of.is_none() && found.as_of.is_none());
    let repositories = repositories.map(|found| Repository {
        is_s3: !found.place.starts_with('/'),
        has_object_lock: found.lock_days > 0,
        name: found.name,
    });
    let group = |row: GroupRow| Group { allowed_storages: row.ipolicy.disk_templates };
    Ok(Site {
        nodes,
        groups: groups.into_iter().map(group).collect(),
        hypervisors: info.cluster.enabled_hypervisors,
        hypervisor_defaults: info.cluster.hvparams,
        storages: info.cluster.enabled_disk_templates,
        networks,
        repositories: repositories.collect(),
        has_auto_failover: info.cluster.settings.auto_failover,
    })
}

/// Returns the links that instances use without a network, in the groups of those instances.
fn find_plain_links(instances: &[NicsRow], nodes: &[Node]) -> Vec<Network> {
    let mut groups_by_link: BTreeMap<(NicMode, &str, &str), BTreeSet<Number>> = BTreeMap::new();
    for instance in instances {
        let Some(node) = nodes.iter().find(|node| node.name == instance.pnode) else { continue };
        let links = instance.modes.iter().zip(&instance.links).zip(&instance.vlans);
        for (((mode, link), vlan), network) in links.zip(&instance.networks) {
            if network.is_none() {
                groups_by_link.entry((*mode, link, vlan)).or_default().insert(node.group);
            }
        }
    }
    let mut networks = Vec::new();
    for ((mode, link, vlan), groups) in groups_by_link {
        let params = NicParams { mode, link: link.to_owned(), vlan: vlan.to_owned() };
        let connections = groups.into_iter().map(|group| (group, params.clone())).collect();
        networks.push(Network { connections, ..Network::default() });
    }
    networks
}
