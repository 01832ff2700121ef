//! The storage actor, at `/node/<uuid>/storage/<template>`.

mod capacity;
pub(crate) mod command;
mod guarded;
mod handle;
mod health;
mod queue;
mod registry;
mod replicas;
mod san_lock;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use gantry_model::config::Volume;
use gantry_model::errors::Fault;
use gantry_runtime::{Actor, Context, Protocol, System, TimerHandle};
use gantry_storage::Storage as _;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use self::capacity::Capacity;
pub(crate) use self::command::{Admission, Attachment, Release};
use self::command::{Command, Progress};
pub(crate) use self::guarded::GuardedStorage;
pub(crate) use self::handle::Trigger;
use self::health::HealthChecks;
pub(crate) use self::health::unresponsive_problem;
use self::queue::{CommandQueue, Event};
pub(crate) use self::registry::StorageActors;
use self::replicas::ReplicaReporter;
use self::san_lock::SanLockClient;
use crate::hypervisor::HypervisorActors;

/// How often waiting commands are reconsidered while nothing else happens, because the command that
/// they wait for may have become stuck. A longer interval delays their refusal.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Is told what the commands of a backend have done to a disk.
pub(crate) trait DiskListener: Send + Sync {
    fn attachment_changed(self: Arc<Self>, system: &System, disk: &Volume, attachment: Attachment);

    /// A command that its caller has abandoned may have left the disk attached.
    fn release(self: Arc<Self>, system: &System, release: Release);
}

/// What a storage actor inherits from the one that failed before it.
#[derive(Default)]
struct InheritedState {
    /// Commands keep running when the actor fails, and the backend's tool cannot list them.
    queue: CommandQueue,
    is_watching_replicas: bool,
}

/// Owns one storage backend of this node: its capacity figures, its health, the reports about its
/// replicas, and the decision when each of its commands may start.
///
/// The commands themselves run concurrently, in the tasks of their callers. After a crash the actor
/// still knows which commands are running, and asks the backend for everything else again.
pub(crate) struct StorageActor {
    listener: Arc<dyn DiskListener>,
    /// The backend, for the actor's own commands.
    storage: GuardedStorage,
    inherited: Arc<Mutex<InheritedState>>,
    recheck_timer: Option<TimerHandle>,
    capacity: Capacity,
    health_checks: HealthChecks,
    /// `None` if the backend's disks have no replicas.
    replicas: Option<Rc<ReplicaReporter>>,
}

impl StorageActor {
    /// Returns the factory of the actor for `storage`.
    fn factory(
        system: System,
        hypervisors: HypervisorActors,
        listener: Arc<dyn DiskListener>,
        storage: GuardedStorage,
    ) -> impl Fn() -> Self + Send + 'static {
        let inherited = Arc::new(Mutex::new(InheritedState::default()));
        move || {
            let replicas = storage.capabilities().mirror.is_some().then(|| {
                Rc::new(ReplicaReporter::new(system.clone(), hypervisors.clone(), storage.clone()))
            });
            Self {
                listener: Arc::clone(&listener),
                storage: storage.clone(),
                inherited: Arc::clone(&inherited),
                recheck_timer: None,
                capacity: Capacity::default(),
                health_checks: HealthChecks::default(),
                replicas,
            }
        }
    }

    /// Answers when `command` may start, or is refused.
    fn admit(
        &mut self,
        command: Command,
        reply: oneshot::Sender<Admission>,
        ctx: &mut Context<Self>,
    ) {
        self.inherited.lock().queue.push(command, reply);
        self.drive_queue(ctx);
    }

    fn drive_queue(&mut self, ctx: &mut Context<Self>) {
        let events = self.inherited.lock().queue.step(Instant::now());
        for event in events {
            match event {
                Event::Started(progress) => follow_command(progress, ctx),
                Event::Attachment(disk, attachment) => {
                    Arc::clone(&self.listener).attachment_changed(ctx.system(), &disk, attachment);
                }
                Event::Release(release) => {
                    Arc::clone(&self.listener).release(ctx.system(), release);
                }
            }
        }
        if self.recheck_timer.is_none() && self.inherited.lock().queue.has_waiting() {
            self.recheck_timer = Some(ctx.after(RECHECK_INTERVAL, |actor, ctx| {
                actor.recheck_timer = None;
                actor.drive_queue(ctx);
            }));
        }
    }

    /// Starts reporting the changes of replicas, unless the actor does so already.
    fn watch_replicas(&mut self, ctx: &mut Context<Self>) {
        let was_watching = std::mem::replace(&mut self.inherited.lock().is_watching_replicas, true);
        if !was_watching {
            self.spawn_replica_watch(ctx);
        }
    }

    fn spawn_replica_watch(&self, ctx: &mut Context<Self>) {
        if let Some(replicas) = self.replicas.clone() {
            ctx.spawn_then(async move { replicas.watch().await }, |_, (), _| {});
        }
    }

    /// Reports the replicas now. Gives up when the caller stops waiting.
    fn report_replicas(
        &self,
        trigger: Trigger,
        mut reply: oneshot::Sender<Result<(), Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let Some(replicas) = self.replicas.clone() else {
            let _unwanted = reply.send(Ok(()));
            return;
        };
        let report = async move {
            let result = tokio::select! {
                biased;
                () = reply.closed() => return,
                result = replicas.report(trigger) => result,
            };
            let _unwanted = reply.send(result);
        };
        ctx.spawn_then(report, |_, (), _| {});
    }
}

/// Drives the queue again when a command has ended.
fn follow_command(mut progress: watch::Receiver<Progress>, ctx: &mut Context<StorageActor>) {
    let ended = async move { while progress.changed().await.is_ok() {} };
    ctx.spawn_then(ended, |actor, (), ctx| actor.drive_queue(ctx));
}

impl Actor for StorageActor {
    const KIND: &'static str = "storage";

    /// Only the actors of this node talk to this one, through [`StorageActors`].
    fn protocol() -> Protocol<Self> {
        Protocol::new()
    }

    fn started(&mut self, ctx: &mut Context<Self>) {
        let running = self.inherited.lock().queue.running_commands();
        for progress in running {
            follow_command(progress, ctx);
        }
        self.drive_queue(ctx);
        if self.inherited.lock().is_watching_replicas {
            self.spawn_replica_watch(ctx);
        }
        let lock = Arc::new(SanLockClient::new(ctx.system().clone()));
        if let Some(serving) = self.storage.serve_shared_metadata(lock) {
            ctx.spawn_then(serving, |_, (), _| {});
        }
    }
}
