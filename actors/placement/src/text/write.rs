//! Writer for the text format. The output matches Ganeti's htools byte for byte.

use crate::description::{Description, Group, Instance, Node, Policy, Spec};
use crate::numbers::{fixed, plain, shown};

/// Formats a description so that [`read`](super::read()) can parse it.
#[must_use]
pub fn write(description: &Description) -> String {
    let mut out = String::new();
    for group in &description.groups {
        write_group(&mut out, group);
    }
    out.push('\n');
    for node in &description.nodes {
        write_node(&mut out, node, &description.groups[node.group.at()]);
    }
    out.push('\n');
    for instance in &description.instances {
        write_instance(&mut out, instance, &description.nodes);
    }
    out.push('\n');
    for tag in &description.tags {
        line(&mut out, format_args!("{tag}"));
    }
    out.push('\n');
    write_policy(&mut out, "", &description.policy);
    for group in &description.groups {
        write_policy(&mut out, &group.name, &group.policy);
    }
    out
}

fn line(out: &mut String, text: std::fmt::Arguments<'_>) {
    out.push_str(&text.to_string());
    out.push('\n');
}

fn flag(value: bool) -> &'static str {
    if value { "Y" } else { "N" }
}

fn write_group(out: &mut String, group: &Group) {
    let Group { name, uuid, alloc_policy, tags, networks, .. } = group;
    let policy = alloc_policy.as_str();
    line(out, format_args!("{name}|{uuid}|{policy}|{}|{}", tags.join(","), networks.join(",")));
}

fn write_node(out: &mut String, node: &Node, group: &Group) {
    let state = match (node.is_offline, node.is_master) {
        (true, _) => "Y",
        (false, true) => "M",
        (false, false) => "N",
    };
    line(
        out,
        format_args!(
            "{}|{}|{}|{}|{}|{}|{}|{state}|{}|{}|{}|{}|{}|{}|{}",
            node.name,
            fixed(node.total_memory_mib, 0),
            node.own_memory_mib,
            node.free_memory_mib,
            fixed(node.total_disk_mib, 0),
            node.free_disk_mib,
            fixed(node.n_cpus, 0),
            group.uuid,
            node.n_spindles,
            node.tags.join(","),
            flag(node.exclusive_storage),
            node.n_free_spindles,
            node.n_own_cpus,
            plain(node.cpu_speed),
        ),
    );
}

fn write_instance(out: &mut String, instance: &Instance, nodes: &[Node]) {
    let secondary = instance.secondary.map_or("", |node| &nodes[node.at()].name);
    let spindles = instance.spindles().map_or("-".to_owned(), |spindles| spindles.to_string());
    line(
        out,
        format_args!(
            "{}|{}|{}|{}|{}|{}|{}|{secondary}|{}|{}|{}|{spindles}|{}",
            instance.name,
            instance.memory_mib,
            instance.disk_mib,
            instance.n_vcpus,
            instance.status.as_str(),
            flag(instance.auto_balance),
            nodes[instance.primary.at()].name,
            instance.template,
            instance.tags.join(","),
            instance.spindle_use,
            flag(instance.is_forthcoming),
        ),
    );
}

fn spec(spec: &Spec) -> String {
    let Spec { memory_mib, n_cpus, disk_mib, n_disks, n_nics, spindle_use } = spec;
    format!("{memory_mib},{n_cpus},{disk_mib},{n_disks},{n_nics},{spindle_use}")
}

fn write_policy(out: &mut String, owner: &str, policy: &Policy) {
    let bounds = policy.bounds.iter().flat_map(|bounds| [spec(&bounds.min), spec(&bounds.max)]);
    let bounds: Vec<String> = bounds.collect();
    let templates: Vec<&str> =
        policy.disk_templates.iter().map(|template| template.as_str()).collect();
    line(
        out,
        format_args!(
            "{owner}|{}|{}|{}|{}|{}",
            spec(&policy.std),
            bounds.join(";"),
            templates.join(","),
            shown(policy.vcpu_ratio),
            shown(policy.spindle_ratio),
        ),
    );
}
