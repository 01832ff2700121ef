//! Checks the RAID arrays and multipath devices below a volume group.
//!
//! They hide a failed disk or path from LVM, so nothing else notices it before the next one fails.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use gantry_host::{Command, CommandError, CommandRunner};
use gantry_model::verify::{Code, Problem};
use serde::Deserialize;

use crate::error::StorageError;

const LSBLK: &str = "/bin/lsblk";
const DMSETUP: &str = "/sbin/dmsetup";

/// Neither program reads from the devices, so they answer at once even if those hang.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);

/// A device in the output of `lsblk --inverse`.
#[derive(Deserialize)]
struct BlockDevice {
    /// For a multipath device, the name of its map.
    name: String,
    /// The name in `/sys/block`.
    kname: String,
    #[serde(rename = "type")]
    kind: String,
    /// The devices that it is built on.
    #[serde(default)]
    children: Vec<BlockDevice>,
}

#[derive(Deserialize)]
struct DeviceTree {
    blockdevices: Vec<BlockDevice>,
}

/// Checks `physical_volumes`, which are paths, and all devices below them.
pub(super) async fn find_problems(
    runner: &dyn CommandRunner,
    group: &str,
    physical_volumes: Vec<&str>,
) -> Result<Vec<Problem>, StorageError> {
    if physical_volumes.is_empty() {
        return Ok(Vec::new());
    }
    let tool_error = |program: &str, source: CommandError| StorageError::Tool {
        program: program.to_owned(),
        attempt: "inspect",
        name: format!("the devices of volume group {group}"),
        hint: "",
        source: source.into(),
    };
    let tree = list_devices(runner, physical_volumes).await;
    let mut pending = tree.map_err(|error| tool_error("lsblk", error))?.blockdevices;
    let mut seen = BTreeSet::new();
    let mut problems = Vec::new();
    while let Some(mut device) = pending.pop() {
        pending.append(&mut device.children);
        if !seen.insert(device.kname.clone()) {
            continue;
        }
        if device.kind.starts_with("raid") {
            problems.extend(check_array(runner, group, &device.kname));
        } else if device.kind == "mpath" {
            let status = read_status(runner, &device.name).await;
            let status = status.map_err(|error| tool_error("dmsetup", error))?;
            problems.extend(check_paths(group, &device.name, &status));
        }
    }
    Ok(problems)
}

async fn list_devices(
    runner: &dyn CommandRunner,
    paths: Vec<&str>,
) -> Result<DeviceTree, CommandError> {
    let options = ["--inverse", "--json", "--output=NAME,KNAME,TYPE", "--"];
    let command = Command::new(LSBLK).args(options).args(paths).timeout(COMMAND_TIMEOUT);
    let command_line = command.line();
    let output = runner.run(command).await?;
    serde_json::from_slice(&output.stdout)
        .map_err(|error| CommandError::Lost { command_line, source: error.into() })
}

fn check_array(runner: &dyn CommandRunner, group: &str, name: &str) -> Option<Problem> {
    // RAID 0 has no redundancy, and no such file.
    let path = Path::new("/sys/block").join(name).join("md/degraded");
    let n_missing: u32 = runner.read_kernel_file(&path).ok()?.trim().parse().ok()?;
    let text = format!("RAID array {name} of volume group {group} is degraded");
    let fix = format!("`mdadm --detail /dev/{name}` there shows the failed disk, or the rebuild");
    (n_missing > 0).then(|| Problem::new(Code::NodeStorage, text, fix).error_if(false))
}

async fn read_status(runner: &dyn CommandRunner, name: &str) -> Result<String, CommandError> {
    let status = Command::new(DMSETUP).args(["status", "--noflush", "--", name]);
    Ok(runner.run(status.timeout(COMMAND_TIMEOUT)).await?.text())
}

/// The number of working paths to a physical volume. A device without multipath has one.
pub(super) async fn count_working_paths(runner: &dyn CommandRunner, device: &str) -> usize {
    let Some(name) = device.strip_prefix("/dev/mapper/") else { return 1 };
    match read_status(runner, name).await {
        Ok(status) if status.contains(" multipath ") => count_paths(&status, "A"),
        _ => 1,
    }
}

/// `status` is what `dmsetup status` prints for the device. It lists each path as `MAJOR:MINOR`,
/// followed by `A` if it is active or `F` if it has failed.
fn count_paths(status: &str, state: &str) -> usize {
    let words: Vec<&str> = status.split_whitespace().collect();
    words.array_windows().filter(|[path, word]| path.contains(':') && *word == state).count()
}

fn check_paths(group: &str, name: &str, status: &str) -> Option<Problem> {
    let n_active = count_paths(status, "A");
    let condition = match (n_active, count_paths(status, "F")) {
        (0, _) => "has no working path",
        // A path whose session has ended is not listed at all.
        (1, _) => "has only one working path",
        (_, 0) => return None,
        _ => "has a failed path",
    };
    let text = format!("multipath device {name} of volume group {group} {condition}");
    let fix = format!("see `multipath -ll {name}` there, and check the links and the logins");
    Some(Problem::new(Code::NodeStorage, text, fix).error_if(n_active == 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_paths_are_counted_in_all_groups() {
        let describe = |groups: &str| {
            let status = format!("0 16777216 multipath 2 0 0 0 {groups}");
            let problem = check_paths("san", "lun", &status)?;
            let condition = problem.text.split_once("san ").expect("names the group").1;
            Some((condition.to_owned(), problem.is_error))
        };
        assert_eq!(describe("2 1 A 0 1 2 8:0 A 0 0 1 E 0 1 2 8:16 A 0 0 1"), None);
        for (groups, condition, is_error) in [
            ("1 1 A 0 3 0 8:0 A 0 8:16 F 1 8:32 A 0", "has a failed path", false),
            ("1 1 E 0 1 2 8:0 A 0 0 1", "has only one working path", false),
            ("1 1 E 0 1 2 8:0 F 1 0 1", "has no working path", true),
        ] {
            assert_eq!(describe(groups), Some((condition.to_owned(), is_error)), "{groups}");
        }
    }
}
