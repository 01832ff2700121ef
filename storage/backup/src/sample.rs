//! Chooses the unchanged ranges that an incremental backup compares with its base.
//!
//! Changed blocks know nothing of a program that writes to the disk behind the hypervisor's back.

use std::ops::Range;

use gantry_model::config::backups::BackupId;

use crate::map::{BLOB_BYTES, DiskMap, Extent};

/// One sample has this fraction of the disk, within the limits of a page and a blob.
const SAMPLE_DIVISOR: u64 = 2048;
const SAMPLE_BYTES_MIN: u64 = 4096;

/// All samples together have this fraction of the disk, within these limits. Each costs a read of
/// a whole blob from the repository.
const TOTAL_DIVISOR: u64 = 400;
const SAMPLES_MIN: u64 = 4;
const SAMPLES_MAX: u64 = 64;

/// Where partition tables and the first file system begin. Mounting that writes there.
const FIXED_STARTS: [u64; 2] = [0, 1 << 20];

/// A range that should not have changed, and that the base stores in one piece.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Sample {
    pub(crate) bytes: Range<u64>,
    /// `None` if the base has zeros there.
    pub(crate) stored: Option<Extent>,
}

/// Returns the samples of a disk of `length` bytes, spread evenly and shifted with each backup.
/// `changed` must be sorted and without overlaps.
pub(crate) fn choose(
    base: &DiskMap,
    changed: &[Range<u64>],
    length: u64,
    backup: BackupId,
) -> Vec<Sample> {
    let size = (length / SAMPLE_DIVISOR).next_multiple_of(SAMPLE_BYTES_MIN);
    let size = size.clamp(SAMPLE_BYTES_MIN, BLOB_BYTES);
    let n_samples = (length / TOTAL_DIVISOR / size).clamp(SAMPLES_MIN, SAMPLES_MAX);
    let n_places = (length / n_samples / size).max(1);
    let random = blake3::hash(&backup.0.to_le_bytes());
    let shift = u64::from_le_bytes(random.as_bytes().as_chunks().0[0]) % n_places;
    let spread = (0..n_samples).map(|index| (index * n_places + shift) * size);
    let starts = FIXED_STARTS.into_iter().chain(spread);
    starts.filter_map(|start| sample_in(base, changed, start..length.min(start + size))).collect()
}

/// The first sample within `window`.
fn sample_in(base: &DiskMap, changed: &[Range<u64>], mut window: Range<u64>) -> Option<Sample> {
    for change in &changed[changed.partition_point(|change| change.end <= window.start)..] {
        if change.start > window.start {
            window.end = window.end.min(change.start);
            break;
        }
        window.start = change.end;
    }
    let next =
        base.extents.get(base.extents.partition_point(|extent| extent.end() <= window.start));
    let sample = match next.and_then(|extent| extent.intersect(window.clone())) {
        Some(extent) if extent.start == window.start => {
            Sample { bytes: extent.start..extent.end(), stored: Some(extent) }
        }
        Some(extent) => Sample { bytes: window.start..extent.start, stored: None },
        None => Sample { bytes: window, stored: None },
    };
    Some(sample).filter(|sample| !sample.bytes.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn samples_are_a_small_part_of_a_disk_and_avoid_its_changes() {
        for length in [64 << 20, GIB, 20 * GIB, 1024 * GIB] {
            let changed: Vec<_> =
                (0..100).map(|n| n * (length / 128)).map(|at| at..at + 8192).collect();
            let samples = choose(&DiskMap::default(), &changed, length, BackupId(7));
            let total: u64 =
                samples.iter().map(|sample| sample.bytes.end - sample.bytes.start).sum();
            assert!(samples.len() >= 4 && total <= length / 200, "{length}: {total}");
            for Sample { bytes, .. } in samples {
                let overlaps =
                    |change: &Range<u64>| change.start < bytes.end && bytes.start < change.end;
                assert!(bytes.end <= length && !changed.iter().any(overlaps), "{bytes:?}");
            }
        }
    }

    #[test]
    fn each_backup_has_other_samples() {
        let samples = |id| choose(&DiskMap::default(), &[], GIB, BackupId(id));
        assert_ne!(samples(1)[2..], samples(2)[2..]);
    }
}
