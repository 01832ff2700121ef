//! The disks that a backup reads or a restore writes: how they are opened, and closed again.

use std::fs::File;
use std::io::Read;

use gantry_backup::{Archive, Base, Create, DiskSource, Head, NbdSource, Source, Work};
use gantry_hv::{Freeze, HeldFor, Hypervisor, OpenViews, ViewRequest, ViewedDisk};
use gantry_model::errors::Fault;
use gantry_model::ids::ImageUuid;
use gantry_model::node_calls::{BackupAction, BackupSource, NewBackup};
use gantry_model::objects::{Capture, Volume};
use gantry_wire::ErrorChain;

use super::backup;
use super::disk::{await_closed, used_by};
use super::instance::{detach_all, hypervisor};
use super::live_copy::let_go;
use super::transfer::{Failure, device_of, on_thread};
use crate::env::NodeEnv;
use crate::images::ImageFiles;

const ATTEMPTED: &str = "reach the guest";

/// The disks of the firmware are read into memory. They have a few MiB.
const FIRMWARE_BYTES_MAX: u64 = 64 << 20;

fn plain(fault: Fault) -> Failure {
    fault.one_line().into()
}

/// Scratch files are beside the images, because the journal's file system must not fill up.
fn scratch_files(env: &NodeEnv, id: uuid::Uuid) -> ImageFiles {
    ImageFiles::of(&env.state_dir, ImageUuid(id))
}

pub(super) fn reads_guest(action: &BackupAction) -> bool {
    matches!(action, BackupAction::Create(new) if matches!(new.reads, BackupSource::Guest(_)))
}

pub(super) async fn check_scratch(env: &NodeEnv) -> Result<(), Failure> {
    let files = scratch_files(env, uuid::Uuid::nil());
    let checked = on_thread(env, move || files.check_reserve()).await;
    checked.map_err(|why| format!("there is no room for what the guest overwrites: {why}").into())
}

pub(super) async fn open_disk(env: &NodeEnv, disk: &Volume, writes: bool) -> Result<File, Failure> {
    let device = device_of(&*env.storage.get(disk.template())?, disk).await?;
    let open = move || {
        let file = File::options().read(true).write(writes).open(device)?;
        // Another node may have written to it since this one has read it.
        gantry_host::sparse::drop_cache(&file).map(|()| file)
    };
    on_thread(env, open).await
}

/// Pauses the guest while the views are opened and the firmware's disks are read. The caller lets
/// it go after a failure.
async fn capture(
    (env, hypervisor): (&NodeEnv, &dyn Hypervisor),
    new: &NewBackup,
    request: &ViewRequest<'_>,
    firmware: Vec<File>,
) -> Result<(Freeze, OpenViews, Vec<Vec<u8>>), Failure> {
    let frozen = hypervisor.holds()?.hold(new.instance, HeldFor::Snapshot).await?;
    let views = hypervisor.views()?.open(new.instance, request).await?;
    let read = |file: File| {
        let mut content = Vec::new();
        gantry_host::sparse::drop_cache(&file)?;
        file.take(FIRMWARE_BYTES_MAX).read_to_end(&mut content).map(|_| content)
    };
    let reading = env.on_disk("read the firmware's disks", move || {
        firmware.into_iter().map(read).collect::<std::io::Result<_>>()
    });
    let contents = reading.await??;
    hypervisor.holds()?.release(new.instance).await?;
    Ok((frozen, views, contents))
}

async fn of_guest(
    (env, hypervisor): (&NodeEnv, &dyn Hypervisor),
    new: &NewBackup,
    (series, base): (&str, &Base),
) -> Result<(Freeze, Vec<DiskSource>), Failure> {
    // An earlier attempt may have left the guest paused, and views of another moment.
    let_go(hypervisor, new.instance, &[]).await?;
    let (mut viewed, mut firmware, mut sources) = (Vec::new(), Vec::new(), Vec::new());
    let whole = |uuid, source: Box<dyn Source>| DiskSource { uuid, source, is_incremental: false };
    for (uuid, disk) in &new.disks {
        if disk.firmware.is_some() {
            firmware.push((*uuid, open_disk(env, disk, false).await?));
        } else if used_by(env, disk, ATTEMPTED).await.map_err(plain)?.is_some() {
            let since = base.continues(*uuid).map(|(id, bytes)| (id.to_string(), bytes));
            viewed.push(ViewedDisk { disk: *uuid, since });
        } else {
            // It was added without hotplug.
            sources.push(whole(*uuid, Box::new(open_disk(env, disk, false).await?)));
        }
    }
    let files = scratch_files(env, new.instance.0);
    let (scratch, mark) = (files.path("scratch"), new.id.to_string());
    on_thread(env, move || files.create("scratch")).await?;
    let request = ViewRequest { series, mark: &mark, scratch: &scratch, disks: &viewed };
    let (ids, firmware): (Vec<_>, _) = firmware.into_iter().unzip();
    let (frozen, views, contents) = capture((env, hypervisor), new, &request, firmware).await?;
    sources.extend(ids.into_iter().zip(contents).map(|(id, it)| whole(id, Box::new(it))));
    for (ViewedDisk { disk, .. }, bitmap) in viewed.into_iter().zip(views.bitmaps) {
        let (socket, is_incremental) = (views.socket.clone(), bitmap.is_some());
        let connect = move || NbdSource::connect(&socket, &disk.to_string(), bitmap.as_deref());
        let source = Box::new(on_thread(env, connect).await?.in_pieces(views.piece_bytes));
        sources.push(DiskSource { uuid: disk, source, is_incremental });
    }
    sources.sort_by_key(|source| new.disks.iter().position(|(uuid, _)| *uuid == source.uuid));
    Ok((frozen, sources))
}

/// `None` if an earlier attempt has completed the backup.
pub(super) async fn begin(
    env: &NodeEnv,
    archive: Archive,
    new: &NewBackup,
    warnings: &mut Vec<String>,
) -> Result<Option<Box<dyn Work>>, Failure> {
    let (name, id, full) = (new.name.clone(), new.id, new.full);
    let find = move || {
        let base = (!archive.has(&name, id)?).then(|| Base::of(&archive, (&name, id), full));
        Ok(base.transpose()?.map(|base| (archive, base)))
    };
    let Some((archive, base)) = backup::on_thread(env, find).await? else { return Ok(None) };
    warnings.extend(base.warning.clone());
    let (mut capture, mut sources) = (new.reads.capture(), Vec::new());
    if let BackupSource::Guest(kind) = new.reads {
        let hypervisor = hypervisor(env, kind, ATTEMPTED).map_err(plain)?;
        let frozen;
        (frozen, sources) =
            of_guest((env, &*hypervisor), new, (&archive.id().to_string(), &base)).await?;
        match frozen {
            Freeze::Frozen => capture = Capture::Frozen,
            Freeze::Failed(why) => {
                warnings.push(format!("The file systems were not frozen: {why}"));
            }
            Freeze::NotTried => {}
        }
    } else {
        for (uuid, disk) in &new.disks {
            let length_max = if new.has_padding { disk.size.bytes() } else { u64::MAX };
            let source = Box::new(Head(open_disk(env, disk, false).await?, length_max));
            sources.push(DiskSource { uuid: *uuid, source, is_incremental: false });
        }
    }
    let (name, config) = ((new.instance, new.name.clone(), id, capture), new.config.clone());
    let create = move || Create::new(archive, base, name, config, sources);
    Ok(Some(Box::new(backup::on_thread(env, create).await?)))
}

/// Closes the views, and detaches the disks that no guest uses. Returns warnings.
pub(super) async fn release(env: &NodeEnv, action: &BackupAction) -> Vec<String> {
    let (mut warnings, mut are_snapshots) = (Vec::new(), false);
    let disks = match action {
        BackupAction::Create(new) => {
            are_snapshots = new.reads == BackupSource::Snapshots;
            if let BackupSource::Guest(kind) = new.reads {
                let files = scratch_files(env, new.instance.0);
                let close = async {
                    let_go(&*env.hypervisors.get(kind)?, new.instance, &[]).await?;
                    on_thread(env, move || files.remove(true)).await
                };
                warnings.extend(close.await.err().map(|error| ErrorChain(&*error).to_string()));
            }
            new.disks.iter().map(|(_, disk)| disk).collect()
        }
        BackupAction::Restore { disk, .. } => vec![&**disk],
        _ => Vec::new(),
    };
    let runs = reads_guest(action);
    for disk in disks.into_iter().filter(|disk| !(runs && disk.firmware.is_some())) {
        if are_snapshots || matches!(used_by(env, disk, ATTEMPTED).await, Ok(None)) {
            if let Ok(storage) = env.storage.get(disk.template()) {
                // If it stays open, detaching says so.
                let _open = await_closed(&*storage, disk).await;
            }
            warnings.extend(detach_all(env, std::slice::from_ref(disk)).await);
        }
    }
    warnings
}
