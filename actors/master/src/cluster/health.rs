//! Keeps the result of `gnt-cluster verify` up to date, and answers health queries with it.
//!
//! The checks are in `gantry_ops::verify`. This module decides when they run and which nodes are
//! examined again, and tracks the age of each finding. Nothing is persisted: a new master starts
//! from scratch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gantry_engine::query::ObservedState;
use gantry_engine::state::ClusterState;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::plan::ChangedObject;
use gantry_model::messages::{Event, EventKind, QueryHealth, cluster_path};
use gantry_model::names::InstanceName;
use gantry_model::rpc::facts::FactQuery;
use gantry_model::units::{Millis, Timestamp};
use gantry_model::verify::{
    Code, Finding, HealthCheck, ObjectType, VerifyReport, VerifyReportPart,
};
use gantry_ops::verify;
use gantry_ops::verify::incidents::Survey;
use gantry_ops::verify::{ActiveChanges, CheckDepth, Evidence, HealthCheckRecord};
use gantry_runtime::{BlockingClass, Context, Handler, LocalRef, Reply};
use gantry_store::Snapshot;
use parking_lot::Mutex;

use super::ClusterActor;
use super::query_pool::is_read_only;
use crate::context::MasterContext;
use crate::fan_out::join_limited_notifying;
use crate::job::gather_facts;

/// How often to poll for changes. A longer interval makes "first seen" less exact.
const TICK_INTERVAL: Duration = Duration::from_secs(5);

/// The delay after a health check is this many times its duration, so that a busy cluster spends
/// about two percent of a core on health checks.
const DELAY_FACTOR: u32 = 50;

/// The number of ticks between health checks while nothing changes. A higher value delays noticing
/// a repaired node.
const QUIET_TICKS: u32 = 12;

/// How long the examination of a healthy node stays valid. A lower value makes LVM scan its devices
/// more often.
const EXAMINED_AGE_MAX: Millis = Millis(5 * 60_000);

/// Maximum age of the examination of a node with findings, for background checks.
const SUSPECT_AGE: Millis = Millis(60_000);

/// Replaces [`SUSPECT_AGE`] when a read-only client asks. Such clients must not keep nodes busy.
const SUSPECT_AGE_FOR_READERS: Millis = Millis(10_000);

/// How long a health check waits for nodes to respond. After that it uses their previous results.
const EXAMINE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long [`EXAMINE_TIMEOUT`] is postponed while nodes wait for their turn. With a lower value,
/// nodes that hang make healthy ones overdue; with a higher one, the client's request times out.
const TURN_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a health check waits for a compute thread.
const COMPUTE_TIMEOUT: Duration = Duration::from_secs(30);

/// The state that is kept between health checks.
#[derive(Default)]
pub(super) struct Health {
    examined: Mutex<BTreeMap<NodeUuid, Arc<HealthCheckRecord>>>,
    /// The nodes that are being examined. Each node has at most one examination in flight.
    in_flight: tokio::sync::watch::Sender<BTreeSet<NodeUuid>>,
    /// Examination results from before this time are stale.
    stale_before: Mutex<Option<Timestamp>>,
    /// Held while checks run, so that an older verdict never replaces a newer one.
    tracker: tokio::sync::Mutex<FindingTracker>,
    /// The nodes that the last verdict mentions.
    suspects: Mutex<BTreeSet<NodeUuid>>,
}

#[derive(Default)]
struct FindingTracker {
    /// The first occurrence and the cause of each finding, by object, code and text.
    findings: BTreeMap<(String, Code, String), (Timestamp, Option<String>)>,
    /// The length of the history at the last health check.
    position: Option<u64>,
}

impl Health {
    /// Marks all examination results as stale. Called after a job has examined the nodes itself, so
    /// that its findings also appear here.
    pub(super) fn invalidate_all(&self, now: Timestamp) {
        *self.stale_before.lock() = Some(now);
    }
}

/// The state of the background polling: the last fingerprint, and the ticks since it was checked.
#[derive(Clone, Copy, Default)]
pub(super) struct PollState {
    fingerprint: (u64, usize, usize),
    n_quiet: u32,
}

/// A cheap fingerprint that changes with the configuration, guests, connections and disk health.
fn change_fingerprint(state: &ClusterState, observed: &ObservedState) -> (u64, usize, usize) {
    let nodes = state.nodes.keys().filter_map(|node| observed.node(*node));
    let troubles: Vec<_> = nodes
        .filter(|node| node.connected)
        .map(|node| node.info.disk_problems.len() + node.info.storage_problems.len())
        .collect();
    (state.history.count, troubles.len(), troubles.iter().sum())
}

impl ClusterActor {
    /// Runs a health check whenever something changes, for the lifetime of this actor.
    pub(super) fn watch_health(
        &self,
        poll_state: PollState,
        delay: Duration,
        ctx: &mut Context<Self>,
    ) {
        ctx.after(delay.clamp(TICK_INTERVAL, TICK_INTERVAL * QUIET_TICKS), move |actor, ctx| {
            let current = change_fingerprint(&actor.context.state(), &actor.observed);
            let is_quiet = current == poll_state.fingerprint && !actor.context.surveys.is_wanted();
            if is_quiet && poll_state.n_quiet < QUIET_TICKS {
                let poll_state =
                    PollState { fingerprint: current, n_quiet: poll_state.n_quiet + 1 };
                return actor.watch_health(poll_state, TICK_INTERVAL, ctx);
            }
            let began = tokio::time::Instant::now();
            let poll_state = PollState { fingerprint: current, n_quiet: 0 };
            let check = actor.new_health_check(ctx);
            let checking = async move { check.evaluate(check.examine(SUSPECT_AGE).await?).await };
            ctx.spawn_then(checking, move |actor, verdict, ctx| {
                if let Err(fault) = verdict {
                    tracing::debug!(fault = fault.one_line(), "the cluster was not verified");
                }
                actor.watch_health(poll_state, began.elapsed() * DELAY_FACTOR, ctx);
            });
        })
        .detach();
    }

    fn new_health_check(&self, ctx: &Context<Self>) -> HealthCheckRun {
        HealthCheckRun {
            context: self.context.clone(),
            health: Arc::clone(&self.health),
            actor: ctx.local(),
        }
    }
}

/// One health check of the cluster, which runs outside the actor.
struct HealthCheckRun {
    context: MasterContext,
    health: Arc<Health>,
    actor: LocalRef<ClusterActor>,
}

impl HealthCheckRun {
    /// A consistent snapshot of the cluster state and the nodes' reports.
    async fn gather_evidence(&self) -> Result<(Snapshot, Evidence), Fault> {
        let (send, receive) = tokio::sync::oneshot::channel();
        // If the actor is gone, the sender is dropped and receiving fails.
        let _sent = self.actor.act(move |actor, _| {
            drop(send.send((actor.context.state(), Arc::clone(&actor.observed))));
        });
        let gone = |_| Fault::new(FaultCode::NotStarted, "the master is busy or has changed");
        let (state, observed) = receive.await.map_err(gone)?;
        let health_checks = self.health.examined.lock().clone();
        let (overdue, active_changes) = Default::default();
        Ok((
            state,
            Evidence {
                observed,
                health_checks,
                overdue,
                active_changes,
                depth: CheckDepth::Routine,
            },
        ))
    }

    /// Examines the nodes whose last result is old or belongs to another configuration. For nodes
    /// with findings the age limit is `suspect_age`, because the operator may just have repaired
    /// them. Returns the nodes that have not responded within [`EXAMINE_TIMEOUT`].
    async fn examine(&self, suspect_age: Millis) -> Result<BTreeSet<NodeUuid>, Fault> {
        let Self { context, health, .. } = self;
        let (state, evidence) = self.gather_evidence().await?;
        let now = context.now();
        let suspects = health.suspects.lock().clone();
        let stale_before = health.stale_before.lock().filter(|at| *at <= now);
        let select_due = move || {
            let reaches =
                |node| state.nodes.get(&node).is_some_and(|node| evidence.is_reachable(node));
            let mut due = verify::build_health_checks(&state, CheckDepth::Routine, &reaches);
            due.retain(|node, request| {
                let last = evidence
                    .health_checks
                    .get(node)
                    .filter(|last| Some(last.received_at) >= stale_before);
                let is_suspect = suspects.contains(node)
                    || last.is_some_and(|last| last.has_unreachable_neighbor());
                let age = if is_suspect { suspect_age } else { EXAMINED_AGE_MAX };
                last.is_none_or(|last| {
                    last.received_at.has_passed(age, now) || !last.is_complete_for(request)
                })
            });
            (due, ActiveChanges::default().with_running_jobs(&state), state)
        };
        let (due, work, before) = compute(context, select_due).await?;
        let mut pending = BTreeSet::new();
        let mut in_flight = health.in_flight.subscribe();
        pending.extend(due.keys().copied());
        let context = context.clone();
        let health = Arc::clone(health);
        let (send, begun) = tokio::sync::oneshot::channel();
        let (send_started, all_started) = tokio::sync::oneshot::channel();
        // The actor owns this task, so that late results are kept even if the caller stops waiting.
        let _sent = self.actor.act(move |_, ctx| {
            let mut due = due;
            health.in_flight.send_modify(|in_flight| due.retain(|node, _| in_flight.insert(*node)));
            let _sent = send.send(());
            let examining = async move {
                let examine = |(node, request)| {
                    examine_node(&context, &health, &before, &work, node, request)
                };
                let examinations: Vec<_> = due.into_iter().map(examine).collect();
                join_limited_notifying(examinations, send_started).await;
            };
            ctx.spawn_then(examining, |_, (), _| {});
        });
        let _gone = begun.await;
        // The time that a node waits for its turn must not count against it.
        drop(tokio::time::timeout(TURN_TIMEOUT, all_started).await);
        let done = in_flight.wait_for(|in_flight| in_flight.is_disjoint(&pending));
        drop(tokio::time::timeout(EXAMINE_TIMEOUT, done).await);
        pending.retain(|node| in_flight.borrow().contains(node));
        Ok(pending)
    }

    /// Runs all checks on the current state and the latest examination results.
    async fn evaluate(&self, overdue: BTreeSet<NodeUuid>) -> Result<VerifyReport, Fault> {
        let Self { context, health, .. } = self;
        let mut tracker = health.tracker.lock().await;
        let (state, evidence) = self.gather_evidence().await?;
        let now = context.now();
        let checked = state.clone();
        let tasks = context.tasks.list();
        let check = move || {
            let evidence = Evidence {
                overdue,
                active_changes: ActiveChanges::default().with_running_jobs(&checked),
                ..evidence
            };
            let mut config = verify::check_config(&checked, &evidence.active_changes, now)?;
            verify::add_master_tasks(&mut config, &tasks);
            let mut parts = vec![config];
            parts.extend(verify::check_groups(&checked, &evidence, None)?);
            let suspects = suspect_nodes(&checked, &parts);
            let has_receivers = !checked.notifications.receivers.is_empty();
            let survey = has_receivers.then(|| Survey::new(&checked, &evidence, &parts));
            parts.iter_mut().for_each(verify::truncate_findings);
            Ok::<_, Fault>((VerifyReport { now, parts }, suspects, survey))
        };
        let (mut verdict, suspects, survey) = compute(context, check).await??;
        if let Some(survey) = survey {
            context.surveys.publish(survey);
        }
        tracker.annotate(context, &state, &mut verdict).await;
        *health.suspects.lock() = suspects;
        health.examined.lock().retain(|node, _| state.nodes.contains_key(node));
        Ok(verdict)
    }
}

async fn compute<T: Send + 'static>(
    context: &MasterContext,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Fault> {
    let platform = context.system.platform();
    let path = cluster_path();
    let name = "verify the cluster";
    let deadline = platform.clock().now() + COMPUTE_TIMEOUT;
    let done = platform.run_blocking(BlockingClass::Compute, name, path.as_str(), deadline, work);
    done.await.map_err(|error| Fault::from_error(FaultCode::NotStarted, name, &error))
}

async fn examine_node(
    context: &MasterContext,
    health: &Health,
    before: &ClusterState,
    work: &ActiveChanges,
    node: NodeUuid,
    request: HealthCheck,
) {
    let query = FactQuery::HealthCheck(Box::new(request));
    let mut facts = gather_facts(context.clone(), vec![(node, query)]).await;
    health.in_flight.send_modify(|in_flight| in_flight.retain(|other| *other != node));
    let Some((_, FactQuery::HealthCheck(request), answer)) = facts.answers.pop() else { return };
    let work = work.clone().with_running_jobs(&context.state());
    let mut examined =
        HealthCheckRecord::new(&request, answer, facts.now, !work.nodes.contains(&node));
    let changing = work.instances.iter().filter_map(|name| before.instance_by_name(name));
    for disk in changing.flat_map(|instance| &instance.disks) {
        examined.forget_disk(disk.uuid);
    }
    health.examined.lock().insert(node, Arc::new(examined));
}

/// The nodes whose examination may have led to a finding.
fn suspect_nodes(state: &ClusterState, parts: &[VerifyReportPart]) -> BTreeSet<NodeUuid> {
    let mut nodes = BTreeSet::new();
    for part in parts {
        for Finding { object, problem, .. } in &part.findings {
            match problem.code {
                Code::InstanceMissingDisk | Code::InstanceFaultyDisk => {
                    nodes.extend(
                        state
                            .find_instance(object)
                            .into_iter()
                            .flat_map(|instance| instance.nodes()),
                    );
                }
                Code::NodeN1 | Code::ExTags => {}
                // The node is still being examined. Asking at every check would keep it overdue.
                Code::NodeRpc if !problem.is_error => {}
                // These checks compare the nodes of a group.
                Code::NodeOs
                | Code::NodeDrbdVersion
                | Code::GroupDifferentPvSize
                | Code::GroupStorage
                | Code::ClusterClientCert => {
                    nodes.extend(
                        part.nodes.iter().filter_map(|(name, _)| state.node_names.get(name)),
                    );
                }
                code if code.object_type() == ObjectType::Node => {
                    nodes.extend(state.find_node(object).map(|node| node.uuid));
                }
                _ => {}
            }
        }
    }
    nodes
}

impl FindingTracker {
    /// Gives each finding its age and cause, and forgets those that are gone.
    async fn annotate(
        &mut self,
        context: &MasterContext,
        state: &ClusterState,
        verdict: &mut VerifyReport,
    ) {
        let mut earlier = std::mem::take(&mut self.findings);
        let mut events = None;
        let position = self.position.replace(state.history.count);
        for finding in verdict.parts.iter_mut().flat_map(|part| &mut part.findings) {
            let key = (finding.object.clone(), finding.problem.code, finding.problem.text.clone());
            let (since, cause) = match earlier.remove(&key) {
                Some(tracked) => tracked,
                None => {
                    if let (None, Some(position)) = (&events, position) {
                        // A finding is worth reporting even if its cause cannot be read.
                        let read = super::events::read_events_since(context, state, position).await;
                        events = Some(read.unwrap_or_default());
                    }
                    let mut events = events.iter().flatten();
                    (verdict.now, events.find_map(|event| describe_cause(state, finding, event)))
                }
            };
            finding.since = Some(since);
            finding.cause = cause.clone().or_else(|| guest_kill_cause(state, finding));
            self.findings.insert(key, (since, cause));
        }
        // Instances that jobs are changing were not checked, so their findings may still hold.
        let changing = ActiveChanges::default().with_running_jobs(state).instances;
        let is_changing = |object: &str| {
            object.parse().is_ok_and(|name| changing.contains::<InstanceName>(&name))
        };
        self.findings.extend(earlier.into_iter().filter(|((object, ..), _)| is_changing(object)));
    }
}

/// The signal that killed the guest of an instance that is down. The log may record it slightly
/// after the finding first appears.
fn guest_kill_cause(state: &ClusterState, finding: &Finding) -> Option<String> {
    let is_down = finding.problem.code == Code::InstanceDown;
    if !is_down {
        return None;
    }
    let instance = state.find_instance(&finding.object).ok()?;
    let last =
        state.last_transition(instance.uuid).filter(|last| last.epoch == instance.run_epoch)?;
    Some(format!("its guest was killed by signal {}", last.signal?))
}

/// Describes the event, if it may have caused the finding.
fn describe_cause(state: &ClusterState, finding: &Finding, event: &Event) -> Option<String> {
    let name = &finding.object;
    let code = finding.problem.code;
    let EventKind::Change { author, changes, .. } = &event.what else { return None };
    let is_own = |object: &ChangedObject| object.name() == name;
    let is_setting =
        |object: &ChangedObject| matches!(object, ChangedObject::Cluster | ChangedObject::Group(_));
    let is_its_node = |object: &ChangedObject| {
        let mut nodes = state.find_instance(name).into_iter().flat_map(|instance| instance.nodes());
        nodes.any(|node| *object == ChangedObject::Node(state.name_of_node(node)))
    };
    let matters = |object: &ChangedObject| match code {
        Code::ClusterCfg => is_setting(object) || matches!(object, ChangedObject::Node(_)),
        Code::InstanceBadNode | Code::InstanceSplitGroups => is_own(object) || is_its_node(object),
        Code::InstancePolicy | Code::InstanceUnsuitableNode | Code::InstanceMissingCfgParameter => {
            is_own(object) || is_setting(object)
        }
        Code::NodeN1 | Code::ExTags => !matches!(object, ChangedObject::Network(_)),
        Code::NodeOobPath | Code::NodeUserScripts | Code::NodeDrbdHelper => {
            is_own(object) || is_setting(object)
        }
        // Faults on a machine are not caused by the configuration.
        _ => false,
    };
    // A start or a stop only changes how much memory is needed.
    let is_power = |field: &str| ["admin_state", "run_epoch"].contains(&field);
    let mut changes =
        changes.iter().filter(|change| code == Code::NodeN1 || !is_power(&change.field));
    (author.job.is_some() && changes.any(|change| matters(&change.object)))
        .then(|| author.to_string())
}

impl Handler<QueryHealth> for ClusterActor {
    fn handle(
        &mut self,
        message: QueryHealth,
        reply: Reply<Result<VerifyReport, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let admitted = self.context.verified_state().and_then(|state| {
            let group =
                message.group.map(|name| state.find_group(&name).map(|group| group.name.clone()));
            Ok((group.transpose()?, self.query_pool.admit(ctx.delivery())?))
        });
        let (group, permit) = match admitted {
            Ok(admitted) => admitted,
            Err(fault) => return reply.send(Err(fault)),
        };
        let age = if is_read_only(ctx.delivery()) { SUSPECT_AGE_FOR_READERS } else { Millis(0) };
        let check = self.new_health_check(ctx);
        let answering = async move {
            let _turn = permit.acquire().await;
            let mut verdict = check.evaluate(check.examine(age).await?).await?;
            verdict.parts.retain(|part| group.is_none() || part.group == group);
            Ok(verdict)
        };
        ctx.spawn_then(answering, |_, verdict, _| reply.send(verdict));
    }
}

#[cfg(test)]
mod tests {
    use gantry_engine::state::ClusterState;
    use gantry_model::verify::Problem;

    use super::*;

    #[test]
    fn a_node_is_not_examined_again_only_because_it_was_slow() {
        let mut state = ClusterState::default();
        let node = NodeUuid(uuid::Uuid::from_u128(1));
        let name: gantry_model::names::NodeName = "slow".parse().expect("valid");
        let group = gantry_model::ids::GroupUuid(node.0);
        let member =
            gantry_model::config::Node::new(node, name.clone(), String::new(), group, Timestamp(0));
        state.nodes.insert(node, Arc::new(member));
        state.node_names.insert(name, node);
        let n_suspects = |is_error| {
            let problem =
                Problem::new(Code::NodeRpc, String::new(), String::new()).error_if(is_error);
            let finding = Finding { object: "slow".to_owned(), problem, since: None, cause: None };
            suspect_nodes(
                &state,
                &[VerifyReportPart { findings: vec![finding], ..Default::default() }],
            )
            .len()
        };
        assert_eq!([false, true].map(n_suspects), [0, 1]);
    }
}
