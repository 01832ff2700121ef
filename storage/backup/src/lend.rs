//! Serves one disk of a backup over NBD to the hypervisor of a guest that runs from it.

use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use gantry_host::nbd::{self, Export};
use gantry_model::config::backups::BackupId;
use gantry_model::names::InstanceName;

use crate::error::{BackupError, failed};
use crate::reader::Reader;
use crate::repository::Archive;

/// The pause before a read is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Accepts clients, one at a time, until it is dropped. A client that is connected then is served
/// until it leaves.
pub struct Lender {
    /// The listening socket. Only a stream has `shutdown`.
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

    /// The guest waits for a repository that fails. After an error it could continue with damaged
    /// data although the restore succeeds; if the failure lasts, the restore fails too.
    fn read(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        while self.reader.borrow_mut().read(0, offset, bytes).is_err() {
            if self.alive.recv_timeout(RETRY_PAUSE) != Err(RecvTimeoutError::Timeout) {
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

impl Lender {
    /// `disk` names the instance, its backup, and the id that the disk had.
    ///
    /// # Errors
    /// When the backup cannot be read, or there is no thread.
    pub fn start(
        archive: Archive,
        disk: (&InstanceName, BackupId, &str),
        listener: UnixListener,
    ) -> Result<Self, BackupError> {
        let (sender, alive) = channel();
        let reader = RefCell::new(Reader::of_disk(archive, disk)?);
        let socket = listener.try_clone().map_err(failed("serve", "the backup"))?;
        let serve = move || {
            let disk = Disk { reader, alive };
            while let Ok((client, _)) = listener.accept() {
                // The hypervisor connects again.
                let _lost = nbd::serve(client, &disk, || ());
            }
        };
        let thread = std::thread::Builder::new().name("gantry-lend".into());
        thread.spawn(serve).map_err(failed("serve", "the backup"))?;
        Ok(Self { socket: OwnedFd::from(socket).into(), _alive: sender })
    }
}

impl Drop for Lender {
    fn drop(&mut self) {
        // Makes `accept` fail.
        let _closed = self.socket.shutdown(std::net::Shutdown::Both);
    }
}
