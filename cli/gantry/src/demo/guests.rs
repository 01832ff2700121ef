//! The demo's guests: which kind this machine can run, their installer, and their removal.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gantry_daemon::DaemonError;
use gantry_host::ImagePaths;
use gantry_hv::test_guest::TINY_GUEST_IMAGE;
use gantry_model::params::HypervisorKind;
use gantry_wire::ErrorChain;

use super::cluster::DemoCluster;
use super::{Printer, linux, print_heading};

/// Where QEMU is on Debian.
const QEMU: &str = "/usr/bin/qemu-system-x86_64";

/// How long the cluster gets to finish its jobs and remove its guests. With less, a busy machine
/// would not manage; with more, Ctrl-C would seem to hang if the cluster is broken.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);

/// What the installer prints before it looks for [`PAUSE_FILE`].
pub(super) const INSTALLER_PAUSES: &str = "step 1 of 2: writing the disk";

/// The installer waits while this file exists in its directory.
const PAUSE_FILE: &str = "pause";

/// The best guest that this machine can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GuestKind {
    /// A Linux kernel with a shell.
    Linux,
    /// A boot sector that only counts.
    BootSector,
    /// A record of the fake hypervisor.
    Fake,
}

impl GuestKind {
    pub(super) fn hypervisor(self) -> HypervisorKind {
        match self {
            Self::Linux | Self::BootSector => HypervisorKind::Kvm,
            Self::Fake => HypervisorKind::Fake,
        }
    }
}

/// Chooses the kind of guest, and says what is left out. The files of Linux go to `directory`.
pub(super) async fn choose_kind(
    directory: &Path,
    offline: bool,
    print: Printer<'_>,
) -> Result<GuestKind, DaemonError> {
    print_heading("What the guest will run", print);
    if !Path::new(QEMU).exists() {
        print(&format!("Left out: real guests, because {QEMU} is not installed."));
        print("The cluster and its jobs are real, but the guests are simulated. They have no");
        print("console, so you will not see one run a command or count while it moves.");
        print("To see that, install QEMU. On Debian or Ubuntu: apt install qemu-system-x86");
        return Ok(GuestKind::Fake);
    }
    match linux::find(directory, offline, print).await {
        Ok(linux) => {
            linux.write_boot_files(directory).await?;
            print("Linux with a shell, made of these two files:");
            print(&format!("  {}", linux.kernel.display()));
            print(&format!("  {}", linux.busybox.display()));
            Ok(GuestKind::Linux)
        }
        Err(unavailable) => {
            print(&format!("Left out: Linux and its shell, because {unavailable}."));
            print(unavailable.remedy());
            print("The guest is a real virtual machine, but its boot sector only counts.");
            Ok(GuestKind::BootSector)
        }
    }
}

/// The value of `-H` that boots the files which [`choose_kind`] has written.
pub(super) fn boot_parameters(directory: &Path) -> String {
    let kernel = directory.join(linux::KERNEL_FILE);
    let initrd = directory.join(linux::INITRD_FILE);
    format!("kvm:kernel_path={},initrd_path={}", kernel.display(), initrd.display())
}

/// Gives every node the OS `demo`, which installs the boot sector, and lets it boot Linux.
pub(super) fn write_os_definition(cluster: &DemoCluster) -> Result<(), DaemonError> {
    let create = format!(
        "echo '{INSTALLER_PAUSES}'\n\
         dd if=image of=\"$DISK_0_PATH\" conv=notrunc status=none\n\
         while [ -e {PAUSE_FILE} ]; do sleep 0.1; done\n\
         echo 'step 2 of 2: checking the disk'\n\
         cmp -n {} image \"$DISK_0_PATH\"",
        TINY_GUEST_IMAGE.len()
    );
    let scripts = [
        ("create", create.as_str()),
        ("rename", "true"),
        ("export", r#"cat "$EXPORT_DEVICE""#),
        ("import", r#"dd of="$IMPORT_DEVICE" conv=notrunc status=none"#),
    ];
    let write = |node: usize| -> std::io::Result<()> {
        let allowed = format!("{}\n", cluster.directory().display());
        std::fs::write(cluster.state_dir(node).join(ImagePaths::FILE), allowed)?;
        let os = os_directory(cluster, node);
        std::fs::create_dir_all(&os)?;
        std::fs::write(os.join("ganeti_api_version"), "10\n")?;
        std::fs::write(os.join("image"), TINY_GUEST_IMAGE)?;
        for (name, text) in scripts {
            std::fs::write(os.join(name), format!("#!/bin/sh -e\n{text}\n"))?;
            std::fs::set_permissions(os.join(name), std::fs::Permissions::from_mode(0o755))?;
        }
        Ok(())
    };
    cluster.node_numbers().try_for_each(write).map_err(DaemonError::context("write the installer"))
}

/// Makes installations wait halfway, so that the master dies at the same point in every run.
pub(super) fn pause_installer(cluster: &DemoCluster) -> Result<(), DaemonError> {
    let pause = |node| std::fs::write(os_directory(cluster, node).join(PAUSE_FILE), "");
    cluster.node_numbers().try_for_each(pause).map_err(DaemonError::context("pause the installer"))
}

pub(super) fn resume_installer(cluster: &DemoCluster) -> Result<(), DaemonError> {
    let files = cluster.node_numbers().map(|node| os_directory(cluster, node).join(PAUSE_FILE));
    let removed = files.filter(|file| file.exists()).try_for_each(std::fs::remove_file);
    removed.map_err(DaemonError::context("resume the installer"))
}

fn os_directory(cluster: &DemoCluster, node: usize) -> PathBuf {
    cluster.state_dir(node).join("os/demo")
}

/// Removes all instances. If that fails, [`DemoCluster::tear_down`] still kills their processes.
pub(super) async fn remove_all(cluster: &DemoCluster, print: Printer<'_>) {
    if !cluster.may_have_guests() {
        return;
    }
    let removal = async {
        resume_installer(cluster)?;
        // A job outlives an interrupted command, and may yet start a guest.
        let statuses = ["job", "list", "--no-headers", "-o", "status"];
        let has_ended = |status: &str| matches!(status, "success" | "error" | "canceled");
        let is_idle = |list: &str| list.split_whitespace().all(has_ended);
        cluster.poll(&statuses, REMOVAL_TIMEOUT, is_idle).await?;
        let names = cluster.query(&["instance", "list", "--no-headers", "-o", "name"]).await?;
        for name in names.split_whitespace() {
            let delete =
                ["instance", "delete", "--yes", "--purge", "--shutdown-timeout", "0", name];
            cluster.run(&delete).await?;
        }
        Ok::<(), DaemonError>(())
    };
    match tokio::time::timeout(REMOVAL_TIMEOUT, removal).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => print(&format!("The guests are killed: {}", ErrorChain(&error))),
        Err(_) => print("The guests are killed, because the cluster did not remove them in time."),
    }
}
