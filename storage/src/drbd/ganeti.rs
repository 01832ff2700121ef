//! Takes over the replicas that Ganeti has started, and gives them back. They keep running.

use std::io::ErrorKind;

use gantry_model::config::Volume;

use super::{DrbdStorage, fencing, names};
use crate::error::StorageError;

/// The state of a replica that Ganeti manages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GanetiReplica {
    /// It is not running, which is normal while its instance is stopped.
    Inactive,
    /// It is connected, and both replicas are up to date.
    InSync {
        /// Whether a guest can use it.
        is_primary: bool,
    },
    /// It runs, but one of the two replicas lacks data or cannot be reached.
    Degraded,
}

impl DrbdStorage {
    /// Looks at Ganeti's replica of a disk, without changing anything.
    ///
    /// # Errors
    /// Fails if a volume is missing, or if the disk's minor is in use for other data.
    pub async fn inspect_ganeti_replica(
        &self,
        disk: &Volume,
    ) -> Result<GanetiReplica, StorageError> {
        let resource = self.resource(disk)?;
        self.require_volumes(&resource).await?;
        let Some(status) = resource.query_status_by_name().await? else {
            return Ok(GanetiReplica::Inactive);
        };
        if status.disk_problem().is_some() {
            return Ok(GanetiReplica::Degraded);
        }
        if !resource.query_network().await?.has_option(&format!("--disk=/dev/{}", resource.data)) {
            let text = format!("{} does not use {}", resource.device().display(), resource.data);
            return Err(resource.error("take over", text));
        }
        Ok(GanetiReplica::InSync { is_primary: status.is_primary })
    }

    /// Records that the resource with this disk's minor belongs to the disk. Call
    /// [`Self::inspect_ganeti_replica`] first.
    ///
    /// # Errors
    /// [`StorageError::Io`] if the record cannot be written.
    pub fn claim_ganeti_replica(&self, disk: &Volume) -> Result<(), StorageError> {
        names::set_owner(&self.resource(disk)?.name, disk.uuid)
    }

    /// Forgets all claims, and gives the kernel the operator's usermode helper again.
    ///
    /// # Errors
    /// Fails if a fencing policy cannot be reset, or a file cannot be changed.
    pub async fn release_ganeti_replicas(&self) -> Result<(), StorageError> {
        fencing::uninstall_handler(&*self.runner).await?;
        match std::fs::remove_dir_all(names::OWNERS_DIR) {
            Err(source) if source.kind() != ErrorKind::NotFound => {
                Err(StorageError::Io { attempt: "remove", path: names::OWNERS_DIR.into(), source })
            }
            _ => Ok(()),
        }
    }
}
