//! What a service manager is told: that the daemon is ready, stops, and lives.
//!
//! The protocol is systemd's (`sd_notify`); without a manager in the environment nothing is told to
//! anybody.

use std::time::Duration;

use gantry_runtime::System;
use sd_notify::NotifyState;

/// The daemon answers.
pub fn ready(status: &str) {
    tell(&[NotifyState::Ready, NotifyState::Status(status)]);
}

/// The daemon ends.
pub fn stopping() {
    tell(&[NotifyState::Stopping, NotifyState::Status("stopping; guests keep running")]);
}

/// The daemon ends after the guests, which may take so long.
pub fn stopping_for(time: Duration, n_guests: usize) {
    let status = format!("shutting down {n_guests} guests with the machine");
    let micros = u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
    tell(&[NotifyState::ExtendTimeoutUsec(micros), NotifyState::Status(&status)]);
}

/// Says that the daemon lives, as often as the manager wants to hear it, from the thread of the
/// control actors: while that does nothing, nothing is said.
pub fn keep_alive(system: &System) {
    let Some(patience) = sd_notify::watchdog_enabled() else { return };
    let clock = system.platform().clock().clone();
    drop(system.spawn_task(async move {
        loop {
            tell(&[NotifyState::Watchdog]);
            clock.sleep(patience / 2).await;
        }
    }));
}

fn tell(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "the service manager could not be notified");
    }
}

/// The text of the daemon's unit, if systemd runs this machine and the unit is installed.
pub fn installed_unit() -> Option<String> {
    if !sd_notify::booted().unwrap_or(false) {
        return None;
    }
    let read = |prefix| std::fs::read_to_string(format!("{prefix}/systemd/system/gantry.service"));
    ["/etc", "/usr/local/lib", "/usr/lib"].into_iter().find_map(|prefix| read(prefix).ok())
}
