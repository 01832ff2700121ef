//! The life cycle of guests whose hypervisor is a set of command-line tools: Xen, LXC and chroot.
//!
//! Such tools know nothing about epochs, daemon crashes or events. This module implements those
//! once, and a [`Driver`] only creates, observes and destroys guests. Each guest has a record that
//! is written ahead of each change. Taking a guest's lock reconciles the record with reality.
//!
//! When a guest reboots, the daemon recreates it. A background process of the hypervisor must not
//! recreate the guest, because it could bring the guest back after we have reported it as gone.

mod driver;
mod hypervisor;
mod lifecycle;
mod migration;
pub(crate) mod record;
#[cfg(test)]
pub(crate) mod sample;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use driver::{
    ConsolePump, Driver, DriverFeatures, DriverState, Migrator, SentGuard, pump_terminal,
};
use gantry_host::{Command, CommandRunner, Output, RealRunner};
pub use hypervisor::Managed;
pub(crate) use record::Guest;

use crate::error::HvError;

/// The base interval for polling.
pub(crate) const BASE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The shell, for pipelines that must outlive the daemon.
pub(crate) const SHELL: &str = "/bin/sh";

/// The configuration of a [`Managed`] hypervisor.
#[derive(Clone)]
pub struct ManagedConfig {
    /// The node's state directory. Guests have their records below `run`.
    pub base: PathBuf,
    /// Runs external commands.
    pub runner: Arc<dyn CommandRunner>,
}

impl ManagedConfig {
    /// Returns the configuration for a real node, which runs real commands.
    pub fn new(base: impl Into<PathBuf>) -> Self {
        Self { base: base.into(), runner: Arc::new(RealRunner) }
    }

    pub(crate) async fn run(
        &self,
        attempt: &'static str,
        command: Command,
    ) -> Result<Output, HvError> {
        let output = self.runner.run(command).await;
        output.map_err(|source| HvError::Tool { attempt, source: Box::new(source) })
    }

    /// Runs `losetup` with this option on each loop device of a file.
    pub(crate) async fn for_each_loop_device(
        &self,
        file: &std::path::Path,
        option: &str,
    ) -> Result<(), HvError> {
        let losetup = || Command::new("/sbin/losetup");
        let list = losetup().args(["--noheadings", "--output", "NAME", "--associated"]).arg(file);
        for device in self.run("list loop devices", list).await?.text().split_whitespace() {
            self.run("change a loop device", losetup().args([option, device])).await?;
        }
        Ok(())
    }
}

/// Polls `check` until it returns a value. Returns `None` after `timeout`.
pub(crate) async fn poll_until<T, F>(
    timeout: Duration,
    check: impl Fn() -> F,
) -> Result<Option<T>, HvError>
where
    F: Future<Output = Result<Option<T>, HvError>>,
{
    let started = tokio::time::Instant::now();
    loop {
        match check().await? {
            // Each check may run a program, so back off during a long wait.
            None if started.elapsed() < timeout => {
                let delay =
                    (started.elapsed() / 8).clamp(BASE_POLL_INTERVAL / 10, BASE_POLL_INTERVAL * 5);
                tokio::time::sleep(delay).await;
            }
            result => return Ok(result),
        }
    }
}
