//! What is to become of nodes that have fallen silent while instances should run there.
//!
//! Silence proves nothing: the machine may go on running its guests. So it is switched off first,
//! and only when its management says that it is off do its instances go elsewhere (a guest never
//! runs twice). All of it is ordinary jobs, submitted together: one that switches the machine off,
//! proves it and marks the node offline, and one failover for each instance, which begins only if
//! that has succeeded. The jobs are all that is remembered: who leads next finds them by their
//! reason trail.
//!
//! Pure; asked after every look at the nodes. Deliberately absent: asking them.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::config::{AdminState, Instance, Node};
use gantry_model::ids::{JobId, NodeUuid};
use gantry_model::jobs::JobRecord;
use gantry_model::names::NodeName;
use gantry_model::oob::OobAction;
use gantry_model::opcodes::{
    ClusterSetParams, Dependency, InstanceFailover, JobStatus, NewJob, OobCommand, OpCode,
    OpCommon, OpRequest, SHUTDOWN_TIMEOUT,
};
use gantry_model::reasons::Reason;
use gantry_model::units::{Millis, Timestamp};

use super::ClusterState;

/// Source in the reason trail of all these jobs; the text beside it is the name of the node.
pub const FENCING: &str = "gantry:master:fencing";

/// After so many looks in a row without an answer a node is given up. With ten seconds between them
/// that is a minute. A daemon that starts again is silent for a second, one that is upgraded by a
/// slow package manager for some; fewer would switch off machines that only do that, more keeps
/// instances down for longer.
pub const SILENT_LOOKS: u32 = 6;

/// Most nodes that may be silent for any of them to be given up. More at once is a switch, a room
/// or the leader itself, and switching machines off makes it worse.
const SILENT_MAX: usize = 3;

/// Pause after the first failure; it doubles with each further one.
const RETRY_FIRST: Millis = Millis(60_000);

/// Longest such pause. Somebody has to look by then; more would ignore that they have.
const RETRY_MAX: Millis = Millis(3_600_000);

/// Urgency of the jobs: people wait for these instances.
const PRIORITY: i8 = -10;

/// What is to be done, or said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FencingEffect {
    /// Submit these together.
    Submit {
        node: NodeName,
        /// The jobs, in this order.
        jobs: Vec<NewJob>,
    },
    /// So many are silent that the fault is rather ours, or that of the network. Nothing is done.
    TooMany { silent: Vec<NodeName> },
    /// A job of an earlier attempt has failed. The instances stay, until it is tried again.
    Failed {
        node: NodeName,
        job: JobId,
        /// When it is tried again.
        again: Timestamp,
    },
}

/// How often in a row nodes have not answered this leader. A new one begins anew.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Fencing {
    silent: BTreeMap<NodeUuid, u32>,
}

impl Fencing {
    /// After a look at all nodes in use, of which `answered` have answered.
    #[must_use]
    pub fn step(
        &mut self,
        state: &ClusterState,
        answered: &BTreeSet<NodeUuid>,
        now: Timestamp,
    ) -> Vec<FencingEffect> {
        let wanted = state.cluster.as_ref().is_some_and(|c| c.settings.auto_failover);
        if !wanted || state.has_ended() {
            self.silent.clear();
            return Vec::new();
        }
        let others: BTreeSet<NodeUuid> = state.others_in_use().map(|node| node.uuid).collect();
        self.silent.retain(|node, _| others.contains(node) && !answered.contains(node));
        for node in others.difference(answered) {
            *self.silent.entry(*node).or_default() += 1;
        }
        let look = Look { state, answered, now };
        let given_up = self.silent.iter().filter(|(_, looks)| **looks >= SILENT_LOOKS);
        let mut given_up: Vec<&Node> =
            given_up.filter_map(|(node, _)| state.nodes.get(node)).map(AsRef::as_ref).collect();
        given_up.retain(|node| !look.moves(node).is_empty());
        let n_silent = self.silent.len();
        if !given_up.is_empty() && (n_silent * 2 > others.len() || n_silent > SILENT_MAX) {
            let silent = self.silent.keys().filter_map(|node| state.nodes.get(node));
            let silent = silent.map(|node| node.name.clone()).collect();
            return vec![FencingEffect::TooMany { silent }];
        }
        let fenced = state.nodes.values().map(AsRef::as_ref).filter(|n| n.offline && !n.powered);
        given_up.into_iter().chain(fenced).filter_map(|node| look.rescue(node)).collect()
    }
}

impl ClusterState {
    /// The nodes in use but for the master.
    pub fn others_in_use(&self) -> impl Iterator<Item = &Node> {
        let nodes = self.nodes.values().map(AsRef::as_ref);
        nodes.filter(|node: &&Node| !node.offline && self.master != Some(node.uuid))
    }
}

/// One look.
struct Look<'a> {
    state: &'a ClusterState,
    answered: &'a BTreeSet<NodeUuid>,
    now: Timestamp,
}

impl Look<'_> {
    /// What is to be done for a node that is given up, or was switched off by such a job.
    fn rescue(&self, node: &Node) -> Option<FencingEffect> {
        let of_node = |job: &&JobRecord| is_for(job, &node.name);
        let jobs: Vec<&JobRecord> =
            self.state.jobs.values().map(AsRef::as_ref).filter(of_node).collect();
        if jobs.iter().any(|job| !job.status().is_final()) {
            return None;
        }
        let proof = jobs.iter().rposition(|job| proves(job) && job.status() == JobStatus::Success);
        let moves = self.moves(node);
        // A machine that people have switched off is their business.
        if moves.is_empty() || (node.offline && proof.is_none()) {
            return None;
        }
        let since = &jobs[proof.map_or(0, |idx| idx + 1)..];
        // What depended on a proof that failed says nothing of its own.
        let counts =
            |job: &&&JobRecord| job.status() != JobStatus::Success && (node.offline || proves(job));
        let failed: Vec<&&JobRecord> = since.iter().filter(counts).collect();
        if let Some(last) = failed.last() {
            let end = last.end.unwrap_or(last.received);
            let pause = retry_pause(failed.len());
            let again = Timestamp(end.0.saturating_add(pause.0 * 1000));
            if !end.has_passed(pause, self.now) {
                return Some(FencingEffect::Failed {
                    node: node.name.clone(),
                    job: last.id,
                    again,
                });
            }
        }
        let failover = |op: InstanceFailover| NewJob {
            ops: vec![OpRequest { op: op.into(), common: self.common(node) }],
        };
        let mut jobs: Vec<NewJob> = moves.into_iter().map(failover).collect();
        if !node.offline {
            jobs.extend(self.fill_pool(node));
            // All of them wait for the proof, which is the first of the batch.
            for (back, job) in (1..).zip(&mut jobs) {
                let states = vec![JobStatus::Success];
                let proof = Dependency { job: JobId(0), states, back: Some(back) };
                job.ops[0].common.depends.push(proof);
            }
            jobs.insert(0, self.switch_off(node));
        }
        Some(FencingEffect::Submit { node: node.name.clone(), jobs })
    }

    /// Off, proven, and out of use.
    fn switch_off(&self, node: &Node) -> NewJob {
        let off = OobCommand {
            ignore_status: true,
            prove: true,
            ..OobCommand::new(OobAction::PowerOff, vec![node.name.clone()])
        };
        NewJob { ops: vec![OpRequest { op: off.into(), common: self.common(node) }] }
    }

    /// Fills the candidate pool where the node leaves a gap. Nobody waits for it: it takes the
    /// locks of all nodes, and a log has to be sent.
    fn fill_pool(&self, node: &Node) -> Option<NewJob> {
        let rest = self.state.pool_without(&BTreeSet::from([node.uuid]));
        if !node.master_candidate || rest.now >= rest.wanted {
            return None;
        }
        let candidate_pool_size = Some(self.state.cluster.as_ref()?.candidate_pool_size);
        let op = ClusterSetParams { candidate_pool_size, ..ClusterSetParams::default() };
        let mut common = OpCommon { priority: 0, ..self.common(node) };
        for reason in &mut common.reason {
            reason.text = "candidate pool".to_owned();
        }
        Some(NewJob { ops: vec![OpRequest { op: op.into(), common }] })
    }

    fn common(&self, node: &Node) -> OpCommon {
        let source = FENCING.to_owned();
        let text = node.name.to_string();
        let at_ns = self.now.0.saturating_mul(1000);
        let reason = vec![Reason { source, text, at_ns }];
        OpCommon { priority: PRIORITY, reason, ..OpCommon::default() }
    }

    /// The failovers of what should run on a node and can run elsewhere.
    fn moves(&self, node: &Node) -> Vec<InstanceFailover> {
        let instances = self.state.instances.values().filter(|i| i.primary == node.uuid);
        let mut given: BTreeMap<NodeUuid, usize> = BTreeMap::new();
        let failover = |instance: &std::sync::Arc<Instance>| {
            let should_run = instance.admin_state == AdminState::Up;
            if !should_run || self.state.why_it_stays(instance).is_some() {
                return None;
            }
            let target_node = match instance.secondary {
                Some(other) => self.can_take(other).then_some(None)?,
                None => Some(self.least_used(node, &mut given)?),
            };
            Some(InstanceFailover {
                instance_name: instance.name.clone(),
                shutdown_timeout: SHUTDOWN_TIMEOUT,
                ignore_consistency: false,
                unattended: true,
                target_node,
                iallocator: None,
                // It has run as it is; that its policy has changed is no reason to leave it down.
                ignore_ipolicy: true,
            })
        };
        instances.filter_map(failover).collect()
    }

    fn can_take(&self, node: NodeUuid) -> bool {
        let is_heard = self.answered.contains(&node) || self.state.master == Some(node);
        // One in maintenance may be rebooted at any moment.
        let is_fit = |node: &Node| !node.offline && node.vm_capable && !node.is_in_maintenance();
        is_heard && self.state.nodes.get(&node).is_some_and(|node| is_fit(node))
    }

    /// Where an instance goes that every node could run: to the one with the fewest, counting those
    /// that it has just been given.
    fn least_used(&self, old: &Node, given: &mut BTreeMap<NodeUuid, usize>) -> Option<NodeName> {
        let can_take = |node: &&std::sync::Arc<Node>| {
            self.can_take(node.uuid) && !node.drained && node.group == old.group
        };
        let n_instances = |node: NodeUuid| {
            let there = self.state.instances.values().filter(|i| i.primary == node).count();
            there + given.get(&node).copied().unwrap_or_default()
        };
        let nodes = self.state.nodes.values().filter(can_take);
        let target = nodes.min_by_key(|node| (n_instances(node.uuid), node.name.clone()))?;
        *given.entry(target.uuid).or_default() += 1;
        Some(target.name.clone())
    }
}

impl ClusterState {
    /// Why an instance stays down when the machine of its node dies, although `auto_failover` is
    /// on; nothing where it goes elsewhere.
    #[must_use]
    pub fn why_it_stays(&self, instance: &Instance) -> Option<String> {
        let cluster = self.cluster.as_ref()?;
        let template = instance.disk_template;
        if !template.is_mirrored() && !template.is_everywhere() {
            return Some(format!("no other node can access its disks ({template})"));
        }
        // Ganeti's mark of what a cluster has room for after the loss of a node.
        if !instance.beparams.over(&cluster.beparams).auto_balance {
            return Some("its backend parameter auto_balance is off".to_owned());
        }
        let home = self.nodes.get(&instance.primary)?;
        match self.oob_program(home) {
            Some(_) => None,
            None => Some(format!(
                "Gantry cannot confirm that node {} is dead: it has no oob_program",
                home.name
            )),
        }
    }
}

/// Whether a job was submitted for a node here.
fn is_for(job: &JobRecord, node: &NodeName) -> bool {
    let reasons = job.ops.iter().flat_map(|op| &op.input.common.reason);
    reasons.into_iter().any(|reason| reason.source == FENCING && reason.text == node.as_str())
}

/// Whether it is the job that proves the machine to be off.
fn proves(job: &JobRecord) -> bool {
    job.ops.iter().any(|op| matches!(op.input.op, OpCode::OobCommand(_)))
}

/// How long after so many failures it is tried again.
fn retry_pause(n_failed: usize) -> Millis {
    let doublings = u32::try_from(n_failed.saturating_sub(1)).unwrap_or(u32::MAX);
    let factor = 2_u64.checked_pow(doublings).unwrap_or(u64::MAX);
    Millis(RETRY_FIRST.0.saturating_mul(factor).min(RETRY_MAX.0))
}
