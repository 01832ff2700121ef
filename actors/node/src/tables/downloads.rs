//! Images that are being downloaded.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::sync::Arc;

use gantry_http::{DownloadProgress, RequestError};
use gantry_model::ids::ImageUuid;
use gantry_storage::StorageError;
use gantry_wire::NotDelivered;
use parking_lot::Mutex;
use tokio::sync::watch;

/// Why an image was not downloaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ImageDownloadError {
    #[error("a simulated node cannot download")]
    Simulated,
    #[error("cannot start the download")]
    NotStarted(#[from] NotDelivered),
    #[error("the node agent is starting or stopping")]
    AgentNotRunning,
    #[error("cannot set up the HTTP client")]
    Client(#[from] RequestError),
    #[error("cannot store it")]
    Storage(#[from] StorageError),
    #[error("cannot store it")]
    Io(#[from] io::Error),
    #[error(transparent)]
    Transfer(#[from] gantry_http::DownloadError),
    #[error("it has not finished within {days} days")]
    TimedOut { days: u64 },
}

/// What the task of a download publishes.
#[derive(Clone, Default)]
pub(crate) struct DownloadStatus {
    /// Covers only the image, not its checksum list or signature.
    pub(crate) progress: DownloadProgress,
    /// `None` while the download is running.
    pub(crate) result: Option<Result<(), Arc<ImageDownloadError>>>,
}

/// Watches a download. The download is canceled when its last handle is dropped.
pub(crate) type DownloadHandle = watch::Receiver<DownloadStatus>;

/// The running downloads. A download outlives the call that starts it. It starts over after a
/// restart of the daemon, because a power loss may have damaged the end of the unflushed file.
#[derive(Default)]
pub(crate) struct Downloads(Mutex<BTreeMap<ImageUuid, DownloadHandle>>);

impl Downloads {
    /// Returns the download of an image. Calls `start` if there is none.
    pub(crate) fn get_or_start(
        &self,
        image: ImageUuid,
        start: impl FnOnce() -> Result<DownloadHandle, ImageDownloadError>,
    ) -> Result<DownloadHandle, ImageDownloadError> {
        match self.0.lock().entry(image) {
            Entry::Occupied(entry) => Ok(entry.get().clone()),
            Entry::Vacant(entry) => Ok(entry.insert(start()?).clone()),
        }
    }

    /// Forgets a download, which cancels it once no call waits for it.
    pub(crate) fn end(&self, image: ImageUuid) {
        self.0.lock().remove(&image);
    }
}
