//! Parsing of the cluster data in an iallocator request.

use std::collections::BTreeMap;

use crate::description::{
    AllocPolicy, Description, Disk, DiskTemplate, Group, Instance, InstanceStatus, Node,
};
use crate::index::{GroupIdx, NodeIdx};
use crate::json::{Json, JsonError, Object, read_policy};

/// Parses everything in the message except its `request` field.
pub(super) fn read_cluster(message: &Object<'_>) -> Result<Description, JsonError> {
    let mut description = Description::default();
    let mut groups = BTreeMap::new();
    for (uuid, group) in message.object("nodegroups")?.fields() {
        let context = format!("invalid data for group '{uuid}'");
        let group = read_group(uuid, &Object::new(&context, group)?)?;
        insert_unique(&mut groups, uuid, GroupIdx::new(description.groups.len()), "group")?;
        description.groups.push(group);
    }
    let is_kvm = match message.list("enabled_hypervisors")?.first() {
        Some(Json::String(name)) => name == "kvm",
        _ => false,
    };
    let mut nodes = BTreeMap::new();
    for (name, node) in message.object("nodes")?.fields() {
        let context = format!("invalid data for node '{name}'");
        let mut node = read_node(name, &Object::new(&context, node)?, &groups)?;
        node.is_kvm = is_kvm;
        insert_unique(&mut nodes, name, NodeIdx::new(description.nodes.len()), "node")?;
        description.nodes.push(node);
    }
    let mut instances = BTreeMap::new();
    for (name, instance) in message.object("instances")?.fields() {
        let context = format!("invalid data for instance '{name}'");
        let object = Object::new(&context, instance)?;
        let mut instance = read_instance(name, &object)?;
        let mut instance_nodes = object.texts("nodes")?.into_iter().map(|node| {
            let unknown = || JsonError(format!("Unknown node '{node}' for instance {name}"));
            nodes.get(node.as_str()).copied().ok_or_else(unknown)
        });
        let no_nodes = || JsonError(format!("empty node list for instance {name}"));
        instance.primary = instance_nodes.next().ok_or_else(no_nodes)??;
        instance.secondary = instance_nodes.next().transpose()?;
        insert_unique(&mut instances, name, (), "instance")?;
        description.instances.push(instance);
    }
    description.tags = message.texts("cluster_tags")?;
    Ok(description)
}

/// Inserts a name, or fails if it is a duplicate.
fn insert_unique<'a, T>(
    known: &mut BTreeMap<&'a str, T>,
    name: &'a str,
    value: T,
    kind: &str,
) -> Result<(), JsonError> {
    match known.insert(name, value) {
        Some(_) => Err(JsonError(format!("{kind} '{name}' appears twice"))),
        None => Ok(()),
    }
}

fn read_group(uuid: &str, group: &Object<'_>) -> Result<Group, JsonError> {
    Ok(Group {
        name: group.text("name")?.to_owned(),
        uuid: uuid.to_owned(),
        alloc_policy: group.keyword("alloc_policy", AllocPolicy::from_name)?,
        tags: group.texts("tags")?,
        networks: group.texts("networks")?,
        policy: read_policy(group)?,
    })
}

fn read_node(
    name: &str,
    node: &Object<'_>,
    groups: &BTreeMap<&str, GroupIdx>,
) -> Result<Node, JsonError> {
    let uuid = node.text("group")?;
    let unknown = || JsonError(format!("Unknown group '{uuid}' for node {name}"));
    let group = groups.get(uuid).copied().ok_or_else(unknown)?;
    let parameters = node.object("ndparams")?;
    let exclusive_storage = parameters.flag("exclusive_storage")?;
    let is_live = !node.flag("offline")? && node.flag_or("vm_capable", true)?;
    let is_drained = node.flag("drained")?;
    // The request has no resource data for nodes that are offline or not VM-capable.
    let size = |key| if is_live { node.size(key) } else { Ok(0.0) };
    let integer = |key| if is_live { node.integer(key) } else { Ok(0) };
    let n_spindles = if exclusive_storage {
        integer("total_spindles")?
    } else {
        parameters.count("spindle_count")?
    };
    Ok(Node {
        total_memory_mib: size("total_memory")?,
        own_memory_mib: integer("reserved_memory")?,
        free_memory_mib: integer("free_memory")?,
        total_disk_mib: size("total_disk")?,
        free_disk_mib: integer("free_disk")?,
        n_cpus: size("total_cpus")?,
        n_own_cpus: integer("reserved_cpus")?,
        is_offline: !is_live || is_drained,
        n_spindles,
        n_free_spindles: integer("free_spindles")?,
        exclusive_storage,
        tags: if node.find("tags").is_some() { node.texts("tags")? } else { Vec::new() },
        ..Node::unknown(name, group)
    })
}

/// Parses the fields that existing and new instances have in common.
pub(super) fn read_instance(name: &str, instance: &Object<'_>) -> Result<Instance, JsonError> {
    let mut disks = Vec::new();
    for disk in instance.list("disks")? {
        let context = format!("invalid data for instance '{name}'");
        let disk = Object::new(&context, disk)?;
        let n_spindles = match disk.find("spindles") {
            None | Some(Json::Null) => None,
            Some(_) => Some(disk.count("spindles")?),
        };
        disks.push(Disk { size_mib: disk.count("size")?, n_spindles });
    }
    let mut networks = Vec::new();
    for nic in instance.list("nics")? {
        let context = format!("invalid NIC of instance '{name}'");
        networks.extend(Object::new(&context, nic)?.text_or_none("network")?.map(str::to_owned));
    }
    let status = match instance.text_or_none("admin_state")? {
        Some("down") => InstanceStatus::AdminDown,
        Some("offline") => InstanceStatus::AdminOffline,
        _ => InstanceStatus::Running,
    };
    Ok(Instance {
        name: name.to_owned(),
        memory_mib: instance.count("memory")?,
        disk_mib: instance.count("disk_space_total")?,
        disks,
        n_vcpus: instance.count("vcpus")?,
        status,
        auto_balance: true,
        is_pinned: false,
        constraints: Default::default(),
        primary: NodeIdx(0),
        secondary: None,
        template: instance.keyword("disk_template", DiskTemplate::from_name)?,
        tags: instance.texts("tags")?,
        spindle_use: instance.count("spindle_use")?,
        networks,
        is_forthcoming: instance.flag_or("forthcoming", false)?,
    })
}
