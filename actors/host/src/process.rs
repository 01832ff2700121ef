//! Identifies, inspects and signals processes.
//!
//! Pids are reused, so a pid alone does not identify a process. A [`ProcessIdentity`] adds the
//! start time and the boot id, so that a record on disk stays unambiguous for any length of time.
//! A process could still exit in the microseconds between the check and a signal. But Linux assigns
//! pids cyclically, so the signal only hits another process if all pids wrap around in that time.

pub(crate) mod cgroup;
pub(crate) mod command;
pub(crate) mod confined;
pub(crate) mod orphans;
pub mod own_program;
pub(crate) mod runner;
#[cfg(any(test, feature = "testing"))]
pub(crate) mod scripted;
pub mod terminal;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{AccessFlags, Pid, access};
use serde::{Deserialize, Serialize};

/// How often to check whether a process has exited. A lower value causes more wakeups; a higher one
/// delays stops.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// An error from inspecting or signalling a process.
#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    /// A file of /proc cannot be read.
    #[error("could not read {path}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// A file of /proc is not as documented.
    #[error("{path} does not have the form that proc(5) describes")]
    Malformed {
        /// The file.
        path: PathBuf,
    },
    /// The signal could not be sent.
    #[error("could not send {signal} to process {pid}")]
    Signal {
        /// The target process.
        pid: u32,
        /// The name of the signal.
        signal: &'static str,
        /// The error of kill(2).
        #[source]
        source: Errno,
    },
    /// This process could not become a child subreaper.
    #[error("could not become the parent of orphans")]
    Adopt {
        /// The error of prctl(2).
        #[source]
        source: Errno,
    },
}

/// Identifies one process, even after its pid has been reused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ProcessIdentity {
    /// The process id.
    pub pid: u32,
    /// The start time, in clock ticks since boot.
    pub start_ticks: u64,
    /// The kernel's id of the boot in which the process started.
    pub boot_id: String,
}

impl ProcessIdentity {
    /// Identifies the process that has this pid now; `None` if there is none or it is a zombie.
    ///
    /// # Errors
    /// [`ProcessError::Read`] or [`ProcessError::Malformed`] if /proc is unusable.
    pub fn from_pid(pid: u32) -> Result<Option<Self>, ProcessError> {
        match read_stat(pid)? {
            None | Some(('Z' | 'X' | 'x', _)) => Ok(None),
            Some((_, start_ticks)) => Ok(Some(Self { pid, start_ticks, boot_id: read_boot_id()? })),
        }
    }

    /// Reaps the process and returns the signal that killed it. This works only once, and only in
    /// its parent: see [`OrphanReaper`](crate::OrphanReaper).
    #[must_use]
    pub fn take_exit_signal(&self) -> Option<i32> {
        // A zombie's pid cannot be reused until its parent has waited for it.
        let is_ours =
            matches!(read_stat(self.pid), Ok(Some(('Z', start))) if start == self.start_ticks);
        let pid = Pid::from_raw(i32::try_from(self.pid).ok().filter(|_| is_ours)?);
        match waitpid(pid, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::Signaled(_, signal, _)) => Some(signal as i32),
            _ => None,
        }
    }

    /// Whether the process is still running.
    ///
    /// # Errors
    /// See [`Self::from_pid`].
    pub fn is_alive(&self) -> Result<bool, ProcessError> {
        Ok(Self::from_pid(self.pid)?.as_ref() == Some(self))
    }

    /// Whether the machine has not rebooted since the process started.
    ///
    /// # Errors
    /// See [`Self::from_pid`].
    pub fn is_of_this_boot(&self) -> Result<bool, ProcessError> {
        Ok(read_boot_id()? == self.boot_id)
    }

    /// Sends SIGKILL. Returns false if the process had already exited.
    ///
    /// # Errors
    /// [`ProcessError::Signal`] if that is not permitted; see also [`Self::from_pid`].
    pub fn kill(&self) -> Result<bool, ProcessError> {
        self.signal(Signal::SIGKILL)
    }

    /// Sends SIGTERM. Returns false if the process had already exited.
    ///
    /// # Errors
    /// [`ProcessError::Signal`] if that is not permitted; see also [`Self::from_pid`].
    pub fn terminate(&self) -> Result<bool, ProcessError> {
        self.signal(Signal::SIGTERM)
    }

    /// Sends SIGHUP, which makes a server read its files again. Returns false if the process had
    /// already exited.
    ///
    /// # Errors
    /// [`ProcessError::Signal`] if that is not permitted; see also [`Self::from_pid`].
    pub fn hang_up(&self) -> Result<bool, ProcessError> {
        self.signal(Signal::SIGHUP)
    }

    /// Waits up to `timeout` for the process to exit. Returns false if it is still running.
    ///
    /// # Errors
    /// See [`Self::from_pid`].
    pub async fn wait_gone(&self, timeout: Duration) -> Result<bool, ProcessError> {
        let gone = async {
            while self.is_alive()? {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Ok(true)
        };
        tokio::time::timeout(timeout, gone).await.unwrap_or(Ok(false))
    }

    fn signal(&self, signal: Signal) -> Result<bool, ProcessError> {
        if !self.is_alive()? {
            return Ok(false);
        }
        let Ok(pid) = i32::try_from(self.pid) else { return Ok(false) };
        match kill(Pid::from_raw(pid), signal) {
            Ok(()) => Ok(true),
            Err(Errno::ESRCH) => Ok(false),
            Err(source) => {
                Err(ProcessError::Signal { pid: self.pid, signal: signal.as_str(), source })
            }
        }
    }
}

/// Whether a process has ended and its parent has not waited for it yet.
pub(crate) fn is_zombie(pid: i32) -> Result<bool, ProcessError> {
    let Ok(pid) = u32::try_from(pid) else { return Ok(false) };
    Ok(matches!(read_stat(pid)?, Some(('Z', _))))
}

/// The state letter and start time of a process; `None` if it does not exist.
fn read_stat(pid: u32) -> Result<Option<(char, u64)>, ProcessError> {
    let path = PathBuf::from(format!("/proc/{pid}/stat"));
    let Some(stat) = read_if_exists(&path)? else { return Ok(None) };
    match parse_stat(&String::from_utf8_lossy(&stat)) {
        None => Err(ProcessError::Malformed { path }),
        parsed => Ok(parsed),
    }
}

/// Parses the state letter and start time (fields 3 and 22). The name before them may contain
/// spaces and parentheses, so the fields are counted from the last parenthesis.
fn parse_stat(stat: &str) -> Option<(char, u64)> {
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_ascii_whitespace();
    let state = fields.next()?.chars().next()?;
    let start_ticks = fields.nth(18)?.parse().ok()?;
    Some((state, start_ticks))
}

fn read_boot_id() -> Result<String, ProcessError> {
    let path = PathBuf::from("/proc/sys/kernel/random/boot_id");
    match std::fs::read_to_string(&path) {
        Ok(text) => Ok(text.trim().to_owned()),
        Err(source) => Err(ProcessError::Read { path, source }),
    }
}

/// The arguments of a process, starting with its name. `None` if the process does not exist or is a
/// kernel thread.
///
/// # Errors
/// [`ProcessError::Read`] if /proc cannot be read.
pub fn read_command_line(pid: u32) -> Result<Option<Vec<String>>, ProcessError> {
    let Some(bytes) = read_if_exists(Path::new(&format!("/proc/{pid}/cmdline")))? else {
        return Ok(None);
    };
    let args: Vec<String> = bytes
        .split(|byte| *byte == 0)
        .map(|arg| String::from_utf8_lossy(arg).into_owned())
        .collect();
    // The last argument is also NUL-terminated, so `split` yields an extra empty item.
    let n_args = args.len().saturating_sub(1);
    Ok((n_args > 0).then(|| args[..n_args].to_vec()))
}

/// The resource limits of a process. `u64::MAX` means unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessLimits {
    /// The maximum number of open files.
    pub open_files: u64,
    /// Bytes of memory that it may lock.
    pub locked_memory_bytes: u64,
}

/// The soft limits of a process; `None` if it does not exist.
///
/// # Errors
/// [`ProcessError::Read`] or [`ProcessError::Malformed`] if /proc is unusable.
pub fn read_soft_limits(pid: u32) -> Result<Option<ProcessLimits>, ProcessError> {
    let path = PathBuf::from(format!("/proc/{pid}/limits"));
    let Some(text) = read_if_exists(&path)? else { return Ok(None) };
    match parse_limits(&String::from_utf8_lossy(&text)) {
        Some(limits) => Ok(Some(limits)),
        None => Err(ProcessError::Malformed { path }),
    }
}

fn parse_limits(text: &str) -> Option<ProcessLimits> {
    let soft = |name: &str| {
        let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
        match rest.split_ascii_whitespace().next()? {
            "unlimited" => Some(u64::MAX),
            limit => limit.parse().ok(),
        }
    };
    let open_files = soft("Max open files ")?;
    Some(ProcessLimits { open_files, locked_memory_bytes: soft("Max locked memory ")? })
}

/// The pids of all processes, sorted.
fn list_pids() -> Result<Vec<u32>, ProcessError> {
    let root = PathBuf::from("/proc");
    let unreadable = |source| ProcessError::Read { path: PathBuf::from("/proc"), source };
    let mut pids = Vec::new();
    for entry in std::fs::read_dir(&root).map_err(unreadable)? {
        let name = entry.map_err(unreadable)?.file_name();
        pids.extend(name.to_str().and_then(|name| name.parse::<u32>().ok()));
    }
    pids.sort_unstable();
    Ok(pids)
}

/// The effective user ids of all running processes.
///
/// # Errors
/// [`ProcessError::Read`] if /proc cannot be read.
pub fn list_active_uids() -> Result<BTreeSet<u32>, ProcessError> {
    let mut users = BTreeSet::new();
    for pid in list_pids()? {
        // After a process changes its user, root owns its files in /proc, but not its directory.
        let path = PathBuf::from(format!("/proc/{pid}"));
        match path.metadata() {
            Ok(directory) => drop(users.insert(directory.uid())),
            Err(source) if source.kind() == ErrorKind::NotFound => {}
            Err(source) => return Err(ProcessError::Read { path, source }),
        }
    }
    Ok(users)
}

/// The processes whose command line contains these consecutive arguments, sorted by pid.
///
/// # Errors
/// [`ProcessError::Read`] or [`ProcessError::Malformed`] if /proc is unusable.
pub fn find_by_arguments(arguments: &[&str]) -> Result<Vec<ProcessIdentity>, ProcessError> {
    let mut processes = Vec::new();
    for pid in list_pids()? {
        let Some(args) = read_command_line(pid)? else { continue };
        let matches = args.windows(arguments.len().max(1)).any(|window| window == arguments);
        if matches && let Some(identity) = ProcessIdentity::from_pid(pid)? {
            processes.push(identity);
        }
    }
    Ok(processes)
}

/// The word that follows `argument` in each process's command line, in pid order.
///
/// # Errors
/// [`ProcessError::Read`] if /proc cannot be read.
pub fn find_argument_values(argument: &str) -> Result<Vec<String>, ProcessError> {
    let mut values = Vec::new();
    for pid in list_pids()? {
        let args = read_command_line(pid)?.unwrap_or_default();
        values.extend(args.into_iter().skip_while(|arg| arg != argument).nth(1));
    }
    Ok(values)
}

/// Whether a process was started with this environment variable and value. `None` if the process
/// is gone or its environment is unreadable: only root and the process's own user can read it.
///
/// # Errors
/// [`ProcessError::Read`] for other failures to read /proc.
pub fn was_started_with(pid: u32, name: &str, value: &str) -> Result<Option<bool>, ProcessError> {
    let environment = read_if_exists(Path::new(&format!("/proc/{pid}/environ")))?;
    let expected = format!("{name}={value}");
    Ok(environment
        .map(|bytes| bytes.split(|byte| *byte == 0).any(|entry| entry == expected.as_bytes())))
}

/// Whether `path` is a file that this process may execute.
#[must_use]
pub fn may_execute(path: &Path) -> bool {
    path.is_file() && access(path, AccessFlags::X_OK).is_ok()
}

/// Checks that this process could create a file in a directory, without creating one.
///
/// # Errors
/// The error of access(2) if the path is not a directory, is read-only, or denies us access.
pub fn check_writable(directory: &Path) -> std::io::Result<()> {
    Ok(nix::unistd::access(&directory.join("."), nix::unistd::AccessFlags::W_OK)?)
}

fn read_if_exists(path: &Path) -> Result<Option<Vec<u8>>, ProcessError> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(source) if source.kind() == ErrorKind::NotFound => Ok(None),
        // The process ended while its file was open.
        Err(source) if source.raw_os_error() == Some(Errno::ESRCH as i32) => Ok(None),
        // With hidepid, /proc hides other users' processes, which are not ours anyway.
        Err(source) if source.kind() == ErrorKind::PermissionDenied => Ok(None),
        Err(source) => Err(ProcessError::Read { path: path.to_owned(), source }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_user_is_among_the_active_users() {
        let uids = list_active_uids().expect("read");
        assert!(uids.contains(&crate::accounts::own_uid()), "{uids:?}");
    }

    #[test]
    fn soft_limits_are_reported() {
        let text = "Limit                     Soft Limit    Hard Limit    Units\n\
                    Max open files            1024          524288        files\n\
                    Max locked memory         unlimited     unlimited     bytes\n";
        let expected = ProcessLimits { open_files: 1024, locked_memory_bytes: u64::MAX };
        assert_eq!(parse_limits(text), Some(expected));
        assert_eq!(parse_limits("Max open files            1024\n"), None);
        let ours = read_soft_limits(std::process::id()).expect("read").expect("we live");
        let (soft, _) = nix::sys::resource::getrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE)
            .expect("a limit");
        assert_eq!(ours.open_files, soft);
    }

    #[test]
    fn a_name_with_parentheses_does_not_shift_the_fields() {
        let stat = "12 (a) R (b) S 1 12 12 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 4711 0 0";
        assert_eq!(parse_stat(stat), Some(('S', 4711)));
    }

    #[test]
    fn truncated_stat_line_is_rejected() {
        assert_eq!(parse_stat("12 (a) S 1 12"), None);
    }

    #[test]
    fn same_pid_with_another_start_time_or_boot_is_not_alive() {
        let me = ProcessIdentity::from_pid(std::process::id()).expect("proc").expect("alive");
        assert!(me.is_alive().expect("proc"));
        for other in [
            ProcessIdentity { start_ticks: me.start_ticks + 1, ..me.clone() },
            ProcessIdentity { boot_id: "another".into(), ..me.clone() },
        ] {
            assert!(!other.is_alive().expect("proc"));
            assert!(!other.terminate().expect("not signalled, or we would not be here"));
        }
    }

    #[test]
    fn our_own_command_line_is_found() {
        let args = read_command_line(std::process::id()).expect("proc").expect("ours");
        let arguments: Vec<&str> = args.iter().map(String::as_str).collect();
        let found = find_by_arguments(&arguments).expect("proc");
        assert!(found.iter().any(|process| process.pid == std::process::id()));
    }
}
