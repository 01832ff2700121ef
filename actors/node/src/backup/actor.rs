//! The actor at `/node/<uuid>/backups`, which has a child for each backup, restore, verification
//! and prune.
//!
//! The instance actor or the node actor still orders and journals the calls, and passes each one to
//! the child. If the child fails, the call is passed to it again, and the task starts over as after
//! a restart of the daemon.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gantry_host::stall::{ProgressFlag, WorkLock};
use gantry_host::{OutstandingWork, WorkGuard};
use gantry_hv::ShutdownDeadline;
use gantry_model::rpc::calls::NodeBackup;
use gantry_runtime::{Actor, Context, LocalRef, Protocol, SpawnError, SpawnOptions};
use gantry_wire::ErrorChain;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use uuid::Uuid;

use super::Backups;
use super::task::{BackupActor, BackupRequest};
use crate::calls::queue::Answer;
use crate::services::handle::{ActorError, ActorHandle, child_options, child_path};
use crate::services::work_locks::WorkLocks;

/// How many times one call is passed to a child that fails. With fewer, a job would fail although
/// it could continue; with more, a bug would pause the guest more often.
const ATTEMPTS_MAX: u32 = 3;

/// How long a child without a task stays. A shorter time would recreate it between the steps of a
/// job; a longer one leaves finished backups in the list of actors.
const PASSIVATE_AFTER: Duration = Duration::from_secs(10);

/// Its factory keeps a clone with the same tables, because the children and their threads continue
/// when this actor is restarted.
#[derive(Clone)]
pub(crate) struct BackupsActor {
    handles: Arc<Backups>,
    /// By instance, or by the ID of a task that has no instance.
    children: Arc<Mutex<BTreeMap<Uuid, LocalRef<BackupActor>>>>,
    /// By the ID of the task, so that a hung repository does not block the instance's other tasks.
    locks: WorkLocks<Uuid>,
}

/// Where a call runs.
struct Assignment {
    child: LocalRef<BackupActor>,
    lock: WorkLock,
}

impl BackupsActor {
    pub(super) fn new(handles: Arc<Backups>) -> Self {
        Self { handles, children: Arc::default(), locks: WorkLocks::new() }
    }

    /// Finds or spawns the child for `key`.
    fn assign(
        &self,
        key: Uuid,
        task_id: Uuid,
        ctx: &Context<Self>,
    ) -> Result<Assignment, SpawnError> {
        let lock = self.locks.get(task_id);
        let mut children = self.children.lock();
        children.retain(|_, child| ctx.system().is_live(child.path()));
        // The empty turn keeps an idle child from being passivated before the call reaches it.
        if let Some(child) = children.get(&key)
            && child.act(|_, _| {}).is_ok()
        {
            return Ok(Assignment { child: child.clone(), lock });
        }
        let handles = Arc::clone(&self.handles);
        let make = move || BackupActor::new(Arc::clone(&handles));
        let path = child_path(ctx.path(), &key.to_string());
        let options =
            SpawnOptions { passivate_after: Some(PASSIVATE_AFTER), ..child_options(ctx.path()) };
        let child = ctx.system().spawn(path, options, make)?;
        children.insert(key, child.clone());
        Ok(Assignment { child, lock })
    }

    pub(super) fn forget(&self, key: Uuid) {
        if let Some(child) = self.children.lock().get(&key) {
            // A child that has stopped has no task.
            let _stopped = child.act(|child, _| child.forget());
        }
    }
}

impl Actor for BackupsActor {
    const KIND: &'static str = "backups";

    fn protocol() -> Protocol<Self> {
        Protocol::new()
    }
}

impl ActorHandle<BackupsActor> {
    /// Runs a call in the actor of its task. Dropping the future ends that work too. There is no
    /// timeout, because the work reports its progress to the watchdog of the caller.
    pub(crate) async fn execute(
        &self,
        call: &NodeBackup,
        deadline: &ShutdownDeadline,
    ) -> Result<Answer, ActorError> {
        for _ in 1..ATTEMPTS_MAX {
            match self.execute_once(call, deadline).await {
                Ok(answer) => return Ok(answer),
                Err(error) => {
                    tracing::warn!(error = %ErrorChain(&error), "a backup task starts over");
                }
            }
        }
        self.execute_once(call, deadline).await
    }

    async fn execute_once(
        &self,
        call: &NodeBackup,
        deadline: &ShutdownDeadline,
    ) -> Result<Answer, ActorError> {
        let task_id = call.task_id;
        let key = call.instance().map_or(task_id, |instance| instance.0);
        let assigned = self.ask(move |backups, ctx| backups.assign(key, task_id, ctx)).await?;
        let Assignment { child, lock } = assigned?;
        let (reply, answer) = oneshot::channel();
        let request = BackupRequest {
            call: call.clone(),
            deadline: deadline.clone(),
            lock,
            progress: ProgressFlag::current(),
            outstanding: OutstandingWork::current(),
            guard: WorkGuard::for_current_task(),
            span: tracing::Span::current(),
            reply,
        };
        child.act(move |child, ctx| child.execute(request, ctx))?;
        answer.await.map_err(|_| ActorError::Failed { kind: BackupActor::KIND })
    }
}
