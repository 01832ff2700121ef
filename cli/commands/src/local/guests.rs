//! Lists the guests of the local node and finds one by name.

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::{LocalGuest, LocalGuests, MasterReachability};

/// Asks the local node for its guests. With `look_for_master`, the node also checks whether it can
/// reach a master.
///
/// # Errors
/// Fails if the daemon is not running or this user lacks permission.
pub(super) async fn fetch_guests(
    ctx: &mut Context<'_>,
    look_for_master: bool,
) -> Result<LocalGuests, CommandError> {
    Ok(ctx.client().await?.list_local_guests(look_for_master).await?)
}

/// Finds a guest by UUID or name. As elsewhere, the domain may be left out of the name.
///
/// # Errors
/// Returns `FaultCode::UnknownEntity` if no guest matches, and `FaultCode::WrongInput` if several
/// do.
pub(super) fn find_guest(local: &LocalGuests, name: &str) -> Result<LocalGuest, CommandError> {
    let is_short = |full: &str| full.strip_prefix(name).is_some_and(|rest| rest.starts_with('.'));
    let matching = |predicate: &dyn Fn(&LocalGuest) -> bool| -> Vec<&LocalGuest> {
        local.guests.iter().filter(|guest| predicate(guest)).collect()
    };
    let mut candidates =
        matching(&|guest| guest.name.as_str() == name || guest.instance.to_string() == name);
    if candidates.is_empty() {
        candidates = matching(&|guest| is_short(guest.name.as_str()));
    }
    match candidates.as_slice() {
        [guest] => Ok((*guest).clone()),
        [] => {
            let text = format!("node {} has no guest '{name}'", local.node);
            let error = fault_error(FaultCode::UnknownEntity, text);
            Err(error.hint("`gantry local list` shows the guests of this node"))
        }
        // One of the guests may be left over from a removed instance.
        [first, second, ..] if first.name == second.name => {
            let uuids: Vec<String> =
                candidates.iter().map(|guest| guest.instance.to_string()).collect();
            let text =
                format!("several guests here are named {}: {}", first.name, uuids.join(", "));
            let error = fault_error(FaultCode::WrongInput, text);
            Err(error.hint("give the UUID; `gantry local list -o +uuid` shows which is which"))
        }
        [first, second, ..] => {
            let text = format!("'{name}' is ambiguous: {}, {}", first.name, second.name);
            Err(fault_error(FaultCode::WrongInput, text))
        }
    }
}

/// Refuses a local override if the master could run the action as a job, unless `force` is set.
///
/// # Errors
/// Returns `FaultCode::WrongState` if a master is reachable. The hint suggests `job_command`.
pub(super) fn check_no_master(
    local: &LocalGuests,
    force: bool,
    job_command: &str,
) -> Result<(), CommandError> {
    match &local.master {
        MasterReachability::Reachable { master } if !force => {
            let text = format!("master {master} is reachable, and can do this as a job");
            let error = fault_error(FaultCode::WrongState, text);
            Err(error.hint(format!("use `{job_command}`; --force does it without the master")))
        }
        MasterReachability::Reachable { .. }
        | MasterReachability::Unreachable { .. }
        | MasterReachability::NotAsked => Ok(()),
    }
}

pub(super) fn fault_error(code: FaultCode, text: String) -> CommandError {
    CommandError::new(CommandErrorKind::Failed, Failure::Rejected(Fault::new(code, text)))
}

/// The note that is printed after an action without the master.
pub(super) const MASTER_INFORMED_LATER: &str =
    "The master will be informed as soon as the node reaches it; see `gantry instance info`.";

#[cfg(test)]
mod tests {
    use gantry_model::ids::{InstanceUuid, RunEpoch};
    use gantry_model::names::{InstanceName, NodeName};
    use gantry_model::params::HypervisorKind;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn guests_with_the_same_name_are_told_apart_by_uuid() {
        let guest = |number: u128| LocalGuest {
            instance: InstanceUuid(Uuid::from_u128(number)),
            name: InstanceName::new("web1").expect("valid"),
            hypervisor: HypervisorKind::Fake,
            state: None,
            unreadable: None,
            epoch: RunEpoch(1),
            since: None,
            startable: true,
        };
        let node = NodeName::new("node1").expect("valid");
        let local = LocalGuests {
            node,
            master: MasterReachability::NotAsked,
            guests: vec![guest(1), guest(2)],
        };
        find_guest(&local, "web1").expect_err("the name is ambiguous");
        let second = guest(2);
        let found = find_guest(&local, &second.instance.to_string()).expect("the UUID is unique");
        assert_eq!(found, second);
    }
}
