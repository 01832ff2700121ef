//! A job's requests to nodes: fact queries, calls and reachability checks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gantry_engine::jobs::CallEnd;
use gantry_engine::state::ClusterState;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{NodeUuid, replace_uuids};
use gantry_model::messages::{CallNode, GatherFacts, Ping, WaitReason};
use gantry_model::oob::OobAction;
use gantry_model::opcodes::{OOB_TIMEOUT, OpCode};
use gantry_model::rpc::calls::{NodeCall, TimeoutClass, node_path};
use gantry_model::rpc::facts::{ALLOCATOR_TIMEOUT, Fact, FactQuery, Facts, REPOSITORY_TIMEOUT};
use gantry_runtime::{AskOptions, Context, TimerHandle};
use gantry_wire::{AskError, NodeId, NotDelivered, SpanId, TraceContext, TraceId};
use tokio::time::Instant;

use super::{JobActor, JobUpdate, NODE_REPLY_TIMEOUT};
use crate::context::MasterContext;
use crate::fan_out::join_limited;
use crate::job::secrets;
use crate::reconcilers::controllers::recheck_after_call;
use crate::reconcilers::fencing::ping;

/// How long to wait for a disconnected node that is down, offline or abandoned. A lower value
/// misses a node that is reconnecting over a slow link; a higher one delays the whole queue for
/// each job that needs the node.
const DOWN_NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// Replaces [`DOWN_NODE_TIMEOUT`] when a job queries many nodes and rarely needs all of them, as
/// for allocation or hooks. A lower value misses a node that has just reconnected; a higher one
/// delays every job that waits for the locks of all nodes.
const DOWN_NODE_BROADCAST_TIMEOUT: Duration = Duration::from_millis(200);

/// The number of queried nodes from which [`DOWN_NODE_BROADCAST_TIMEOUT`] applies.
const BROADCAST_NODES_MIN: usize = 3;

/// Timeout for a connected node to return facts. LVM needs tens of seconds when the disks are
/// saturated. A higher value makes jobs hold their locks longer when a node's storage hangs.
const FACTS_TIMEOUT: Duration = Duration::from_secs(30);

/// Interval at which a running call checks whether its node is being forced offline. Each check
/// scans all jobs; a higher value delays the operator who forces the node offline.
const FORCED_OFFLINE_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Delay before a request to a stopping daemon is retried. A restart within the process takes tens
/// of milliseconds.
const RESTART_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Delay before a job reports which nodes it waits for. The report must arrive before a command
/// shows the wait reason. A lower value names nodes whose daemon is merely restarting.
const WAIT_NOTICE_DELAY: Duration = Duration::from_secs(2);

impl JobActor {
    /// Starts a timer that reports which nodes the job waits for. Dropping the handle cancels it.
    pub(super) fn schedule_wait_notice(
        &self,
        queries: &[(NodeUuid, FactQuery)],
        ctx: &mut Context<Self>,
    ) -> TimerHandle {
        let queried: BTreeSet<NodeUuid> = queries.iter().map(|(node, _)| *node).collect();
        ctx.after(WAIT_NOTICE_DELAY, move |actor, _| {
            let state = actor.context.state();
            let disconnected =
                queried.iter().filter(|node| is_disconnected(&actor.context, **node));
            let nodes =
                gantry_ops::format_names(disconnected.map(|node| state.name_of_node(*node)));
            actor.has_reported_node_wait.set(true);
            actor.notify_master(JobUpdate::WaitReason(Some(WaitReason::Answers { nodes })));
        })
    }
}

/// Gathers the further facts that an opcode requests after it has seen `facts`.
pub(crate) async fn gather_follow_up_facts(
    context: MasterContext,
    op: &OpCode,
    state: &ClusterState,
    mut facts: Facts,
) -> Facts {
    for _ in 0..gantry_ops::more_rounds(op) {
        let more = gantry_ops::more_facts(op, state, &facts);
        facts = extend_facts(context.clone(), more, facts).await;
    }
    facts
}

/// Sends more queries and adds their answers to `facts`.
pub(super) async fn extend_facts(
    context: MasterContext,
    more: Vec<(NodeUuid, FactQuery)>,
    mut facts: Facts,
) -> Facts {
    if !more.is_empty() {
        let Facts { now, answers, .. } = gather_facts(context, more).await;
        facts.answers.extend(answers);
        facts.now = now;
    }
    facts
}

/// Sends the queries to their nodes concurrently, with one request per node.
pub(crate) async fn gather_facts(
    context: MasterContext,
    queries: Vec<(NodeUuid, FactQuery)>,
) -> Facts {
    let mut by_node: BTreeMap<NodeUuid, Vec<FactQuery>> = BTreeMap::new();
    let mut answers = Vec::new();
    for (node, query) in queries {
        match query {
            FactQuery::NewAuthority => {
                answers.push((node, query, create_authority(&context).await));
            }
            FactQuery::MasterTasks => {
                answers.push((node, query, Fact::MasterTasks(context.tasks.list())));
            }
            _ => by_node.entry(node).or_default().push(query),
        }
    }
    let n_queried = by_node.len();
    let requests = by_node.into_iter().map(|(node, queries)| {
        let down_timeout = down_node_timeout(&context, node, n_queried);
        let agent = context.system.remote::<GatherFacts>(node.into(), node_path(node));
        let context = &context;
        async move {
            let mut opened = match secrets::unseal_queries(context, &queries).await {
                Ok(opened) => opened,
                Err(fault) => return (node, queries, Ok(Err(fault))),
            };
            let base = context.guest_memory.ask_for_changes(node, &mut opened);
            let ask_within = |limit| agent.ask(GatherFacts { queries: opened.clone() }, limit);
            let ask = || async {
                // Without the short timeout, every job would hold its locks for a dead node.
                let timeout =
                    match (is_presumed_down(context, node), is_disconnected(context, node)) {
                        (true, _) => down_timeout,
                        (false, true) => NODE_REPLY_TIMEOUT + extra_query_time(&queries),
                        (false, false) => {
                            FACTS_TIMEOUT.max(NODE_REPLY_TIMEOUT + extra_query_time(&queries))
                        }
                    };
                tokio::select! {
                    biased;
                    answer = ask_within(timeout) => answer,
                    () = wait_until_down(context, node) => ask_within(down_timeout).await,
                }
            };
            let started = tokio::time::Instant::now();
            let mut answer = ask().await;
            if answer.as_ref().is_err_and(is_stopping) {
                answer = retry_during_restart(|| {
                    ask_within(NODE_REPLY_TIMEOUT + extra_query_time(&queries))
                })
                .await;
            }
            // A node that has just started may close its first connections to switch certificates.
            let may_repeat =
                !queries.contains(&FactQuery::DelaySocket) && started.elapsed() < FACTS_TIMEOUT;
            if matches!(answer, Err(AskError::Unknown(_))) && may_repeat {
                answer = ask().await;
            }
            if let Ok(Ok(facts)) = &mut answer {
                context.guest_memory.restore(node, &base, &opened, facts);
            }
            (node, queries, answer)
        }
    });
    for (node, queries, answer) in join_limited(requests.collect()).await {
        let facts = facts_from_reply(&context, &queries, answer);
        answers.extend(queries.into_iter().zip(facts).map(|(query, fact)| (node, query, fact)));
    }
    for (node, query, fact) in &mut answers {
        if let Some(reserves) = context.state().reserves_of(*node) {
            reserves.apply_to_fact(query, fact);
        }
        secrets::receive_fact(&context, query, fact).await;
    }
    let seed = std::array::from_fn(|_| context.system.platform().random_u64());
    Facts { now: context.now(), seed, answers }
}

/// How long to wait for `node` if it is presumed down, in a query of `n_queried` nodes.
fn down_node_timeout(context: &MasterContext, node: NodeUuid, n_queried: usize) -> Duration {
    // The failovers from a fenced node take turns, so their waits would add up. The job that
    // brings it back asks no other node.
    let is_fenced =
        || context.state().nodes.get(&node).is_some_and(|node| node.fencing.fenced.is_some());
    if n_queried >= BROADCAST_NODES_MIN || (n_queried > 1 && is_fenced()) {
        DOWN_NODE_BROADCAST_TIMEOUT
    } else {
        DOWN_NODE_TIMEOUT
    }
}

fn is_stopping(error: &AskError) -> bool {
    matches!(error, AskError::NotDelivered(NotDelivered::Stopped(_)))
}

/// Retries while the daemon is shutting down, for at most [`NODE_REPLY_TIMEOUT`].
async fn retry_during_restart<T, F>(ask: impl Fn() -> F) -> Result<T, AskError>
where
    F: Future<Output = Result<T, AskError>>,
{
    for _ in 0..NODE_REPLY_TIMEOUT.as_millis() / RESTART_RETRY_DELAY.as_millis() {
        match ask().await {
            Err(error) if is_stopping(&error) => tokio::time::sleep(RESTART_RETRY_DELAY).await,
            answer => return answer,
        }
    }
    ask().await
}

/// Completes when a recently disconnected node counts as down. Never completes if it reconnects.
async fn wait_until_down(context: &MasterContext, node: NodeUuid) {
    // The grace period starts only when the disconnect is recorded, so one sleep may be too short.
    while let Some(grace) = context.down_nodes.remaining_grace(node.into())
        && !grace.is_zero()
        && is_disconnected(context, node)
    {
        tokio::time::sleep(grace).await;
        if is_presumed_down(context, node) {
            return;
        }
    }
    std::future::pending::<()>().await;
}

/// Whether `node` is another node and has no connection to this one.
pub(super) fn is_disconnected(context: &MasterContext, node: NodeUuid) -> bool {
    node != context.config.node && !context.is_connected(node.into())
}

/// The extra time that the slowest query may need; zero unless one is of a slow kind.
fn extra_query_time(queries: &[FactQuery]) -> Duration {
    let time_for = |query: &FactQuery| match query {
        FactQuery::Allocator { .. } => ALLOCATOR_TIMEOUT,
        FactQuery::Power(_) => OOB_TIMEOUT.into(),
        FactQuery::HealthCheck(_) => gantry_model::rpc::facts::HEALTH_CHECK_TIMEOUT,
        FactQuery::Catalog { .. }
        | FactQuery::PrunePreview { .. }
        | FactQuery::Backup { .. }
        | FactQuery::CrossClusterOffer { .. } => REPOSITORY_TIMEOUT,
        _ => Duration::ZERO,
    };
    queries.iter().map(time_for).max().unwrap_or_default()
}

/// Rotates the cluster key if the queries ask for a new CA. Anyone who stole the old CA key also
/// has the cluster key, and could otherwise read the new CA key from a later copy of the log.
///
/// On failure, returns the facts that answer the query with the reason.
pub(super) async fn rotate_key_for_authority(
    context: &MasterContext,
    queries: &[(NodeUuid, FactQuery)],
) -> Result<(), Facts> {
    let Some((node, query)) = queries.iter().find(|(_, query)| *query == FactQuery::NewAuthority)
    else {
        return Ok(());
    };
    let rotate = async {
        gantry_ops::check_can_replace_ca(&context.state())?;
        crate::keys::cluster_key::rotate(context).await
    };
    let Err(fault) = rotate.await else { return Ok(()) };
    let answers = vec![(*node, query.clone(), Fact::No { reason: fault.one_line() })];
    Err(Facts { answers, ..gather_facts(context.clone(), Vec::new()).await })
}

/// Creates a CA. This has no effect until a step stores it.
async fn create_authority(context: &MasterContext) -> Fact {
    match context.with_signer("create a new CA", |keys, state| keys.create_authority(state)).await {
        Ok(authority) => Fact::NewAuthority(Box::new(authority)),
        Err(fault) => Fact::No { reason: fault.one_line() },
    }
}

fn unreachable_facts(queries: &[FactQuery], reason: &str) -> Vec<Fact> {
    let fact = Fact::Unreachable { reason: reason.to_owned() }.into_truncated();
    queries.iter().map(|_| fact.clone()).collect()
}

/// The node that gets a call which the plan has assigned to `planned`.
///
/// This master takes over the power control of one that is gone, so that a failover does not wait
/// for it. A power cycle stays where it is, because it must not run twice.
pub(super) fn select_callee(
    context: &MasterContext,
    planned: NodeUuid,
    call: &NodeCall,
) -> NodeUuid {
    let NodeCall::NodeOob(call) = call else { return planned };
    if !is_disconnected(context, planned) {
        return planned;
    }
    let master = context.config.node;
    let is_about_master = context.state().node_names.get(&call.about) == Some(&master);
    match call.action {
        OobAction::PowerCycle => planned,
        OobAction::PowerOff if is_about_master => planned,
        OobAction::PowerOff | OobAction::PowerOn | OobAction::PowerStatus | OobAction::Health => {
            master
        }
    }
}

/// Sends a call and waits for its end. Only the node knows whether a long call makes progress, so
/// such a call is repeated until the node answers; the node executes it once.
pub(super) async fn call_node(
    context: MasterContext,
    node: NodeUuid,
    mut message: CallNode,
    trace: Option<TraceId>,
) -> CallEnd {
    if let Err(fault) = secrets::unseal_call(&context, &mut message.call).await {
        return CallEnd::NotSent(fault);
    }
    if let NodeCall::NodeOob(call) = &message.call {
        let end = send(context.clone(), node, message.clone(), trace).await;
        recheck_after_call(&context, call, &end);
        return end;
    }
    if message.call.class() != TimeoutClass::Long {
        return send(context, node, message, trace).await;
    }
    resend_until_answered(|| send(context.clone(), node, message.clone(), trace)).await
}

async fn resend_until_answered<F: Future<Output = CallEnd>>(
    mut send: impl FnMut() -> F,
) -> CallEnd {
    let mut was_sent = false;
    loop {
        match send().await {
            CallEnd::TimedOut(_) => was_sent = true,
            CallEnd::NotSent(fault) | CallEnd::NodeOff(fault) if was_sent => {
                return CallEnd::Unknown(fault);
            }
            end => return end,
        }
    }
}

/// Sends a call. A node that is not connected is given a moment to come back; then the call counts
/// as not sent.
async fn send(
    context: MasterContext,
    node: NodeUuid,
    message: CallNode,
    trace: Option<TraceId>,
) -> CallEnd {
    if let NodeCall::NodeLeave(_) = message.call
        && let Err(fault) = crate::requests::remove_from_raft(&context, node).await
    {
        return CallEnd::Failed(fault);
    }
    let annotate = |fault| annotate_node_fault(&context, node, fault);
    if let Err(fault) = wait_until_reachable(&context, node).await {
        if is_abandoned(&context, node) {
            return CallEnd::NodeOff(annotate(fault));
        }
        let mut fault = annotate(fault);
        let name = context.state().name_of_node(node);
        fault.message +=
            &format!("; if its machine is dead, run `gnt-node modify --offline yes {name}`");
        return CallEnd::NotSent(fault);
    }
    if let Err(fault) = check_fencing_is_needed(&context, &message).await {
        return CallEnd::Failed(fault);
    }
    if let Err(fault) = confirm_power_off(&context, &message).await {
        return CallEnd::Unknown(fault);
    }
    let path = message.call.target().path(node);
    let timeout = message.call.timeout();
    let clock = context.system.platform().clock();
    let deadline = clock.now() + timeout;
    let parent = SpanId(message.step.job.0);
    let options = AskOptions {
        trace: trace.map(|trace| TraceContext { trace, parent }),
        ..AskOptions::within(timeout)
    };
    // Being connected proves nothing: a connected node may never answer.
    let unknown_outcome = |fault| match (is_abandoned(&context, node), clock.now() >= deadline) {
        (true, _) => CallEnd::Abandoned(annotate(fault)),
        (false, true) => CallEnd::TimedOut(annotate(fault)),
        (false, false) => CallEnd::Unknown(annotate(fault)),
    };
    let callee = context.system.remote::<CallNode>(node.into(), path);
    let ask = || callee.ask_with(message.clone(), options.clone());
    let request = ask_across_restart(ask, || answers(&context, node));
    let answer = tokio::select! {
        biased;
        answer = request => answer,
        () = wait_until_forced_offline(&context, node) => {
            let text = "it is being marked offline by force, and had not answered";
            return CallEnd::Abandoned(annotate(Fault::new(FaultCode::OutcomeUnknown, text)));
        }
    };
    match answer {
        Ok(Ok(outcome)) => CallEnd::Done(outcome),
        Ok(Err(fault)) => CallEnd::Failed(annotate(fault)),
        Err(error @ AskError::Unknown(_)) => unknown_outcome(Fault::from_ask(&error)),
        // The call certainly did not start, but the node is up, so it should be sent again.
        Err(AskError::NotDelivered(
            reason @ (NotDelivered::MailboxFull(_) | NotDelivered::NoSuchActor(_)),
        )) => unknown_outcome(Fault::from_ask(&reason.into())),
        Err(error @ AskError::NotStarted(_)) => unknown_outcome(Fault::from_ask(&error)),
        Err(error @ AskError::NotDelivered(_)) => {
            CallEnd::NotSent(annotate(Fault::from_ask(&error)))
        }
    }
}

/// Refuses to fence a node that answers again. The job has checked that, but it may be resumed much
/// later, after a change of the master.
async fn check_fencing_is_needed(context: &MasterContext, message: &CallNode) -> Result<(), Fault> {
    let NodeCall::NodeOob(call) = &message.call else { return Ok(()) };
    let state = context.state();
    let is_fencing = state.jobs.get(&message.step.job).is_some_and(|job| {
        job.ops.iter().any(|op| matches!(&op.input.op, OpCode::OobCommand(oob) if oob.prove))
    });
    let Some(victim) = state.node_names.get(&call.about).copied() else { return Ok(()) };
    if !is_fencing || !call.action.kills_guests() || is_presumed_down(context, victim) {
        return Ok(());
    }
    if ping(context, victim, Ping { offers_lease: false }).await.is_none() {
        return Ok(());
    }
    let text = format!("node {} answers again: it is not switched off", call.about);
    Err(Fault::new(FaultCode::WrongState, text))
}

/// Lets a majority confirm a power-off. No other call needs that: nodes refuse the calls of a
/// deposed master, but a controller obeys anybody.
async fn confirm_power_off(context: &MasterContext, message: &CallNode) -> Result<(), Fault> {
    let kills_guests = matches!(&message.call, NodeCall::NodeOob(oob) if oob.action.kills_guests());
    if !kills_guests || context.confirmed_state().await?.awaits_step(message.step) {
        return Ok(());
    }
    Err(Fault::new(FaultCode::WrongState, "another attempt of the job has finished this step"))
}

/// Sends a call again for as long as its daemon is shutting down, for at most
/// [`NODE_REPLY_TIMEOUT`]. `answers` keeps it from waiting a whole timeout for a daemon that stays
/// down. The old daemon answers too, because the actors that it has already keep running.
async fn ask_across_restart<T, F, A>(
    ask: impl Fn() -> F,
    answers: impl Fn() -> A,
) -> Result<T, AskError>
where
    F: Future<Output = Result<T, AskError>>,
    A: Future<Output = bool>,
{
    let deadline = Instant::now() + NODE_REPLY_TIMEOUT;
    loop {
        let answer = ask().await;
        if !answer.as_ref().is_err_and(is_stopping) || Instant::now() >= deadline {
            return answer;
        }
        tokio::time::sleep(RESTART_RETRY_DELAY).await;
        if !answers().await {
            return answer;
        }
    }
}

/// Whether the node's daemon answers, possibly after its restart.
async fn answers(context: &MasterContext, node: NodeUuid) -> bool {
    let agent = context.system.remote::<GatherFacts>(node.into(), node_path(node));
    retry_during_restart(|| agent.ask(GatherFacts { queries: Vec::new() }, NODE_REPLY_TIMEOUT))
        .await
        .is_ok()
}

/// Completes when an operator forces the node offline.
async fn wait_until_forced_offline(context: &MasterContext, node: NodeUuid) {
    loop {
        tokio::time::sleep(FORCED_OFFLINE_POLL_INTERVAL).await;
        if context.state().is_being_forced_offline(node) {
            return;
        }
    }
}

/// Replaces ids with names in a node's message. Paths are left alone, so that they stay usable.
fn replace_ids_with_names(state: &ClusterState, text: &str) -> String {
    let replace = |word: &str| {
        if word.contains('/') {
            word.to_owned()
        } else {
            replace_uuids(word, |id| state.name_of(id))
        }
    };
    text.split_inclusive(' ').map(replace).collect()
}

/// Adds what a node does not know: its own name, and the names of the ids that it mentions.
fn annotate_node_fault(context: &MasterContext, node: NodeUuid, mut fault: Fault) -> Fault {
    let state = context.state();
    for text in std::iter::once(&mut fault.message).chain(&mut fault.chain) {
        *text = replace_ids_with_names(&state, text);
    }
    if let Some(node) = state.nodes.get(&node) {
        fault.message = format!("node {}: {}", node.name, fault.message);
    }
    fault
}

/// Whether jobs stop waiting for a node that does not answer.
pub(super) fn is_abandoned(context: &MasterContext, node: NodeUuid) -> bool {
    context.state().is_abandoned(node)
}

/// Whether a node is disconnected and not expected to return soon.
fn is_presumed_down(context: &MasterContext, node: NodeUuid) -> bool {
    let is_offline = || context.state().nodes.get(&node).is_some_and(|node| node.offline);
    is_disconnected(context, node)
        && (is_abandoned(context, node) || is_offline() || context.down_nodes.is_down(node.into()))
}

/// Waits until a node answers, for at most [`NODE_REPLY_TIMEOUT`].
async fn wait_until_reachable(context: &MasterContext, node: NodeUuid) -> Result<(), Fault> {
    let id: NodeId = node.into();
    if id == context.system.node() || context.is_connected(id) {
        return Ok(());
    }
    let timeout =
        if is_presumed_down(context, node) { DOWN_NODE_TIMEOUT } else { NODE_REPLY_TIMEOUT };
    let request = context
        .system
        .remote::<GatherFacts>(id, node_path(node))
        .ask(GatherFacts { queries: Vec::new() }, timeout);
    match request.await {
        Ok(_) => Ok(()),
        Err(error) => Err(Fault::from_ask(&error)),
    }
}

/// Converts a node's reply into exactly one fact for each query.
fn facts_from_reply(
    context: &MasterContext,
    queries: &[FactQuery],
    answer: Result<Result<Vec<Fact>, Fault>, AskError>,
) -> Vec<Fact> {
    match answer {
        Ok(Ok(facts)) if facts.len() == queries.len() => {
            let resolve_ids = |fact| match fact {
                Fact::No { reason } => {
                    Fact::No { reason: replace_ids_with_names(&context.state(), &reason) }
                }
                fact => fact,
            };
            facts.into_iter().map(Fact::into_truncated).map(resolve_ids).collect()
        }
        Ok(Ok(_)) => unreachable_facts(queries, "it returned the wrong number of answers"),
        Ok(Err(fault)) => unreachable_facts(queries, &fault.into_truncated().one_line()),
        Err(error) => unreachable_facts(queries, &error.reason()),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn outcome_after(ends: &[fn(Fault) -> CallEnd]) -> CallEnd {
        let mut ends = ends.iter().map(|end| end(Fault::new(FaultCode::InternalError, "why")));
        let ending =
            resend_until_answered(|| std::future::ready(ends.next().expect("sent too often")));
        ending.now_or_never().expect("nothing waits")
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_is_sent_again_although_the_stopping_daemon_answers_other_requests() {
        let n_attempts = std::cell::Cell::new(0);
        let ask = || async {
            if n_attempts.replace(n_attempts.get() + 1) < 3 {
                Err(NotDelivered::Stopped("shutting down".into()).into())
            } else {
                Ok(())
            }
        };
        ask_across_restart(ask, || async { true }).await.expect("the new daemon has it");
    }

    #[tokio::test(start_paused = true)]
    async fn a_restarting_daemon_is_retried_until_the_timeout() {
        for (n_failures, is_answered) in [(3, true), (u32::MAX, false)] {
            let n_attempts = std::cell::Cell::new(0);
            let answer = retry_during_restart(|| async {
                if n_attempts.replace(n_attempts.get() + 1) < n_failures {
                    Err(NotDelivered::Stopped("shutting down".into()).into())
                } else {
                    Ok(())
                }
            });
            assert_eq!(answer.await.is_ok(), is_answered);
        }
    }

    #[test]
    fn a_long_call_outlasts_its_timeout() {
        assert!(matches!(
            outcome_after(&[CallEnd::TimedOut, CallEnd::TimedOut, CallEnd::Failed]),
            CallEnd::Failed(_)
        ));
    }

    #[test]
    fn a_call_that_was_sent_once_never_counts_as_not_sent() {
        assert!(matches!(outcome_after(&[CallEnd::NotSent]), CallEnd::NotSent(_)));
        assert!(matches!(
            outcome_after(&[CallEnd::TimedOut, CallEnd::NotSent]),
            CallEnd::Unknown(_)
        ));
    }
}
