//! Parsing of a cluster from the responses of Ganeti's remote API (`-m`, `hscan`).
//!
//! The caller fetches the four documents.

use std::collections::BTreeMap;

use crate::description::{
    AllocPolicy, Description, Disk, DiskTemplate, Group, Instance, InstanceStatus, Node,
};
use crate::index::{GroupIdx, NodeIdx};
use crate::json::{Json, JsonError, Object, read_policy};

/// The response bodies. Each field's comment gives its path below `/2/`.
#[derive(Clone, Copy, Debug)]
pub struct Documents<'a> {
    /// `groups?bulk=1`
    pub groups: &'a [u8],
    /// `nodes?bulk=1`
    pub nodes: &'a [u8],
    /// `instances?bulk=1`
    pub instances: &'a [u8],
    /// `info`
    pub info: &'a [u8],
}

/// The group UUID of nodes that report none.
const DEFAULT_GROUP: &str = "00000000-0000-0000-0000-000000000000";

/// Parses the cluster description.
///
/// # Errors
/// [`JsonError`] if a document is malformed or refers to an unknown group or node.
pub fn read(documents: &Documents<'_>) -> Result<Description, JsonError> {
    let mut description = Description::default();
    let mut groups = BTreeMap::new();
    for group in read_list("Parsing group data", documents.groups)? {
        let group = read_group(&group)?;
        groups.insert(group.uuid.clone(), GroupIdx::new(description.groups.len()));
        description.groups.push(group);
    }
    let mut nodes = BTreeMap::new();
    for node in read_list("Parsing node data", documents.nodes)? {
        let node = read_node(&node, &groups)?;
        nodes.insert(node.name.clone(), NodeIdx::new(description.nodes.len()));
        description.nodes.push(node);
    }
    for instance in read_list("Parsing instance data", documents.instances)? {
        description.instances.push(read_instance(&instance, &nodes)?);
    }
    let info = Json::read(documents.info)?;
    let info = Object::new("Parsing cluster data", &info)?;
    description.tags = info.texts("tags")?;
    description.policy = read_policy(&info)?;
    let master = info.text("master")?;
    let unknown = || JsonError(format!("Master node {master} unknown"));
    let master = nodes.get(master).ok_or_else(unknown)?;
    description.nodes[master.index()].is_master = true;
    let is_kvm = info.text("default_hypervisor")? == "kvm";
    for node in &mut description.nodes {
        node.is_kvm = is_kvm;
    }
    Ok(description)
}

fn read_list(context: &str, text: &[u8]) -> Result<Vec<Json>, JsonError> {
    match Json::read(text).map_err(|error| JsonError(format!("{context}: {error}")))? {
        Json::Array(values) => Ok(values),
        _ => Err(JsonError(format!("{context}: Unable to read JSArray"))),
    }
}

fn read_group(group: &Json) -> Result<Group, JsonError> {
    let group = Object::new("Parsing new group", group)?;
    let name = group.text("name")?;
    let context = format!("Group '{name}'");
    let group = group.with_context(&context);
    Ok(Group {
        name: name.to_owned(),
        uuid: group.text("uuid")?.to_owned(),
        alloc_policy: group.keyword("alloc_policy", AllocPolicy::from_name)?,
        tags: group.texts("tags")?,
        networks: Vec::new(),
        policy: read_policy(&group)?,
    })
}

fn read_node(node: &Json, groups: &BTreeMap<String, GroupIdx>) -> Result<Node, JsonError> {
    let node = Object::new("Parsing new node", node)?;
    let name = node.text("name")?;
    let context = format!("Node '{name}', error while parsing data");
    let node = node.with_context(&context);
    let uuid = node.text_or_none("group.uuid")?.unwrap_or(DEFAULT_GROUP);
    let unknown = || JsonError(format!("Unknown group '{uuid}' for node {name}"));
    let group = groups.get(uuid).copied().ok_or_else(unknown)?;
    let parameters = node.object("ndparams")?;
    let exclusive_storage = parameters.flag("exclusive_storage")?;
    let is_live = !node.flag("offline")? && node.flag_or("vm_capable", true)?;
    // Clusters without a volume group report no disk space.
    let is_present = |key: &str| !matches!(node.find(key), None | Some(Json::Null));
    let size = |key| if is_live { node.size(key) } else { Ok(0.0) };
    let integer = |key| if is_live { node.integer(key) } else { Ok(0) };
    let n_spindles =
        if exclusive_storage { integer("sptotal")? } else { parameters.count("spindle_count")? };
    Ok(Node {
        total_memory_mib: size("mtotal")?,
        own_memory_mib: integer("mnode")?,
        free_memory_mib: integer("mfree")?,
        total_disk_mib: if is_present("dtotal") { size("dtotal")? } else { 0.0 },
        free_disk_mib: if is_present("dfree") { integer("dfree")? } else { 0 },
        n_cpus: size("ctotal")?,
        n_own_cpus: integer("cnos")?,
        is_offline: !is_live || node.flag("drained")?,
        n_spindles,
        n_free_spindles: if is_present("spfree") { integer("spfree")? } else { 0 },
        exclusive_storage,
        tags: node.texts("tags")?,
        ..Node::unknown(name, group)
    })
}

fn read_instance(
    instance: &Json,
    nodes: &BTreeMap<String, NodeIdx>,
) -> Result<Instance, JsonError> {
    let instance = Object::new("Parsing new instance", instance)?;
    let name = instance.text("name")?;
    let context = format!("Instance '{name}', error while parsing data");
    let instance = instance.with_context(&context);
    let node = |node: &str| {
        let unknown = || JsonError(format!("Unknown node '{node}' for instance {name}"));
        nodes.get(node).copied().ok_or_else(unknown)
    };
    let backend = instance.object("beparams")?;
    // Prefer the memory of the running guest to the configured memory.
    let memory_mib = match instance.find("oper_ram") {
        Some(Json::Integer(_) | Json::Float(_)) => instance.count("oper_ram")?,
        _ if backend.find("memory").is_some() => backend.count("memory")?,
        _ => backend.count("maxmem")?,
    };
    let sizes = instance.list("disk.sizes")?;
    let spindles = match instance.find("disk.spindles") {
        Some(Json::Array(spindles)) => spindles.as_slice(),
        _ => &[],
    };
    let disk = |(index, size): (usize, &Json)| match (size, spindles.get(index)) {
        (Json::Integer(size), Some(Json::Integer(n))) => {
            Ok(Disk { size_mib: *size, n_spindles: Some(*n) })
        }
        (Json::Integer(size), _) => Ok(Disk { size_mib: *size, n_spindles: None }),
        _ => Err(instance.error("disk.sizes", "Unable to read Int")),
    };
    Ok(Instance {
        name: name.to_owned(),
        memory_mib,
        disk_mib: instance.count("disk_usage")?,
        disks: sizes.iter().enumerate().map(disk).collect::<Result<_, _>>()?,
        n_vcpus: backend.count("vcpus")?,
        status: instance.keyword("status", InstanceStatus::from_name)?,
        auto_balance: backend.flag("auto_balance")?,
        is_pinned: false,
        constraints: Default::default(),
        primary: node(instance.text("pnode")?)?,
        secondary: instance.texts("snodes")?.first().map(|name| node(name)).transpose()?,
        template: instance.keyword("disk_template", DiskTemplate::from_name)?,
        tags: instance.texts("tags")?,
        spindle_use: backend.count("spindle_use")?,
        networks: Vec::new(),
        is_forthcoming: instance.flag_or("forthcoming", false)?,
    })
}
