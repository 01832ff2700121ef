//! The run directory of a guest, and the paths in it.
//!
//! ```text
//! <base>/run/kvm/<instance uuid>/   mode 0700: its sockets control the guest
//!   spec      the start: written before QEMU runs
//!   process   QEMU's identity: written before the guest's first instruction
//!   reset     the last reset: written before QEMU is told, and again when it has done it
//!   ended     written when the guest is gone; it stays until the next start
//!   console   its last output; written and kept like `ended`
//!   root      the empty root directory of an isolated QEMU
//!   pid log qmp serial qga in nbd  QEMU's own
//! ```

use std::io;
use std::path::{Path, PathBuf};

use gantry_model::ids::InstanceUuid;

use crate::error::{HvError, io_error};

/// Longest path of a unix socket: `sun_path` has 108 bytes, the last is zero (unix(7)).
const SOCKET_PATH_BYTES_MAX: usize = 107;

/// The directory of one guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunDir {
    instance: InstanceUuid,
    path: PathBuf,
}

impl RunDir {
    /// Of this guest under `base`; nothing is made.
    #[must_use]
    pub fn new(base: &Path, instance: InstanceUuid) -> Self {
        Self { instance, path: root(base).join(instance.to_string()) }
    }

    /// Of all guests that have one under `base`, by instance.
    pub(crate) fn all(base: &Path) -> Result<Vec<Self>, HvError> {
        let root = root(base);
        let entries = match std::fs::read_dir(&root) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(source) => return Err(io_error("list", &root)(source)),
        };
        let mut dirs = Vec::new();
        for entry in entries {
            let name = entry.map_err(io_error("list", &root))?.file_name();
            if let Some(instance) = name.to_str().and_then(|name| name.parse().ok()) {
                dirs.push(Self::new(base, instance));
            }
        }
        dirs.sort_by_key(|dir| dir.instance);
        Ok(dirs)
    }

    /// Whose it is.
    #[must_use]
    pub fn instance(&self) -> InstanceUuid {
        self.instance
    }

    /// The directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Socket of the monitor.
    #[must_use]
    pub fn qmp(&self) -> PathBuf {
        self.path.join("qmp")
    }

    /// Socket of the serial console.
    #[must_use]
    pub fn serial(&self) -> PathBuf {
        self.path.join("serial")
    }

    /// Socket of the agent in the guest.
    #[must_use]
    pub fn guest_agent(&self) -> PathBuf {
        self.path.join("qga")
    }

    /// The socket of its VNC server, unless its parameters name another place.
    #[must_use]
    pub fn display(&self) -> PathBuf {
        self.path().join("vnc")
    }

    /// Socket that takes the memory of a guest on another node.
    #[must_use]
    pub fn incoming(&self) -> PathBuf {
        self.path.join("in")
    }

    /// QEMU's pid file.
    #[must_use]
    pub fn pid(&self) -> PathBuf {
        self.path.join("pid")
    }

    /// QEMU's log.
    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.path.join("log")
    }

    /// The last output of a guest that has ended.
    pub(crate) fn console(&self) -> PathBuf {
        self.path.join("console")
    }

    /// The socket through which another node writes to the disks of an incoming guest.
    pub(crate) fn exports(&self) -> PathBuf {
        self.path.join("nbd")
    }

    /// The root directory of an isolated QEMU. Only root can write to it.
    pub(crate) fn jail(&self) -> PathBuf {
        self.path.join("root")
    }

    /// The directory of the guest's TPM, which belongs to the guest's user.
    pub(crate) fn tpm(&self) -> PathBuf {
        self.path.join("tpm")
    }

    /// Whether its sockets can have the paths that they would have.
    ///
    /// # Errors
    /// When one is longer than a socket address.
    pub fn check_socket_paths(&self) -> Result<(), HvError> {
        for path in [self.qmp(), self.serial()] {
            let bytes = path.as_os_str().len();
            if bytes > SOCKET_PATH_BYTES_MAX {
                return Err(HvError::SocketPathTooLong { path, bytes, max: SOCKET_PATH_BYTES_MAX });
            }
        }
        Ok(())
    }

    /// The CD for cloud-init.
    pub(crate) fn seed(&self) -> PathBuf {
        self.path.join("seed")
    }
}

fn root(base: &Path) -> PathBuf {
    base.join("run").join("kvm")
}
