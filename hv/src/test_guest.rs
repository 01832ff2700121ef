//! The tiny guest: a boot sector for testing the guest life cycle and for probing whether an
//! accelerator works. Its source, `guest/tiny.S`, documents its output and commands.

/// The disk image of the tiny guest. SeaBIOS boots it from a disk of 1 MiB or more. The boot
/// counter is in the disk's second sector.
pub const TINY_GUEST_IMAGE: &[u8] = include_bytes!("../guest/tiny.img");

/// The tiny guest's first output on COM1. The number of boots from its disk follows.
pub const TINY_GUEST_UP: &str = "GANTRY-GUEST UP boot=";
