//! Plans the opposite of a job, from the values that the history has of its objects.
//!
//! The result is an ordinary job, so it is checked like any other, with the rights of the user who
//! submits it. A field that no opcode here can set back is a reason to refuse, so an undo is never
//! partial.

mod fields;
mod instances;
mod others;

use std::collections::BTreeMap;

use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::jobs::JobRecord;
use gantry_model::objects::Expectation;
use gantry_model::opcodes::{DeviceAction, NewJob, OpCode, OpRequest, Precondition};
use uuid::Uuid;

pub use self::fields::Edit;
use self::fields::{Object, changed_fields};
use crate::wrong_state;

/// Why a job cannot be undone. It follows the words "cannot be undone:".
type Obstacle = String;

/// Checks that a job has ended, and is of a kind whose effect the configuration shows.
///
/// # Errors
/// `WrongState`, with the reason.
pub fn check_job(job: &JobRecord) -> Result<(), Fault> {
    let unfinished = (!job.status().is_final()).then(|| "it has not ended".to_owned());
    match unfinished.or_else(|| job.ops.iter().find_map(|op| find_obstacle(&op.input.op))) {
        Some(obstacle) => Err(refusal(job, &obstacle)),
        None => Ok(()),
    }
}

fn find_obstacle(op: &OpCode) -> Option<Obstacle> {
    let reason = match op {
        OpCode::InstanceSetParams(op)
            if op.disks.iter().any(|change| change.action == DeviceAction::Attach) =>
        {
            "it has attached a disk; detach or remove that again"
        }
        OpCode::InstanceCreate(_)
        | OpCode::InstanceClone(_)
        | OpCode::InstanceRemove(_)
        | OpCode::InstanceUndelete(_)
        | OpCode::InstanceSetParams(_)
        | OpCode::InstanceRename(_)
        | OpCode::InstanceStartup(_)
        | OpCode::InstanceShutdown(_)
        | OpCode::TagsSet(_)
        | OpCode::TagsDel(_)
        | OpCode::ClusterSetParams(_)
        | OpCode::NodeSetParams(_)
        | OpCode::GroupAdd(_)
        | OpCode::GroupSetParams(_)
        | OpCode::GroupRename(_)
        | OpCode::GroupAssignNodes(_)
        | OpCode::NetworkAdd(_)
        | OpCode::NetworkCreate(_)
        | OpCode::NetworkSetParams(_)
        | OpCode::NetworkSetFirewall(_)
        | OpCode::NetworkConnect(_)
        | OpCode::NetworkDisconnect(_)
        | OpCode::NetworkAddForward(_)
        | OpCode::NetworkRemoveForward(_)
        | OpCode::FirewallAdd(_)
        | OpCode::FirewallSetParams(_)
        | OpCode::FirewallRemove(_) => {
            // The history has no secrets, so it cannot tell whether they have changed.
            let has_secrets = op.clone().private_mut().iter().any(|private| !private.is_empty());
            if !has_secrets || matches!(op, OpCode::InstanceCreate(_)) {
                return None;
            }
            "it has set a secret, and the history does not keep the old one"
        }
        OpCode::InstanceGrowDisk(_) => "a disk cannot shrink, because that would lose data",
        OpCode::InstanceReinstall(_)
        | OpCode::InstanceRevertSnapshot(_)
        | OpCode::InstanceRecreateDisks(_)
        | OpCode::BackupRestoreDisks(_) => {
            "it has overwritten disks; only a snapshot or a backup has what was on them"
        }
        OpCode::InstanceTakeSnapshot(_)
        | OpCode::BackupCreate(_)
        | OpCode::ImageAdd(_)
        | OpCode::ImageCapture(_) => "that would delete the data that it has stored",
        OpCode::InstanceRemoveSnapshot(_)
        | OpCode::BackupPrune(_)
        | OpCode::ImageRemove(_)
        | OpCode::DiskPurge(_) => "the data that it has deleted is gone",
        OpCode::InstanceMigrate(_) | OpCode::InstanceFailover(_) | OpCode::InstanceMove(_) => {
            "it has moved an instance; `gnt-instance migrate` moves it back"
        }
        other => return Some(format!("{} has no opposite", other.summary())),
    };
    Some(reason.to_owned())
}

fn refusal(job: &JobRecord, obstacle: &str) -> Fault {
    wrong_state(format!("job {} cannot be undone: {obstacle}", job.id))
}

/// What a job has done to one object.
struct Effect<'a> {
    /// `None` if the job has created it.
    before: Option<&'a Object>,
    fields: Vec<fields::Field>,
}

/// Returns the job that reverses `job`. `edits` are all changes since it began, oldest first.
///
/// # Errors
/// `WrongState` if data would be lost, a later job has changed the same field, or the job has
/// changed nothing or something that cannot be set back.
pub fn plan(state: &ClusterState, job: &JobRecord, edits: &[Edit]) -> Result<NewJob, Fault> {
    check_job(job)?;
    let mut by_object = BTreeMap::<Uuid, Vec<&Edit>>::new();
    for edit in edits {
        if edit.job == Some(job.id) || by_object.contains_key(&edit.uuid) {
            by_object.entry(edit.uuid).or_default().push(edit);
        }
    }
    let mut steps = Vec::new();
    let mut expected = Vec::new();
    for edits in by_object.values() {
        // Any other answer would tell members what has become of it.
        if let Some(Object::Instance(last)) =
            edits.iter().rev().find_map(|edit| edit.after.as_ref())
            && job.origin().project().is_some_and(|own| last.settings.project.as_ref() != Some(own))
        {
            return Err(refusal(job, "its instance has left the project"));
        }
        let Some((effect, current)) = find_effect(job, edits).map_err(|why| refusal(job, &why))?
        else {
            continue;
        };
        let ops = reverse(state, &effect, current).map_err(|why| refusal(job, &why))?;
        if !ops.is_empty() {
            let object = current.reference();
            expected.push(Expectation { version: state.version_of(&object), object });
        }
        steps.push((rank(&effect, current), ops));
    }
    steps.sort_by_key(|(rank, _)| *rank);
    let mut changes = Vec::from_iter(steps.into_iter().flat_map(|(_, ops)| ops));
    changes.iter_mut().for_each(OpRequest::require_bin);
    let nothing = || refusal(job, "it has changed nothing in the configuration");
    let first = changes.first_mut().ok_or_else(nothing)?;
    first.common.expected.extend(expected.into_iter().map(Precondition::Unchanged));
    Ok(NewJob { ops: changes })
}

/// A forwarded port needs its interface, and an object can only be removed once it is unused.
fn rank(effect: &Effect<'_>, current: &Object) -> (bool, bool) {
    (effect.before.is_none(), !matches!(current, Object::Instance(_)))
}

/// Returns what the job has done to an object, and the object now. `edits` begin with its first.
fn find_effect<'a>(
    job: &JobRecord,
    edits: &[&'a Edit],
) -> Result<Option<(Effect<'a>, &'a Object)>, Obstacle> {
    let is_own = |edit: &&&Edit| edit.job == Some(job.id);
    let before = edits[0].before.as_ref();
    let after = edits.iter().rfind(is_own).and_then(|edit| edit.after.as_ref());
    let mut fields = changed_fields(before, after);
    // The forwarded ports of an instance go to the bin with it, and come back with it.
    let is_about_forwards = job.ops.iter().any(|op| {
        matches!(op.input.op, OpCode::NetworkAddForward(_) | OpCode::NetworkRemoveForward(_))
    });
    let has_lost_nics =
        job.ops.iter().any(|op| matches!(op.input.op, OpCode::InstanceSetParams(_)));
    fields.retain(|field| is_about_forwards || has_lost_nics || !field.is_in("forwards"));
    // A restored instance is started by another job, and can return to the bin in either state.
    if fields.iter().any(|field| field.is_in("deleted")) {
        fields.retain(|field| !field.is_in("admin_state"));
    }
    let Some(object) = after.or(before).filter(|_| !fields.is_empty()) else { return Ok(None) };
    let name = object.describe();
    for later in edits.iter().filter(|edit| !is_own(edit)) {
        let theirs = changed_fields(later.before.as_ref(), later.after.as_ref());
        if let Some(field) =
            theirs.iter().find(|their| fields.iter().any(|own| own.overlaps(their)))
        {
            let who = later.job.map_or("the cluster".to_owned(), |id| format!("job {id}"));
            return Err(match later.after {
                Some(_) if field.is_in("deleted") => {
                    format!("{who} has deleted or restored {name} since")
                }
                Some(_) => format!("{who} has changed {field} of {name} since"),
                None => format!("{who} has deleted {name} since"),
            });
        }
    }
    let current = edits.last().and_then(|edit| edit.after.as_ref());
    let current =
        current.ok_or_else(|| format!("{name} was deleted for good, and its data is gone"))?;
    Ok(Some((Effect { before, fields }, current)))
}

fn reverse(
    state: &ClusterState,
    effect: &Effect<'_>,
    current: &Object,
) -> Result<Vec<OpRequest>, Obstacle> {
    match current {
        Object::Instance(instance) => instances::reverse(state, effect, instance),
        _ => others::reverse(state, effect, current),
    }
}
