//! Parser for the text format.

use std::collections::BTreeMap;

use super::fields::{Fields, TextError};
use super::read_policy::read_policy;
use crate::description::{
    AllocPolicy, Description, Disk, DiskTemplate, Group, Instance, InstanceStatus, Node, Policy,
};
use crate::index::{GroupIdx, NodeIdx};
use crate::limits::{INSTANCES_MAX, NODES_MAX};

/// The number of required sections. Only the policies are optional.
const SECTIONS_MIN: usize = 4;

/// How to treat instances with the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DuplicateNames {
    /// Reject the file, because the names would be ambiguous.
    Reject,
    /// Accept them, for tools that print no instance names. Ganeti's `hspace` writes such files.
    Allow,
}

/// Parses a cluster file.
///
/// # Errors
/// [`TextError`] if the file is malformed, exceeds the [limits](crate::limits), or has duplicate or
/// unknown names.
pub fn read(text: &str, duplicates: DuplicateNames) -> Result<Description, TextError> {
    let lines: Vec<&str> = text.lines().collect();
    let sections = split_sections(&lines);
    if sections.len() < SECTIONS_MIN {
        let n = if lines.is_empty() { 0 } else { sections.len() };
        let problem =
            format!("invalid format of the input file: {n} sections instead of 4 or more");
        return Err(TextError { line: lines.len().max(1), problem });
    }
    let mut description = Description::default();
    let mut groups = BTreeMap::new();
    for &(line, text) in &sections[0] {
        let (uuid, group) = read_group(line, text)?;
        let idx = GroupIdx::new(description.groups.len());
        if groups.insert(uuid, idx).is_some() {
            return Err(duplicate_error(line, "group", &group.uuid));
        }
        description.groups.push(group);
    }
    check_limit(&sections[1], NODES_MAX, "nodes")?;
    let mut nodes = BTreeMap::new();
    for &(line, text) in &sections[1] {
        let node = read_node(line, text, &groups)?;
        let idx = NodeIdx::new(description.nodes.len());
        if nodes.insert(node.name.clone(), idx).is_some() {
            return Err(duplicate_error(line, "node", &node.name));
        }
        description.nodes.push(node);
    }
    check_limit(&sections[2], INSTANCES_MAX, "instances")?;
    let mut instances = BTreeMap::new();
    for &(line, text) in &sections[2] {
        let instance = read_instance(line, text, &nodes)?;
        let is_duplicate = instances.insert(text.split('|').next(), ()).is_some();
        if is_duplicate && duplicates == DuplicateNames::Reject {
            return Err(duplicate_error(line, "instance", &instance.name));
        }
        description.instances.push(instance);
    }
    description.tags = sections[3].iter().map(|(_, tag)| (*tag).to_owned()).collect();
    for &(line, text) in sections.get(4).into_iter().flatten() {
        read_owned_policy(line, text, &mut description)?;
    }
    Ok(description)
}

/// Splits the lines into sections at empty lines, and pairs each line with its number.
fn split_sections<'a>(lines: &[&'a str]) -> Vec<Vec<(usize, &'a str)>> {
    let mut sections = vec![Vec::new()];
    for (index, &line) in lines.iter().enumerate() {
        match (line, sections.last_mut()) {
            ("", _) | (_, None) => sections.push(Vec::new()),
            (line, Some(section)) => section.push((index + 1, line)),
        }
    }
    sections
}

fn check_limit(section: &[(usize, &str)], n_max: usize, kind: &str) -> Result<(), TextError> {
    match section.get(n_max) {
        Some((line, _)) => {
            Err(TextError { line: *line, problem: format!("more than {n_max} {kind}") })
        }
        None => Ok(()),
    }
}

fn duplicate_error(line: usize, kind: &str, name: &str) -> TextError {
    TextError { line, problem: format!("{kind} '{name}' appears twice") }
}

fn read_group(line: usize, text: &str) -> Result<(String, Group), TextError> {
    let fields = Fields::new("group", line, text, 4)?;
    let uuid = fields.text(1).to_owned();
    let group = Group {
        name: fields.name()?,
        uuid: uuid.clone(),
        alloc_policy: fields.keyword(2, "allocation policy", AllocPolicy::from_name)?,
        tags: fields.list(3),
        networks: fields.list(4),
        policy: Policy::default(),
    };
    Ok((uuid, group))
}

fn read_node(
    line: usize,
    text: &str,
    groups: &BTreeMap<String, GroupIdx>,
) -> Result<Node, TextError> {
    let fields = Fields::new("node", line, text, 9)?;
    let name = fields.name()?;
    let uuid = fields.text(8);
    let group = groups.get(uuid).copied();
    let group =
        group.ok_or_else(|| fields.error(format!("Unknown group '{uuid}' for node {name}")))?;
    if (1..=6).any(|column| fields.text(column) == "?") {
        return Ok(Node::unknown(&name, group));
    }
    let state = |state: &str| match state {
        "Y" | "N" | "M" => Some((state == "Y", state == "M")),
        _ => None,
    };
    let (is_offline, is_master) = fields.keyword(7, "state", state)?;
    Ok(Node {
        group,
        total_memory_mib: fields.number(1, "total memory", None)?,
        own_memory_mib: fields.signed_integer(2, "own memory", None)?,
        free_memory_mib: fields.signed_integer(3, "free memory", None)?,
        total_disk_mib: fields.number(4, "total disk", None)?,
        free_disk_mib: fields.signed_integer(5, "free disk", None)?,
        n_cpus: fields.number(6, "processors", None)?,
        is_offline,
        is_master,
        n_spindles: fields.count(9, "spindles", Some(1))?,
        tags: fields.list(10),
        exclusive_storage: fields.flag(11, "exclusive storage", Some(false))?,
        n_free_spindles: fields.signed_integer(12, "free spindles", Some(0))?,
        n_own_cpus: fields.count(13, "processors of the system", Some(1))?,
        cpu_speed: fields.number(14, "processor speed", Some(1.0))?,
        is_kvm: false,
        devices: Default::default(),
        name,
    })
}

fn read_instance(
    line: usize,
    text: &str,
    nodes: &BTreeMap<String, NodeIdx>,
) -> Result<Instance, TextError> {
    let fields = Fields::new("instance", line, text, 10)?;
    let name = fields.name()?;
    let node = |node: &str| {
        let unknown = || fields.error(format!("Unknown node '{node}' for instance {name}"));
        nodes.get(node).copied().ok_or_else(unknown)
    };
    let primary = node(fields.text(6))?;
    let secondary = Some(fields.text(7)).filter(|name| !name.is_empty()).map(node).transpose()?;
    let template = fields.keyword(8, "disk template", DiskTemplate::from_name)?;
    if template.has_secondary() && secondary == Some(primary) {
        let node = fields.text(6);
        return Err(
            fields.error(format!("Instance {name} has same primary and secondary node - {node}"))
        );
    }
    let disk_mib = fields.count(2, "disk space", None)?;
    let n_spindles = match fields.text(11) {
        "-" | "" => None,
        _ => Some(fields.count(11, "spindles", None)?),
    };
    Ok(Instance {
        memory_mib: fields.count(1, "memory", None)?,
        disk_mib,
        disks: vec![Disk { size_mib: disk_mib, n_spindles }],
        n_vcpus: fields.count(3, "virtual processors", None)?,
        status: fields.keyword(4, "status", InstanceStatus::from_name)?,
        auto_balance: fields.flag(5, "auto-balance", None)?,
        is_pinned: false,
        constraints: Default::default(),
        primary,
        secondary,
        template,
        tags: fields.list(9),
        spindle_use: fields.count(10, "spindle use", Some(1))?,
        networks: Vec::new(),
        is_forthcoming: fields.flag(12, "forthcoming", Some(false))?,
        name,
    })
}

fn read_owned_policy(
    line: usize,
    text: &str,
    description: &mut Description,
) -> Result<(), TextError> {
    let fields = Fields::new("policy", line, text, 6)?;
    let policy = read_policy(&fields)?;
    let owner = fields.text(0);
    if owner.is_empty() {
        description.policy = policy;
        return Ok(());
    }
    let group = description.find_group(owner);
    let group = group.ok_or_else(|| fields.error(format!("policy of unknown group '{owner}'")))?;
    description.groups[group.index()].policy = policy;
    Ok(())
}
