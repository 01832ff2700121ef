//! One pass over all instances, which takes each broken one a step further.

use std::collections::{BTreeMap, BTreeSet};

use gantry_engine::query::instance_problems;
use gantry_engine::state::{ClusterState, StepJob};
use gantry_model::config::{AdminState, Instance};
use gantry_model::ids::{JobId, NodeUuid};
use gantry_model::jobs::Origin;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{JobStatus, OpCode, OpRequest, Precondition, TestDelay};
use gantry_model::query::DiskHealth;
use gantry_model::reasons::Reason;
use gantry_model::tags::TagObject;
use gantry_model::units::Timestamp;
use gantry_model::workflows::{RepairSpec, RepairState, TagChange};

use super::diagnosis::{NodeState, RepairCandidate, diagnose};
use super::tags::{
    Policy, Repair, RepairKind, Stage, derive_policy, find_current_repair, has_expired,
};
use crate::workflows::reporting::cleanup_hint;
use crate::workflows::{Answer, StepInput, StepRequest};

/// Maximum number of changes in a pass, and of its notes. The rest is left to the next pass. With a
/// higher limit, one pass would not fit into the workflow's log.
const CHANGES_MAX: usize = 400;

/// What a pass has decided.
#[derive(Default)]
pub(super) struct PassResult {
    pub(super) lines: Vec<String>,
    pub(super) errors: Vec<String>,
    /// The subject of each job is the name of its instance.
    pub(super) repairs: Vec<StepJob>,
    pub(super) tag_changes: Vec<TagChange>,
    pub(super) states: BTreeMap<InstanceName, RepairState>,
}

/// Asks about the archived jobs of pending repairs, if there are any.
pub(in crate::workflows) fn find_request(state: &ClusterState) -> Option<StepRequest> {
    let mut jobs = BTreeSet::new();
    for instance in state.instances.values() {
        if let Ok(Some(repair)) = find_current_repair(&instance.tags)
            && repair.stage == Stage::Pending
        {
            jobs.extend(repair.jobs.into_iter().filter(|job| !state.jobs.contains_key(job)));
        }
    }
    (!jobs.is_empty())
        .then(|| StepRequest::ArchivedJobs(jobs.into_iter().take(CHANGES_MAX).collect()))
}

/// Decides a pass. It reports nothing about an instance that stays in its `previous` state.
pub(super) fn plan_pass(
    spec: &RepairSpec,
    previous: &BTreeMap<InstanceName, RepairState>,
    input: &StepInput,
) -> PassResult {
    let state = &input.state;
    let busy = find_busy_objects(state);
    let mut pass = Pass { spec, previous, input, busy, result: PassResult::default() };
    let cluster_tags = state.cluster.as_ref().map_or(&[][..], |cluster| cluster.tags.as_slice());
    pass.remove_expired_suspensions(TagObject::Cluster, cluster_tags);
    for group in state.groups.values() {
        pass.remove_expired_suspensions(TagObject::Nodegroup(group.name.clone()), &group.tags);
    }
    let mut instances: Vec<&Instance> = state.instances.values().map(AsRef::as_ref).collect();
    instances.sort_by(|a, b| a.name.cmp(&b.name));
    for instance in instances {
        let group = state.group_of(instance.primary).and_then(|group| state.groups.get(&group));
        let group_tags = group.map_or(&[][..], |group| group.tags.as_slice());
        let levels = [instance.tags.as_slice(), group_tags, cluster_tags];
        let policy = derive_policy(levels, input.now.seconds());
        if let Some(repair_state) = pass.advance(instance, policy) {
            pass.result.states.insert(instance.name.clone(), repair_state);
        }
    }
    pass.result
}

/// The objects for which a job of an earlier pass is unfinished. Their tags may be outdated.
fn find_busy_objects(state: &ClusterState) -> Vec<TagObject> {
    let mut busy = Vec::new();
    for job in state.unfinished.iter().filter_map(|id| state.jobs.get(id)) {
        let own =
            job.ops.iter().filter(|op| matches!(op.input.common.origin, Origin::Repair { .. }));
        busy.extend(own.filter_map(|op| object_of(&op.input.op)));
    }
    busy
}

fn object_of(op: &OpCode) -> Option<TagObject> {
    let instance = match op {
        OpCode::TagsSet(op) => return Some(op.object.clone()),
        OpCode::TagsDel(op) => return Some(op.object.clone()),
        OpCode::InstanceReplaceDisks(op) => &op.instance_name,
        OpCode::InstanceMigrate(op) => &op.instance_name,
        OpCode::InstanceFailover(op) => &op.instance_name,
        OpCode::InstanceReinstall(op) => &op.instance_name,
        _ => return None,
    };
    Some(TagObject::Instance(instance.clone()))
}

/// Marks the opcodes as those of an automatic repair.
pub(super) fn add_reason(mut ops: Vec<OpRequest>, now: Timestamp) -> Vec<OpRequest> {
    for op in &mut ops {
        op.common.origin = Origin::Repair { user: None };
        // The source is the same as in Ganeti.
        op.common.reason.push(Reason::new("harep", "automatic repair", now));
    }
    ops
}

struct Pass<'a> {
    spec: &'a RepairSpec,
    previous: &'a BTreeMap<InstanceName, RepairState>,
    input: &'a StepInput,
    busy: Vec<TagObject>,
    result: PassResult,
}

impl Pass<'_> {
    /// Advances one instance by one step. Returns its new state, or `None` if it is healthy.
    fn advance(&mut self, instance: &Instance, policy: Policy) -> Option<RepairState> {
        let name = &instance.name;
        let object = TagObject::Instance(name.clone());
        if self.busy.contains(&object) {
            return Some(RepairState::Pending);
        }
        self.remove_expired_suspensions(object, &instance.tags);
        let last = match find_current_repair(&instance.tags) {
            Err(error) => return Some(self.fail(name, &error.to_string())),
            Ok(Some(Repair { stage: Stage::Failure, .. })) => return Some(RepairState::Failed),
            Ok(Some(repair)) if repair.stage == Stage::Pending => {
                return self.finish_pending(instance, repair);
            }
            Ok(last) => last,
        };
        let (kind, ops) = find_needed_repair(self.input, instance)?;
        if self.is_full() {
            return Some(RepairState::NeedsRepair);
        }
        let kind_name = kind.as_str();
        let id = self.input.random.to_string();
        let at_s = self.input.now.seconds();
        let mut repair = Repair { kind, id, at_s, stage: Stage::Pending, jobs: Vec::new() };
        let note = match policy {
            Policy::UpTo(allowed) if kind <= allowed => {
                self.result.lines.push(format!("Executing {kind_name} repair on {name}"));
                self.submit_repair(name, kind, ops);
                self.record(instance, &repair);
                return Some(RepairState::Pending);
            }
            Policy::UpTo(allowed) => {
                repair.stage = Stage::NotPermitted;
                if last.is_none_or(|last| (last.kind, last.stage) != (kind, repair.stage)) {
                    self.record(instance, &repair);
                }
                format!(
                    "Not performing a repair of type {kind_name} on {name} because only repairs \
                     up to {} are allowed",
                    allowed.as_str()
                )
            }
            Policy::Suspended => format!("Not repairing {name}: it is suspended"),
            Policy::NotEnabled => format!("Not repairing {name}: no tag allows it"),
        };
        let is_new = self.previous.get(name) != Some(&RepairState::NeedsRepair);
        if is_new && self.result.lines.len() < CHANGES_MAX {
            self.result.lines.push(note);
        }
        Some(RepairState::NeedsRepair)
    }

    /// Records the result of a pending repair, if its jobs have ended.
    fn finish_pending(&mut self, instance: &Instance, repair: Repair) -> Option<RepairState> {
        let name = &instance.name;
        let mut has_succeeded = true;
        for job in &repair.jobs {
            match self.find_job_status(*job) {
                Some(Some(status)) if status.is_final() => {
                    has_succeeded &= status == JobStatus::Success;
                }
                Some(None) => {
                    let text = format!("job {job} does not exist; remove the pending tag");
                    return Some(self.fail(name, &text));
                }
                _ => return Some(RepairState::Pending),
            }
        }
        if self.is_full() {
            return Some(RepairState::Pending);
        }
        let state = (!has_succeeded).then_some(RepairState::Failed);
        let from = RepairState::Pending.as_str();
        let to = state.map_or("Healthy", RepairState::as_str);
        self.result.lines.push(format!("Moving {name} from {from:?} to {to:?}"));
        if !has_succeeded && let Some(hint) = cleanup_hint(instance) {
            self.result.lines.push(format!("Instance {name}: {hint}"));
        }
        let stage = if has_succeeded { Stage::Success } else { Stage::Failure };
        let at_s = self.input.now.seconds();
        self.record(instance, &Repair { stage, at_s, ..repair });
        state
    }

    /// Returns `None` if the status is not known yet, and `Some(None)` if the job does not exist.
    fn find_job_status(&self, id: JobId) -> Option<Option<JobStatus>> {
        if let Some(job) = self.input.state.jobs.get(&id) {
            return Some(Some(job.status()));
        }
        let Some(Answer::ArchivedJobs(statuses)) = &self.input.answer else { return None };
        statuses.get(&id).copied()
    }

    /// An error for one instance does not prevent the repair of the others.
    fn fail(&mut self, name: &InstanceName, text: &str) -> RepairState {
        let is_new = self.previous.get(name) != Some(&RepairState::Failed);
        if is_new && self.result.errors.len() < CHANGES_MAX {
            self.result.errors.push(format!("Instance {name}: {text}"));
        }
        RepairState::Failed
    }

    fn submit_repair(&mut self, name: &InstanceName, kind: RepairKind, mut ops: Vec<OpRequest>) {
        // By the time the job starts, the node may be back or a user may have done the repair.
        if let Some(first) = ops.first_mut().filter(|_| kind != RepairKind::FixStorage) {
            let instance = name.clone();
            let offline = kind != RepairKind::Migrate;
            first.common.expected.push(Precondition::PrimaryOut { instance, offline });
        }
        if self.spec.job_delay.0 > 0 {
            let delay = TestDelay { duration: self.spec.job_delay.into(), ..TestDelay::default() };
            ops.insert(0, delay.into());
        }
        let ops = add_reason(ops, self.input.now);
        self.result.repairs.push(StepJob { subject: name.to_string(), ops });
    }

    /// Tags the instance with `repair`, and removes the tags of earlier repairs.
    fn record(&mut self, instance: &Instance, repair: &Repair) {
        let old = instance.tags.iter().filter(|tag| Repair::from_tag(tag).is_some());
        self.result.tag_changes.push(TagChange {
            object: TagObject::Instance(instance.name.clone()),
            add: Some(repair.to_tag()),
            remove: old.cloned().collect(),
        });
    }

    fn remove_expired_suspensions(&mut self, object: TagObject, tags: &[String]) {
        let now_s = self.input.now.seconds();
        let expired = tags.iter().filter(|tag| has_expired(tag, now_s) == Some(true));
        let remove: Vec<String> = expired.cloned().collect();
        if !remove.is_empty() && !self.is_full() && !self.busy.contains(&object) {
            self.result.tag_changes.push(TagChange { object, add: None, remove });
        }
    }

    fn is_full(&self) -> bool {
        self.result.tag_changes.len() >= CHANGES_MAX
    }
}

fn find_needed_repair(
    input: &StepInput,
    instance: &Instance,
) -> Option<(RepairKind, Vec<OpRequest>)> {
    let node_state = |node: NodeUuid| match input.state.nodes.get(&node) {
        Some(node) if node.offline => NodeState::Offline,
        Some(node) if node.drained => NodeState::Drained,
        _ => NodeState::Online,
    };
    let disk_health = input.report_of(instance.primary).map(|_| {
        let disks = instance_problems(&input.state, &input.observed, instance).disk_problems;
        disks.first().map_or(DiskHealth::Healthy, |(_, problem)| problem.health())
    });
    let has_os = !instance.os.is_empty() || instance.osparams.contains_key("os-image");
    diagnose(&RepairCandidate {
        name: &instance.name,
        template: instance.disk_template,
        primary: node_state(instance.primary),
        secondary: instance.secondary.map(node_state),
        disk_health,
        should_run: instance.admin_state == AdminState::Up,
        can_reinstall: has_os && instance.snapshots.is_empty(),
    })
}
