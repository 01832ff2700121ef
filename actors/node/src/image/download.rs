//! Downloads a new image, and verifies it before anything parses it.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use gantry_host::{BulkWriter, Command, CommandError, ImagePaths};
use gantry_http::reqwest::Client;
use gantry_http::{
    AttemptError, Download, DownloadError, DownloadLimits, DownloadProgress, DownloadSink,
    RequestError, Trust,
};
use gantry_model::config::images::{ImageSource, file_name, is_download, upload_of};
use gantry_storage::{Content, StorageError, find_checksum, verify_checksum};
use gantry_wire::ErrorChain;
use tokio::sync::watch;

use super::files::{ImageFiles, open_allowed};
use crate::disk::io::{Failure, run_disk_io};
use crate::env::NodeEnv;

/// Checking a large image's signature takes minutes. Must be below the call's stall timeout.
const SIGNATURE_TIMEOUT: Duration = Duration::from_secs(9 * 60);

/// Larger than any checksum list or signature.
const TEXT_BYTES_MAX: u64 = 4 << 20;

/// How much a download collects before it writes. With a lower value, switching to the blocking
/// pool costs more than writing; a higher one only takes memory.
const WRITE_BUFFER_BYTES: usize = 1 << 20;

const IMAGE: &str = "download";
const CHECKSUMS: &str = "checksums";
const SIGNATURE: &str = "signature";

/// Why an image was not downloaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ImageDownloadError {
    #[error("a simulated node cannot download")]
    Simulated,
    #[error("the actor of the download has stopped; the log of the daemon says why")]
    Stopped,
    #[error("cannot set up the HTTP client")]
    Client(#[from] RequestError),
    #[error("cannot store it")]
    Storage(#[from] StorageError),
    #[error("cannot store it")]
    Io(#[from] io::Error),
    #[error(transparent)]
    Transfer(DownloadError),
    #[error("TLS failed (to trust another CA, set SSL_CERT_FILE in the daemon's environment)")]
    Tls(#[source] DownloadError),
    #[error("it has not finished within {days} days")]
    TimedOut { days: u64 },
}

impl From<DownloadError> for ImageDownloadError {
    fn from(error: DownloadError) -> Self {
        let is_tls = matches!(&error.cause, AttemptError::Request(request) if request.is_tls());
        if is_tls { Self::Tls(error) } else { Self::Transfer(error) }
    }
}

/// What the actor of a download publishes.
#[derive(Clone, Default)]
pub(crate) struct DownloadStatus {
    /// Covers only the image, not its checksum list or signature.
    pub(crate) progress: DownloadProgress,
    /// `None` while the download is running.
    pub(crate) result: Option<Result<(), Arc<ImageDownloadError>>>,
}

/// Writes a download to a file, on the blocking pool.
struct FileSink {
    content: Content,
    file: Arc<File>,
    buffer: Vec<u8>,
}

impl FileSink {
    async fn with_file(
        &self,
        work: impl FnOnce(&File) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let file = Arc::clone(&self.file);
        let result = self.content.run_blocking("write a download", move || Ok(work(&file))).await;
        result.map_err(io::Error::other)?
    }

    async fn write_buffer(&mut self) -> io::Result<()> {
        let buffer = std::mem::take(&mut self.buffer);
        self.with_file(move |mut file| file.write_all(&buffer)).await
    }

    async fn finish(mut self) -> io::Result<()> {
        self.write_buffer().await?;
        self.with_file(File::sync_all).await
    }
}

impl DownloadSink for FileSink {
    /// Truncates the file instead of creating a new one, which could outlast a cancellation.
    async fn clear(&mut self) -> io::Result<()> {
        self.buffer.clear();
        self.with_file(|mut file| file.set_len(0).and_then(|()| file.rewind())).await
    }

    async fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= WRITE_BUFFER_BYTES {
            self.write_buffer().await?;
        }
        Ok(())
    }
}

/// Reads the CA file, so it blocks. A changed file takes effect with the next download.
fn build_client() -> Result<Client, RequestError> {
    Ok(gantry_http::client_builder(&Trust::System)?.build()?)
}

/// Fetches the small files first, so that a mistake in their URLs shows at once.
pub(crate) async fn download_files(
    content: Content,
    files: ImageFiles,
    source: ImageSource,
    status: &watch::Sender<DownloadStatus>,
) -> Result<(), ImageDownloadError> {
    let client = content.run_blocking("read the CA file", || Ok(build_client())).await??;
    let ImageSource { image, checksums, signature, .. } = source;
    for (part, location) in [(SIGNATURE, signature), (CHECKSUMS, checksums), (IMAGE, Some(image))] {
        let Some(url) = location.filter(|location| is_download(location)) else { continue };
        let files = files.clone();
        let file =
            content.run_blocking("begin a download", move || Ok(files.create(part))).await??;
        let mut sink =
            FileSink { content: content.clone(), file: Arc::new(file), buffer: Vec::new() };
        let is_image = part == IMAGE;
        let bytes_max = if is_image { None } else { Some(TEXT_BYTES_MAX) };
        let limits = DownloadLimits { bytes_max, ..DownloadLimits::default() };
        let report = |progress: DownloadProgress| {
            if is_image {
                status.send_modify(|status| status.progress = progress);
            }
        };
        Download { client: &client, url: &url, limits }.run(&mut sink, report).await?;
        sink.finish().await?;
    }
    Ok(())
}

fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(TEXT_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > TEXT_BYTES_MAX {
        let text = format!("{} is longer than {TEXT_BYTES_MAX} bytes", path.display());
        return Err(io::Error::other(text));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the program's own error message, without its long command line.
fn explain_failure(error: &CommandError, package: &str) -> String {
    match error {
        CommandError::Failed { stderr_tail, .. } if !stderr_tail.is_empty() => {
            stderr_tail.lines().collect::<Vec<_>>().join("; ")
        }
        CommandError::NotFound { .. } => format!("install the package {package} on this node"),
        other => ErrorChain(other).to_string(),
    }
}

/// Returns the path of `part` in the image's directory. A local file is copied there first, so that
/// it cannot change after it was verified.
fn locate(
    location: &str,
    files: &ImageFiles,
    part: &str,
    allowed: &ImagePaths,
) -> io::Result<PathBuf> {
    if let Some(upload) = upload_of(location) {
        files.take_upload(upload, part)?;
    } else if !is_download(location) {
        let file = open_allowed(Path::new(location), allowed)?;
        BulkWriter::sparse(&files.create(part)?).copy(&file, file.metadata()?.len())?;
    }
    Ok(files.path(part))
}

/// Checks the signature and the checksums. Returns the image file and lines for the job log.
pub(crate) async fn verify(
    env: &NodeEnv,
    files: &ImageFiles,
    source: &ImageSource,
) -> Result<(PathBuf, Vec<String>), Failure> {
    let find = async |location: Option<&String>, part| {
        let location = location.cloned();
        let files = files.clone();
        let allowed = env.content.images().clone();
        run_disk_io(env, move || {
            location.map(|location| locate(&location, &files, part, &allowed)).transpose()
        })
        .await
    };
    let image = find(Some(&source.image), IMAGE).await?.unwrap_or_default();
    let list = find(source.checksums.as_ref(), CHECKSUMS).await?;
    let mut notes = Vec::new();
    let signature = find(source.signature.as_ref(), SIGNATURE).await?;
    let mut signed_list = None;
    if signature.is_some() || source.keyring.is_some() {
        let keyring =
            find(source.keyring.as_ref(), "keyring").await?.ok_or("no keyring is given")?;
        let gpgv = Command::new("/usr/bin/gpgv")
            .args(["--homedir", "/nonexistent", "--keyring"])
            .arg(&keyring);
        let gpgv = match &signature {
            Some(signature) => gpgv.args([signature, list.as_ref().unwrap_or(&image)]),
            // A list that contains its signature may also have text that is not signed.
            None => gpgv.args(["--output", "-"]).arg(list.as_ref().ok_or("nothing is signed")?),
        };
        let checked = env.programs.run(gpgv.timeout(SIGNATURE_TIMEOUT)).await;
        let output = checked.map_err(|error| {
            format!("the signature was not accepted: {}", explain_failure(&error, "gpgv"))
        })?;
        signed_list = signature.is_none().then(|| output.text());
        gantry_host::stall::report_progress();
        notes.push("The signature is correct".to_owned());
    }
    let mut expected = Vec::from_iter(source.checksum.clone());
    if let Some(list) = list {
        let list = match signed_list {
            Some(text) => text,
            None => run_disk_io(env, move || read_text(&list)).await?,
        };
        let name = file_name(&source.image);
        let missing = || format!("the list of checksums has no SHA-256 or SHA-512 of {name}");
        expected.push(find_checksum(&list, name).ok_or_else(missing)?.to_owned());
        if !list.split([' ', '*', '/', '(', ')', '\r', '\n']).any(|word| word == name) {
            notes.push(format!("The list does not name {name}, so its only checksum is used"));
        }
    }
    if !expected.is_empty() {
        notes.push("The checksum is correct".to_owned());
    }
    let path = image.clone();
    let check =
        move || expected.iter().try_for_each(|sum| verify_checksum(&File::open(&path)?, sum));
    run_disk_io(env, check).await?;
    Ok((image, notes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_list_of_checksums_is_refused() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        file.as_file().set_len(TEXT_BYTES_MAX).expect("grows");
        assert_eq!(read_text(file.path()).expect("fits").len() as u64, TEXT_BYTES_MAX);
        file.as_file().set_len(TEXT_BYTES_MAX + 1).expect("grows");
        assert!(read_text(file.path()).is_err());
    }
}
