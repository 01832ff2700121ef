//! The storage interface for history files, and its implementation on a real directory.

use std::fmt::Debug;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;

/// A set of small append-only files that are removed as a whole. Each change is durable when its
/// method returns.
pub trait HistoryFiles: Debug + Send + Sync + 'static {
    /// Returns the names and sizes of all files, sorted by name.
    ///
    /// # Errors
    /// The I/O error of the disk.
    fn list(&self) -> io::Result<Vec<(String, u64)>>;

    /// Fills `out` with the bytes at `offset`.
    ///
    /// # Errors
    /// `UnexpectedEof` if the file is too short, or the I/O error of the disk.
    fn read(&self, name: &str, offset: u64, out: &mut [u8]) -> io::Result<()>;

    /// Truncates the file to `len` and appends `bytes`, creating the file if necessary. After a
    /// crash the content beyond `len` is undefined, but the content before it is unchanged.
    ///
    /// # Errors
    /// The I/O error of the disk. The file is then in the same state as after a crash.
    fn append(&self, name: &str, len: u64, bytes: &[u8]) -> io::Result<()>;

    /// Creates or replaces a file atomically.
    ///
    /// # Errors
    /// The I/O error of the disk.
    fn put(&self, name: &str, bytes: &[u8]) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    /// The I/O error of the disk. A missing file is not an error.
    fn remove(&self, name: &str) -> io::Result<()>;
}

/// History files in a dedicated directory.
#[derive(Debug)]
pub(super) struct RealFiles {
    dir: PathBuf,
}

/// The suffix of a temporary file that is still being written.
const TEMP_SUFFIX: &str = ".new";

impl RealFiles {
    /// Opens the directory, creating it if necessary.
    pub(super) fn open(dir: PathBuf) -> io::Result<Self> {
        fs::create_dir_all(&dir)?;
        if let Some(parent) = dir.parent() {
            File::open(parent)?.sync_all()?;
        }
        Ok(Self { dir })
    }

    fn sync_dir(&self) -> io::Result<()> {
        File::open(&self.dir)?.sync_all()
    }
}

impl HistoryFiles for RealFiles {
    fn list(&self) -> io::Result<Vec<(String, u64)>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            if name.ends_with(TEMP_SUFFIX) {
                // A temporary file left behind by a crash.
                fs::remove_file(entry.path())?;
            } else {
                files.push((name, entry.metadata()?.len()));
            }
        }
        files.sort();
        Ok(files)
    }

    fn read(&self, name: &str, offset: u64, out: &mut [u8]) -> io::Result<()> {
        File::open(self.dir.join(name))?.read_exact_at(out, offset)
    }

    fn append(&self, name: &str, len: u64, bytes: &[u8]) -> io::Result<()> {
        let path = self.dir.join(name);
        let is_new = !path.exists();
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(false).mode(0o600);
        let file = options.open(path)?;
        file.set_len(len)?;
        file.write_all_at(bytes, len)?;
        file.sync_data()?;
        if is_new { self.sync_dir() } else { Ok(()) }
    }

    fn put(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let temp_name = format!("{name}{TEMP_SUFFIX}");
        self.append(&temp_name, 0, bytes)?;
        fs::rename(self.dir.join(temp_name), self.dir.join(name))?;
        self.sync_dir()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.dir.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => self.sync_dir(),
        }
    }
}
