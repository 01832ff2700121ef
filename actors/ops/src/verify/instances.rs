//! Checks of the instances in a node group.

use std::collections::BTreeSet;

use gantry_engine::query::{Condition, condition};
use gantry_model::config::disks::DiskTrouble;
use gantry_model::config::{AdminState, Defaults, DetachedDisk, Disk, Instance, Node};
use gantry_model::messages::is_merge_tag;
use gantry_model::verify::{Code, DiskDefect, Problem};

use super::{Findings, Scope};
use crate::steps::policy::violations;

pub(super) fn check(scope: &Scope<'_>, found: &mut Findings) {
    let Scope { state, cluster, evidence, group, .. } = scope;
    let policy = Defaults { cluster, group: Some(group) }.policy();
    // An instance that is being merged has offline nodes, and only the merge may repair that.
    let is_settled = |it: &Instance| {
        !evidence.work.instances.contains(&it.name) && !it.tags.iter().any(is_merge_tag)
    };
    let of_cluster: BTreeSet<_> = state.cluster_addresses().map(|address| address.0).collect();
    for instance in scope.instances.iter().filter(|it| is_settled(it)) {
        let name = instance.name.as_str();
        let condition = condition(state, &evidence.picture, instance);
        guest(scope, instance, &condition, found);
        troubles(instance, &condition, found);
        for node in instance.nodes().filter_map(|node| state.nodes.get(&node)) {
            on_node(scope, instance, node, found);
            let Some((examined, _)) = evidence.found(node) else { continue };
            for disk in &instance.disks {
                let defect = examined.disks.get(&disk.uuid);
                let problem = defect.and_then(|defect| of_defect(instance, disk, node, defect));
                problem.into_iter().for_each(|problem| found.add(name, problem));
            }
        }
        for (index, nic) in instance.nics.iter().enumerate() {
            if let Some(ip) = nic.ip.filter(|ip| of_cluster.contains(ip)) {
                let text = format!("its address {ip} is also that of a node or the master");
                found.warning(
                    Code::InstanceBadNode,
                    name,
                    text,
                    format!("run `gnt-instance modify --net {index}:modify,ip=ADDRESS {name}`"),
                );
            }
        }
        let broken = violations(&policy, cluster, instance);
        if !broken.is_empty() {
            let fix = format!("run `gnt-instance modify {name}`, or change the group's policy");
            found.warning(Code::InstancePolicy, name, broken.join(", "), fix);
        }
    }
    detached(scope, found);
}

fn detached(scope: &Scope<'_>, found: &mut Findings) {
    for DetachedDisk { disk, owner, nodes } in scope.state.detached.values().map(AsRef::as_ref) {
        for node in scope.nodes.iter().filter(|node| nodes.contains(&node.uuid)) {
            let defect = scope.evidence.found(node).and_then(|(it, _)| it.disks.get(&disk.uuid));
            if defect == Some(&DiskDefect::Missing) {
                let text = format!("its detached disk {} is missing on {}", disk.uuid, node.name);
                let fix = format!("restore {} before you attach it", disk.location);
                found.warning(Code::InstanceMissingDisk, owner.as_str(), text, fix);
            }
        }
    }
}

fn guest(scope: &Scope<'_>, instance: &Instance, condition: &Condition<'_>, found: &mut Findings) {
    let name = instance.name.as_str();
    let primary = || scope.state.name_of_node(instance.primary);
    if condition.is_down {
        let text = format!("instance not running on its primary node {}", primary());
        found.error(Code::InstanceDown, name, text, format!("run `gnt-instance startup {name}`"));
    }
    if condition.is_unwanted {
        let text = format!("a guest runs on {} that the cluster has not started", primary());
        let fix = format!("run `gnt-instance shutdown {name}`");
        found.error(Code::InstanceWrongNode, name, text, fix);
    }
    for node in &condition.wrong_nodes {
        let text = format!("instance should not run on node {}", scope.state.name_of_node(*node));
        // After an unfinished migration, this may be the instance's only running guest.
        let fix = match instance.open_migration {
            Some(_) => format!("run `gnt-instance migrate --cleanup {name}`"),
            None => format!("run `gantry local stop --force {name}` there"),
        };
        found.error(Code::InstanceWrongNode, name, text, fix);
    }
}

fn troubles(instance: &Instance, condition: &Condition<'_>, found: &mut Findings) {
    let name = instance.name.as_str();
    for &(disk, trouble) in &condition.troubles {
        let (is_error, text) = match trouble {
            // The replicas of a stopped instance need not be connected.
            DiskTrouble::Disconnected if instance.admin_state != AdminState::Up => continue,
            DiskTrouble::Syncing { .. } => (
                false,
                format!("it is being synchronized; `gnt-instance info {name}` shows how far"),
            ),
            DiskTrouble::PoolFull { percent } => {
                (percent >= 100, trouble.advice(&instance.name, disk))
            }
            _ => (true, trouble.advice(&instance.name, disk)),
        };
        let (what, fix) = text.split_once("; ").unwrap_or((&text, ""));
        let text = format!("disk/{}: {what}", disk.index);
        found
            .add(name, Problem::new(Code::InstanceFaultyDisk, text, fix.into()).error_if(is_error));
    }
    for Disk { index, size, .. } in instance.disks.iter().filter(|disk| disk.growth.is_some()) {
        let fix = format!("run `gnt-instance grow-disk --absolute {name} {index} {}`", size.0);
        let text = format!("disk/{index} has not finished growing");
        found.warning(Code::InstanceFaultyDisk, name, text, fix);
    }
}

fn on_node(scope: &Scope<'_>, instance: &Instance, node: &Node, found: &mut Findings) {
    let name = instance.name.as_str();
    let node_name = &node.name;
    let replace = || format!("run `gnt-instance replace-disks -I hail {name}`");
    let is_primary = node.uuid == instance.primary;
    let is_online = |node| scope.state.nodes.get(&node).is_some_and(|node| !node.offline);
    if node.offline && is_primary {
        let can_leave =
            instance.disk_template.is_everywhere() || instance.secondary.is_some_and(is_online);
        let fix = if can_leave {
            format!("run `gnt-instance failover {name}`")
        } else {
            format!(
                "run `gnt-node modify --offline no {node_name}` when the node is back; if it is \
                 lost, `gnt-instance shutdown --ignore-offline {name}` and `gnt-instance \
                 recreate-disks -I hail {name}` make empty disks"
            )
        };
        let text = format!("instance lives on offline node {node_name}");
        let is_error = instance.admin_state == AdminState::Up;
        found.add(name, Problem::new(Code::InstanceBadNode, text, fix).error_if(is_error));
    } else if node.offline && is_online(instance.primary) {
        let text = format!("instance has offline secondary node {node_name}");
        found.error(Code::InstanceBadNode, name, text, replace());
    }
    if node.group != scope.group.uuid {
        let text = format!("its secondary node {node_name} is in another group");
        found.warning(Code::InstanceSplitGroups, name, text, replace());
    }
    let mut on_lvm = instance.disks.iter().filter(|disk| disk.template().is_on_lvm());
    let unfit = on_lvm.find(|disk| disk.location.spindles().is_none());
    if let Some(disk) = unfit.filter(|_| scope.state.has_exclusive_storage(node)) {
        let template = disk.template();
        let (code, what) = if template.features().spindles {
            (Code::InstanceMissingCfgParameter, "has no spindles".to_owned())
        } else {
            (Code::InstanceUnsuitableNode, format!("has template {template}"))
        };
        let text = format!("disk/{} {what}, but {node_name} has exclusive storage", disk.index);
        let fix = format!(
            "move it with `gnt-instance change-group {name}`, or run `gnt-group modify \
             --node-parameters exclusive_storage=false {}`",
            scope.group.name
        );
        found.error(code, name, text, fix);
    }
}

fn of_defect(
    instance: &Instance,
    disk: &Disk,
    node: &Node,
    defect: &DiskDefect,
) -> Option<Problem> {
    let name = &instance.name;
    let index = disk.index;
    let subject = || format!("disk/{index} ({}) on node {}", disk.location, node.name);
    let side = if node.uuid == instance.primary { "primary" } else { "secondary" };
    let replace = || format!("run `gnt-instance replace-disks --on-{side} {name}`");
    Some(match defect {
        DiskDefect::Missing => {
            let fix = if disk.template().is_mirrored() {
                replace()
            } else {
                format!(
                    "if it is lost, stop the instance and remove its snapshots; then \
                     `gnt-instance recreate-disks --disk {index} {name}` makes an empty one"
                )
            };
            Problem::new(Code::InstanceMissingDisk, format!("{} is missing", subject()), fix)
        }
        // A DRBD device keeps its configured size even if its backing volume is larger.
        DiskDefect::Size(size)
            if *size > disk.size && disk.growth.is_none() && !disk.template().is_mirrored() =>
        {
            let text = format!("{} has {size}, but {} are recorded", subject(), disk.size);
            let fix = format!("run `gnt-cluster repair-disk-sizes {name}`");
            Problem::new(Code::InstanceFaultyDisk, text, fix).error_if(false)
        }
        DiskDefect::Size(size) if *size >= disk.size || disk.growth.is_some() => return None,
        DiskDefect::Size(size) => Problem::new(
            Code::InstanceFaultyDisk,
            format!("{} has {size} instead of {}", subject(), disk.size),
            if disk.template().is_mirrored() {
                format!(
                    "{}, or `gnt-cluster repair-disk-sizes {name}` if the other replica has that \
                     size too",
                    replace()
                )
            } else {
                format!("if no data was cut off, run `gnt-cluster repair-disk-sizes {name}`")
            },
        ),
        DiskDefect::Unknown(why) => Problem::new(
            Code::InstanceFaultyDisk,
            format!("the status of {} is unknown: {why}", subject()),
            format!("repair its storage, then run `gnt-instance activate-disks {name}`"),
        ),
    })
}
