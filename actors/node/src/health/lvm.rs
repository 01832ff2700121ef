//! Compares logical volumes with the disks that a node should have.
//!
//! One listing serves all disks, because each of LVM's commands scans all devices.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::config::disks::{DiskTemplate, StoragePool, THIN_POOL};
use gantry_model::config::{DiskLocation, Volume};
use gantry_model::storage_units::VolumeReport;
use gantry_model::verify::{Code, DiskDefect, HealthCheck, HealthReport, Problem};
use gantry_storage::{Storage as _, StorageError};
use gantry_wire::ErrorChain;

use crate::env::NodeEnv;

pub(super) async fn examine(env: &NodeEnv, check: &HealthCheck, findings: &mut HealthReport) {
    let disks = Vec::from_iter(check.disks.iter().filter(|disk| disk.template().is_on_lvm()));
    if cluster_volume_group(check).is_none() && disks.is_empty() {
        return;
    }
    match list(env, check, findings).await {
        Ok(volumes) => compare(env.name.as_str(), check, &volumes, findings),
        Err(error) => {
            let text = format!("the volumes cannot be listed: {}", ErrorChain(&error));
            findings.problems.push(Problem::new(Code::NodeLvm, text, "try `lvs` there".to_owned()));
            let unknown = DiskDefect::Unknown("LVM does not list the volumes".to_owned());
            findings.disks.extend(disks.iter().map(|disk| (disk.uuid, unknown.clone())));
        }
    }
}

fn cluster_volume_group(check: &HealthCheck) -> Option<&str> {
    check.pools.iter().find(|pool| pool.template().is_on_lvm()).map(StoragePool::name)
}

async fn list(
    env: &NodeEnv,
    check: &HealthCheck,
    findings: &mut HealthReport,
) -> Result<Vec<VolumeReport>, StorageError> {
    let storage = env.storage_actors.for_background(DiskTemplate::Plain)?;
    let groups = storage.capabilities().groups;
    let groups = groups.ok_or(StorageError::NotRegistered(DiskTemplate::Plain))?;
    if check.exclusive_storage {
        let devices = groups.list_physical_volumes().await?;
        let sizes = devices.iter().filter(|device| device.allocatable).map(|device| device.size);
        findings.device_sizes = sizes.clone().min().zip(sizes.max());
    }
    let scanned = groups.filter_scanned_devices(guest_devices(check)).await?;
    findings.problems.extend(check_filter(&scanned));
    if let Some(group) = cluster_volume_group(check) {
        findings.problems.extend(groups.check_devices(group).await?);
    }
    groups.list_volumes().await
}

/// The paths of the guests' disks. One example path stands for all devices of DRBD, RBD or ZFS.
fn guest_devices(check: &HealthCheck) -> Vec<String> {
    let path = |disk: &Volume| match &disk.location {
        DiskLocation::Drbd { .. } => Some("/dev/drbd0".to_owned()),
        DiskLocation::Rbd { .. } => Some("/dev/rbd0".to_owned()),
        DiskLocation::Zfs { .. } => Some("/dev/zd0".to_owned()),
        DiskLocation::Blockdev { path } => Some(path.clone()),
        _ => None,
    };
    check.disks.iter().filter_map(path).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Warns if LVM scans guests' disks. Gantry's own commands filter them out, but udev activates any
/// volume group that it finds.
fn check_filter(scanned: &[String]) -> Option<Problem> {
    let text = format!("LVM scans the disks of guests, such as {}", scanned.first()?);
    let rule = |path: &String| match path.as_str() {
        "/dev/drbd0" | "/dev/rbd0" | "/dev/zd0" => {
            format!("\"r|^{}|\"", path.trim_end_matches('0'))
        }
        _ => format!("\"r|^{path}|\""),
    };
    let rules: Vec<_> = scanned.iter().map(rule).collect();
    let fix = format!("begin devices/global_filter in /etc/lvm/lvm.conf with {}", rules.join(", "));
    Some(Problem::new(Code::NodeLvm, text, fix).error_if(false))
}

fn compare(node: &str, check: &HealthCheck, volumes: &[VolumeReport], findings: &mut HealthReport) {
    let mut sizes = BTreeMap::new();
    let mut broken = BTreeSet::new();
    for volume in volumes {
        sizes.insert((volume.group.as_str(), volume.name.as_str()), volume.size);
        if volume.partial {
            broken.insert(&volume.group);
        }
    }
    let mut ids = BTreeSet::new();
    let mut known = BTreeSet::new();
    for disk in check.disks.iter().chain(&check.snapshot_volumes) {
        let parts = disk.location.logical_volumes();
        let Some(data) = parts.first() else { continue };
        let is_complete = parts.iter().all(|part| sizes.contains_key(part));
        let size = sizes.get(data).copied().filter(|_| is_complete);
        findings.disks.extend(super::find_defect(disk, size).map(|defect| (disk.uuid, defect)));
        if !disk.template().features().snapshots_are_volumes {
            ids.insert(disk.uuid.to_string());
        }
        known.extend(parts);
    }
    let is_thin_snapshot =
        |name: &str| name.split_once(".snap.").is_some_and(|(disk_id, _)| ids.contains(disk_id));
    for &(group, name) in sizes.keys().filter(|volume| !known.contains(*volume)) {
        if Some(group) == cluster_volume_group(check)
            && name != THIN_POOL
            && !is_thin_snapshot(name)
        {
            findings.unknown_volumes.push(format!("{group}/{name}"));
        }
    }
    for group in broken {
        let fix = format!(
            "if the device does not return, run `gnt-node repair-storage {node} lvm-vg {group}`, \
             which lists the volumes that are lost"
        );
        let text = format!("volume group {group} has volumes on a missing device");
        findings.problems.push(Problem::new(Code::NodeLvm, text, fix));
    }
}

#[cfg(test)]
mod tests {
    use gantry_model::config::{DiskLocation, DiskMode, Volume};
    use gantry_model::ids::{DiskUuid, InstanceUuid};
    use gantry_model::units::MiB;
    use uuid::Uuid;

    use super::*;

    const DISK: DiskUuid = DiskUuid(Uuid::nil());

    /// Examines these volumes on a node that should have `vg/data` with 8 MiB.
    fn examine_volumes(volumes: &[(&str, &str, u64)]) -> HealthReport {
        examine_disk(DiskLocation::from_logical_volume("vg".into(), "data".into()), volumes)
    }

    fn examine_disk(location: DiskLocation, volumes: &[(&str, &str, u64)]) -> HealthReport {
        let disk = Volume {
            uuid: DISK,
            instance: InstanceUuid(Uuid::nil()),
            index: 0,
            size: MiB(8),
            mode: DiskMode::Rw,
            replica: None,
            firmware: None,
            location,
        };
        let pools = vec![StoragePool::named(DiskTemplate::Plain, "vg")];
        let report = |&(group, name, size): &(&str, &str, u64)| VolumeReport {
            device: "/dev/sdb".into(),
            group: group.into(),
            name: name.into(),
            size: MiB(size),
            partial: false,
        };
        let volumes = Vec::from_iter(volumes.iter().map(report));
        let mut findings = Default::default();
        compare(
            "node1",
            &HealthCheck { pools, disks: vec![disk], ..HealthCheck::default() },
            &volumes,
            &mut findings,
        );
        findings
    }

    // covers: V10
    #[test]
    fn a_disk_is_missing_or_has_another_size() {
        assert_eq!(examine_volumes(&[("vg", "data", 8)]), HealthReport::default());
        assert_eq!(examine_volumes(&[("other", "data", 8)]).disks, [(DISK, DiskDefect::Missing)]);
        assert_eq!(examine_volumes(&[("vg", "data", 4)]).disks, [(DISK, DiskDefect::Size(MiB(4)))]);
    }

    // covers: V28
    #[test]
    fn snapshots_the_thin_pool_and_other_groups_are_not_orphans() {
        let snapshot = format!("{DISK}.snap.backup-1");
        let names = ["data", "data_replaced", "thin", &snapshot, "gone.snap.1"];
        let mut volumes = Vec::from(names.map(|name| ("vg", name, 8)));
        volumes.push(("system", "root", 8));
        let thin = DiskLocation::Thin { group: "vg".into(), name: "data".into() };
        assert_eq!(
            examine_disk(thin, &volumes).unknown_volumes,
            ["vg/data_replaced", "vg/gone.snap.1"]
        );
    }

    #[test]
    fn the_volume_of_a_forgotten_snapshot_of_a_plain_disk_is_an_orphan() {
        let snapshot = format!("{DISK}.snap.1");
        let report = examine_volumes(&[("vg", "data", 8), ("vg", &snapshot, 8)]);
        assert_eq!(report.unknown_volumes, [format!("vg/{snapshot}")]);
    }
}
