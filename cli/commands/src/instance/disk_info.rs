//! The disks in `gantry instance info`.

use std::collections::BTreeMap;
use std::time::Duration;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_quietly;
use gantry_framework::output::info::Info;
use gantry_framework::output::values::or_none;
use gantry_framework::parse::size::{Unit, format_size};
use gantry_model::config::DiskTemplate;
use gantry_model::ids::DiskUuid;
use gantry_model::messages::InstanceDetails;
use gantry_model::opcodes::InstanceQueryData;
use serde::Deserialize;

/// How long to wait for the job that asks the replicas. It takes ten seconds if a node has just
/// failed. A higher value holds back all other details while the queue is paused.
const REPLICA_QUERY_TIMEOUT: Duration = Duration::from_secs(15);

/// The state of a replica's own storage after it has failed, in Ganeti's numbers.
const STORAGE_FAILED: u8 = 3;

/// The current state of DRBD devices, by the UUID of their disk. Scripts decide from it whether a
/// node may reboot, so it comes from the nodes and not from their last reports.
#[derive(Default)]
pub(super) struct ReplicaStatuses(BTreeMap<DiskUuid, DiskStatus>);

#[derive(Deserialize)]
struct InstanceData {
    disks: Vec<DiskStatus>,
}

#[derive(Deserialize)]
struct DiskStatus {
    uuid: DiskUuid,
    pstatus: Option<DeviceStatus>,
    sstatus: Option<DeviceStatus>,
}

/// The result has these fields as a list.
#[derive(Deserialize)]
struct DeviceStatus {
    path: String,
    major: u32,
    minor: u32,
    sync_percent: Option<f64>,
    seconds_left: Option<u64>,
    is_degraded: bool,
    storage: u8,
}

impl ReplicaStatuses {
    /// Asks about the instances that have DRBD disks and a status.
    pub(super) async fn query(
        ctx: &mut Context<'_>,
        instances: &[InstanceDetails],
    ) -> Result<Self, CommandError> {
        let names: Vec<_> = instances
            .iter()
            .filter(|instance| {
                instance.disk_template == DiskTemplate::Drbd && instance.observed.status.is_some()
            })
            .map(|instance| instance.name.clone())
            .collect();
        let jobs = names.chunks(InstanceQueryData::INSTANCES_MAX).map(|names| {
            vec![InstanceQueryData { instances: names.to_vec(), is_static: false }.into()]
        });
        let running = run_quietly(ctx, jobs.collect());
        let Ok(Ok(ends)) = tokio::time::timeout(REPLICA_QUERY_TIMEOUT, running).await else {
            ctx.warn("The state of the replicas is left out, because no job could ask for it.")?;
            return Ok(Self::default());
        };
        let mut statuses = BTreeMap::new();
        for result in ends.iter().flat_map(|end| &end.results) {
            let by_name = BTreeMap::<String, InstanceData>::deserialize(result)
                .map_err(|error| CommandError::failure(format!("unexpected result: {error}")))?;
            let disks = by_name.into_values().flat_map(|instance| instance.disks);
            statuses.extend(disks.map(|disk| (disk.uuid, disk)));
        }
        Ok(Self(statuses))
    }
}

impl std::fmt::Display for DeviceStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({}:{}) ", self.path, self.major, self.minor)?;
        match (self.sync_percent, self.seconds_left) {
            (None, _) => write!(f, "in sync")?,
            (Some(percent), None) => write!(f, "*RECOVERING* {percent:5.2}%, ETA unknown")?,
            (Some(percent), Some(left)) => write!(f, "*RECOVERING* {percent:5.2}%, ETA {left}s")?,
        }
        write!(f, ", status {}", if self.is_degraded { "*DEGRADED*" } else { "ok" })?;
        if self.storage == STORAGE_FAILED {
            write!(f, " *MISSING DISK*")?;
        }
        Ok(())
    }
}

pub(super) fn disk_info(
    instance: &InstanceDetails,
    replicas: &ReplicaStatuses,
    index: usize,
) -> Info {
    let template = instance.disk_template;
    let disk = &instance.disks[index];
    let title = format!("disk/{index}");
    let size = format_size(disk.request.size, Unit::H);
    let mut rows = vec![(title.as_str(), Info::Text(format!("{template}, size {size}")))];
    rows.extend(disk.problem.as_ref().map(|problem| ("problem", Info::text(problem))));
    rows.push(("access mode", Info::text(disk.request.mode.as_str())));

    let id = disk.logical_id.as_slice();
    let mut children = None;
    match (template, id) {
        (_, []) => {}
        (DiskTemplate::Drbd, [group, data, meta_group, meta, port, minor, ..]) => {
            let nodes = [&instance.primary].into_iter().chain(&instance.secondary);
            let nodes = nodes.map(|node| Info::Text(format!("{}, minor={minor}", node.name)));
            rows.extend(["nodeA", "nodeB"].into_iter().zip(nodes));
            rows.push(("port", Info::text(port)));
            if let Some(disk) = disk.uuid.and_then(|uuid| replicas.0.get(&uuid)) {
                rows.extend(disk.pstatus.as_ref().map(|device| ("on primary", Info::text(device))));
                rows.extend(
                    disk.sstatus.as_ref().map(|device| ("on secondary", Info::text(device))),
                );
            }
            children = Some(Info::List(vec![
                child_info(0, &format!("plain, size {size}"), group, data),
                child_info(1, "plain, metadata", meta_group, meta),
            ]));
        }
        (
            DiskTemplate::Plain | DiskTemplate::Thin | DiskTemplate::Zfs | DiskTemplate::San,
            [group, volume, ..],
        ) => {
            rows.push(("logical_id", Info::Text(format!("{group}/{volume}"))));
        }
        _ => rows.push(("logical_id", Info::Inline(id.to_vec()))),
    }
    // The device exists as long as the guest runs.
    if instance.observed.is_running == Some(true)
        && let Some(path) = disk_path(template, id)
    {
        rows.push(("on primary", Info::Text(format!("{path} (N/A:N/A)"))));
    }
    rows.push(("name", Info::Text(or_none(disk.request.name.as_ref()))));
    rows.push(("UUID", Info::Text(or_none(disk.uuid))));
    for (key, value) in [("bus address", &disk.slot), ("serial", &disk.serial)] {
        rows.extend(value.as_ref().map(|value| (key, Info::text(value))));
    }
    let options = disk.request.options().into_iter().filter(|(key, _)| *key != "name");
    rows.extend(options.map(|(key, value)| (key, Info::Text(value))));
    rows.extend(children.map(|children| ("child devices", children)));
    Info::map(rows)
}

fn child_info(index: usize, summary: &str, group: &str, volume: &str) -> Info {
    Info::map(vec![
        (format!("child {index}"), Info::text(summary)),
        ("logical_id".to_owned(), Info::Text(format!("{group}/{volume}"))),
    ])
}

/// Derives the path of a disk on its node from the logical id, which is typically a volume group
/// and a volume, or a driver and a file.
fn disk_path(template: DiskTemplate, logical_id: &[String]) -> Option<String> {
    let part = |index: usize| logical_id.get(index);
    match template {
        DiskTemplate::Plain | DiskTemplate::Thin | DiskTemplate::Zfs | DiskTemplate::San => {
            Some(format!("/dev/{}/{}", part(0)?, part(1)?))
        }
        // Only the node knows where it has attached these disks.
        DiskTemplate::Drbd | DiskTemplate::Rbd | DiskTemplate::Ext => None,
        _ => part(1).cloned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    // covers: C66
    #[test]
    fn a_volume_is_shown_as_its_device() {
        let id = ["xenvg", "disk0"].map(String::from);
        assert_eq!(disk_path(DiskTemplate::Plain, &id).as_deref(), Some("/dev/xenvg/disk0"));
        let id = ["file:loop", "/srv/disk0"].map(String::from);
        assert_eq!(disk_path(DiskTemplate::File, &id).as_deref(), Some("/srv/disk0"));
    }

    #[test]
    fn the_state_of_a_replica_has_the_words_of_ganeti() {
        let text = |percent: Option<f64>, is_degraded: bool, storage: u8| {
            let list = json!(["/dev/drbd2", 147, 2, percent, null, is_degraded, storage]);
            DeviceStatus::deserialize(list).expect("valid").to_string()
        };
        assert_eq!(text(None, false, 1), "/dev/drbd2 (147:2) in sync, status ok");
        assert_eq!(
            text(Some(7.5), true, 3),
            "/dev/drbd2 (147:2) *RECOVERING*  7.50%, ETA unknown, status *DEGRADED* *MISSING DISK*"
        );
    }
}
