//! What programs leave behind when they end: their own children, which become ours.
//!
//! A guest is such a child: QEMU starts it in the background and ends. As its parent we learn which
//! signal ended it ([`ProcessIdentity::ending_signal`]). After a restart of the daemon the parent
//! is the first process of the machine, and the signal stays unknown.

use std::collections::BTreeSet;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::prctl::set_child_subreaper;
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

#[cfg(doc)]
use crate::process::ProcessIdentity;
use crate::process::{ProcessError, is_zombie};

/// Pause between two checks for dead orphans. Lower could take the exit status of a child from the
/// code that waits for it; higher keeps dead orphans in the process table for longer.
const PAUSE: Duration = Duration::from_secs(60);

/// Orphans that were dead at the last look.
#[derive(Debug, Default)]
pub struct Orphans {
    dead: BTreeSet<i32>,
}

impl Orphans {
    /// Makes this process the parent of all that its programs leave behind from now on.
    ///
    /// # Errors
    /// When the kernel refuses, or does not list the children of a process.
    pub fn adopt() -> Result<Self, ProcessError> {
        children()?;
        set_child_subreaper(true).map_err(|source| ProcessError::Adopt { source })?;
        Ok(Self::default())
    }

    /// Removes dead orphans from the process table for as long as this is polled.
    pub async fn reap_forever(mut self) {
        loop {
            tokio::time::sleep(PAUSE).await;
            if let Err(error) = self.reap() {
                tracing::warn!(%error, "could not check for orphaned processes that have exited");
            }
        }
    }

    /// Removes those that were dead at the last look too: nobody waits for them.
    ///
    /// # Errors
    /// When /proc cannot be read.
    pub fn reap(&mut self) -> Result<(), ProcessError> {
        let mut dead = BTreeSet::new();
        for pid in children()? {
            if is_zombie(pid)? {
                dead.insert(pid);
            }
        }
        for pid in dead.intersection(&self.dead) {
            match waitpid(Pid::from_raw(*pid), Some(WaitPidFlag::WNOHANG)) {
                Ok(status) => tracing::debug!(?status, "an orphaned process has exited"),
                Err(Errno::ECHILD) => {}
                Err(error) => tracing::warn!(pid, %error, "could not wait for an orphaned process"),
            }
        }
        self.dead = dead;
        Ok(())
    }
}

/// The processes whose parent we are.
fn children() -> Result<Vec<i32>, ProcessError> {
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
