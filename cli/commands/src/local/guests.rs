//! Lists the guests of the local node and finds one by name.

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::{LocalGuest, LocalGuests, MasterSeen};

/// Asks the local node for its guests. With `look_for_master`, the node also checks whether it can
/// reach a master.
///
/// # Errors
/// Fails if the daemon is not running or this user lacks permission.
pub(super) async fn guests(
    ctx: &mut Context<'_>,
    look_for_master: bool,
) -> Result<LocalGuests, CommandError> {
    Ok(ctx.client().await?.local_guests(look_for_master).await?)
}

/// Finds a guest by UUID or name. As elsewhere, the domain may be left out of the name.
///
/// # Errors
/// Returns `FaultCode::UnknownEntity` if no guest matches, and `FaultCode::WrongInput` if several
/// do.
pub(super) fn named(all: &LocalGuests, name: &str) -> Result<LocalGuest, CommandError> {
    let is_short = |full: &str| full.strip_prefix(name).is_some_and(|rest| rest.starts_with('.'));
    let that = |is_it: &dyn Fn(&LocalGuest) -> bool| -> Vec<&LocalGuest> {
        all.guests.iter().filter(|guest| is_it(guest)).collect()
    };
    let mut found =
        that(&|guest| guest.name.as_str() == name || guest.instance.to_string() == name);
    if found.is_empty() {
        found = that(&|guest| is_short(guest.name.as_str()));
    }
    match found.as_slice() {
        [guest] => Ok((*guest).clone()),
        [] => {
            let text = format!("node {} has no guest '{name}'", all.node);
            let error = refusal(FaultCode::UnknownEntity, text);
            Err(error.hint("`gantry local list` shows the guests of this node"))
        }
        // One of the guests may be left over from a removed instance.
        [one, other, ..] if one.name == other.name => {
            let uuids: Vec<String> = found.iter().map(|it| it.instance.to_string()).collect();
            let text = format!("several guests here are named {}: {}", one.name, uuids.join(", "));
            let error = refusal(FaultCode::WrongInput, text);
            Err(error.hint("give the UUID; `gantry local list -o +uuid` shows which is which"))
        }
        [one, other, ..] => {
            let text = format!("'{name}' is ambiguous: {}, {}", one.name, other.name);
            Err(refusal(FaultCode::WrongInput, text))
        }
    }
}

/// Refuses a local override if the master could run the action as a job, unless `force` is set.
///
/// # Errors
/// Returns `FaultCode::WrongState` if a master is reachable. The hint suggests `job_command`.
pub(super) fn without_master(
    all: &LocalGuests,
    force: bool,
    by_job: &str,
) -> Result<(), CommandError> {
    match &all.master {
        MasterSeen::Reachable { master } if !force => {
            let text = format!("master {master} is reachable, and can do this as a job");
            let error = refusal(FaultCode::WrongState, text);
            Err(error.hint(format!("use `{by_job}`; --force does it without the master")))
        }
        MasterSeen::Reachable { .. } | MasterSeen::Unreachable { .. } | MasterSeen::NotAsked => {
            Ok(())
        }
    }
}

pub(super) fn refusal(code: FaultCode, text: String) -> CommandError {
    CommandError::new(CommandErrorKind::Failed, Failure::Refused(Fault::new(code, text)))
}

/// The note that is printed after an action without the master.
pub(super) const TOLD_LATER: &str =
    "The master will be informed as soon as the node reaches it; see `gantry instance info`.";

#[cfg(test)]
mod tests {
    use gantry_model::ids::{InstanceUuid, RunEpoch};
    use gantry_model::names::{InstanceName, NodeName};
    use gantry_model::params::HypervisorKind;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn one_of_two_guests_with_the_same_name_is_named_by_its_uuid() {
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
        let all =
            LocalGuests { node, master: MasterSeen::NotAsked, guests: vec![guest(1), guest(2)] };
        named(&all, "web1").expect_err("which one?");
        let second = guest(2);
        let found = named(&all, &second.instance.to_string()).expect("there is one");
        assert_eq!(found, second);
    }
}
