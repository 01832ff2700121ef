//! Maintains the observed state from node reports and connection events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gantry_engine::state::Command;
use gantry_link::PeerEvent;
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::messages::{
    ChangeStamp, ConfirmMaster, LocalAction, LocalActionOutcome, LocalReportAck, QueryStamp,
    Report, ReportAck, ReportAnswer, ReportLocal,
};
use gantry_model::names::NodeName;
use gantry_model::rpc::report::ReportEvent;
use gantry_model::units::MiB;
use gantry_runtime::{Context, Handler, Reply, Sender};
use gantry_wire::{BootId, NodeId, Role};
use tokio::sync::broadcast::error::RecvError;

use super::ClusterActor;

/// Timeout for the other Raft members to confirm the leader, which takes a few round trips. A lower
/// value makes a cluster on a slow link look leaderless; a higher one delays local commands.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

impl ClusterActor {
    /// Borrows the observed state for a change that invalidates the tables cached by clients.
    pub(super) fn observed_mut(&mut self) -> &mut gantry_engine::query::ObservedState {
        self.observed_version += 1;
        Arc::make_mut(&mut self.observed)
    }
}

impl Handler<QueryStamp> for ClusterActor {
    fn handle(
        &mut self,
        _: QueryStamp,
        reply: Reply<Result<ChangeStamp, Fault>>,
        _: &mut Context<Self>,
    ) {
        let state = self.context.verified_state();
        let reports = self.observed_version;
        reply.send(state.map(|state| ChangeStamp {
            term: state.term,
            revision: state.revision,
            reports,
        }));
    }
}

impl Handler<Report> for ClusterActor {
    fn handle(
        &mut self,
        mut message: Report,
        reply: Reply<Result<ReportAnswer, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        if let Err(fault) = check_not_forwarded(ctx) {
            return reply.send(Err(fault));
        }
        if !self.is_sent_by(message.node, ctx) {
            let ack = ReportAck::NotAMember;
            return reply.send(Ok(ReportAnswer { ack, transfer_bandwidth: MiB(0) }));
        }
        let transfer_bandwidth = self.context.state().transfer_bandwidth(message.node);
        if let Some(reserves) = self.context.state().reserves_of(message.node) {
            for event in &mut message.events {
                if let ReportEvent::Info(info) | ReportEvent::Full { info, .. } = event {
                    reserves.apply_to_info(info);
                }
            }
        }
        self.status_changes.record(&self.context.state(), &message);
        let is_measurement = self.observed.node(message.node).is_some_and(|known| known.connected)
            && message.events.iter().all(|event| matches!(event, ReportEvent::Info(_)));
        let observed =
            if is_measurement { Arc::make_mut(&mut self.observed) } else { self.observed_mut() };
        let node = message.node;
        reply.send(Ok(ReportAnswer { ack: observed.apply_report(message), transfer_bandwidth }));
        if let Some(known) = self.observed.node(node).filter(|known| known.connected) {
            self.context.down_nodes.record_report(node.into(), known.boot);
        }
        self.schedule_transition_write(ctx);
    }
}

impl Handler<ReportLocal> for ClusterActor {
    fn handle(
        &mut self,
        message: ReportLocal,
        reply: Reply<Result<LocalReportAck, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        if let Err(fault) = check_not_forwarded(ctx) {
            return reply.send(Err(fault));
        }
        let ReportLocal { node, actions, known, saved_memory } = message;
        if !self.is_sent_by(node, ctx) {
            let text =
                format!("node {node} is not in the cluster, or the report came from another node");
            return reply.send(Err(Fault::new(FaultCode::Forbidden, text)));
        }
        for action in self.observed_mut().set_local_overrides(node, actions) {
            let LocalAction { kind, name, epoch, forced, end, .. } = action;
            tracing::warn!(%node, ?kind, instance = %name, %epoch, forced, ?end,
                "a guest was started or stopped without the master");
        }
        let state = match self.context.verified_state() {
            Ok(state) => state,
            Err(fault) => return reply.send(Err(fault)),
        };
        let actions = self.observed.local_overrides(node).iter();
        let applied = self.applied_local_actions.entry(node).or_default();
        let outdated = actions.clone().filter(|action| {
            !applied.contains(&action.number) && state.local_start_outdates_memory(node, action)
        });
        let ended = actions.clone().filter(|action| action.end != LocalActionOutcome::Open);
        let ended: BTreeSet<u64> = ended.map(|action| action.number).collect();
        let give_up = |action: &LocalAction| {
            tracing::warn!(instance = %action.name, "a local start has outdated saved memory");
            let change = InstanceChange::Suspension(None);
            ConfigDelta::InstanceChange { instance: action.instance, expected: None, change }
        };
        let deltas: Vec<_> = outdated.map(give_up).collect();
        let missed = actions.filter(|action| state.misses_local_start(action));
        let instances: Vec<_> = missed.map(|action| action.instance).collect();
        let is_primary_node =
            |id| state.instances.get(&id).is_some_and(|instance| instance.primary == node);
        let left = known.into_iter().filter(|(instance, _)| !is_primary_node(*instance)).collect();
        let term = self.context.term;
        let obsolete_memory = state.obsolete_memory(node, saved_memory);
        let ack = LocalReportAck { term, left, obsolete_memory };
        if instances.is_empty() && deltas.is_empty() {
            *applied = ended;
            return reply.send(Ok(ack));
        }
        // The node repeats its report until this is in the log.
        let context = self.context.clone();
        let forget = async move {
            if !deltas.is_empty() {
                context.commit(Command::Config { term, deltas }).await?;
            }
            context.commit(Command::ForgetWriters { term, instances }).await
        };
        ctx.spawn_then(forget, move |actor, committed, _| {
            if committed.is_ok() {
                actor.applied_local_actions.insert(node, ended);
            }
            reply.send(committed.map(|_| ack));
        });
    }
}

impl Handler<ConfirmMaster> for ClusterActor {
    fn handle(
        &mut self,
        _: ConfirmMaster,
        reply: Reply<Result<NodeName, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let slot = match self.query_pool.admit(ctx.delivery()) {
            Ok(slot) => slot,
            Err(fault) => return reply.send(Err(fault)),
        };
        let context = self.context.clone();
        let confirming = async move {
            let _slot = slot;
            let confirmed = context.store.read_index(CONFIRM_TIMEOUT).await;
            let attempted = "too few voting nodes are reachable";
            let state = confirmed
                .map_err(|error| Fault::from_error(FaultCode::NotMaster, attempted, &error))?;
            let local_node = state.nodes.get(&context.config.node);
            local_node.map(|node| node.name.clone()).ok_or_else(|| {
                Fault::new(FaultCode::NotMaster, "this node is not in the cluster any more")
            })
        };
        ctx.spawn_then(confirming, move |_, master, _| reply.send(master));
    }
}

/// Rejects forwarded reports, which would arrive under the identity of the forwarding node.
pub(super) fn check_not_forwarded(ctx: &Context<ClusterActor>) -> Result<(), Fault> {
    if !ctx.delivery().is_forwarded {
        return Ok(());
    }
    // The node still reports to the old master. The new one will contact it soon.
    let text = "a node may only report its own events";
    Err(Fault::new(FaultCode::NotMaster, text).into_retryable())
}

impl ClusterActor {
    /// Whether the current message was sent by `node` and that node belongs to the cluster.
    pub(super) fn is_sent_by(&self, node: NodeUuid, ctx: &Context<Self>) -> bool {
        let is_sender = match &ctx.delivery().from {
            Sender::Peer(peer) => peer.node == node.into(),
            Sender::Local => node == self.context.config.node,
        };
        is_sender && self.is_member(node)
    }

    fn is_connected_to_boot(&self, node: NodeId, boot: BootId) -> bool {
        let link = self.context.system.link().filter(|link| link.is_connected(node));
        link.is_some_and(|link| {
            link.peers().iter().any(|peer| peer.node == node && peer.boot == boot)
        })
    }

    /// Tracks node connections. The reports of a disconnected node are stale.
    pub(super) fn watch_nodes(&self, ctx: &mut Context<Self>) {
        let mut events = ctx.system().watch_nodes();
        let down_nodes = self.context.down_nodes.clone();
        let system = ctx.system().clone();
        let list_connections = move || {
            let peers = system.link().map(|link| link.peers()).unwrap_or_default();
            peers.iter().map(|peer| (peer.node, peer.boot)).collect::<BTreeMap<_, _>>()
        };
        down_nodes.reset_connections(list_connections());
        let actor = ctx.local();
        ctx.spawn_then(
            async move {
                loop {
                    match events.recv().await {
                        Ok(PeerEvent::Down { node, boot, .. }) => {
                            down_nodes.record_disconnect(node, boot);
                            let sent = actor.act(move |cluster, _| {
                                let is_same_boot = cluster
                                    .observed
                                    .node(node.into())
                                    .is_some_and(|known| known.boot == boot);
                                // A report on the next connection can overtake this event.
                                if is_same_boot && !cluster.is_connected_to_boot(node, boot) {
                                    cluster.observed_mut().mark_disconnected(node.into());
                                    cluster.context.down_nodes.forget_report(node);
                                }
                            });
                            if sent.is_err() {
                                return;
                            }
                        }
                        Ok(PeerEvent::Up(peer)) => down_nodes.record_connect(peer.node, peer.boot),
                        Err(RecvError::Lagged(_)) => {
                            down_nodes.reset_connections(list_connections());
                        }
                        Err(RecvError::Closed) => return,
                    }
                }
            },
            |_, (), _| {},
        );
    }

    /// Gives the link the addresses of all configured nodes, and makes it forget removed nodes.
    pub(super) fn update_node_addresses(&mut self, ctx: &mut Context<Self>) {
        let Some(link) = ctx.system().link() else { return };
        let state = self.context.state();
        let removed: Vec<_> = link
            .peers()
            .into_iter()
            .filter(|peer| !state.nodes.contains_key(&NodeUuid::from(peer.node)))
            .filter(|peer| matches!(peer.role, Role::Node | Role::Candidate))
            .map(|peer| peer.node)
            .collect();
        for node in removed {
            self.observed_mut().forget(node.into());
            link.remove_peer(node);
        }
        for node in state.nodes.values().filter(|node| node.uuid != self.context.config.node) {
            let node = Arc::clone(node);
            let link = Arc::clone(&link);
            ctx.spawn_then(
                async move {
                    match tokio::net::lookup_host(&node.address).await {
                        Ok(addrs) => link.add_peer(node.uuid.into(), addrs.collect()),
                        Err(error) => {
                            tracing::warn!(node = %node.name, address = node.address, %error,
                                "address of the node not found");
                        }
                    }
                },
                |_, (), _| {},
            );
        }
    }
}
