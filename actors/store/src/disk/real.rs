//! The [`Disk`] implementation for a real directory.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use redb::StorageBackend;
use redb::backends::FileBackend;

use super::history_files::RealFiles;
use super::{Disk, HistoryFiles};

const LOG_FILE: &str = "raft.redb";

const HISTORY_DIR: &str = "history";

/// Stores the files in a directory of the local file system.
#[derive(Debug)]
pub struct RealDisk {
    dir: PathBuf,
}

impl RealDisk {
    /// Uses `dir` for the files of one store, creating it if necessary.
    ///
    /// # Errors
    /// If the directory cannot be created.
    pub fn new(dir: &Path) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        Ok(Self { dir: dir.to_owned() })
    }

    fn sync_dir(&self) -> io::Result<()> {
        File::open(&self.dir)?.sync_all()
    }
}

impl Disk for RealDisk {
    fn open_log(&self) -> io::Result<Box<dyn StorageBackend>> {
        let path = self.dir.join(LOG_FILE);
        let is_new = !path.exists();
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        let file = restrict_to_owner(&mut options).open(path)?;
        if is_new {
            self.sync_dir()?;
        }
        Ok(Box::new(FileBackend::new(file)))
    }

    fn open_history(&self) -> io::Result<Box<dyn HistoryFiles>> {
        Ok(Box::new(RealFiles::open(self.dir.join(HISTORY_DIR))?))
    }

    fn free_bytes(&self) -> io::Result<Option<u64>> {
        let stats = nix::sys::statvfs::statvfs(&self.dir)?;
        Ok(Some(stats.blocks_available().saturating_mul(stats.fragment_size())))
    }

    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        match fs::read(self.dir.join(name)) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let temp_path = self.dir.join(format!("{name}.new"));
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true);
        let written = restrict_to_owner(&mut options).open(&temp_path).and_then(|mut file| {
            file.write_all(bytes)?;
            file.sync_all()
        });
        if let Err(error) = written {
            // If the disk is full, the partial file would keep it full.
            let _already_failing = fs::remove_file(&temp_path);
            return Err(error);
        }
        fs::rename(&temp_path, self.dir.join(name))?;
        self.sync_dir()
    }
}

/// Creates files with mode 0600, because only the daemon may read the state.
fn restrict_to_owner(options: &mut OpenOptions) -> &mut OpenOptions {
    use std::os::unix::fs::OpenOptionsExt;
    options.mode(0o600)
}
