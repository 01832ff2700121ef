//! Volume groups as a whole, for the administrator.

use futures_util::future::BoxFuture;
use gantry_model::storage_units::{StorageUnit, VolumeDetails, VolumeReport};

use crate::error::StorageError;

/// The volume groups of a node.
pub trait VolumeGroups: Send + Sync {
    /// Those of these devices that LVM reads when udev or an administrator runs it.
    ///
    /// # Errors
    /// When LVM's configuration cannot be read.
    fn scanned(&self, devices: Vec<String>) -> BoxFuture<'_, Result<Vec<String>, StorageError>>;

    /// Disks and partitions that LVM uses.
    ///
    /// # Errors
    /// When that cannot be found out.
    fn devices(&self) -> BoxFuture<'_, Result<Vec<StorageUnit>, StorageError>>;

    /// The groups.
    ///
    /// # Errors
    /// When that cannot be found out.
    fn groups(&self) -> BoxFuture<'_, Result<Vec<StorageUnit>, StorageError>>;

    /// All volumes, also those that are no disks of instances; one entry for each device that a
    /// volume is on.
    ///
    /// # Errors
    /// When that cannot be found out.
    fn volumes(&self) -> BoxFuture<'_, Result<Vec<VolumeReport>, StorageError>>;

    /// The segments of all volumes, with these fields of `lvs` as it prints them. Sizes are bytes.
    ///
    /// # Errors
    /// When that cannot be found out.
    fn details<'a>(
        &'a self,
        fields: &'a str,
    ) -> BoxFuture<'a, Result<Vec<VolumeDetails>, StorageError>>;

    /// Lets new data be put on a device, or not. Done again, it changes nothing.
    ///
    /// # Errors
    /// When there is no such device.
    fn set_allocatable<'a>(
        &'a self,
        device: &'a str,
        allocatable: bool,
    ) -> BoxFuture<'a, Result<(), StorageError>>;

    /// Removes missing devices from a group, and only if told so the volumes that have data on
    /// them. Done again, it changes nothing.
    ///
    /// # Errors
    /// When there is no such group, or a volume would be lost and may not be.
    fn remove_missing<'a>(
        &'a self,
        group: &'a str,
        remove_volumes: bool,
    ) -> BoxFuture<'a, Result<(), StorageError>>;
}
