//! The files that clients have uploaded, and that no job has turned into images yet.
//!
//! All functions block.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use gantry_host::fs::durable;
use gantry_model::ids::ImageUuid;
use gantry_model::messages::{UploadImage, UploadStep};

use super::files::{ImageFiles, UPLOAD};

/// When an upload counts as abandoned. With a lower value, a job that waits in the queue could
/// lose its file.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3_600);

/// How often the file is flushed. With a higher value, the last flush could exceed its timeout, and
/// would delay the writes of the Raft log for longer.
const FLUSH_INTERVAL_BYTES: u64 = 32 << 20;

/// Executes a step. After an error, the upload is gone.
pub(crate) fn execute(state_dir: &Path, message: &UploadImage) -> io::Result<()> {
    let files = ImageFiles::new(state_dir, ImageUuid(message.upload));
    let path = files.path(UPLOAD);
    let result = match &message.step {
        UploadStep::Append { offset, bytes } => append(&files, *offset, bytes),
        UploadStep::Finish => File::open(&path)
            .and_then(|file| file.sync_all())
            .and_then(|()| durable::sync_parent(&path)),
        UploadStep::Discard => durable::remove(&path),
    };
    result.inspect_err(|_| drop(durable::remove(&path)))
}

fn append(files: &ImageFiles, offset: u64, bytes: &[u8]) -> io::Result<()> {
    let path = files.path(UPLOAD);
    if offset == 0 {
        files.create(UPLOAD)?;
        remove_abandoned(&path)?;
    }
    files.check_reserve()?;
    let mut file = File::options().append(true).open(&path)?;
    if file.metadata()?.len() != offset {
        return Err(io::Error::other("a part of the file was lost on the way"));
    }
    file.write_all(bytes)?;
    let end = offset + bytes.len() as u64;
    if end / FLUSH_INTERVAL_BYTES > offset / FLUSH_INTERVAL_BYTES {
        file.sync_data()?;
    }
    Ok(())
}

/// Removes the uploads that are much older than the `new` one.
fn remove_abandoned(new: &Path) -> io::Result<()> {
    let limit = new.metadata()?.modified()? - ABANDONED_AFTER;
    for entry in std::fs::read_dir(new.with_file_name(""))? {
        let path = entry?.path();
        let modified = path.metadata().and_then(|metadata| metadata.modified());
        if path.extension() == Some(UPLOAD.as_ref()) && modified.is_ok_and(|time| time < limit) {
            durable::remove(&path)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn send(dir: &Path, upload: u128, offset: u64) -> io::Result<()> {
        let step = UploadStep::Append { offset, bytes: b"abc".to_vec() };
        execute(dir, &UploadImage { upload: Uuid::from_u128(upload), step })
    }

    fn path_of(dir: &Path, upload: u128) -> std::path::PathBuf {
        ImageFiles::new(dir, ImageUuid(Uuid::from_u128(upload))).path(UPLOAD)
    }

    #[test]
    fn an_upload_with_a_gap_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        send(dir.path(), 1, 0).unwrap();
        send(dir.path(), 1, 6).unwrap_err();
        assert!(!path_of(dir.path(), 1).exists());
    }

    #[test]
    fn a_new_upload_removes_only_abandoned_ones() {
        let dir = tempfile::tempdir().unwrap();
        send(dir.path(), 1, 0).unwrap();
        send(dir.path(), 2, 0).unwrap();
        File::open(path_of(dir.path(), 1)).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        send(dir.path(), 3, 0).unwrap();
        assert_eq!(
            [1, 2, 3].map(|upload| path_of(dir.path(), upload).exists()),
            [false, true, true]
        );
    }
}
