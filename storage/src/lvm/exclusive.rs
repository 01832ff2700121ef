//! Exclusive storage: logical volumes that have whole physical volumes to themselves.
//!
//! Such a volume has a stripe on each of its devices, so no device looks empty to a later volume.

use gantry_model::config::Volume;
use gantry_model::units::MiB;

use super::report::PhysicalVolume;
use super::tools::VolumeName;
use super::{LvmStorage, name_of};
use crate::error::StorageError;

impl PhysicalVolume {
    pub(super) fn is_vacant(&self) -> bool {
        self.pv_used == 0 && self.pv_allocatable && !self.pv_missing
    }
}

/// Selects the smallest empty devices that can hold the disk in equal parts.
fn select_devices(
    mut devices: Vec<PhysicalVolume>,
    name: VolumeName<'_>,
    size: MiB,
    required: u32,
) -> Result<Vec<String>, StorageError> {
    let size_each = MiB(size.0.div_ceil(required.max(1).into()));
    devices.retain(|device| {
        device.vg_name == name.group && device.is_vacant() && device.pv_free >= size_each.bytes()
    });
    devices.sort_by_key(|device| device.pv_free);
    if devices.len() < required as usize {
        let group = name.group.to_owned();
        let available = devices.len();
        return Err(StorageError::NoSpindles { group, required, size_each, available });
    }
    Ok(devices.into_iter().take(required as usize).map(|device| device.pv_name).collect())
}

impl LvmStorage {
    pub(super) async fn create_exclusive(
        &self,
        disk: &Volume,
        spindles: u32,
        tag: &str,
    ) -> Result<(), StorageError> {
        let name = name_of(disk)?;
        let _guard = self.allocation_lock.lock().await;
        let devices =
            select_devices(self.tools.list_physical_volumes().await?, name, disk.size, spindles)?;
        self.tools.create_on_devices(name, disk.size, &devices, tag).await
    }

    /// The devices on which a disk may grow. An empty list means any device.
    pub(super) async fn find_growth_devices(
        &self,
        disk: &Volume,
    ) -> Result<Vec<String>, StorageError> {
        let name = name_of(disk)?;
        if disk.location.spindles().is_none() {
            return Ok(Vec::new());
        }
        let mut segments = self.tools.list_segments().await?;
        segments.retain(|segment| segment.vg_name == name.group && segment.lv_name == name.volume);
        // LVM appends the first extent: `/dev/sdb(0)`.
        let device =
            |entry: &String| entry.rsplit_once('(').map_or(&**entry, |(path, _)| path).to_owned();
        let mut devices: Vec<_> =
            segments.iter().flat_map(|segment| &segment.devices).map(device).collect();
        devices.sort();
        devices.dedup();
        Ok(devices)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: D101
    #[test]
    fn only_vacant_devices_that_are_large_enough_are_chosen() {
        let device = |(name, size, used): (&str, u64, u64)| PhysicalVolume {
            pv_name: name.into(),
            vg_name: "vg0".into(),
            pv_free: MiB(size - used).bytes(),
            pv_used: MiB(used).bytes(),
            pv_allocatable: true,
            ..PhysicalVolume::default()
        };
        let devices =
            [("used", 900, 4), ("large", 500, 0), ("small", 40, 0), ("fit", 50, 0)].map(device);
        let name = VolumeName { group: "vg0", volume: "new" };
        assert_eq!(
            select_devices(devices.to_vec(), name, MiB(100), 2).expect("fits"),
            ["fit", "large"]
        );
        select_devices(devices.to_vec(), name, MiB(101), 2).expect_err("only one is large enough");
    }
}
