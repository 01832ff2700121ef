//! Handlers of the basic disk calls, and helpers for all calls that use disks.

pub(crate) mod actor;
pub(crate) mod attach;
mod clone;
pub(crate) mod dump_stream;
pub(crate) mod grow;
pub(crate) mod io;
pub(crate) mod links;
pub(crate) mod mirror;
mod stripes;
pub(crate) mod transfer;
pub(crate) mod units;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_host::Device;
use gantry_model::config::{DiskLocation, Volume};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::rpc::calls::{
    CallOutcome, CallWithAnswer, DiskActivate, DiskCopy, DiskCreate, DiskFence, DiskRemove,
    DiskRename, DiskWipe, Recovery,
};
use gantry_model::rpc::progress::{Activity, Progress};
use gantry_model::units::MiB;
use gantry_storage::{DiskIntent, Storage, StorageError};
use tokio::time::Instant;

use crate::call_output::Reporter;
use crate::calls::CallHandler;
use crate::env::NodeEnv;
use crate::faults::{disk_fault, guest_fault};

pub(crate) fn storage_of(
    env: &NodeEnv,
    disk: &Volume,
    attempted: &str,
) -> Result<Arc<dyn Storage>, Fault> {
    env.storage.get(disk.template()).map_err(|error| disk_fault(&error, attempted))
}

/// Names a disk in messages. The job adds the instance's name, as the node only knows its id.
pub(crate) fn disk_label(disk: &Volume) -> String {
    format!("disk {}", disk.index)
}

pub(crate) async fn recover(env: &NodeEnv, disk: &Volume, intent: DiskIntent<'_>) -> Recovery {
    match storage_of(env, disk, "check the state of a disk") {
        Ok(storage) => storage.recover(intent).await,
        // The backend has been removed from the node's configuration, so the disk is inaccessible.
        Err(fault) => Recovery::Unknown(fault.one_line()),
    }
}

async fn warn_of_unlisted_parameters(storage: &dyn Storage, disk: &Volume) -> Vec<String> {
    if let DiskLocation::Ext { provider, parameters, .. } = &disk.location
        && let Some(providers) = storage.capabilities().providers
        && let Ok(reports) = providers.list_providers().await
        && let Some(report) = reports.iter().find(|report| report.name == *provider)
    {
        return parameters.keys().filter_map(|key| report.warn_if_unlisted(key)).collect();
    }
    Vec::new()
}

impl CallHandler for DiskCreate {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let attempted = format!("create {}", disk_label(&self.disk));
            let storage = storage_of(env, &self.disk, &attempted)?;
            let created = storage.create(self).await;
            env.resources_changed.notify_one();
            let outcome = created.map_err(|error| disk_fault(&error, &attempted))?.into_outcome();
            let warnings = warn_of_unlisted_parameters(&*storage, &self.disk).await;
            Ok(CallOutcome { warnings, ..outcome })
        }
        .boxed()
    }

    fn recover<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover(env, &self.disk, DiskIntent::Create(self)).boxed()
    }
}

impl CallHandler for DiskRemove {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let attempted = format!("remove {}", disk_label(&self.disk));
            let storage = storage_of(env, &self.disk, &attempted)?;
            ensure_not_in_use(env, &self.disk, &attempted).await?;
            // It may still be attached from the guest's last run.
            links::remove(env, &self.disk).await;
            let detached = storage.detach(&self.disk).await;
            detached.map_err(|error| disk_fault(&error, &attempted))?;
            let removed = if self.undoes_creation {
                storage.undo_create(&self.disk).await
            } else {
                storage.remove(&self.disk).await
            };
            env.resources_changed.notify_one();
            removed.map_err(|error| disk_fault(&error, &attempted))?;
            Ok(CallOutcome::default())
        }
        .boxed()
    }

    fn recover<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover(env, &self.disk, DiskIntent::Remove(self)).boxed()
    }
}

impl CallHandler for DiskRename {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let attempted = format!("make {} of {}", disk_label(&self.disk), self.from);
            let storage = storage_of(env, &self.disk, &attempted)?;
            let Some(rename) = storage.capabilities().rename else {
                return Err(disk_fault(
                    &StorageError::CannotRename(self.disk.template()),
                    &attempted,
                ));
            };
            rename.rename(self).await.map_err(|error| disk_fault(&error, &attempted))?;
            Ok(CallOutcome::default())
        }
        .boxed()
    }

    fn recover<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover(env, &self.disk, DiskIntent::Rename(self)).boxed()
    }
}

/// How many times an open volume is polled, and at what interval. udev opens a volume briefly after
/// a guest has closed it.
const OPEN_POLLS_MAX: u32 = 10;
const OPEN_POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Waits until a logical volume is closed. Detaching leaves a logical volume active, so it would
/// not fail for a mounted one.
pub(crate) async fn await_closed(storage: &dyn Storage, disk: &Volume) -> Result<(), StorageError> {
    for _ in 0..OPEN_POLLS_MAX {
        if !disk.template().is_on_lvm()
            || !storage.find(disk).await?.is_some_and(|volume| volume.in_use)
        {
            return Ok(());
        }
        tokio::time::sleep(OPEN_POLL_INTERVAL).await;
    }
    Err(StorageError::InUse { name: disk.location.to_string() })
}

impl CallHandler for DiskActivate {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let disk = &self.disk;
            let verb = if self.active { "activate" } else { "deactivate" };
            let attempted = format!("{verb} {}", disk_label(disk));
            let storage = storage_of(env, disk, &attempted)?;
            let to_fault = |error| disk_fault(&error, &attempted);
            if self.active {
                let device = storage.attach(disk).await.map_err(to_fault)?;
                links::add(env, disk, &device, None).await;
                let outcome = match device {
                    Device::Path(path) => Self::outcome(path.display().to_string()),
                    Device::Record | Device::Rbd(_) => CallOutcome::default(),
                };
                let warnings = record_clients(env, std::slice::from_ref(disk)).await;
                return Ok(CallOutcome { warnings, ..outcome });
            }
            ensure_not_in_use(env, disk, &attempted).await?;
            links::remove(env, disk).await;
            if let Some(mirror) = storage.capabilities().mirror {
                mirror.stop(disk).await.map_err(to_fault)?;
            } else {
                await_closed(&*storage, disk).await.map_err(to_fault)?;
                storage.detach(disk).await.map_err(to_fault)?;
            }
            Ok(CallOutcome::default())
        }
        .boxed()
    }

    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}

impl CallHandler for DiskFence {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let attempted = format!("keep other nodes from writing to {}", disk_label(&self.disk));
            let storage = storage_of(env, &self.disk, &attempted)?;
            ensure_not_in_use(env, &self.disk, &attempted).await?;
            let Some(fence) = storage.capabilities().fence else {
                let warnings =
                    vec![format!("Template {} cannot {attempted}", self.disk.template())];
                return Ok(CallOutcome { warnings, ..CallOutcome::default() });
            };
            fence
                .fence(&self.disk)
                .await
                .map(CallOutcome::with_notes)
                .map_err(|error| disk_fault(&error, &attempted))
        }
        .boxed()
    }

    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}

/// Records the clients of disks that were just opened for writing, so that a later [`DiskFence`]
/// can fence them. Returns warnings.
pub(crate) async fn record_clients(env: &NodeEnv, disks: &[Volume]) -> Vec<String> {
    let mut warnings = Vec::new();
    for disk in disks {
        if let Ok(storage) = env.storage.get(disk.template())
            && let Some(fence) = storage.capabilities().fence
            && let Err(error) = fence.record_clients(disk).await
        {
            warnings.push(
                disk_fault(&error, &format!("prepare the fencing of {}", disk_label(disk)))
                    .one_line(),
            );
        }
    }
    warnings
}

impl CallHandler for DiskCopy {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let attempted = format!("copy {} to {}", self.from.location, self.disk.location);
            let from = storage_of(env, &self.from, &attempted)?;
            let to = storage_of(env, &self.disk, &attempted)?;
            for disk in [&self.from, &self.disk] {
                ensure_not_in_use(env, disk, &attempted).await?;
            }
            let activity = Activity::Copy { disk: self.disk.index };
            let start = Progress::new(activity, 0, self.from.size.bytes());
            let copy = env.content.copy(&*from, &self.from, &*to, &self.disk);
            let copied = track_disk_writes(env, &self.disk, start, copy).await;
            copied.map(|()| CallOutcome::default()).map_err(|error| disk_fault(&error, &attempted))
        }
        .boxed()
    }

    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}

/// Runs `work` and reports its progress to the job that has locked the instance of `disk`.
pub(crate) async fn track_disk_writes<F: Future>(
    env: &NodeEnv,
    disk: &Volume,
    start: Progress,
    work: F,
) -> F::Output {
    Reporter::new(&env.call_output, disk.instance).track_writes(start, work).await
}

/// Copies a raw image to the start of a disk, and reports the progress.
pub(crate) async fn write_raw_image(
    env: &NodeEnv,
    storage: &dyn Storage,
    disk: &Volume,
    image: PathBuf,
) -> Result<(), StorageError> {
    // A simulated node has no such file. On a real node, the write reports why it is unreadable.
    let total = if storage.capabilities().recorder.is_some() {
        None
    } else {
        let path = image.clone();
        io::run_disk_io(env, move || path.metadata()).await.ok().map(|file| file.len())
    };
    let start = Progress::start(Activity::Dump { disk: disk.index }, total);
    track_disk_writes(env, disk, start, env.content.write_raw(storage, disk, image)).await
}

/// Recovers an idempotent call by running it again. Checking what an interrupted call has written
/// would take as long as repeating it.
pub(crate) fn recover_by_repeating() -> BoxFuture<'static, Recovery> {
    async { Recovery::NotStarted }.boxed()
}

/// Fails if a guest uses the disk, regardless of who requests the operation.
pub(crate) async fn ensure_not_in_use(
    env: &NodeEnv,
    disk: &Volume,
    attempted: &str,
) -> Result<(), Fault> {
    let Some(kind) = find_hypervisor_using(env, disk, attempted).await? else { return Ok(()) };
    let text = format!("its guest runs under hypervisor {kind}");
    Err(Fault::new(FaultCode::WrongState, text).context(attempted))
}

/// The hypervisor whose guest uses the disk, if there is one.
pub(crate) async fn find_hypervisor_using(
    env: &NodeEnv,
    disk: &Volume,
    attempted: &str,
) -> Result<Option<gantry_model::params::HypervisorKind>, Fault> {
    for handle in env.hypervisor_actors.candidates(disk.instance) {
        let hypervisor = &handle.hypervisor;
        let running = handle.query(disk.instance, attempted).await?;
        let uses_disk = match (running, hypervisor.capabilities().hotplug) {
            (None, _) => false,
            (Some(_), None) => true,
            (Some(_), Some(hotplug)) => {
                let devices = hotplug.devices(disk.instance).await;
                let devices = devices.map_err(|error| guest_fault(&error, attempted))?;
                devices.contains(&gantry_hv::DeviceId::Disk(disk.uuid))
            }
        };
        if uses_disk {
            return Ok(Some(hypervisor.kind()));
        }
    }
    Ok(None)
}

/// The job's log reports the first chunk of a disk, and each chunk that takes at least this long.
/// A disk has at most 50 chunks, so one whose chunks are quicker is finished within five seconds.
const SLOW_CHUNK_DURATION: Duration = Duration::from_millis(100);

impl CallHandler for DiskWipe {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let attempted = format!("wipe {} from offset {}", disk_label(&self.disk), self.offset);
            let storage = storage_of(env, &self.disk, &attempted)?;
            let started_at = Instant::now();
            let activity = Activity::Wipe { disk: self.disk.index };
            let start = Progress::new(activity, self.offset.bytes(), self.disk.size.bytes());
            let wipe = env.content.wipe(&*storage, &self.disk, self.offset, self.size);
            let wiped = track_disk_writes(env, &self.disk, start, wipe).await;
            wiped.map_err(|error| disk_fault(&error, &attempted))?;
            Ok(wipe_outcome(self, started_at.elapsed()))
        }
        .boxed()
    }

    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}

fn wipe_outcome(wipe: &DiskWipe, elapsed: Duration) -> CallOutcome {
    let DiskWipe { disk, offset, size } = wipe;
    let heading = (offset.0 == 0).then(|| format!("* Wiping disk {}", disk.index));
    let done = MiB(offset.0 + size.0);
    let progress =
        Progress::new(Activity::Wipe { disk: disk.index }, done.bytes(), disk.size.bytes())
            .with_rate(size.bytes(), elapsed);
    CallOutcome::with_notes(Vec::from_iter(heading))
        .with_progress(is_worth_reporting(*offset, elapsed).then_some(progress))
}

/// Whether the job's log reports the chunk of a disk at `offset`, which took `elapsed`.
pub(super) fn is_worth_reporting(offset: MiB, elapsed: Duration) -> bool {
    offset.0 == 0 || elapsed >= SLOW_CHUNK_DURATION
}

#[cfg(test)]
mod tests {
    use gantry_model::config::{DiskLocation, DiskMode};
    use gantry_model::ids::{DiskUuid, InstanceUuid};
    use uuid::Uuid;

    use super::*;

    fn wipe(offset: u64, size: u64) -> DiskWipe {
        let disk = Volume {
            uuid: DiskUuid(Uuid::nil()),
            instance: InstanceUuid(Uuid::nil()),
            index: 1,
            size: MiB(1000),
            mode: DiskMode::Rw,
            replica: None,
            firmware: None,
            location: DiskLocation::Fake,
        };
        DiskWipe { disk, offset: MiB(offset), size: MiB(size) }
    }

    fn progress(wipe: &DiskWipe, elapsed: Duration) -> Vec<String> {
        let CallOutcome { mut notes, progress, .. } = wipe_outcome(wipe, elapsed);
        notes.extend(progress.map(|progress| progress.to_string()));
        notes
    }

    // covers: D59
    #[test]
    fn the_first_chunk_and_slow_chunks_report_progress() {
        let quick = Duration::from_secs(1);
        assert_eq!(progress(&wipe(0, 100), quick), ["* Wiping disk 1", " - done: 10.0% ETA: 9s"]);
        assert_eq!(progress(&wipe(100, 100), quick), [" - done: 20.0% ETA: 8s"]);
        assert_eq!(progress(&wipe(100, 100), Duration::from_millis(10)), Vec::<String>::new());
        let slow = Duration::from_secs(600);
        assert_eq!(progress(&wipe(100, 100), slow), [" - done: 20.0% ETA: 1h 20m 0s"]);
        assert_eq!(progress(&wipe(900, 100), slow), [" - done: 100.0% ETA: 0s"]);
    }
}
