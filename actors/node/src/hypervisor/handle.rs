//! The handle through which the other actors of a node use a hypervisor and its actor.

use std::sync::Arc;
use std::time::Duration;

use gantry_hv::{HvFacts, Hypervisor, Listing};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::InstanceUuid;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::report::GuestReport;
use gantry_runtime::{Context, LocalRef};
use tokio::sync::{oneshot, watch};

use super::guard::{ANSWER_TIMEOUT, GUEST_TIMEOUT, run_guarded};
use super::polls::list_guarded;
use super::{HypervisorActor, HypervisorView};
use crate::faults::guest_fault;
use crate::reports::wait::PendingReport;

/// A hypervisor, its actor, and a read-only view of the actor's state. It stays valid when the
/// actor is restarted.
#[derive(Clone)]
pub(crate) struct HypervisorHandle {
    /// An actor that also works for other hypervisors must call it through [`Self::guard`].
    pub(crate) hypervisor: Arc<dyn Hypervisor>,
    pub(super) actor: LocalRef<HypervisorActor>,
    pub(super) view: watch::Receiver<HypervisorView>,
}

impl HypervisorHandle {
    pub(crate) fn kind(&self) -> HypervisorKind {
        self.hypervisor.kind()
    }

    /// Why the hypervisor was not healthy when its actor last checked. The fault names it.
    pub(crate) fn fault(&self) -> Option<Fault> {
        self.view.borrow().fault().cloned()
    }

    /// The guests as last seen, which may be out of date.
    pub(crate) fn last_known_guests(&self) -> Vec<GuestReport> {
        self.view.borrow().guests.reports.values().cloned().collect()
    }

    /// The result of the last probe: the version, or why there is none. Waits for the first probe.
    pub(crate) async fn version(&self) -> String {
        self.wait_until(|view| view.version.is_some() || view.fault().is_some()).await;
        let view = self.view.borrow();
        view.version.clone().or_else(|| view.fault().map(Fault::one_line)).unwrap_or_default()
    }

    /// Waits until the guests of the daemon's earlier runs are known, or a listing has failed.
    pub(crate) async fn wait_until_adopted(&self) -> Result<(), Fault> {
        self.wait_until(|view| view.guests.is_adopted || view.list_fault.is_some()).await;
        let view = self.view.borrow();
        match &view.list_fault {
            Some(fault) if !view.guests.is_adopted => Err(fault.clone()),
            _ => Ok(()),
        }
    }

    async fn wait_until(&self, holds: fn(&HypervisorView) -> bool) {
        let mut view = self.view.clone();
        // This fails only if the actor has stopped for good, and the view then has a fault.
        let _has_stopped = view.wait_for(holds).await.is_err();
    }

    /// Runs a request to the hypervisor in the caller's actor. If the hypervisor panics or does not
    /// answer in time, the fault names it, and its actor checks its health.
    pub(crate) async fn guard<T>(
        &self,
        timeout: Duration,
        request: impl Future<Output = T>,
    ) -> Result<T, Fault> {
        let answer = run_guarded(self.kind(), timeout, request).await;
        if answer.is_err() {
            self.tell(HypervisorActor::list_guests);
        }
        answer
    }

    /// Asks the hypervisor for a guest. Only `Ok(None)` means that there is none.
    pub(crate) async fn query(
        &self,
        instance: InstanceUuid,
        attempted: &str,
    ) -> Result<Option<GuestReport>, Fault> {
        let request = async { self.hypervisor.query(instance).await };
        let answer = self.guard(GUEST_TIMEOUT, request).await;
        let found = answer.map_err(|fault| fault.context(attempted))?;
        found.map_err(|error| guest_fault(&error, attempted))
    }

    /// Asks the hypervisor for all its guests.
    pub(crate) async fn list(&self, timeout: Duration) -> Result<Listing, Fault> {
        let listed = list_guarded(Arc::clone(&self.hypervisor), timeout).await;
        if listed.is_err() {
            self.tell(HypervisorActor::list_guests);
        }
        listed
    }

    /// Asks the hypervisor whether it can start guests.
    pub(crate) async fn node_facts(&self, timeout: Duration) -> Result<HvFacts, Fault> {
        self.guard(timeout, async { self.hypervisor.node_facts().await }).await
    }

    /// Announces a guest. This must succeed before the hypervisor is asked to create it, or the
    /// other actors would not look for it here.
    pub(crate) async fn announce_guest(&self, instance: InstanceUuid) -> Result<(), Fault> {
        let is_known = self.view.borrow().guests.has_seen(instance);
        if is_known {
            return Ok(());
        }
        self.ask(move |actor| actor.view.send_modify(|view| view.guests.remember(instance))).await
    }

    /// Makes the actor poll a guest, which a call may have changed without an event.
    pub(crate) fn poll_guest(&self, instance: InstanceUuid) -> PendingReport {
        let (report, waiter) = PendingReport::new();
        self.tell(move |actor, ctx| actor.poll_guest(instance, vec![waiter], ctx));
        report
    }

    /// Drops the record that a guest has shut itself down. Poll the guest afterwards.
    pub(crate) fn forget_user_shutdown(&self, instance: InstanceUuid) {
        self.tell(move |actor, _| actor.forget_user_shutdown(instance));
    }

    /// Runs a connection of a migration in the actor, so that it closes if the actor fails.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tell(move |_, ctx| ctx.spawn_then(task, |_, (), _| {}));
    }

    /// Queues a turn of the actor. It is dropped if the actor has stopped or its mailbox is full.
    pub(super) fn tell<F>(&self, turn: F)
    where
        F: FnOnce(&mut HypervisorActor, &mut Context<HypervisorActor>) + Send + 'static,
    {
        if let Err(error) = self.actor.act(turn) {
            tracing::debug!(kind = %self.kind(), %error, "could not notify a hypervisor actor");
        }
    }

    /// Runs a turn of the actor, and returns its result. The actor never waits for the hypervisor
    /// in a turn, so it answers even if that hangs.
    pub(super) async fn ask<T, F>(&self, turn: F) -> Result<T, Fault>
    where
        T: Send + 'static,
        F: FnOnce(&mut HypervisorActor) -> T + Send + 'static,
    {
        let (reply, answer) = oneshot::channel();
        self.tell(move |actor, _| drop(reply.send(turn(actor))));
        let Ok(Ok(result)) = tokio::time::timeout(ANSWER_TIMEOUT, answer).await else {
            let text = format!("the actor of hypervisor {} does not answer", self.kind());
            return Err(Fault::new(FaultCode::EnvironmentError, text));
        };
        Ok(result)
    }
}
