//! Lookup of objects by name, abbreviated name or UUID.
//!
//! As in Ganeti, `node1` means `node1.example.com` if no other name starts with `node1.`, and an
//! exact match wins. All names from user input are resolved here, so that queries and jobs agree on
//! what a name means.

use std::sync::Arc;

use gantry_model::config::{Instance, Node, NodeGroup};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::fence_agent::FenceAgent;
use gantry_model::ids::{GroupUuid, InstanceUuid, JobAttempt, JobId, NetworkUuid, NodeUuid};
use gantry_model::jobs::locks::{LockMember, LockName};
use gantry_model::jobs::steps::{Direction, StepId};
use gantry_model::names::{GroupName, InstanceName, NodeName};
use gantry_model::oob::PowerControl;
use gantry_model::opcodes::OpCode;
use imbl::OrdMap;
use uuid::Uuid;

use super::ClusterState;

/// The maximum number of candidates that an error lists for an ambiguous name, to keep the message
/// readable.
const CANDIDATES_MAX: usize = 5;

impl ClusterState {
    /// Checks that a message from a job actor belongs to the current attempt of an unfinished job.
    /// Messages from an older attempt or an older master term can arrive at any time.
    ///
    /// # Errors
    /// `StaleToken` if it does not. The caller must then not act on the message.
    pub fn check_attempt(&self, job: JobId, attempt: JobAttempt) -> Result<(), Fault> {
        let record = self.jobs.get(&job).filter(|record| !record.status().is_final());
        if record.is_some_and(|record| record.attempt == attempt) {
            return Ok(());
        }
        let text = format!("attempt {attempt} of job {job} is over");
        Err(Fault::new(FaultCode::StaleToken, text))
    }

    /// Whether jobs should stop waiting for this node if it does not answer. That is the case if it
    /// is powered off or offline, or if an unfinished job will mark it offline or re-add it. Such a
    /// job may need the locks that the waiting jobs hold.
    #[must_use]
    pub fn is_abandoned(&self, node: NodeUuid) -> bool {
        let Some(node) = self.nodes.get(&node) else { return false };
        let abandons_node = |op: &OpCode| match op {
            OpCode::NodeSetParams(op) => op.offline == Some(true) && op.node_name == node.name,
            OpCode::NodeAdd(op) => op.readd.is_some() && op.node_uuid == node.uuid,
            _ => false,
        };
        !node.powered || node.offline || self.has_pending_op(abandons_node)
    }

    /// Whether an unfinished job will mark this node offline by force. Jobs then do not even wait
    /// for calls in progress, because a connected node may be busy or may never answer.
    #[must_use]
    pub fn is_being_forced_offline(&self, node: NodeUuid) -> bool {
        let Some(node) = self.nodes.get(&node) else { return false };
        self.has_pending_op(|op| match op {
            OpCode::NodeSetParams(op) => {
                op.offline == Some(true) && op.force && op.node_name == node.name
            }
            _ => false,
        })
    }

    /// Whether a job still waits for the result of this step, and so holds its locks for it.
    #[must_use]
    pub fn awaits_step(&self, step: StepId) -> bool {
        let op = self.jobs.get(&step.job).and_then(|job| job.ops.get(step.op_idx as usize));
        let unfinished = op.filter(|op| !op.status.is_final());
        let record = unfinished.and_then(|op| op.steps.get(step.seq as usize));
        record.is_some_and(|record| match step.direction {
            Direction::Forward => record.result.is_none(),
            Direction::Undo => record.undone.is_none(),
        })
    }

    /// Whether an unfinished job has an opcode that matches `predicate`. Dry runs do not count.
    fn has_pending_op(&self, predicate: impl Fn(&OpCode) -> bool) -> bool {
        let unfinished = self.unfinished.iter().filter_map(|job| self.jobs.get(job));
        let mut ops = unfinished.flat_map(|job| &job.ops).map(|op| &op.input);
        ops.any(|input| !input.common.dry_run && predicate(&input.op))
    }

    /// Returns the name of a node for display, or its UUID if it is not in the configuration.
    #[must_use]
    pub fn name_of_node(&self, node: NodeUuid) -> String {
        self.nodes.get(&node).map_or_else(|| node.to_string(), |node| node.name.to_string())
    }

    /// Returns the name of the node, instance, group or network with this UUID.
    #[must_use]
    pub fn name_of(&self, id: Uuid) -> Option<String> {
        let node = self.nodes.get(&NodeUuid(id)).map(|node| node.name.to_string());
        let instance = || self.instances.get(&InstanceUuid(id));
        node.or_else(|| instance().map(|instance| instance.name.to_string()))
            .or_else(|| self.groups.get(&GroupUuid(id)).map(|group| group.name.to_string()))
            .or_else(|| self.networks.get(&NetworkUuid(id)).map(|net| net.name.to_string()))
    }

    /// Returns the name of a lock for display, with the object's name instead of its UUID.
    #[must_use]
    pub fn name_of_lock(&self, lock: &LockName) -> String {
        let id = match &lock.member {
            LockMember::One(member) => member.parse().ok(),
            LockMember::Set => None,
        };
        match id.and_then(|id| self.name_of(id)) {
            Some(name) => format!("{}/{name}", lock.level.as_str()),
            None => lock.to_string(),
        }
    }

    /// Returns the path of the program that switches a node's power, if it has one.
    #[must_use]
    pub fn power_program(&self, node: &Node) -> Option<String> {
        self.defaults_in(node.group)?.power_program(&node.ndparams)
    }

    /// Whether a node has a fence agent or an `oob_program`.
    #[must_use]
    pub fn has_power_control(&self, node: &Node) -> bool {
        self.power_program(node).is_some()
    }

    /// Returns the fence agent of a node, with sealed credentials.
    #[must_use]
    pub fn fence_agent(&self, node: &Node) -> Option<FenceAgent> {
        let params = self.defaults_in(node.group)?.node_parameters(&node.ndparams);
        let secrets = self.fence_secrets.get(&node.uuid).cloned().unwrap_or_default();
        FenceAgent::from_parameters(params, secrets)
    }

    /// Returns what switches a node's power.
    #[must_use]
    pub fn power_control(&self, node: &Node) -> Option<PowerControl> {
        match self.fence_agent(node) {
            Some(agent) => Some(PowerControl::Agent(agent)),
            None => self.power_program(node).map(PowerControl::Program),
        }
    }

    /// Finds a node by UUID, name or abbreviated name.
    ///
    /// # Errors
    /// `UnknownEntity` if no node matches, `ResourceNotUnique` if several do.
    pub fn find_node(&self, input: &str) -> Result<&Arc<Node>, Fault> {
        if let Some(node) = input.parse().ok().and_then(|uuid: NodeUuid| self.nodes.get(&uuid)) {
            return Ok(node);
        }
        let name = NodeName::new(input).map_err(|_| not_known_fault("Node", input))?;
        let uuid = expand_name("Node", &self.node_names, &name, NodeName::as_str)?;
        self.nodes.get(uuid).ok_or_else(|| not_known_fault("Node", input))
    }

    /// Finds an instance by UUID, name or abbreviated name.
    ///
    /// # Errors
    /// `UnknownEntity` if no instance matches, `ResourceNotUnique` if several do.
    pub fn find_instance(&self, input: &str) -> Result<&Arc<Instance>, Fault> {
        let by_uuid = |uuid: InstanceUuid| self.instances.get(&uuid);
        if let Some(instance) = input.parse().ok().and_then(by_uuid) {
            return Ok(instance);
        }
        let name = InstanceName::new(input).map_err(|_| not_known_fault("Instance", input))?;
        let uuid = expand_name("Instance", &self.instance_names, &name, InstanceName::as_str)?;
        self.instances.get(uuid).ok_or_else(|| not_known_fault("Instance", input))
    }

    /// Finds a node group by UUID or full name.
    ///
    /// # Errors
    /// `UnknownEntity` if no group matches.
    pub fn find_group(&self, input: &GroupName) -> Result<&Arc<NodeGroup>, Fault> {
        let by_uuid = |uuid: GroupUuid| self.groups.get(&uuid);
        let by_name = || self.groups.values().find(|group| group.name == *input);
        let found = input.as_str().parse().ok().and_then(by_uuid).or_else(by_name);
        found.ok_or_else(|| not_known_fault("Node group", input.as_str()))
    }
}

fn expand_name<'a, N: Ord + Clone, U: Clone>(
    kind: &str,
    names: &'a OrdMap<N, U>,
    input: &N,
    as_str: fn(&N) -> &str,
) -> Result<&'a U, Fault> {
    if let Some(found) = names.get(input) {
        return Ok(found);
    }
    let prefix = as_str(input);
    // The map is sorted, so all names with this prefix are adjacent.
    let candidates: Vec<(&N, &U)> = names
        .range(input.clone()..)
        .take_while(|(name, _)| as_str(name).starts_with(prefix))
        .filter(|(name, _)| as_str(name)[prefix.len()..].starts_with('.'))
        .collect();
    match candidates.as_slice() {
        [] => Err(not_known_fault(kind, prefix)),
        [(_, found)] => Ok(found),
        several => {
            let names = several.iter().take(CANDIDATES_MAX).map(|(name, _)| as_str(name));
            let names = names.collect::<Vec<_>>().join(", ");
            let text = format!("{kind} {prefix} is not unique, it could be any of: {names}");
            Err(Fault::new(FaultCode::ResourceNotUnique, text))
        }
    }
}

/// Returns Ganeti's error for a missing object that a job should act on. `kind` starts the message,
/// so it must be capitalized.
#[must_use]
pub fn not_known_fault(kind: &str, name: &str) -> Fault {
    Fault::new(FaultCode::UnknownEntity, format!("{kind} '{name}' not known"))
        .with_plain_words(format!("there is no {} {name}", kind.to_lowercase()))
}

/// Returns Ganeti's error for a missing object that a query names.
pub(crate) fn not_found_fault(kind: &str, name: &str) -> Fault {
    Fault::new(FaultCode::UnknownEntity, format!("{kind} name {name} not found"))
        .with_plain_words(format!("there is no {} {name}", kind.to_lowercase()))
}

/// Returns the error for a missing object for which Ganeti has no message, such as a lock.
pub(crate) fn does_not_exist_fault(kind: &str, name: &str) -> Fault {
    Fault::new(FaultCode::UnknownEntity, format!("{kind} {name} does not exist"))
}

pub(super) fn refuse(code: FaultCode, text: impl Into<String>) -> Result<(), Fault> {
    Err(Fault::new(code, text))
}
