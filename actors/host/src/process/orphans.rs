//! Adopts and reaps orphans: the children of programs that have exited.
//!
//! A guest is such an orphan, because QEMU daemonizes. As its parent, we learn which signal killed
//! it ([`ProcessIdentity::take_exit_signal`]). After the daemon restarts, the guest's parent is
//! init, and the signal stays unknown.

use std::collections::BTreeSet;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::prctl::set_child_subreaper;
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

#[cfg(doc)]
use crate::process::ProcessIdentity;
use crate::process::{ProcessError, is_zombie};

/// The interval between checks for zombies. A shorter one could reap a child before its owner waits
/// for it; a longer one keeps zombies in the process table for longer.
const REAP_INTERVAL: Duration = Duration::from_secs(60);

/// Reaps orphans. Remembers which children were zombies at the last check.
#[derive(Debug, Default)]
pub struct OrphanReaper {
    zombies: BTreeSet<i32>,
}

impl OrphanReaper {
    /// Makes this process a child subreaper, so that it becomes the parent of future orphans.
    ///
    /// # Errors
    /// [`ProcessError::Adopt`] if the kernel refuses, or [`ProcessError::Read`] if /proc does not
    /// list the children of a process.
    pub fn adopt() -> Result<Self, ProcessError> {
        list_children()?;
        set_child_subreaper(true).map_err(|source| ProcessError::Adopt { source })?;
        Ok(Self::default())
    }

    /// Removes dead orphans from the process table for as long as this is polled.
    pub async fn reap_forever(mut self) {
        loop {
            tokio::time::sleep(REAP_INTERVAL).await;
            if let Err(error) = self.reap() {
                tracing::warn!(%error, "could not check for orphaned processes that have exited");
            }
        }
    }

    /// Reaps the children that were already zombies at the last check, as no one waits for them.
    ///
    /// # Errors
    /// [`ProcessError::Read`] or [`ProcessError::Malformed`] if /proc is unusable.
    pub fn reap(&mut self) -> Result<(), ProcessError> {
        let mut dead = BTreeSet::new();
        for pid in list_children()? {
            if is_zombie(pid)? {
                dead.insert(pid);
            }
        }
        for pid in dead.intersection(&self.zombies) {
            match waitpid(Pid::from_raw(*pid), Some(WaitPidFlag::WNOHANG)) {
                Ok(status) => tracing::debug!(?status, "an orphaned process has exited"),
                Err(Errno::ECHILD) => {}
                Err(error) => tracing::warn!(pid, %error, "could not wait for an orphaned process"),
            }
        }
        self.zombies = dead;
        Ok(())
    }
}

/// The pids of this process's children.
fn list_children() -> Result<Vec<i32>, ProcessError> {
    let threads = "/proc/self/task";
    let unreadable = |path: &std::path::Path| {
        let path = path.to_owned();
        move |source| ProcessError::Read { path, source }
    };
    let mut children = Vec::new();
    for thread in std::fs::read_dir(threads).map_err(unreadable(threads.as_ref()))? {
        let path = thread.map_err(unreadable(threads.as_ref()))?.path().join("children");
        match std::fs::read_to_string(&path) {
            Ok(pids) => {
                children.extend(pids.split_whitespace().filter_map(|pid| pid.parse::<i32>().ok()));
            }
            // The thread has ended meanwhile.
            Err(_) if !path.parent().is_some_and(std::path::Path::exists) => {}
            Err(source) => return Err(unreadable(&path)(source)),
        }
    }
    Ok(children)
}
