//! Runs `gzip`, `zstd` or `lzop` as a sandboxed filter.

use std::fs::File;
use std::io::{self, PipeReader, Read, Seek};
use std::os::unix::fs::FileExt;
use std::time::Duration;

use gantry_host::{Command, SandboxedChild};

/// How long a program may produce no output. A lower value fails on busy disks; a higher one
/// detects hangs later.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

const GZIP: &str = "/usr/bin/gzip";

/// The first bytes of each format, and its program.
const FORMATS: [(&[u8], &str); 3] = [
    (&[0x1f, 0x8b, 8], GZIP),
    (&[0x28, 0xb5, 0x2f, 0xfd], "/usr/bin/zstd"),
    (b"\x89LZO", "/usr/bin/lzop"),
];

/// Reads the output of a program. If that fails, the read that reaches the end returns the error.
pub(crate) struct Filter {
    program: Option<SandboxedChild>,
    output: PipeReader,
}

/// Reads a file from its start, and decompresses it if it is compressed.
pub(crate) fn read_content(mut file: File) -> io::Result<Box<dyn Read>> {
    let mut magic = [0; 4];
    file.read_at(&mut magic, 0)?;
    match FORMATS.into_iter().find(|(known, _)| magic.starts_with(known)) {
        Some((_, program)) => Ok(Box::new(Filter::start(program, "-cd", file)?)),
        None => file.rewind().map(|()| Box::new(file) as _),
    }
}

impl Filter {
    pub(crate) fn gzip(file: File) -> io::Result<Self> {
        Self::start(GZIP, "-cn", file)
    }

    pub(crate) fn gunzip(file: File) -> io::Result<Self> {
        Self::start(GZIP, "-cd", file)
    }

    fn start(program: &str, flags: &str, mut file: File) -> io::Result<Self> {
        file.rewind()?;
        let (output, pipe) = io::pipe()?;
        let command = Command::new(program).arg(flags).timeout(IDLE_TIMEOUT);
        let program = SandboxedChild::start(command, file.into(), pipe.into());
        Ok(Self { program: Some(program.map_err(io::Error::other)?), output })
    }
}

impl Read for Filter {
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
