//! Gives a running QEMU the files and devices that it may no longer open itself; see `run_as.rs`.

use std::fs::Metadata;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nix::sys::stat::{Mode, SFlag, mknod};

use crate::error::{HvError, io_error};
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::lifecycle::watch::AttachedGuest;
use crate::kvm::qmp::QmpCommand;
use crate::kvm::qmp::block::BlockdevAdd;
use crate::kvm::qmp::blockdev::{BlockDriver, Blockdev};
use crate::kvm::qmp::machine::{NetdevAdd, Properties, RemoveFd};
use crate::kvm::run_dir::RunDir;

/// The devices that QEMU opens for a new tap.
const NETWORK_DEVICES: [&str; 2] = ["dev/net/tun", "dev/vhost-net"];

impl KvmHypervisor {
    /// Adds a block node. If it is a file or a device, the daemon opens it and passes it to QEMU.
    pub(crate) async fn open_image(
        &self,
        guest: &AttachedGuest,
        mut image: Blockdev,
    ) -> Result<(), HvError> {
        let file = image.protocol_node();
        let (BlockDriver::File { filename, .. } | BlockDriver::HostDevice { filename, .. }) =
            &mut file.driver
        else {
            if matches!(file.driver, BlockDriver::Rbd { .. }) && !guest.record().isolation.is_none()
            {
                let reason = "for a disk with access=userspace, because an isolated QEMU cannot \
                              read Ceph's keys; shut the instance down first";
                return Err(HvError::NoHotplug { reason: reason.to_owned() });
            }
            return guest.execute_slow(BlockdevAdd(image)).await;
        };
        let path = PathBuf::from(&*filename);
        // Since QEMU 9.1, the open flags must match those that QEMU itself would use.
        let flags =
            if file.cache.is_some_and(|cache| cache.direct) { nix::libc::O_DIRECT } else { 0 };
        let open = move |_: &RunDir| {
            let opened =
                std::fs::File::options().read(true).write(true).custom_flags(flags).open(&path);
            opened.map(OwnedFd::from).map_err(io_error("open", &path))
        };
        let fdset_id =
            guest.add_fd(self.in_run_dir(&self.run_dir(guest.instance()), open).await?).await?;
        *filename = format!("/dev/fdset/{fdset_id}");
        let added = guest.execute_slow(BlockdevAdd(image)).await;
        // The block node has its own descriptor. The fd set would keep the disk open forever.
        let removed = guest.execute(RemoveFd { fdset_id }).await;
        added.and(removed)
    }

    /// Adds a netdev backend. QEMU can reach the network devices only during this command, and its
    /// user owns no other guest's tap.
    pub(crate) async fn open_tap(
        &self,
        guest: &AttachedGuest,
        backend: Properties,
    ) -> Result<(), HvError> {
        self.execute_with_devices(guest, &NETWORK_DEVICES, NetdevAdd(backend)).await
    }

    /// Executes one command while these devices, if the node has them, exist in QEMU's jail.
    pub(crate) async fn execute_with_devices(
        &self,
        guest: &AttachedGuest,
        devices: &'static [&str],
        command: impl QmpCommand<Answer = ()>,
    ) -> Result<(), HvError> {
        let isolation = guest.record().isolation;
        let dir = self.run_dir(guest.instance());
        if !isolation.is_jailed {
            return guest.execute(command).await;
        }
        self.in_run_dir(&dir, move |dir| copy_devices_into_jail(dir, devices, isolation.user()))
            .await?;
        let result = guest.execute(command).await;
        result.and(self.in_run_dir(&dir, RunDir::empty_jail).await)
    }
}

fn copy_devices_into_jail(dir: &RunDir, devices: &[&str], user: u32) -> Result<(), HvError> {
    dir.empty_jail()?;
    let net = dir.jail().join("dev/net");
    std::fs::create_dir_all(&net).map_err(io_error("create", &net))?;
    for subdir in ["dev", "dev/net"] {
        make_world_readable(&dir.jail().join(subdir))?;
    }
    for device in devices {
        let Ok(original) = Path::new("/").join(device).metadata() else { continue };
        copy_device(&original, &dir.jail().join(device), user)?;
    }
    Ok(())
}

/// Creates a device node for the same device as `original`, owned by `user`.
pub(crate) fn copy_device(original: &Metadata, copy: &Path, user: u32) -> Result<(), HvError> {
    let kind = SFlag::from_bits_truncate(original.mode()) & SFlag::S_IFMT;
    let created = mknod(copy, kind, Mode::S_IRUSR | Mode::S_IWUSR, original.rdev());
    let created =
        created.map_err(Into::into).and_then(|()| std::os::unix::fs::chown(copy, Some(user), None));
    created.map_err(io_error("create", copy))
}

/// Makes a directory world-readable and searchable, regardless of the daemon's umask.
pub(crate) fn make_world_readable(directory: &Path) -> Result<(), HvError> {
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(directory, mode).map_err(io_error("open up", directory))
}
