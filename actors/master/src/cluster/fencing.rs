//! Handles the requests of nodes for leases and confirmations, and announcements of an absence.

use gantry_engine::state::ClusterState;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::fencing::{Absence, AbsenceKind, FencingChange};
use gantry_model::lease::LeaseVerdict;
use gantry_model::messages::{AbsenceAck, AnnounceAbsence, ConfirmStep, RenewLease};
use gantry_runtime::{Context, Handler, Reply};
use gantry_wire::RequestId;

use super::ClusterActor;
use super::reports::check_not_forwarded;
use crate::context::MasterContext;
use crate::leases::{self, find_node};

type AbsenceReply = Reply<Result<AbsenceAck, Fault>>;

impl Handler<RenewLease> for ClusterActor {
    fn handle(
        &mut self,
        request: RenewLease,
        reply: Reply<Result<LeaseVerdict, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        if let Err(fault) = check_not_forwarded(ctx) {
            return reply.send(Err(fault));
        }
        let mut senders = std::iter::once(request.node).chain(self.context.voters());
        if !self.is_member(request.node) || !senders.any(|node| self.is_sent_by(node, ctx)) {
            let text = "only a voter may renew the lease of another node";
            return reply.send(Err(Fault::new(FaultCode::Forbidden, text)));
        }
        let renewing = leases::renew(self.context.clone(), request);
        ctx.spawn_then(renewing, |_, verdict, _| reply.send(verdict));
    }
}

impl Handler<ConfirmStep> for ClusterActor {
    fn handle(
        &mut self,
        ConfirmStep { step }: ConfirmStep,
        reply: Reply<Result<bool, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let context = self.context.clone();
        let confirming = async move { Ok(context.confirmed_state().await?.awaits_step(step)) };
        ctx.spawn_then(confirming, |_, is_awaited, _| reply.send(is_awaited));
    }
}

impl Handler<AnnounceAbsence> for ClusterActor {
    fn handle(&mut self, message: AnnounceAbsence, reply: AbsenceReply, ctx: &mut Context<Self>) {
        if let Err(fault) = check_not_forwarded(ctx) {
            return reply.send(Err(fault));
        }
        if !self.is_sent_by(message.node, ctx) {
            let text = "a node of the cluster may only announce its own absence";
            return reply.send(Err(Fault::new(FaultCode::Forbidden, text)));
        }
        let recording = record_absence(self.context.clone(), message);
        ctx.spawn_then(recording, move |actor, recorded, ctx| match recorded {
            Ok(()) => actor.prepare_absence(message, reply, ctx),
            Err(fault) => reply.send(Err(fault)),
        });
    }
}

async fn record_absence(context: MasterContext, message: AnnounceAbsence) -> Result<(), Fault> {
    let AnnounceAbsence { node, boot, kind } = message;
    let state = context.verified_state()?;
    let node = find_node(&state, node)?;
    if node.fencing.absence.is_some_and(|known| known.boot == boot && known.kind == kind) {
        return Ok(());
    }
    tracing::info!(node = %node.name, ?kind, "a node has announced its absence");
    let absence = Absence { kind, boot, since: context.now() };
    context.change_fencing(node.uuid, FencingChange::Announce(absence)).await
}

impl ClusterActor {
    fn prepare_absence(
        &mut self,
        message: AnnounceAbsence,
        reply: AbsenceReply,
        ctx: &mut Context<Self>,
    ) {
        let state = self.context.state();
        // With this id, repeated announcements and later masters find the same jobs.
        let request = RequestId(message.boot.0);
        let submitted = state.requests.get(&request);
        if submitted.is_some_and(|jobs| jobs.iter().any(|job| state.unfinished.contains(job))) {
            return reply.send(Ok(AbsenceAck::Migrating));
        }
        let jobs = match (message.kind, submitted, state.nodes.get(&message.node)) {
            (AbsenceKind::Shutdown, None, Some(node)) => {
                state.shutdown_migrations(node, self.context.now())
            }
            _ => Vec::new(),
        };
        if !jobs.is_empty() {
            return self.submit(request, jobs, ctx, |_, submitted, _| {
                reply.send(submitted.map(|_| AbsenceAck::Migrating));
            });
        }
        let must_wait = self.awaits_releases(&state);
        reply.send(Ok(if must_wait { AbsenceAck::Disarming } else { AbsenceAck::Ready }));
    }

    /// Whether the majority is about to go while nodes still depend on it for their leases.
    fn awaits_releases(&self, state: &ClusterState) -> bool {
        let mut holders = state.nodes.values().filter(|node| node.fencing.lease.is_some());
        !self.context.can_keep_leases(state)
            && holders.any(|node| node.fencing.absence.is_none() || self.context.reaches(node.uuid))
    }
}
