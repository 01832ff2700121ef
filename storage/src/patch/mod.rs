//! The differences between a disk and its replica, and logs that apply them atomically.
//!
//! Two nodes compare a *window* at a time: some byte ranges of a disk. One sends the
//! [hashes](hash_blocks) of its blocks, and the other answers with [patches](find_patches). All
//! functions block their thread.

mod log;
#[cfg(test)]
mod tests;
mod undo;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use bytes::Bytes;
use gantry_host::fs::sparse;
use gantry_model::ids::DiskUuid;
use serde::{Deserialize, Serialize};

pub use self::log::{PatchLog, replay_redo_log, replay_undo_log};
pub use self::undo::UndoableDisks;

/// The unit of comparison, and the smallest write of most guests.
const BLOCK_BYTES: usize = 4096;

/// With a shorter hash, a changed block could go unnoticed.
const HASH_BYTES: usize = 16;

/// The most bytes in a window. Each window costs a round trip, and is held in memory.
pub const WINDOW_BYTES_MAX: u64 = 4 << 20;

static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// New content for a range of a disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Patch {
    /// The volume to change.
    pub disk: DiskUuid,
    /// The start of the range, in bytes.
    pub offset: u64,
    /// What the range holds afterwards.
    pub content: PatchContent,
}

/// The content of a [`Patch`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PatchContent {
    /// These bytes.
    Data(Bytes),
    /// This many zeros.
    Zeros(u64),
}

impl Patch {
    fn range(&self) -> Range<u64> {
        let length = match &self.content {
            PatchContent::Data(data) => data.len() as u64,
            PatchContent::Zeros(length) => *length,
        };
        self.offset..self.offset.saturating_add(length)
    }
}

/// The open volumes of a replica.
#[derive(Default)]
pub struct ReplicaDisks(BTreeMap<DiskUuid, (File, u64)>);

impl ReplicaDisks {
    /// Adds a volume that is open for reading and writing.
    ///
    /// # Errors
    /// If its length cannot be read.
    pub fn add(&mut self, disk: DiskUuid, mut file: File) -> io::Result<()> {
        let length = io::Seek::seek(&mut file, io::SeekFrom::End(0))?;
        self.0.insert(disk, (file, length));
        Ok(())
    }

    /// The length of a volume in bytes; `None` if it is not among these.
    #[must_use]
    pub fn length(&self, disk: DiskUuid) -> Option<u64> {
        self.0.get(&disk).map(|(_, length)| *length)
    }

    /// Ranges come from another node, and must not extend a file.
    fn file_with(&self, disk: DiskUuid, range: &Range<u64>) -> io::Result<&File> {
        match self.0.get(&disk) {
            Some((file, length)) if range.start <= range.end && range.end <= *length => Ok(file),
            _ => Err(io::Error::other(format!("the replica has no bytes {range:?} in {disk}"))),
        }
    }

    /// Checks that patches lie within these volumes.
    ///
    /// # Errors
    /// If one does not.
    pub fn check(&self, patches: &[Patch]) -> io::Result<()> {
        patches.iter().try_for_each(|patch| self.file_with(patch.disk, &patch.range()).map(drop))
    }

    /// Reads a window.
    ///
    /// # Errors
    /// If it is too large or lies outside the volume, or if reading fails.
    pub fn read(&self, disk: DiskUuid, window: &[Range<u64>]) -> io::Result<Vec<u8>> {
        let mut reads = Vec::new();
        let mut length = 0;
        let mut data = 0..0;
        for range in window {
            let file = self.file_with(disk, range)?;
            let start = length;
            length += range.end - range.start;
            if length > WINDOW_BYTES_MAX {
                return Err(io::Error::other("too many blocks were asked for at once"));
            }
            // Reading a hole would fill the page cache with zeros. The search for the end of the
            // data can cover the whole file, so it is not repeated for each range.
            if !data.contains(&range.start) {
                data = sparse::find_next_data(file, range.start)?.unwrap_or(u64::MAX..u64::MAX);
            }
            if data.start < range.end {
                sparse::prefetch(file, range.clone());
                reads.push((file, range.start, start as usize..length as usize));
            }
        }
        let mut content = vec![0; length as usize];
        for (file, offset, part) in reads {
            file.read_exact_at(&mut content[part], offset)?;
        }
        Ok(content)
    }

    /// Writes patches. They are durable after [`Self::flush`].
    ///
    /// # Errors
    /// If one lies outside these volumes, or if writing fails.
    pub fn apply(&self, patches: &[Patch]) -> io::Result<()> {
        for patch in patches {
            let file = self.file_with(patch.disk, &patch.range())?;
            match &patch.content {
                PatchContent::Data(data) => file.write_all_at(data, patch.offset)?,
                PatchContent::Zeros(_) => sparse::zero(file, patch.range())?,
            }
        }
        Ok(())
    }

    /// Makes all writes durable, and frees the page cache that they have used.
    ///
    /// # Errors
    /// If a write has failed.
    pub fn flush(&self) -> io::Result<()> {
        self.0.values().try_for_each(|(file, _)| file.sync_data().and(sparse::drop_cache(file)))
    }
}

/// Splits sorted ranges into windows. Whatever lies beyond `length` is left out.
pub fn split_into_windows(
    ranges: Vec<Range<u64>>,
    length: u64,
) -> impl Iterator<Item = Vec<Range<u64>>> + Send {
    let mut ranges = ranges.into_iter().map(move |range| range.start..range.end.min(length));
    let mut rest = 0..0;
    std::iter::from_fn(move || {
        let mut window = Vec::new();
        let mut n_free = WINDOW_BYTES_MAX;
        while n_free > 0 {
            if rest.is_empty() {
                let Some(next) = ranges.find(|range| !range.is_empty()) else { break };
                rest = next;
            }
            let end = rest.end.min(rest.start + n_free);
            window.push(rest.start..end);
            n_free -= end - rest.start;
            rest.start = end;
        }
        Some(window).filter(|window| !window.is_empty())
    })
}

/// The blocks of a window, each as its offset on the disk and its range in the window's content.
fn blocks(window: &[Range<u64>]) -> impl Iterator<Item = (u64, Range<usize>)> {
    let mut position = 0;
    window.iter().flat_map(move |range| {
        let first = position;
        let length = (range.end - range.start) as usize;
        position += length;
        (0..length).step_by(BLOCK_BYTES).map(move |start| {
            (range.start + start as u64, first + start..first + length.min(start + BLOCK_BYTES))
        })
    })
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.chunks(BLOCK_BYTES).all(|block| block == &ZEROS[..block.len()])
}

fn hash(block: &[u8]) -> [u8; HASH_BYTES] {
    if is_zero(block) {
        return [0; HASH_BYTES];
    }
    blake3::hash(block).as_bytes().as_chunks().0[0]
}

/// The hash of each block of a window. The result is empty if there are only zeros.
#[must_use]
pub fn hash_blocks(window: &[Range<u64>], content: &[u8]) -> Bytes {
    if is_zero(content) {
        return Bytes::new();
    }
    let hashes: Vec<_> = blocks(window).map(|(_, block)| hash(&content[block])).collect();
    hashes.into_flattened().into()
}

/// The patches that give `disk` the `content` of a window. `ours` are the hashes of that content,
/// and `theirs` those of the disk.
#[must_use]
pub fn find_patches(
    disk: DiskUuid,
    window: &[Range<u64>],
    content: &Bytes,
    ours: &[u8],
    theirs: &[u8],
) -> Vec<Patch> {
    if ours == theirs {
        return Vec::new();
    }
    let hash_at = |hashes: &[u8], index: usize| {
        hashes.as_chunks().0.get(index).copied().unwrap_or([0; HASH_BYTES])
    };
    let mut runs: Vec<(u64, Range<usize>, bool)> = Vec::new();
    for (index, (offset, block)) in blocks(window).enumerate() {
        if hash_at(ours, index) == hash_at(theirs, index) {
            continue;
        }
        let is_zeros = hash_at(ours, index) == [0; HASH_BYTES];
        match runs.last_mut() {
            Some((start, run, was_zeros))
                if *was_zeros == is_zeros && *start + run.len() as u64 == offset =>
            {
                run.end = block.end;
            }
            _ => runs.push((offset, block, is_zeros)),
        }
    }
    let to_patch = |(offset, run, is_zeros): (u64, Range<usize>, bool)| {
        let content = if is_zeros {
            PatchContent::Zeros(run.len() as u64)
        } else {
            PatchContent::Data(content.slice(run))
        };
        Patch { disk, offset, content }
    };
    runs.into_iter().map(to_patch).collect()
}
