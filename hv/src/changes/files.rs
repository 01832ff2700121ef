//! The files of the records: `<state directory>/changes/<disk uuid>`. All calls block their thread.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use gantry_host::fs::durable;
use gantry_model::ids::DiskUuid;

use super::ChangeRecord;

/// A record that is this much older than a new one belongs to a disk that is gone or has no backups
/// any more. A backup would read such a disk in full anyway.
const AGE_MAX: Duration = Duration::from_secs(60 * 24 * 60 * 60);

/// The change records of a node.
#[derive(Clone, Debug)]
pub struct ChangeRecords(PathBuf);

impl ChangeRecords {
    /// The records in this state directory.
    #[must_use]
    pub fn new(state_dir: &Path) -> Self {
        Self(state_dir.join("changes"))
    }

    fn path(&self, disk: DiskUuid) -> PathBuf {
        self.0.join(disk.to_string())
    }

    /// Returns the record of a disk, unless it is missing, unreadable or damaged.
    #[must_use]
    pub fn read(&self, disk: DiskUuid) -> Option<ChangeRecord> {
        let bytes = durable::read(&self.path(disk));
        match bytes.and_then(|bytes| bytes.as_deref().map(ChangeRecord::decode).transpose()) {
            Ok(record) => record,
            Err(error) => {
                tracing::warn!(%disk, %error, "the changed blocks of a disk cannot be read");
                None
            }
        }
    }

    /// Durably replaces the record of a disk.
    ///
    /// # Errors
    /// The I/O error. The old record is then removed if possible.
    pub fn write(&self, disk: DiskUuid, record: &ChangeRecord) -> io::Result<()> {
        let write = || {
            durable::create_dir(&self.0)?;
            durable::write(&self.path(disk), &record.encode()?)
        };
        write().inspect_err(|_| drop(self.remove(disk)))
    }

    /// Durably removes the record of a disk, if there is one.
    ///
    /// # Errors
    /// The I/O error.
    pub fn remove(&self, disk: DiskUuid) -> io::Result<()> {
        let path = self.path(disk);
        if path.try_exists()? { durable::remove(&path) } else { Ok(()) }
    }

    /// Removes the records that were last written long before `now`.
    ///
    /// # Errors
    /// The I/O error, also if there has never been a record.
    pub fn remove_old(&self, now: SystemTime) -> io::Result<()> {
        for entry in std::fs::read_dir(&self.0)? {
            let entry = entry?;
            if now.duration_since(entry.metadata()?.modified()?).is_ok_and(|age| age > AGE_MAX) {
                std::fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// The modification time of a disk that is a file.
    ///
    /// # Errors
    /// The I/O error.
    pub fn modified(file: Option<&Path>) -> io::Result<Option<SystemTime>> {
        // NFS asks its server when a file is opened, but answers `stat` from its cache.
        file.map(|path| std::fs::File::open(path)?.metadata()?.modified()).transpose()
    }
}

impl ChangeRecord {
    /// Encodes the record with a checksum, because a wrong bit would ruin backups.
    ///
    /// # Errors
    /// If its path is not UTF-8, or its time lies before 1970.
    pub fn encode(&self) -> io::Result<Vec<u8>> {
        let mut bytes = rmp_serde::to_vec_named(self).map_err(io::Error::other)?;
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        Ok(bytes)
    }

    /// Decodes the result of [`Self::encode`].
    ///
    /// # Errors
    /// If the bytes are damaged, or come from a newer program.
    pub fn decode(bytes: &[u8]) -> io::Result<Self> {
        match bytes.split_last_chunk() {
            Some((body, sum)) if crc32fast::hash(body).to_be_bytes() == *sum => {
                rmp_serde::from_slice(body).map_err(io::Error::other)
            }
            _ => Err(io::Error::other("its checksum is wrong")),
        }
    }
}

#[cfg(test)]
mod tests {
    use gantry_model::config::backups::BackupId;
    use gantry_model::config::change_tracking::WriteMark;

    use super::*;
    use crate::changes::{Checkpoint, CheckpointRequest};

    #[test]
    fn a_record_with_any_wrong_byte_is_not_used() {
        let disk = DiskUuid(uuid::Uuid::nil());
        let mark = WriteMark { since: BackupId(1), runs: Default::default() };
        let new = Checkpoint { series: 1, backup: BackupId(1) };
        let mut record = ChangeRecord::new(mark, Some(SystemTime::UNIX_EPOCH));
        record.add_checkpoint(
            &CheckpointRequest { new, base: None, other_series: vec![] },
            disk,
            mark,
        );
        record.changes[0].blocks.add(70_000..90_000).expect("fits");
        let dir = tempfile::tempdir().expect("made");
        let records = ChangeRecords::new(dir.path());
        records.write(disk, &record).expect("written");
        assert_eq!(records.read(disk).as_ref(), Some(&record));
        let bytes = record.encode().expect("encodes");
        for index in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[index] ^= 1;
            ChangeRecord::decode(&damaged).expect_err("damaged");
        }
    }
}
