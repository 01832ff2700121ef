//! The result of one health check: what it found, and what it was able to see.

use std::collections::{BTreeMap, BTreeSet};

use gantry_engine::query::instance_problems;
use gantry_engine::state::ClusterState;
use gantry_model::config::disks::DiskProblem;
use gantry_model::config::{Instance, Node, NodeGroup};
use gantry_model::ids::NodeUuid;
use gantry_model::notifications::Subject;
use gantry_model::verify::{Code, Finding, ObjectType, Problem, VerifyReportPart};

use crate::verify::{ActiveChanges, Evidence};

/// The findings of a health check, with enough context to tell "repaired" from "not checked".
#[derive(Clone, Default)]
pub struct Survey {
    /// The state that was checked.
    pub(super) state: ClusterState,
    /// A subject with an empty list is being repaired: that opens no incident, and ends none.
    pub(super) problems: BTreeMap<Subject, Vec<Problem>>,
    /// The nodes that are online and have answered.
    pub(super) examined: BTreeSet<NodeUuid>,
    pub(super) changing: ActiveChanges,
}

impl Survey {
    /// `parts` must not be truncated, because a finding that is left out would count as repaired.
    #[must_use]
    pub fn new(state: &ClusterState, evidence: &Evidence, parts: &[VerifyReportPart]) -> Self {
        let mut problems = BTreeMap::<Subject, Vec<Problem>>::new();
        for Finding { object, problem, .. } in parts.iter().flat_map(|part| &part.findings) {
            let subject = Subject { code: problem.code, object: object.clone() };
            let is_repair = !problem.is_error && is_resync(state, evidence, &subject);
            let list = problems.entry(subject).or_default();
            if !is_repair {
                list.push(problem.clone());
            }
        }
        let answered = state.nodes.values().filter(|node| evidence.health_report(node).is_some());
        let answered: BTreeSet<_> = answered.map(|node| node.uuid).collect();
        Self {
            state: state.clone(),
            problems,
            examined: &answered - &evidence.overdue,
            changing: evidence.active_changes.clone(),
        }
    }

    /// Whether the check would have found the problem if it existed, and has not found it.
    pub(super) fn proves_absence(&self, subject: &Subject) -> bool {
        if self.problems.contains_key(subject) {
            return false;
        }
        let Some(object) = find_object(&self.state, subject) else { return true };
        let is_examined = |node: NodeUuid| self.examined.contains(&node);
        let is_object_checked = match object {
            Object::Node(node) => is_examined(node.uuid),
            Object::Instance(instance) => {
                is_examined(instance.primary) && !self.changing.instances.contains(&instance.name)
            }
            Object::Cluster | Object::Group(_) | Object::Repository => true,
        };
        let is_rest_checked = match (subject.code, object) {
            (Code::InstanceFaultyDisk | Code::InstanceMissingDisk, Object::Instance(instance)) => {
                instance.secondary.is_none_or(is_examined)
            }
            (
                Code::NodeOrphanInstance | Code::NodeOrphanLv | Code::NodeDrbd,
                Object::Node(node),
            ) => !self.changing.nodes.contains(&node.uuid),
            // This code includes problems of instances, and does not say of which.
            (Code::ClusterCfg, _) => self.changing.instances.is_empty(),
            (code, _) if involves_other_nodes(code) => {
                self.state.nodes.values().all(|node| node.offline || is_examined(node.uuid))
            }
            _ => true,
        };
        is_object_checked && is_rest_checked
    }
}

fn involves_other_nodes(code: Code) -> bool {
    matches!(
        code,
        Code::ClusterClientCert
            | Code::GroupDifferentPvSize
            | Code::InstanceWrongNode
            | Code::NodeDrbdVersion
            | Code::NodeN1
            | Code::NodeNet
            | Code::NodePci
            | Code::NodeOs
            | Code::NodeSharedFileStoragePathUnusable
    )
}

/// A resync follows every outage and can take hours, but needs no operator.
fn is_resync(state: &ClusterState, evidence: &Evidence, subject: &Subject) -> bool {
    if subject.code != Code::InstanceFaultyDisk {
        return false;
    }
    let Some(Object::Instance(instance)) = find_object(state, subject) else { return false };
    let disks = instance_problems(state, &evidence.observed, instance).disk_problems;
    !disks.is_empty()
        && disks.iter().all(|(_, problem)| matches!(problem, DiskProblem::Syncing { .. }))
}

/// What a subject is about.
#[derive(Clone, Copy)]
pub(super) enum Object<'a> {
    Cluster,
    Group(&'a NodeGroup),
    Node(&'a Node),
    Instance(&'a Instance),
    Repository,
}

/// Returns `None` if the object has been removed or renamed.
pub(super) fn find_object<'a>(state: &'a ClusterState, subject: &Subject) -> Option<Object<'a>> {
    let name = &subject.object;
    Some(match subject.code.object_type() {
        ObjectType::Cluster => Object::Cluster,
        ObjectType::Group => Object::Group(state.find_group(&name.parse().ok()?).ok()?),
        ObjectType::Repository => {
            state.repositories.keys().find(|known| known.as_str() == name)?;
            Object::Repository
        }
        ObjectType::Node => Object::Node(state.node_by_name(&name.parse().ok()?)?),
        ObjectType::Instance => Object::Instance(state.instance_by_name(&name.parse().ok()?)?),
    })
}
