//! Outgoing migrations, which the hypervisor actor runs during a call and parks between two calls.
//!
//! A parked migration sends nothing. If it continued, it could finish while there is no master to
//! resume the guest on the target node, and the guest would stay paused.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gantry_hv::{DeadlineHandle, OutgoingMigration, Progress};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::rpc::calls::{InstanceMigrate, MigrationStage};
use gantry_runtime::Context;
use tokio::sync::{oneshot, watch};
use tracing::{Instrument as _, Span};

use super::{HypervisorActor, HypervisorActors, HypervisorHandle};

/// The future that sends a guest to its target node, and returns warnings. Dropping it ends the
/// migration.
pub(crate) type MigrationFuture = BoxFuture<'static, Result<Vec<String>, Fault>>;

/// How far one call has brought a migration.
#[derive(Debug)]
pub(crate) enum SendOutcome {
    /// It is time to report the progress, or to switch to post-copy. The next call continues.
    Unfinished(Progress),
    Ended(Result<Vec<String>, Fault>),
    /// The migration was dropped, because the hypervisor or its actor has failed. As after a
    /// restart of the daemon, only the state of the guest shows how it has ended.
    Interrupted,
}

/// A call's request to begin or continue a migration.
struct SendRequest {
    call: InstanceMigrate,
    start: Box<dyn FnOnce(OutgoingMigration) -> MigrationFuture + Send>,
    /// Closed if the call is abandoned or its actor fails.
    reply: oneshot::Sender<SendOutcome>,
    span: Span,
}

/// The running part of a migration.
struct Transfer {
    /// Distinguishes this migration from a later one of the same guest.
    number: u64,
    future: MigrationFuture,
    progress: watch::Receiver<Progress>,
}

impl Transfer {
    async fn run(&mut self, report_after: Duration) -> SendOutcome {
        let is_behind = |sent: &Progress| sent.should_switch;
        tokio::select! {
            biased;
            // A panic must not end the migrations of the other guests.
            sent = AssertUnwindSafe(&mut self.future).catch_unwind() => {
                return sent.map_or(SendOutcome::Interrupted, SendOutcome::Ended);
            }
            Ok(()) = self.progress.wait_for(is_behind).map(|seen| seen.map(drop)) => {}
            () = tokio::time::sleep(report_after) => {}
        }
        let progress = *self.progress.borrow();
        SendOutcome::Unfinished(progress)
    }
}

/// A migration in progress.
struct ActiveMigration {
    number: u64,
    /// Identifies the calls that continue this migration.
    call: (RunEpoch, MigrationStage),
    deadline_handle: DeadlineHandle,
    /// `None` while a call runs the transfer.
    parked: Option<Transfer>,
}

/// The outgoing migrations, at most one per guest.
#[derive(Default)]
pub(super) struct OutgoingMigrations {
    by_instance: BTreeMap<InstanceUuid, ActiveMigration>,
    n_begun: u64,
}

impl OutgoingMigrations {
    /// Takes the parked transfer that this call continues.
    fn unpark(&mut self, call: &InstanceMigrate) -> Option<Transfer> {
        let migration = self.by_instance.get_mut(&call.instance)?;
        if migration.call == (call.epoch, call.stage) { migration.parked.take() } else { None }
    }

    /// Begins a migration, which replaces any earlier one of the guest.
    fn begin(
        &mut self,
        call: &InstanceMigrate,
        start: impl FnOnce(OutgoingMigration) -> MigrationFuture,
    ) -> Transfer {
        self.n_begun += 1;
        let number = self.n_begun;
        let deadline_handle = DeadlineHandle::default();
        let (publisher, progress) = watch::channel(Progress::default());
        let request = OutgoingMigration {
            instance: call.instance,
            epoch: call.epoch,
            live: call.live,
            with_disks: call.with_disks,
            limits: call.limits,
            timeout: deadline_handle.deadline(),
            progress: publisher,
        };
        let key = (call.epoch, call.stage);
        let migration = ActiveMigration { number, call: key, deadline_handle, parked: None };
        self.by_instance.insert(call.instance, migration);
        Transfer { number, future: start(request), progress }
    }

    /// Parks a transfer that is unfinished, and drops any other. Returns the answer for its call.
    fn settle(
        &mut self,
        instance: InstanceUuid,
        transfer: Transfer,
        outcome: SendOutcome,
    ) -> SendOutcome {
        let is_unfinished = matches!(outcome, SendOutcome::Unfinished(_));
        let current = self.by_instance.get_mut(&instance);
        match current.filter(|migration| migration.number == transfer.number) {
            Some(migration) if is_unfinished => migration.parked = Some(transfer),
            Some(_) => self.end(instance),
            None if is_unfinished => {
                let text = "another call has ended the migration";
                return SendOutcome::Ended(Err(Fault::new(FaultCode::Canceled, text)));
            }
            None => {}
        }
        outcome
    }

    /// Cancels a migration, so that the guest stays here. Returns false if there is none.
    fn cancel(&self, instance: InstanceUuid) -> bool {
        let Some(migration) = self.by_instance.get(&instance) else { return false };
        migration.deadline_handle.cancel();
        true
    }

    fn end(&mut self, instance: InstanceUuid) {
        self.by_instance.remove(&instance);
    }
}

impl HypervisorActor {
    fn send_guest(&mut self, request: SendRequest, ctx: &mut Context<Self>) {
        let SendRequest { call, start, mut reply, span } = request;
        let instance = call.instance;
        let report_after = Duration::from(call.report_after);
        let mut transfer = match self.outgoing.unpark(&call) {
            Some(transfer) => transfer,
            None => self.outgoing.begin(&call, start),
        };
        let sending = async move {
            let outcome = tokio::select! {
                biased;
                // Check this first: the job may already be rolling back.
                () = reply.closed() => SendOutcome::Interrupted,
                outcome = transfer.run(report_after) => outcome,
            };
            (transfer, outcome, reply)
        };
        ctx.spawn_then(sending.instrument(span), move |actor, (transfer, outcome, reply), _| {
            let _abandoned = reply.send(actor.outgoing.settle(instance, transfer, outcome));
        });
    }
}

impl HypervisorHandle {
    /// Continues the parked migration, or begins one with `start`. Dropping the future ends the
    /// migration.
    pub(crate) async fn send_guest(
        &self,
        call: &InstanceMigrate,
        start: impl FnOnce(OutgoingMigration) -> MigrationFuture + Send + 'static,
    ) -> SendOutcome {
        let (reply, answer) = oneshot::channel();
        let span = Span::current();
        let request = SendRequest { call: call.clone(), start: Box::new(start), reply, span };
        self.tell(move |actor, ctx| actor.send_guest(request, ctx));
        // The actor answers after `report_after` at the latest, or drops the reply if it fails.
        answer.await.unwrap_or(SendOutcome::Interrupted)
    }

    /// Drops the parked migration of a guest, and returns when it is gone.
    pub(crate) async fn end_outgoing(&self, instance: InstanceUuid) -> Result<(), Fault> {
        self.ask(move |actor| actor.outgoing.end(instance)).await
    }
}

impl HypervisorActors {
    /// Cancels the outgoing migration of a guest. Returns false if none was canceled.
    pub(crate) async fn cancel_outgoing(&self, instance: InstanceUuid) -> bool {
        for handle in self.candidates(instance) {
            let canceled = handle.ask(move |actor| actor.outgoing.cancel(instance)).await;
            if matches!(canceled, Ok(true)) {
                return true;
            }
        }
        false
    }

    /// Drops the parked migration of a guest, and stops expecting it. Open connections stay.
    pub(crate) fn end_migrations(&self, instance: InstanceUuid) {
        for handle in self.candidates(instance) {
            handle.tell(move |actor, _| {
                actor.outgoing.end(instance);
                actor.view.send_modify(|view| {
                    view.incoming.forget(instance);
                    view.switchovers.forget(instance);
                });
            });
        }
    }
}
