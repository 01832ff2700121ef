//! Incremental backups based on storage checkpoints, which tell what has changed on a disk.
//!
//! A checkpoint is named after its series and its backup. It is created before that backup exists
//! and never afterwards, so it always has the same content as the backup.

use std::fs::File;

use gantry_backup::{BaseBackup, DiskChanges, DiskSource};
use gantry_model::config::Volume;
use gantry_model::config::backups::BackupId;
use gantry_model::ids::DiskUuid;
use gantry_model::rpc::calls::{BackupSource, NewBackup};
use gantry_storage::{DiskCheckpoints, Storage};
use gantry_wire::ErrorChain;

use crate::disk::io::{Failure, open_disk_read_only, run_disk_io};
use crate::env::NodeEnv;

fn series_prefix(series: u32) -> String {
    format!("{series:08x}-")
}

fn checkpoint_name(new: &NewBackup, id: BackupId) -> String {
    format!("{}{id}", series_prefix(new.series))
}

fn require_checkpoints(storage: &dyn Storage) -> Result<&dyn DiskCheckpoints, Failure> {
    Ok(storage.capabilities().checkpoints.ok_or("this storage has no checkpoints")?)
}

/// Removes the checkpoints of this series except for `kept`, and those of removed repositories.
/// Returns whether `kept` exists.
async fn keep_only(
    checkpoints: &dyn DiskCheckpoints,
    disk: &Volume,
    new: &NewBackup,
    kept: Option<&str>,
) -> Result<bool, Failure> {
    let existing = checkpoints.list_checkpoints(disk).await?;
    let is_in_other_series = |checkpoint: &str| {
        new.other_series.iter().any(|series| checkpoint.starts_with(&series_prefix(*series)))
    };
    for checkpoint in &existing {
        if Some(checkpoint.as_str()) != kept && !is_in_other_series(checkpoint) {
            checkpoints.remove_checkpoint(disk, checkpoint).await?;
        }
    }
    Ok(existing.iter().any(|checkpoint| Some(checkpoint.as_str()) == kept))
}

/// A disk, with the checkpoint of its previous backup.
pub(crate) struct CheckpointedDisk<'a> {
    uuid: DiskUuid,
    disk: &'a Volume,
    since: Option<String>,
}

impl<'a> CheckpointedDisk<'a> {
    /// Removes the checkpoints that are no longer needed.
    pub(crate) async fn prepare(
        env: &NodeEnv,
        new: &NewBackup,
        base: &BaseBackup,
        uuid: DiskUuid,
        disk: &'a Volume,
    ) -> Result<Self, Failure> {
        let storage = env.storage.get(disk.template())?;
        let since = base.id().map(|id| checkpoint_name(new, id));
        let kept = since.as_deref();
        let exists = keep_only(require_checkpoints(&*storage)?, disk, new, kept).await?;
        Ok(Self { uuid, disk, since: since.filter(|_| exists) })
    }

    pub(crate) async fn create_checkpoint(
        &self,
        env: &NodeEnv,
        new: &NewBackup,
    ) -> Result<(), Failure> {
        let storage = env.storage.get(self.disk.template())?;
        Ok(require_checkpoints(&*storage)?
            .create_checkpoint(self.disk, &checkpoint_name(new, new.id))
            .await?)
    }

    /// Opens the disk itself if the guest is stopped, and otherwise the new checkpoint.
    pub(crate) async fn open(
        self,
        env: &NodeEnv,
        new: &NewBackup,
        warnings: &mut Vec<String>,
    ) -> Result<DiskSource, Failure> {
        let Self { uuid, disk, since } = self;
        let checkpoint = checkpoint_name(new, new.id);
        let storage = env.storage.get(disk.template())?;
        let checkpoints = require_checkpoints(&*storage)?;
        let file = if new.reads == BackupSource::Disks {
            open_disk_read_only(env, disk).await?
        } else {
            let device = checkpoints.open_checkpoint(disk, &checkpoint).await?;
            run_disk_io(env, move || File::open(device)).await?
        };
        let mut changes = None;
        if let Some(previous) = since {
            match checkpoints.changed_ranges(disk, [&previous, &checkpoint]).await {
                Ok(ranges) => changes = Some(DiskChanges::new(uuid, ranges)),
                Err(error) => {
                    let index = disk.index;
                    let reason = ErrorChain(&error);
                    warnings.push(format!("All of disk {index} is read: {reason}"));
                }
            }
        }
        Ok(DiskSource { uuid, source: Box::new(file), changes })
    }
}

/// Keeps only the checkpoint of the latest complete backup.
pub(crate) async fn release(
    env: &NodeEnv,
    new: &NewBackup,
    disk: &Volume,
    is_complete: bool,
) -> Result<(), Failure> {
    let storage = env.storage.get(disk.template())?;
    let checkpoint = checkpoint_name(new, new.id);
    let Some(checkpoints) = storage.capabilities().checkpoints else { return Ok(()) };
    if !is_complete {
        if checkpoints.list_checkpoints(disk).await?.contains(&checkpoint) {
            checkpoints.remove_checkpoint(disk, &checkpoint).await?;
        }
    } else if keep_only(checkpoints, disk, new, Some(&checkpoint)).await? {
        checkpoints.close_checkpoint(disk, &checkpoint).await?;
    }
    Ok(())
}
