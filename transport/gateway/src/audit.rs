//! The audit log: one line of JSON before each change, and one with its outcome.

use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use gantry_model::config::images::redact_url;
use parking_lot::Mutex;
use serde_json::Value;

use crate::GatewayError;
use crate::response::{ApiError, ApiResult};

/// The size at which the file is rotated. With [`FILES_KEPT`], this keeps about half a million
/// changes; a larger size could fill a node's disk.
const FILE_BYTES_MAX: u64 = 64 << 20;
const FILES_KEPT: u32 = 8;

pub(crate) struct AuditLog {
    changes: Arc<Mutex<PathBuf>>,
    /// A separate file, so that unauthenticated peers cannot rotate the changes out of the log.
    rejections: Arc<Mutex<PathBuf>>,
}

impl AuditLog {
    pub(crate) fn open(directory: &Path) -> Result<Self, GatewayError> {
        let changes = directory.join("audit.log");
        let rejections = directory.join("refused.log");
        append(&changes, b"", false).map_err(GatewayError::file(&changes))?;
        Ok(Self { changes: Arc::new(changes.into()), rejections: Arc::new(rejections.into()) })
    }

    /// Writes `description` durably, runs `change`, and records its outcome. Both lines include the
    /// fields of `entry`.
    pub(crate) async fn record_change(
        &self,
        mut entry: Value,
        description: Value,
        change: impl Future<Output = ApiResult<Value>>,
    ) -> ApiResult<Value> {
        let mut intent = entry.clone();
        intent["change"] = description;
        let message = "the audit log cannot be written, so nothing is changed";
        write(&self.changes, intent, true).await.map_err(|_| ApiError::unavailable(message))?;
        let outcome = change.await;
        match &outcome {
            Ok(result) => entry["result"] = result.clone(),
            Err(error) => entry["error"] = error.text.as_str().into(),
        }
        self.record(entry).await;
        outcome
    }

    /// Records a login.
    pub(crate) async fn record(&self, entry: Value) {
        let _logged = write(&self.changes, entry, false).await;
    }

    /// Records a failed login, or a change that was not allowed.
    pub(crate) async fn record_rejection(&self, entry: Value) {
        let _logged = write(&self.rejections, entry, false).await;
    }
}

/// Removes credentials from URLs. The master rejects a URL with a password, but only after the
/// request has been logged.
fn redact_credentials(value: &mut Value) {
    match value {
        Value::String(text) => *text = redact_url(text),
        Value::Array(values) => values.iter_mut().for_each(redact_credentials),
        Value::Object(values) => values.values_mut().for_each(redact_credentials),
        _ => {}
    }
}

async fn write(file: &Arc<Mutex<PathBuf>>, mut entry: Value, is_durable: bool) -> io::Result<()> {
    redact_credentials(&mut entry);
    entry["time"] = serde_json::json!(gantry_api::Time::from_micros(crate::now().0));
    let file = Arc::clone(file);
    let line = format!("{entry}\n");
    let writing = move || append(&file.lock(), line.as_bytes(), is_durable);
    let written = tokio::task::spawn_blocking(writing).await.map_err(io::Error::other).flatten();
    written.inspect_err(|error| tracing::error!(%error, %entry, "cannot write the audit log"))
}

/// Opens the file each time, so that it can also be rotated from outside.
fn append(path: &Path, line: &[u8], is_durable: bool) -> io::Result<()> {
    if path.metadata().is_ok_and(|file| file.len() >= FILE_BYTES_MAX) {
        let numbered = |number| path.with_extension(format!("log.{number}"));
        for number in (1..FILES_KEPT).rev().filter(|number| numbered(*number).exists()) {
            std::fs::rename(numbered(number), numbered(number + 1))?;
        }
        std::fs::rename(path, numbered(1))?;
    }
    let mut file = std::fs::File::options().create(true).append(true).mode(0o600).open(path)?;
    file.write_all(line)?;
    if is_durable { file.sync_data() } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_file_is_rotated_and_only_the_oldest_is_lost() {
        let dir = tempfile::tempdir().expect("made");
        let path = dir.path().join("audit.log");
        for _ in 0..FILES_KEPT + 3 {
            append(&path, b"line\n", false).expect("written");
            assert_eq!(path.metadata().expect("there").len(), 5);
            let file = std::fs::File::options().write(true).open(&path).expect("there");
            file.set_len(FILE_BYTES_MAX).expect("sparse");
        }
        assert_eq!(dir.path().read_dir().expect("there").count(), 1 + FILES_KEPT as usize);
    }
}
