//! Disk maps, which record the blob that holds each range of a disk. Unmapped ranges are zeros.

use std::collections::HashMap;
use std::ops::Range;

use crate::seal::BlobId;

/// The maximum size of a blob, and the unit of deduplication. A lower value creates more objects;
/// a higher one finds fewer duplicates.
pub(crate) const BLOB_BYTES: u64 = 1 << 20;

/// The maximum number of extents that a map may have in addition to one per MiB. If a map has more,
/// the disk is read in full again. A higher value costs memory.
const SMALL_EXTENTS_MAX: u64 = 1 << 21;

const EXTENT_BYTES: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    /// The byte offset on the disk.
    pub(crate) start: u64,
    pub(crate) length: u32,
    /// An index into the map's blobs.
    pub(crate) blob: u32,
    /// The byte offset in the blob.
    pub(crate) offset: u32,
}

impl Extent {
    pub(crate) fn end(&self) -> u64 {
        self.start + u64::from(self.length)
    }

    /// The extent's bytes within its blob's `content`; `None` if the blob is too short.
    pub(crate) fn slice_of<'a>(&self, content: &'a [u8]) -> Option<&'a [u8]> {
        content.get(self.offset as usize..)?.get(..self.length as usize)
    }

    pub(crate) fn intersect(&self, part: Range<u64>) -> Option<Self> {
        let start = part.start.max(self.start);
        let end = part.end.min(self.end());
        (start < end).then(|| Self {
            start,
            length: (end - start) as u32,
            blob: self.blob,
            offset: self.offset + (start - self.start) as u32,
        })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DiskMap {
    pub(crate) blobs: Vec<BlobId>,
    /// Sorted, and without overlaps.
    pub(crate) extents: Vec<Extent>,
}

impl DiskMap {
    /// Whether small changes have left too many extents, or blobs that are mostly overwritten.
    pub(crate) fn is_fragmented(&self, disk_bytes: u64) -> bool {
        let n_full_blobs = disk_bytes.div_ceil(BLOB_BYTES);
        self.extents.len() as u64 > n_full_blobs + SMALL_EXTENTS_MAX
            || self.blobs.len() as u64 > 2 * n_full_blobs + 16
    }

    /// Replaces the `changed` ranges, which must be sorted, with the extents of `new`.
    pub(crate) fn patch(self, changed: &[Range<u64>], new: Self) -> Self {
        let mut extents = Vec::with_capacity(self.extents.len() + new.extents.len());
        for old in &self.extents {
            let first = changed.partition_point(|part| part.end <= old.start);
            let mut from = old.start;
            for part in changed[first..].iter().take_while(|part| part.start < old.end()) {
                extents.extend(old.intersect(from..part.start));
                from = part.end;
            }
            extents.extend(old.intersect(from..old.end()));
        }
        let shift = self.blobs.len() as u32;
        extents.extend(
            new.extents.iter().map(|extent| Extent { blob: extent.blob + shift, ..*extent }),
        );
        extents.sort_unstable_by_key(|extent| extent.start);
        let all_blobs = [self.blobs, new.blobs].concat();
        let mut blobs = vec![];
        let mut indexes = HashMap::new();
        for extent in &mut extents {
            let id = &all_blobs[extent.blob as usize];
            extent.blob = *indexes.entry(id).or_insert_with(|| {
                blobs.push(*id);
                blobs.len() as u32 - 1
            });
        }
        Self { blobs, extents }
    }

    /// The number of blobs, their ids, and the extents; all numbers are little-endian.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = (self.blobs.len() as u32).to_le_bytes().to_vec();
        bytes.extend_from_slice(self.blobs.as_flattened());
        for Extent { start, length, blob, offset } in &self.extents {
            bytes.extend(start.to_le_bytes());
            bytes.extend([*length, *blob, *offset].map(u32::to_le_bytes).as_flattened());
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8], disk_bytes: u64) -> Option<Self> {
        let (n_blobs, rest) = bytes.split_first_chunk()?;
        let (ids, rest) = rest.split_at_checked(u32::from_le_bytes(*n_blobs) as usize * 32)?;
        let (records, []) = rest.as_chunks::<EXTENT_BYTES>() else { return None };
        let mut map = Self { blobs: ids.as_chunks().0.to_vec(), extents: vec![] };
        let mut end = 0;
        for record in records {
            let (start, rest) = record.split_first_chunk()?;
            let [length, blob, offset] =
                [0, 1, 2].map(|index| u32::from_le_bytes(rest.as_chunks().0[index]));
            let start = Some(u64::from_le_bytes(*start)).filter(|start| *start >= end)?;
            end = start.checked_add(length.into()).filter(|end| *end <= disk_bytes)?;
            map.blobs.get(blob as usize)?;
            map.extents.push(Extent { start, length, blob, offset });
        }
        Some(map)
    }
}

#[cfg(test)]
mod fuzz {
    use super::*;

    #[test]
    fn any_map_stays_inside_the_disk() {
        bolero::check!().for_each(|bytes: &[u8]| {
            let small = bytes.iter().map(|byte| byte.saturating_sub(240));
            let bytes: Vec<u8> = [1, 0, 0, 0].into_iter().chain([0; 32]).chain(small).collect();
            let map = DiskMap::decode(&bytes, 4096).unwrap_or_default();
            assert!(map.extents.iter().all(|extent| extent.end() <= 4096));
        });
    }
}
