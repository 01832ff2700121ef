//! Keeps udev from acting on what guests have written to their volumes.
//!
//! udev treats ZFS volumes like disks. It would activate a guest's volume groups and RAID arrays,
//! which then keep the volume busy, and link `/dev/disk/by-uuid` to a guest's file system.

use std::path::Path;
use std::time::Duration;

use gantry_host::fs::durable;
use gantry_host::{Blocking, Command, CommandRunner};
use gantry_model::config::disks::ZFS_DATASET;

use crate::content::{io_error, run};
use crate::error::StorageError;

/// Not in `/run`, because the pools are imported before the daemon starts. The rules that probe a
/// device have the numbers from 60.
pub(super) const RULES_FILE: &str = "/etc/udev/rules.d/59-gantry-zfs.rules";

const UDEVADM: &str = "/bin/udevadm";
const RELOAD_TIMEOUT: Duration = Duration::from_secs(60);

fn rules() -> String {
    format!(
        "# Written by Gantry: the content of its ZFS volumes belongs to guests.\n\
         ACTION!=\"remove\", SUBSYSTEM==\"block\", KERNEL==\"zd*\", \
         PROGRAM==\"zvol_id $devnode\", RESULT==\"*/{ZFS_DATASET}/*\", \
         ENV{{UDEV_DISABLE_PERSISTENT_STORAGE_RULES_FLAG}}=\"1\", OPTIONS:=\"nowatch\"\n"
    )
}

/// Writes the rules, and makes udev read them.
pub(super) async fn install_rules(
    runner: &dyn CommandRunner,
    blocking: &dyn Blocking,
    file: &Path,
) -> Result<(), StorageError> {
    let path = file.to_owned();
    let write = move || {
        let text = rules();
        if durable::read(&path).is_ok_and(|old| old.as_deref() == Some(text.as_bytes())) {
            return Ok(());
        }
        let directory = path.parent().unwrap_or(&path);
        durable::create_dir(directory)
            .and_then(|()| durable::write(&path, text.as_bytes()))
            .map_err(io_error("write", &path))
    };
    run(blocking, "write udev's rules", write).await?;
    let reload = Command::new(UDEVADM).args(["control", "--reload"]).timeout(RELOAD_TIMEOUT);
    runner.run(reload).await.map(drop).map_err(|source| StorageError::Tool {
        program: "udev".to_owned(),
        attempt: "read",
        name: file.display().to_string(),
        hint: "; ZFS volumes need a running udev",
        source: source.into(),
    })
}
