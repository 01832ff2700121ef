//! Checks the preconditions that a submitter has attached to an opcode, such as expected UUIDs.
//!
//! They are checked at submission and again under the job's locks, because a name may refer to a
//! different object by then.

use gantry_engine::state::ClusterState;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{OpCommon, OpRequest, Precondition};

/// Checks all expectations of an opcode against the state.
///
/// # Errors
/// `UnknownEntity` if an object does not exist, `ResourceNotUnique` if it has another UUID,
/// `ChangedMeanwhile` if it has another version or disk or the bin is off, `WrongState` if the
/// primary node is back in service, and `Forbidden` if the instance has left the user's scope.
pub(crate) fn check_expected(common: &OpCommon, state: &ClusterState) -> Result<(), Fault> {
    common.expected.iter().try_for_each(|expected| match expected {
        Precondition::Instance { name, uuid } => {
            let found = state.find_instance(name.as_str())?;
            check_uuid("instance", &found.name, &found.uuid, uuid)
        }
        Precondition::PrimaryOut { instance, offline } => {
            let node = state.nodes.get(&state.find_instance(instance.as_str())?.primary);
            if node
                .is_some_and(|node| if *offline { node.offline } else { node.is_unallocatable() })
            {
                return Ok(());
            }
            let mark = if *offline { "offline" } else { "drained" };
            let text = format!("the primary node of instance {instance} is no longer {mark}");
            Err(Fault::new(FaultCode::WrongState, text))
        }
        Precondition::Unchanged(expectation) => state.check_expectation(expectation),
        Precondition::Disk { instance, index, uuid } => {
            let disk = state.find_instance(instance.as_str())?.disks.get(*index as usize);
            if disk.is_some_and(|disk| disk.uuid == *uuid) {
                return Ok(());
            }
            let text = format!("disk {uuid} is no longer disk {index} of instance {instance}");
            Err(Fault::new(FaultCode::ChangedMeanwhile, text))
        }
        Precondition::Tagged { instance, tag } => {
            let mut tags = state.find_instance(instance.as_str())?.tags.iter();
            check_in_scope(instance, tags.any(|actual| actual.as_str() == tag))
        }
        Precondition::InGroup { instance, group } => {
            let uuid = state.group_of(state.find_instance(instance.as_str())?.primary);
            let actual = uuid.and_then(|uuid| state.groups.get(&uuid));
            check_in_scope(instance, actual.is_some_and(|actual| actual.name.as_str() == group))
        }
        Precondition::HasBin => {
            if state.cluster.as_ref().is_some_and(|one| one.settings.bin.takes(Some(true))) {
                return Ok(());
            }
            let text = "the bin has been turned off since the plan, so the data would be lost";
            Err(Fault::new(FaultCode::ChangedMeanwhile, text))
        }
        // `check_membership` needs the opcode too.
        Precondition::Member { .. } => Ok(()),
        Precondition::Node { name, uuid } => {
            let found = state.find_node(name.as_str())?;
            check_uuid("node", &found.name, &found.uuid, uuid)
        }
    })
}

/// Checks the request of a project's member. Unlike the other preconditions, this one also fails at
/// submission if an object does not exist.
pub(crate) fn check_membership(request: &OpRequest, state: &ClusterState) -> Result<(), Fault> {
    for expected in &request.common.expected {
        if let Precondition::Member { project, user } = expected {
            gantry_ops::check_member_request(state, project, user, &request.op)?;
        }
    }
    Ok(())
}

fn check_in_scope(instance: &InstanceName, is_in_scope: bool) -> Result<(), Fault> {
    if is_in_scope {
        return Ok(());
    }
    let text = format!("the job's user no longer has the right to instance {instance}");
    Err(Fault::new(FaultCode::Forbidden, text))
}

/// Checks that an object has the expected UUID. The error message is the same as in Ganeti.
fn check_uuid<Id: PartialEq + std::fmt::Display>(
    kind: &str,
    name: &impl std::fmt::Display,
    actual: &Id,
    expected: &Id,
) -> Result<(), Fault> {
    if actual == expected {
        return Ok(());
    }
    let text = format!(
        "The {kind}s UUID '{actual}' does not match the expected UUID '{expected}' for {kind} \
         '{name}'. Maybe the {kind} changed since you submitted this job."
    );
    Err(Fault::new(FaultCode::ResourceNotUnique, text))
}
