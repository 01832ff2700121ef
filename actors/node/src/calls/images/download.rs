//! Downloads a new image with curl, and verifies it before anything parses it.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use gantry_host::{BulkWriter, Command, ImagePaths};
use gantry_model::config::images::{ImageSource, file_name, is_download, without_query};
use gantry_model::ids::ImageUuid;
use gantry_model::rpc::progress::{Activity, Progress};
use gantry_storage::{find_checksum, verify_checksum};

use crate::calls::disk::transfer::{Failure, run_disk_io};
use crate::env::NodeEnv;
use crate::storage::images::{ImageFiles, open_allowed};
use crate::tables::downloads::{Download, DownloadError, explain_failure};

/// Longer than any download takes. curl aborts a download that stalls.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// Checking a large image's signature takes minutes. Must be below the call's stall timeout.
const SIGNATURE_TIMEOUT: Duration = Duration::from_secs(9 * 60);

/// Larger than any checksum list, signature or set of response headers.
const TEXT_BYTES_MAX: u64 = 4 << 20;

const PROXY_VARIABLES: [&str; 5] =
    ["http_proxy", "https_proxy", "no_proxy", "HTTPS_PROXY", "NO_PROXY"];

const IMAGE: &str = "download";
const CHECKSUMS: &str = "checksums";
const SIGNATURE: &str = "signature";
const HEADERS: &str = "headers";

fn curl(url: &str, files: &ImageFiles, part: &str) -> Command {
    let protocols = if url.starts_with("https:") { "=https" } else { "=http,https" };
    let mut command = Command::new("/usr/bin/curl")
        .args(["--disable", "--silent", "--show-error", "--fail", "--globoff", "--location"])
        .args(["--proto-redir", protocols, "--connect-timeout", "30", "--speed-time", "120"])
        .arg("--output")
        .arg(files.path(part))
        .timeout(DOWNLOAD_TIMEOUT);
    command = match part {
        IMAGE => command.arg("--dump-header").arg(files.path(HEADERS)),
        _ => command.args(["--max-filesize".to_owned(), TEXT_BYTES_MAX.to_string()]),
    };
    command.inherit_env(&PROXY_VARIABLES).args(["--url", url])
}

/// Fetches the small files first, so that a mistake in their URLs shows at once.
fn begin(env: &NodeEnv, files: &ImageFiles, source: &ImageSource) -> Download {
    let ImageSource { image, checksums, signature, .. } = source.clone();
    let programs = env.programs.clone();
    let content = env.content.clone();
    let files = files.clone();
    let download = async move {
        for (part, location) in
            [(SIGNATURE, signature), (CHECKSUMS, checksums), (IMAGE, Some(image))]
        {
            let Some(url) = location.filter(|location| is_download(location)) else { continue };
            let command = curl(&url, &files, part);
            let files = files.clone();
            let file =
                content.run_blocking("begin a download", move || Ok(files.create(part))).await??;
            if let Err(failure) = programs.run(command).await {
                return Err(DownloadError::Curl { url: without_query(&url).to_owned(), failure });
            }
            content.run_blocking("flush a download", move || Ok(file.sync_all())).await??;
        }
        Ok::<(), DownloadError>(())
    };
    download.map(|result| result.map_err(Arc::new)).boxed().shared()
}

fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(TEXT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn progress(files: &ImageFiles) -> Progress {
    let done = files.path(IMAGE).metadata().map_or(0, |file| file.len());
    let headers = read_text(&files.path(HEADERS)).unwrap_or_default().to_lowercase();
    // After redirects, only the last response counts.
    let mut last = headers.lines().rev().take_while(|line| !line.starts_with("http/"));
    let total = last.find_map(|line| line.strip_prefix("content-length:")?.trim().parse().ok());
    Progress { activity: Activity::Download, done, total, seconds_left: None }
}

/// Waits for a download, starting it if necessary. Returns its progress if it is still running
/// after `timeout`.
pub(crate) async fn wait(
    env: &NodeEnv,
    image: ImageUuid,
    source: &ImageSource,
    timeout: Duration,
) -> Result<Option<Progress>, Failure> {
    let files = ImageFiles::new(&env.state_dir, image);
    let download =
        env.downloads.lock().entry(image).or_insert_with(|| begin(env, &files, source)).clone();
    match tokio::time::timeout(timeout, download).await {
        Ok(result) => {
            env.downloads.end(image);
            Ok(result.map(|()| None)?)
        }
        Err(_) => run_disk_io(env, move || Ok(Some(progress(&files)))).await,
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
    if !is_download(location) {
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
    if let Some(signature) = find(source.signature.as_ref(), SIGNATURE).await? {
        let keyring =
            find(source.keyring.as_ref(), "keyring").await?.ok_or("no keyring is given")?;
        let gpgv = Command::new("/usr/bin/gpgv").args(["--homedir", "/nonexistent", "--keyring"]);
        let gpgv = gpgv.args([&keyring, &signature, list.as_ref().unwrap_or(&image)]);
        let checked = env.programs.run(gpgv.timeout(SIGNATURE_TIMEOUT)).await;
        checked.map_err(|error| {
            format!("the signature was not accepted: {}", explain_failure(&error, "gpgv"))
        })?;
        gantry_host::stall::report_progress();
        notes.push("The signature is correct".to_owned());
    }
    let mut expected = Vec::from_iter(source.checksum.clone());
    if let Some(list) = list {
        let list = run_disk_io(env, move || read_text(&list)).await?;
        let name = file_name(&source.image);
        let missing = || format!("the list of checksums has no SHA-256 or SHA-512 of {name}");
        expected.push(find_checksum(&list, name).ok_or_else(missing)?.to_owned());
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
