//! Builds the disk images of the test guests from this machine's kernel and busybox.

mod boot_disk;
mod kernel;

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use gantry_host::initramfs::{Initramfs, InitramfsError};
use gantry_host::{Command, CommandError, CommandRunner as _, RealRunner};
use gantry_model::params::HypervisorKind;
use gantry_model::units::MiB;

use self::kernel::Kernel;

const INIT_SCRIPT: &str = include_str!("init.sh");

/// What a root file system needs beside the data: busybox, its libraries, the ring and a journal.
const ROOT_OVERHEAD: MiB = MiB(24);

/// The two ways in which hypervisors start a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ImageKind {
    /// A disk that a BIOS boots. The guest writes to the rest of the disk.
    BootDisk,
    /// An ext4 file system for a kernel of the node. The guest writes to a file.
    RootFileSystem,
}

impl ImageKind {
    pub(crate) const ALL: [Self; 2] = [Self::BootDisk, Self::RootFileSystem];

    /// `None` if the hypervisor has no console, or runs no programs.
    pub(crate) fn of(hypervisor: HypervisorKind) -> Option<Self> {
        match hypervisor {
            HypervisorKind::Kvm | HypervisorKind::XenHvm => Some(Self::BootDisk),
            HypervisorKind::XenPvm | HypervisorKind::Lxc => Some(Self::RootFileSystem),
            HypervisorKind::Chroot | HypervisorKind::Fake | HypervisorKind::External => None,
        }
    }

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::BootDisk => "boot",
            Self::RootFileSystem => "root",
        }
    }
}

/// Why an image cannot be built.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ImageError {
    #[error("busybox is not installed; on Debian, run `apt install busybox`")]
    NoBusybox,
    #[error(
        "/boot has no kernel; install one, such as linux-image-amd64, or name one with --kernel"
    )]
    NoKernel,
    #[error("{0} must be called ROOT/boot/vmlinuz-VERSION, so that its modules can be found")]
    KernelName(PathBuf),
    #[error("{0} is not a Linux kernel for x86")]
    NotLinux(PathBuf),
    #[error("cannot use {path}")]
    File { path: PathBuf, source: std::io::Error },
    #[error(transparent)]
    Initramfs(#[from] InitramfsError),
    #[error(transparent)]
    Program(#[from] CommandError),
}

fn file_error(path: &Path) -> impl FnOnce(std::io::Error) -> ImageError {
    let path = path.to_owned();
    |source| ImageError::File { path, source }
}

fn read(path: &Path) -> Result<Vec<u8>, ImageError> {
    std::fs::read(path).map_err(file_error(path))
}

/// The layout of a test guest's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    pub(crate) disk_size: MiB,
    /// Where the guest's area begins in the disk or file that it writes to.
    pub(crate) area_start: MiB,
}

/// The content of an image, which may be compressed, and the disk that it needs.
pub(crate) struct Image {
    pub(crate) kind: ImageKind,
    pub(crate) bytes: Vec<u8>,
    pub(crate) layout: Layout,
}

/// Builds an image for guests that write `data_size`.
pub(crate) async fn build(
    kind: ImageKind,
    kernel: Option<&Path>,
    data_size: MiB,
) -> Result<Image, ImageError> {
    let mut programs = ["/usr/bin/busybox", "/bin/busybox"].map(Path::new).into_iter();
    let busybox = programs.find(|path| path.exists()).ok_or(ImageError::NoBusybox)?;
    let mut files = Initramfs::default();
    files.add_program("/bin/busybox", busybox).await?;
    let scratch = tempfile::tempdir().map_err(file_error(&std::env::temp_dir()))?;
    match kind {
        ImageKind::BootDisk => {
            let kernel = Kernel::find(kernel)?;
            kernel.add_modules(&mut files, scratch.path()).await?;
            files.add("/init", INIT_SCRIPT);
            let bytes = boot_disk::build(&read(&kernel.path)?, &files.to_cpio())
                .ok_or(ImageError::NotLinux(kernel.path))?;
            let area_start = MiB((bytes.len() as u64).div_ceil(MiB(1).bytes()));
            let disk_size = MiB(area_start.0 + 1 + data_size.0);
            Ok(Image { kind, bytes, layout: Layout { disk_size, area_start } })
        }
        ImageKind::RootFileSystem => {
            files.add("/sbin/init", INIT_SCRIPT);
            // A container keeps the second copy of its data on its disk too.
            let disk_size = MiB(ROOT_OVERHEAD.0 + data_size.0 * 9 / 4);
            let bytes = build_file_system(&files, disk_size, scratch.path()).await?;
            Ok(Image { kind, bytes, layout: Layout { disk_size, area_start: MiB(0) } })
        }
    }
}

/// Returns an ext4 file system, compressed because most of it is empty.
async fn build_file_system(
    files: &Initramfs,
    size: MiB,
    scratch: &Path,
) -> Result<Vec<u8>, ImageError> {
    let root = scratch.join("root");
    let write_files = || {
        // The initrd of a node's kernel moves its mounts to these before the root is writable.
        for directory in ["dev", "proc", "run", "sys"] {
            std::fs::create_dir_all(root.join(directory))?;
        }
        for (path, content) in files.files() {
            let target = root.join(path.strip_prefix("/").unwrap_or(path));
            std::fs::create_dir_all(target.parent().unwrap_or(&root))?;
            std::fs::write(&target, content)?;
            std::fs::set_permissions(&target, std::fs::Permissions::from_mode(0o755))?;
        }
        Ok(())
    };
    write_files().map_err(file_error(&root))?;
    let image = scratch.join("root.img");
    let mkfs = Command::new("/sbin/mkfs.ext4").args(["-q", "-b", "4096", "-d"]).arg(root);
    RealRunner.run(mkfs.arg(&image).arg(format!("{}M", size.0))).await?;
    RealRunner.run(Command::new("/bin/gzip").arg("-1").arg(&image)).await?;
    read(&image.with_extension("img.gz"))
}
