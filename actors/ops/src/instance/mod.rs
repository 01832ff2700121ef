//! Logical units for instances.

pub(crate) mod batch_create;
mod change_group;
pub(crate) mod checks;
mod console;
pub(crate) mod create;
pub(crate) mod disks;
mod failover;
mod hand_over;
#[cfg(test)]
mod hint_tests;
mod info;
mod list_fields;
#[cfg(test)]
mod machine_tests;
#[cfg(test)]
mod memory_tests;
pub(crate) mod migrate;
mod modify;
pub(crate) mod r#move;
mod order_wait;
mod reboot;
mod reinstall;
mod relocate;
mod remove;
mod rename;
pub(crate) mod settings;
mod shutdown;
pub(crate) mod snapshots;
mod startup;
#[cfg(test)]
mod state_tests;
mod suspend;

pub(super) use self::create::check_disk;

/// Fails with `WrongState` if the instance has been started or modified since it had `serial`.
pub(super) fn check_serial(
    instance: &gantry_model::config::Instance,
    serial: Option<u64>,
) -> Result<(), gantry_model::errors::Fault> {
    if serial.is_none_or(|serial| serial == instance.serial.0) {
        Ok(())
    } else {
        Err(super::wrong_state(format!("instance {} has changed meanwhile", instance.name)))
    }
}
