//! Objects by what people type: a name, the first labels of one, or an id (C208).
//!
//! `node1` is `node1.example.com` if no other name begins with `node1.`; a name that is complete
//! wins. Everything that takes a name from outside goes through here, so that a name means the same
//! to a query and to a job.

use std::sync::Arc;

use gantry_model::config::{Instance, Node, NodeGroup};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{GroupUuid, InstanceUuid, JobAttempt, JobId, NetworkUuid, NodeUuid};
use gantry_model::jobs::locks::{LockMember, LockName};
use gantry_model::names::{GroupName, InstanceName, NodeName};
use gantry_model::opcodes::OpCode;
use imbl::OrdMap;
use uuid::Uuid;

use super::ClusterState;

/// Candidates named when a name is not unique. More would bury the sentence.
const CANDIDATES_MAX: usize = 5;

impl ClusterState {
    /// Whether a message of a job's actor is of the present placement of a job that has not ended.
    /// One of an older placement, or of an older leader, may come at any time later.
    ///
    /// # Errors
    /// When it is not; nothing may be done for its sake.
    pub fn check_placement(&self, job: JobId, attempt: JobAttempt) -> Result<(), Fault> {
        let record = self.jobs.get(&job).filter(|record| !record.status().is_final());
        if record.is_some_and(|record| record.attempt == attempt) {
            return Ok(());
        }
        let text = format!("attempt {attempt} of job {job} is over");
        Err(Fault::new(FaultCode::StaleToken, text))
    }

    /// Whether jobs stop waiting for this node if it does not answer: its machine was switched off,
    /// it is marked offline, or a job is to mark it so or to add it again. That job may need the
    /// locks of the jobs that wait.
    #[must_use]
    pub fn is_given_up(&self, node: NodeUuid) -> bool {
        let Some(node) = self.nodes.get(&node) else { return false };
        let gives_up = |op: &OpCode| match op {
            OpCode::NodeSetParams(op) => op.offline == Some(true) && op.node_name == node.name,
            OpCode::NodeAdd(op) => op.readd.is_some() && op.node_uuid == node.uuid,
            _ => false,
        };
        !node.powered || node.offline || self.is_to_be_done(gives_up)
    }

    /// Whether jobs do not even wait for what this node is doing: somebody marks it offline by
    /// force. One that is connected may be at work, or keep silent for ever.
    #[must_use]
    pub fn is_forced_off(&self, node: NodeUuid) -> bool {
        let Some(node) = self.nodes.get(&node) else { return false };
        self.is_to_be_done(|op| match op {
            OpCode::NodeSetParams(op) => {
                op.offline == Some(true) && op.force && op.node_name == node.name
            }
            _ => false,
        })
    }

    /// Whether an unfinished job has such an opcode. A dry run does nothing, so it does not count.
    fn is_to_be_done(&self, wanted: impl Fn(&OpCode) -> bool) -> bool {
        let unfinished = self.unfinished.iter().filter_map(|job| self.jobs.get(job));
        let mut ops = unfinished.flat_map(|job| &job.ops).map(|op| &op.input);
        ops.any(|input| !input.common.dry_run && wanted(&input.op))
    }

    /// What a node is called, for people: its name, or its id where the configuration does not know
    /// it (any more).
    #[must_use]
    pub fn name_of_node(&self, node: NodeUuid) -> String {
        self.nodes.get(&node).map_or_else(|| node.to_string(), |node| node.name.to_string())
    }

    /// What the node, instance, group or network with this id is called.
    #[must_use]
    pub fn name_of(&self, id: Uuid) -> Option<String> {
        let node = self.nodes.get(&NodeUuid(id)).map(|node| node.name.to_string());
        let instance = || self.instances.get(&InstanceUuid(id));
        node.or_else(|| instance().map(|instance| instance.name.to_string()))
            .or_else(|| self.groups.get(&GroupUuid(id)).map(|group| group.name.to_string()))
            .or_else(|| self.networks.get(&NetworkUuid(id)).map(|net| net.name.to_string()))
    }

    /// The name of a lock for people: it has the name of the node instead of its id.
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

    /// The program that reaches the machine of a node from outside, if it has one.
    #[must_use]
    pub fn oob_program<'a>(&'a self, node: &'a Node) -> Option<&'a str> {
        self.defaults_in(node.group)?.oob_program(&node.ndparams)
    }

    /// The node that is meant by this text.
    ///
    /// # Errors
    /// When there is none, or more than one.
    pub fn find_node(&self, typed: &str) -> Result<&Arc<Node>, Fault> {
        if let Some(node) = typed.parse().ok().and_then(|uuid: NodeUuid| self.nodes.get(&uuid)) {
            return Ok(node);
        }
        let name = NodeName::new(typed).map_err(|_| not_known("Node", typed))?;
        let uuid = complete("Node", &self.node_names, &name, NodeName::as_str)?;
        self.nodes.get(uuid).ok_or_else(|| not_known("Node", typed))
    }

    /// The instance that is meant by this text.
    ///
    /// # Errors
    /// When there is none, or more than one.
    pub fn find_instance(&self, typed: &str) -> Result<&Arc<Instance>, Fault> {
        let by_uuid = |uuid: InstanceUuid| self.instances.get(&uuid);
        if let Some(instance) = typed.parse().ok().and_then(by_uuid) {
            return Ok(instance);
        }
        let name = InstanceName::new(typed).map_err(|_| not_known("Instance", typed))?;
        let uuid = complete("Instance", &self.instance_names, &name, InstanceName::as_str)?;
        self.instances.get(uuid).ok_or_else(|| not_known("Instance", typed))
    }

    /// The node group of this name, or with this id. The name must be complete.
    ///
    /// # Errors
    /// When there is none.
    pub fn find_group(&self, typed: &GroupName) -> Result<&Arc<NodeGroup>, Fault> {
        let by_uuid = |uuid: GroupUuid| self.groups.get(&uuid);
        let by_name = || self.groups.values().find(|group| group.name == *typed);
        let found = typed.as_str().parse().ok().and_then(by_uuid).or_else(by_name);
        found.ok_or_else(|| not_known("Node group", typed.as_str()))
    }
}

fn complete<'a, N: Ord + Clone, U: Clone>(
    what: &str,
    names: &'a OrdMap<N, U>,
    typed: &N,
    as_str: fn(&N) -> &str,
) -> Result<&'a U, Fault> {
    if let Some(found) = names.get(typed) {
        return Ok(found);
    }
    let start = as_str(typed);
    // Sorted, so all that begin with the text are neighbours.
    let longer: Vec<(&N, &U)> = names
        .range(typed.clone()..)
        .take_while(|(name, _)| as_str(name).starts_with(start))
        .filter(|(name, _)| as_str(name)[start.len()..].starts_with('.'))
        .collect();
    match longer.as_slice() {
        [] => Err(not_known(what, start)),
        [(_, found)] => Ok(found),
        several => {
            let names = several.iter().take(CANDIDATES_MAX).map(|(name, _)| as_str(name));
            let names = names.collect::<Vec<_>>().join(", ");
            let text = format!("{what} {start} is not unique, it could be any of: {names}");
            Err(Fault::new(FaultCode::ResourceNotUnique, text))
        }
    }
}

/// The fault of an object that a job is to act on and that does not exist, in Ganeti's words;
/// `what` begins a sentence.
#[must_use]
pub fn not_known(what: &str, name: &str) -> Fault {
    Fault::new(FaultCode::UnknownEntity, format!("{what} '{name}' not known"))
}

/// The fault of a name in a list of what is to be shown, in Ganeti's words for that case.
pub(crate) fn not_found(what: &str, name: &str) -> Fault {
    Fault::new(FaultCode::UnknownEntity, format!("{what} name {name} not found"))
}

/// The fault of what is known by something else than a name.
pub(crate) fn unknown(what: &str, name: &str) -> Fault {
    Fault::new(FaultCode::UnknownEntity, format!("{what} {name} does not exist"))
}
