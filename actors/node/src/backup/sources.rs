//! Opens and closes the disks that a backup reads or a restore writes.

use std::fs::File;
use std::io::Read;

use gantry_backup::{
    BackupMetadata, BackupOperation, BaseBackup, CreateOperation, DiskSource, FilePrefix,
    OpenRepository, Source,
};
use gantry_host::nbd::NbdClient;
use gantry_hv::{
    DirtyExport, FleecingDisk, FleecingExports, FleecingRequest, Freeze, Hypervisor, QuiesceReason,
};
use gantry_model::config::{CaptureMode, Volume};
use gantry_model::errors::Fault;
use gantry_model::ids::{DiskUuid, ImageUuid, InstanceUuid};
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::{BackupAction, BackupSource, NewBackup};
use gantry_wire::ErrorChain;

use super::changes::{self, Capture};
use super::checkpoints::{self, CheckpointedDisk};
use crate::backup;
use crate::disk::attach::detach_all;
use crate::disk::io::{Failure, open_disk_read_only, run_disk_io};
use crate::disk::{await_closed, find_hypervisor_using};
use crate::env::NodeEnv;
use crate::hypervisor::copies::release_guest;
use crate::hypervisor::saved_memory;
use crate::image::files::ImageFiles;

const ERROR_CONTEXT: &str = "reach the guest";

/// Size limit for the firmware's disks, which are read into memory. They have only a few MiB.
const FIRMWARE_BYTES_MAX: u64 = 64 << 20;

fn to_failure(fault: Fault) -> Failure {
    fault.one_line().into()
}

/// Scratch files are stored next to the images, because the journal's file system must not fill up.
pub(crate) fn scratch_files(env: &NodeEnv, id: uuid::Uuid) -> ImageFiles {
    ImageFiles::new(&env.state_dir, ImageUuid(id))
}

pub(crate) fn uses_scratch(action: &BackupAction) -> bool {
    reads_guest(action) || matches!(action, BackupAction::Live(_))
}

fn reads_guest(action: &BackupAction) -> bool {
    matches!(action, BackupAction::Create(new) if matches!(new.reads, BackupSource::Guest(_)))
}

pub(crate) async fn check_scratch(env: &NodeEnv) -> Result<(), Failure> {
    let files = scratch_files(env, uuid::Uuid::nil());
    let checked = run_disk_io(env, move || files.check_reserve()).await;
    checked.map_err(|error| {
        format!("there is no space for the data that the guest overwrites: {error}").into()
    })
}

/// Quiesces the guest while the fleecing images are opened and the firmware's disks are read. After
/// a failure, the caller must resume the guest.
async fn open_images(
    env: &NodeEnv,
    hypervisor: &dyn Hypervisor,
    instance: InstanceUuid,
    request: &FleecingRequest<'_>,
    firmware: Vec<File>,
) -> Result<(Freeze, FleecingExports, Vec<Vec<u8>>), Failure> {
    let frozen = hypervisor.quiescer()?.quiesce(instance, QuiesceReason::Snapshot).await?;
    let images = hypervisor.fleecing()?.open(instance, request).await?;
    let read = |file: File| {
        let mut content = Vec::new();
        gantry_host::fs::sparse::drop_cache(&file)?;
        file.take(FIRMWARE_BYTES_MAX).read_to_end(&mut content).map(|_| content)
    };
    let reading =
        run_disk_io(env, move || firmware.into_iter().map(read).collect::<std::io::Result<_>>());
    let contents = reading.await?;
    hypervisor.quiescer()?.release(instance).await?;
    Ok((frozen, images, contents))
}

/// Opens the disks of a running guest as they are now. [`close_fleecing_sources`] must follow, even
/// after a failure.
pub(crate) async fn open_fleecing_sources(
    env: &NodeEnv,
    hypervisor: &dyn Hypervisor,
    capture: &Capture<'_>,
) -> Result<(Freeze, Vec<DiskSource>), Failure> {
    let Capture { instance, disks, write_marks, ref checkpoint } = *capture;
    // An earlier attempt may have left the guest paused, and stale fleecing images.
    release_guest(hypervisor, instance, &[]).await?;
    let mut fleeced = Vec::new();
    let mut firmware = Vec::new();
    let mut sources = Vec::new();
    let full_source = |uuid, source: Box<dyn Source>| DiskSource { uuid, source, changes: None };
    for (uuid, disk) in disks {
        if disk.firmware.is_some() {
            firmware.push((*uuid, open_disk_read_only(env, disk).await?));
        } else if find_hypervisor_using(env, disk, ERROR_CONTEXT)
            .await
            .map_err(to_failure)?
            .is_some()
        {
            let mark = write_marks.get(uuid).copied();
            fleeced.push(FleecingDisk {
                disk: *uuid,
                mark,
                file: changes::file_of(env, disk).await?,
            });
        } else {
            // The disk was added without hotplug, so the guest does not use it.
            sources.push(full_source(*uuid, Box::new(open_disk_read_only(env, disk).await?)));
        }
    }
    let files = scratch_files(env, instance.0);
    let scratch = files.path("scratch");
    run_disk_io(env, move || files.create("scratch")).await?;
    let request = FleecingRequest { checkpoint, scratch: &scratch, disks: &fleeced };
    let (ids, firmware): (Vec<_>, _) = firmware.into_iter().unzip();
    let (frozen, images, contents) =
        open_images(env, hypervisor, instance, &request, firmware).await?;
    sources.extend(
        ids.into_iter().zip(contents).map(|(id, content)| full_source(id, Box::new(content))),
    );
    for (FleecingDisk { disk, .. }, dirty) in fleeced.into_iter().zip(images.changes) {
        let socket = images.socket.clone();
        let read_boundary = images.read_boundary_bytes;
        let connect = move || {
            let export = disk.to_string();
            let mut changes = None;
            if let Some(DirtyExport { earlier: mut all, bitmap }) = dirty {
                all.blocks.add_bitmap(&socket, &export, &bitmap)?;
                changes = Some(changes::to_disk_changes(&all));
            }
            let client =
                NbdClient::connect(&socket, &export, None)?.with_aligned_reads(read_boundary);
            Ok(DiskSource { uuid: disk, source: Box::new(client), changes })
        };
        sources.push(run_disk_io(env, connect).await?);
    }
    sources.sort_by_key(|source| disks.iter().position(|(uuid, _)| *uuid == source.uuid));
    Ok((frozen, sources))
}

/// Closes the fleecing images, and resumes the guest if it is still paused.
pub(crate) async fn close_fleecing_sources(
    env: &NodeEnv,
    kind: HypervisorKind,
    instance: InstanceUuid,
) -> Result<(), Failure> {
    release_guest(&*env.hypervisors.get(kind)?, instance, &[]).await?;
    let files = scratch_files(env, instance.0);
    run_disk_io(env, move || files.remove_all()).await
}

/// Checkpoints the disks of a running guest, atomically if the hypervisor can quiesce the guest.
async fn open_checkpoint_sources(
    env: &NodeEnv,
    hypervisor: &dyn Hypervisor,
    new: &NewBackup,
    base: &BaseBackup,
    warnings: &mut Vec<String>,
) -> Result<(Freeze, Vec<DiskSource>), Failure> {
    release_guest(hypervisor, new.instance, &[]).await?;
    let mut disks = Vec::new();
    let mut sources = Vec::new();
    let mut frozen = Freeze::NotTried;
    for (uuid, disk) in &new.disks {
        disks.push(CheckpointedDisk::prepare(env, new, base, *uuid, disk).await?);
    }
    match hypervisor.quiescer() {
        Ok(quiesce) => frozen = quiesce.quiesce(new.instance, QuiesceReason::Snapshot).await?,
        Err(_) if disks.len() > 1 => warnings.push(format!(
            "The disks are captured at different times, because {} cannot quiesce guests",
            hypervisor.kind()
        )),
        Err(_) => {}
    }
    for disk in &disks {
        disk.create_checkpoint(env, new).await?;
    }
    release_guest(hypervisor, new.instance, &[]).await?;
    for disk in disks {
        sources.push(disk.open(env, new, warnings).await?);
    }
    Ok((frozen, sources))
}

/// Opens a disk that nothing writes to. A checkpoint is only an optimization here, so a full pool
/// must not fail the backup.
async fn open_idle_source(
    env: &NodeEnv,
    new: &NewBackup,
    base: &BaseBackup,
    uuid: DiskUuid,
    disk: &Volume,
    warnings: &mut Vec<String>,
) -> Result<DiskSource, Failure> {
    let has_checkpoints = env.storage.get(disk.template())?.capabilities().checkpoints.is_some();
    if has_checkpoints && new.reads == BackupSource::Disks {
        let checkpointed = CheckpointedDisk::prepare(env, new, base, uuid, disk).await?;
        let Err(error) = checkpointed.create_checkpoint(env, new).await else {
            return checkpointed.open(env, new, warnings).await;
        };
        warnings.push(format!("All of disk {} is read: {}", disk.index, ErrorChain(&*error)));
    }
    let length_max = if new.has_padding { disk.size.bytes() } else { u64::MAX };
    let source = Box::new(FilePrefix(open_disk_read_only(env, disk).await?, length_max));
    Ok(DiskSource { uuid, source, changes: None })
}

/// Starts a backup. Returns `None` if an earlier attempt has completed it.
pub(crate) async fn begin(
    env: &NodeEnv,
    repository: OpenRepository,
    new: &NewBackup,
    warnings: &mut Vec<String>,
) -> Result<Option<Box<dyn BackupOperation>>, Failure> {
    let name = new.name.clone();
    let id = new.id;
    let full = new.full;
    let find = move || {
        let base =
            (!repository.has(&name, id)?).then(|| BaseBackup::find(&repository, &name, id, full));
        Ok(base.transpose()?.map(|base| (repository, base)))
    };
    let Some((repository, base)) = backup::run_repository_io(env, find).await? else {
        return Ok(None);
    };
    warnings.extend(base.warning.clone());
    let mut capture = new.reads.capture_mode();
    let moment = Capture::for_backup(new, &base);
    let mut sources = Vec::new();
    if let BackupSource::Guest(kind) | BackupSource::Checkpoints(kind) = new.reads {
        let hypervisor = env.hypervisor(kind, ERROR_CONTEXT).map_err(to_failure)?;
        let frozen;
        (frozen, sources) = match new.reads {
            BackupSource::Checkpoints(_) => {
                open_checkpoint_sources(env, &*hypervisor, new, &base, warnings).await?
            }
            _ => open_fleecing_sources(env, &*hypervisor, &moment).await?,
        };
        match frozen {
            Freeze::Frozen => capture = CaptureMode::Frozen,
            Freeze::Failed(reason) => {
                warnings.push(format!("The file systems were not frozen: {reason}"));
            }
            Freeze::NotTried => {}
        }
    } else {
        // A suspended guest has not written what it caches.
        let saved = saved_memory::list_all(&env.hypervisor_actors).await;
        if saved_memory::has_suspension(&saved, new.instance) {
            capture = CaptureMode::Running;
        }
        for (uuid, disk) in &new.disks {
            let mut source = open_idle_source(env, new, &base, *uuid, disk, warnings).await?;
            match changes::add_checkpoint(env, &moment, disk).await {
                Ok(recorded) => source.changes = source.changes.or(recorded),
                Err(error) => warnings.push(format!(
                    "The changed blocks of disk {} are not kept: {}",
                    disk.index,
                    ErrorChain(&*error)
                )),
            }
            sources.push(source);
        }
    }
    changes::remove_old_records(env).await;
    let metadata = BackupMetadata { uuid: new.instance, instance: new.name.clone(), id, capture };
    let description = new.description.clone();
    let create = move || CreateOperation::new(repository, base, metadata, description, sources);
    Ok(Some(Box::new(backup::run_repository_io(env, create).await?)))
}

/// Closes the fleecing images, and detaches the disks that no guest uses. Returns warnings.
pub(crate) async fn release(env: &NodeEnv, action: &BackupAction, is_done: bool) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut are_snapshots = false;
    let disks = match action {
        BackupAction::Create(new) => {
            are_snapshots = new.reads == BackupSource::Snapshots;
            if let BackupSource::Guest(kind) | BackupSource::Checkpoints(kind) = new.reads {
                let closed = close_fleecing_sources(env, kind, new.instance).await;
                warnings.extend(closed.err().map(|error| ErrorChain(&*error).to_string()));
            }
            for (_, disk) in new.disks.iter().filter(|_| !are_snapshots) {
                let released = checkpoints::release(env, new, disk, is_done).await;
                warnings.extend(released.err().map(|error| ErrorChain(&*error).to_string()));
            }
            let is_opened = !matches!(new.reads, BackupSource::Checkpoints(_));
            new.disks.iter().filter(|_| is_opened).map(|(_, disk)| disk).collect()
        }
        BackupAction::Restore { disk, .. } => vec![&**disk],
        _ => Vec::new(),
    };
    let is_running = reads_guest(action);
    let opened = disks.into_iter().filter(|disk| !(is_running && disk.firmware.is_some()));
    if are_snapshots {
        for snapshot in opened {
            warnings.extend(detach_when_closed(env, snapshot).await);
        }
    } else {
        warnings.extend(detach_unused(env, opened.collect()).await);
    }
    warnings
}

/// Detaches those of the disks that no guest uses. Returns warnings.
pub(crate) async fn detach_unused(env: &NodeEnv, disks: Vec<&Volume>) -> Vec<String> {
    let mut warnings = Vec::new();
    for disk in disks {
        if matches!(find_hypervisor_using(env, disk, ERROR_CONTEXT).await, Ok(None)) {
            warnings.extend(detach_when_closed(env, disk).await);
        }
    }
    warnings
}

async fn detach_when_closed(env: &NodeEnv, disk: &Volume) -> Vec<String> {
    if let Ok(storage) = env.storage.get(disk.template()) {
        // If the disk stays open, detaching it reports the error.
        let _open = await_closed(&*storage, disk).await;
    }
    detach_all(env, std::slice::from_ref(disk)).await
}
