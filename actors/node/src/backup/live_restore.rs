//! Live restore: restoring a backup while the guest is already running.
//!
//! The daemon exports the backup to the guest over NBD, and the guest writes to overlays. The disks
//! below the overlays are restored in the usual way.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use gantry_backup::{BackupNbdServer, OpenRepository};
use gantry_hv::{DeadlineState, Progress, ShutdownDeadline};
use gantry_model::config::backups::Repository;
use gantry_model::ids::InstanceUuid;
use gantry_model::rpc::calls::LiveRestore;
use gantry_model::rpc::progress::{self, Activity};
use tokio::time::Instant;

use super::Backups;
use super::sources::{check_scratch, scratch_files};
use crate::backup;
use crate::disk::io::{Canceled, Failure, run_disk_io};
use crate::env::NodeEnv;
use crate::hypervisor::copies::as_progress;
use crate::services::task::Task;

/// How often the hypervisor is polled for the progress of a merge.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The NBD servers of one guest, which run on threads of their own. They survive a restart of their
/// actor: a server that has been dropped passes read errors on to the guest instead of retrying.
struct NbdExport {
    _servers: Vec<BackupNbdServer>,
}

impl Task for NbdExport {
    const KIND: &'static str = "nbd-export";

    fn run(self: Arc<Self>) -> LocalBoxFuture<'static, ()> {
        Box::pin(std::future::pending::<()>())
    }
}

/// Ends the export that the instance's guest has run from, if there is one.
pub(crate) fn end_export(backups: &Backups, instance: InstanceUuid) {
    backups.nbd_exports.stop_child(instance.to_string());
}

/// Exports the backup over NBD, unless it is already exported. Fails if the guest is gone.
pub(crate) async fn export_backup(
    backups: &Backups,
    repository: &Repository,
    live: &LiveRestore,
) -> Result<(), Failure> {
    let env = &backups.env;
    let hypervisor = env.hypervisors.get(live.hypervisor)?;
    if hypervisor.query(live.instance).await?.is_none_or(|guest| guest.state.has_ended()) {
        return Err("the guest has ended before its restore, so what it wrote is lost".into());
    }
    if backups.nbd_exports.has_child(live.instance.to_string()).await? {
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
    let export = NbdExport { _servers: exports };
    Ok(backups.nbd_exports.start_child(live.instance.to_string(), export).await?)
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
    mut deadline: ShutdownDeadline,
    time_slice: Duration,
) -> Result<Option<progress::Progress>, Failure> {
    let hypervisor = env.hypervisors.get(live.hypervisor)?;
    let started_at = Instant::now();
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

#[cfg(test)]
mod tests {
    use std::io::{self, Read as _};
    use std::os::unix::net::{UnixListener, UnixStream};
    use std::path::Path;

    use gantry_backup::{
        BackupMetadata, BackupOperation as _, BaseBackup, CreateOperation, DiskSource,
    };
    use gantry_model::config::CaptureMode;
    use gantry_model::config::backups::{BackupId, KEY};
    use gantry_model::ids::DiskUuid;
    use gantry_model::names::InstanceName;
    use gantry_runtime::{Platform, simulate};
    use uuid::Uuid;

    use super::*;
    use crate::services::handle::ActorHandle;
    use crate::services::supervisor::Supervisor;
    use crate::services::testing::kill;
    use crate::services::testing::new_system;
    use crate::services::testing::path;

    /// Creates a repository with one backup in `dir`, and serves its disk at `socket`.
    fn serve_backup(dir: &Path, socket: &Path) -> BackupNbdServer {
        let location = dir.join("repository").display().to_string();
        let secrets = [(KEY.into(), "5e".repeat(32))].into_iter().collect();
        let repository = Repository::new("main".parse().expect("a name"), location, secrets);
        OpenRepository::create(&repository).expect("created");
        let open = || OpenRepository::open(&repository).expect("opens");
        let name = InstanceName::new("web1").expect("a name");
        let id = BackupId(1);
        let disk = DiskUuid(Uuid::nil());
        let base = BaseBackup::find(&open(), &name, id, false).expect("read");
        let metadata = BackupMetadata {
            uuid: InstanceUuid(Uuid::nil()),
            instance: name.clone(),
            id,
            capture: CaptureMode::Stopped,
        };
        let source = Box::new(vec![1_u8; 4096]);
        let disks = vec![DiskSource { uuid: disk, source, changes: None }];
        let mut create =
            CreateOperation::new(open(), base, metadata, Default::default(), disks).expect("begun");
        while matches!(create.step().expect("stored"), gantry_backup::Progress::Running(_)) {}
        let listener = UnixListener::bind(socket).expect("bound");
        BackupNbdServer::start(open(), &name, id, &disk.to_string(), listener).expect("serves")
    }

    fn read_greeting(socket: &Path) -> io::Result<[u8; 8]> {
        let mut greeting = [0; 8];
        UnixStream::connect(socket)?.read_exact(&mut greeting)?;
        Ok(greeting)
    }

    #[test]
    fn an_export_survives_failures_of_its_actors_and_ends_when_it_is_stopped() {
        let dir = tempfile::tempdir().expect("made");
        let socket = dir.path().join("nbd");
        let export = NbdExport { _servers: vec![serve_backup(dir.path(), &socket)] };
        simulate(async {
            let system = new_system(Platform::simulated(1));
            let exports = ActorHandle::<Supervisor>::default();
            exports.spawn(&system, &path("/node"), "exports", || Supervisor).expect("spawned");
            exports.start_child("web1".to_owned(), export).await.expect("started");
            for actor in ["/node/exports/web1", "/node/exports"] {
                kill(&system, actor).await;
                assert_eq!(&read_greeting(&socket).expect("served"), b"NBDMAGIC");
            }
            exports.stop_child("web1".to_owned());
            while exports.has_child("web1".to_owned()).await.expect("answered") {}
            read_greeting(&socket).expect_err("the export has ended");
        });
    }
}
