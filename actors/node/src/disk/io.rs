//! What all calls share that read or write the content of disks: threads, batches and errors.

use std::error::Error;
use std::fs::File;
use std::path::PathBuf;

use gantry_backup::BackupError;
use gantry_host::Device;
use gantry_link::{BulkError, BulkStream};
use gantry_model::config::Volume;
use gantry_model::errors::{Fault, FaultCode, FaultDetail};
use gantry_storage::{Storage, StorageError};
use gantry_wire::ErrorChain;

use crate::env::NodeEnv;

#[derive(Debug, thiserror::Error)]
#[error("it was canceled")]
pub(crate) struct Canceled;

pub(crate) fn transfer_fault(error: &Failure, attempted: &str) -> Fault {
    let code =
        if error.is::<Canceled>() { FaultCode::Canceled } else { FaultCode::EnvironmentError };
    let fault = Fault::new(code, ErrorChain(&**error).to_string()).context(attempted);
    match error.downcast_ref() {
        Some(BackupError::WrongKey(_)) => fault.with_detail(FaultDetail::WrongRepositoryKey),
        Some(BackupError::VerificationFailed(_, damaged)) => {
            fault.with_detail(FaultDetail::DamagedBackups(damaged.clone()))
        }
        _ if is_interruption(error) => fault.into_retryable(),
        _ => fault,
    }
}

/// Whether the other node was unreachable or has gone away, as during a restart of its daemon.
pub(crate) fn is_interruption(error: &Failure) -> bool {
    matches!(
        error.downcast_ref(),
        Some(BulkError::Unreachable { .. } | BulkError::Interrupted { .. })
    )
}

/// How many bytes are collected for one call on the writing thread. Smaller batches cost more
/// calls; larger ones stall the stream for longer.
pub(crate) const BATCH_BYTES: usize = 1 << 20;

pub(crate) type Failure = Box<dyn Error + Send + Sync>;

pub(crate) async fn attach_as_device(
    storage: &dyn Storage,
    disk: &Volume,
) -> Result<PathBuf, StorageError> {
    match storage.attach(disk).await? {
        Device::Path(path) => Ok(path),
        Device::Record | Device::Rbd(_) => Err(StorageError::NoData(disk.template())),
    }
}

pub(crate) async fn run_disk_io<T: Send + 'static>(
    env: &NodeEnv,
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T, Failure> {
    Ok(env.content.run_blocking("copy a disk", move || Ok(work())).await??)
}

/// Reads one batch for the writing thread. Returns whether the stream has ended.
pub(crate) async fn read_batch(
    stream: &mut BulkStream,
    batch: &mut Vec<bytes::Bytes>,
) -> Result<bool, Failure> {
    let mut n_bytes = 0;
    while n_bytes < BATCH_BYTES {
        let Some(next) = stream.reader.read().await? else { return Ok(true) };
        // Report progress per chunk, because zeros fill a batch very slowly.
        gantry_host::stall::report_progress();
        n_bytes += next.len();
        batch.push(next);
    }
    Ok(false)
}

async fn open_disk(env: &NodeEnv, disk: &Volume, writes: bool) -> Result<File, Failure> {
    let device = attach_as_device(&*env.storage.get(disk.template())?, disk).await?;
    let open = move || {
        let file = File::options().read(true).write(writes).open(device)?;
        if writes {
            gantry_host::fs::file_locks::lock_for_writing(&file)?;
        }
        // Another node may have written to the disk since this node last read it.
        gantry_host::fs::sparse::drop_cache(&file).map(|()| file)
    };
    run_disk_io(env, open).await
}

pub(crate) async fn open_disk_read_only(env: &NodeEnv, disk: &Volume) -> Result<File, Failure> {
    open_disk(env, disk, false).await
}

pub(crate) async fn open_disk_writable(env: &NodeEnv, disk: &Volume) -> Result<File, Failure> {
    open_disk(env, disk, true).await
}
