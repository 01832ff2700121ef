//! Converts the cluster state into the input of the built-in allocator, `gantry-placement`.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_engine::memory::MemoryReservations;
use gantry_engine::state::ClusterState;
use gantry_model::config::pci::PciDemand;
use gantry_model::config::{
    AdminState, Affinity, AllocPolicy, Cluster, DiskTemplate, Instance, InstancePolicy, Node,
    NodeGroup,
};
use gantry_model::ids::NodeUuid;
use gantry_model::names::InstanceName;
use gantry_model::params::BackendOverrides;
use gantry_model::rpc::report::NodeInfo;
use gantry_model::units::MiB;
use gantry_placement::description as described;
use gantry_placement::index::{GroupIdx, NodeIdx};

use super::is_allocable;

/// Describes the cluster under `policy`. Nodes that did not respond are treated as offline.
pub(super) fn describe<'a>(
    cluster: &Cluster,
    state: &ClusterState,
    info_of: &dyn Fn(NodeUuid) -> Option<&'a NodeInfo>,
    policy: &dyn Fn(Option<&NodeGroup>) -> InstancePolicy,
) -> described::Description {
    describe_with_online(cluster, state, info_of, policy, &is_allocable)
}

/// Like [`describe`], but the caller decides which of the responding nodes count as online.
pub(super) fn describe_with_online<'a>(
    cluster: &Cluster,
    state: &ClusterState,
    info_of: &dyn Fn(NodeUuid) -> Option<&'a NodeInfo>,
    policy: &dyn Fn(Option<&NodeGroup>) -> InstancePolicy,
    is_online: &dyn Fn(&Node) -> bool,
) -> described::Description {
    let mut order: Vec<&Arc<Node>> = state.nodes.values().collect();
    order.sort_by(|a, b| a.name.cmp(&b.name));
    let positions: BTreeMap<NodeUuid, usize> =
        order.iter().map(|node| node.uuid).zip(0..).collect();
    let groups: Vec<_> = state.groups.values().collect();
    let group_of = |node: &Node| {
        GroupIdx::new(groups.iter().position(|group| group.uuid == node.group).unwrap_or_default())
    };
    let group = |group: &&Arc<NodeGroup>| describe_group(group, &policy(Some(group)));
    let mut instances: Vec<&Arc<Instance>> = state.instances.values().collect();
    instances.sort_by(|a, b| a.name.cmp(&b.name));
    let promises = MemoryReservations::new(state);
    let node = |node: &&Arc<Node>| match info_of(node.uuid) {
        Some(info) if is_online(node) => {
            let pool = info.disk_pool(cluster);
            let defaults = state.defaults_in(node.group);
            let speed = defaults.map(|defaults| defaults.node_parameters(&node.ndparams).cpu_speed);
            let spindles =
                pool.filter(|_| state.has_exclusive_storage(node)).map(|pool| pool.spindles);
            let devices = cluster.pci_pools.iter();
            let devices =
                devices.map(|(name, pool)| (name.to_string(), pool.devices_on(node.uuid).len()));
            let devices = devices.collect();
            let node =
                describe_node(node, group_of(node), info, promises.free_memory(node.uuid, info));
            described::Node {
                total_disk_mib: pool.map_or(0.0, |pool| pool.total.0 as f64),
                free_disk_mib: pool.map_or(0, |pool| saturating_i64(pool.free.0)),
                exclusive_storage: spindles.is_some(),
                n_spindles: spindles.map_or(node.n_spindles, |spindles| spindles.total.into()),
                n_free_spindles: spindles
                    .map_or(node.n_free_spindles, |spindles| spindles.free.into()),
                cpu_speed: speed.map_or(1.0, f64::from),
                devices,
                ..node
            }
        }
        _ => described::Node::unknown(node.name.as_str(), group_of(node)),
    };
    let position = |node: NodeUuid| positions.get(&node).copied().map(NodeIdx::new);
    let instance = |instance: &&Arc<Instance>| {
        let Instance { name, beparams, disks, disk_template, tags, .. } = instance.as_ref();
        let affinity = instance.deleted.is_none().then_some(&instance.settings.affinity);
        // Firmware disks are smaller than any policy allows, and too small to matter.
        let sizes = disks
            .iter()
            .filter(|disk| !disk.is_firmware())
            .map(|disk| (disk.size, disk.location.spindles()));
        let planned = instance.planned_disks().filter(|disk| !disk.is_firmware());
        let sizes = sizes.chain(planned.map(|disk| (disk.size, disk.spindles)));
        // Like a secondary node, that of a replica has the disks, and must have room for the guest.
        let replica = usable_replica_node(state, instance, is_online).map(|node| node.uuid);
        let template = if replica.is_some() { DiskTemplate::Drbd } else { *disk_template };
        let status = match instance.admin_state {
            AdminState::Up => described::InstanceStatus::Running,
            _ => described::InstanceStatus::AdminDown,
        };
        Some(described::Instance {
            status,
            networks: instance
                .nics
                .iter()
                .filter_map(|nic| Some(nic.network?.to_string()))
                .collect(),
            is_forthcoming: instance.forthcoming.is_some(),
            constraints: describe_constraints(&state.pci_demand(instance), affinity),
            primary: position(instance.primary)?,
            secondary: instance.secondary.or(replica).and_then(position),
            ..describe_new_instance(cluster, name, beparams, sizes, template, tags)
        })
    };
    described::Description {
        groups: groups.iter().map(group).collect(),
        nodes: order.iter().map(node).collect(),
        instances: instances.iter().filter_map(instance).collect(),
        tags: cluster.tags.clone(),
        policy: to_ratio_policy(&policy(None)),
    }
}

pub(super) fn describe_constraints(
    devices: &PciDemand,
    affinity: Option<&Affinity>,
) -> described::Constraints {
    let Affinity { apart, together } = affinity.cloned().unwrap_or_default();
    described::Constraints {
        devices: devices.iter().map(|(pool, count)| (pool.to_string(), *count)).collect(),
        apart: apart.into_iter().map(String::from).collect(),
        together: together.map(String::from),
    }
}

/// The node of the instance's asynchronous replica, if it `is_usable` and in the same group.
pub(super) fn usable_replica_node<'a>(
    state: &'a ClusterState,
    instance: &Instance,
    is_usable: &dyn Fn(&Node) -> bool,
) -> Option<&'a Node> {
    let node = state.nodes.get(&instance.replica_node()?)?;
    (is_usable(node) && state.group_of(instance.primary) == Some(node.group)).then_some(node)
}

/// Whether the instance's admin state is up.
pub(super) fn is_up(instance: &Instance) -> bool {
    instance.admin_state == AdminState::Up
}

fn saturating_i64(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

fn describe_group(group: &NodeGroup, policy: &InstancePolicy) -> described::Group {
    described::Group {
        name: group.name.to_string(),
        uuid: group.uuid.to_string(),
        tags: group.tags.clone(),
        policy: to_ratio_policy(policy),
        networks: group.networks.keys().map(ToString::to_string).collect(),
        alloc_policy: match group.settings.alloc_policy {
            AllocPolicy::Preferred => described::AllocPolicy::Preferred,
            AllocPolicy::LastResort => described::AllocPolicy::LastResort,
            AllocPolicy::Unallocable => described::AllocPolicy::Unallocable,
        },
    }
}

fn describe_node(
    node: &Node,
    group: GroupIdx,
    info: &NodeInfo,
    memory_free: MiB,
) -> described::Node {
    described::Node {
        total_memory_mib: info.memory_total.0 as f64,
        own_memory_mib: saturating_i64(info.memory_node.0),
        free_memory_mib: saturating_i64(memory_free.0),
        n_cpus: f64::from(info.cpus),
        n_own_cpus: info.cpus_node.into(),
        is_offline: false,
        n_spindles: 1,
        tags: node.tags.clone(),
        ..described::Node::unknown(node.name.as_str(), group)
    }
}

/// Describes a running instance that is not placed on a node yet.
pub(super) fn describe_new_instance(
    cluster: &Cluster,
    name: &InstanceName,
    beparams: &BackendOverrides,
    sizes: impl Iterator<Item = (MiB, Option<u32>)>,
    disk_template: DiskTemplate,
    tags: &[String],
) -> described::Instance {
    let beparams = beparams.apply_to(&cluster.beparams);
    let disk = |(size, spindles): (MiB, Option<u32>)| described::Disk {
        size_mib: saturating_i64(size.0),
        n_spindles: spindles.map(i64::from),
    };
    let disks: Vec<described::Disk> = sizes.map(disk).collect();
    described::Instance {
        name: name.to_string(),
        memory_mib: i64::from(beparams.maxmem),
        disk_mib: disks.iter().map(|disk| disk.size_mib).sum(),
        disks,
        n_vcpus: i64::from(beparams.vcpus),
        status: described::InstanceStatus::Running,
        auto_balance: beparams.auto_balance,
        is_pinned: false,
        constraints: Default::default(),
        primary: NodeIdx(0),
        secondary: None,
        template: placement_template(disk_template),
        tags: tags.to_vec(),
        spindle_use: i64::from(beparams.spindle_use),
        networks: Vec::new(),
        is_forthcoming: false,
    }
}

/// Converts a disk template to its equivalent for placement.
fn placement_template(template: DiskTemplate) -> described::DiskTemplate {
    let known = described::DiskTemplate::from_name(template.ganeti_name());
    known.expect("the placement tools know all templates of Ganeti")
}

/// Keeps only the ratios of a policy. The instance specs are checked later, with a better error
/// message, just as for an instance whose node was given explicitly.
fn to_ratio_policy(source: &InstancePolicy) -> described::Policy {
    let mut policy = described::Policy::default();
    for bounds in &mut policy.bounds {
        let uniform = |value| described::Spec {
            memory_mib: value,
            n_cpus: value,
            disk_mib: value,
            n_disks: value,
            n_nics: value,
            spindle_use: value,
        };
        bounds.min = uniform(0);
        bounds.max = uniform(i64::MAX);
    }
    policy.vcpu_ratio = source.vcpu_ratio.0 as f64 / 1000.0;
    policy.spindle_ratio = source.spindle_ratio.0 as f64 / 1000.0;
    policy
}
