//! The local link, which connects commands to the daemon on the same machine over a Unix socket.
//!
//! It uses the same frames as the other links, on a single stream: a hello in each direction, then
//! asks, tells and replies. There are no certificates. The kernel identifies the connecting process
//! ([`LocalCredentials`]), and a [`LocalGate`] assigns its role. A process without a role receives
//! the reason before the daemon reads anything from it.
//!
//! [`LocalListener`] is the daemon's side and [`LocalClient`] is the command's side. The local link
//! has no bulk transfers and no peer events, and it leaves reconnecting to the caller.

mod client;
mod listener;
mod permits;
mod serving;

use std::path::Path;

pub use client::{LocalClient, LocalDialError};
use futures_util::future::BoxFuture;
use gantry_wire::Role;
pub use listener::{LocalConfig, LocalListener, LocalStartError};

/// Maximum number of connected commands, counted separately for the daemon's owners and for all
/// other users. An idle connection uses at most 60 KiB. A lower limit rejects scripts that start
/// hundreds of commands at once; a higher one lets local users take more of the daemon's memory.
pub const LOCAL_CLIENTS_MAX: usize = 1024;

/// Maximum number of connected commands per user, except for the daemon's owners. A lower limit
/// rejects scripts that start many at once; with a higher one, fewer users can lock out the rest.
pub const LOCAL_CLIENTS_PER_USER_MAX: usize = 128;

/// Maximum length of a socket path: the size of `sun_path` without the terminating NUL.
pub const LOCAL_PATH_BYTES_MAX: usize = 107;

/// The credentials of the connecting process, as reported by the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalCredentials {
    /// The user id of the process.
    pub uid: u32,
    /// The group id of the process.
    pub gid: u32,
    /// The process id, if the kernel reports one.
    pub pid: Option<i32>,
}

impl std::fmt::Display for LocalCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.pid {
            Some(pid) => write!(f, "uid {}, pid {pid}", self.uid),
            None => write!(f, "uid {}", self.uid),
        }
    }
}

/// Why a [`LocalGate`] gives a process no role. The process receives the message and its causes.
pub type GateError = Box<dyn std::error::Error + Send + Sync>;

/// Assigns roles to local processes.
pub trait LocalGate: Send + Sync + 'static {
    /// Whether this user owns the daemon, that is, is root or the user that the daemon runs as.
    /// Other users cannot lock out an owner.
    fn is_owner(&self, uid: u32) -> bool;

    /// Looks up the role of a process. The error explains why it has none and how to get one.
    fn lookup_role(&self, credentials: LocalCredentials) -> BoxFuture<'_, Result<Role, GateError>>;
}

/// Whether `path` is short enough for a Unix socket address.
fn fits_socket_address(path: &Path) -> bool {
    path.as_os_str().len() <= LOCAL_PATH_BYTES_MAX
}
