//! Stable symlinks to attached disks, for operators and their scripts.
//!
//! ```text
//! <state directory>/run/instance-disks/
//!   <disk uuid>      -> the device
//!   <instance>:<n>   -> <disk uuid>, once a guest has used the disk
//!   .boot            the ID of the boot in which the links were created
//! ```
//!
//! Gantry itself never follows them, so a failure is only logged.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use gantry_host::Device;
use gantry_model::config::Volume;
use gantry_model::names::InstanceName;

use crate::env::NodeEnv;

const BOOT_FILE: &str = ".boot";

/// Creates the links to an attached disk, if its device has a path.
pub(crate) async fn add(
    env: &NodeEnv,
    disk: &Volume,
    device: &Device,
    name: Option<&InstanceName>,
) {
    let Device::Path(device) = device else { return };
    let device = device.clone();
    let id = disk.uuid.to_string();
    let name = name.map(|name| format!("{name}:{}", disk.index));
    let boot = env.read_boot_id().await.unwrap_or_default().to_string();
    change_links(env, move |dir| {
        std::fs::create_dir_all(dir)?;
        if !dir.join(BOOT_FILE).exists() {
            std::fs::write(dir.join(BOOT_FILE), boot)?;
        }
        replace(&dir.join(&id), &device)?;
        let Some(name) = name else { return Ok(()) };
        // The instance may have been renamed since.
        remove_names(dir, &id)?;
        replace(&dir.join(name), Path::new(&id))
    })
    .await;
}

/// Removes the links to a disk. Call this before detaching the disk, because another disk may then
/// get its device number.
pub(crate) async fn remove(env: &NodeEnv, disk: &Volume) {
    let id = disk.uuid.to_string();
    if directory(env).join(&id).is_symlink() {
        change_links(env, move |dir| remove_names(dir, &id).and_then(|()| unlink(&dir.join(id))))
            .await;
    }
}

/// Removes the links of an earlier boot, whose devices may belong to other disks by now.
pub(crate) async fn remove_stale_links(env: &NodeEnv) {
    if !directory(env).exists() {
        return;
    }
    let boot = env.read_boot_id().await.ok().map(|boot| boot.to_string());
    change_links(env, move |dir| match std::fs::read_to_string(dir.join(BOOT_FILE)) {
        Ok(recorded_boot) if Some(&recorded_boot) == boot.as_ref() => Ok(()),
        _ => std::fs::remove_dir_all(dir),
    })
    .await;
}

fn directory(env: &NodeEnv) -> PathBuf {
    env.state_dir.join("run/instance-disks")
}

async fn change_links(env: &NodeEnv, work: impl FnOnce(&Path) -> io::Result<()> + Send + 'static) {
    let dir = directory(env);
    let result = env.run_quick("change links to disks", move || work(&dir)).await;
    if let Err(error) = result.unwrap_or_else(|error| Err(io::Error::other(error))) {
        tracing::warn!(%error, "cannot change the links in run/instance-disks");
    }
}

fn replace(link: &Path, target: &Path) -> io::Result<()> {
    unlink(link)?;
    std::os::unix::fs::symlink(target, link)
}

fn remove_names(dir: &Path, id: &str) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let link = entry?.path();
        if link.read_link().is_ok_and(|target| target == Path::new(id)) {
            unlink(&link)?;
        }
    }
    Ok(())
}

fn unlink(link: &Path) -> io::Result<()> {
    match std::fs::remove_file(link) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
