//! Pseudo-terminals, through which Xen offers the consoles of guests.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::fcntl::OFlag;
use nix::sys::termios::{SetArg, cfmakeraw, tcgetattr, tcsetattr};
use tokio::net::unix::pipe::{Receiver, Sender};

/// One end of a terminal that passes all bytes unchanged.
#[derive(Debug)]
pub struct Terminal {
    /// Reads what the other end writes. Fails once that end is closed.
    pub output: Receiver,
    /// Writes to the other end.
    pub input: Sender,
}

impl Terminal {
    /// Opens a terminal that another program has created, in raw mode.
    ///
    /// # Errors
    /// The OS error if `path` cannot be opened or is not a terminal.
    pub fn open(path: &Path) -> io::Result<Self> {
        let end = open_raw(path)?;
        let output = Receiver::from_owned_fd_unchecked(end.try_clone()?)?;
        Ok(Self { output, input: Sender::from_owned_fd_unchecked(end)? })
    }
}

fn open_raw(path: &Path) -> io::Result<OwnedFd> {
    let flags = (OFlag::O_NONBLOCK | OFlag::O_NOCTTY).bits();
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
        let pty = nix::pty::openpty(None, None).expect("a terminal");
        let path = nix::unistd::ttyname(&pty.slave).expect("a name");
        let mut ours = Terminal::open(&path).expect("opens");
        ours.input.write_all(b"a\nb").await.expect("writes");
        let mut read = [0; 3];
        File::from(pty.master).read_exact(&mut read).expect("reads");
        assert_eq!(&read, b"a\nb");
    }
}
