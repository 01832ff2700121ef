//! The disks on which an instance keeps its UEFI variables and the state of its TPM.

use gantry_model::config::{FIRMWARE_DISK_SIZE, FirmwareDisk};

use crate::machine::Disk;

/// The size of the firmware volume with the variables in OVMF's 4 MiB builds, which the nodes run.
const VOLUME_BYTES: usize = 0x8_4000;

/// The part of that volume before the areas for fault-tolerant writes.
const VARIABLES_END: usize = 0x4_0000;

/// The same two in the 2 MiB builds, which Proxmox used until version 7.0.
const SMALL_VOLUME_BYTES: usize = 0x2_0000;
const SMALL_VARIABLES_END: usize = 0xe000;

// Offsets in `EFI_FIRMWARE_VOLUME_HEADER`; see volume 3 of UEFI's Platform Initialization.
const LENGTH_AT: usize = 0x20;
const SIGNATURE_AT: usize = 0x28;
const CHECKSUM_AT: usize = 0x32;
const N_BLOCKS_AT: usize = 0x38;
const HEADER_BYTES: usize = 0x48;
const BLOCK_BYTES: usize = 0x1000;

/// The size of the variable store follows its GUID, right behind that header.
const STORE_SIZE_AT: usize = HEADER_BYTES + 16;

/// Flash memory that was never written has all bits set.
const ERASED: u8 = 0xff;

/// swtpm's format for a single file begins with a magic number, its version and a padding byte.
pub(crate) const TPM_SIGNATURE: &[u8] = b"nilmptws\x01\x00";

/// The header also has its own size and a table of 15 states, of which the first is permanent. Each
/// has an offset, a length and a capacity.
pub(crate) const TPM_HEADER_BYTES: u16 = 192;

/// Why the content of a firmware disk cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ContentError {
    /// The guest may never have run. Its firmware then starts afresh.
    #[error("it is empty, or of an unknown format")]
    Unknown,
    #[error("its end is missing; copy it again")]
    Truncated,
}

/// A firmware disk without content.
pub(crate) fn disk(kind: FirmwareDisk) -> Disk {
    Disk {
        name: Some(kind.name().to_owned()),
        capacity_bytes: FIRMWARE_DISK_SIZE.bytes(),
        ..Disk::default()
    }
}

/// Returns the content that an instance needs for a firmware disk that begins with `bytes`.
pub(crate) fn adapt(kind: FirmwareDisk, bytes: &[u8]) -> Result<Vec<u8>, ContentError> {
    match kind {
        FirmwareDisk::Variables => adapt_variables(bytes),
        FirmwareDisk::Tpm => check_tpm(bytes).map(|()| bytes.to_vec()),
    }
}

fn check_tpm(bytes: &[u8]) -> Result<(), ContentError> {
    if !bytes.starts_with(TPM_SIGNATURE) {
        return Err(ContentError::Unknown);
    }
    let header = bytes.get(..TPM_HEADER_BYTES.into()).ok_or(ContentError::Truncated)?;
    let numbers = header[TPM_SIGNATURE.len() + 2..].as_chunks().0.iter();
    let numbers: Vec<u64> = numbers.map(|number| u32::from_le_bytes(*number).into()).collect();
    let is_inside = |[offset, length, _]: &[u64; 3]| offset + length <= bytes.len() as u64;
    if numbers.as_chunks().0.iter().all(is_inside) { Ok(()) } else { Err(ContentError::Truncated) }
}

fn adapt_variables(bytes: &[u8]) -> Result<Vec<u8>, ContentError> {
    let length =
        bytes.get(LENGTH_AT..SIGNATURE_AT + 4).and_then(|fields| fields.strip_suffix(b"_FVH"));
    let length = length.and_then(|length| length.try_into().ok()).map(u64::from_le_bytes);
    let volume = match length.and_then(|length| usize::try_from(length).ok()) {
        Some(VOLUME_BYTES) => bytes.get(..VOLUME_BYTES).map(<[u8]>::to_vec),
        Some(SMALL_VOLUME_BYTES) => bytes.get(..SMALL_VARIABLES_END).map(enlarge),
        _ => return Err(ContentError::Unknown),
    };
    volume.ok_or(ContentError::Truncated)
}

/// Variables have the same format in both builds. The firmware sets up the erased rest.
fn enlarge(small: &[u8]) -> Vec<u8> {
    let mut volume = small.to_vec();
    volume.resize(VOLUME_BYTES, ERASED);
    for (offset, value) in [
        (LENGTH_AT, VOLUME_BYTES),
        (N_BLOCKS_AT, VOLUME_BYTES / BLOCK_BYTES),
        (STORE_SIZE_AT, VARIABLES_END - HEADER_BYTES),
    ] {
        volume[offset..][..4].copy_from_slice(&(value as u32).to_le_bytes());
    }
    // The 16-bit words of the header must add up to zero.
    volume[CHECKSUM_AT..][..2].fill(0);
    let words = volume[..HEADER_BYTES].as_chunks().0.iter().copied().map(u16::from_le_bytes);
    let checksum = words.fold(0, u16::wrapping_sub);
    volume[CHECKSUM_AT..][..2].copy_from_slice(&checksum.to_le_bytes());
    volume
}
