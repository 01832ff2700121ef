//! Images that are being downloaded.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures_util::future::{BoxFuture, Shared};
use gantry_host::CommandError;
use gantry_model::ids::ImageUuid;
use gantry_storage::StorageError;
use gantry_wire::ErrorChain;
use parking_lot::{Mutex, MutexGuard};

/// Why an image was not downloaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DownloadError {
    #[error("cannot store it")]
    Storage(#[from] StorageError),
    #[error("cannot store it")]
    Io(#[from] io::Error),
    #[error("{url}: {}", explain_failure(failure, "curl"))]
    Curl {
        /// The URL without its query, which may contain a token.
        url: String,
        failure: CommandError,
    },
}

pub(crate) type Download = Shared<BoxFuture<'static, Result<(), Arc<DownloadError>>>>;

/// The running downloads. A download outlives the call that starts it, and is canceled when it is
/// dropped. It starts over after a restart of the daemon.
#[derive(Default)]
pub(crate) struct Downloads(Mutex<BTreeMap<ImageUuid, Download>>);

impl Downloads {
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<ImageUuid, Download>> {
        self.0.lock()
    }

    pub(crate) fn end(&self, image: ImageUuid) {
        self.lock().remove(&image);
    }
}

/// Returns the program's own error message, without its long command line.
pub(crate) fn explain_failure(error: &CommandError, package: &str) -> String {
    match error {
        CommandError::Failed { stderr_tail, .. } if !stderr_tail.is_empty() => {
            stderr_tail.lines().collect::<Vec<_>>().join("; ")
        }
        CommandError::NotFound { .. } => format!("install the package {package} on this node"),
        other => ErrorChain(other).to_string(),
    }
}
