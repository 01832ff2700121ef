//! Runs `zfs` and `zpool`, and parses what they list.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use gantry_host::{Command, CommandError, CommandRunner};
use gantry_model::units::MiB;

use crate::error::StorageError;

const ZFS: &str = "/sbin/zfs";
const ZPOOL: &str = "/sbin/zpool";

/// Prints the name of the volume behind a device. It accepts no links.
const ZVOL_ID: &str = "/lib/udev/zvol_id";
const READLINK: &str = "/bin/readlink";

/// Exists while the kernel module is loaded. Without it, each command would try to load it.
const MODULE: &str = "/sys/module/zfs";

/// Most commands wait for a transaction group, which takes long on a busy pool.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// How often to look for a device, or to try destroying one that is open, and the delay between
/// the attempts. udev creates its link after the command has returned, and opens it briefly.
const ATTEMPTS_MAX: u32 = 150;
const BUSY_ATTEMPTS_MAX: u32 = 50;
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(200);

/// A volume, or a snapshot of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Dataset {
    /// The full name.
    pub(super) name: String,
    pub(super) size_bytes: u64,
    /// Unlike the name, it never changes and is never used again.
    pub(super) guid: u64,
    /// Whether this snapshot was removed, and only remains for its clones.
    pub(super) is_deferred: bool,
}

/// The columns of a [`Dataset`].
const DATASET_FIELDS: &str = "name,volsize,guid,defer_destroy";

impl Dataset {
    fn parse(line: &str) -> Option<Self> {
        let [name, size, guid, deferred] = columns(line)?;
        Some(Self {
            name: name.to_owned(),
            // A listing of snapshots includes those of the file system above the volumes.
            size_bytes: if size == "-" { 0 } else { size.parse().ok()? },
            guid: guid.parse().ok()?,
            is_deferred: deferred == "on",
        })
    }

    /// Splits `VOLUME@SNAPSHOT` into its two names. The second is `None` for a volume.
    pub(super) fn split(&self) -> (&str, Option<&str>) {
        self.name.split_once('@').map_or((&self.name, None), |(volume, id)| (volume, Some(id)))
    }
}

/// A file system. Its volumes share its space, and inherit its properties.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FileSystem {
    pub(super) name: String,
    pub(super) used_bytes: u64,
    /// What the pool and all quotas above the file system allow.
    pub(super) available_bytes: u64,
    pub(super) is_read_only: bool,
    /// Whether it acknowledges flushes without carrying them out.
    pub(super) ignores_flushes: bool,
}

const FILE_SYSTEM_FIELDS: &str = "name,used,available,readonly,sync";

impl FileSystem {
    fn parse(line: &str) -> Option<Self> {
        let [name, used, available, read_only, sync] = columns(line)?;
        Some(Self {
            name: name.to_owned(),
            used_bytes: used.parse().ok()?,
            available_bytes: available.parse().ok()?,
            is_read_only: read_only == "on",
            ignores_flushes: sync == "disabled",
        })
    }
}

fn columns<const N: usize>(line: &str) -> Option<[&str; N]> {
    line.split('\t').collect::<Vec<_>>().try_into().ok()
}

fn has_message(error: &StorageError, text: &str) -> bool {
    let StorageError::Tool { source, .. } = error else { return false };
    matches!(&**source, CommandError::Failed { stderr_tail, .. } if stderr_tail.contains(text))
}

/// The message for a dataset that is missing, and for any dataset of a pool that is not imported.
const MISSING: &str = "does not exist";

pub(super) fn device_path(volume: &str) -> PathBuf {
    Path::new("/dev/zvol").join(volume)
}

/// A wrapper around the ZFS commands.
pub(super) struct ZfsTools {
    pub(super) runner: Arc<dyn CommandRunner>,
}

impl ZfsTools {
    pub(super) fn is_usable(&self) -> bool {
        self.runner.has_program(Path::new(ZFS)) && self.runner.has_path(Path::new(MODULE))
    }

    /// Runs a command whose last argument is `name`.
    async fn run(
        &self,
        program: &'static str,
        attempt: &'static str,
        arguments: &[&str],
        name: &str,
    ) -> Result<String, StorageError> {
        let command = Command::new(program).args(arguments).arg(name).timeout(COMMAND_TIMEOUT);
        let output = self.runner.run(command).await.map_err(|source| StorageError::Tool {
            program: "ZFS".to_owned(),
            attempt,
            name: name.to_owned(),
            hint: "",
            source: source.into(),
        })?;
        Ok(output.text())
    }

    /// Runs a command of `zfs` that needs space.
    async fn change(
        &self,
        attempt: &'static str,
        arguments: &[&str],
        name: &str,
    ) -> Result<(), StorageError> {
        match self.run(ZFS, attempt, arguments, name).await {
            Err(error) if has_message(&error, "out of space") => {
                Err(StorageError::ZfsPoolFull { name: name.to_owned() })
            }
            outcome => outcome.map(drop),
        }
    }

    fn parse_lines<T>(text: &str, parse: fn(&str) -> Option<T>) -> Result<Vec<T>, StorageError> {
        let invalid = |line| StorageError::NotSetUp {
            reason: format!("`zfs list` has printed a line that Gantry cannot read: {line}"),
        };
        text.lines().map(|line| parse(line).ok_or_else(|| invalid(line))).collect()
    }

    /// Lists the file systems of all imported pools.
    pub(super) async fn list_file_systems(&self) -> Result<Vec<FileSystem>, StorageError> {
        let arguments = ["list", "-Hp", "-o", FILE_SYSTEM_FIELDS, "-t"];
        let text = self.run(ZFS, "list each", &arguments, "filesystem").await?;
        Self::parse_lines(&text, FileSystem::parse)
    }

    /// Lists datasets of these types, down to `depth` levels below `name`, oldest first. Returns
    /// `None` if `name` does not exist.
    pub(super) async fn list(
        &self,
        types: &str,
        depth: &str,
        name: &str,
    ) -> Result<Option<Vec<Dataset>>, StorageError> {
        let arguments =
            ["list", "-Hp", "-o", DATASET_FIELDS, "-s", "createtxg", "-t", types, "-d", depth];
        match self.run(ZFS, "list", &arguments, name).await {
            Ok(text) => Self::parse_lines(&text, Dataset::parse).map(Some),
            Err(error) if has_message(&error, MISSING) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The state of the pool that `name` is in, such as `ONLINE` or `DEGRADED`.
    pub(super) async fn pool_state(&self, name: &str) -> Result<String, StorageError> {
        let text = self.run(ZPOOL, "inspect", &["list", "-H", "-o", "health"], root_of(name));
        Ok(text.await?.trim().to_owned())
    }

    /// Creates a file system that is never mounted, unless it exists.
    pub(super) async fn create_parent(&self, name: &str) -> Result<(), StorageError> {
        match self.change("create", &["create", "-o", "canmount=off"], name).await {
            Err(error) if has_message(&error, "already exists") => Ok(()),
            outcome => outcome,
        }
    }

    /// With `volmode=dev`, the kernel does not look for partitions.
    pub(super) async fn create_volume(&self, name: &str, size: MiB) -> Result<(), StorageError> {
        let bytes = size.bytes().to_string();
        self.change("create", &["create", "-s", "-o", "volmode=dev", "-V", &bytes], name).await
    }

    pub(super) async fn clone(&self, snapshot: &str, name: &str) -> Result<(), StorageError> {
        self.change("create", &["clone", "-o", "volmode=dev", snapshot], name).await
    }

    pub(super) async fn snapshot(&self, name: &str) -> Result<(), StorageError> {
        self.change("take", &["snapshot"], name).await
    }

    pub(super) async fn resize(&self, name: &str, size_bytes: u64) -> Result<(), StorageError> {
        self.change("resize", &["set", &format!("volsize={size_bytes}")], name).await
    }

    pub(super) async fn rename(&self, name: &str, new: &str) -> Result<(), StorageError> {
        self.change("rename a volume to", &["rename", name], new).await
    }

    /// Drops what was written after the newest snapshot of a volume.
    pub(super) async fn roll_back(&self, newest: &str) -> Result<(), StorageError> {
        self.run(ZFS, "roll back to", &["rollback"], newest).await.map(drop)
    }

    /// Destroys a snapshot, at once or together with its last clone.
    pub(super) async fn destroy_snapshot(&self, name: &str) -> Result<(), StorageError> {
        match self.run(ZFS, "destroy", &["destroy", "-d"], name).await {
            Err(error) if has_message(&error, "could not find") || has_message(&error, MISSING) => {
                Ok(())
            }
            outcome => outcome.map(drop),
        }
    }

    /// Destroys a volume without snapshots. Succeeds if it does not exist.
    pub(super) async fn destroy_volume(&self, name: &str) -> Result<(), StorageError> {
        for _ in 0..BUSY_ATTEMPTS_MAX {
            match self.run(ZFS, "destroy", &["destroy"], name).await {
                Err(error) if has_message(&error, "is busy") => {}
                Err(error) if has_message(&error, MISSING) => return Ok(()),
                outcome => return outcome.map(drop),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Err(StorageError::InUse { name: name.to_owned() })
    }

    /// The name of the volume to which a link leads.
    async fn identify(&self, link: &Path) -> Result<String, CommandError> {
        let device = self.runner.run(Command::new(READLINK).arg("-e").arg(link)).await?.text();
        let name = self.runner.run(Command::new(ZVOL_ID).arg(device.trim())).await?.text();
        Ok(name.trim().to_owned())
    }

    /// Waits for the device of a volume. Until udev has caught up, a link may be missing, or lead
    /// to the volume that had this name before.
    pub(super) async fn await_device(&self, volume: &str) -> Result<PathBuf, StorageError> {
        let path = device_path(volume);
        for _ in 0..ATTEMPTS_MAX {
            if self.identify(&path).await.is_ok_and(|name| name == volume) {
                return Ok(path);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        let reason = format!(
            "{} has not appeared; if the volume is encrypted, run `zfs load-key -a`, or else check \
             that udev runs",
            path.display()
        );
        Err(StorageError::NotSetUp { reason })
    }
}

/// The pool that a dataset is in.
pub(super) fn root_of(name: &str) -> &str {
    name.split_once('/').map_or(name, |(root, _)| root)
}
