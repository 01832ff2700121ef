//! Reverses what a job has done to the cluster, a node, a node group or a network.

use gantry_engine::state::ClusterState;
use gantry_model::config::private_network::PortForward;
use gantry_model::config::{AddressSet, Cluster, Network, NodeGroup};
use gantry_model::ids::NetworkUuid;
use gantry_model::opcodes::{
    FirewallAdd, FirewallRemove, FirewallSetParams, GroupAssignNodes, GroupRemove, GroupRename,
    NetworkAddForward, NetworkConnect, NetworkDisconnect, NetworkRemove, NetworkRemoveForward,
    NetworkSetFirewall, NetworkSetParams, OpRequest, TagsDel, TagsSet,
};
use gantry_model::tags::TagObject;
use serde_json::{Value, json};

use super::fields::{Field, Object, as_parameter};
use super::{Effect, Obstacle};

/// The fields of the cluster that its opcode sets under the same name, in the same form.
const CLUSTER_FIELDS: [&str; 17] = [
    "auto_failover",
    "candidate_pool_size",
    "default_iallocator",
    "enabled_disk_templates",
    "enabled_hypervisors",
    "file_storage_dir",
    "install_image",
    "job_placement",
    "mac_prefix",
    "maintain_node_health",
    "max_jobs_per_user",
    "max_running_jobs",
    "max_tracked_jobs",
    "prealloc_wipe_disks",
    "reserved_lvs",
    "shared_file_storage_dir",
    "zeroing_image",
];

const NODE_FLAGS: [&str; 5] =
    ["drained", "offline", "master_candidate", "master_capable", "vm_capable"];

pub(super) fn reverse(
    state: &ClusterState,
    effect: &Effect<'_>,
    current: &Object,
) -> Result<Vec<OpRequest>, Obstacle> {
    let mut reversal = Reversal { state, ops: Vec::new(), values: json!({}) };
    let (op_id, object) = match (effect.before, current) {
        (None, Object::Group(group)) => {
            return Ok(vec![GroupRemove { group_name: group.name.clone() }.into()]);
        }
        (None, Object::Network(network)) => {
            return Ok(vec![NetworkRemove { network_name: network.name.clone() }.into()]);
        }
        (_, Object::Cluster(_)) => ("OP_CLUSTER_SET_PARAMS", TagObject::Cluster),
        (_, Object::Node(node)) => ("OP_NODE_SET_PARAMS", TagObject::Node(node.name.clone())),
        (_, Object::Group(group)) => {
            ("OP_GROUP_SET_PARAMS", TagObject::Nodegroup(group.name.clone()))
        }
        (_, Object::Network(network)) => {
            ("OP_NETWORK_SET_PARAMS", TagObject::Network(network.name.clone()))
        }
        (_, Object::Instance(_)) => unreachable!("instances have their own module"),
    };
    for field in effect.fields.iter().filter(|field| !field.is_in("tags")) {
        let handled = match (effect.before, current) {
            (Some(Object::Cluster(old)), Object::Cluster(new)) => {
                reversal.of_cluster(field, old, new)
            }
            (Some(Object::Group(old)), Object::Group(new)) => reversal.of_group(field, old, new),
            (Some(Object::Network(old)), Object::Network(new)) => {
                reversal.of_network(field, old, new)
            }
            (Some(Object::Node(old)), Object::Node(new)) => match field.segments()[..] {
                ["group"] => state.groups.get(&old.group).map(|group| {
                    let (group_name, nodes) = (group.name.clone(), vec![new.name.clone()]);
                    reversal.ops.push(GroupAssignNodes { group_name, nodes, force: false }.into());
                }),
                [flag] if NODE_FLAGS.contains(&flag) => reversal.set(&[flag], field.old.clone()),
                _ => reversal.of_parameters(field),
            },
            _ => None,
        };
        handled.ok_or_else(|| format!("no opcode sets {field} of {} back", current.describe()))?;
    }
    let Reversal { ops: others, mut values, .. } = reversal;
    let mut ops = Vec::from_iter(reverse_tags(&object, effect));
    if values != json!({}) {
        values["OP_ID"] = json!(op_id);
        match current {
            Object::Node(node) => with_one_role(&mut values)["node_name"] = json!(node.name),
            Object::Group(group) => values["group_name"] = json!(group.name),
            Object::Network(network) => values["network_name"] = json!(network.name),
            Object::Cluster(_) | Object::Instance(_) => {}
        }
        let parsed = OpRequest::from_ganeti(&values);
        ops.push(parsed.map_err(|error| format!("the old values cannot be set: {error}"))?);
    }
    // A rename is among these, and must come after all that uses the current name.
    ops.extend(others);
    Ok(ops)
}

/// The flags of a role exclude each other, so the one that is set implies the others.
fn with_one_role(values: &mut Value) -> &mut Value {
    let roles = &NODE_FLAGS[..3];
    if roles.iter().any(|role| values[role] == true)
        && let Some(fields) = values.as_object_mut()
    {
        fields.retain(|name, value| !roles.contains(&name.as_str()) || *value == true);
    }
    values
}

pub(super) fn reverse_tags(
    object: &TagObject,
    effect: &Effect<'_>,
) -> impl Iterator<Item = OpRequest> {
    let tags = |had: bool| {
        let fields =
            effect.fields.iter().filter(|field| field.is_in("tags") && field.old.is_null() != had);
        Some(Vec::from_iter(fields.map(|field| field.path[1].clone())))
            .filter(|tags| !tags.is_empty())
    };
    let removal = tags(false).map(|tags| TagsDel { object: object.clone(), tags }.into());
    let addition = tags(true).map(|tags| TagsSet { object: object.clone(), tags }.into());
    removal.into_iter().chain(addition)
}

/// The opcodes for one object. Each method returns `None` if it cannot set the field back.
struct Reversal<'a> {
    state: &'a ClusterState,
    /// The fields of the opcode that modifies the object, in Ganeti's form.
    values: Value,
    ops: Vec<OpRequest>,
}

impl Reversal<'_> {
    #[expect(clippy::unnecessary_wraps, reason = "it ends the arms of matches that can fail")]
    fn set(&mut self, path: &[&str], value: Value) -> Option<()> {
        *path.iter().fold(&mut self.values, |parent, key| &mut parent[key]) = value;
        Some(())
    }

    fn of_parameters(&mut self, field: &Field) -> Option<()> {
        match &field.segments()[..] {
            path @ (["ndparams" | "nicparams", _] | ["hvparams" | "diskparams", _, _]) => {
                self.set(path, as_parameter(&field.old).into())
            }
            _ => None,
        }
    }

    fn of_cluster(&mut self, field: &Field, old: &Cluster, new: &Cluster) -> Option<()> {
        match field.segments()[..] {
            [name] if CLUSTER_FIELDS.contains(&name) => self.set(&[name], field.old.clone()),
            ["vg_name"] => {
                self.set(&["vg_name"], json!(old.settings.vg_name.as_deref().unwrap_or("")))
            }
            ["balance_schedule"] => {
                self.set(&["balance_schedule"], json!(field.old.as_str().unwrap_or("none")))
            }
            ["balance_time_zone"] => {
                self.set(&["balance_time_zone"], json!(field.old.as_str().unwrap_or("UTC")))
            }
            ["bin", "time"] => self.set(&["bin_time"], json!(old.settings.bin.time.seconds())),
            ["beparams", name] => self.set(&["beparams", name], field.old.clone()),
            ["bin", "is_for_ganeti"] => self.set(&["bin_for_ganeti"], field.old.clone()),
            ["rule_sets", name] => {
                let name = name.parse().ok()?;
                self.ops.push(
                    match (old.rule_sets.get(&name).cloned(), new.rule_sets.contains_key(&name)) {
                        (None, _) => FirewallRemove { name }.into(),
                        (Some(rules), false) => FirewallAdd { name, rules }.into(),
                        (rules, true) => FirewallSetParams {
                            name,
                            rules,
                            remove_rules: Vec::new(),
                            add_rules: Vec::new(),
                        }
                        .into(),
                    },
                );
                Some(())
            }
            _ => self.of_parameters(field),
        }
    }

    fn of_group(&mut self, field: &Field, old: &NodeGroup, new: &NodeGroup) -> Option<()> {
        let group_name = new.name.clone();
        let op = match field.segments()[..] {
            ["alloc_policy"] => return self.set(&["alloc_policy"], field.old.clone()),
            ["name"] => GroupRename { group_name, new_name: old.name.clone() }.into(),
            ["networks", uuid, ..] => {
                let network = self.state.networks.get(&uuid.parse::<NetworkUuid>().ok()?)?;
                let network_name = network.name.clone();
                match old.networks.get(&network.uuid).cloned() {
                    // The cluster connects a private network automatically.
                    _ if network.private.is_some() => return Some(()),
                    None => NetworkDisconnect { group_name, network_name }.into(),
                    Some(link) => OpRequest::from(NetworkConnect {
                        group_name,
                        network_name,
                        network_mode: link.mode,
                        network_link: link.link,
                        network_vlan: link.vlan,
                        replace: true,
                        conflicts_check: true,
                    }),
                }
            }
            _ => return self.of_parameters(field),
        };
        if !self.ops.contains(&op) {
            self.ops.push(op);
        }
        Some(())
    }

    fn of_network(&mut self, field: &Field, old: &Network, new: &Network) -> Option<()> {
        let network_name = new.name.clone();
        let unchanged = NetworkSetParams::new(network_name.clone());
        let or_none = || if field.old.is_null() { json!("none") } else { field.old.clone() };
        let op = match field.segments()[..] {
            [name @ ("gateway" | "gateway6" | "mac_prefix")] => {
                return self.set(&[name], or_none());
            }
            ["subnet6"] => return self.set(&["network6"], or_none()),
            [name @ ("name_servers" | "search_domains")] => {
                return self.set(&[name], field.old.clone());
            }
            ["mtu"] => return self.set(&["mtu"], json!(old.options.mtu.unwrap_or(0))),
            ["rule_sets"] => {
                NetworkSetFirewall { network_name, rule_sets: old.rule_sets.clone() }.into()
            }
            ["reserved"] => {
                let (add_reserved_ips, remove_reserved_ips) = replace(&new.reserved, &old.reserved);
                NetworkSetParams { add_reserved_ips, remove_reserved_ips, ..unchanged }.into()
            }
            ["pools"] => {
                let (add_pools, remove_pools) = replace(&new.pools, &old.pools);
                NetworkSetParams { add_pools, remove_pools, ..unchanged }.into()
            }
            ["forwards", port] if field.old.is_null() => {
                NetworkRemoveForward { network_name, port: port.parse().ok()? }.into()
            }
            ["forwards", _] => {
                let forward: PortForward = serde_json::from_value(field.old.clone()).ok()?;
                OpRequest::from(NetworkAddForward {
                    network_name,
                    port: forward.port,
                    instance_name: self.state.instances.get(&forward.instance)?.name.clone(),
                    guest_port: Some(forward.guest_port),
                    keep_source: forward.keeps_source,
                })
            }
            _ => return None,
        };
        self.ops.push(op);
        Some(())
    }
}

/// The ranges to add and to remove. The opcode removes before it adds.
fn replace(current: &AddressSet, wanted: &AddressSet) -> (Ranges, Ranges) {
    (wanted.ranges().to_vec(), current.ranges().to_vec())
}

type Ranges = Vec<gantry_model::config::AddressRange>;
