//! Lays out a disk that boots Linux from a BIOS, following the kernel's `arch/x86/boot.rst`.
//!
//! GRUB or SYSLINUX would be one more package on the operator's machine, and a kernel on the nodes
//! would be a file outside the image store. `loader.S` only has to copy three extents.

const LOADER: &[u8; 512] = include_bytes!("loader.img");

// These agree with `loader.S`.
const EXTENT_TABLE: usize = 0x180;
const CHUNK_BYTES: usize = 64 * 512;
const SETUP_ADDRESS: u32 = 0x1_0000;
const HEAP_END: u16 = 0xe000;

const KERNEL_ADDRESS: u32 = 0x10_0000;

// Offsets in the kernel's header.
const SETUP_SECTS: usize = 0x1f1;
const MAGIC: usize = 0x202;
const TYPE_OF_LOADER: usize = 0x210;
const LOADFLAGS: usize = 0x211;
const RAMDISK_IMAGE: usize = 0x218;
const RAMDISK_SIZE: usize = 0x21c;
const HEAP_END_PTR: usize = 0x224;
const CMD_LINE_PTR: usize = 0x228;
const PREF_ADDRESS: usize = 0x258;
const INIT_SIZE: usize = 0x260;

const UNREGISTERED_LOADER: u8 = 0xff;
const CAN_USE_HEAP: u8 = 0x80;

/// The last three options only save time, which matters if the guest is emulated.
const COMMAND_LINE: &[u8] = b"console=ttyS0 quiet edd=off no_timer_check cryptomgr.notests\0";

/// Returns the disk's content, or `None` if `bz_image` is not a kernel.
pub(super) fn build(bz_image: &[u8], initrd: &[u8]) -> Option<Vec<u8>> {
    let field = |offset: usize| Some(u32::from_le_bytes(*bz_image.get(offset..)?.first_chunk()?));
    if field(MAGIC)?.to_le_bytes() != *b"HdrS" {
        return None;
    }
    // The kernel unpacks itself into the memory below this address.
    let initrd_address = field(PREF_ADDRESS)?.checked_add(field(INIT_SIZE)?)?;
    let initrd_address = initrd_address.checked_next_multiple_of(1 << 20)?;
    let (setup, kernel) =
        bz_image.split_at_checked((usize::from(bz_image[SETUP_SECTS]) + 1) * 512)?;

    let mut setup = setup.to_vec();
    setup.resize(HEAP_END.into(), 0);
    setup.extend(COMMAND_LINE);
    setup[TYPE_OF_LOADER] = UNREGISTERED_LOADER;
    setup[LOADFLAGS] |= CAN_USE_HEAP;
    put(&mut setup, RAMDISK_IMAGE, &initrd_address.to_le_bytes());
    put(&mut setup, RAMDISK_SIZE, &u32::try_from(initrd.len()).ok()?.to_le_bytes());
    put(&mut setup, HEAP_END_PTR, &(HEAP_END - 0x200).to_le_bytes());
    put(&mut setup, CMD_LINE_PTR, &(SETUP_ADDRESS + u32::from(HEAP_END)).to_le_bytes());

    let mut disk = LOADER.to_vec();
    let extents = [(SETUP_ADDRESS, &setup[..]), (KERNEL_ADDRESS, kernel), (initrd_address, initrd)];
    for (index, (address, content)) in extents.into_iter().enumerate() {
        let n_chunks = content.len().div_ceil(CHUNK_BYTES);
        let entry = [address, u32::try_from(n_chunks).ok()?].map(u32::to_le_bytes);
        put(&mut disk, EXTENT_TABLE + 8 * index, entry.as_flattened());
        let end = disk.len() + n_chunks * CHUNK_BYTES;
        disk.extend(content);
        disk.resize(end, 0);
    }
    Some(disk)
}

fn put(bytes: &mut [u8], offset: usize, value: &[u8]) {
    bytes[offset..offset + value.len()].copy_from_slice(value);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_no_whole_kernel_is_refused() {
        assert_eq!(build(&[0; 4096], b"initrd"), None);
        let mut truncated = vec![0; 1024];
        put(&mut truncated, MAGIC, b"HdrS");
        truncated[SETUP_SECTS] = 30;
        assert_eq!(build(&truncated, b"initrd"), None);
    }
}
