//! Forwards each method of the storage traits to the backend, and describes it as a command.

use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gantry_host::Device;
use gantry_model::config::disks::{DiskProblem, StoragePool};
use gantry_model::config::{DiskTemplate, MirrorRole, MirrorState, Volume};
use gantry_model::ids::{DiskUuid, SnapshotUuid};
use gantry_model::rpc::calls::{DiskCreate, DiskRename, Recovery, ReplicaChange};
use gantry_model::storage_units::{ProviderReport, StorageUnit, VolumeDetails, VolumeReport};
use gantry_model::units::MiB;
use gantry_model::verify::{HealthCheck, HealthReport, Problem};
use gantry_storage::{
    AllocatedSpace, Arbiter, Capabilities, DiskCheckpoints, DiskInfo, DiskIntent, Fence, Grow,
    ImageFormat, Mirror, ObservedReplica, PoolSpace, Providers, Rename, Snapshot, Storage,
    Suspension, TakeFile, UserSnapshots, VolumeGroups, WriteRecorder,
};

use super::{GuardedStorage, StorageFuture};
use crate::storage::command::{Attachment, Command, Effect};

/// Runs `$call` as `$command`, on the backend or on one of its capabilities. The arguments in
/// brackets are copied first, because the command may outlive its caller.
macro_rules! forward {
    ($storage:ident.$field:ident, $command:expr, $arguments:tt, |$inner:ident| $call:expr) => {
        forward!($storage, $command, $arguments, |backend| {
            let $inner = offered(backend.capabilities().$field);
            $call
        })
    };
    ($storage:ident, $command:expr, [$($argument:ident),*], |$backend:ident| $call:expr) => {{
        let command = $command;
        $(let $argument = $argument.to_owned();)*
        let $backend = Arc::clone(&$storage.backend);
        $storage.run(command, async move { $call }.boxed())
    }};
}

fn offered<T>(capability: Option<T>) -> T {
    capability.expect("only the capabilities that the backend has are offered")
}

fn query(attempt: &'static str) -> Command {
    Command::on_backend(attempt, Effect::Read)
}

fn disk_query(attempt: &'static str, disk: &Volume) -> Command {
    Command::on_disk(attempt, disk, Effect::Read)
}

/// A change that does no harm if it takes effect after its job has failed.
fn quick_change(attempt: &'static str, disk: &Volume) -> Command {
    Command::on_disk(attempt, disk, Effect::Change)
}

/// A change that may take long, or that must not take effect unnoticed.
fn slow_change(attempt: &'static str, disk: &Volume) -> Command {
    quick_change(attempt, disk).without_timeout()
}

/// Attaching a replica promotes it, which may wait for its peer and for the master.
fn attachment(disk: &Volume, effect: Effect) -> Command {
    let command = Command::on_disk("attach", disk, effect);
    if disk.template().is_mirrored() { command.without_timeout() } else { command }
}

/// A change that leaves the disk with a known attachment.
fn slow_attachment_change(attempt: &'static str, disk: &Volume, result: Attachment) -> Command {
    Command::on_disk(attempt, disk, Effect::Set(result)).without_timeout()
}

#[warn(clippy::missing_trait_methods, reason = "a default method would bypass the backend")]
impl Storage for GuardedStorage {
    fn template(&self) -> DiskTemplate {
        self.backend.template()
    }

    fn capabilities(&self) -> Capabilities<'_> {
        let own = self.backend.capabilities();
        Capabilities {
            grow: own.grow.is_some().then_some(self as &dyn Grow),
            rename: own.rename.is_some().then_some(self as &dyn Rename),
            take_file: own.take_file.is_some().then_some(self as &dyn TakeFile),
            snapshot: own.snapshot.is_some().then_some(self as &dyn Snapshot),
            user_snapshots: own.user_snapshots.is_some().then_some(self as &dyn UserSnapshots),
            checkpoints: own.checkpoints.is_some().then_some(self as &dyn DiskCheckpoints),
            mirror: own.mirror.is_some().then_some(self as &dyn Mirror),
            fence: own.fence.is_some().then_some(self as &dyn Fence),
            // Only the storage actor uses it.
            shared_metadata: None,
            groups: own.groups.is_some().then_some(self as &dyn VolumeGroups),
            providers: own.providers.is_some().then_some(self as &dyn Providers),
            recorder: own.recorder.is_some().then_some(self as &dyn WriteRecorder),
        }
    }

    fn response_timeout(&self) -> Duration {
        self.backend.response_timeout()
    }

    fn list_pools(&self) -> StorageFuture<'_, Vec<(String, PoolSpace)>> {
        let command = query("measure its pools");
        forward!(self, command, [], |backend| backend.list_pools().await)
    }

    fn list_disk_problems(&self) -> StorageFuture<'_, Vec<(DiskUuid, DiskProblem)>> {
        let command = query("check its disks");
        forward!(self, command, [], |backend| backend.list_disk_problems().await)
    }

    fn check_health<'a>(
        &'a self,
        check: &'a HealthCheck,
        pool: &'a StoragePool,
        report: &'a mut HealthReport,
    ) -> StorageFuture<'a> {
        let mut extended = report.clone();
        let checking = forward!(self, query("check a pool"), [check, pool], |backend| {
            let result = backend.check_health(&check, &pool, &mut extended).await;
            Ok((extended, result))
        });
        Box::pin(async move {
            let (extended, result) = checking.await?;
            *report = extended;
            result
        })
    }

    fn pool_space<'a>(&'a self, pool: &'a StoragePool) -> StorageFuture<'a, PoolSpace> {
        let command = query("measure a pool");
        forward!(self, command, [pool], |backend| backend.pool_space(&pool).await)
    }

    fn create<'a>(&'a self, new: &'a DiskCreate) -> StorageFuture<'a, AllocatedSpace> {
        let command = quick_change("create", &new.disk);
        forward!(self, command, [new], |backend| backend.create(&new).await)
    }

    fn remove<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a> {
        let command = slow_attachment_change("remove", disk, Attachment::Detached);
        forward!(self, command, [disk], |backend| backend.remove(&disk).await)
    }

    fn undo_create<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a> {
        let command = slow_attachment_change("remove", disk, Attachment::Detached);
        forward!(self, command, [disk], |backend| backend.undo_create(&disk).await)
    }

    fn find<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a, Option<DiskInfo>> {
        let command = disk_query("look up", disk);
        forward!(self, command, [disk], |backend| backend.find(&disk).await)
    }

    fn attach<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a, Device> {
        let command = attachment(disk, Effect::Set(Attachment::Attached));
        forward!(self, command, [disk], |backend| backend.attach(&disk).await)
    }

    fn attach_for_guest<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a, Device> {
        let command = attachment(disk, Effect::AttachForGuest);
        forward!(self, command, [disk], |backend| backend.attach_for_guest(&disk).await)
    }

    fn attach_reader<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a, Device> {
        let command = attachment(disk, Effect::Change);
        forward!(self, command, [disk], |backend| backend.attach_reader(&disk).await)
    }

    fn detach_reader<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a> {
        let command = quick_change("stop reading", disk);
        forward!(self, command, [disk], |backend| backend.detach_reader(&disk).await)
    }

    fn allocates_on_demand(&self) -> bool {
        self.backend.allocates_on_demand()
    }

    fn deallocate<'a>(&'a self, disk: &'a Volume, offset: MiB, size: MiB) -> StorageFuture<'a> {
        let command = slow_change("free the space of", disk);
        forward!(self, command, [disk], |backend| backend.deallocate(&disk, offset, size).await)
    }

    fn detach<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a> {
        let command = Command::on_disk("detach", disk, Effect::Detach);
        forward!(self, command, [disk], |backend| backend.detach(&disk).await)
    }

    fn recover<'a>(&'a self, intent: DiskIntent<'a>) -> BoxFuture<'a, Recovery> {
        // A recovery may remove an incomplete disk.
        let describe = |disk: &Volume| quick_change("recover", disk);
        let recovering = match intent {
            DiskIntent::Create(call) => forward!(self, describe(&call.disk), [call], |backend| {
                Ok(backend.recover(DiskIntent::Create(&call)).await)
            }),
            DiskIntent::Remove(call) => forward!(self, describe(&call.disk), [call], |backend| {
                Ok(backend.recover(DiskIntent::Remove(&call)).await)
            }),
            DiskIntent::Grow(call) => forward!(self, describe(&call.disk), [call], |backend| {
                Ok(backend.recover(DiskIntent::Grow(&call)).await)
            }),
            DiskIntent::Rename(call) => forward!(self, describe(&call.disk), [call], |backend| {
                Ok(backend.recover(DiskIntent::Rename(&call)).await)
            }),
        };
        Box::pin(async move {
            recovering.await.unwrap_or_else(|error| Recovery::Unknown(error.to_string()))
        })
    }
}

impl Grow for GuardedStorage {
    fn grow<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a, AllocatedSpace> {
        let command = slow_change("grow", disk);
        forward!(self.grow, command, [disk], |inner| inner.grow(&disk).await)
    }
}

impl Rename for GuardedStorage {
    fn rename<'a>(&'a self, rename: &'a DiskRename) -> StorageFuture<'a> {
        let command = slow_change("rename", &rename.disk);
        forward!(self.rename, command, [rename], |inner| inner.rename(&rename).await)
    }
}

impl TakeFile for GuardedStorage {
    fn take_file<'a>(&'a self, disk: &'a Volume, file: &'a Arc<File>) -> StorageFuture<'a, bool> {
        let command = slow_change("fill", disk);
        forward!(self.take_file, command, [disk, file], |inner| inner.take_file(&disk, &file).await)
    }
}

impl Snapshot for GuardedStorage {
    fn snapshot<'a>(&'a self, disk: &'a Volume, id: DiskUuid) -> StorageFuture<'a, Volume> {
        let command = slow_change("take a snapshot of", disk);
        forward!(self.snapshot, command, [disk], |inner| inner.snapshot(&disk, id).await)
    }
}

impl UserSnapshots for GuardedStorage {
    fn prepare<'a>(
        &'a self,
        disk: &'a Volume,
        id: SnapshotUuid,
    ) -> StorageFuture<'a, Option<PathBuf>> {
        let command = slow_change("prepare a snapshot of", disk);
        forward!(self.user_snapshots, command, [disk], |inner| inner.prepare(&disk, id).await)
    }

    fn take<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        let command = slow_change("take a snapshot of", disk);
        forward!(self.user_snapshots, command, [disk], |inner| inner.take(&disk, id).await)
    }

    fn check<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        let command = disk_query("check a snapshot of", disk);
        forward!(self.user_snapshots, command, [disk], |inner| inner.check(&disk, id).await)
    }

    fn revert<'a>(&'a self, disk: &'a DiskCreate, id: SnapshotUuid) -> StorageFuture<'a> {
        let command = slow_change("revert", &disk.disk);
        forward!(self.user_snapshots, command, [disk], |inner| inner.revert(&disk, id).await)
    }

    fn discard<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        let command = slow_change("remove a snapshot of", disk);
        forward!(self.user_snapshots, command, [disk], |inner| inner.discard(&disk, id).await)
    }

    fn open_snapshot<'a>(
        &'a self,
        disk: &'a Volume,
        id: SnapshotUuid,
    ) -> StorageFuture<'a, PathBuf> {
        let command = quick_change("open a snapshot of", disk);
        forward!(self.user_snapshots, command, [disk], |inner| inner.open_snapshot(&disk, id).await)
    }

    fn close_snapshot<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        let command = quick_change("close a snapshot of", disk);
        forward!(self.user_snapshots, command, [disk], |inner| inner
            .close_snapshot(&disk, id)
            .await)
    }

    fn share<'a>(
        &'a self,
        from: &'a Volume,
        snapshot: Option<SnapshotUuid>,
        new: &'a DiskCreate,
    ) -> StorageFuture<'a, bool> {
        let command = slow_change("clone a disk to", &new.disk);
        forward!(self.user_snapshots, command, [from, new], |inner| inner
            .share(&from, snapshot, &new)
            .await)
    }
}

impl DiskCheckpoints for GuardedStorage {
    fn list_checkpoints<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a, Vec<String>> {
        let command = disk_query("list the checkpoints of", disk);
        forward!(self.checkpoints, command, [disk], |inner| inner.list_checkpoints(&disk).await)
    }

    fn create_checkpoint<'a>(&'a self, disk: &'a Volume, name: &'a str) -> StorageFuture<'a> {
        let command = slow_change("create a checkpoint of", disk);
        forward!(self.checkpoints, command, [disk, name], |inner| inner
            .create_checkpoint(&disk, &name)
            .await)
    }

    fn open_checkpoint<'a>(
        &'a self,
        disk: &'a Volume,
        name: &'a str,
    ) -> StorageFuture<'a, PathBuf> {
        let command = quick_change("open a checkpoint of", disk);
        forward!(self.checkpoints, command, [disk, name], |inner| inner
            .open_checkpoint(&disk, &name)
            .await)
    }

    fn close_checkpoint<'a>(&'a self, disk: &'a Volume, name: &'a str) -> StorageFuture<'a> {
        let command = quick_change("close a checkpoint of", disk);
        forward!(self.checkpoints, command, [disk, name], |inner| inner
            .close_checkpoint(&disk, &name)
            .await)
    }

    fn changed_ranges<'a>(
        &'a self,
        disk: &'a Volume,
        names: [&'a str; 2],
    ) -> StorageFuture<'a, Vec<Range<u64>>> {
        let command = disk_query("compare the checkpoints of", disk).without_timeout();
        let [older, newer] = names;
        forward!(self.checkpoints, command, [disk, older, newer], |inner| {
            inner.changed_ranges(&disk, [older.as_str(), newer.as_str()]).await
        })
    }

    fn remove_checkpoint<'a>(&'a self, disk: &'a Volume, name: &'a str) -> StorageFuture<'a> {
        let command = slow_change("remove a checkpoint of", disk);
        forward!(self.checkpoints, command, [disk, name], |inner| inner
            .remove_checkpoint(&disk, &name)
            .await)
    }
}

/// The commands for reports and self-fencing run in the background. Suspended guests depend on
/// them, and so does a promotion that already holds a slot.
impl Mirror for GuardedStorage {
    fn set_arbiter(&self, arbiter: Arc<dyn Arbiter>) {
        offered(self.backend.capabilities().mirror).set_arbiter(arbiter);
    }

    fn observe(&self) -> StorageFuture<'_, Vec<ObservedReplica>> {
        let command = query("inspect its replicas").in_background();
        forward!(self.mirror, command, [], |inner| inner.observe().await)
    }

    fn set_fencing(&self, disk: DiskUuid, is_on: bool) -> StorageFuture<'_> {
        let command = Command::on_backend("set a fencing policy", Effect::Change).in_background();
        forward!(self.mirror, command, [], |inner| inner.set_fencing(disk, is_on).await)
    }

    fn resume(&self, suspension: Suspension) -> StorageFuture<'_> {
        let command = Command::on_backend("resume writes", Effect::Change).in_background();
        forward!(self.mirror, command, [], |inner| inner.resume(suspension).await)
    }

    fn set_role<'a>(
        &'a self,
        disk: &'a Volume,
        role: MirrorRole,
        force: bool,
    ) -> StorageFuture<'a> {
        let command = slow_attachment_change("set the role of", disk, Attachment::Replica(role));
        forward!(self.mirror, command, [disk], |inner| inner.set_role(&disk, role, force).await)
    }

    fn change<'a>(&'a self, disk: &'a Volume, change: &'a ReplicaChange) -> StorageFuture<'a> {
        let command = slow_change("change the replica of", disk);
        forward!(self.mirror, command, [disk, change], |inner| inner.change(&disk, &change).await)
    }

    fn stop<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a> {
        let command = slow_attachment_change("stop the replica of", disk, Attachment::Detached);
        forward!(self.mirror, command, [disk], |inner| inner.stop(&disk).await)
    }

    fn stop_all(&self) -> StorageFuture<'_, Vec<DiskUuid>> {
        let command = Command::on_backend("stop its replicas", Effect::Change).in_background();
        forward!(self.mirror, command, [], |inner| inner.stop_all().await)
    }

    fn state<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a, MirrorState> {
        let command = disk_query("inspect the replica of", disk);
        forward!(self.mirror, command, [disk], |inner| inner.state(&disk).await)
    }
}

impl Fence for GuardedStorage {
    fn record_clients<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a> {
        let command = quick_change("record the clients of", disk);
        forward!(self.fence, command, [disk], |inner| inner.record_clients(&disk).await)
    }

    fn fence<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a, Vec<String>> {
        let command = slow_change("fence", disk);
        forward!(self.fence, command, [disk], |inner| inner.fence(&disk).await)
    }
}

impl VolumeGroups for GuardedStorage {
    fn filter_scanned_devices(&self, devices: Vec<String>) -> StorageFuture<'_, Vec<String>> {
        let command = query("read its device filter");
        forward!(self.groups, command, [], |inner| inner.filter_scanned_devices(devices).await)
    }

    fn check_devices<'a>(&'a self, group: &'a str) -> StorageFuture<'a, Vec<Problem>> {
        let command = query("check its devices");
        forward!(self.groups, command, [group], |inner| inner.check_devices(&group).await)
    }

    fn list_physical_volumes(&self) -> StorageFuture<'_, Vec<StorageUnit>> {
        let command = query("list its physical volumes");
        forward!(self.groups, command, [], |inner| inner.list_physical_volumes().await)
    }

    fn list_groups(&self) -> StorageFuture<'_, Vec<StorageUnit>> {
        let command = query("list its volume groups");
        forward!(self.groups, command, [], |inner| inner.list_groups().await)
    }

    fn list_volumes(&self) -> StorageFuture<'_, Vec<VolumeReport>> {
        let command = query("list its volumes");
        forward!(self.groups, command, [], |inner| inner.list_volumes().await)
    }

    fn list_segments<'a>(&'a self, fields: &'a str) -> StorageFuture<'a, Vec<VolumeDetails>> {
        let command = query("list its segments");
        forward!(self.groups, command, [fields], |inner| inner.list_segments(&fields).await)
    }

    fn set_allocatable<'a>(&'a self, device: &'a str, allocatable: bool) -> StorageFuture<'a> {
        let command = Command::on_backend("change a physical volume", Effect::Change);
        forward!(self.groups, command, [device], |inner| inner
            .set_allocatable(&device, allocatable)
            .await)
    }

    fn remove_missing<'a>(&'a self, group: &'a str, remove_volumes: bool) -> StorageFuture<'a> {
        let command =
            Command::on_backend("repair a volume group", Effect::Change).without_timeout();
        forward!(self.groups, command, [group], |inner| inner
            .remove_missing(&group, remove_volumes)
            .await)
    }
}

impl Providers for GuardedStorage {
    fn list_providers(&self) -> StorageFuture<'_, Vec<ProviderReport>> {
        let command = query("list its providers");
        forward!(self.providers, command, [], |inner| inner.list_providers().await)
    }
}

impl WriteRecorder for GuardedStorage {
    fn write_image<'a>(
        &'a self,
        disk: &'a Volume,
        image: &'a Path,
    ) -> StorageFuture<'a, ImageFormat> {
        let command = slow_change("write an image to", disk);
        forward!(self.recorder, command, [disk, image], |inner| inner
            .write_image(&disk, &image)
            .await)
    }

    fn wipe<'a>(&'a self, disk: &'a Volume, offset: MiB, size: MiB) -> StorageFuture<'a> {
        let command = slow_change("wipe", disk);
        forward!(self.recorder, command, [disk], |inner| inner.wipe(&disk, offset, size).await)
    }
}
