//! Administration of LVM volume groups.

use futures_util::future::BoxFuture;
use gantry_model::storage_units::{StorageUnit, VolumeDetails, VolumeReport};
use gantry_model::verify::Problem;

use crate::error::StorageError;

/// The volume groups of a node.
pub trait VolumeGroups: Send + Sync {
    /// Returns the subset of `devices` that LVM scans when udev or an administrator runs it.
    ///
    /// # Errors
    /// Fails if LVM's configuration cannot be read.
    fn filter_scanned_devices(
        &self,
        devices: Vec<String>,
    ) -> BoxFuture<'_, Result<Vec<String>, StorageError>>;

    /// Finds the RAID arrays and multipath devices below a group that have lost their redundancy.
    ///
    /// # Errors
    /// Fails if a tool cannot list the devices or their state.
    fn check_devices<'a>(
        &'a self,
        group: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Problem>, StorageError>>;

    /// Lists the physical volumes.
    ///
    /// # Errors
    /// `Lvm` if the LVM command fails.
    fn list_physical_volumes(&self) -> BoxFuture<'_, Result<Vec<StorageUnit>, StorageError>>;

    /// Lists the volume groups.
    ///
    /// # Errors
    /// `Lvm` if the LVM command fails.
    fn list_groups(&self) -> BoxFuture<'_, Result<Vec<StorageUnit>, StorageError>>;

    /// Lists all logical volumes, including those that are not instance disks. A volume has one
    /// entry for each physical volume that it uses.
    ///
    /// # Errors
    /// `Lvm` if the LVM command fails.
    fn list_volumes(&self) -> BoxFuture<'_, Result<Vec<VolumeReport>, StorageError>>;

    /// Lists the segments of all volumes, with `fields` as `lvs` prints them. Sizes are in bytes.
    ///
    /// # Errors
    /// `Lvm` if the LVM command fails.
    fn list_segments<'a>(
        &'a self,
        fields: &'a str,
    ) -> BoxFuture<'a, Result<Vec<VolumeDetails>, StorageError>>;

    /// Allows or forbids new allocations on a physical volume. This is idempotent.
    ///
    /// # Errors
    /// `Lvm` if the physical volume does not exist.
    fn set_allocatable<'a>(
        &'a self,
        device: &'a str,
        allocatable: bool,
    ) -> BoxFuture<'a, Result<(), StorageError>>;

    /// Removes missing physical volumes from a group. With `remove_volumes`, also removes the
    /// logical volumes that have data on them. This is idempotent.
    ///
    /// # Errors
    /// Fails if the group does not exist, or if a volume would be lost without `remove_volumes`.
    fn remove_missing<'a>(
        &'a self,
        group: &'a str,
        remove_volumes: bool,
    ) -> BoxFuture<'a, Result<(), StorageError>>;
}
