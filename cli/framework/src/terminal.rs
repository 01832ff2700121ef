//! Raw terminal mode for guest consoles, and the terminal's size.

use std::io;
use std::os::fd::AsFd;

use nix::sys::termios::{SetArg, Termios, cfmakeraw, tcgetattr, tcsetattr};

/// A terminal that can pass on each key as it is typed.
pub trait Terminal: Send + Sync {
    /// Switches to raw mode until the guard is dropped.
    ///
    /// # Errors
    /// If stdin is not a terminal.
    fn enter_raw_mode(&self) -> io::Result<Box<dyn Send>>;

    /// The number of columns of the terminal on stderr. `None` if stderr is not a terminal or does
    /// not know its size, like a serial line.
    fn columns(&self) -> Option<u16>;

    /// The size of the terminal on stdout. `None` in the same cases as for [`Terminal::columns`].
    fn screen_size(&self) -> Option<ScreenSize>;
}

/// The size of a terminal, in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScreenSize {
    pub columns: u16,
    pub rows: u16,
}

/// The terminal attached to stdin.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealTerminal;

/// Restores the saved terminal settings when dropped.
struct RawModeGuard(Termios);

impl Terminal for RealTerminal {
    fn enter_raw_mode(&self) -> io::Result<Box<dyn Send>> {
        let stdin = io::stdin();
        let saved = tcgetattr(stdin.as_fd())?;
        let mut raw = saved.clone();
        cfmakeraw(&mut raw);
        tcsetattr(stdin.as_fd(), SetArg::TCSANOW, &raw)?;
        Ok(Box::new(RawModeGuard(saved)))
    }

    fn columns(&self) -> Option<u16> {
        let size = rustix::termios::tcgetwinsize(io::stderr()).ok()?;
        (size.ws_col > 0).then_some(size.ws_col)
    }

    fn screen_size(&self) -> Option<ScreenSize> {
        let size = rustix::termios::tcgetwinsize(io::stdout()).ok()?;
        let size = ScreenSize { columns: size.ws_col, rows: size.ws_row };
        (size.columns > 0 && size.rows > 0).then_some(size)
    }
}

impl Drop for RawModeGuard {
    fn drop(&mut self) {
        // The terminal may have been closed, in which case its settings no longer matter.
        if let Err(error) = tcsetattr(io::stdin().as_fd(), SetArg::TCSADRAIN, &self.0) {
            tracing::debug!(%error, "could not restore the terminal settings");
        }
    }
}
