//! Finds a kernel and busybox for the demo's guest: on this machine, in the cache, or with apt.

use std::fs::File;
use std::path::{Path, PathBuf};

use gantry_daemon::DaemonError;

use super::download::{self, DownloadError, Part};
use super::{Printer, initramfs};

/// The names of the guest's files in the demo's directory.
pub(super) const KERNEL_FILE: &str = "vmlinuz";
pub(super) const INITRD_FILE: &str = "initrd";

/// What a Linux guest is made of.
pub(super) struct Linux {
    pub(super) kernel: PathBuf,
    pub(super) busybox: PathBuf,
}

/// Why the demo cannot boot Linux. The text follows "because".
#[derive(Debug, thiserror::Error)]
pub(super) enum Unavailable {
    #[error("this machine's programs are not for x86-64")]
    Architecture,
    #[error("no {0} is readable here and --offline was given")]
    Offline(Part),
    #[error("no {0} is readable here and there is no apt")]
    NoApt(Part),
    #[error(transparent)]
    Download(#[from] DownloadError),
}

impl Unavailable {
    pub(super) fn remedy(&self) -> &'static str {
        match self {
            Self::Architecture => "To see it, run the demo on an x86-64 machine.",
            Self::Offline(_) => "To see it, run the demo without --offline.",
            Self::NoApt(_) => "To see it, install busybox and make /boot/vmlinuz-* readable.",
            Self::Download(_) => {
                "To see it, connect to a network, run `apt-get update` as root, and try again."
            }
        }
    }
}

/// Finds both parts, and downloads those that are missing. `scratch` takes temporary files.
pub(super) async fn find(
    scratch: &Path,
    offline: bool,
    print: Printer<'_>,
) -> Result<Linux, Unavailable> {
    if std::env::consts::ARCH != "x86_64" {
        return Err(Unavailable::Architecture);
    }
    let cache = cache_directory().unwrap_or_else(|| scratch.join("cache"));
    let locate = |part: Part| {
        part.find_below(Path::new("/")).unwrap_or_else(|| cache.join(part.file_name()))
    };
    let linux = Linux { kernel: locate(Part::Kernel), busybox: locate(Part::Busybox) };
    let missing: Vec<Part> = [(Part::Kernel, &linux.kernel), (Part::Busybox, &linux.busybox)]
        .into_iter()
        .filter(|(_, path)| File::open(path).is_err())
        .map(|(part, _)| part)
        .collect();
    match missing.first() {
        None => {}
        Some(&part) if offline => return Err(Unavailable::Offline(part)),
        Some(&part) if !download::has_apt() => return Err(Unavailable::NoApt(part)),
        Some(_) => download::fetch(&missing, scratch, &cache, print).await?,
    }
    Ok(linux)
}

/// `None` if the user has no home that can be written, like `nobody`.
fn cache_directory() -> Option<PathBuf> {
    let absolute =
        |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let base = absolute("XDG_CACHE_HOME").or_else(|| Some(absolute("HOME")?.join(".cache")))?;
    let cache = base.join("gantry/demo");
    let existing = cache.ancestors().find(|path| path.exists())?;
    gantry_host::check_writable(existing).is_ok().then_some(cache)
}

impl Linux {
    /// Writes [`KERNEL_FILE`] and [`INITRD_FILE`].
    pub(super) async fn write_boot_files(&self, directory: &Path) -> Result<(), DaemonError> {
        let initrd = initramfs::build(&self.busybox).await;
        let initrd = initrd.map_err(DaemonError::context("build the initrd of the Linux guest"))?;
        let write = || -> std::io::Result<()> {
            std::fs::write(directory.join(INITRD_FILE), initrd)?;
            std::fs::copy(&self.kernel, directory.join(KERNEL_FILE)).map(drop)
        };
        write().map_err(DaemonError::context("write the files of the Linux guest"))
    }
}
