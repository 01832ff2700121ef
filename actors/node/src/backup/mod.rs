//! Backups, restores, verifications and prunes. The handler of [`NodeBackup`] runs in a backup
//! actor, which keeps an unfinished task between calls.

pub(crate) mod actor;
pub(crate) mod changes;
pub(crate) mod checkpoints;
pub(crate) mod live_restore;
pub(crate) mod sources;
mod task;

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_backup::{
    BackupError, BackupOperation, CopyOperation, LockOperation, OpenRepository, Progress,
    PruneOperation, RestoreOperation, VerifyOperation,
};
use gantry_hv::{DeadlineState, ShutdownDeadline};
use gantry_model::config::backups::{NODE_KEY, Repository};
use gantry_model::errors::Fault;
use gantry_model::ids::InstanceUuid;
use gantry_model::rpc::calls::{
    BackupAction, BackupSource, CallOutcome, CallWithAnswer, LiveStage, NodeBackup, Recovery,
    node_path,
};
use gantry_model::rpc::facts::Fact;
use gantry_runtime::{SpawnError, System};
use gantry_wire::ErrorChain;
use tokio::time::Instant;

use self::actor::BackupsActor;
use self::sources::{check_scratch, release, uses_scratch};
use super::disk::{ensure_not_in_use, recover_by_repeating};
use crate::calls::CallHandler;
use crate::calls::deadline::call_deadline;
use crate::disk::dump_stream::DUMP_TIMEOUT;
use crate::disk::io::{Canceled, Failure, open_disk_writable, transfer_fault};
use crate::env::NodeEnv;
use crate::services::handle::ActorHandle;
use crate::services::supervisor::Supervisor;

const OTHER_KEY_WARNING: &str = "The two repositories have different keys. A backup is signed with \
    its original's key, so a restore from the copy does not trust its parameters";

/// The handles of the calls that use a repository.
pub(crate) struct Backups {
    env: Arc<NodeEnv>,
    /// Its children run the operations on repositories.
    actor: ActorHandle<BackupsActor>,
    /// Its children export the backups that guests run from.
    nbd_exports: ActorHandle<Supervisor>,
}

impl Backups {
    pub(crate) fn new(env: Arc<NodeEnv>) -> Self {
        Self { env, actor: ActorHandle::default(), nbd_exports: ActorHandle::default() }
    }

    pub(crate) fn start(self: &Arc<Self>, system: &System) -> Result<(), SpawnError> {
        let node = node_path(self.env.node);
        let actor = BackupsActor::new(Arc::clone(self));
        self.actor.spawn(system, &node, "backups", move || actor.clone())?;
        self.nbd_exports.spawn(system, &node, "nbd-exports", || Supervisor)
    }

    /// Closes the disks that a lost job has left open.
    pub(crate) fn forget(&self, instance: InstanceUuid) {
        self.actor.tell(move |actor, _| actor.forget(instance.0));
    }
}

pub(super) async fn run_repository_io<T: Send + 'static>(
    env: &NodeEnv,
    work: impl FnOnce() -> Result<T, BackupError> + Send + 'static,
) -> Result<T, Failure> {
    Ok(env.content.run_blocking("use a repository", move || Ok(work())).await??)
}

/// Opens a repository and runs `query` on it. An error becomes [`Fact::No`].
pub(crate) async fn query_repository(
    env: &NodeEnv,
    repository: &Repository,
    query: impl FnOnce(OpenRepository) -> Result<Fact, BackupError> + Send + 'static,
) -> Fact {
    let repository = repository.clone();
    let answer = run_repository_io(env, move || query(OpenRepository::open(&repository)?)).await;
    answer.unwrap_or_else(|error| Fact::No { reason: ErrorChain(&*error).to_string() })
}

/// Starts the task. Returns `None` if nothing remains to be done.
async fn begin(
    env: &NodeEnv,
    call: &NodeBackup,
    outcome: &mut CallOutcome,
) -> Result<Option<Box<dyn BackupOperation>>, Failure> {
    let repository = call.repository.clone();
    let keep = call.repository.keep;
    let open = async || {
        let repository = call.repository.clone();
        run_repository_io(env, move || OpenRepository::open(&repository)).await
    };
    Ok(Some(match call.action.clone() {
        BackupAction::Prepare => {
            let is_new =
                run_repository_io(env, move || OpenRepository::create(&repository)).await?;
            let note =
                if is_new { "Created a new repository" } else { "The key opens the repository" };
            outcome.notes.push(note.to_owned());
            return Ok(None);
        }
        BackupAction::ChangeKey(new_key) => {
            run_repository_io(env, move || OpenRepository::change_key(&repository, &new_key))
                .await?;
            return Ok(None);
        }
        BackupAction::Create(new) => {
            return sources::begin(env, open().await?, &new, &mut outcome.warnings).await;
        }
        BackupAction::Restore { instance, id, from, disk, is_blank } => {
            let repository = open().await?;
            let target = open_disk_writable(env, &disk).await?;
            let start =
                move || RestoreOperation::new(repository, &instance, id, &from, target, is_blank);
            Box::new(run_repository_io(env, start).await?)
        }
        BackupAction::Live(live) => {
            let LiveStage::Fill { index, is_blank } = live.stage else { return Ok(None) };
            let (from, disk) = live.disks.get(index).cloned().ok_or("there is no such disk")?;
            let repository = open().await?;
            let target = open_disk_writable(env, &disk).await?;
            let start = move || {
                RestoreOperation::new(repository, &live.name, live.id, &from, target, is_blank)
            };
            Box::new(run_repository_io(env, start).await?)
        }
        BackupAction::Verify { instance, id, disks } => {
            let repository = open().await?;
            Box::new(
                run_repository_io(env, move || {
                    VerifyOperation::new(repository, instance.as_ref(), id, disks)
                })
                .await?,
            )
        }
        BackupAction::Protect { id, is_protected } => {
            let repository = open().await?;
            run_repository_io(env, move || repository.set_protection(id, is_protected)).await?;
            return Ok(None);
        }
        BackupAction::Copy { from } => {
            if from.key.reveal(NODE_KEY) != repository.key.reveal(NODE_KEY) {
                outcome.warnings.push(OTHER_KEY_WARNING.to_owned());
            }
            let target = open().await?;
            let start = move || {
                CopyOperation::new(OpenRepository::open(&from)?, target, keep, repository.time_zone)
            };
            Box::new(run_repository_io(env, start).await?)
        }
        BackupAction::Lock { is_forced } => {
            let repository = open().await?;
            let start = move || LockOperation::new(repository, is_forced);
            let Some(extension) = run_repository_io(env, start).await? else { return Ok(None) };
            Box::new(extension)
        }
        BackupAction::Prune(selection) => {
            let repository = open().await?;
            let time_zone = call.repository.time_zone.clone();
            let start = move || PruneOperation::new(repository, &selection, keep, &time_zone);
            Box::new(run_repository_io(env, start).await?)
        }
    }))
}

/// Runs the task for about `time_slice`. Returns the progress if it is unfinished, in which case it
/// stays in `operation`.
async fn advance(
    backups: &Backups,
    call: &NodeBackup,
    operation: &mut Option<Box<dyn BackupOperation>>,
    mut deadline: ShutdownDeadline,
    time_slice: Duration,
    outcome: &mut CallOutcome,
) -> Result<Option<gantry_model::rpc::progress::Progress>, Failure> {
    let env = &backups.env;
    let started_at = Instant::now();
    if let BackupAction::Live(live) = &call.action {
        if live.stage == LiveStage::End {
            live_restore::end_export(backups, live.instance);
            return Ok(None);
        }
        live_restore::export_backup(backups, &call.repository, live).await?;
        match live.stage {
            LiveStage::AddOverlays => {
                return live_restore::add_overlays(env, live).await.map(|()| None);
            }
            LiveStage::Merge => return live_restore::merge(env, live, deadline, time_slice).await,
            LiveStage::Fill { .. } | LiveStage::End => {}
        }
    }
    if operation.is_none() {
        let Some(work) = begin(env, call, outcome).await? else { return Ok(None) };
        *operation = Some(work);
    }
    loop {
        if deadline.state() == DeadlineState::Canceled {
            return Err(Canceled.into());
        }
        if uses_scratch(&call.action) {
            check_scratch(env).await?;
        }
        let mut work = operation.take().ok_or(Canceled)?;
        let step_started_at = Instant::now();
        let (progress, mut work) = run_repository_io(env, move || Ok((work.step(), work))).await?;
        work.adapt_step_size(step_started_at.elapsed());
        outcome.warnings.extend(work.take_warnings());
        *operation = Some(work);
        gantry_host::stall::report_progress();
        match progress? {
            Progress::Done(summary) => {
                outcome.notes.push(summary);
                return Ok(None);
            }
            Progress::Running(part) if started_at.elapsed() >= time_slice => return Ok(Some(part)),
            Progress::Running(_) => {}
        }
    }
}

/// Releases the task's resources, whether it has succeeded or not. Returns warnings.
async fn release_task(
    env: &NodeEnv,
    call: &NodeBackup,
    operation: Option<Box<dyn BackupOperation>>,
    is_done: bool,
) -> Vec<String> {
    let abandon = move || match operation {
        Some(mut work) => work.abandon(),
        None => Ok(()),
    };
    let abandoned = run_repository_io(env, abandon).await;
    let mut warnings = release(env, &call.action, is_done).await;
    warnings.extend(abandoned.err().map(|error| ErrorChain(&*error).to_string()));
    warnings
}

fn describe_attempt(call: &NodeBackup) -> String {
    format!("use repository {}", call.repository.name)
}

/// Continues `operation`, or starts the task if there is none. Leaves an unfinished task there.
pub(crate) async fn execute_backup_call(
    backups: &Backups,
    call: &NodeBackup,
    operation: &mut Option<Box<dyn BackupOperation>>,
    deadline: ShutdownDeadline,
) -> Result<CallOutcome, Fault> {
    let env = &backups.env;
    let attempted = describe_attempt(call);
    let mut outcome = CallOutcome::default();
    if let Some(time_slice) = call.report_after {
        // Check on every call, because a guest can be started without the master.
        let exclusive_disks = match &call.action {
            BackupAction::Create(new) if new.reads == BackupSource::Disks => {
                new.disks.iter().map(|(_, disk)| disk).collect()
            }
            BackupAction::Restore { disk, .. } => vec![&**disk],
            _ => Vec::new(),
        };
        for disk in exclusive_disks {
            ensure_not_in_use(env, disk, &attempted).await?;
        }
        match advance(backups, call, operation, deadline, time_slice.into(), &mut outcome).await {
            Ok(Some(progress)) => {
                let unfinished = NodeBackup::outcome(progress.done).with_progress(progress);
                return Ok(CallOutcome { warnings: outcome.warnings, ..unfinished });
            }
            Ok(None) => {}
            Err(error) => {
                // The rollback repeats the cleanup and reports its warnings.
                let is_done = false;
                let _warnings = release_task(env, call, operation.take(), is_done).await;
                return Err(transfer_fault(&error, &attempted));
            }
        }
    }
    let is_done = call.report_after.is_some();
    outcome.warnings.extend(release_task(env, call, operation.take(), is_done).await);
    Ok(outcome)
}

/// Passes the call to its backup actor.
async fn delegate(backups: &Backups, call: &NodeBackup) -> Result<CallOutcome, Fault> {
    let deadline = call_deadline(DUMP_TIMEOUT);
    let error = match backups.actor.execute(call, &deadline).await {
        Ok(answer) => return answer,
        Err(error) => error,
    };
    if call.report_after.is_some() {
        // The actor may have failed while the guest was paused. The rollback repeats the cleanup.
        let cleanup = NodeBackup { report_after: None, ..call.clone() };
        let _repeated = backups.actor.execute(&cleanup, &deadline).await;
    }
    Err(error.to_fault(&describe_attempt(call)))
}

impl CallHandler for NodeBackup {
    type Env = Backups;

    fn execute<'a>(&'a self, backups: &'a Backups) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        delegate(backups, self).boxed()
    }

    fn recover<'a>(&'a self, _backups: &'a Backups) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}
