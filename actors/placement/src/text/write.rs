//! Writer for the text format. The output matches Ganeti's htools byte for byte.

use crate::description::{Description, Group, Instance, Node, Policy, Spec};
use crate::numbers::{format_fixed, format_plain, format_shortest};

/// Formats a description so that [`read`](super::read()) can parse it.
#[must_use]
pub fn write(description: &Description) -> String {
    let mut out = String::new();
    for group in &description.groups {
        write_group(&mut out, group);
    }
    out.push('\n');
    for node in &description.nodes {
        write_node(&mut out, node, &description.groups[node.group.index()]);
    }
    out.push('\n');
    for instance in &description.instances {
        write_instance(&mut out, instance, &description.nodes);
    }
    out.push('\n');
    for tag in &description.tags {
        write_line(&mut out, format_args!("{tag}"));
    }
    out.push('\n');
    write_policy(&mut out, "", &description.policy);
    for group in &description.groups {
        write_policy(&mut out, &group.name, &group.policy);
    }
    out
}

fn write_line(out: &mut String, text: std::fmt::Arguments<'_>) {
    out.push_str(&text.to_string());
    out.push('\n');
}

fn format_flag(value: bool) -> &'static str {
    if value { "Y" } else { "N" }
}

fn write_group(out: &mut String, group: &Group) {
    let Group { name, uuid, alloc_policy, tags, networks, .. } = group;
    let policy = alloc_policy.as_str();
    write_line(
        out,
        format_args!("{name}|{uuid}|{policy}|{}|{}", tags.join(","), networks.join(",")),
    );
}

fn write_node(out: &mut String, node: &Node, group: &Group) {
    let state = match (node.is_offline, node.is_master) {
        (true, _) => "Y",
        (false, true) => "M",
        (false, false) => "N",
    };
    write_line(
        out,
        format_args!(
            "{}|{}|{}|{}|{}|{}|{}|{state}|{}|{}|{}|{}|{}|{}|{}",
            node.name,
            format_fixed(node.total_memory_mib, 0),
            node.own_memory_mib,
            node.free_memory_mib,
            format_fixed(node.total_disk_mib, 0),
            node.free_disk_mib,
            format_fixed(node.n_cpus, 0),
            group.uuid,
            node.n_spindles,
            node.tags.join(","),
            format_flag(node.exclusive_storage),
            node.n_free_spindles,
            node.n_own_cpus,
            format_plain(node.cpu_speed),
        ),
    );
}

fn write_instance(out: &mut String, instance: &Instance, nodes: &[Node]) {
    let secondary = instance.secondary.map_or("", |node| &nodes[node.index()].name);
    let spindles = instance.spindles().map_or("-".to_owned(), |spindles| spindles.to_string());
    write_line(
        out,
        format_args!(
            "{}|{}|{}|{}|{}|{}|{}|{secondary}|{}|{}|{}|{spindles}|{}",
            instance.name,
            instance.memory_mib,
            instance.disk_mib,
            instance.n_vcpus,
            instance.status.as_str(),
            format_flag(instance.auto_balance),
            nodes[instance.primary.index()].name,
            instance.template,
            instance.tags.join(","),
            instance.spindle_use,
            format_flag(instance.is_forthcoming),
        ),
    );
}

fn format_spec(spec: &Spec) -> String {
    let Spec { memory_mib, n_cpus, disk_mib, n_disks, n_nics, spindle_use } = spec;
    format!("{memory_mib},{n_cpus},{disk_mib},{n_disks},{n_nics},{spindle_use}")
}

fn write_policy(out: &mut String, owner: &str, policy: &Policy) {
    let bounds = policy
        .bounds
        .iter()
        .flat_map(|bounds| [format_spec(&bounds.min), format_spec(&bounds.max)]);
    let bounds: Vec<String> = bounds.collect();
    let templates: Vec<&str> =
        policy.disk_templates.iter().map(|template| template.as_str()).collect();
    write_line(
        out,
        format_args!(
            "{owner}|{}|{}|{}|{}|{}",
            format_spec(&policy.std),
            bounds.join(";"),
            templates.join(","),
            format_shortest(policy.vcpu_ratio),
            format_shortest(policy.spindle_ratio),
        ),
    );
}
