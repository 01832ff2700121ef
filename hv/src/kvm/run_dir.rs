//! The run directory of a guest, and the paths in it.
//!
//! ```text
//! <base>/run/kvm/<instance uuid>/   mode 0700: its sockets control the guest
//!   spec      the record of the start; written before QEMU runs
//!   process   QEMU's process identity; written before the guest's first instruction
//!   permit    the same, for an incoming guest that may resume; renamed to `process` when it does
//!   reset     the last reset; written before it is sent, and again when QEMU confirms it
//!   ended     the exit record; kept until the next start
//!   console   the last console output; written and kept like `ended`
//!   root      the empty root directory of an isolated QEMU
//!   pid log qmp serial qga in nbd  QEMU's own files and sockets
//! ```

use std::io;
use std::path::{Path, PathBuf};

use gantry_model::ids::InstanceUuid;

use crate::error::{HvError, io_error};

/// The longest path of a Unix socket: `sun_path` has 108 bytes, including the final NUL (unix(7)).
const SOCKET_PATH_BYTES_MAX: usize = 107;

/// The run directory of one guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunDir {
    instance: InstanceUuid,
    path: PathBuf,
}

impl RunDir {
    /// Returns the run directory of a guest under `base`, without creating it.
    #[must_use]
    pub fn new(base: &Path, instance: InstanceUuid) -> Self {
        Self { instance, path: root(base).join(instance.to_string()) }
    }

    /// Lists the existing run directories under `base`, sorted by instance.
    pub(crate) fn list(base: &Path) -> Result<Vec<Self>, HvError> {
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

    /// Returns the instance that the directory belongs to.
    #[must_use]
    pub fn instance(&self) -> InstanceUuid {
        self.instance
    }

    /// Returns the path of the directory itself.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of the QMP socket.
    #[must_use]
    pub fn qmp_socket(&self) -> PathBuf {
        self.path.join("qmp")
    }

    /// Returns the path of the serial console's socket.
    #[must_use]
    pub fn serial_socket(&self) -> PathBuf {
        self.path.join("serial")
    }

    /// Returns the path of the guest agent's socket.
    #[must_use]
    pub fn guest_agent_socket(&self) -> PathBuf {
        self.path.join("qga")
    }

    /// Returns the path of the VNC socket, which is used if the parameters name no bind address.
    #[must_use]
    pub fn display_socket(&self) -> PathBuf {
        self.path().join("vnc")
    }

    /// Returns the path of the socket that receives an incoming migration.
    #[must_use]
    pub fn incoming_socket(&self) -> PathBuf {
        self.path.join("in")
    }

    /// Returns the path of QEMU's pid file.
    #[must_use]
    pub fn pid_file(&self) -> PathBuf {
        self.path.join("pid")
    }

    /// Returns the path of QEMU's log.
    #[must_use]
    pub fn log_file(&self) -> PathBuf {
        self.path.join("log")
    }

    /// The file with the last console output of a guest that has exited.
    pub(crate) fn console_file(&self) -> PathBuf {
        self.path.join("console")
    }

    /// The socket through which another node writes to the disks of an incoming guest.
    pub(crate) fn nbd_socket(&self) -> PathBuf {
        self.path.join("nbd")
    }

    /// The root directory of an isolated QEMU. Only root can write to it.
    pub(crate) fn jail(&self) -> PathBuf {
        self.path.join("root")
    }

    /// The directory of the guest's TPM, which belongs to the guest's user.
    pub(crate) fn tpm_dir(&self) -> PathBuf {
        self.path.join("tpm")
    }

    /// Checks that the paths of the sockets fit into a socket address.
    ///
    /// # Errors
    /// `SocketPathTooLong` if a path has more than 107 bytes.
    pub fn check_socket_paths(&self) -> Result<(), HvError> {
        for path in [self.qmp_socket(), self.serial_socket()] {
            let bytes = path.as_os_str().len();
            if bytes > SOCKET_PATH_BYTES_MAX {
                return Err(HvError::SocketPathTooLong { path, bytes, max: SOCKET_PATH_BYTES_MAX });
            }
        }
        Ok(())
    }

    /// The image of the cloud-init seed CD.
    pub(crate) fn seed_file(&self) -> PathBuf {
        self.path.join("seed")
    }
}

fn root(base: &Path) -> PathBuf {
    base.join("run").join("kvm")
}
