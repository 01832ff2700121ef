//! Finds the blocks that differ between two thin volumes, using their pool's metadata.

use std::ops::Range;
use std::time::Duration;

use gantry_host::{Command, CommandError};
use gantry_model::config::disks::THIN_POOL;

use super::tools::{LvmTools, VolumeName, lvm_error};
use crate::error::StorageError;

/// The timeout for comparing two volumes. Comparing a terabyte takes only seconds.
const DELTA_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Runs `thin_delta` on the pool's metadata snapshot. An active pool has only one such snapshot,
/// and its metadata cannot be read otherwise. A shell holds the snapshot, so it is released even if
/// the daemon dies. The lock makes other readers wait.
const DELTA_SCRIPT: &str = r#"exec 9</dev/mapper/control && flock 9 &&
dmsetup message "$1-tpool" 0 reserve_metadata_snap || exit
trap 'dmsetup message "$1-tpool" 0 release_metadata_snap' EXIT
trap 'exit 1' TERM PIPE
thin_delta --metadata-snap --snap1 "$2" --snap2 "$3" "/dev/mapper/$1_tmeta""#;

impl LvmTools {
    /// Returns the byte ranges in which the volumes with these thin ids may differ.
    pub(super) async fn find_changed_ranges(
        &self,
        group: &str,
        ids: [u64; 2],
    ) -> Result<Vec<Range<u64>>, StorageError> {
        let command = Command::new("/bin/sh")
            .args(["-c", DELTA_SCRIPT, "sh", &format!("{}-{THIN_POOL}", group.replace('-', "--"))])
            .args(ids.map(|id| id.to_string()))
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
            .timeout(DELTA_TIMEOUT);
        let pool = VolumeName { group, volume: THIN_POOL };
        let failed = lvm_error("compare two volumes in", &pool);
        let output = self.runner.run(command).await.map_err(&failed)?;
        parse_delta(&output.text()).ok_or_else(|| {
            let source = std::io::Error::other("its output is incomplete or has an unknown form");
            failed(CommandError::Lost { command_line: "thin_delta".into(), source })
        })
    }
}

fn parse_attribute(element: &str, name: &str) -> Option<u64> {
    element.split_once(&format!(" {name}=\""))?.1.split_once('"')?.0.parse().ok()
}

/// Parses the output of `thin_delta`. Returns `None` if it has an unknown element, because a missed
/// change would corrupt the backup.
fn parse_delta(xml: &str) -> Option<Vec<Range<u64>>> {
    let mut elements = xml.split('<').skip(1);
    let block_bytes = parse_attribute(elements.next()?, "data_block_size")?.checked_mul(512)?;
    let mut changes = Vec::new();
    for element in elements {
        match element.split([' ', '>']).next()? {
            "diff" | "/diff" | "same" => {}
            "different" | "left_only" | "right_only" => {
                let [start, length] = ["begin", "length"]
                    .map(|name| parse_attribute(element, name)?.checked_mul(block_bytes));
                changes.push(start?..start?.checked_add(length?)?);
            }
            "/superblock" => {
                return changes.is_sorted_by_key(|range| range.start).then_some(changes);
            }
            _ => return None,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const XML: &str = r#"<superblock uuid="" time="2" data_block_size="2" nr_data_blocks="0">
  <diff left="2" right="3">
    <different begin="0" length="1"/>
    <same begin="1" length="4"/>
    <left_only begin="5" length="1"/>
    <right_only begin="8" length="2"/>
  </diff>
</superblock>
"#;

    #[test]
    fn blocks_that_only_one_volume_has_are_changes_too() {
        assert_eq!(parse_delta(XML), Some(vec![0..1024, 5120..6144, 8192..10_240]));
    }

    #[test]
    fn output_that_is_cut_short_or_unknown_is_refused() {
        assert_eq!(parse_delta(&XML.replace("</superblock>", "")), None);
        assert_eq!(parse_delta(&XML.replace("same", "moved")), None);
    }
}
