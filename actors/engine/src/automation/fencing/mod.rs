//! Automatic fencing of unresponsive nodes and failover of their instances.
//!
//! An unresponsive node may still be running its guests, and a guest must never run twice. So its
//! instances fail over only after a proof: its controller confirms that it is off, or a lease that
//! its watchdog enforces has expired.
//!
//! The power-off and the failovers are ordinary jobs, which the next leader finds by their origin.
//! They are submitted together, and each failover depends on the success of the power-off.
//!
//! This module does no I/O. The caller polls the nodes and then calls [`Fencing::step`].

mod lease_timers;
#[cfg(test)]
mod model_check;
mod shutdown;

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::config::{Instance, Node};
use gantry_model::fencing::Proof;
use gantry_model::ids::{JobId, NodeUuid};
use gantry_model::jobs::JobRecord;
use gantry_model::jobs::Origin;
use gantry_model::lease::Lease;
use gantry_model::names::NodeName;
use gantry_model::oob::OobAction;
use gantry_model::opcodes::{
    ClusterSetParams, Dependency, InstanceFailover, JobStatus, NewJob, OobCommand, OpCode,
    OpCommon, OpRequest, OrderDirection, OrderedRequest, Precondition, SHUTDOWN_TIMEOUT,
    in_start_order,
};
use gantry_model::reasons::Reason;
use gantry_model::units::{Millis, Timestamp};

pub use self::lease_timers::LeaseTimers;
use crate::state::ClusterState;

/// The source in the reason trail of all fencing jobs.
const FENCING_SOURCE: &str = "gantry:master:fencing";

/// The interval between polls, and the time that a node has to answer one. Silence is counted in
/// polls, so a master that was frozen does not hold that time against the nodes.
pub const POLL_INTERVAL: Millis = Millis(2_000);

/// A node is fenced after it misses this many polls in a row, unless it has announced its absence.
/// A lower value would not outlast a network outage of ten seconds and the reconnect after it; a
/// higher one keeps instances down longer.
pub const MISSED_POLLS_MAX: u64 = 7;

/// No node is fenced if more than this many are silent. The likely cause is then a switch, a whole
/// server room or the leader itself, and powering nodes off would make things worse.
const SILENT_NODES_MAX: usize = 3;

/// The delay after the first failure. It doubles with each further failure.
const RETRY_DELAY_FIRST: Millis = Millis(60_000);

/// The longest retry delay. By then an administrator has to step in, and a longer delay would
/// postpone the retry after the administrator has repaired the cause.
const RETRY_DELAY_MAX: Millis = Millis(3_600_000);

/// The priority of fencing jobs. It is high because users are waiting for these instances.
const PRIORITY: i8 = -10;

/// An action for the caller to take, or a condition to report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FencingEffect {
    /// Submit these jobs as one batch.
    Submit {
        node: NodeName,
        /// The jobs, in submission order.
        jobs: Vec<NewJob>,
        /// The failovers name no targets. The caller chooses them for a first attempt, because that
        /// is faster. In a retry, each job asks all nodes whether they can run its guest.
        is_retry: bool,
    },
    /// Fence the node as soon as this lease has expired.
    AwaitExpiry { node: NodeUuid, lease: Lease },
    /// Too many nodes are silent, so the leader or the network is probably at fault. No node is
    /// fenced.
    TooManySilent { silent: Vec<NodeName> },
    /// A job of an earlier attempt has failed. The instances stay where they are until the retry.
    Failed {
        node: NodeName,
        job: JobId,
        /// When the retry is due.
        retry_at: Timestamp,
    },
}

/// Counts the consecutive polls that each node has missed. A new leader starts from zero.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Fencing {
    silent: BTreeMap<NodeUuid, Silence>,
    /// The nodes that may have stopped while there was no master to announce it to.
    excused: BTreeSet<NodeUuid>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Silence {
    n_missed_polls: u64,
    /// The newest job when it began. The failures of earlier incidents delay nothing.
    last_job: JobId,
}

impl Fencing {
    /// The nodes that have missed the last poll.
    #[must_use]
    pub fn silent_nodes(&self) -> Vec<NodeUuid> {
        self.silent.keys().copied().collect()
    }

    /// Records that a node has answered another voter.
    pub fn mark_alive(&mut self, node: NodeUuid) {
        self.silent.remove(&node);
    }

    /// Treats all nodes as absent if a majority of `voters` is, because the last nodes of a cluster
    /// that stops cannot announce that. Call it for each poll, before any absence is ended.
    pub fn update_excused(
        &mut self,
        state: &ClusterState,
        voters: &BTreeSet<NodeUuid>,
        answered: &BTreeSet<NodeUuid>,
    ) {
        let nodes = voters.iter().filter_map(|voter| state.nodes.get(voter));
        if nodes.filter(|node| node.fencing.absence.is_some()).count() * 2 > voters.len() {
            self.excused = state.nodes.keys().copied().collect();
        } else {
            self.excused.retain(|node| !answered.contains(node));
        }
    }

    /// Handles one poll of all online nodes, to which the nodes in `answered` responded.
    #[must_use]
    pub fn step(
        &mut self,
        state: &ClusterState,
        answered: &BTreeSet<NodeUuid>,
        now: Timestamp,
    ) -> Vec<FencingEffect> {
        if !state.has_auto_failover() || state.has_ended() {
            self.silent.clear();
            return Vec::new();
        }
        let others: BTreeSet<NodeUuid> = state.other_online_nodes().map(|node| node.uuid).collect();
        self.silent.retain(|node, _| others.contains(node) && !answered.contains(node));
        for node in others.difference(answered) {
            let begun = Silence { n_missed_polls: 0, last_job: state.last_job };
            self.silent.entry(*node).or_insert(begun).n_missed_polls += 1;
        }
        let poll = PollResult { state, answered, now };
        let mut effects = self.plan_fencing(&poll, others.len());
        effects.extend(state.nodes.values().filter_map(|node| poll.plan_failovers(node)));
        effects
    }

    fn plan_fencing(&self, poll: &PollResult<'_>, n_polled: usize) -> Vec<FencingEffect> {
        let state = poll.state;
        let mut unexpected = Vec::new();
        let mut due = Vec::new();
        for node in state.other_online_nodes() {
            let Some(silence) = self.silent.get(&node.uuid) else { continue };
            let silent_for = Millis(silence.n_missed_polls * POLL_INTERVAL.0);
            let is_announced = node.fencing.absence.is_some()
                || node.in_maintenance
                || self.excused.contains(&node.uuid);
            if is_announced && silent_for < state.node_parameters(node).reboot_timeout.millis() {
                continue;
            }
            unexpected.push(node.name.clone());
            if silence.n_missed_polls >= MISSED_POLLS_MAX && state.has_fencing_method(node) {
                due.push((node, silence.last_job));
            }
        }
        let mut due = due.into_iter().filter(|(node, _)| !poll.failovers(node).is_empty());
        if unexpected.len() * 2 > n_polled || unexpected.len() > SILENT_NODES_MAX {
            let effect = due.next().map(|_| FencingEffect::TooManySilent { silent: unexpected });
            return effect.into_iter().collect();
        }
        let mut effects = Vec::new();
        for (node, last_job) in due {
            if let Some(lease) = node.fencing.armed_lease() {
                effects.push(FencingEffect::AwaitExpiry { node: node.uuid, lease });
            }
            if state.can_fence_by_power(node) {
                effects.extend(poll.plan_power_off(node, last_job));
            }
        }
        effects
    }
}

impl ClusterState {
    /// The last job that has tried to fence a node by power and has ended, if it has failed.
    #[must_use]
    pub fn failed_power_off(&self, node: &Node) -> Option<JobId> {
        let mut ended = self.jobs.values().rev().filter(|job| job.status().is_final());
        let last =
            ended.find(|job| is_power_off_job(job) && is_fencing_job_for(job, &node.name))?;
        (last.status() != JobStatus::Success).then_some(last.id)
    }

    /// Returns all online nodes except the master.
    pub fn other_online_nodes(&self) -> impl Iterator<Item = &Node> {
        let nodes = self.nodes.values().map(AsRef::as_ref);
        nodes.filter(|node: &&Node| !node.offline && self.master != Some(node.uuid))
    }
}

/// The result of one poll, from which the fencing jobs are planned.
struct PollResult<'a> {
    state: &'a ClusterState,
    answered: &'a BTreeSet<NodeUuid>,
    now: Timestamp,
}

impl PollResult<'_> {
    /// Plans the power-off of a silent node and the failovers that follow it. Jobs up to `last_job`
    /// belong to earlier incidents.
    fn plan_power_off(&self, node: &Node, last_job: JobId) -> Option<FencingEffect> {
        let mut earlier = self.finished_jobs(node)?;
        earlier.retain(|job| job.id > last_job && is_power_off_job(job));
        if let Some(failure) = self.await_retry(node, &earlier) {
            return Some(failure);
        }
        let mut jobs = self.failover_jobs(node, self.failovers(node));
        if node.master_candidate {
            jobs.extend(self.refill_pool_job(node));
        }
        // All of them depend on the power-off job, which is the first of the batch.
        for (back, job) in (1..).zip(&mut jobs) {
            let states = vec![JobStatus::Success];
            let on_power_off = Dependency { job: JobId(0), states, back: Some(back) };
            job.ops[0].common.depends.insert(0, on_power_off);
        }
        jobs.insert(0, self.power_off_job(node));
        Some(FencingEffect::Submit { node: node.name.clone(), jobs, is_retry: false })
    }

    /// Plans the failovers of the instances that are still on a fenced node.
    fn plan_failovers(&self, node: &Node) -> Option<FencingEffect> {
        let fenced = node.fencing.fenced?;
        if fenced.proof == Proof::PoweredOff && node.powered {
            return None;
        }
        let failovers = self.failovers(node);
        if failovers.is_empty() {
            return None;
        }
        let mut earlier = self.finished_jobs(node)?;
        earlier.retain(|job| job.id > fenced.last_job);
        if let Some(failure) = self.await_retry(node, &earlier) {
            return Some(failure);
        }
        let is_retry = fenced.proof == Proof::PoweredOff || !earlier.is_empty();
        let mut jobs = self.failover_jobs(node, failovers);
        if !is_retry {
            jobs.extend(self.refill_pool_job(node));
        }
        Some(FencingEffect::Submit { node: node.name.clone(), jobs, is_retry })
    }

    /// The fencing jobs for a node, oldest first. `None` while one of them is unfinished.
    fn finished_jobs(&self, node: &Node) -> Option<Vec<&JobRecord>> {
        let jobs = self.state.jobs.values().filter(|job| is_fencing_job_for(job, &node.name));
        jobs.map(|job| job.status().is_final().then_some(job.as_ref())).collect()
    }

    /// Returns the last failure among `jobs`, unless its retry is due.
    fn await_retry(&self, node: &Node, jobs: &[&JobRecord]) -> Option<FencingEffect> {
        let failed = || jobs.iter().filter(|job| job.status() != JobStatus::Success);
        let last = failed().next_back()?;
        // The jobs of one submission count as one attempt.
        let attempts: BTreeSet<Timestamp> = failed().map(|job| job.received).collect();
        let delay = retry_delay(attempts.len());
        let end = last.end.unwrap_or(last.received);
        let retry_at = Timestamp(end.0.saturating_add(delay.0 * 1000));
        let failure = FencingEffect::Failed { node: node.name.clone(), job: last.id, retry_at };
        (!end.has_passed(delay, self.now)).then_some(failure)
    }

    fn failover_jobs(&self, node: &Node, failovers: Vec<InstanceFailover>) -> Vec<NewJob> {
        let request = |op: InstanceFailover| {
            let name = op.instance_name.clone();
            let instance = self.state.instance_by_name(&name);
            // An operator may be faster, and the instance must not move a second time.
            // A precondition must already hold when the job is submitted.
            let is_still_out = Precondition::PrimaryOut { instance: name, offline: true };
            let expected = Vec::from_iter(node.offline.then_some(is_still_out));
            let common = OpCommon { expected, ..self.op_common(node) };
            OrderedRequest {
                label: op.instance_name.to_string(),
                start: instance.map(|instance| instance.settings.start).unwrap_or_default(),
                request: OpRequest { op: op.into(), common },
            }
        };
        let requests = failovers.into_iter().map(request).collect();
        let ordered = in_start_order(requests, OrderDirection::Start);
        ordered.into_iter().map(|(_, request)| NewJob { ops: vec![request] }).collect()
    }

    /// Builds the job that powers the node off, confirms it and marks the node offline.
    fn power_off_job(&self, node: &Node) -> NewJob {
        let off = OobCommand {
            ignore_status: true,
            prove: true,
            ..OobCommand::new(OobAction::PowerOff, vec![node.name.clone()])
        };
        NewJob { ops: vec![OpRequest { op: off.into(), common: self.op_common(node) }] }
    }

    /// Builds a job that refills the candidate pool if losing the node leaves it too small. It
    /// follows the last failover, because it locks all nodes and has to transfer the Raft log.
    fn refill_pool_job(&self, node: &Node) -> Option<NewJob> {
        let rest = self.state.pool_status_without(&BTreeSet::from([node.uuid]));
        if rest.current >= rest.desired {
            return None;
        }
        let candidate_pool_size = Some(self.state.cluster.as_ref()?.candidate_pool_size);
        let op = ClusterSetParams { candidate_pool_size, ..ClusterSetParams::default() };
        let depends = vec![Dependency { job: JobId(0), states: Vec::new(), back: Some(1) }];
        let reason = vec![Reason::new(FENCING_SOURCE, "candidate pool", self.now)];
        let common =
            OpCommon { depends, origin: Origin::CandidatePool, reason, ..OpCommon::default() };
        Some(NewJob { ops: vec![OpRequest { op: op.into(), common }] })
    }

    fn op_common(&self, node: &Node) -> OpCommon {
        let origin = Origin::Fencing { node: node.name.clone() };
        let reason = vec![Reason::new(FENCING_SOURCE, node.name.as_str(), self.now)];
        OpCommon { priority: PRIORITY, origin, reason, ..OpCommon::default() }
    }

    /// Builds a failover for each instance that should run on the node and can run elsewhere.
    fn failovers(&self, node: &Node) -> Vec<InstanceFailover> {
        let can_take =
            |other: &Node| self.can_host(other.uuid) && !other.drained && other.group == node.group;
        let has_target = self.state.nodes.values().any(|other| can_take(other));
        let failover = |instance: &Instance| {
            let can_move = instance.standby_node().map_or(has_target, |other| self.can_host(other));
            can_move.then(|| InstanceFailover {
                instance_name: instance.name.clone(),
                shutdown_timeout: SHUTDOWN_TIMEOUT,
                ignore_consistency: false,
                unattended: true,
                target_node: None,
                iallocator: None,
                // The instance was already running, so a changed policy must not keep it down.
                ignore_ipolicy: true,
            })
        };
        self.state.protected_instances(node).filter_map(failover).collect()
    }

    fn can_host(&self, node: NodeUuid) -> bool {
        let is_reachable = self.answered.contains(&node) || self.state.master == Some(node);
        // A node in maintenance may be rebooted at any moment.
        let is_usable = |node: &Node| {
            let stays = !node.in_maintenance && node.fencing.absence.is_none();
            !node.offline && node.vm_capable && stays
        };
        is_reachable && self.state.nodes.get(&node).is_some_and(|node| is_usable(node))
    }
}

/// Whether the job is a fencing job for `node`.
fn is_fencing_job_for(job: &JobRecord, node: &NodeName) -> bool {
    matches!(job.origin(), Origin::Fencing { node: fenced } if fenced == node)
}

/// Whether the job is the one that powers the node off and confirms it.
fn is_power_off_job(job: &JobRecord) -> bool {
    job.ops.iter().any(|op| matches!(op.input.op, OpCode::OobCommand(_)))
}

/// Returns the retry delay after `n_failed` failures.
fn retry_delay(n_failed: usize) -> Millis {
    let doublings = u32::try_from(n_failed.saturating_sub(1)).unwrap_or(u32::MAX);
    let factor = 2_u64.checked_pow(doublings).unwrap_or(u64::MAX);
    Millis(RETRY_DELAY_FIRST.0.saturating_mul(factor).min(RETRY_DELAY_MAX.0))
}
