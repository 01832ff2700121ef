//! Runs `gzip` as a sandboxed filter.

use std::fs::File;
use std::io::{self, PipeReader, Read, Seek};
use std::os::unix::fs::FileExt;
use std::time::Duration;

use gantry_host::{Command, SandboxedChild};

/// How long gzip may produce no output. A lower value fails on busy disks; a higher one detects
/// hangs later.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// Reads the output of gzip. If gzip fails, the read that reaches the end returns the error.
pub(crate) struct Gzip {
    program: Option<SandboxedChild>,
    output: PipeReader,
}

impl Gzip {
    pub(crate) fn recognizes(file: &File) -> bool {
        let mut magic = [0; 3];
        file.read_exact_at(&mut magic, 0).is_ok() && magic == [0x1f, 0x8b, 8]
    }

    pub(crate) fn compress(file: File) -> io::Result<Self> {
        Self::start("-cn", file)
    }

    pub(crate) fn decompress(file: File) -> io::Result<Self> {
        Self::start("-cd", file)
    }

    fn start(flags: &str, mut file: File) -> io::Result<Self> {
        file.rewind()?;
        let (output, pipe) = io::pipe()?;
        let command = Command::new("/usr/bin/gzip").arg(flags).timeout(IDLE_TIMEOUT);
        let program = SandboxedChild::start(command, file.into(), pipe.into());
        Ok(Self { program: Some(program.map_err(io::Error::other)?), output })
    }
}

impl Read for Gzip {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let n_bytes = self.output.read(bytes)?;
        if let Some(program) = self.program.take_if(|_| n_bytes == 0 && !bytes.is_empty()) {
            program.wait().map_err(io::Error::other)?;
        }
        if let Some(program) = &self.program {
            program.progress().report();
        }
        Ok(n_bytes)
    }
}
