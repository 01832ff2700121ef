//! Pseudo-terminals, through which Xen and LXC offer the consoles of guests.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::fcntl::OFlag;
use nix::pty::{grantpt, posix_openpt, ptsname_r, unlockpt};
use nix::sys::termios::{SetArg, cfmakeraw, tcgetattr, tcsetattr};
use tokio::net::unix::pipe::{Receiver, Sender};

/// One end of a terminal that passes all bytes unchanged.
#[derive(Debug)]
pub struct Terminal {
    /// What the other end writes. Fails when that end is closed.
    pub output: Receiver,
    /// What the other end reads.
    pub input: Sender,
}

impl Terminal {
    /// Opens one that another program has made.
    ///
    /// # Errors
    /// What the system says.
    pub fn open(path: &Path) -> io::Result<Self> {
        Self::of(open_raw(path, OFlag::O_NONBLOCK)?)
    }

    /// Makes one. The descriptor is its other end, for a program that insists on a terminal.
    ///
    /// # Errors
    /// What the system says.
    pub fn pair() -> io::Result<(Self, OwnedFd)> {
        let flags = OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_CLOEXEC | OFlag::O_NONBLOCK;
        let ours = posix_openpt(flags)?;
        grantpt(&ours)?;
        unlockpt(&ours)?;
        let theirs = open_raw(Path::new(&ptsname_r(&ours)?), OFlag::empty())?;
        Ok((Self::of(ours.into())?, theirs))
    }

    fn of(end: OwnedFd) -> io::Result<Self> {
        let output = Receiver::from_owned_fd_unchecked(end.try_clone()?)?;
        Ok(Self { output, input: Sender::from_owned_fd_unchecked(end)? })
    }
}

fn open_raw(path: &Path, flags: OFlag) -> io::Result<OwnedFd> {
    let flags = (flags | OFlag::O_NOCTTY).bits();
    let file = File::options().read(true).write(true).custom_flags(flags).open(path)?;
    let mut settings = tcgetattr(&file)?;
    cfmakeraw(&mut settings);
    tcsetattr(&file, SetArg::TCSANOW, &settings)?;
    Ok(file.into())
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn control_characters_pass_unchanged() {
        let (mut ours, theirs) = Terminal::pair().expect("a terminal");
        ours.input.write_all(b"\r\x03\x04").await.expect("writes");
        let mut read = [0; 3];
        File::from(theirs).read_exact(&mut read).expect("reads");
        assert_eq!(&read, b"\r\x03\x04");
    }
}
