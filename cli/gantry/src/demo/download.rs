//! Downloads a kernel and busybox from the machine's own Debian or Ubuntu mirror.
//!
//! `apt-get download` needs no root, installs nothing, and checks each package against the signed
//! lists of the distribution.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gantry_host::{Command, CommandError, CommandRunner, RealRunner};

use super::Printer;

const APT_GET: &str = "/usr/bin/apt-get";

/// How long the download may take: enough for 4 Mbit/s. With more, the demo could exceed two
/// minutes.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// The packages that depend on the current kernel for virtual machines, in Debian and in Ubuntu.
const KERNEL_METAPACKAGES: [&str; 2] = ["linux-image-cloud-amd64", "linux-image-virtual"];

/// A file that the Linux guest needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Kernel,
    Busybox,
}

impl std::fmt::Display for Part {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Kernel => "kernel",
            Self::Busybox => "busybox",
        })
    }
}

impl Part {
    /// Its name in the cache.
    pub(super) fn file_name(self) -> &'static str {
        match self {
            Self::Kernel => "vmlinuz",
            Self::Busybox => "busybox",
        }
    }

    /// Finds the newest readable one in the root file system or in unpacked packages.
    pub(super) fn find_below(self, root: &Path) -> Option<PathBuf> {
        let candidates: Vec<PathBuf> = match self {
            Self::Kernel => std::fs::read_dir(root.join("boot"))
                .ok()?
                .flatten()
                .filter(|entry| entry.file_name().to_string_lossy().starts_with("vmlinuz-"))
                .map(|entry| entry.path())
                .collect(),
            Self::Busybox => {
                ["usr/sbin", "bin", "usr/bin"].map(|dir| root.join(dir).join("busybox")).into()
            }
        };
        let readable = candidates.into_iter().filter(|path| File::open(path).is_ok());
        readable.max_by_key(|path| path.metadata().and_then(|file| file.modified()).ok())
    }
}

/// Why nothing was downloaded. The text follows "because".
#[derive(Debug, thiserror::Error)]
pub(super) enum DownloadError {
    #[error("apt knows no package with a {0}")]
    NoPackage(Part),
    #[error("the download took more than {} seconds", DOWNLOAD_TIMEOUT.as_secs())]
    TooSlow,
    #[error("the download did not succeed:\n  {0}")]
    Tool(String),
    #[error("the download could not be stored: {0}")]
    Store(#[from] std::io::Error),
}

pub(super) fn has_apt() -> bool {
    gantry_host::may_execute(Path::new(APT_GET))
}

/// Downloads the parts into `cache`. Each appears there completely or not at all.
pub(super) async fn fetch(
    parts: &[Part],
    scratch: &Path,
    cache: &Path,
    print: Printer<'_>,
) -> Result<(), DownloadError> {
    let mut packages = Vec::new();
    for part in parts {
        packages.push(match part {
            Part::Kernel => find_kernel_package().await?,
            Part::Busybox => "busybox-static".to_owned(),
        });
    }
    let work = tempfile::tempdir_in(scratch)?;
    let download = Command::new(APT_GET)
        .args(["download", "-o", "Acquire::Retries=0", "-o", "Acquire::http::Timeout=10"])
        .args(&packages)
        .inherit_env(&["http_proxy", "https_proxy", "no_proxy"])
        .cwd(work.path())
        .timeout(DOWNLOAD_TIMEOUT);
    let n_bytes = sum_sizes(&run(download.clone().arg("--print-uris")).await?);
    let megabytes = n_bytes.div_ceil(1_000_000);
    let seconds = DOWNLOAD_TIMEOUT.as_secs();
    print(&format!("Fetching {megabytes} MB for at most {seconds} seconds; --offline skips this."));
    print(&format!("$ apt-get download {}", packages.join(" ")));
    run(download).await?;

    let root = work.path().join("root");
    let archives: Vec<_> = std::fs::read_dir(work.path())?.collect::<Result<_, _>>()?;
    for archive in archives {
        run(Command::new("/usr/bin/dpkg-deb").arg("-x").arg(archive.path()).arg(&root)).await?;
    }
    std::fs::create_dir_all(cache)?;
    for &part in parts {
        let unpacked = part.find_below(&root).ok_or(DownloadError::NoPackage(part))?;
        let copy = tempfile::NamedTempFile::new_in(cache)?;
        std::fs::copy(unpacked, copy.path())?;
        copy.as_file().sync_all()?;
        copy.persist(cache.join(part.file_name())).map_err(|failure| failure.error)?;
    }
    if cache.starts_with(scratch) {
        print("Nothing was installed or cached, because you have no writable cache directory.");
    } else {
        print(&format!("Nothing was installed. Later runs use the copy in {}.", cache.display()));
    }
    Ok(())
}

async fn find_kernel_package() -> Result<String, DownloadError> {
    let depends = Command::new("/usr/bin/apt-cache").arg("depends").args(KERNEL_METAPACKAGES);
    let listing = match RealRunner.run(depends).await {
        Ok(output) => output.text(),
        // It knows neither name, as before the first `apt-get update`.
        Err(CommandError::Failed { .. }) => String::new(),
        Err(error) => return Err(DownloadError::Tool(error.to_string())),
    };
    let mut names = listing.lines().filter_map(|line| line.trim().strip_prefix("Depends: "));
    let name = names.find(|name| name.starts_with("linux-image-"));
    name.map(str::to_owned).ok_or(DownloadError::NoPackage(Part::Kernel))
}

/// Adds up the output of `--print-uris`, whose lines have an address, a name, a size and a hash.
fn sum_sizes(uris: &str) -> u64 {
    uris.lines().filter_map(|line| line.split(' ').nth(2)?.parse::<u64>().ok()).sum()
}

async fn run(command: Command) -> Result<String, DownloadError> {
    match RealRunner.run(command).await {
        Ok(output) => Ok(output.text()),
        Err(CommandError::TimedOut { .. }) => Err(DownloadError::TooSlow),
        Err(CommandError::Failed { stderr_tail, .. }) => {
            // The last line has the cause, which apt puts after the address and two spaces.
            let last_line = stderr_tail.lines().last().unwrap_or_default();
            let cause = last_line.split_once("  ").map_or(last_line, |(_, cause)| cause);
            Err(DownloadError::Tool(cause.to_owned()))
        }
        Err(error) => Err(DownloadError::Tool(error.to_string())),
    }
}
