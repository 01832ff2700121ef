//! The instance actor, at `/instance/<uuid>`.

pub(crate) mod display;
pub(crate) mod guest_requests;
pub(crate) mod login;
mod registry;
mod stopping;

use std::sync::Arc;
use std::time::Duration;

use gantry_host::OutstandingWork;
use gantry_hv::DeadlineHandle;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::messages::{
    CallNode, ConnectDisplay, ConnectGuest, ConsoleChunk, ExpediteStop, JOB_WAIT_MAX, OpenDisplay,
    QueryGuestAddresses, QueryLogin, ReadConsole, WriteConsole,
};
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::{CallTarget, NodeCall};
use gantry_model::rpc::report::GuestReport;
use gantry_runtime::{Actor, Context, Handler, Protocol, Reply};
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) use self::registry::InstanceActors;
use self::stopping::LocalStop;
use super::console::{Console, INPUT_BYTES_MAX};
use super::local_override::{LocalOverride, run_local_override};
use crate::calls::CallRunner;
use crate::calls::deadline::with_deadline_handle;
use crate::calls::flow::endangers_data;
use crate::calls::queue::{Answer, CallActor, CallQueue, enqueue_call, pause_calls, resume_calls};
use crate::env::NodeEnv;
use crate::faults::guest_fault;
use crate::reports::wait::PendingReport;

/// Maximum number of clients that wait for console output of one guest. A lower limit would reject
/// part of a large audience; a higher one would let one client monopolize the actor.
const READERS_MAX: usize = 64;

/// How long before the caller's deadline a reply is sent. It must exceed the round trip of a slow
/// network, or readers get a timeout instead of an empty chunk. A larger margin would leave short
/// requests no time to wait for output.
const REPLY_MARGIN: Duration = Duration::from_millis(500);

/// Timeout for querying a guest's state. A hypervisor normally answers in milliseconds; one that
/// hangs is queried again on the next event.
const POLL_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the calls for one guest, one at a time, and serves its console and display to clients.
///
/// The actor is passivated when the guest is not running and no messages arrive. If it crashes, the
/// guest keeps running, the running call remains an open intent, and the console buffer is reset.
/// The new actor starts no call while a thread or command of the old one may still change a disk.
pub(crate) struct InstanceActor {
    pub(super) env: Arc<NodeEnv>,
    registry: Arc<InstanceActors>,
    pub(super) instance: InstanceUuid,
    pub(super) queue: CallQueue,
    /// The work of calls that change disks, including those of the actors that failed before this
    /// one. Other work is not counted, so that a hanging read never keeps a guest from stopping.
    disk_changes: OutstandingWork,
    pub(super) local_stops: Vec<LocalStop>,
    /// Shortens or cancels the running stop, or another long call that can be canceled.
    deadline_handle: Option<Arc<DeadlineHandle>>,
    console: Console,
    guest: Option<FollowedGuest>,
    n_readers: usize,
    /// Whether a request to the guest agent is in flight.
    pub(super) is_agent_busy: bool,
    /// The number of polls that were started. Only the result of the latest one is used.
    n_polls: u64,
}

/// The guest whose console is being read. The pending pump future keeps the actor alive.
struct FollowedGuest {
    epoch: RunEpoch,
    hypervisor: HypervisorKind,
    /// Tells the console pump that the guest is gone.
    gone: watch::Sender<bool>,
}

impl InstanceActor {
    fn factory(
        registry: Arc<InstanceActors>,
        instance: InstanceUuid,
    ) -> impl Fn() -> Self + Send + 'static {
        let disk_changes = OutstandingWork::default();
        move || Self {
            env: Arc::clone(&registry.host.env),
            registry: Arc::clone(&registry),
            instance,
            queue: CallQueue::new(1),
            disk_changes: disk_changes.clone(),
            local_stops: Vec::new(),
            deadline_handle: None,
            console: Console::new(),
            guest: None,
            n_readers: 0,
            is_agent_busy: false,
            n_polls: 0,
        }
    }

    /// Queries the guest's state, and starts or stops following the guest accordingly. This is
    /// level-triggered: call it whenever something may have changed.
    pub(crate) fn poll_guest(&mut self, ctx: &mut Context<Self>) {
        self.n_polls += 1;
        let poll_number = self.n_polls;
        let env = Arc::clone(&self.env);
        let instance = self.instance;
        let query = async move {
            let query = tokio::time::timeout(POLL_TIMEOUT, env.find_guest(instance));
            query.await.unwrap_or_else(|_| {
                let text = format!("no answer within {POLL_TIMEOUT:?}");
                Err(Fault::new(FaultCode::DeadlineExceeded, text))
            })
        };
        ctx.spawn_then(query, move |actor, guest, ctx| {
            if actor.n_polls != poll_number {
                return;
            }
            match guest {
                Ok(guest) => actor.follow(guest.as_ref(), ctx),
                Err(fault) => {
                    let reason = fault.one_line();
                    tracing::warn!(
                        instance = %actor.instance,
                        reason,
                        "could not query the state of a guest"
                    );
                }
            }
        });
    }

    /// Runs a local override. Calls from jobs wait meanwhile. If a call is already running, the
    /// override is rejected, unless both stop the guest.
    pub(crate) fn start_local_override(
        &mut self,
        action: LocalOverride,
        forced: bool,
        reply: Reply<Result<Vec<String>, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        if !pause_calls(self) {
            return self.queue_local_override(action, forced, reply);
        }
        if matches!(action, LocalOverride::Stop { .. }) {
            self.deadline_handle = Some(Arc::default());
        }
        let deadline_handle = self.deadline_handle.clone();
        let host = Arc::clone(&self.registry.host);
        let instance = self.instance;
        let run = async move {
            let _running = host.env.track_call();
            let overriding = run_local_override(&host, instance, action, forced);
            with_deadline_handle(deadline_handle, overriding).await
        };
        ctx.spawn_then(run, move |actor, result, ctx| {
            actor.console.open();
            actor.poll_guest(ctx);
            for handle in actor.env.hypervisor_actors.candidates(instance) {
                // Any record of an earlier shutdown of the guest is obsolete now.
                handle.forget_user_shutdown(instance);
                handle.poll_guest(instance);
            }
            (actor.registry.on_override)();
            reply.send(result);
            actor.deadline_handle = None;
            resume_calls(actor, ctx);
        });
    }

    /// Switches the console to this guest, or closes it if there is none.
    fn follow(&mut self, current: Option<&GuestReport>, ctx: &mut Context<Self>) {
        let is_current = |guest: &FollowedGuest| {
            current.is_some_and(|report| {
                report.epoch == guest.epoch && report.hypervisor == guest.hypervisor
            })
        };
        if self.guest.as_ref().is_some_and(is_current) {
            return;
        }
        if let Some(previous) = self.guest.take() {
            previous.gone.send_replace(true);
        }
        let Some(report) = current else { return self.console.close() };
        let hypervisor = match self.env.hypervisors.get(report.hypervisor) {
            Ok(hypervisor) => hypervisor,
            Err(error) => {
                let reason = guest_fault(&error, "follow a guest").one_line();
                let instance = self.instance;
                return tracing::warn!(%instance, reason, "could not monitor a guest");
            }
        };
        self.console.open();
        let (gone, is_gone) = watch::channel(false);
        let pump = self.console.clone().pump(hypervisor, self.instance, is_gone);
        ctx.spawn_then(pump, |_, (), _| {});
        self.guest =
            Some(FollowedGuest { epoch: report.epoch, hypervisor: report.hypervisor, gone });
    }
}

impl Actor for InstanceActor {
    const KIND: &'static str = "instance";

    fn protocol() -> Protocol<Self> {
        Protocol::new()
            .on::<CallNode>()
            .on::<ExpediteStop>()
            .on::<ReadConsole>()
            .on::<WriteConsole>()
            .on::<OpenDisplay>()
            .on::<ConnectDisplay>()
            .on::<ConnectGuest>()
            .on::<QueryLogin>()
            .on::<QueryGuestAddresses>()
    }

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.poll_guest(ctx);
        if !self.disk_changes.is_idle() && pause_calls(self) {
            let disk_changes = self.disk_changes.clone();
            let ended = async move { disk_changes.wait_until_idle().await };
            ctx.spawn_then(ended, |actor, (), ctx| resume_calls(actor, ctx));
        }
    }

    fn stopping(&mut self, _: &mut Context<Self>) {
        self.registry.forget(self.instance);
    }
}

impl CallActor for InstanceActor {
    fn queue(&mut self) -> &mut CallQueue {
        &mut self.queue
    }

    fn runner(&self) -> &Arc<CallRunner> {
        &self.registry.runner
    }

    fn target(&self) -> CallTarget {
        CallTarget::Instance(self.instance)
    }

    fn outstanding_work(&self, call: &NodeCall) -> OutstandingWork {
        if endangers_data(call) { self.disk_changes.clone() } else { OutstandingWork::default() }
    }

    fn on_call_started(&mut self, message: &CallNode) {
        // These calls can be canceled or expedited.
        if matches!(
            message.call,
            NodeCall::InstanceStop(_)
                | NodeCall::InstanceCopyDisks(_)
                | NodeCall::InstanceReplica(_)
                | NodeCall::InstanceSnapshot(_)
                | NodeCall::InstanceSavedMemory(_)
                | NodeCall::InstanceRunOsScript(_)
                | NodeCall::InstanceRunHelper(_)
                | NodeCall::InstanceAwaitBoot(_)
                | NodeCall::InstanceDump(_)
                | NodeCall::DiskWriteImage(_)
                | NodeCall::NodeImage(_)
                | NodeCall::NodeBackup(_)
        ) {
            self.deadline_handle = Some(Arc::default());
        }
    }

    fn deadline_handle(&self) -> Option<Arc<DeadlineHandle>> {
        self.deadline_handle.clone()
    }

    /// A call may change the guest without causing an event, for example by starting it paused. So
    /// both this actor and the hypervisor actor poll the guest again.
    fn on_call_ended(
        &mut self,
        message: &CallNode,
        _: Option<&Answer>,
        ctx: &mut Context<Self>,
    ) -> Option<PendingReport> {
        self.deadline_handle = None;
        self.poll_guest(ctx);
        let kind = match &message.call {
            NodeCall::InstanceStart(start) => {
                // A client that reads the console right after the start must not find it closed.
                // The poll closes it again if there is no guest.
                self.console.open();
                start.spec.hvparams.kind()
            }
            NodeCall::InstanceStop(stop) => stop.hypervisor,
            NodeCall::InstanceReboot(reboot) => reboot.hypervisor,
            NodeCall::InstanceAccept(accept) => accept.spec.hvparams.kind(),
            NodeCall::InstanceChangeOwner(change) => change.spec.hvparams.kind(),
            NodeCall::InstanceDiscard(discard) => discard.hypervisor,
            NodeCall::InstanceMigrate(migrate) => migrate.hypervisor,
            NodeCall::InstanceResizeDisk(resize) => resize.hypervisor,
            NodeCall::InstanceHotplug(hotplug) => hotplug.hypervisor,
            NodeCall::InstanceResume(resume) => resume.hypervisor,
            NodeCall::InstanceSavedMemory(call) => call.hypervisor,
            NodeCall::InstanceLoad(load) => load.spec.hvparams.kind(),
            NodeCall::InstanceCopyDisks(copy) => copy.hypervisor,
            NodeCall::InstanceRunHelper(helper) => helper.spec.hvparams.kind(),
            _ => return None,
        };
        // A hypervisor that is not set up on this node has no guests.
        let handle = self.env.hypervisor_actors.get(kind).ok()?;
        if matches!(message.call, NodeCall::InstanceStop(_)) {
            handle.forget_user_shutdown(self.instance);
        }
        let report = handle.poll_guest(self.instance);
        // The guest may be paused until the next call, and no job ends with one of these. An
        // accepted guest must be known before its call ends, because the next job counts its
        // memory.
        let is_urgent =
            matches!(message.call, NodeCall::InstanceMigrate(_) | NodeCall::InstanceCopyDisks(_));
        (!is_urgent).then_some(report)
    }

    fn on_idle(&mut self, ctx: &mut Context<Self>) {
        self.run_next_local_stop(ctx);
    }
}

impl Handler<CallNode> for InstanceActor {
    fn handle(&mut self, message: CallNode, reply: Reply<Answer>, ctx: &mut Context<Self>) {
        self.expedite_running_stop(&message);
        enqueue_call(self, message, reply, ctx);
    }
}

impl Handler<ReadConsole> for InstanceActor {
    fn handle(
        &mut self,
        message: ReadConsole,
        reply: Reply<Result<ConsoleChunk, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        if self.n_readers >= READERS_MAX {
            let text = format!("{READERS_MAX} other clients are already reading this console");
            return reply.send(Err(Fault::new(FaultCode::TempInsufficientResources, text)));
        }
        self.n_readers += 1;
        let wait = Duration::from(message.wait).min(JOB_WAIT_MAX);
        let deadline = (Instant::now() + wait).min(reply_deadline(ctx));
        let console = self.console.clone();
        let env = Arc::clone(&self.env);
        let instance = self.instance;
        let read = async move {
            let chunk = console.read(message.offset, deadline).await;
            if !chunk.closed || !chunk.bytes.is_empty() {
                return chunk;
            }
            console.restore(&env.hypervisor_actors, instance).await;
            console.read(message.offset, deadline).await
        };
        ctx.spawn_then(read, move |actor, chunk, _| {
            actor.n_readers -= 1;
            reply.send(Ok(chunk));
        });
    }
}

impl Handler<WriteConsole> for InstanceActor {
    fn handle(
        &mut self,
        message: WriteConsole,
        reply: Reply<Result<(), Fault>>,
        ctx: &mut Context<Self>,
    ) {
        if message.bytes.len() > INPUT_BYTES_MAX {
            let text = format!(
                "{} bytes of console input are too many: {INPUT_BYTES_MAX} are allowed at once",
                message.bytes.len()
            );
            return reply.send(Err(Fault::new(FaultCode::WrongInput, text)));
        }
        let console = self.console.clone();
        let deadline = reply_deadline(ctx);
        let instance = self.instance;
        let write = async move { console.write(message.bytes, deadline).await };
        ctx.spawn_then(write, move |_, written, _| {
            let attempted = || format!("write to the console of instance {instance}");
            reply.send(written.map_err(|fault: Fault| fault.context(attempted())));
        });
    }
}

/// The latest time at which a reply can be sent and still arrive before the caller's deadline.
fn reply_deadline(ctx: &Context<InstanceActor>) -> Instant {
    let deadline = ctx.delivery().deadline;
    deadline.checked_sub(REPLY_MARGIN).unwrap_or(deadline)
}
