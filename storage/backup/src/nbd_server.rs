//! Exports one disk of a backup over NBD, so that a guest can run from it during a restore.

use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use gantry_host::nbd::{self, Export};
use gantry_model::config::backups::BackupId;
use gantry_model::names::InstanceName;

use crate::error::{BackupError, io_error};
use crate::reader::Reader;
use crate::repository::OpenRepository;

/// The delay before a failed read is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A read-only NBD server that accepts one client at a time until it is dropped. A client that is
/// connected at that point is served until it disconnects.
pub struct BackupNbdServer {
    /// The listening socket, as a stream because `UnixListener` has no `shutdown`.
    socket: UnixStream,
    _alive: Sender<()>,
}

struct Disk {
    reader: RefCell<Reader>,
    alive: Receiver<()>,
}

impl Export for Disk {
    fn length(&self) -> u64 {
        self.reader.borrow().lengths().iter().sum()
    }

    fn is_writable(&self) -> bool {
        false
    }

    /// Retries until the export is dropped. If the guest saw an error, it could continue with
    /// damaged data although the restore succeeds. A lasting failure also fails the restore.
    fn read(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        while self.reader.borrow_mut().read(0, offset, bytes).is_err() {
            if self.alive.recv_timeout(RETRY_DELAY) != Err(RecvTimeoutError::Timeout) {
                return Err(ErrorKind::InvalidData.into());
            }
        }
        Ok(())
    }

    fn write(&self, _: u64, _: &[u8]) -> io::Result<()> {
        Err(ErrorKind::PermissionDenied.into())
    }

    fn zero(&self, _: u64, _: u64) -> io::Result<()> {
        Err(ErrorKind::PermissionDenied.into())
    }
}

impl BackupNbdServer {
    /// Serves a disk of backup `id` on a new thread. `disk` is the UUID that the disk had.
    ///
    /// # Errors
    /// [`BackupError::NoBackup`] if there is no such backup or disk. [`BackupError::Io`],
    /// [`BackupError::Missing`] or [`BackupError::Damaged`] if the backup cannot be read, and
    /// [`BackupError::Io`] if the thread cannot be started.
    pub fn start(
        repository: OpenRepository,
        instance: &InstanceName,
        id: BackupId,
        disk: &str,
        listener: UnixListener,
    ) -> Result<Self, BackupError> {
        let (sender, alive) = channel();
        let reader = RefCell::new(Reader::for_disk(repository, instance, id, disk)?);
        let socket = listener.try_clone().map_err(io_error("serve", "the backup"))?;
        let serve = move || {
            let disk = Disk { reader, alive };
            while let Ok((client, _)) = listener.accept() {
                // After an error, the hypervisor reconnects.
                let _lost = nbd::serve(client, &disk, || ());
            }
        };
        let thread = std::thread::Builder::new().name("gantry-nbd".into());
        thread.spawn(serve).map_err(io_error("serve", "the backup"))?;
        Ok(Self { socket: OwnedFd::from(socket).into(), _alive: sender })
    }
}

impl Drop for BackupNbdServer {
    fn drop(&mut self) {
        // Makes `accept` fail.
        let _closed = self.socket.shutdown(std::net::Shutdown::Both);
    }
}
