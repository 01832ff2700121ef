//! Attaches disks for guests, and detaches them.

use gantry_host::Device;
use gantry_model::config::Volume;
use gantry_model::names::InstanceName;
use gantry_storage::StorageError;

use super::links;
use crate::env::NodeEnv;
use crate::faults::disk_fault;

/// Attaches a disk for a guest, and creates the disk's symlink.
pub(crate) async fn attach(
    env: &NodeEnv,
    disk: &Volume,
    guest: Option<&InstanceName>,
) -> Result<Device, StorageError> {
    let device = env.storage.get(disk.template())?.attach_for_guest(disk).await?;
    links::add(env, disk, &device, guest).await;
    Ok(device)
}

/// Detaches the disks of a guest that is not running, and returns a note for each failure. A disk
/// that stays attached is harmless, because attaching is idempotent.
pub(crate) async fn detach_all(env: &NodeEnv, disks: &[Volume]) -> Vec<String> {
    let mut notes = Vec::new();
    for disk in disks {
        links::remove(env, disk).await;
        let detached = match env.storage.get(disk.template()) {
            Ok(storage) => storage.detach(disk).await,
            Err(error) => Err(error),
        };
        if let Err(error) = detached {
            tracing::warn!(disk = %disk.uuid, %error, "could not detach a disk");
            let fault = disk_fault(&error, &format!("disk {} is still attached", disk.index));
            notes.push(fault.one_line());
        }
    }
    notes
}
