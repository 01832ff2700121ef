//! Lists a machine's disks and creates a volume group from unused ones.

use std::sync::Arc;

use gantry_host::{Command, CommandError, CommandRunner, ExitStatus};
use gantry_model::storage_units::{DiskUse, MachineDisk};
use gantry_model::units::MiB;
use serde::Deserialize;

use super::tools::LvmTools;
use crate::error::StorageError;

/// A device as `lsblk` describes it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct BlockDevice {
    path: String,
    size: u64,
    r#type: String,
    fstype: Option<String>,
    mountpoints: Vec<Option<String>>,
    rm: bool,
    ro: bool,
    model: Option<String>,
    children: Vec<BlockDevice>,
}

/// The exit status of `blkid` if it finds no known signature on a disk.
const EXIT_NOTHING_FOUND: i32 = 2;

const COLUMNS: &str = "PATH,SIZE,TYPE,FSTYPE,MOUNTPOINTS,RM,RO,MODEL";

fn command_error(attempt: &'static str, name: &str) -> impl FnOnce(CommandError) -> StorageError {
    let name = name.to_owned();
    move |source| StorageError::Lvm { attempt, name, source: source.into() }
}

/// Lists all disks of the machine and what they are used for.
///
/// # Errors
/// [`StorageError::Lvm`] if `lsblk` or `blkid` fails.
pub async fn list_machine_disks(
    runner: &dyn CommandRunner,
) -> Result<Vec<MachineDisk>, StorageError> {
    #[derive(Deserialize)]
    struct Document {
        blockdevices: Vec<BlockDevice>,
    }
    let command = Command::new("/bin/lsblk").args(["--json", "--bytes", "--output", COLUMNS]);
    let command_line = command.line();
    let output = runner.run(command).await.map_err(command_error("list", "disks"))?;
    let document: Document = serde_json::from_slice(&output.stdout).map_err(|error| {
        let source = std::io::Error::other(error);
        command_error("list", "disks")(CommandError::Lost { command_line, source })
    })?;
    let mut disks = Vec::new();
    for block in document.blockdevices.into_iter().filter(is_disk) {
        let mut disk = to_machine_disk(block);
        if disk.used == DiskUse::Empty {
            disk.used = probe(runner, &disk.path).await?;
        }
        disks.push(disk);
    }
    Ok(disks)
}

/// Probes a disk for signatures. `lsblk` gets its information from udev, which may not have seen a
/// recent write yet.
async fn probe(runner: &dyn CommandRunner, path: &str) -> Result<DiskUse, StorageError> {
    let args = ["--probe", "--output", "value", "--match-tag", "TYPE", "--match-tag", "PTTYPE"];
    match runner.run(Command::new("/sbin/blkid").args(args).arg(path)).await {
        Ok(output) => {
            let fstype = output.text().lines().next().map(str::to_owned);
            Ok(determine_use(&BlockDevice { fstype, ..BlockDevice::default() }))
        }
        Err(CommandError::Failed { status: ExitStatus::Code(EXIT_NOTHING_FOUND), .. }) => {
            Ok(DiskUse::Empty)
        }
        Err(error) => Err(command_error("examine", path)(error)),
    }
}

fn is_disk(block: &BlockDevice) -> bool {
    block.size > 0
        && (["disk", "mpath"].contains(&block.r#type.as_str()) || block.r#type.starts_with("raid"))
}

fn to_machine_disk(block: BlockDevice) -> MachineDisk {
    MachineDisk {
        used: determine_use(&block),
        size: MiB::from_bytes_floor(block.size),
        model: block.model.unwrap_or_default().trim().to_owned(),
        removable: block.rm,
        path: block.path,
    }
}

/// A disk is in use if anything on it is.
fn determine_use(block: &BlockDevice) -> DiskUse {
    if let Some(mount_point) = block.mountpoints.iter().flatten().next() {
        return DiskUse::Used(format!("mounted at {mount_point}"));
    }
    let members = [("LVM2_member", "LVM"), ("linux_raid_member", "a RAID")];
    let member = members.iter().find(|(name, _)| block.fstype.as_deref() == Some(name));
    if let Some((_, owner)) = member {
        return DiskUse::Used(format!("part of {owner}"));
    }
    let child_uses = block.children.iter().map(determine_use);
    if let Some(used) = child_uses.into_iter().find(|used| matches!(used, DiskUse::Used(_))) {
        return used;
    }
    match (block.ro, block.children.first(), &block.fstype) {
        (true, ..) => DiskUse::Used("read only".into()),
        (_, Some(child), _) if child.r#type != "part" => {
            DiskUse::Used(format!("part of {}", child.path))
        }
        (_, Some(_), _) => DiskUse::Data("partitions".into()),
        (_, None, Some(name)) => DiskUse::Data(name.clone()),
        (_, None, None) => DiskUse::Empty,
    }
}

/// Creates a volume group from `disks`. This destroys their content.
///
/// # Errors
/// [`StorageError::GroupExists`], [`StorageError::InUse`] if one of the disks is in use, and
/// [`StorageError::Lvm`] if a command fails.
pub async fn create_group(
    runner: Arc<dyn CommandRunner>,
    name: &str,
    disks: &[String],
) -> Result<(), StorageError> {
    let tools = LvmTools::new(Arc::clone(&runner));
    if tools.list_groups().await?.contains_key(name) {
        return Err(StorageError::GroupExists { name: name.to_owned() });
    }
    // Check again, because wiping the disks cannot be undone.
    let known_disks = list_machine_disks(&*runner).await?;
    for disk in disks {
        let known = known_disks.iter().find(|known| known.path == *disk);
        if let Some(DiskUse::Used(usage)) = known.map(|known| &known.used) {
            return Err(StorageError::InUse { name: format!("{disk} ({usage})") });
        }
    }
    for disk in disks {
        let wipe = Command::new("/sbin/wipefs").args(["--all", disk]);
        runner.run(wipe).await.map_err(command_error("erase", disk))?;
    }
    tools.create_group(name, disks).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(json: &str) -> BlockDevice {
        serde_json::from_str(json).expect("reads")
    }

    #[test]
    fn a_disk_is_free_only_if_nothing_on_it_is_used() {
        let cases = [
            (r#"{"fstype": null, "mountpoints": [null]}"#, DiskUse::Empty),
            (r#"{"fstype": "ext4"}"#, DiskUse::Data("ext4".into())),
            (
                r#"{"fstype": "ext4", "mountpoints": ["/srv"]}"#,
                DiskUse::Used("mounted at /srv".into()),
            ),
            (r#"{"children": [{"type": "part"}]}"#, DiskUse::Data("partitions".into())),
            (
                r#"{"children": [{"type": "part"}, {"type": "part", "mountpoints": ["[SWAP]"]}]}"#,
                DiskUse::Used("mounted at [SWAP]".into()),
            ),
            (r#"{"fstype": "LVM2_member"}"#, DiskUse::Used("part of LVM".into())),
            (
                r#"{"children": [{"type": "crypt", "path": "/dev/mapper/x"}]}"#,
                DiskUse::Used("part of /dev/mapper/x".into()),
            ),
            (r#"{"ro": true}"#, DiskUse::Used("read only".into())),
        ];
        for (json, used) in cases {
            assert_eq!(determine_use(&block(json)), used, "{json}");
        }
    }

    #[test]
    fn only_disks_and_raid_devices_are_listed() {
        for (kind, size, expected) in [
            ("disk", 1, true),
            ("raid1", 1, true),
            ("rom", 1, false),
            ("loop", 1, false),
            ("disk", 0, false),
        ] {
            let block = BlockDevice { r#type: kind.into(), size, ..BlockDevice::default() };
            assert_eq!(is_disk(&block), expected, "{kind} {size}");
        }
    }
}
