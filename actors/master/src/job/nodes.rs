//! What a job asks of nodes: facts, calls, and whether they are there.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gantry_engine::jobs::CallEnd;
use gantry_engine::state::ClusterState;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{NodeUuid, with_names};
use gantry_model::messages::{CallNode, GatherFacts, WaitReason};
use gantry_model::opcodes::OpCode;
use gantry_model::rpc::calls::{NodeCall, TimeoutClass, node_path};
use gantry_model::rpc::facts::{ALLOCATOR_TIME, Fact, FactQuery, Facts, REPOSITORY_TIME};
use gantry_runtime::{AskOptions, Context, TimerHandle};
use gantry_wire::{AskError, NodeId, NotDelivered, SpanId, TraceContext, TraceId};

use super::{JobActor, JobNews, NODE_ANSWER};
use crate::context::MasterContext;
use crate::job::secrets;

/// How long a node is waited for that is not connected, and down or given up. Lower would miss one
/// that is just coming back over a slow line, higher makes all jobs wait that long for each that
/// needs the node.
const GONE_ANSWER: Duration = Duration::from_secs(2);

/// The same where so many nodes are asked that the job hardly needs each of them: to choose one, or
/// for their hooks. Lower would overlook one that has just come back; higher delays everybody who
/// waits for the locks of all nodes.
const GONE_ANSWER_OF_MANY: Duration = Duration::from_millis(200);

/// So many.
const MANY: usize = 3;

/// How long a connected node may take for facts. LVM needs tens of seconds on a node whose disks
/// are saturated. Higher makes jobs keep their locks that long for a node whose storage hangs.
const FACTS_TIME: Duration = Duration::from_secs(30);

/// How often it is looked whether a node that is at work is marked offline by force. Lower looks
/// through all jobs more often for each call, higher makes whoever does that wait.
const FORCED_LOOK: Duration = Duration::from_secs(10);

/// Pause before a daemon that is shutting down is asked again. A change of its role restarts it,
/// which takes some tens of milliseconds.
const RESTART_PAUSE: Duration = Duration::from_millis(100);

/// When a job says which nodes it waits for. It must be before a command shows why a job waits;
/// lower names nodes whose daemon is only restarting.
const NOTICE_AFTER: Duration = Duration::from_secs(2);

impl JobActor {
    /// Unless the timer is dropped before, tells those who watch the job which nodes it waits for.
    pub(super) fn name_silent_nodes_later(
        &self,
        queries: &[(NodeUuid, FactQuery)],
        ctx: &mut Context<Self>,
    ) -> TimerHandle {
        let asked: BTreeSet<NodeUuid> = queries.iter().map(|(node, _)| *node).collect();
        ctx.after(NOTICE_AFTER, move |actor, _| {
            let state = actor.context.state();
            let silent = asked.iter().filter(|node| is_silent(&actor.context, **node));
            let nodes = gantry_ops::some_names(silent.map(|node| state.name_of_node(*node)));
            actor.names_silent_nodes.set(true);
            actor.tell(JobNews::Waits(Some(WaitReason::Answers { nodes })));
        })
    }
}

/// Asks for what an opcode wants to know when it has these facts, as things are in `state`.
pub(crate) async fn gather_more(
    context: MasterContext,
    op: &OpCode,
    state: &ClusterState,
    mut facts: Facts,
) -> Facts {
    for _ in 0..gantry_ops::more_rounds(op) {
        let more = gantry_ops::more_facts(op, state, &facts);
        facts = gather_also(context.clone(), more, facts).await;
    }
    facts
}

/// Adds the answers to these questions.
pub(crate) async fn gather_also(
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

/// Asks every node for all that is wanted of it.
pub(crate) async fn gather_facts(
    context: MasterContext,
    queries: Vec<(NodeUuid, FactQuery)>,
) -> Facts {
    let mut by_node: BTreeMap<NodeUuid, Vec<FactQuery>> = BTreeMap::new();
    let mut answers = Vec::new();
    for (node, query) in queries {
        if query == FactQuery::NewAuthority {
            answers.push((node, query, new_authority(&context).await));
            continue;
        }
        by_node.entry(node).or_default().push(query);
    }
    let gone = if by_node.len() < MANY { GONE_ANSWER } else { GONE_ANSWER_OF_MANY };
    let asked = by_node.into_iter().map(|(node, queries)| {
        let asked = context.system.remote::<GatherFacts>(node.into(), node_path(node));
        let context = &context;
        async move {
            let opened = match secrets::open_queries(context, &queries).await {
                Ok(opened) => opened,
                Err(fault) => return (node, queries, Ok(Err(fault))),
            };
            let within = |time| asked.ask(GatherFacts { queries: opened.clone() }, time);
            let ask = || async {
                // Each job that waits for a dead node would otherwise keep its locks for that long.
                let patience = match (is_gone(context, node), is_silent(context, node)) {
                    (true, _) => gone,
                    (false, true) => NODE_ANSWER + work(&queries),
                    (false, false) => FACTS_TIME.max(NODE_ANSWER + work(&queries)),
                };
                tokio::select! {
                    biased;
                    answer = within(patience) => answer,
                    () = goes_down(context, node) => within(gone).await,
                }
            };
            let began = tokio::time::Instant::now();
            let mut answer = ask().await;
            if answer.as_ref().is_err_and(is_stopping) {
                answer = past_restart(|| within(NODE_ANSWER + work(&queries))).await;
            }
            // A node that has just started may end its first connections for a newer certificate.
            let may_repeat =
                !queries.contains(&FactQuery::DelaySocket) && began.elapsed() < FACTS_TIME;
            if matches!(answer, Err(AskError::Unknown(_))) && may_repeat {
                answer = ask().await;
            }
            (node, queries, answer)
        }
    });
    for (node, queries, answer) in futures_util::future::join_all(asked).await {
        let facts = facts_from(&context, &queries, answer);
        answers.extend(queries.into_iter().zip(facts).map(|(query, fact)| (node, query, fact)));
    }
    for (_, query, fact) in &mut answers {
        secrets::receive_fact(&context, query, fact).await;
    }
    let seed = std::array::from_fn(|_| context.system.platform().random_u64());
    Facts { now: context.now(), seed, answers }
}

fn is_stopping(error: &AskError) -> bool {
    matches!(error, AskError::NotDelivered(NotDelivered::Stopped(_)))
}

/// Asks until the daemon is no longer shutting down, at most [`NODE_ANSWER`].
async fn past_restart<T, F>(ask: impl Fn() -> F) -> Result<T, AskError>
where
    F: Future<Output = Result<T, AskError>>,
{
    for _ in 0..NODE_ANSWER.as_millis() / RESTART_PAUSE.as_millis() {
        match ask().await {
            Err(error) if is_stopping(&error) => tokio::time::sleep(RESTART_PAUSE).await,
            answer => return answer,
        }
    }
    ask().await
}

/// Ends when a node that has just lost its connection counts as down; never if it comes back.
async fn goes_down(context: &MasterContext, node: NodeUuid) {
    let grace = context.absences.grace(node.into()).filter(|grace| !grace.is_zero());
    if let Some(grace) = grace.filter(|_| is_silent(context, node)) {
        tokio::time::sleep(grace).await;
        if is_gone(context, node) {
            return;
        }
    }
    std::future::pending::<()>().await;
}

/// Whether another node has no connection to this one.
pub(super) fn is_silent(context: &MasterContext, node: NodeUuid) -> bool {
    node != context.config.node && !context.is_connected(node.into())
}

/// How long the slowest of the answers may take, if it is of a kind that takes long.
fn work(queries: &[FactQuery]) -> Duration {
    let work = |query: &FactQuery| match query {
        FactQuery::Allocator { .. } => ALLOCATOR_TIME,
        FactQuery::Checkup(_) => gantry_model::rpc::facts::CHECKUP_TIME,
        FactQuery::Catalog { .. }
        | FactQuery::Victims { .. }
        | FactQuery::Backup { .. }
        | FactQuery::Offered { .. } => REPOSITORY_TIME,
        _ => Duration::ZERO,
    };
    queries.iter().map(work).max().unwrap_or_default()
}

/// Replaces the cluster key if the queries ask for a new authority. Anyone who stole the old
/// authority has that key, and could otherwise read the new one from a later copy of the log.
///
/// The error is the answer to the query.
pub(super) async fn rotate_key_for_authority(
    context: &MasterContext,
    queries: &[(NodeUuid, FactQuery)],
) -> Result<(), Facts> {
    let Some((node, query)) = queries.iter().find(|(_, query)| *query == FactQuery::NewAuthority)
    else {
        return Ok(());
    };
    let rotate = async {
        gantry_ops::may_replace_authority(&context.state())?;
        crate::keys::cluster_key::rotate(context).await
    };
    let Err(fault) = rotate.await else { return Ok(()) };
    let answers = vec![(*node, query.clone(), Fact::No { reason: fault.one_line() })];
    Err(Facts { answers, ..gather_facts(context.clone(), Vec::new()).await })
}

/// Makes an authority; until a step stores it, nothing has happened.
async fn new_authority(context: &MasterContext) -> Fact {
    match context.keys("create a new authority", |keys, state| keys.new_authority(state)).await {
        Ok(made) => Fact::NewAuthority(Box::new(made)),
        Err(fault) => Fact::No { reason: fault.one_line() },
    }
}

fn no_facts(queries: &[FactQuery], reason: &str) -> Vec<Fact> {
    let fact = Fact::Unreachable { reason: reason.to_owned() }.shortened();
    queries.iter().map(|_| fact.clone()).collect()
}

/// Sends a call and waits for its end. Only the node knows whether a long call makes progress, so
/// such a call is repeated until the node answers; the node executes it once.
pub(super) async fn call_node(
    context: MasterContext,
    node: NodeUuid,
    mut message: CallNode,
    trace: Option<TraceId>,
) -> CallEnd {
    if let Err(fault) = secrets::open_call(&context, &mut message.call).await {
        return CallEnd::NotSent(fault);
    }
    if message.call.class() != TimeoutClass::Long {
        return send(context, node, message, trace).await;
    }
    until_answered(|| send(context.clone(), node, message.clone(), trace)).await
}

async fn until_answered<F: Future<Output = CallEnd>>(mut send: impl FnMut() -> F) -> CallEnd {
    let mut was_sent = false;
    loop {
        match send().await {
            CallEnd::Late(_) => was_sent = true,
            CallEnd::NotSent(fault) | CallEnd::Off(fault) if was_sent => {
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
        && let Err(fault) = crate::requests::release(&context, node).await
    {
        return CallEnd::Failed(fault);
    }
    let of_node = |fault| of_node(&context, node, fault);
    if let Err(fault) = reach(&context, node).await {
        if is_off(&context, node) {
            return CallEnd::Off(of_node(fault));
        }
        let mut fault = of_node(fault);
        let name = context.state().name_of_node(node);
        fault.message +=
            &format!("; if its machine is dead, run `gnt-node modify --offline yes {name}`");
        return CallEnd::NotSent(fault);
    }
    let path = message.call.target().path(node);
    let timeout = message.call.timeout();
    let clock = context.system.platform().clock();
    let until = clock.now() + timeout;
    let parent = SpanId(message.step.job.0);
    let options = AskOptions {
        trace: trace.map(|trace| TraceContext { trace, parent }),
        ..AskOptions::within(timeout)
    };
    // Whether the node is there does not matter: one that is connected may keep silent for ever.
    let unknown = |fault| match (is_off(&context, node), clock.now() >= until) {
        (true, _) => CallEnd::GivenUp(of_node(fault)),
        (false, true) => CallEnd::Late(of_node(fault)),
        (false, false) => CallEnd::Unknown(of_node(fault)),
    };
    let callee = context.system.remote::<CallNode>(node.into(), path);
    let asked = async {
        match callee.ask_with(message.clone(), options.clone()).await {
            Err(error) if is_stopping(&error) && is_back(&context, node).await => {
                callee.ask_with(message, options).await
            }
            answer => answer,
        }
    };
    let answer = tokio::select! {
        biased;
        answer = asked => answer,
        () = forced_off(&context, node) => {
            let text = "it is being marked offline by force, and had not answered";
            return CallEnd::GivenUp(of_node(Fault::new(FaultCode::OutcomeUnknown, text)));
        }
    };
    match answer {
        Ok(Ok(outcome)) => CallEnd::Done(outcome),
        Ok(Err(fault)) => CallEnd::Failed(of_node(fault)),
        Err(error @ AskError::Unknown(_)) => unknown(Fault::from_ask(&error)),
        // It certainly was not begun, but the node is there: sending again is right.
        Err(AskError::NotDelivered(
            why @ (NotDelivered::MailboxFull(_) | NotDelivered::NoSuchActor(_)),
        )) => unknown(Fault::from_ask(&why.into())),
        Err(error @ AskError::NotStarted(_)) => unknown(Fault::from_ask(&error)),
        Err(error @ AskError::NotDelivered(_)) => {
            CallEnd::NotSent(of_node(Fault::from_ask(&error)))
        }
    }
}

/// Waits for a daemon that is shutting down; false if it does not restart.
async fn is_back(context: &MasterContext, node: NodeUuid) -> bool {
    let asked = context.system.remote::<GatherFacts>(node.into(), node_path(node));
    past_restart(|| asked.ask(GatherFacts { queries: Vec::new() }, NODE_ANSWER)).await.is_ok()
}

/// Ends when somebody marks the node offline by force.
async fn forced_off(context: &MasterContext, node: NodeUuid) {
    loop {
        tokio::time::sleep(FORCED_LOOK).await;
        if context.state().is_forced_off(node) {
            return;
        }
    }
}

/// A text of a node, with names instead of ids. Paths keep theirs, or nobody could find the files.
fn named(state: &ClusterState, text: &str) -> String {
    let word = |word: &str| {
        if word.contains('/') { word.to_owned() } else { with_names(word, |id| state.name_of(id)) }
    };
    text.split_inclusive(' ').map(word).collect()
}

/// Adds what a node does not know: its own name, and the names of the ids that it mentions.
fn of_node(context: &MasterContext, node: NodeUuid, mut fault: Fault) -> Fault {
    let state = context.state();
    for text in std::iter::once(&mut fault.message).chain(&mut fault.chain) {
        *text = named(&state, text);
    }
    if let Some(node) = state.nodes.get(&node) {
        fault.message = format!("node {}: {}", node.name, fault.message);
    }
    fault
}

/// Whether jobs stop waiting for a node that does not answer.
pub(super) fn is_off(context: &MasterContext, node: NodeUuid) -> bool {
    context.state().is_given_up(node)
}

/// Whether a node is not connected, and there is no reason to wait for it.
fn is_gone(context: &MasterContext, node: NodeUuid) -> bool {
    let is_offline = || context.state().nodes.get(&node).is_some_and(|node| node.offline);
    is_silent(context, node)
        && (is_off(context, node) || is_offline() || context.absences.is_down(node.into()))
}

/// Waits until a node answers, at most [`NODE_ANSWER`].
async fn reach(context: &MasterContext, node: NodeUuid) -> Result<(), Fault> {
    let id: NodeId = node.into();
    if id == context.system.node() || context.is_connected(id) {
        return Ok(());
    }
    let patience = if is_gone(context, node) { GONE_ANSWER } else { NODE_ANSWER };
    let asked = context
        .system
        .remote::<GatherFacts>(id, node_path(node))
        .ask(GatherFacts { queries: Vec::new() }, patience);
    match asked.await {
        Ok(_) => Ok(()),
        Err(error) => Err(Fault::from_ask(&error)),
    }
}

/// One fact for each query.
fn facts_from(
    context: &MasterContext,
    queries: &[FactQuery],
    answer: Result<Result<Vec<Fact>, Fault>, AskError>,
) -> Vec<Fact> {
    match answer {
        Ok(Ok(facts)) if facts.len() == queries.len() => {
            let named = |fact| match fact {
                Fact::No { reason } => Fact::No { reason: named(&context.state(), &reason) },
                fact => fact,
            };
            facts.into_iter().map(Fact::shortened).map(named).collect()
        }
        Ok(Ok(_)) => no_facts(queries, "it returned the wrong number of answers"),
        Ok(Err(fault)) => no_facts(queries, &fault.shortened().one_line()),
        Err(error) => no_facts(queries, &error.reason()),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn end_after(ends: &[fn(Fault) -> CallEnd]) -> CallEnd {
        let mut ends = ends.iter().map(|end| end(Fault::new(FaultCode::InternalError, "why")));
        let ending = until_answered(|| std::future::ready(ends.next().expect("sent too often")));
        ending.now_or_never().expect("nothing waits")
    }

    #[tokio::test(start_paused = true)]
    async fn a_daemon_that_restarts_is_waited_for_but_not_for_ever() {
        for (n_refusals, is_answered) in [(3, true), (u32::MAX, false)] {
            let n_asked = std::cell::Cell::new(0);
            let answer = past_restart(|| async {
                if n_asked.replace(n_asked.get() + 1) < n_refusals {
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
            end_after(&[CallEnd::Late, CallEnd::Late, CallEnd::Failed]),
            CallEnd::Failed(_)
        ));
    }

    #[test]
    fn a_call_that_was_sent_once_never_counts_as_not_sent() {
        assert!(matches!(end_after(&[CallEnd::NotSent]), CallEnd::NotSent(_)));
        assert!(matches!(end_after(&[CallEnd::Late, CallEnd::NotSent]), CallEnd::Unknown(_)));
    }
}
