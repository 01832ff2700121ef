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

/// A firmware disk without content.
pub(crate) fn disk(kind: FirmwareDisk) -> Disk {
    Disk {
        name: Some(kind.name().to_owned()),
        capacity_bytes: FIRMWARE_DISK_SIZE.bytes(),
        ..Disk::default()
    }
}

/// Returns the variables at the start of `bytes` as the nodes' firmware needs them. `None` if they
/// are not from an OVMF build for x86.
pub(crate) fn adapt_variables(bytes: &[u8]) -> Option<Vec<u8>> {
    if !bytes.get(SIGNATURE_AT..)?.starts_with(b"_FVH") {
        return None;
    }
    match u64::from_le_bytes(*bytes[LENGTH_AT..].first_chunk()?).try_into().ok()? {
        VOLUME_BYTES => bytes.get(..VOLUME_BYTES).map(<[u8]>::to_vec),
        SMALL_VOLUME_BYTES => bytes.get(..SMALL_VARIABLES_END).map(enlarge),
        _ => None,
    }
}

/// Variables have the same format in both builds. The firmware sets up the erased areas behind them.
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
