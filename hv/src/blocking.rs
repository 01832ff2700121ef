//! Runs file operations on the blocking thread pool.

use std::path::{Path, PathBuf};

use gantry_host::{Pool, run_blocking};

use crate::error::HvError;

/// Runs `work` on the blocking pool. `attempt` is the verb for the error message.
pub(crate) async fn run_path_io<T: Send + 'static>(
    attempt: &'static str,
    path: PathBuf,
    work: impl FnOnce(&Path) -> std::io::Result<T> + Send + 'static,
) -> Result<T, HvError> {
    let work = move || work(&path).map_err(|source| HvError::Io { attempt, path, source });
    run_blocking(&Pool, work).await.map_err(|source| HvError::NoThread { source })?
}
