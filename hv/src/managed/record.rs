//! What is written down of a guest.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use gantry_host::durable;
use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::objects::GuestSpec;
use gantry_model::units::MiB;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::on_path;
use crate::error::HvError;

const RECORD: &str = "record";
const ENDED: &str = "ended";
const LAST_OUTPUT: &str = "last-output";

/// Written when everything of a migrating guest has been received.
pub(super) const ARRIVED: &str = "arrived";

/// How far a guest has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    /// It may be half made.
    Creating,
    /// It was left before its first instruction.
    Created,
    /// It waits for its memory.
    Arriving,
    /// It may have executed.
    Executing,
    /// It is to be destroyed and created again.
    Restarting,
    /// Another node has its memory.
    Moved,
}

/// A guest that exists, or may.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Guest {
    pub(crate) spec: GuestSpec,
    /// Where the disks of `spec` are attached.
    pub(crate) disks: Vec<PathBuf>,
    /// The memory that it may use now.
    pub(crate) memory: MiB,
    /// For the files of its driver.
    #[serde(skip)]
    pub(crate) dir: PathBuf,
    pub(super) phase: Phase,
    /// No guest survives its machine, and none may be restarted by the next boot.
    pub(super) boot_id: String,
    /// The mark of its latest reset.
    pub(super) reset: Option<Uuid>,
}

/// The latest guest of an instance that has ended here.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Ended {
    pub(super) epoch: RunEpoch,
    pub(super) executed: bool,
    pub(super) detail: String,
}

impl Guest {
    pub(crate) fn instance(&self) -> InstanceUuid {
        self.spec.instance
    }

    pub(super) fn may_have_executed(&self) -> bool {
        matches!(self.phase, Phase::Executing | Phase::Restarting | Phase::Moved)
    }

    pub(super) async fn save(&self) -> Result<(), HvError> {
        let bytes = serde_json::to_vec(self);
        on_path("write", self.dir.clone(), |dir| {
            durable::create_dir(dir)?;
            durable::write(&dir.join(RECORD), &bytes?)
        })
        .await
    }

    /// Records that the guest has ended. The driver's logs are kept.
    pub(super) async fn save_end(&self, detail: &str, output: Vec<u8>) -> Result<(), HvError> {
        let (epoch, executed) = (self.spec.epoch, self.may_have_executed());
        let bytes = serde_json::to_vec(&Ended { epoch, executed, detail: detail.to_owned() });
        on_path("write", self.dir.clone(), move |dir| {
            durable::write(&dir.join(ENDED), &bytes?)?;
            std::fs::write(dir.join(LAST_OUTPUT), output)?;
            durable::remove(&dir.join(ARRIVED))?;
            durable::remove(&dir.join(RECORD))
        })
        .await
    }
}

fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    Ok(durable::read(path)?.map(|bytes| serde_json::from_slice(&bytes)).transpose()?)
}

pub(super) async fn read_guest(dir: PathBuf) -> Result<Option<Guest>, HvError> {
    let guest = on_path("read", dir.join(RECORD), read::<Guest>).await?;
    Ok(guest.map(|guest| Guest { dir, ..guest }))
}

pub(super) async fn read_end(dir: &Path) -> Result<Option<Ended>, HvError> {
    on_path("read", dir.join(ENDED), read).await
}

pub(super) async fn last_output(dir: &Path) -> Vec<u8> {
    on_path("read", dir.join(LAST_OUTPUT), |path| std::fs::read(path)).await.unwrap_or_default()
}

/// The instances that have a record, each with its guest unless that cannot be read.
pub(super) async fn read_all(
    root: PathBuf,
) -> Result<BTreeMap<InstanceUuid, Option<Guest>>, HvError> {
    on_path("list", root, |root| {
        let mut all = BTreeMap::new();
        let entries = match std::fs::read_dir(root) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(all),
            entries => entries?,
        };
        for entry in entries {
            let dir = entry?.path();
            let id = dir.file_name().and_then(|name| name.to_str()?.parse().ok());
            let found = read::<Guest>(&dir.join(RECORD)).transpose();
            if let Some((id, found)) = id.zip(found) {
                all.insert(InstanceUuid(id), found.ok().map(|guest| Guest { dir, ..guest }));
            }
        }
        Ok(all)
    })
    .await
}
