//! Readiness, shutdown and watchdog notifications for systemd (`sd_notify`).
//!
//! They do nothing if the daemon does not run under a service manager.

use std::time::Duration;

use gantry_runtime::System;
use sd_notify::NotifyState;

/// Reports that the daemon is serving requests.
pub fn notify_ready(status: &str) {
    notify(&[NotifyState::Ready, NotifyState::Status(status)]);
}

/// Reports that the daemon is stopping.
pub fn notify_stopping() {
    notify(&[NotifyState::Stopping, NotifyState::Status("stopping; guests keep running")]);
}

/// Extends the stop timeout by `time`. `status` says what the daemon waits for.
pub fn extend_stop_timeout(time: Duration, status: &str) {
    let micros = u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
    notify(&[NotifyState::ExtendTimeoutUsec(micros), NotifyState::Status(status)]);
}

/// Starts sending watchdog heartbeats if the service manager expects them. They are sent from the
/// control actors' thread, so they stop if that thread hangs.
pub fn start_watchdog(system: &System) {
    let Some(timeout) = sd_notify::watchdog_enabled() else { return };
    let clock = system.platform().clock().clone();
    drop(system.spawn_essential("service-watchdog", async move {
        loop {
            notify(&[NotifyState::Watchdog]);
            clock.sleep(timeout / 2).await;
        }
    }));
}

fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "the service manager could not be notified");
    }
}

/// The text of the daemon's unit, if systemd runs this machine and the unit is installed.
pub fn read_installed_unit() -> Option<String> {
    if !sd_notify::booted().unwrap_or(false) {
        return None;
    }
    let read = |prefix| std::fs::read_to_string(format!("{prefix}/systemd/system/gantry.service"));
    ["/etc", "/usr/local/lib", "/usr/lib"].into_iter().find_map(|prefix| read(prefix).ok())
}
