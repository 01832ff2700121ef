//! The actor at `/node/<uuid>/backups/<uuid>`, which runs one task on a repository.

use std::sync::Arc;
use std::time::Duration;

use gantry_backup::BackupOperation;
use gantry_host::stall::{ProgressFlag, WorkLock};
use gantry_host::{OutstandingWork, WorkGuard};
use gantry_hv::ShutdownDeadline;
use gantry_model::rpc::calls::NodeBackup;
use gantry_runtime::{Actor, Context, Protocol, TimerHandle};
use tokio::sync::oneshot;
use tracing::{Instrument as _, Span};
use uuid::Uuid;

use super::{Backups, execute_backup_call};
use crate::calls::queue::Answer;

/// How long a task waits for its next call. With less, a backup would start over after an outage of
/// the master; with more, a lost job keeps its memory and its disks for longer.
const SUSPENDED_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// How long a rollback waits for the threads of its task, which normally end within seconds. They
/// may hang in the repository, and the guest must be released even then.
const ROLLBACK_WAIT_MAX: Duration = Duration::from_secs(30);

/// A call, with all that ties it to the actor that has received it from the job.
pub(super) struct BackupRequest {
    pub(super) call: NodeBackup,
    /// Shows whether the job has been canceled.
    pub(super) deadline: ShutdownDeadline,
    /// The lock of the task.
    pub(super) lock: WorkLock,
    pub(super) progress: ProgressFlag,
    /// Counts the threads for the caller, which must not fail a restore that may still write.
    pub(super) outstanding: OutstandingWork,
    /// Counts there until this actor can start no further thread for the call.
    pub(super) guard: WorkGuard,
    pub(super) span: Span,
    pub(super) reply: oneshot::Sender<Answer>,
}

/// Owns the operation of a task, with its open disks and its repository.
pub(super) struct BackupActor {
    handles: Arc<Backups>,
    suspended: Option<SuspendedTask>,
}

/// A task between two calls.
struct SuspendedTask {
    id: Uuid,
    operation: Box<dyn BackupOperation>,
    /// The timer also keeps the actor from being passivated.
    _expiry: TimerHandle,
}

impl BackupActor {
    pub(super) fn new(handles: Arc<Backups>) -> Self {
        Self { handles, suspended: None }
    }

    pub(super) fn forget(&mut self) {
        self.suspended = None;
    }

    /// Runs a call for as long as its caller waits. A new task replaces the one that a lost job has
    /// left behind.
    pub(super) fn execute(&mut self, request: BackupRequest, ctx: &mut Context<Self>) {
        let BackupRequest { call, deadline, lock, progress, outstanding, guard, span, mut reply } =
            request;
        let id = call.task_id;
        let suspended = self.suspended.take().filter(|task| task.id == id);
        let mut operation = suspended.map(|task| task.operation);
        let handles = Arc::clone(&self.handles);
        let run = async move {
            let _guard = guard;
            let lock = choose_lock(&call, lock).await;
            // Boxed, because each enclosing future would hold another copy of this large one.
            let work = Box::pin(execute_backup_call(&handles, &call, &mut operation, deadline));
            let answer = outstanding.track(lock.run(progress, work)).await;
            (answer, operation)
        };
        let run_while_wanted = async move {
            let ended = tokio::select! {
                biased;
                () = reply.closed() => None,
                ended = run => Some(ended),
            };
            (ended, reply)
        };
        ctx.spawn_then(run_while_wanted.instrument(span), move |actor, (ended, reply), ctx| {
            let Some((answer, operation)) = ended else { return };
            if let Some(operation) = operation {
                let expiry = ctx.after(SUSPENDED_MAX, |actor, _| actor.forget());
                actor.suspended = Some(SuspendedTask { id, operation, _expiry: expiry });
            }
            let _unwanted = reply.send(answer);
        });
    }
}

/// Returns the lock of the task, or a free one for a rollback that cannot wait any longer.
async fn choose_lock(call: &NodeBackup, lock: WorkLock) -> WorkLock {
    let is_rollback = call.report_after.is_none();
    if is_rollback && tokio::time::timeout(ROLLBACK_WAIT_MAX, lock.wait()).await.is_err() {
        tracing::warn!("rolling back a backup task whose thread still hangs");
        return WorkLock::default();
    }
    lock
}

impl Actor for BackupActor {
    const KIND: &'static str = "backup";

    fn protocol() -> Protocol<Self> {
        Protocol::new()
    }
}
