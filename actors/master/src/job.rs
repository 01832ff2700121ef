//! The job actor (`/job/<id>`), a thin shell around the job state machine.
//!
//! The cluster actor spawns one for each job. It owns the state machine of one *placement*, which
//! is one attempt to run the job. It executes the machine's effects by calling the logical unit,
//! the lock actor, the nodes and the log. If the actor fails, it is restarted: the job is placed
//! again, which invalidates the failed actor's proposals, and resumes from the log. If another node
//! runs the job ([`crate::job::hosting`]), the machine is in a job actor on that node, and the
//! actor on the master acts as its proxy.

mod call_output;
pub(crate) mod expected;
mod expedite;
pub(crate) mod guest_memory;
pub mod hosting;
mod master_handle;
mod nodes;
mod remote;
pub(crate) mod secrets;

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gantry_engine::jobs::{
    CallEnd, JobEffect, JobEvent, JobMachine, RETRY_DELAY_MAX, Readiness, readiness,
};
use gantry_engine::state::{ClusterState, Command, JobFact};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::fault_injection;
use gantry_model::fault_injection::Guard;
use gantry_model::ids::{JobAttempt, JobId, NodeUuid};
use gantry_model::jobs::steps::{StepAction, StepId, StepResult};
use gantry_model::messages::{CallNode, InstallTerm, JobControlChanged};
use gantry_model::opcodes::{JobStatus, OpCode};
use gantry_model::rpc::calls::{NodeCall, node_path};
use gantry_model::rpc::facts::{FactQuery, Facts};
use gantry_runtime::{Actor, Context, Handler, LocalRef, Protocol, Reply};
use gantry_wire::TraceId;
use tracing::field::{DisplayValue, display};

use self::master_handle::MasterHandle;
use self::nodes::extend_facts;
pub(crate) use self::nodes::gather_facts;
use self::nodes::{call_node, gather_follow_up_facts, is_abandoned, select_callee};
use crate::cluster::ClusterActor;
use crate::context::MasterContext;
use crate::job::expected::{check_expected, check_membership};
use crate::job::hosting::{
    AcquireHosted, CommitHosted, HostContext, HostedJobUpdate, JobUpdate, Placement,
};
use crate::locks::LockActor;
use crate::requests::await_role_change;

/// Timeout for acquiring locks. A job that has waited a week has been forgotten by its owner, and
/// ending it frees the queue.
const LOCK_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);

/// Timeout for a simple request to a node. It is longer than a daemon restart (about a second), but
/// short enough for an operator to wait.
const NODE_REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the check of a start may keep other jobs from its node. A lower value repeats the check
/// whenever another node is down; a higher one delays other starts for longer if storage hangs.
const SLOW_CHECK_DELAY: Duration = Duration::from_secs(3);

/// Delay before a job is placed again.
const PLACEMENT_DELAY: Duration = Duration::from_millis(100);

pub(crate) struct JobActor {
    context: MasterContext,
    master: MasterHandle,
    id: JobId,
    /// The trace id of the submitting command, if it is still known.
    trace: Option<TraceId>,
    attempt: JobAttempt,
    machine: Option<JobMachine>,
    /// Whether an actor for this job has already run in this master term.
    placed_before: Arc<AtomicBool>,
    /// The node that runs the job or is about to, unless that is the master.
    host: Option<NodeUuid>,
    /// Whether a placement by this actor has been committed; see [`JobMachine::into_confirmed`].
    is_confirmed: bool,
    /// Whether the job has reported that it waits for replies from nodes.
    has_reported_node_wait: Cell<bool>,
}

impl JobActor {
    /// Creates the actor on the master. If `host` is set, that node runs the job.
    pub(crate) fn new(
        context: MasterContext,
        cluster: LocalRef<ClusterActor>,
        locks: LocalRef<LockActor>,
        id: JobId,
        trace: Option<TraceId>,
        placed_before: Arc<AtomicBool>,
        host: Option<NodeUuid>,
    ) -> Self {
        let master = MasterHandle::Local { cluster, locks };
        Self {
            host,
            ..Self::with_master(context, master, (id, JobAttempt(0)), trace, placed_before)
        }
    }

    /// Creates the actor that runs a job on this node for a remote master.
    pub(crate) fn new_hosted(
        context: MasterContext,
        hosted: HostContext,
        placement: Placement,
        trace: Option<TraceId>,
        placed_before: Arc<AtomicBool>,
    ) -> Self {
        Self::with_master(context, MasterHandle::Remote(hosted), placement, trace, placed_before)
    }

    fn with_master(
        context: MasterContext,
        master: MasterHandle,
        (id, attempt): Placement,
        trace: Option<TraceId>,
        placed_before: Arc<AtomicBool>,
    ) -> Self {
        Self {
            context,
            master,
            id,
            trace,
            attempt,
            machine: None,
            placed_before,
            host: None,
            is_confirmed: false,
            has_reported_node_wait: Cell::new(false),
        }
    }

    fn placement(&self) -> Placement {
        (self.id, self.attempt)
    }

    /// The trace id as a log field, which links every log line of a job to its command.
    fn trace_field(&self) -> Option<DisplayValue<TraceId>> {
        self.trace.map(display)
    }

    /// Restores the state machine from the log and starts it.
    fn start(&mut self, ctx: &mut Context<Self>) {
        let state = self.context.state();
        let Some(record) = state.jobs.get(&self.id).filter(|job| !job.status().is_final()) else {
            // The job ended without this actor: it was canceled before it started.
            self.notify_master(JobUpdate::ReleaseLocks);
            self.finish(ctx);
            return;
        };
        let held = state.locks.get(&self.id).map(|held| held.as_ref().clone()).unwrap_or_default();
        let restored = match &self.master {
            MasterHandle::Local { cluster, locks } => {
                let id = self.id;
                let attempt = record.attempt;
                let held = held.clone();
                self.attempt = attempt;
                let cluster = cluster.clone();
                locks.act(move |locks, _| {
                    locks.cluster = Some(cluster);
                    locks.restore_job(id, attempt, held);
                })
            }
            MasterHandle::Remote(_) if record.attempt == self.attempt => Ok(()),
            MasterHandle::Remote(_) => {
                return self.return_to_master(self.stale_attempt_fault(self.attempt), ctx);
            }
        };
        if let Err(error) = restored {
            let trace = self.trace_field();
            tracing::error!(job = %self.id, trace, %error, "the lock actor does not answer");
            self.place_again(ctx);
            return;
        }
        if let Some(host) = self.host {
            self.delegate_to_host(host, state.revision, ctx);
            return;
        }
        let machine = JobMachine::new(record, held);
        self.machine = Some(if self.is_confirmed { machine.into_confirmed() } else { machine });
        self.feed(JobEvent::Start, ctx);
    }

    /// Commits a new placement, then restarts the job. A job whose end was committed after all
    /// needs no placement, which the log might not accept now; its locks are released at once.
    fn place_again(&mut self, ctx: &mut Context<Self>) {
        self.machine = None;
        self.host = None;
        let state = self.context.state();
        if state.jobs.get(&self.id).is_none_or(|job| job.status().is_final()) {
            self.start(ctx);
            return;
        }
        let context = self.context.clone();
        let command = Command::RestartJob { term: context.term, job: self.id };
        ctx.spawn_then(
            async move {
                tokio::time::sleep(PLACEMENT_DELAY).await;
                context.commit(command).await
            },
            |actor, placed, ctx| match placed {
                Ok(_) => {
                    actor.is_confirmed = true;
                    actor.start(ctx);
                }
                Err(fault) => actor.retry_placement_later(&fault, ctx),
            },
        );
    }

    /// Handles a rejected proposal. If the master term is over, the daemon stops this actor;
    /// otherwise the log may accept a new placement later.
    fn retry_placement_later(&mut self, fault: &Fault, ctx: &mut Context<Self>) {
        let trace = self.trace_field();
        let fault = fault.one_line();
        tracing::warn!(job = %self.id, trace, fault, "the log rejected the job");
        ctx.after(RETRY_DELAY_MAX.into(), |actor, ctx| actor.place_again(ctx)).detach();
    }

    fn finish(&mut self, ctx: &mut Context<Self>) {
        let id = self.id;
        let state = self.context.state();
        let status = state.jobs.get(&id).map(|job| job.status().as_str());
        tracing::info!(job = %id, trace = self.trace_field(), status, "job ended");
        if let Some(job) = state.jobs.get(&id) {
            // A job outlives actors and masters, so its span is synthesized when it ends.
            let _exported = tracing::debug_span!(
                target: "gantry_trace",
                "job",
                trace = self.trace_field(),
                job = id.0,
                name = job.summary(),
                status,
                began_us = job.received.0
            );
        }
        if let MasterHandle::Local { cluster, .. } = &self.master
            && let Err(error) = cluster.act(move |cluster, ctx| cluster.on_job_ended(id, ctx))
        {
            tracing::debug!(
                job = %id,
                trace = self.trace_field(),
                %error,
                "the cluster actor is gone"
            );
        }
        self.report_end_to_host(Ok(()));
        ctx.stop();
    }

    /// Passes an event to the state machine and executes the resulting effects.
    pub(crate) fn feed(&mut self, event: JobEvent, ctx: &mut Context<Self>) {
        let now = self.context.now();
        let Some(machine) = &mut self.machine else { return };
        let before = machine.live_status();
        let effects = machine.step(event, now);
        let status = machine.live_status();
        if status != before {
            self.notify_master(JobUpdate::Status(status));
        }
        for effect in effects {
            self.execute(effect, ctx);
        }
    }

    fn execute(&mut self, effect: JobEffect, ctx: &mut Context<Self>) {
        match effect {
            JobEffect::DeclareLocks { stage, .. } => self.declare_locks(stage, ctx),
            JobEffect::DeclareFacts { .. } => {
                let queries = self.call_logical_unit(|op, state, _| gantry_ops::facts(op, state));
                self.feed(JobEvent::FactsDeclared(queries), ctx);
            }
            JobEffect::Check { facts, .. } => self.check(&facts, ctx),
            JobEffect::Decide { .. } => {
                let next = self.call_logical_unit(|op, _, machine| match machine.plan() {
                    Some(plan) => gantry_ops::next(op, plan, machine.steps()),
                    None => Err(Fault::new(FaultCode::InternalError, "there is no plan")),
                });
                self.feed(JobEvent::Next(next), ctx);
            }
            JobEffect::Replay { .. } => {
                let replayed = self.call_logical_unit(|op, _, machine| match machine.plan() {
                    Some(plan) => gantry_ops::replay(op, plan, machine.steps()),
                    None => Err(Fault::new(FaultCode::InternalError, "there is no plan")),
                });
                self.feed(JobEvent::Replayed(replayed), ctx);
            }
            JobEffect::Acquire { changes, priority } => self.acquire(changes, priority, ctx),
            JobEffect::Reprioritize(priority) => self.notify_master(JobUpdate::Priority(priority)),
            JobEffect::Gather(queries) => self.gather(queries, ctx),
            JobEffect::Commit(facts) => self.commit(facts, ctx),
            JobEffect::Call { step, node, call } => self.call(step, node, *call, ctx),
            JobEffect::AbortGuestShutdown { step, node, instance } => {
                self.abandon_guest_wait(step, node, instance, ctx);
            }
            JobEffect::InstallTerm { node, step } => self.install_term(node, step, ctx),
            JobEffect::Wait(wait) => {
                let wait = tokio::time::sleep(wait.into());
                self.spawn_and_feed(ctx, wait, |_, ()| JobEvent::Elapsed);
            }
            JobEffect::AwaitRaftMember { node, in_service } => {
                let context = self.context.clone();
                let changed = async move { await_role_change(&context, node, in_service).await };
                self.await_reconciler(changed, ctx);
            }
            JobEffect::Await(what) => {
                let context = self.context.clone();
                let changed = async move { crate::reconcilers::wait_for(&context, what).await };
                self.await_reconciler(changed, ctx);
            }
            JobEffect::SetWaitReason(reason) => self.notify_master(JobUpdate::WaitReason(reason)),
            JobEffect::ReleaseEarly(changes) => self.notify_master(JobUpdate::RelaxLocks(changes)),
            JobEffect::Release => self.notify_master(JobUpdate::ReleaseLocks),
            JobEffect::Ended => self.finish(ctx),
            JobEffect::Abandon(fault) => self.abandon(&fault, ctx),
        }
    }

    fn declare_locks(&mut self, stage: u32, ctx: &mut Context<Self>) {
        let declared = self.call_logical_unit(|op, state, _| {
            check_dependencies(state, self.id)?;
            gantry_ops::locks(op, stage, state)
        });
        self.feed(JobEvent::LocksDeclared(declared), ctx);
    }

    fn check(&mut self, facts: &Facts, ctx: &mut Context<Self>) {
        let checked = self.call_logical_unit(|op, state, machine| {
            if let Some(request) = machine.op() {
                check_expected(&request.common, state)?;
                check_membership(request, state)?;
            }
            gantry_ops::check(op, state, facts)
        });
        self.feed(JobEvent::Checked(checked), ctx);
    }

    /// Waits for a reconciler and reports the result to the state machine like the end of a call.
    fn await_reconciler(
        &self,
        done: impl Future<Output = Result<(), Fault>> + 'static,
        ctx: &mut Context<Self>,
    ) {
        self.spawn_and_feed(ctx, done, |_, done| {
            JobEvent::CallEnded(match done {
                Ok(()) => CallEnd::Done(Default::default()),
                Err(fault) => CallEnd::Failed(fault),
            })
        });
    }

    /// Sends an update to the master's other actors. Losing it is harmless: the next placement or
    /// the end of the job releases the locks, and the other updates are only informational.
    fn notify_master(&self, update: JobUpdate) {
        let kind = update.kind();
        if let Err(error) = self.master.notify(&self.context, self.placement(), update) {
            let trace = self.trace_field();
            tracing::warn!(
                job = %self.id,
                trace,
                kind,
                %error,
                "an update of the job was not delivered"
            );
        }
    }

    /// Runs `work` and feeds its result to the state machine. The result is dropped if the job has
    /// been placed again meanwhile, because it means nothing to the new machine.
    fn spawn_and_feed<T: 'static>(
        &self,
        ctx: &mut Context<Self>,
        work: impl Future<Output = T> + 'static,
        event: impl FnOnce(&Self, T) -> JobEvent + 'static,
    ) {
        let attempt = self.attempt;
        ctx.spawn_then(work, move |actor, output, ctx| {
            if actor.attempt == attempt {
                let event = event(actor, output);
                actor.feed(event, ctx);
            }
        });
    }

    /// Ends this placement because another has taken over or the outcome of a proposal is unknown.
    /// The log is authoritative: if this master must still run the job, it is placed again.
    fn abandon(&mut self, fault: &Fault, ctx: &mut Context<Self>) {
        let trace = self.trace_field();
        tracing::warn!(job = %self.id, trace, fault = fault.one_line(), "placement abandoned");
        match self.master {
            MasterHandle::Local { .. } if fault.code == FaultCode::StaleToken => {
                self.place_again(ctx);
            }
            // This is a bug, so do not retry as fast as the log can reject it.
            MasterHandle::Local { .. } => self.retry_placement_later(fault, ctx),
            MasterHandle::Remote(_) => self.return_to_master(fault.clone(), ctx),
        }
    }

    fn call_logical_unit<T>(
        &self,
        ask: impl FnOnce(&OpCode, &ClusterState, &JobMachine) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let state = self.context.state();
        match self.machine.as_ref().and_then(|machine| Some((machine, machine.op()?))) {
            Some((machine, op)) => ask(&op.op, &state, machine),
            None => Err(Fault::new(FaultCode::InternalError, "the job has no opcode left")),
        }
    }

    fn acquire(
        &mut self,
        changes: Vec<(gantry_model::jobs::locks::LockName, gantry_model::jobs::locks::LockChange)>,
        priority: i8,
        ctx: &mut Context<Self>,
    ) {
        let granted = self.master.acquire(&self.context, self.placement(), priority, changes);
        let expediting = self.expedite_running_stops();
        let acquiring = async move {
            tokio::select! {
                biased;
                granted = granted => granted,
                never = expediting => match never {},
            }
        };
        let attempt = self.attempt;
        ctx.spawn_then(acquiring, move |actor, answer, ctx| {
            if actor.attempt != attempt {
                return;
            }
            match answer {
                Ok(granted) => actor.feed(JobEvent::Locks(granted), ctx),
                // The lock actor has failed and lost the request, or the job itself has
                // withdrawn it.
                Err(fault) => {
                    if actor.machine.as_ref().is_some_and(JobMachine::waits_for_locks) {
                        actor.abandon(&fault, ctx);
                    }
                }
            }
        });
    }

    fn commit(&mut self, facts: Vec<JobFact>, ctx: &mut Context<Self>) {
        if !fault_injection::is_enabled(Guard::LockRelease) {
            self.notify_master(JobUpdate::ReleaseLocks);
        }
        let commit = self.master.commit(&self.context, self.placement(), facts);
        self.spawn_and_feed(ctx, commit, |_, committed| JobEvent::Committed(committed));
        if self.machine.as_ref().is_some_and(JobMachine::is_ending) {
            self.notify_master(JobUpdate::Ending);
        }
    }

    fn gather(&mut self, queries: Vec<(NodeUuid, FactQuery)>, ctx: &mut Context<Self>) {
        let Some(request) = self.machine.as_ref().and_then(JobMachine::op) else { return };
        let context = self.context.clone();
        let op = request.op.clone();
        let is_dry_run = request.common.dry_run;
        let notice = self.schedule_wait_notice(&queries, ctx);
        let can_release = self.machine.as_ref().is_some_and(JobMachine::can_release_node);
        let release = can_release.then(|| {
            ctx.after(SLOW_CHECK_DELAY, |actor, ctx| actor.feed(JobEvent::GatheringIsSlow, ctx))
        });
        let gather = async move {
            let _until_answered = (notice, release);
            if !is_dry_run
                && let Err(facts) = nodes::rotate_key_for_authority(&context, &queries).await
            {
                return facts;
            }
            let state_before = context.state();
            let mut facts = gather_facts(context.clone(), queries).await;
            let state = context.state();
            if state.cluster != state_before.cluster || state.groups != state_before.groups {
                // Queries contain cluster and group defaults, which no lock protects.
                let mut changed_queries = gantry_ops::facts(&op, &state).unwrap_or_default();
                changed_queries.retain(|(node, query)| facts.get(*node, query).is_none());
                facts = extend_facts(context.clone(), changed_queries, facts).await;
            }
            gather_follow_up_facts(context, &op, &state, facts).await
        };
        self.spawn_and_feed(ctx, gather, |actor, facts| {
            if actor.has_reported_node_wait.replace(false) {
                actor.notify_master(JobUpdate::WaitReason(None));
            }
            JobEvent::Gathered(facts)
        });
    }

    fn call(&mut self, step: StepId, node: NodeUuid, call: NodeCall, ctx: &mut Context<Self>) {
        let context = self.context.clone();
        let state = context.state();
        let node = select_callee(&context, node, &call);
        let output_instance = call.output_instance();
        let message = CallNode {
            step,
            term: context.term,
            attempt: self.attempt,
            oldest_unfinished_job: state.oldest_unfinished_job(),
            revision: state.revision,
            transfer_bandwidth: state.transfer_bandwidth(node),
            call,
        };
        let call = call_node(context, node, message, self.trace);
        let call = match output_instance {
            Some(instance) => self.run_and_log_output(node, instance, step.op_idx, call),
            None => Box::pin(call),
        };
        self.spawn_and_feed(ctx, call, |_, end| JobEvent::CallEnded(end));
    }

    fn install_term(&mut self, node: NodeUuid, step: StepId, ctx: &mut Context<Self>) {
        let record =
            self.machine.as_ref().and_then(|machine| machine.steps().get(step.seq as usize));
        let node = match record.map(|record| &record.step.action) {
            Some(StepAction::Call { call, .. }) => select_callee(&self.context, node, call),
            _ => node,
        };
        let message = InstallTerm { term: self.context.term, steps: vec![step] };
        let request = self
            .context
            .system
            .remote::<InstallTerm>(node.into(), node_path(node))
            .ask(message, NODE_REPLY_TIMEOUT);
        self.spawn_and_feed(ctx, request, move |actor, answer| {
            let installed = match answer {
                Ok(Ok(installed)) => Ok(installed
                    .results
                    .into_iter()
                    .find(|(id, _)| *id == step)
                    .and_then(|(_, result): (StepId, Option<StepResult>)| result)),
                Ok(Err(fault)) => Err(fault),
                Err(error) if is_abandoned(&actor.context, node) => {
                    Ok(Some(StepResult::Failed(Fault::from_ask(&error))))
                }
                Err(error) => Err(Fault::from_ask(&error)),
            };
            JobEvent::TermInstalled(installed)
        });
    }
}

impl Actor for JobActor {
    const KIND: &'static str = "job";

    fn protocol() -> Protocol<Self> {
        Protocol::new()
            .on::<JobControlChanged>()
            .on::<CommitHosted>()
            .on::<AcquireHosted>()
            .on::<HostedJobUpdate>()
    }

    fn started(&mut self, ctx: &mut Context<Self>) {
        let is_restart = self.placed_before.swap(true, Ordering::AcqRel);
        match self.master.clone() {
            MasterHandle::Local { .. } if is_restart => self.place_again(ctx),
            MasterHandle::Local { .. } => self.start(ctx),
            MasterHandle::Remote(_) if is_restart => {
                let text = "the actor of the job has failed";
                self.return_to_master(Fault::new(FaultCode::InternalError, text), ctx);
            }
            MasterHandle::Remote(HostContext { revision, .. }) => {
                let context = self.context.clone();
                let caught_up = async move { master_handle::catch_up(&context, revision).await };
                ctx.spawn_then(caught_up, |actor, caught_up, ctx| match caught_up {
                    Ok(()) => actor.start(ctx),
                    Err(fault) => actor.return_to_master(fault, ctx),
                });
            }
        }
    }
}

/// Applies a cancellation or priority change that is in the log. This is idempotent.
impl Handler<JobControlChanged> for JobActor {
    fn handle(&mut self, _: JobControlChanged, reply: Reply<()>, ctx: &mut Context<Self>) {
        if let Some(host) = self.host {
            self.notify_host_of_change(host);
            return reply.send(());
        }
        let state = self.context.state();
        if let Some(record) = state.jobs.get(&self.id) {
            if record.cancel {
                self.feed(if record.kill { JobEvent::Kill } else { JobEvent::Cancel }, ctx);
            }
            if let Some(op) = record.ops.iter().find(|op| op.status == JobStatus::Queued) {
                self.feed(JobEvent::Priority(op.priority()), ctx);
            }
        }
        reply.send(());
    }
}

/// Fails a job before it does anything if its dependencies did not end as required.
fn check_dependencies(state: &ClusterState, id: JobId) -> Result<(), Fault> {
    match state.jobs.get(&id).map(|record| readiness(state, record)) {
        Some(Readiness::Fails(fault)) => Err(fault),
        _ => Ok(()),
    }
}
