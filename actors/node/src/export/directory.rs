//! The export directory, which has one subdirectory per instance with `config.ini` and the dumps.
//!
//! An export is built in `.new/NAME`. The export that it replaces is in `.old/NAME` between the two
//! renames, so a crash never leaves the node without a complete export. All methods block.

use std::fs::{DirBuilder, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use gantry_host::fs::durable;
use gantry_model::config::exports::{CONFIG_BYTES_MAX, ExportConfig, FoundExport};
use gantry_model::names::InstanceName;
use gantry_model::search_paths::export_dir;

const CONFIG_FILE: &str = "config.ini";
const NEW_DIR: &str = ".new";
const OLD_DIR: &str = ".old";

pub(crate) struct Exports(PathBuf);

/// A value that changes when the file is modified or replaced.
fn file_stamp(metadata: &std::fs::Metadata) -> u64 {
    let nanos = metadata.mtime().wrapping_mul(1_000_000_000).wrapping_add(metadata.mtime_nsec());
    nanos.cast_unsigned() ^ metadata.ino().rotate_left(32)
}

fn ignore_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Validates the dump's name, which comes from another node or from an untrusted file.
fn dump_path(dir: &Path, file: &str) -> io::Result<PathBuf> {
    if file.is_empty() || file.contains('/') || file.starts_with('.') || file == CONFIG_FILE {
        Err(io::Error::other(format!("{file:?} cannot be the name of a dump")))
    } else {
        Ok(dir.join(file))
    }
}

impl Exports {
    /// The exports of the daemon with this state directory.
    pub(crate) fn new(state_dir: &Path) -> Self {
        Self(export_dir(state_dir))
    }

    /// The paths of the finished export, the export being built, and the export being replaced.
    fn stage_paths(&self, name: &InstanceName) -> [PathBuf; 3] {
        ["", NEW_DIR, OLD_DIR].map(|stage| self.0.join(stage).join(name.as_str()))
    }

    pub(crate) fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in ignore_missing(std::fs::read_dir(&self.0))?.into_iter().flatten() {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if InstanceName::new(&name).is_ok() && entry.path().join(CONFIG_FILE).is_file() {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    /// Opens a file if, after resolving symlinks, it is a regular file in the export directory.
    fn open(&self, path: &Path) -> io::Result<File> {
        let real = path.canonicalize()?;
        if !real.starts_with(self.0.canonicalize()?) || !real.is_file() {
            return Err(self.outside_error(path));
        }
        File::open(real)
    }

    fn outside_error(&self, path: &Path) -> io::Error {
        io::Error::other(format!("{} must be a file in {}", path.display(), self.0.display()))
    }

    pub(crate) fn find(&self, path: &str) -> io::Result<Option<FoundExport>> {
        let dir = self.0.join(path);
        let file = match self.open(&dir.join(CONFIG_FILE)) {
            Err(_) if !dir.starts_with(&self.0) => {
                return Err(self.outside_error(&dir.join(CONFIG_FILE)));
            }
            opened => ignore_missing(opened)?,
        };
        let Some(file) = file else { return Ok(None) };
        let metadata = file.metadata()?;
        let mut text = String::new();
        if metadata.len() > CONFIG_BYTES_MAX as u64 {
            return Err(io::Error::other(format!(
                "{CONFIG_FILE} exceeds {CONFIG_BYTES_MAX} bytes"
            )));
        }
        file.take(metadata.len()).read_to_string(&mut text)?;
        let config = ExportConfig::parse(&text);
        let config =
            config.map_err(|reason| io::Error::other(format!("{CONFIG_FILE}: {reason}")))?;
        let length = |(_, file): (_, &String)| {
            let dump = dump_path(&dir, file).and_then(|path| self.open(&path)?.metadata());
            Some((file.clone(), dump.ok()?.len()))
        };
        let path = dir.display().to_string();
        let dump_bytes = config.dumps().filter_map(length);
        let dump_bytes = dump_bytes.collect();
        Ok(Some(FoundExport {
            path,
            stamp: file_stamp(&metadata),
            dump_bytes,
            config,
            harmless_private: Vec::new(),
        }))
    }

    /// Opens a dump and then compares the stamp, so that all dumps of an import belong to one
    /// export.
    pub(crate) fn open_dump(&self, dir: &str, stamp: u64, file: &str) -> io::Result<File> {
        let dir = self.0.join(dir);
        let dump = self.open(&dump_path(&dir, file)?);
        if ignore_missing(dir.join(CONFIG_FILE).metadata())?.as_ref().map(file_stamp) == Some(stamp)
        {
            dump.map_err(|error| io::Error::other(format!("cannot open {file}: {error}")))
        } else {
            Err(io::Error::other("the export was replaced or removed meanwhile"))
        }
    }

    pub(crate) fn begin(&self, name: &InstanceName) -> io::Result<()> {
        self.abandon(name)?;
        self.create_stage_dirs()?;
        let [_, new, _] = self.stage_paths(name);
        DirBuilder::new().mode(0o700).create(&new)?;
        durable::sync_parent(&new)
    }

    /// Always creates a new file, because an earlier attempt may still be writing to the old one.
    pub(crate) fn create_dump(&self, name: &InstanceName, file: &str) -> io::Result<File> {
        let [_, new, _] = self.stage_paths(name);
        let path = dump_path(&new, file)?;
        durable::remove(&path)?;
        File::options().write(true).create_new(true).mode(0o600).open(path)
    }

    pub(crate) fn finish(&self, name: &InstanceName, config: &ExportConfig) -> io::Result<PathBuf> {
        let [finished, new, old] = self.stage_paths(name);
        let is_new = new.try_exists()?;
        let mut complete = config.clone();
        // Record the sizes, so that an import notices a truncated copy.
        for (key, file) in config.dumps() {
            let dump = dump_path(if is_new { &new } else { &finished }, file)?;
            let bytes = dump.metadata()?.len();
            // A script may skip other disks, such as one for swap.
            if bytes == 0 && key == "disk0_dump" {
                return Err(io::Error::other("the export script wrote nothing for disk 0"));
            }
            complete.set("instance", format!("{key}_bytes"), bytes);
        }
        let text = complete.to_text();
        if is_new {
            durable::write(&new.join(CONFIG_FILE), text.as_bytes())?;
            ignore_missing(durable::rename(&finished, &old))?;
            durable::rename(&new, &finished)?;
        } else if durable::read(&finished.join(CONFIG_FILE))? != Some(text.into_bytes()) {
            return Err(io::Error::other(format!("{} has disappeared", new.display())));
        }
        durable::remove_dir(&old).map(|()| finished)
    }

    pub(crate) fn abandon(&self, name: &InstanceName) -> io::Result<()> {
        let [finished, new, old] = self.stage_paths(name);
        if !finished.try_exists()? {
            ignore_missing(durable::rename(&old, &finished))?;
        }
        durable::remove_dir(&new).and_then(|()| durable::remove_dir(&old))
    }

    /// Removes an export, unless its ID is `except`. The export is renamed first, so that a partly
    /// removed one is never listed. The ID is read again after the rename, because an NFS client
    /// may have shown a directory that another node has just replaced.
    pub(crate) fn remove(&self, name: &InstanceName, except: Option<&str>) -> io::Result<()> {
        let [finished, new, old] = self.stage_paths(name);
        let should_remove = |dir: &Path| {
            let Some(id) = except else { return dir.try_exists() };
            let found = self.find(&dir.to_string_lossy())?;
            Ok(found.is_some_and(|export| export.config.get("export", "id") != Some(id)))
        };
        self.abandon(name)?;
        if should_remove(&finished)? {
            self.create_stage_dirs()?;
            durable::rename(&finished, &old)?;
            if should_remove(&old)? {
                durable::rename(&old, &new)?;
            }
        }
        self.abandon(name)
    }

    fn create_stage_dirs(&self) -> io::Result<()> {
        for stage in [OLD_DIR, NEW_DIR] {
            durable::create_dir(&self.0.join(stage))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn web1() -> InstanceName {
        InstanceName::new("web1").expect("valid")
    }

    fn config(version: u32) -> ExportConfig {
        let mut config = ExportConfig::default();
        config.set("export", "timestamp", version);
        config
    }

    /// Creates a finished export, and begins a second one.
    fn exports(dir: &Path) -> Exports {
        let exports = Exports::new(dir);
        exports.begin(&web1()).and_then(|()| exports.create_dump(&web1(), "d")).expect("begun");
        exports.finish(&web1(), &config(1)).and_then(|_| exports.begin(&web1())).expect("begun");
        exports
    }

    fn find_web1(exports: &Exports) -> FoundExport {
        exports.find("web1").expect("readable").expect("there")
    }

    // covers: X203
    #[test]
    fn a_crash_between_the_renames_is_finished_or_rolled_back() {
        for version in [1, 2] {
            let dir = tempfile::tempdir().expect("made");
            let exports = exports(dir.path());
            let [finished, new, old] = exports.stage_paths(&web1());
            std::fs::rename(&finished, &old).expect("moved");
            for _repeated in 0..2 {
                match version {
                    1 => exports.abandon(&web1()).expect("abandoned"),
                    _ => drop(exports.finish(&web1(), &config(2)).expect("finished")),
                }
                assert_eq!(find_web1(&exports).config, config(version));
                assert!(!new.exists() && !old.exists());
            }
        }
    }

    #[test]
    fn an_import_notices_that_its_export_was_replaced() {
        let dir = tempfile::tempdir().expect("made");
        let exports = exports(dir.path());
        let first = find_web1(&exports);
        assert!(exports.open_dump(&first.path, first.stamp, "d").is_ok());
        exports.create_dump(&web1(), "d").expect("made");
        exports.finish(&web1(), &config(2)).expect("finished");
        assert!(exports.open_dump(&first.path, first.stamp, "d").is_err());
    }

    #[test]
    fn no_name_or_link_leads_out_of_the_directory() {
        let dir = tempfile::tempdir().expect("made");
        let exports = exports(dir.path());
        let other = dir.path().join(CONFIG_FILE);
        let FoundExport { path, stamp, .. } = find_web1(&exports);
        std::fs::write(&other, "[export]\n").expect("written");
        std::os::unix::fs::symlink(&other, Path::new(&path).join("link")).expect("linked");
        for file in ["link", "../../config.ini", other.to_str().expect("text")] {
            assert!(exports.open_dump(&path, stamp, file).is_err(), "{file}");
        }
        assert!(exports.create_dump(&web1(), "../d").is_err());
        assert!(
            exports.find("..").is_err() && exports.find(&dir.path().to_string_lossy()).is_err()
        );
    }
}
