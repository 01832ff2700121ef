//! The life cycle of guests whose hypervisor is a set of programs: Xen, LXC and chroot.
//!
//! Such programs know nothing of epochs, crashes of the daemon or events. This module adds all that
//! once; a [`Driver`] only creates, observes and destroys. Each guest has a record, which is
//! written before the change that it announces. Taking a guest's lock reconciles the two.
//!
//! A guest that reboots is created again by the daemon, not by a background process of its
//! hypervisor: that process would bring it back after we have reported it gone.

mod driver;
mod hypervisor;
mod lifecycle;
mod migration;
mod record;
#[cfg(test)]
pub(crate) mod sample;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use driver::{Abilities, Driver, Mover, Pump, Seen, Sent, pump_terminal};
use gantry_host::{Command, CommandRunner, Output, RealRunner};
pub use hypervisor::Managed;
pub(crate) use record::Guest;

use crate::error::HvError;

/// Pause between two looks at something that is waited for.
pub(crate) const LOOK_PAUSE: Duration = Duration::from_millis(100);

/// The shell, which joins programs where they must outlive the daemon together.
pub(crate) const SHELL: &str = "/bin/sh";

/// Where a [`Managed`] hypervisor works.
#[derive(Clone)]
pub struct ManagedConfig {
    /// The node's state directory. Guests have their records below `run`.
    pub base: PathBuf,
    /// What runs programs.
    pub runner: Arc<dyn CommandRunner>,
}

impl ManagedConfig {
    /// For a real node.
    pub fn new(base: impl Into<PathBuf>) -> Self {
        Self { base: base.into(), runner: Arc::new(RealRunner) }
    }

    pub(crate) async fn run(&self, attempt: &'static str, it: Command) -> Result<Output, HvError> {
        let output = self.runner.run(it).await;
        output.map_err(|source| HvError::Tool { attempt, source: Box::new(source) })
    }

    /// Runs `losetup` with this option on each loop device of a file.
    pub(crate) async fn on_loops(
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

/// Looks until `look` finds something; nothing once `time` is over.
pub(crate) async fn until<T, F>(time: Duration, look: impl Fn() -> F) -> Result<Option<T>, HvError>
where
    F: Future<Output = Result<Option<T>, HvError>>,
{
    let began = tokio::time::Instant::now();
    loop {
        match look().await? {
            // Each look may be a program, so a long wait looks less often.
            None if began.elapsed() < time => {
                let pause = (began.elapsed() / 8).clamp(LOOK_PAUSE / 10, LOOK_PAUSE * 5);
                tokio::time::sleep(pause).await;
            }
            found => return Ok(found),
        }
    }
}
