//! Live restore: restoring a backup while the guest is already running.
//!
//! The daemon exports the backup to the guest over NBD, and the guest writes to overlays. The disks
//! below the overlays are restored in the usual way.

use std::time::Duration;

use gantry_backup::{BackupNbdServer, OpenRepository};
use gantry_hv::{DeadlineState, Progress};
use gantry_model::config::backups::Repository;
use gantry_model::rpc::calls::LiveRestore;
use gantry_model::rpc::progress;
use gantry_model::rpc::progress::Activity;
use tokio::time::Instant;

use super::sources::{check_scratch, scratch_files};
use crate::calls::backup;
use crate::calls::deadline::call_deadline;
use crate::calls::disk::transfer::{Failure, run_disk_io};
use crate::calls::exports::dump::{Canceled, DUMP_TIMEOUT};
use crate::calls::instance::migration::as_progress;
use crate::env::NodeEnv;

/// How often the hypervisor is polled for the progress of a merge.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Exports the backup over NBD, unless it is already exported. Fails if the guest is gone.
pub(crate) async fn export_backup(
    env: &NodeEnv,
    repository: &Repository,
    live: &LiveRestore,
) -> Result<(), Failure> {
    let hypervisor = env.hypervisors.get(live.hypervisor)?;
    if hypervisor.query(live.instance).await?.is_none_or(|guest| guest.state.has_ended()) {
        return Err("the guest has ended before its restore, so what it wrote is lost".into());
    }
    if env.nbd_exports.lock().contains_key(&live.instance) {
        return Ok(());
    }
    let mut exports = Vec::new();
    for (from, disk) in &live.disks {
        let listener = hypervisor.overlays()?.listen(live.instance, disk.uuid).await?;
        let repository = repository.clone();
        let name = live.name.clone();
        let id = live.id;
        let from = from.clone();
        let start = move || {
            BackupNbdServer::start(OpenRepository::open(&repository)?, &name, id, &from, listener)
        };
        exports.push(backup::run_repository_io(env, start).await?);
    }
    env.nbd_exports.lock().insert(live.instance, exports);
    Ok(())
}

pub(crate) async fn add_overlays(env: &NodeEnv, live: &LiveRestore) -> Result<(), Failure> {
    let hypervisor = env.hypervisors.get(live.hypervisor)?;
    let files = scratch_files(env, live.instance.0);
    let scratch = files.path("scratch");
    run_disk_io(env, move || files.create("scratch")).await?;
    check_scratch(env).await?;
    for (_, disk) in &live.disks {
        hypervisor.overlays()?.insert_overlay(live.instance, disk.uuid, &scratch).await?;
    }
    Ok(())
}

/// Merges the overlays into the disks. Returns the progress if that takes more than `time_slice`.
pub(crate) async fn merge(
    env: &NodeEnv,
    live: &LiveRestore,
    time_slice: Duration,
) -> Result<Option<progress::Progress>, Failure> {
    let hypervisor = env.hypervisors.get(live.hypervisor)?;
    let started_at = Instant::now();
    let mut deadline = call_deadline(DUMP_TIMEOUT);
    let mut last = Progress::default();
    for (_, disk) in &live.disks {
        while let Some(progress) = hypervisor.overlays()?.merge(live.instance, disk.uuid).await? {
            if std::mem::replace(&mut last, progress) != progress {
                gantry_host::stall::report_progress();
            }
            if deadline.state() == DeadlineState::Canceled {
                return Err(Canceled.into());
            } else if started_at.elapsed() >= time_slice {
                return Ok(Some(as_progress(Activity::Restore, progress)));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(None)
}
