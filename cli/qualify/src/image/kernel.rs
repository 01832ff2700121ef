//! Finds a kernel of this machine, and the modules that a guest needs with it.

use std::path::{Path, PathBuf};

use gantry_host::initramfs::Initramfs;
use gantry_host::{Command, CommandRunner as _, RealRunner};

use super::{ImageError, file_error, read};

/// The drivers of the guest's disk, interface and VLANs. One that `modules.dep` lacks is built in.
const MODULES: [&str; 6] =
    ["virtio_pci", "virtio_blk", "virtio_net", "xen-blkfront", "xen-netfront", "8021q"];

/// The programs that unpack modules, by their extensions. Busybox can load only some of these.
const DECOMPRESSORS: [(&str, &str); 3] =
    [("gz", "/bin/gzip"), ("xz", "/usr/bin/xz"), ("zst", "/usr/bin/zstd")];

const FILE_PREFIX: &str = "vmlinuz-";

pub(super) struct Kernel {
    pub(super) path: PathBuf,
    modules_dir: PathBuf,
}

impl Kernel {
    /// Takes the named kernel, or else the running one, or else the newest in `/boot`.
    pub(super) fn find(named: Option<&Path>) -> Result<Self, ImageError> {
        let path = match named {
            Some(path) => path.canonicalize().map_err(file_error(path))?,
            None => find_installed().ok_or(ImageError::NoKernel)?,
        };
        let version = path.file_name().and_then(|name| name.to_str()?.strip_prefix(FILE_PREFIX));
        let Some((version, root)) = version.zip(path.ancestors().nth(2)) else {
            return Err(ImageError::KernelName(path));
        };
        let [merged, classic] =
            ["usr/lib/modules", "lib/modules"].map(|dir| root.join(dir).join(version));
        Ok(Self { modules_dir: if merged.exists() { merged } else { classic }, path })
    }

    /// Adds the modules, with names that sort in the order in which they must be loaded.
    pub(super) async fn add_modules(
        &self,
        files: &mut Initramfs,
        scratch: &Path,
    ) -> Result<(), ImageError> {
        let dependencies = read(&self.modules_dir.join("modules.dep"))?;
        let dependencies = String::from_utf8_lossy(&dependencies);
        for (index, file) in list_in_load_order(&dependencies).into_iter().enumerate() {
            let content = read_module(&self.modules_dir.join(file), scratch).await?;
            files.add(format!("/modules/{index:02}.ko"), content);
        }
        Ok(())
    }
}

fn find_installed() -> Option<PathBuf> {
    let release = RealRunner.read_kernel_file(Path::new("/proc/sys/kernel/osrelease"));
    let running = Path::new("/boot").join(format!("{FILE_PREFIX}{}", release.ok()?.trim()));
    if running.exists() {
        return Some(running);
    }
    let entries = std::fs::read_dir("/boot").ok()?.flatten();
    let kernels =
        entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(FILE_PREFIX));
    let newest = kernels.max_by_key(|entry| entry.metadata().and_then(|file| file.modified()).ok());
    newest.map(|entry| entry.path())
}

/// A line of `modules.dep` names a module and all that it needs, the most basic one last.
fn list_in_load_order(modules_dep: &str) -> Vec<&str> {
    let mut files = Vec::new();
    for (module, dependencies) in modules_dep.lines().filter_map(|line| line.split_once(':')) {
        let name = module.rsplit('/').next().and_then(|file| file.split('.').next());
        if !name.is_some_and(|name| MODULES.contains(&name)) {
            continue;
        }
        for file in dependencies.split_whitespace().rev().chain([module]) {
            if !files.contains(&file) {
                files.push(file);
            }
        }
    }
    files
}

async fn read_module(path: &Path, scratch: &Path) -> Result<Vec<u8>, ImageError> {
    let is_used = |(extension, _): &&(&str, &str)| path.extension() == Some(extension.as_ref());
    let Some((extension, program)) = DECOMPRESSORS.iter().find(is_used) else {
        return read(path);
    };
    let packed = scratch.join(format!("module.{extension}"));
    std::fs::copy(path, &packed).map_err(file_error(path))?;
    RealRunner.run(Command::new(program).args(["-d", "-f", "-q"]).arg(packed)).await?;
    read(&scratch.join("module"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_module_is_loaded_once_and_after_those_that_it_needs() {
        let text = "a/ext4.ko.xz: a/jbd2.ko.xz\n\
                    a/virtio_net.ko.xz: a/failover.ko.xz a/virtio.ko.xz\n\
                    a/virtio_blk.ko.xz: a/virtio.ko.xz\n";
        assert_eq!(
            list_in_load_order(text),
            ["a/virtio.ko.xz", "a/failover.ko.xz", "a/virtio_net.ko.xz", "a/virtio_blk.ko.xz"]
        );
    }
}
