//! Writes what nodes see of their replicas into the log.
//!
//! This takes no lock and is no job: a guest's writes may be suspended until the answer.

use gantry_engine::state::{ClusterState, Command};
use gantry_model::config::replicas::{Rejection, ReplicaStatus, ReplicaUpdate};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::{ReplicaVerdict, ReplicasReported, ReportReplicas};
use gantry_model::units::Timestamp;
use gantry_runtime::{Context, Handler, Reply};

use super::ClusterActor;
use super::reports::check_direct;

impl Handler<ReportReplicas> for ClusterActor {
    fn handle(
        &mut self,
        report: ReportReplicas,
        reply: Reply<Result<ReplicasReported, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        if let Err(fault) = check_direct(ctx) {
            return reply.send(Err(fault));
        }
        if !self.is_sent_by(report.node, ctx) {
            let text = "a node of the cluster may only report its own replicas";
            return reply.send(Err(Fault::new(FaultCode::Forbidden, text)));
        }
        let context = self.context.clone();
        let recording = async move {
            let state = context.believed_state()?;
            let mut deltas = Vec::new();
            let mut verdicts = Vec::new();
            for status in &report.replicas {
                let (verdict, delta) = judge(&state, &report, status, context.now());
                verdicts.push(verdict);
                deltas.extend(delta);
            }
            // Applying the entry checks everything again.
            if !deltas.is_empty() {
                context.commit(Command::Config { reign: context.reign, deltas }).await?;
            }
            let state = context.state();
            Ok(ReplicasReported {
                revision: state.revision,
                wants_fencing: state.wants_replica_fencing(),
                verdicts,
            })
        };
        ctx.spawn_then(recording, |_, answer, _| reply.send(answer));
    }
}

/// The verdict on one replica, and what must be in the log before the node hears it.
fn judge(
    state: &ClusterState,
    report: &ReportReplicas,
    status: &ReplicaStatus,
    now: Timestamp,
) -> (ReplicaVerdict, Option<ConfigDelta>) {
    let ReportReplicas { node, seen_after, .. } = *report;
    let Some(known) = state.replicas.get(&status.disk) else {
        return (ReplicaVerdict::Unknown, None);
    };
    let has_failed_over = state
        .instances
        .get(&known.instance)
        .is_some_and(|instance| instance.unstopped.contains(&node));
    let mut set = known.clone();
    match set.observe(node, status, seen_after, now) {
        Err(Rejection::Obsolete) => (ReplicaVerdict::Obsolete, None),
        Err(Rejection::NotWriter) if has_failed_over => {
            (ReplicaVerdict::Superseded(set.instance), None)
        }
        Err(rejection) => (ReplicaVerdict::Refused(state.replica_fault(&set, rejection)), None),
        Ok(()) => {
            // Even if it changes nothing: its entry invalidates older reports that are in flight.
            let is_permission = status.is_request && !status.is_in_sync();
            let update = ReplicaUpdate::Observe { node, status: *status, seen_after };
            let delta = ConfigDelta::Replicas { disk: status.disk, update };
            (ReplicaVerdict::Recorded, (is_permission || set != *known).then_some(delta))
        }
    }
}
