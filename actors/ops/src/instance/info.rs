//! OP_INSTANCE_QUERY_DATA: the details behind `gnt-instance info`.
//!
//! Values that a node fails to report are null.

use std::collections::BTreeMap;

use gantry_engine::query::{ObservedState, instance_details};
use gantry_engine::state::ClusterState;
use gantry_model::compat;
use gantry_model::config::{AdminState, Disk, Instance, MirrorState, NicParams, ReplicaProblem};
use gantry_model::errors::Fault;
use gantry_model::ids::{DiskUuid, NodeUuid};
use gantry_model::messages::{NicDetails, os_label};
use gantry_model::opcodes::InstanceQueryData;
use gantry_model::rpc::facts::{Fact, FactQuery, Facts};
use serde_json::{Value, json};

use crate::read_only::ReadOnlyOpcode;
use crate::steps::guest;
use crate::wrong_input;

/// The major number of DRBD's devices.
const DRBD_MAJOR: u32 = 147;

type Replicas = BTreeMap<(NodeUuid, DiskUuid), MirrorState>;

fn selected_instances<'a>(
    op: &InstanceQueryData,
    state: &'a ClusterState,
) -> Result<Vec<&'a Instance>, Fault> {
    let named =
        op.instances.iter().map(|name| state.find_instance(name.as_str()).map(AsRef::as_ref));
    let instances: Vec<&Instance> = if op.instances.is_empty() {
        state.instances.values().map(AsRef::as_ref).collect()
    } else {
        named.collect::<Result<_, _>>()?
    };
    let count = instances.len();
    let max = InstanceQueryData::INSTANCES_MAX;
    if count > max {
        let text = format!("instances: {count} are too many; name at most {max}");
        return Err(wrong_input(text));
    }
    Ok(instances)
}

impl ReadOnlyOpcode for InstanceQueryData {
    fn queries(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let mut queries = Vec::new();
        for instance in selected_instances(self, state)?.into_iter().filter(|_| !self.is_static) {
            queries.push((instance.primary, guest::guest_query(instance)));
            for disk in instance.disks.iter().filter(|disk| disk.template().is_mirrored()) {
                let query = |node| (node, FactQuery::Mirror(Box::new(instance.volume(disk, node))));
                queries.extend(instance.nodes().map(query));
            }
        }
        queries.retain(|(node, _)| state.nodes.get(node).is_some_and(|node| !node.offline));
        Ok(queries)
    }

    fn compute(&self, state: &ClusterState, facts: &Facts) -> Result<Self::Output, Fault> {
        let mut running = BTreeMap::new();
        let mut replicas = Replicas::new();
        for (node, query, fact) in &facts.answers {
            match (query, fact) {
                (FactQuery::Guest { instance, .. }, Fact::Guest(report)) => {
                    running.insert(
                        *instance,
                        report.as_ref().is_some_and(|report| !report.state.has_ended()),
                    );
                }
                (FactQuery::Mirror(disk), Fact::Mirror(mirror)) => {
                    replicas.insert((*node, disk.uuid), *mirror);
                }
                _ => {}
            }
        }
        let entry = |instance: &Instance| {
            let is_running = running.get(&instance.uuid).copied();
            Ok((
                instance.name.to_string(),
                describe_instance(state, instance, is_running, &replicas)?,
            ))
        };
        selected_instances(self, state)?.into_iter().map(entry).collect()
    }
}

fn describe_instance(
    state: &ClusterState,
    instance: &Instance,
    is_running: Option<bool>,
    replicas: &Replicas,
) -> Result<Value, Fault> {
    let details = instance_details(state, &ObservedState::historical(), instance)?;
    let secondaries = details.secondary.as_slice();
    let mut own_beparams = json!(details.own_beparams);
    own_beparams
        .as_object_mut()
        .into_iter()
        .for_each(|own| own.retain(|_, value| !value.is_null()));
    let nics = details.nics.iter().map(|NicDetails { config: nic, params, network, .. }| {
        let name = network.as_ref().map(|name| json!({ "name": name }));
        let NicParams { mode, link, vlan } = params;
        json!([nic.name, nic.uuid, nic.ip, nic.mac, mode, link, vlan, nic.network, name])
    });
    let mut info = json!({
        "name": details.name, "uuid": details.uuid, "config_state": details.admin_state.as_str(),
        "pnode": details.primary.name, "pnode_group_uuid": details.primary.group_uuid,
        "pnode_group_name": details.primary.group,
        "snodes": Vec::from_iter(secondaries.iter().map(|node| &node.name)),
        "snodes_group_uuids": Vec::from_iter(secondaries.iter().map(|node| node.group_uuid)),
        "snodes_group_names": Vec::from_iter(secondaries.iter().map(|node| &node.group)),
        "os": os_label(&details.os, &details.osparams), "disk_template": details.disk_template,
        "hypervisor": details.hypervisor.as_str(), "network_port": details.network_port,
        "hv_instance": details.own_hvparams, "hv_actual": details.hvparams,
        "be_instance": own_beparams, "be_actual": details.beparams,
        "os_instance": details.osparams, "os_actual": details.osparams,
        "serial_no": details.serial, "nics": Value::from_iter(nics),
        "mtime": compat::seconds_json(details.mtime), "ctime": compat::seconds_json(details.ctime),
    });
    let is_offline = instance.admin_state == AdminState::Offline;
    info["run_state"] = json!(is_running.map(|is_running| match (is_running, is_offline) {
        (true, _) => "up",
        (false, true) => "offline",
        (false, false) => "down",
    }));
    info["disks"] = instance
        .disks
        .iter()
        .map(|config| describe_disk(state, instance, config, is_running == Some(true), replicas))
        .collect();
    Ok(info)
}

fn describe_disk(
    state: &ClusterState,
    instance: &Instance,
    disk: &Disk,
    is_running: bool,
    replicas: &Replicas,
) -> Value {
    let id = Value::from_iter(disk.location.id().into_iter().map(|(_, part)| part));
    let mut info = json!({
        "iv_name": format!("disk/{}", disk.index), "dev_type": disk.template().ganeti_name(),
        "logical_id": id, "drbd_info": null, "pstatus": null, "sstatus": null, "children": [],
        "mode": disk.mode, "size": disk.size, "spindles": null, "name": disk.name,
        "uuid": disk.uuid,
    });
    let (Some(link), Some(secondary)) = (disk.location.link(), instance.secondary) else {
        if disk.template().is_mirrored() {
            // This disk has no DRBD device, so Ganeti's tools must not mistake it for DRBD.
            info["dev_type"] = json!(disk.template());
        }
        if let Some(path) = local_path(disk).filter(|_| is_running) {
            info["pstatus"] = json!([path, null, null, null, null, false, 1]);
        }
        return info;
    };
    let primary = instance.primary;
    let [primary_minor, secondary_minor] = link.minors();
    info["logical_id"] =
        json!([primary, secondary, link.port, primary_minor, secondary_minor, null]);
    info["drbd_info"] = json!({
        "primary_node": state.name_of_node(primary), "primary_minor": primary_minor,
        "secondary_node": state.name_of_node(secondary), "secondary_minor": secondary_minor,
        "port": link.port,
    });
    let sides = [("pstatus", primary, primary_minor), ("sstatus", secondary, secondary_minor)];
    for (key, node, minor) in sides {
        let replica = replicas.get(&(node, disk.uuid)).filter(|mirror| mirror.role.is_some());
        info[key] = json!(replica.map(|mirror| device_status(disk, minor, mirror)));
    }
    let child = |(group, name)| {
        json!({
            "iv_name": null, "dev_type": "plain", "logical_id": [group, name], "drbd_info": null,
            "pstatus": null, "sstatus": null, "children": [], "mode": disk.mode, "size": null,
            "spindles": null, "name": null, "uuid": null,
        })
    };
    info["children"] = disk.location.logical_volumes().into_iter().map(child).collect();
    info["children"][0]["size"] = json!(disk.size);
    info
}

/// The file or device of a disk that is not mirrored, unless only its node knows it.
fn local_path(disk: &Disk) -> Option<String> {
    if let [(group, name)] = disk.location.logical_volumes()[..] {
        return Some(format!("/dev/{group}/{name}"));
    }
    disk.location.id().into_iter().map(|(_, part)| part).find(|part| part.starts_with('/'))
}

/// Returns Ganeti's block device status: path, major, minor, percent synchronized, seconds left,
/// whether the disk is degraded, and the state of the local storage (1 is OK, 3 is failed).
fn device_status(disk: &Disk, minor: u16, replica: &MirrorState) -> Value {
    let missing = replica.missing.0 as f64 / disk.size.0.max(1) as f64;
    let percent = (missing > 0.0).then(|| 100.0 * (1.0 - missing).max(0.0));
    let is_degraded = !replica.in_sync || replica.trouble.is_some();
    let storage = if replica.trouble == Some(ReplicaProblem::StorageFailed) { 3 } else { 1 };
    json!([format!("/dev/drbd{minor}"), DRBD_MAJOR, minor, percent, null, is_degraded, storage])
}
