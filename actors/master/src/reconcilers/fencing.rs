//! Detects dead nodes and fails over their instances, if `auto_failover` is enabled.
//!
//! This is a thin shell around [`Fencing`], with one task per master term. It pings every node,
//! then submits the resulting jobs or logs errors. It only remembers how often nodes were silent.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use gantry_engine::automation::{FENCING_POLL_INTERVAL, Fencing, FencingEffect};
use gantry_model::fencing::FencingChange;
use gantry_model::ids::NodeUuid;
use gantry_model::messages::{Ping, PingOthers, SubmitJobs, cluster_path};
use gantry_model::names::{NodeName, join_names};
use gantry_model::opcodes::NewJob;
use gantry_model::rpc::calls::node_path;
use gantry_runtime::LocalRef;
use gantry_wire::{BootId, RequestId};

use super::Reconciler;
use crate::cluster::ClusterActor;
use crate::context::{COMMIT_TIMEOUT, MasterContext};
use crate::leases;

pub(super) struct FencingReconciler {
    context: MasterContext,
    cluster: LocalRef<ClusterActor>,
    fencing: Fencing,
    /// The effects of the previous round, which are not repeated.
    previous_effects: Vec<FencingEffect>,
}

impl Reconciler for FencingReconciler {
    async fn run_once(&mut self) {
        let interval = tokio::time::sleep(FENCING_POLL_INTERVAL.into());
        self.poll().await;
        interval.await;
    }
}

impl FencingReconciler {
    pub(super) fn new(context: MasterContext, cluster: LocalRef<ClusterActor>) -> Self {
        Self { context, cluster, fencing: Fencing::default(), previous_effects: Vec::new() }
    }

    async fn poll(&mut self) {
        let (boots, alive_for_voters) = tokio::join!(self.ping_nodes(), self.ask_voters());
        for node in alive_for_voters {
            self.fencing.mark_alive(node);
        }
        let answered: BTreeSet<NodeUuid> = boots.keys().copied().collect();
        self.fencing.update_excused(&self.context.state(), &self.context.voters(), &answered);
        self.end_absences(&boots).await;
        let effects = self.fencing.step(&self.context.state(), &answered, self.context.now());
        for effect in &effects {
            let is_wait = matches!(effect, FencingEffect::AwaitExpiry { .. });
            if is_wait || !self.previous_effects.contains(effect) {
                self.execute(effect).await;
            }
        }
        self.previous_effects = effects;
        leases::record_expiries(&self.context).await;
    }

    /// Returns the nodes that answer, each with the run of its daemon.
    async fn ping_nodes(&self) -> BTreeMap<NodeUuid, BootId> {
        let state = self.context.state();
        let can_keep_leases = self.context.can_keep_leases(&state);
        let mut pings = Vec::new();
        for node in state.nodes.values().filter(|node| !node.offline) {
            let has_lease = node.fencing.lease.is_some();
            if !state.has_auto_failover() && !has_lease && node.fencing.absence.is_none() {
                continue;
            }
            let offers_lease = has_lease || (can_keep_leases && state.wanted_lease(node).is_some());
            pings.push(async move {
                Some((node.uuid, ping(&self.context, node.uuid, Ping { offers_lease }).await?))
            });
        }
        join_all(pings).await.into_iter().flatten().collect()
    }

    /// Returns the silent nodes that answer another voter. Only their link to this node is broken.
    async fn ask_voters(&self) -> Vec<NodeUuid> {
        let nodes = self.fencing.silent_nodes();
        if nodes.is_empty() {
            return Vec::new();
        }
        let mut voters = self.context.voters();
        voters.retain(|voter| *voter != self.context.config.node && !nodes.contains(voter));
        let requests = voters.into_iter().map(|voter| {
            let agent = self.context.system.remote::<PingOthers>(voter.into(), node_path(voter));
            agent.ask(PingOthers { nodes: nodes.clone() }, FENCING_POLL_INTERVAL.into())
        });
        join_all(requests).await.into_iter().flatten().flatten().collect()
    }

    async fn end_absences(&self, boots: &BTreeMap<NodeUuid, BootId>) {
        for node in self.context.state().nodes.values() {
            let Some(absence) = node.fencing.absence else { continue };
            if boots.get(&node.uuid).is_none_or(|boot| *boot == absence.boot) {
                continue;
            }
            let change = FencingChange::Return(absence);
            if let Err(fault) = self.context.change_fencing(node.uuid, change).await {
                tracing::debug!(fault = fault.one_line(), "could not record that a node is back");
            }
        }
    }

    async fn execute(&self, effect: &FencingEffect) {
        match effect {
            FencingEffect::Submit { node, jobs, is_retry } => {
                let mut jobs = jobs.clone();
                if !is_retry {
                    self.choose_targets(&mut jobs).await;
                }
                self.submit(node, jobs).await;
            }
            FencingEffect::AwaitExpiry { node, lease } => {
                self.context.leases.expire_if_due(*node, *lease);
            }
            FencingEffect::TooManySilent { silent } => {
                let silent = join_names(silent);
                tracing::error!(
                    silent,
                    "too many nodes are unresponsive at the same time; not powering them off or \
                     failing over their instances"
                );
            }
            FencingEffect::Failed { node, job, retry_at: again } => {
                tracing::error!(
                    %node,
                    %job,
                    again = again.seconds(),
                    "failover from an unresponsive node failed and will be retried; see the job \
                     for the reason"
                );
            }
        }
    }

    /// A failover that gets no target here chooses one when it runs.
    async fn choose_targets(&self, jobs: &mut [NewJob]) {
        let Some(observed) = ClusterActor::read_observed(&self.cluster).await else { return };
        let silent = self.fencing.silent_nodes();
        gantry_ops::choose_failover_targets(&self.context.state(), &observed, &silent, jobs);
    }

    async fn submit(&self, node: &NodeName, jobs: Vec<NewJob>) {
        let n_jobs = jobs.len();
        let request = RequestId(self.context.system.platform().random_uuid());
        let cluster = self.context.system.actor_ref::<SubmitJobs>(cluster_path());
        let answer =
            cluster.ask(SubmitJobs { request, jobs, ignores_drain: false }, COMMIT_TIMEOUT).await;
        let reason = match answer {
            Ok(Ok(jobs)) => match jobs.into_iter().find_map(Result::err) {
                Some(fault) => fault.one_line(),
                None => {
                    tracing::warn!(
                        %node,
                        n_jobs,
                        "failing over the instances of an unresponsive node"
                    );
                    return;
                }
            },
            Ok(Err(fault)) => fault.one_line(),
            Err(error) => error.to_string(),
        };
        tracing::error!(
            %node,
            reason,
            "not failing over the instances of an unresponsive node yet"
        );
    }
}

/// Returns the run of a node's daemon, if it answers.
pub(crate) async fn ping(context: &MasterContext, node: NodeUuid, message: Ping) -> Option<BootId> {
    let agent = context.system.remote::<Ping>(node.into(), node_path(node));
    agent.ask(message, FENCING_POLL_INTERVAL.into()).await.ok()
}
