//! The VMA format of vzdump's archives, as described by `vma_spec.txt` of Proxmox's QEMU.
//!
//! A header with the configuration and the list of devices is followed by extents, each with up to
//! 59 clusters of any devices in any order. Every cluster appears exactly once, even one of zeros,
//! and only that shows whether an archive is complete. Only headers have checksums.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::ops::Range;

use md5::{Digest as _, Md5};
use roaring::RoaringBitmap;

const BLOCK_BYTES: usize = 4096;
const BLOCKS_PER_CLUSTER: usize = 16;
const CLUSTER_BYTES: u64 = (BLOCK_BYTES * BLOCKS_PER_CLUSTER) as u64;

/// The part of the header before its blobs.
const FIXED_HEADER_BYTES: usize = 12_288;

/// The header has at most 256 names and files of 64 KiB each, and 255 names of devices.
const HEADER_BYTES_MAX: usize = 64 << 20;

const EXTENT_HEADER_BYTES: usize = 512;

// Offsets in the header.
const UUID: Range<usize> = 8..24;
const CHECKSUM_AT: usize = 32;
const BLOBS_OFFSET_AT: usize = 48;
const HEADER_SIZE_AT: usize = 56;
const FILE_NAMES_AT: usize = 2044;
const FILE_CONTENTS_AT: usize = 3068;
const DEVICES_AT: usize = 4096;

// Offsets in the header of an extent, which has the UUID at the same place.
const N_BLOCKS_AT: usize = 6;
const EXTENT_CHECKSUM_AT: usize = 24;
const CLUSTERS_AT: usize = 40;

/// The device that has the guest's memory. Its size is only an estimate.
const MEMORY_DEVICE: &str = "vmstate";

#[derive(Debug, thiserror::Error)]
pub(super) enum VmaError {
    #[error("it is not a VMA archive of version 1")]
    NotVma,
    #[error("it is damaged: {0}; copy it again, or use another backup")]
    Damaged(&'static str),
    #[error("its end is missing; copy it again, or use another backup")]
    Truncated,
    #[error(transparent)]
    Io(io::Error),
}

pub(super) struct Device {
    /// Such as `drive-scsi0`.
    pub(super) name: String,
    pub(super) size_bytes: u64,
    seen_clusters: RoaringBitmap,
}

/// Bytes that are not zeros, and where they belong.
pub(super) struct Run {
    pub(super) device: u8,
    pub(super) offset: u64,
    /// Their place in the data of their extent.
    pub(super) bytes: Range<usize>,
}

pub(super) struct Archive<R> {
    reader: R,
    uuid: Vec<u8>,
    /// The content of each configuration file, by name.
    pub(super) files: BTreeMap<String, Vec<u8>>,
    pub(super) devices: BTreeMap<u8, Device>,
    /// How many bytes have been read.
    pub(super) position: u64,
}

fn be32(bytes: &[u8], at: usize) -> usize {
    u32::from_be_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]) as usize
}

/// The checksum covers its own place as zeros.
fn has_valid_checksum(header: &[u8], at: usize) -> bool {
    let sum = Md5::new().chain_update(&header[..at]).chain_update([0; 16]);
    sum.chain_update(&header[at + 16..]).finalize()[..] == header[at..at + 16]
}

/// Appends `n_bytes`, or fewer at the end of the archive.
fn read_up_to(reader: impl Read, n_bytes: usize, bytes: &mut Vec<u8>) -> Result<(), VmaError> {
    reader.take(n_bytes as u64).read_to_end(bytes).map(drop).map_err(VmaError::Io)
}

/// Unlike all other numbers, the length of a blob is little-endian.
fn find_blob(header: &[u8], pointer: usize) -> Result<&[u8], VmaError> {
    let blob = || {
        let start = be32(header, BLOBS_OFFSET_AT) + pointer;
        let (length, rest) = header.get(start..)?.split_first_chunk()?;
        rest.get(..u16::from_le_bytes(*length).into())
    };
    blob().ok_or(VmaError::Damaged("its header points outside itself"))
}

fn find_name(header: &[u8], pointer: usize) -> Result<String, VmaError> {
    Ok(String::from_utf8_lossy(find_blob(header, pointer)?).trim_end_matches('\0').to_owned())
}

impl<R: Read> Archive<R> {
    /// Reads the header.
    pub(super) fn open(mut reader: R) -> Result<Self, VmaError> {
        let mut header = Vec::new();
        read_up_to(&mut reader, FIXED_HEADER_BYTES, &mut header)?;
        if !header.starts_with(b"VMA\0\0\0\0\x01") {
            return Err(VmaError::NotVma);
        }
        if header.len() < FIXED_HEADER_BYTES {
            return Err(VmaError::Truncated);
        }
        let size = be32(&header, HEADER_SIZE_AT);
        if !(FIXED_HEADER_BYTES..=HEADER_BYTES_MAX).contains(&size) {
            return Err(VmaError::Damaged("its header has an impossible size"));
        }
        read_up_to(&mut reader, size - FIXED_HEADER_BYTES, &mut header)?;
        if header.len() < size {
            return Err(VmaError::Truncated);
        }
        if !has_valid_checksum(&header, CHECKSUM_AT) {
            return Err(VmaError::Damaged("its header has a wrong checksum"));
        }

        let mut files = BTreeMap::new();
        let mut devices = BTreeMap::new();
        for index in 0..=u8::MAX {
            let name = be32(&header, FILE_NAMES_AT + 4 * usize::from(index));
            let content = be32(&header, FILE_CONTENTS_AT + 4 * usize::from(index));
            if name != 0 && content != 0 {
                files.insert(find_name(&header, name)?, find_blob(&header, content)?.to_vec());
            }
            let at = DEVICES_AT + 32 * usize::from(index);
            let name = be32(&header, at);
            let size_bytes = (be32(&header, at + 8) as u64) << 32 | be32(&header, at + 12) as u64;
            if index != 0 && name != 0 {
                let name = find_name(&header, name)?;
                devices.insert(
                    index,
                    Device { name, size_bytes, seen_clusters: RoaringBitmap::new() },
                );
            }
        }
        Ok(Self { reader, uuid: header[UUID].to_vec(), files, devices, position: size as u64 })
    }

    /// Reads the next extent into `data`. Returns `None` at the end of a complete archive.
    pub(super) fn next_extent(&mut self, data: &mut Vec<u8>) -> Result<Option<Vec<Run>>, VmaError> {
        let mut header = Vec::with_capacity(EXTENT_HEADER_BYTES);
        read_up_to(&mut self.reader, EXTENT_HEADER_BYTES, &mut header)?;
        if header.is_empty() && self.devices.values().all(Device::is_complete) {
            return Ok(None);
        }
        if header.len() < EXTENT_HEADER_BYTES {
            return Err(VmaError::Truncated);
        }
        if !header.starts_with(b"VMAE") || !has_valid_checksum(&header, EXTENT_CHECKSUM_AT) {
            return Err(VmaError::Damaged("an extent has a wrong checksum"));
        }
        if header[UUID] != self.uuid {
            return Err(VmaError::Damaged("an extent is from another archive"));
        }
        let mut runs = Vec::new();
        let mut n_bytes = 0;
        for cluster in header[CLUSTERS_AT..].as_chunks().0 {
            n_bytes = self.add_cluster(*cluster, n_bytes, &mut runs)?;
        }
        let n_blocks = u16::from_be_bytes([header[N_BLOCKS_AT], header[N_BLOCKS_AT + 1]]);
        if n_bytes != usize::from(n_blocks) * BLOCK_BYTES {
            return Err(VmaError::Damaged("an extent has a wrong length"));
        }
        data.clear();
        read_up_to(&mut self.reader, n_bytes, data)?;
        if data.len() < n_bytes {
            return Err(VmaError::Truncated);
        }
        self.position += (EXTENT_HEADER_BYTES + n_bytes) as u64;
        Ok(Some(runs))
    }

    /// Adds the blocks of a cluster, whose data begins at `at`. Returns where it ends.
    fn add_cluster(
        &mut self,
        entry: [u8; 8],
        mut at: usize,
        runs: &mut Vec<Run>,
    ) -> Result<usize, VmaError> {
        let mask = u16::from_be_bytes([entry[0], entry[1]]);
        let id = entry[3];
        let number = be32(&entry, 4) as u32;
        if id == 0 {
            return Ok(at);
        }
        let device = self.devices.get_mut(&id).ok_or(VmaError::Damaged("a device is unknown"))?;
        if device.name == MEMORY_DEVICE {
            return Ok(at + mask.count_ones() as usize * BLOCK_BYTES);
        }
        let start = u64::from(number) * CLUSTER_BYTES;
        if start >= device.size_bytes || !device.seen_clusters.insert(number) {
            return Err(VmaError::Damaged("a cluster is repeated, or beyond the end of its disk"));
        }
        for block in (0..BLOCKS_PER_CLUSTER).filter(|block| mask & (1 << block) != 0) {
            let offset = start + (block * BLOCK_BYTES) as u64;
            // The last cluster may reach beyond the disk.
            let length = device.size_bytes.saturating_sub(offset).min(BLOCK_BYTES as u64) as usize;
            let continues = |run: &&mut Run| {
                run.device == id
                    && run.bytes.end == at
                    && run.offset + run.bytes.len() as u64 == offset
            };
            match runs.last_mut().filter(continues) {
                Some(run) => run.bytes.end += length,
                None => runs.push(Run { device: id, offset, bytes: at..at + length }),
            }
            at += BLOCK_BYTES;
        }
        Ok(at)
    }
}

impl Device {
    fn is_complete(&self) -> bool {
        self.name == MEMORY_DEVICE
            || self.seen_clusters.len() == self.size_bytes.div_ceil(CLUSTER_BYTES)
    }
}
