//! Records the replica states that nodes report in the log.
//!
//! This takes no lock and is not a job, because a guest's writes may be suspended until the reply.

use gantry_engine::state::{ClusterState, Command};
use gantry_model::config::replicas::{Rejection, ReplicaStatus, ReplicaUpdate};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::{ReplicaReportAck, ReplicaVerdict, ReportReplicas};
use gantry_model::units::Timestamp;
use gantry_runtime::{Context, Handler, Reply};

use super::ClusterActor;
use super::reports::check_not_forwarded;

impl Handler<ReportReplicas> for ClusterActor {
    fn handle(
        &mut self,
        report: ReportReplicas,
        reply: Reply<Result<ReplicaReportAck, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        if let Err(fault) = check_not_forwarded(ctx) {
            return reply.send(Err(fault));
        }
        if !self.is_sent_by(report.node, ctx) {
            let text = "a node of the cluster may only report its own replicas";
            return reply.send(Err(Fault::new(FaultCode::Forbidden, text)));
        }
        let context = self.context.clone();
        let recording = async move {
            let state = context.verified_state()?;
            let mut deltas = Vec::new();
            let mut verdicts = Vec::new();
            for status in &report.replicas {
                let (verdict, delta) = evaluate_replica(&state, &report, status, context.now());
                verdicts.push(verdict);
                deltas.extend(delta);
            }
            // Applying the entry checks everything again.
            if !deltas.is_empty() {
                context.commit(Command::Config { term: context.term, deltas }).await?;
            }
            let state = context.state();
            Ok(ReplicaReportAck {
                revision: state.revision,
                wants_fencing: state.wants_replica_fencing(),
                verdicts,
            })
        };
        ctx.spawn_then(recording, |_, answer, _| reply.send(answer));
    }
}

/// Returns the verdict on one replica, and the delta that must be committed before the reply.
fn evaluate_replica(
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
            // Commit even if nothing changes: the entry invalidates older in-flight reports.
            let is_permission = status.is_request && !status.is_in_sync();
            let update = ReplicaUpdate::Observe { node, status: *status, seen_after };
            let delta = ConfigDelta::Replicas { disk: status.disk, update };
            (ReplicaVerdict::Recorded, (is_permission || set != *known).then_some(delta))
        }
    }
}
