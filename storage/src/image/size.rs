//! Reads the virtual size of an image from its headers.
//!
//! An image that refers to another file is refused, because that could be any file on the node.

use std::io;

use super::format::{ImageFormat, ImageProblem};

const SECTOR_BYTES: u64 = 512;

/// The offset and maximum length of the first region table in a VHDX file.
const VHDX_REGION_TABLE: (u64, usize) = (192 * 1024, 64 * 1024);

/// The maximum number of entries in a VHDX region or metadata table, per the specification.
const VHDX_ENTRIES_MAX: usize = 2047;

/// The largest xz index that is read to compute the size: about a million blocks. The size of a
/// file with a larger index is unknown until it is decompressed. The limit bounds memory use.
const XZ_INDEX_BYTES_MAX: u64 = 8 << 20;

/// The bytes of an image.
pub(super) trait ImageBytes {
    /// The length in bytes.
    fn length(&self) -> u64;

    /// Reads `n_bytes` at `offset`, or fewer at the end of the image.
    fn read(&self, offset: u64, n_bytes: usize) -> io::Result<Vec<u8>>;
}

/// The reason why the size could not be determined.
#[derive(Debug)]
pub(super) enum SizeError {
    Problem(ImageProblem),
    Io(io::Error),
}

impl From<ImageProblem> for SizeError {
    fn from(problem: ImageProblem) -> Self {
        Self::Problem(problem)
    }
}

impl From<io::Error> for SizeError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Returns the disk size that an image needs, in bytes. A compressed image may need more, because
/// these formats do not always store the size, and gzip stores only its low 32 bits.
pub(super) fn read_virtual_size(
    format: ImageFormat,
    image: &dyn ImageBytes,
) -> Result<u64, SizeError> {
    match format {
        ImageFormat::Raw => Ok(image.length()),
        ImageFormat::Gzip => {
            let size = super::gzip::read_stored_size(image)?.map_or(0, u64::from);
            // A truncated file ends in arbitrary bytes, which are rarely a valid disk size.
            Ok(if size.is_multiple_of(SECTOR_BYTES) { size } else { 0 })
        }
        ImageFormat::Xz => Ok(xz_size(image)?.unwrap_or(0)),
        ImageFormat::Zstd => Ok(zstd_size(&image.read(0, 18)?).unwrap_or(0)),
        ImageFormat::Qcow2 => Ok(qcow2_size(&image.read(0, 104)?)?),
        ImageFormat::Vdi => Ok(vdi_size(&image.read(0, 512)?)?),
        ImageFormat::Vhdx => vhdx_size(image),
        ImageFormat::Vmdk => Ok(vmdk_size(&image.read(0, super::format::HEAD_BYTES)?)?),
    }
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

fn le32(bytes: &[u8], offset: usize) -> Option<u32> {
    field(bytes, offset).map(u32::from_le_bytes)
}

fn le64(bytes: &[u8], offset: usize) -> Option<u64> {
    field(bytes, offset).map(u64::from_le_bytes)
}

fn be32(bytes: &[u8], offset: usize) -> Option<u32> {
    field(bytes, offset).map(u32::from_be_bytes)
}

fn be64(bytes: &[u8], offset: usize) -> Option<u64> {
    field(bytes, offset).map(u64::from_be_bytes)
}

fn damaged(format: ImageFormat, reason: &'static str) -> ImageProblem {
    ImageProblem::Damaged { format, reason }
}

fn refers_to_files(format: ImageFormat, reference: &'static str) -> ImageProblem {
    ImageProblem::RefersToFiles { format, reference }
}

/// Returns the disk size according to its GUID partition table, if it has one. The table points to
/// its backup copy, which is in the last sector.
pub(super) fn size_from_gpt(head: &[u8]) -> Option<u64> {
    [512_usize, 4096].into_iter().find_map(|sector| {
        let table = head.get(sector..)?;
        let last = table.starts_with(b"EFI PART").then(|| le64(table, 32)).flatten()?;
        last.checked_add(1)?.checked_mul(sector as u64)
    })
}

fn qcow2_size(header: &[u8]) -> Result<u64, ImageProblem> {
    /// Feature bit of an image whose data is in another file.
    const EXTERNAL_DATA: u64 = 1 << 2;
    let format = ImageFormat::Qcow2;
    let incomplete = || damaged(format, "its header is incomplete");
    let version = be32(header, 4).ok_or_else(incomplete)?;
    if !(2..=3).contains(&version) {
        return Err(damaged(format, "its version is neither 2 nor 3"));
    }
    if be64(header, 8).ok_or_else(incomplete)? != 0 {
        return Err(refers_to_files(format, "it has a backing file"));
    }
    if version == 3 && be64(header, 72).ok_or_else(incomplete)? & EXTERNAL_DATA != 0 {
        return Err(refers_to_files(format, "its data is in another file"));
    }
    if be32(header, 32).ok_or_else(incomplete)? != 0 {
        return Err(ImageProblem::Encrypted(format));
    }
    be64(header, 24).ok_or_else(incomplete)
}

fn vdi_size(header: &[u8]) -> Result<u64, ImageProblem> {
    let format = ImageFormat::Vdi;
    match le32(header, 0x4c) {
        // Dynamic and fixed-size images.
        Some(1 | 2) => {}
        Some(3 | 4) => {
            return Err(refers_to_files(
                format,
                "it only contains the differences from another image",
            ));
        }
        _ => return Err(damaged(format, "its type is unknown")),
    }
    le64(header, 0x170).ok_or_else(|| damaged(format, "its header is incomplete"))
}

fn vmdk_size(head: &[u8]) -> Result<u64, ImageProblem> {
    /// The maximum descriptor length that QEMU reads.
    const DESCRIPTOR_BYTES: usize = 20 * SECTOR_BYTES as usize;
    let format = ImageFormat::Vmdk;
    let incomplete = || damaged(format, "its header is incomplete");
    let capacity = le64(head, 12).ok_or_else(incomplete)?;
    let descriptor_sector = le64(head, 28).ok_or_else(incomplete)?;
    // QEMU treats such a header as a mere descriptor of other files.
    if capacity == 0 || descriptor_sector == 0 {
        return Err(refers_to_files(format, "it is one of several files"));
    }
    if descriptor_sector != 1 {
        return Err(damaged(format, "its descriptor is not at the expected position"));
    }
    let end = head.len().min(SECTOR_BYTES as usize + DESCRIPTOR_BYTES);
    let descriptor = head.get(SECTOR_BYTES as usize..end).unwrap_or_default();
    let descriptor = String::from_utf8_lossy(descriptor);
    if descriptor.contains("parentFileNameHint") {
        return Err(refers_to_files(format, "it has a parent"));
    }
    let is_single_file = ["monolithicSparse", "streamOptimized"]
        .iter()
        .any(|kind| descriptor.contains(&format!("createType=\"{kind}\"")));
    if !is_single_file {
        return Err(refers_to_files(format, "it is one of several files"));
    }
    capacity.checked_mul(SECTOR_BYTES).ok_or_else(|| damaged(format, "its size is impossible"))
}

/// Whether a VMDK image is stream-optimized, with its tables at the end.
pub(super) fn is_stream_optimized(head: &[u8]) -> bool {
    le64(head, 56) == Some(u64::MAX)
}

fn vhdx_size(image: &dyn ImageBytes) -> Result<u64, SizeError> {
    /// The GUIDs of the metadata region and of two of its items, in on-disk byte order.
    const METADATA_REGION_GUID: u128 = 0x6e88_0f05_5f57_feb8_4b9a_4790_8b7c_a206;
    const SIZE_ITEM_GUID: u128 = 0xb8f4_3bd8_be5d_11b2_4876_cd1b_2fa5_4224;
    const PARAMETERS_ITEM_GUID: u128 = 0x6be7_44aa_f033_b6b3_4d43_fa36_caa1_6737;
    /// The flag of a differencing image.
    const HAS_PARENT: u32 = 1 << 1;
    let format = ImageFormat::Vhdx;
    let missing = |what| move || SizeError::Problem(damaged(format, what));
    let regions = image.read(VHDX_REGION_TABLE.0, VHDX_REGION_TABLE.1)?;
    let region = find_entry(&regions, 16, le32(&regions, 8), METADATA_REGION_GUID);
    let region =
        region.and_then(|entry| le64(entry, 16)).ok_or_else(missing("it has no metadata"))?;
    let table = image.read(region, VHDX_REGION_TABLE.1)?;
    let n_items = field(&table, 10).map(|bytes| u32::from(u16::from_le_bytes(bytes)));
    let item = |id| -> Result<Vec<u8>, SizeError> {
        let offset = find_entry(&table, 32, n_items, id).and_then(|entry| le32(entry, 16));
        let offset = offset.ok_or_else(missing("its metadata is incomplete"))?;
        Ok(image.read(region.saturating_add(offset.into()), 8)?)
    };
    if le32(&item(PARAMETERS_ITEM_GUID)?, 4).is_none_or(|flags| flags & HAS_PARENT != 0) {
        return Err(
            refers_to_files(format, "it only contains the differences from another image").into()
        );
    }
    le64(&item(SIZE_ITEM_GUID)?, 0).ok_or_else(missing("its metadata is incomplete"))
}

/// Finds the 32-byte entry with this id, in a table whose header has `header` bytes.
fn find_entry(table: &[u8], header: usize, n_entries: Option<u32>, id: u128) -> Option<&[u8]> {
    let n_entries = usize::try_from(n_entries?).ok()?.min(VHDX_ENTRIES_MAX);
    let mut entries = table.get(header..)?.as_chunks::<32>().0.iter().take(n_entries);
    entries.find(|entry| entry.starts_with(&id.to_le_bytes())).map(|entry| entry.as_slice())
}

/// Sums the uncompressed block sizes in the index at the end of the file.
fn xz_size(image: &dyn ImageBytes) -> io::Result<Option<u64>> {
    const FOOTER_BYTES: u64 = 12;
    let Some(footer_offset) = image.length().checked_sub(FOOTER_BYTES) else { return Ok(None) };
    let footer = image.read(footer_offset, FOOTER_BYTES as usize)?;
    let index_bytes = le32(&footer, 4).map_or(0, |stored| (u64::from(stored) + 1) * 4);
    let Some(index_offset) = footer_offset.checked_sub(index_bytes) else { return Ok(None) };
    if !footer.ends_with(b"YZ") || index_bytes > XZ_INDEX_BYTES_MAX {
        return Ok(None);
    }
    let index = image.read(index_offset, usize::try_from(index_bytes).unwrap_or_default())?;
    Ok(sum_block_sizes(&index))
}

fn sum_block_sizes(index: &[u8]) -> Option<u64> {
    let mut rest = index.strip_prefix(&[0])?.iter();
    let mut next_varint = || {
        let mut value = 0_u64;
        for shift in (0..63).step_by(7) {
            let byte = *rest.next()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(value);
            }
        }
        None
    };
    let n_blocks = next_varint()?;
    let mut sum = 0_u64;
    for _ in 0..n_blocks {
        let _compressed_size = next_varint()?;
        sum = sum.checked_add(next_varint()?)?;
    }
    Some(sum)
}

/// Returns the content size from the first frame header, if it is present.
fn zstd_size(header: &[u8]) -> Option<u64> {
    let flags = *header.get(4)?;
    let is_single_segment = flags & 0x20 != 0;
    let dictionary = [0, 1, 2, 4][usize::from(flags & 3)];
    let offset = 5 + usize::from(!is_single_segment) + dictionary;
    match flags >> 6 {
        0 if is_single_segment => header.get(offset).map(|size| u64::from(*size)),
        0 => None,
        1 => field(header, offset).map(|bytes| u64::from(u16::from_le_bytes(bytes)) + 256),
        2 => le32(header, offset).map(u64::from),
        _ => le64(header, offset),
    }
}

#[cfg(test)]
mod tests;
