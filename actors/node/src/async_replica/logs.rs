//! The directory with the redo and undo logs of one replica. All methods block.
//!
//! A log is named after the recovery point that it leads to, so a leftover one is never applied.

use std::fs::DirBuilder;
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use gantry_host::fs::durable;
use gantry_model::config::async_replica::RecoveryPoint;
use gantry_model::ids::InstanceUuid;
use gantry_model::search_paths::image_dir;
use gantry_model::units::Timestamp;
use gantry_storage::patch::{PatchLog, ReplicaDisks, replay_redo_log, replay_undo_log};

pub(super) struct ReplicaLogs(PathBuf);

impl ReplicaLogs {
    /// The logs are stored next to the images, because the journal's file system must not fill up.
    pub(super) fn new(state_dir: &Path, instance: InstanceUuid) -> Self {
        Self(image_dir(state_dir).join(format!("replica-{instance}")))
    }

    fn path(&self, point: Timestamp, kind: &str) -> PathBuf {
        self.0.join(format!("{}.{kind}", point.0))
    }

    fn create_directory(&self) -> io::Result<()> {
        if self.0.try_exists()? {
            return Ok(());
        }
        if let Some(outer) = self.0.parent().and_then(Path::parent) {
            durable::create_dir(outer)?;
        }
        DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
        self.0.ancestors().take(2).try_for_each(durable::sync_parent)
    }

    /// Returns the path at which the redo log of a round can be created.
    pub(super) fn redo_path(&self, round: Timestamp) -> io::Result<PathBuf> {
        self.create_directory().map(|()| self.path(round, "redo"))
    }

    /// First takes back what an earlier attempt has written.
    pub(super) fn create_undo_log(
        &self,
        point: Timestamp,
        disks: &ReplicaDisks,
    ) -> io::Result<PatchLog> {
        self.create_directory()?;
        replay_undo_log(&self.path(point, "undo"), disks)?;
        PatchLog::create(&self.path(point, "undo"))
    }

    /// Makes the disks hold `point`, and removes the logs of all other points. Fails with
    /// `InvalidData` if its redo log is lost.
    pub(super) fn recover(
        &self,
        point: Option<&RecoveryPoint>,
        disks: &ReplicaDisks,
    ) -> io::Result<()> {
        let Some(point) = point else {
            self.remove_all_but(None)?;
            return durable::remove_dir(&self.0);
        };
        let redo_log = self.path(point.at, "redo");
        if point.redo_bytes > 0 {
            replay_redo_log(&redo_log, point.redo_bytes, disks)?;
        }
        replay_undo_log(&self.path(point.at, "undo"), disks)?;
        self.remove_all_but(Some(&redo_log))
    }

    fn remove_all_but(&self, kept: Option<&Path>) -> io::Result<()> {
        let entries = match std::fs::read_dir(&self.0) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            let path = entry?.path();
            if Some(path.as_path()) != kept {
                durable::remove(&path)?;
            }
        }
        Ok(())
    }
}
