//! Where programs and definitions of operators are looked for, in this order.
//!
//! They are Ganeti's own directories, so that what is installed for it is found. Whoever looks for
//! something does it in these directories; `cluster info` shows them.

/// OS definitions, a directory each (X70).
pub const OS_SEARCH_PATH: [&str; 4] =
    ["/srv/ganeti/os", "/usr/local/lib/ganeti/os", "/usr/lib/ganeti/os", "/usr/share/ganeti/os"];

/// Scripts of the operator that set the address of the master up (C265): the first that is there.
pub const MASTER_IP_SCRIPTS: [&str; 2] =
    ["/etc/gantry/scripts/master-ip-setup", "/etc/ganeti/scripts/master-ip-setup"];

/// Providers of external storage, a directory each (X85).
pub const EXTSTORAGE_SEARCH_PATH: [&str; 4] = [
    "/srv/ganeti/extstorage",
    "/usr/local/lib/ganeti/extstorage",
    "/usr/lib/ganeti/extstorage",
    "/usr/share/ganeti/extstorage",
];

/// Scripts that run around opcodes, a directory for each hook and phase (X95). All of them are run
/// that are in any of these.
pub const HOOKS_SEARCH_PATH: [&str; 2] = ["/etc/ganeti/hooks", "/etc/gantry/hooks"];

/// Programs that choose nodes, called iallocators (X150): the first of that name is run.
pub const IALLOCATOR_SEARCH_PATH: [&str; 3] =
    ["/etc/gantry/iallocators", "/usr/local/lib/ganeti/iallocators", "/usr/lib/ganeti/iallocators"];

/// Programs that `gnt-node restricted-command` may run (X202): the first of that name is run.
pub const RESTRICTED_SEARCH_PATH: [&str; 2] =
    ["/etc/gantry/restricted-commands", "/etc/ganeti/restricted-commands"];

/// Longest name of a program: no file has a longer one.
const PROGRAM_BYTES_MAX: usize = 255;

/// Whether a program in any of these directories can have this name. Others are passed over, as in
/// Ganeti: copies of editors and packages have a dot or a tilde.
#[must_use]
pub fn is_program_name(name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    (1..=PROGRAM_BYTES_MAX).contains(&name.len()) && name.bytes().all(plain)
}

/// Where a daemon keeps its state if nothing else is said. One that keeps it elsewhere is a trial,
/// or one of several on its machine: what is installed there for the machine's own node is not for
/// it, and it looks for scripts below its own directory.
pub const DEFAULT_STATE_DIR: &str = "/var/lib/gantry";

/// Where the machine's own daemon keeps exports (S73).
pub const EXPORT_DIR: &str = "/srv/ganeti/export";

/// Where it keeps its copies of the cluster's images: near the disks, so that they can be cloned.
pub const IMAGE_DIR: &str = "/srv/ganeti/image-store";
