//! Search paths for the scripts and definitions that operators install.
//!
//! The directories are searched in order. They include Ganeti's directories, so that Gantry finds
//! what was installed for Ganeti. `cluster info` shows them.

use std::path::{Path, PathBuf};

/// OS definitions, one directory each (ganeti-os-interface(7)).
pub const OS_SEARCH_PATH: [&str; 4] =
    ["/srv/ganeti/os", "/usr/local/lib/ganeti/os", "/usr/lib/ganeti/os", "/usr/share/ganeti/os"];

/// The operator's script that sets up the master IP. The first one that exists is used.
pub const MASTER_IP_SCRIPTS: [&str; 2] =
    ["/etc/gantry/scripts/master-ip-setup", "/etc/ganeti/scripts/master-ip-setup"];

/// External storage providers, one directory each (ganeti-extstorage-interface(7)).
pub const EXTSTORAGE_SEARCH_PATH: [&str; 4] = [
    "/srv/ganeti/extstorage",
    "/usr/local/lib/ganeti/extstorage",
    "/usr/lib/ganeti/extstorage",
    "/usr/share/ganeti/extstorage",
];

/// Hook scripts, with one directory for each hook and phase. The scripts in all of these paths run.
pub const HOOKS_SEARCH_PATH: [&str; 2] = ["/etc/ganeti/hooks", "/etc/gantry/hooks"];

/// Instance allocators (iallocators). The first program with the requested name is run.
pub const IALLOCATOR_SEARCH_PATH: [&str; 3] =
    ["/etc/gantry/iallocators", "/usr/local/lib/ganeti/iallocators", "/usr/lib/ganeti/iallocators"];

/// Programs for `gnt-node restricted-command`. The first one with the requested name is run.
pub const RESTRICTED_SEARCH_PATH: [&str; 2] =
    ["/etc/gantry/restricted-commands", "/etc/ganeti/restricted-commands"];

/// Maximum length of a program name, which is the limit for file names.
const PROGRAM_BYTES_MAX: usize = 255;

/// Whether `name` is a valid name for a program in these directories. As in Ganeti, other files are
/// ignored, because the backup copies of editors and package managers contain a dot or a tilde.
#[must_use]
pub fn is_program_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    (1..=PROGRAM_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// The daemon's default state directory. A daemon with a different one is a test setup, or one of
/// several on its machine. It ignores the system-wide scripts, which are meant for the machine's
/// main daemon, and looks for scripts below its state directory instead.
pub const DEFAULT_STATE_DIR: &str = "/var/lib/gantry";

/// Where a daemon with the default state directory stores exports.
pub const EXPORT_DIR: &str = "/srv/ganeti/export";

/// Where the daemon with this state directory stores exports.
#[must_use]
pub fn export_dir(state_dir: &Path) -> PathBuf {
    if state_dir == Path::new(DEFAULT_STATE_DIR) {
        EXPORT_DIR.into()
    } else {
        state_dir.join("export")
    }
}

/// Where a daemon with the default state directory stores its copies of the cluster's images. They
/// are close to the disks, so that they can be cloned.
pub const IMAGE_DIR: &str = "/srv/ganeti/image-store";

/// Where the daemon with this state directory stores its copies of the cluster's images.
#[must_use]
pub fn image_dir(state_dir: &Path) -> PathBuf {
    if state_dir == Path::new(DEFAULT_STATE_DIR) {
        IMAGE_DIR.into()
    } else {
        state_dir.join("image-store")
    }
}
