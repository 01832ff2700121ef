//! The progress of the parts of an adoption that no cluster can record.

use std::path::{Path, PathBuf};

use gantry_host::fs::durable::{self, FileLock};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::config::import::RunningGuests;
use crate::error::{AdoptError, failed_to};
use crate::ganeti;
use crate::hand_back::Release;

/// What the command is doing. It is written first, and every step of a stage can be repeated.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Stage {
    /// Ganeti is being stopped. No daemon of Gantry has run.
    Silencing,
    /// The cluster is being formed. It runs no jobs for instances, so it can be discarded.
    Forming { running: RunningGuests },
    /// The cluster may have changed things. Its state says how to continue.
    Opened,
    /// The cluster has ended, and Ganeti is being started.
    Releasing(Release),
}

/// The right to change the stage, which one command at a time has.
pub(crate) struct Journal {
    _lock: FileLock,
}

fn path() -> PathBuf {
    Path::new(ganeti::ADOPTION_DIR).join("stage")
}

pub(crate) fn read_stage() -> Result<Option<Stage>, AdoptError> {
    read_json(&path())
}

pub(crate) fn remove_stage() -> Result<(), AdoptError> {
    if !path().exists() {
        return Ok(());
    }
    durable::remove(&path()).map_err(failed_to(format!("remove {}", path().display())))
}

fn serial_path() -> PathBuf {
    Path::new(ganeti::ADOPTION_DIR).join("serial")
}

/// The serial number of the last configuration for which this node was silenced. All adoptions of
/// a cluster have its UUID, so only this tells them apart.
pub(crate) fn read_serial() -> Result<Option<u64>, AdoptError> {
    read_json(&serial_path())
}

pub(crate) fn write_serial(serial: u64) -> Result<(), AdoptError> {
    ganeti::create_adoption_dir()?;
    write_json(&serial_path(), &serial)
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, AdoptError> {
    let attempt = || format!("read {}", path.display());
    let bytes = durable::read(path).map_err(failed_to(attempt()))?;
    bytes.map(|bytes| serde_json::from_slice(&bytes)).transpose().map_err(failed_to(attempt()))
}

fn write_json(path: &Path, value: &impl Serialize) -> Result<(), AdoptError> {
    let write = || durable::write(path, &serde_json::to_vec(value)?);
    write().map_err(failed_to(format!("write {}", path.display())))
}

impl Journal {
    pub(crate) fn lock() -> Result<Self, AdoptError> {
        let file = ganeti::create_adoption_dir()?.join("lock");
        match FileLock::try_acquire(&file).map_err(failed_to(format!("lock {}", file.display())))? {
            Some(lock) => Ok(Self { _lock: lock }),
            None => Err(AdoptError("another `gantry adopt` is running on this machine".to_owned())),
        }
    }

    pub(crate) fn enter(&self, stage: &Stage) -> Result<(), AdoptError> {
        write_json(&path(), stage)
    }
}
