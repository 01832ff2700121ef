//! Units on instances.

mod activate_disks;
mod batch_create;
mod change_group;
mod choosing;
mod communication;
mod console;
mod create;
mod deactivate_disks;
mod failover;
mod fence;
mod grow_disk;
mod growth;
mod imaging;
mod info;
mod list_fields;
mod live_copy;
#[cfg(test)]
mod memory_tests;
mod migrate;
mod modify;
mod r#move;
mod moving;
mod name_check;
mod nics;
mod osparams;
pub(super) mod policy;
mod reboot;
mod recreate_disks;
mod reinstall;
mod relocate;
mod remove;
mod remove_snapshot;
mod rename;
mod replace_disks;
mod resolve_split_brain;
mod revert_snapshot;
mod shutdown;
mod snapshots;
mod startup;
mod take_snapshot;

pub(super) use growth::check_finished;
pub(super) use osparams::OS_IMAGE;
pub(in crate::lu) use policy::{check_networks, newly_violating};
pub(in crate::lu) use snapshots::check_not_reverting;

pub(super) use self::create::check_disk;

/// Nobody has started or changed it since it had this serial.
pub(super) fn check_serial(
    instance: &gantry_model::config::Instance,
    serial: Option<u64>,
) -> Result<(), gantry_model::errors::Fault> {
    match serial.is_none_or(|serial| serial == instance.serial.0) {
        true => Ok(()),
        false => {
            Err(super::wrong_state(format!("instance {} has changed meanwhile", instance.name)))
        }
    }
}
