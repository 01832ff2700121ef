//! VMDK disks in several files, as in VMware's "Virtual Disk Format 5.0".
//!
//! QEMU would open whatever files a descriptor names, so the descriptor and its extents are read
//! here. A disk in one file is left to the confined `qemu-img`.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use gantry_host::BulkWriter;

use super::vmx;
use crate::args::DiskFormat;
use crate::error::ConvertError;
use crate::import::dumps::Dump;
use crate::machine::{Disk, Extent, Image};
use crate::{disks, files};

const SECTOR_BYTES: u64 = 512;
const SPARSE_MAGIC: &str = "KDMV";

/// How much of a file is searched for the descriptor, which lists up to 1,000 extents.
const DESCRIPTOR_BYTES_MAX: u64 = 1 << 20;

/// The largest disk that VMware creates is 62 TiB. The limit keeps all sums of offsets in range.
const SECTORS_MAX: u64 = (64 << 40) / SECTOR_BYTES;

/// VMware always writes grains of 64 KiB, and 512 of them to a table.
const GRAIN_SECTORS: u64 = 128;
const GRAINS_PER_TABLE: u64 = 512;

/// The flag of a sparse extent whose grains are compressed.
const COMPRESSED: u32 = 1 << 16;

#[derive(Debug, thiserror::Error)]
enum VmdkError {
    #[error(
        "it is a snapshot or a linked clone; delete all snapshots in VMware, or make a full clone"
    )]
    HasParent,
    #[error("it must be a VMDK descriptor with at least one extent")]
    NoExtents,
    #[error("extent {0:?} must be FLAT, VMFS or SPARSE, with a size and a file")]
    Extent(String),
    #[error("its end is missing; copy it again")]
    Truncated,
    #[error("it is not a sparse extent as VMware writes them; copy it again")]
    NotSparse,
}

/// Returns a disk, and the 32 digits of its UUID if it has one.
pub(super) fn read(dir: &Path, file: &str) -> Result<(Disk, Option<String>), ConvertError> {
    let reject = |problem| ConvertError::invalid(file, problem);
    let text = vmx::read_text(dir, file, DESCRIPTOR_BYTES_MAX)?;
    let is_one_file = text.starts_with(SPARSE_MAGIC);
    // An embedded descriptor is followed by zeros, and then by what the guest has written.
    let start = text.find("# Disk DescriptorFile").filter(|_| is_one_file).unwrap_or(0);
    let lines = text[start..].split('\0').next().unwrap_or_default().lines().map(str::trim);
    let value = |key: &str| {
        let mut pairs = lines.clone().filter_map(|line| line.split_once('='));
        pairs.find(|(name, _)| name.trim() == key).map(|(_, value)| value.trim().trim_matches('"'))
    };
    let has_parent_id = value("parentCID").is_some_and(|id| !id.eq_ignore_ascii_case("ffffffff"));
    if has_parent_id || value("parentFileNameHint").is_some() {
        return Err(reject(VmdkError::HasParent));
    }
    let uuid = value("ddb.uuid").map(|text| text.replace([' ', '-'], ""));
    let mut image = Image { file: file.to_owned(), ..Image::default() };
    if is_one_file {
        let mut disk = Disk { image: Some(image), ..Disk::default() };
        disk.capacity_bytes = disks::measure(dir, &disk)?;
        return Ok((disk, uuid));
    }

    image.format = DiskFormat::Raw.uri().to_owned();
    let mut capacity_bytes = 0;
    let is_extent =
        |line: &&str| ["RW ", "RDONLY ", "NOACCESS "].iter().any(|mode| line.starts_with(mode));
    for line in lines.clone().filter(is_extent) {
        let extent = parse_extent(line).filter(|_| capacity_bytes < SECTORS_MAX * SECTOR_BYTES);
        let extent = extent.ok_or_else(|| reject(VmdkError::Extent(line.to_owned())))?;
        let length = files::length(&extent.open(dir)?, &extent.file)?;
        if extent.offset.is_some_and(|offset| offset + extent.length > length) {
            return Err(ConvertError::invalid(&extent.file, VmdkError::Truncated));
        }
        capacity_bytes += extent.length;
        image.extents.push(extent);
    }
    if image.extents.is_empty() {
        return Err(reject(VmdkError::NoExtents));
    }
    Ok((Disk { capacity_bytes, image: Some(image), ..Disk::default() }, uuid))
}

/// Parses a line such as `RW 4192256 FLAT "disk-f001.vmdk" 0`.
fn parse_extent(line: &str) -> Option<Extent> {
    let [before, file, after] = line.splitn(3, '"').collect::<Vec<_>>()[..] else { return None };
    let [_, sectors, kind] = before.split_whitespace().collect::<Vec<_>>()[..] else { return None };
    let to_bytes = |text: &str| {
        text.parse::<u64>().ok().filter(|n| *n <= SECTORS_MAX).map(|n| n * SECTOR_BYTES)
    };
    let offset = match kind {
        "FLAT" | "VMFS" => Some(to_bytes(after.split_whitespace().next().unwrap_or("0"))?),
        "SPARSE" => None,
        _ => return None,
    };
    Some(Extent { file: file.to_owned(), offset, length: to_bytes(sectors)? })
}

/// Copies the grains of a sparse extent to `dump`, beginning at the offset `to`.
pub(crate) fn copy_sparse_extent(
    file: &File,
    extent: &Extent,
    dump: &Dump,
    to: u64,
) -> Result<(), ConvertError> {
    let read = |bytes: &mut [u8], offset: u64| match file.read_exact_at(bytes, offset) {
        Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => {
            Err(ConvertError::invalid(&extent.file, VmdkError::Truncated))
        }
        other => other.map_err(ConvertError::io("read", Path::new(&extent.file))),
    };
    let read_number = |offset: u64, n_bytes: usize| {
        let mut bytes = [0; 8];
        read(&mut bytes[..n_bytes], offset).map(|()| u64::from_le_bytes(bytes))
    };
    let mut magic = [0; 4];
    read(&mut magic, 0)?;
    let directory = read_number(56, 8)?;
    let is_usual = magic == SPARSE_MAGIC.as_bytes()
        && read_number(8, 4)? & u64::from(COMPRESSED) == 0
        && read_number(12, 8)? >= extent.length / SECTOR_BYTES
        && read_number(20, 8)? == GRAIN_SECTORS
        && read_number(44, 4)? == GRAINS_PER_TABLE
        && (1..SECTORS_MAX).contains(&directory);
    if !is_usual {
        return Err(ConvertError::invalid(&extent.file, VmdkError::NotSparse));
    }

    let writer = BulkWriter::sparse(&dump.file);
    let grain_bytes = GRAIN_SECTORS * SECTOR_BYTES;
    let mut table = [0; GRAINS_PER_TABLE as usize * 4];
    let mut grain = vec![0; grain_bytes as usize];
    let n_grains = extent.length.div_ceil(grain_bytes);
    for first in (0..n_grains).step_by(GRAINS_PER_TABLE as usize) {
        let table_sector = read_number(directory * SECTOR_BYTES + first / GRAINS_PER_TABLE * 4, 4)?;
        if table_sector == 0 {
            continue;
        }
        read(&mut table, table_sector * SECTOR_BYTES)?;
        let sectors = table.as_chunks().0.iter().map(|entry| u64::from(u32::from_le_bytes(*entry)));
        // 0 is a grain that was never written, and 1 is one of zeros.
        for (index, sector) in (first..n_grains).zip(sectors).filter(|(_, sector)| *sector > 1) {
            let offset = index * grain_bytes;
            let bytes = &mut grain[..(extent.length - offset).min(grain_bytes) as usize];
            read(bytes, sector * SECTOR_BYTES)?;
            files::write_nonzero(&writer, to + offset, bytes).map_err(dump.write_error())?;
        }
    }
    Ok(())
}
