//! Control groups (cgroup v2). All methods block and fail with the error of the file operation.

use std::io;
use std::path::{Path, PathBuf};

const ROOT: &str = "/sys/fs/cgroup";

/// The path of a cgroup, which need not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cgroup(PathBuf);

impl Cgroup {
    /// The cgroup at this path below /sys/fs/cgroup.
    pub fn new(name: impl AsRef<Path>) -> Self {
        Self(Path::new(ROOT).join(name))
    }

    /// The available controllers; empty if the machine uses cgroup v1.
    #[must_use]
    pub fn controllers() -> Vec<String> {
        let listed = std::fs::read_to_string(Path::new(ROOT).join("cgroup.controllers"));
        listed.unwrap_or_default().split_whitespace().map(str::to_owned).collect()
    }

    /// The cgroup's directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Creates the cgroup and its ancestors, and enables these controllers for all of them.
    pub fn create(&self, controllers: &[String]) -> io::Result<()> {
        std::fs::create_dir_all(&self.0)?;
        let enable: String = controllers.iter().map(|name| format!("+{name} ")).collect();
        let ancestors: Vec<&Path> =
            self.0.ancestors().skip(1).take_while(|path| path.starts_with(ROOT)).collect();
        for ancestor in ancestors.iter().rev() {
            std::fs::write(ancestor.join("cgroup.subtree_control"), &enable)?;
        }
        Ok(())
    }

    /// Writes `value` to an interface file of the cgroup.
    ///
    /// # Errors
    /// The OS error; `NotFound` if there is no such file.
    pub fn set(&self, file: &str, value: &str) -> io::Result<()> {
        use io::Write;
        std::fs::File::options().write(true).open(self.0.join(file))?.write_all(value.as_bytes())
    }

    /// The cgroup's memory usage in bytes, excluding the page cache.
    pub fn used_memory_bytes(&self) -> io::Result<u64> {
        let stat = self.read("memory.stat")?;
        let values = stat.lines().filter_map(|line| line.split_once(' '));
        let counted = values.filter(|(name, _)| matches!(*name, "anon" | "shmem" | "kernel"));
        Ok(counted.filter_map(|(_, bytes)| bytes.parse::<u64>().ok()).sum())
    }

    /// Whether the cgroup or one of its descendants contains a process.
    pub fn is_populated(&self) -> io::Result<bool> {
        Ok(self.read("cgroup.events")?.lines().any(|line| line == "populated 1"))
    }

    /// The processes in this cgroup, excluding its descendants.
    pub fn pids(&self) -> io::Result<Vec<u32>> {
        Ok(self.read("cgroup.procs")?.lines().filter_map(|pid| pid.parse().ok()).collect())
    }

    /// Kills all processes in the cgroup and its descendants, or removes the cgroup if none is
    /// left. Call this repeatedly until it returns true.
    pub fn kill_and_remove(&self) -> io::Result<bool> {
        if self.is_populated()? {
            return match self.set("cgroup.kill", "1") {
                // Linux before 5.14 has no `cgroup.kill`.
                Err(error) if error.kind() == io::ErrorKind::NotFound => self.kill_each(),
                killed => killed,
            }
            .map(|()| false);
        }
        match remove_tree(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => Ok(false),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(!self.0.exists()),
            removed => removed.map(|()| true),
        }
    }

    fn kill_each(&self) -> io::Result<()> {
        for pid in self.pids()? {
            if let Ok(Some(process)) = crate::ProcessIdentity::from_pid(pid) {
                process.kill().map_err(io::Error::other)?;
            }
        }
        let entries = std::fs::read_dir(&self.0).into_iter().flatten().flatten();
        let mut children = entries.map(|entry| entry.path()).filter(|path| path.is_dir());
        children.try_for_each(|path| Self(path).kill_each())
    }

    /// Reads an interface file; the result is empty if the cgroup does not exist.
    fn read(&self, file: &str) -> io::Result<String> {
        let bytes = crate::fs::durable::read(&self.0.join(file))?;
        Ok(String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned())
    }
}

/// Removes a cgroup and its descendants. Only the directories are removed: a cgroup's files cannot
/// be unlinked, and vanish with its directory.
fn remove_tree(path: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_tree(&entry.path())?;
        }
    }
    std::fs::remove_dir(path)
}
