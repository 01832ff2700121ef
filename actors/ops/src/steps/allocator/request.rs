//! Builds the JSON input of an external allocator (Ganeti's iallocator protocol).
//!
//! It has every key that Ganeti sends, so that existing allocators work unchanged.

use std::collections::BTreeMap;

use gantry_engine::memory::MemoryReservations;
use gantry_model::config::{Defaults, DiskMode, DiskTemplate, Instance, NicParams, Node};
use gantry_model::ids::{NetworkUuid, NodeUuid};
use gantry_model::opcodes::{InstanceCreate, IpChoice};
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::facts::TypedQuery;
use gantry_model::units::MiB;
use serde_json::{Map, Value, json};

use super::description::is_up;
use super::{AllocationRequest, Evacuation, RequestKind, is_allocable, n_nodes};

/// The version of the protocol.
const PROTOCOL_VERSION: u32 = 2;

/// Builds the whole input: the cluster description and the request.
pub(super) fn build_input(request: &AllocationRequest<'_>) -> Value {
    let AllocationRequest { cluster, state, .. } = request;
    let groups = state.groups.values().map(|group| {
        let described = json!({
            "name": group.name,
            "alloc_policy": group.settings.alloc_policy,
            "networks": group.networks.keys().collect::<Vec<_>>(),
            "ipolicy": request.policy(Some(group)).to_ganeti_json(),
            "tags": group.tags,
        });
        (group.uuid.to_string(), described)
    });
    let describer = NodeDescriber::new(request);
    let nodes = state.nodes.values().map(|node| (node.name.to_string(), describer.describe(node)));
    let instances = state.instances.values();
    let instances = instances.map(|entry| (entry.name.to_string(), instance_json(request, entry)));
    let kinds = cluster.enabled_hypervisors.iter().map(|kind| kind.as_str());
    json!({
        "version": PROTOCOL_VERSION,
        "cluster_name": cluster.name,
        "cluster_tags": cluster.tags,
        "enabled_hypervisors": kinds.collect::<Vec<_>>(),
        "ipolicy": request.policy(None).to_ganeti_json(),
        "nodegroups": groups.collect::<Map<_, _>>(),
        "nodes": nodes.collect::<Map<_, _>>(),
        "instances": instances.collect::<Map<_, _>>(),
        "request": request_json(request),
    })
}

/// Describes nodes, including the memory that is committed to their instances.
struct NodeDescriber<'a> {
    request: &'a AllocationRequest<'a>,
    /// The memory committed to instances whose admin state is up.
    committed: MemoryReservations,
    /// The total `maxmem` of each node's primary instances.
    maxmem_mib: BTreeMap<NodeUuid, u64>,
}

impl<'a> NodeDescriber<'a> {
    fn new(request: &'a AllocationRequest<'a>) -> Self {
        let AllocationRequest { cluster, state, .. } = request;
        let mut maxmem_mib = BTreeMap::new();
        for instance in state.instances.values() {
            let memory = instance.beparams.apply_to(&cluster.beparams).maxmem;
            *maxmem_mib.entry(instance.primary).or_default() += u64::from(memory);
        }
        Self { request, committed: MemoryReservations::new(state), maxmem_mib }
    }

    fn describe(&self, node: &Node) -> Value {
        let AllocationRequest { cluster, facts, state, .. } = self.request;
        // A relocation request can exclude a node only by marking it offline.
        let is_excluded = match self.request.kind {
            RequestKind::Allocate(_) | RequestKind::MultiAllocate(_) | RequestKind::Evacuate(_) => {
                false
            }
            RequestKind::Relocate(instance) | RequestKind::AllocateSecondary(instance) => {
                let is_candidate =
                    self.request.candidates.iter().any(|name| name == node.name.as_str());
                instance.nodes().all(|current| current != node.uuid) && !is_candidate
            }
        };
        let info = facts.answer(node.uuid, &TypedQuery::node());
        let info = info.filter(|_| !is_excluded && !node.offline && node.vm_capable);
        let secondary_ip = node.own_secondary_ip().map(|ip| ip.to_string());
        let mut described = json!({
            "tags": node.tags,
            "primary_ip": node.host(),
            "secondary_ip": secondary_ip.as_deref().unwrap_or(node.host()),
            // A vm_capable node that has not reported its resources would look empty.
            "offline": node.offline || (node.vm_capable && info.is_none()),
            "drained": node.is_unallocatable(),
            "master_candidate": node.master_candidate,
            "master_capable": node.master_capable,
            "vm_capable": node.vm_capable,
            "group": node.group,
            "ndparams": state
                .defaults_in(node.group)
                .map(|defaults| defaults.node_parameters(&node.ndparams).to_json()),
        });
        if let (Some(info), Value::Object(described)) = (info, &mut described) {
            let pool = info.disk_pool(cluster);
            let spindles =
                pool.filter(|_| state.has_exclusive_storage(node)).map(|pool| pool.spindles);
            let measured = [
                ("total_memory", json!(info.memory_total.0)),
                ("reserved_memory", json!(info.memory_node.0)),
                ("free_memory", json!(self.committed.free_memory(node.uuid, info))),
                ("total_disk", json!(pool.map_or(0, |pool| pool.total.0))),
                ("free_disk", json!(pool.map_or(0, |pool| pool.free.0))),
                ("total_spindles", json!(spindles.unwrap_or_default().total)),
                ("free_spindles", json!(spindles.unwrap_or_default().free)),
                ("total_cpus", json!(info.cpus)),
                // Unlike Ganeti, whose allocators count all CPUs as used by the node itself.
                ("reserved_cpus", json!(info.cpus_node)),
                ("i_pri_memory", json!(self.maxmem_mib.get(&node.uuid).unwrap_or(&0))),
                ("i_pri_up_memory", json!(self.committed.total_maxmem(node.uuid))),
            ];
            described.extend(measured.map(|(key, value)| (key.to_owned(), value)));
        }
        described
    }
}

fn instance_json(request: &AllocationRequest<'_>, instance: &Instance) -> Value {
    let AllocationRequest { cluster, state, .. } = request;
    let beparams = instance.beparams.apply_to(&cluster.beparams);
    let defaults = state.defaults_on(instance.primary).unwrap_or(Defaults::for_cluster(cluster));
    let nics = instance.nics.iter().map(|interface| {
        let ip = interface.ip.map(|ip| ip.to_string());
        nic_json(
            Some(&interface.mac.to_string()),
            ip,
            interface.network,
            &defaults.nic_parameters(interface),
        )
    });
    let disks = instance.disks.iter().map(|disk| (disk.size, disk.mode, disk.location.spindles()));
    let disks =
        disks.chain(instance.planned_disks().map(|disk| (disk.size, disk.mode, disk.spindles)));
    let mut described = json!({
        "tags": instance.tags,
        "admin_state": instance.admin_state.as_str(),
        "vcpus": beparams.vcpus,
        "memory": beparams.maxmem,
        "spindle_use": beparams.spindle_use,
        "os": instance.os,
        "nodes": instance.nodes().map(|node| state.name_of_node(node)).collect::<Vec<_>>(),
        "nics": nics.collect::<Vec<_>>(),
        "disks": disks_json(disks.clone(), instance.disk_template),
        "disk_space_total": disks.map(|(size, ..)| size.0).sum::<u64>(),
        "disk_template": instance.disk_template.ganeti_name(),
        "disks_active": is_up(instance),
        "hypervisor": instance.hypervisor().as_str(),
    });
    if instance.forthcoming.is_some() {
        described["forthcoming"] = json!(true);
    }
    described
}

fn disks_json(
    disks: impl Iterator<Item = (MiB, DiskMode, Option<u32>)>,
    template: DiskTemplate,
) -> Vec<Value> {
    let disk = |(size, mode, spindles): (MiB, DiskMode, Option<u32>)| {
        json!({
            "dev_type": template.ganeti_name(),
            "size": size.0,
            "mode": mode.as_str(),
            "spindles": spindles,
        })
    };
    disks.map(disk).collect()
}

fn nic_json(
    mac: Option<&str>,
    ip: Option<String>,
    network: Option<NetworkUuid>,
    params: &NicParams,
) -> Value {
    let mut nic = json!({
        "mac": mac.unwrap_or("auto"),
        "ip": ip,
        "mode": params.mode.as_str(),
        "link": params.link,
    });
    if let Some(network) = network {
        nic["network"] = json!(network);
    }
    if params.mode.link_kind().is_linux_bridge() {
        nic["bridge"] = json!(params.link);
    }
    nic
}

fn request_json(request: &AllocationRequest<'_>) -> Value {
    match &request.kind {
        RequestKind::Allocate(op) => allocate_json(request, op, &request.candidates),
        RequestKind::MultiAllocate(ops) => {
            let instances: Vec<Value> = ops
                .iter()
                .map(|op| allocate_json(request, op, &request.candidates_for(op)))
                .collect();
            json!({ "type": "multi-allocate", "instances": instances })
        }
        RequestKind::Evacuate(Evacuation { instances, mode, groups, .. }) => {
            let names: Vec<_> = instances.iter().map(|instance| &instance.name).collect();
            match groups {
                Some(groups) => {
                    json!({ "type": "change-group", "instances": names, "target_groups": groups })
                }
                None => json!({
                    "type": "node-evacuate", "instances": names, "evac_mode": mode,
                }),
            }
        }
        RequestKind::AllocateSecondary(instance) => {
            json!({ "type": "allocate-secondary", "name": instance.name })
        }
        RequestKind::Relocate(instance) => json!({
            "type": "relocate",
            "name": instance.name,
            "disk_space_total": instance.disks.iter().map(|disk| disk.size.0).sum::<u64>(),
            "required_nodes": 1,
            "relocate_from": [
                request.state.name_of_node(instance.secondary.unwrap_or(instance.primary)),
            ],
        }),
    }
}

fn allocate_json(
    request: &AllocationRequest<'_>,
    op: &InstanceCreate,
    candidates: &[String],
) -> Value {
    let AllocationRequest { cluster, state, .. } = request;
    let beparams = op.beparams.apply_to(&cluster.beparams);
    let nics = op.nics.iter().map(|interface| {
        let ip = interface.ip.filter(|ip| *ip != IpChoice::None).map(|ip| ip.to_string());
        let network = interface.requested_network().and_then(|name| state.find_network(name).ok());
        nic_json(
            interface.requested_mac(),
            ip,
            network.map(|network| network.uuid),
            &interface.nicparams().apply_to(&cluster.nicparams),
        )
    });
    let disks = op.disks.iter().map(|disk| (disk.size, disk.mode, disk.spindles));
    let default = cluster.enabled_hypervisors.first().copied();
    let hypervisor = op.hypervisor.or(default);
    let mut fields = json!({
        "type": "allocate",
        "name": op.instance_name,
        "disk_template": op.disk_template.ganeti_name(),
        "group_name": request.group_name(op),
        "tags": op.tags,
        "os": op.os_type.as_deref().unwrap_or_default(),
        "vcpus": beparams.vcpus,
        "memory": beparams.maxmem,
        "spindle_use": beparams.spindle_use,
        "disks": disks_json(disks.clone(), op.disk_template),
        "disk_space_total": disks.map(|(size, ..)| size.0).sum::<u64>(),
        "nics": nics.collect::<Vec<_>>(),
        "required_nodes": n_nodes(op),
        "hypervisor": hypervisor.map(HypervisorKind::as_str),
    });
    let n_allocable = state.nodes.values().filter(|node| is_allocable(node)).count();
    if candidates.len() < n_allocable {
        fields["restrict-to-nodes"] = json!(candidates);
    }
    fields
}
