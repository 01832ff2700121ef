//! The on-disk records of managed guests.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use gantry_host::fs::durable;
use gantry_model::config::GuestSpec;
use gantry_model::formats::Version;
use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::units::MiB;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::blocking::run_path_io;
use crate::error::HvError;

/// The version of a guest's records. Guests outlive an upgrade, so a new field needs a default.
pub(crate) const RECORD_VERSION: u32 = 1;

const RECORD_FILE: &str = "record";
const EXIT_FILE: &str = "ended";
const LAST_OUTPUT_FILE: &str = "last-output";

/// The directory with a second copy of each record (its "witness"), under the record's full path.
/// Like the guests, the copies last until the next boot, so the guests stay known even if the state
/// directory is lost.
const WITNESS_DIR: &str = "/run/gantry-guests";

/// The file that is written when an incoming migration has been received completely.
pub(super) const RECEIVED_FILE: &str = "received";

/// The phase of a guest's life cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(super) enum Phase {
    /// The guest may be partly created.
    Creating,
    /// The guest is paused before its first instruction.
    Created,
    /// The guest waits for an incoming migration.
    Arriving,
    /// The guest may have executed.
    Executing,
    /// The guest is to be destroyed and recreated.
    Restarting,
    /// The guest's memory has been sent to another node.
    Moved,
}

/// The record of a guest that exists or may exist.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct Guest {
    pub(crate) version: Version<RECORD_VERSION>,
    pub(crate) spec: GuestSpec,
    /// The paths of the disks, in the order of `spec.disks`.
    pub(crate) disks: Vec<PathBuf>,
    /// The memory that the guest may currently use.
    pub(crate) memory: MiB,
    /// The guest's run directory, which also holds the driver's files.
    #[serde(skip)]
    pub(crate) dir: PathBuf,
    pub(super) phase: Phase,
    /// The host's boot id at the start. Guests do not survive a reboot and must not be restarted.
    pub(super) boot_id: String,
    /// The marker of the latest reset.
    pub(super) reset: Option<Uuid>,
}

/// How the last guest of an instance exited on this node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct ExitRecord {
    pub(super) epoch: RunEpoch,
    pub(super) executed: bool,
    pub(super) detail: String,
}

impl Guest {
    /// Returns the path of the private display socket. Only root can enter its directory.
    pub(crate) fn display_socket(&self) -> PathBuf {
        self.dir.join("display")
    }

    pub(crate) fn instance(&self) -> InstanceUuid {
        self.spec.instance
    }

    pub(super) fn may_have_executed(&self) -> bool {
        matches!(self.phase, Phase::Executing | Phase::Restarting | Phase::Moved)
    }

    pub(super) async fn save(&self) -> Result<(), HvError> {
        let bytes = serde_json::to_vec(self);
        run_path_io("write", self.dir.clone(), |dir| {
            durable::create_dir(dir)?;
            durable::write(&dir.join(RECORD_FILE), &bytes?)
        })
        .await
    }

    pub(super) async fn save_witness(&self) -> Result<(), HvError> {
        let bytes = serde_json::to_vec(self);
        run_path_io("write", witness_dir(&self.dir), |dir| {
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
            durable::write(&dir.join(RECORD_FILE), &bytes?)
        })
        .await
    }

    pub(super) async fn remove_witness(&self) -> Result<(), HvError> {
        run_path_io("remove", witness_dir(&self.dir), gantry_host::fs::durable::remove_dir).await
    }

    /// Records the guest's exit. The driver's logs are kept.
    pub(super) async fn save_exit(&self, detail: &str, output: Vec<u8>) -> Result<(), HvError> {
        let epoch = self.spec.epoch;
        let executed = self.may_have_executed();
        let bytes = serde_json::to_vec(&ExitRecord { epoch, executed, detail: detail.to_owned() });
        run_path_io("write", self.dir.clone(), move |dir| {
            durable::write(&dir.join(EXIT_FILE), &bytes?)?;
            std::fs::write(dir.join(LAST_OUTPUT_FILE), output)?;
            durable::remove(&dir.join(RECEIVED_FILE))?;
            durable::remove(&dir.join(RECORD_FILE))
        })
        .await?;
        self.remove_witness().await
    }
}

fn witness_dir(dir: &Path) -> PathBuf {
    Path::new(WITNESS_DIR).join(dir.strip_prefix("/").unwrap_or(dir))
}

/// Whether this process may read witnesses. Only root can have managed guests, and nobody else may
/// read their witnesses.
fn may_have_witnesses() -> bool {
    gantry_host::accounts::own_uid() == 0
}

/// Reads the witness of a guest: its record as of the start, which is kept until it exits.
pub(super) async fn read_witness(dir: PathBuf) -> Result<Option<Guest>, HvError> {
    let guest = if may_have_witnesses() { read_guest(witness_dir(&dir)).await? } else { None };
    Ok(guest.map(|guest| Guest { dir, ..guest }))
}

/// Lists the instances under `root` that have a witness.
pub(super) async fn list_instances_with_witness(root: &Path) -> Result<Vec<InstanceUuid>, HvError> {
    if may_have_witnesses() {
        Ok(read_all(witness_dir(root)).await?.into_keys().collect())
    } else {
        Ok(Vec::new())
    }
}

/// Removes the directories of exited guests, except the `n_kept` most recent ones.
pub(super) fn prune_exited(root: &Path, n_kept: usize) -> io::Result<()> {
    let dirs = std::fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path());
    let ended_at =
        |dir: &Path| dir.join(EXIT_FILE).metadata().and_then(|metadata| metadata.modified()).ok();
    let mut ended: Vec<_> = dirs
        .filter(|dir| dir.join(RECORD_FILE).try_exists().is_ok_and(|exists| !exists))
        .filter_map(|dir| Some((ended_at(&dir)?, dir)))
        .collect();
    ended.sort();
    for (_, dir) in ended.iter().rev().skip(n_kept) {
        // This fails if somebody has mounted a container's disk there, whose files must stay.
        match std::fs::remove_dir(dir.join("root")) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {}
            _ => std::fs::remove_dir_all(dir)?,
        }
    }
    Ok(())
}

fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    Ok(durable::read(path)?.map(|bytes| serde_json::from_slice(&bytes)).transpose()?)
}

pub(super) async fn read_guest(dir: PathBuf) -> Result<Option<Guest>, HvError> {
    let guest = run_path_io("read", dir.join(RECORD_FILE), read::<Guest>).await?;
    Ok(guest.map(|guest| Guest { dir, ..guest }))
}

pub(super) async fn read_exit(dir: &Path) -> Result<Option<ExitRecord>, HvError> {
    run_path_io("read", dir.join(EXIT_FILE), read).await
}

pub(super) async fn read_last_output(dir: &Path) -> Vec<u8> {
    run_path_io("read", dir.join(LAST_OUTPUT_FILE), |path| std::fs::read(path))
        .await
        .unwrap_or_default()
}

/// Reads all records under `root`. An unreadable record maps to `None`.
pub(super) async fn read_all(
    root: PathBuf,
) -> Result<BTreeMap<InstanceUuid, Option<Guest>>, HvError> {
    run_path_io("list", root, |root| {
        let mut guests = BTreeMap::new();
        let entries = match std::fs::read_dir(root) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(guests),
            entries => entries?,
        };
        for entry in entries {
            let dir = entry?.path();
            let id = dir.file_name().and_then(|name| name.to_str()?.parse().ok());
            let record = read::<Guest>(&dir.join(RECORD_FILE)).transpose();
            if let Some((id, record)) = id.zip(record) {
                guests.insert(InstanceUuid(id), record.ok().map(|guest| Guest { dir, ..guest }));
            }
        }
        Ok(guests)
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;

    #[test]
    fn only_the_oldest_exited_guests_are_pruned() {
        let root = tempfile::tempdir().expect("tempdir");
        let guests =
            [("runs", RECORD_FILE), ("mounted", "root/file"), ("old", "log"), ("new", "log")];
        for ((name, file), second) in guests.into_iter().zip(1..) {
            let dir = root.path().join(name);
            std::fs::create_dir_all(dir.join("root")).expect("made");
            std::fs::write(dir.join(file), "").expect("written");
            let ended = std::fs::File::create(dir.join(EXIT_FILE)).expect("made");
            ended.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(second)).expect("set");
        }
        prune_exited(root.path(), 1).expect("removes");
        let exists = guests.map(|(name, _)| root.path().join(name).exists());
        assert_eq!(exists, [true, true, false, true]);
    }
}
