//! Implements volume group administration for the LVM backend.

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;
use gantry_model::storage_units::{StorageUnit, VolumeDetails, VolumeReport};
use gantry_model::units::MiB;
use gantry_model::verify::Problem;

use super::LvmStorage;
use super::report::{LogicalVolume, PhysicalVolume};
use crate::contract::volume_groups::VolumeGroups;
use crate::error::StorageError;

impl VolumeGroups for LvmStorage {
    fn filter_scanned_devices(
        &self,
        mut devices: Vec<String>,
    ) -> BoxFuture<'_, Result<Vec<String>, StorageError>> {
        Box::pin(async {
            let settings = self
                .tools
                .load_device_settings()
                .await
                .map_err(super::tools::lvm_error("read", &"its configuration"))?;
            devices.retain(|device| settings.scans(device));
            Ok(devices)
        })
    }

    fn check_devices<'a>(
        &'a self,
        group: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Problem>, StorageError>> {
        Box::pin(async move {
            let mut devices = self.tools.list_physical_volumes().await?;
            devices.retain(|device| device.vg_name == group && !device.pv_missing);
            let paths = devices.iter().map(|device| device.pv_name.as_str());
            super::devices::find_problems(&*self.tools.runner, group, paths.collect()).await
        })
    }

    fn list_physical_volumes(&self) -> BoxFuture<'_, Result<Vec<StorageUnit>, StorageError>> {
        Box::pin(async {
            let device = |device: PhysicalVolume| StorageUnit {
                name: device.pv_name,
                size: MiB::from_bytes_floor(device.pv_size),
                used: MiB::from_bytes_floor(device.pv_used),
                free: MiB::from_bytes_floor(device.pv_free),
                allocatable: device.pv_allocatable && !device.pv_missing,
            };
            Ok(self.tools.list_physical_volumes().await?.into_iter().map(device).collect())
        })
    }

    fn list_groups(&self) -> BoxFuture<'_, Result<Vec<StorageUnit>, StorageError>> {
        Box::pin(async {
            let groups = self.tools.list_groups().await?.into_iter();
            let unit = |(name, group): (String, super::tools::VolumeGroup)| StorageUnit {
                name,
                size: group.space.total,
                used: group.used,
                free: group.space.free,
                allocatable: true,
            };
            Ok(groups.map(unit).collect())
        })
    }

    fn list_volumes(&self) -> BoxFuture<'_, Result<Vec<VolumeReport>, StorageError>> {
        Box::pin(async { Ok(to_volume_reports(self.tools.list_segments().await?)) })
    }

    fn list_segments<'a>(
        &'a self,
        fields: &'a str,
    ) -> BoxFuture<'a, Result<Vec<VolumeDetails>, StorageError>> {
        Box::pin(self.tools.list_segment_details(fields))
    }

    fn set_allocatable<'a>(
        &'a self,
        device: &'a str,
        allocatable: bool,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async move {
            let changed = self.tools.set_allocatable(device, allocatable).await;
            self.set_cached_pools(None);
            changed
        })
    }

    fn remove_missing<'a>(
        &'a self,
        group: &'a str,
        remove_volumes: bool,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async move {
            let removed = self.tools.remove_missing(group, remove_volumes).await;
            self.set_cached_pools(None);
            removed
        })
    }
}

/// Returns one report per volume and device. LVM prints one row per segment, with all its devices:
/// `/dev/sdb(0),/dev/sdc(0)`.
fn to_volume_reports(segments: Vec<LogicalVolume>) -> Vec<VolumeReport> {
    let mut reports = Vec::new();
    let mut seen = BTreeSet::new();
    for segment in segments {
        let LogicalVolume {
            vg_name, lv_name, lv_size, lv_health_status, mut devices, pool_lv, ..
        } = segment;
        // A thin volume has no device of its own.
        if devices.is_empty() {
            devices.push(format!("{vg_name}/{pool_lv}"));
        }
        for device in devices {
            let device = device.split('(').next().unwrap_or_default();
            let device = if device.starts_with('[') { "" } else { device };
            if seen.insert((vg_name.clone(), lv_name.clone(), device.to_owned())) {
                reports.push(VolumeReport {
                    device: device.to_owned(),
                    group: vg_name.clone(),
                    name: lv_name.clone(),
                    size: MiB::from_bytes_floor(lv_size),
                    partial: lv_health_status == "partial",
                });
            }
        }
    }
    reports
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_listed_once_for_each_device() {
        let segment = |devices: &[&str]| LogicalVolume {
            vg_name: "vg0".into(),
            lv_name: "a".into(),
            lv_size: MiB(8).bytes(),
            devices: devices.iter().map(|&device| device.to_owned()).collect(),
            lv_health_status: "partial".into(),
            ..LogicalVolume::default()
        };
        let reports = to_volume_reports(vec![
            segment(&["/dev/sdb(0)", "/dev/sdc(0)"]),
            segment(&["/dev/sdb(7)", "[unknown](0)"]),
        ]);
        let devices: Vec<&str> = reports.iter().map(|report| report.device.as_str()).collect();
        assert_eq!(devices, ["/dev/sdb", "/dev/sdc", ""]);
        assert!(reports.iter().all(|report| report.partial && report.size == MiB(8)));
    }
}
