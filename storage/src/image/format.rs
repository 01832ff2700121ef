//! What an image is, by its first bytes.

use gantry_model::units::MiB;

/// What is accepted, for refusals.
const ACCEPTED: &str = "a raw disk image (also compressed by gzip, xz or zstd), or a qcow2, vdi, \
                        vhdx or vmdk image in one file";

/// Bytes from the beginning that decide: the signature of btrfs is the last that we look for, at
/// 64 KiB. Lower would not find it; higher only reads more.
pub(super) const HEAD_BYTES: usize = 128 * 1024;

/// A format of images.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImageFormat {
    /// The bytes of the disk.
    Raw,
    /// Those, compressed by gzip.
    Gzip,
    /// Those, compressed by xz.
    Xz,
    /// Those, compressed by zstd.
    Zstd,
    /// QEMU's.
    Qcow2,
    /// VirtualBox's.
    Vdi,
    /// Hyper-V's.
    Vhdx,
    /// VMware's.
    Vmdk,
}

impl std::fmt::Display for ImageFormat {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

impl ImageFormat {
    /// As QEMU and the compressing programs call it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Raw => "raw",
            Self::Gzip => "gzip",
            Self::Xz => "xz",
            Self::Zstd => "zstd",
            Self::Qcow2 => "qcow2",
            Self::Vdi => "vdi",
            Self::Vhdx => "vhdx",
            Self::Vmdk => "vmdk",
        }
    }

    /// The program that reads it, and the package that has it in Debian. Raw images need none.
    pub(super) fn program(self) -> Option<(&'static str, &'static str)> {
        match self {
            Self::Raw => None,
            Self::Gzip => Some(("/usr/bin/gzip", "gzip")),
            Self::Xz => Some(("/usr/bin/xz", "xz-utils")),
            Self::Zstd => Some(("/usr/bin/zstd", "zstd")),
            Self::Qcow2 | Self::Vdi | Self::Vhdx | Self::Vmdk => {
                Some(("/usr/bin/qemu-img", "qemu-utils"))
            }
        }
    }

    /// Whether it is a raw image that was compressed.
    #[must_use]
    pub fn is_compressed(self) -> bool {
        matches!(self, Self::Gzip | Self::Xz | Self::Zstd)
    }
}

/// Why an image cannot be copied onto a disk. Each follows the name of the image.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImageProblem {
    /// It is something else.
    #[error("is {found}; use {ACCEPTED}")]
    Unknown {
        /// What it is, as far as we know.
        found: String,
    },
    /// The administrator of the node does not allow it.
    #[error("may not be used: it must be {accepted}")]
    NotAllowed {
        /// What would be allowed.
        accepted: String,
    },
    /// Its content is in other files, which may be any files of the node.
    #[error(
        "is a {format} image that refers to other files: {reference}; copy it into one file with \
         `qemu-img convert -O qcow2` first"
    )]
    RefersToFiles {
        /// Its format.
        format: ImageFormat,
        /// How.
        reference: &'static str,
    },
    /// Nobody can read it without a key.
    #[error("is an encrypted {0} image; decrypt it with `qemu-img convert` first")]
    Encrypted(ImageFormat),
    /// It has the signature of a format and does not keep to it.
    #[error("is a damaged {format} image: {what}")]
    Damaged {
        /// Its format.
        format: ImageFormat,
        /// What is wrong.
        what: &'static str,
    },
    /// The node lacks what reads it.
    #[error("is a {format} image, and this node has no {program} to read it; install {package}")]
    NoProgram {
        /// Its format.
        format: ImageFormat,
        /// What is missing.
        program: &'static str,
        /// Where Debian has it.
        package: &'static str,
    },
    /// Found out only when it was unpacked.
    #[error("is larger than the disk ({disk_size}) when unpacked")]
    LargerUnpacked {
        /// The size of the disk.
        disk_size: MiB,
    },
}

fn has(head: &[u8], offset: usize, signature: &[u8]) -> bool {
    head.get(offset..).is_some_and(|rest| rest.starts_with(signature))
}

/// The format of a file that begins like this.
///
/// # Errors
/// When it is none that can be copied.
pub(super) fn recognise(head: &[u8]) -> Result<ImageFormat, ImageProblem> {
    let known: [(usize, &[u8], ImageFormat); 7] = [
        (0, b"QFI\xfb", ImageFormat::Qcow2),
        (0, b"KDMV", ImageFormat::Vmdk),
        (0, b"vhdxfile", ImageFormat::Vhdx),
        (0x40, &0xbeda_107f_u32.to_le_bytes(), ImageFormat::Vdi),
        (0, &[0x1f, 0x8b, 8], ImageFormat::Gzip),
        (0, b"\xfd7zXZ\0", ImageFormat::Xz),
        (0, &[0x28, 0xb5, 0x2f, 0xfd], ImageFormat::Zstd),
    ];
    let found = known.into_iter().find(|(offset, signature, _)| has(head, *offset, signature));
    if let Some((_, _, format)) = found {
        return Ok(format);
    }
    if has(head, 0, b"# Disk DescriptorFile") {
        let reference = "it is only a descriptor";
        return Err(ImageProblem::RefersToFiles { format: ImageFormat::Vmdk, reference });
    }
    if is_disk(head) {
        Ok(ImageFormat::Raw)
    } else {
        Err(ImageProblem::Unknown { found: describe(head) })
    }
}

/// Whether a disk begins like this: one with partitions or a boot sector, a CD, or one that a file
/// system or volume fills. Firmware boots nothing else, and a kernel from outside (`kernel_path`)
/// needs a file system.
pub(super) fn is_disk(head: &[u8]) -> bool {
    let signatures: [(usize, &[u8]); 14] = [
        // A boot sector: MBR, the one that protects a GPT, FAT, NTFS.
        (510, &[0x55, 0xaa]),
        // GPT without the former, with sectors of 512 and 4096 bytes.
        (512, b"EFI PART"),
        (4096, b"EFI PART"),
        // CD and DVD.
        (0x8001, b"CD001"),
        // ext2, ext3, ext4.
        (0x438, &[0x53, 0xef]),
        (0, b"XFSB"),
        (0x1_0040, b"_BHRfS_M"),
        (0x400, &0xf2f5_2010_u32.to_le_bytes()),
        (0x400, &0xe0f5_e1e2_u32.to_le_bytes()),
        (0, b"hsqs"),
        // LVM, encrypted volumes, swap, labels of BSD.
        (512, b"LABELONE"),
        (0, b"LUKS\xba\xbe"),
        (4086, b"SWAPSPACE2"),
        (512, &0x8256_4557_u32.to_le_bytes()),
    ];
    signatures.into_iter().any(|(offset, signature)| has(head, offset, signature))
}

/// What a file is that is no image for us.
pub(super) fn describe(head: &[u8]) -> String {
    let known: [(usize, &[u8], &str); 13] = [
        (257, b"ustar", "a tar archive (or an OVA)"),
        (0, b"PK\x03\x04", "a zip archive"),
        (0, b"7z\xbc\xaf\x27\x1c", "a 7z archive"),
        (0, b"BZh", "compressed by bzip2"),
        (0, &[0x04, 0x22, 0x4d, 0x18], "compressed by lz4"),
        (0, b"conectix", "a VHD image"),
        (0, b"cxsparse", "a VHD image"),
        (0, b"QED\0", "a QED image"),
        (0, b"COWD", "an ESX sparse image"),
        (0, b"VMA\0", "a Proxmox backup"),
        (0, b"\x7fELF", "a program"),
        (0, b"<", "a text file, such as a web page"),
        (0, b"QFI\xfb", "a qcow2 image"),
    ];
    if let Some((_, _, found)) = known.into_iter().find(|(at, what, _)| has(head, *at, what)) {
        return found.to_owned();
    }
    if head.iter().all(|byte| *byte == 0) {
        return "empty, or begins with nothing but zeros".to_owned();
    }
    let first: Vec<String> = head.iter().take(8).map(|byte| format!("{byte:02x}")).collect();
    format!("of no known format (it begins with the bytes {})", first.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Such a signature among other bytes.
    fn head(offset: usize, signature: &[u8]) -> Vec<u8> {
        let mut head = vec![b'x'; HEAD_BYTES];
        head[offset..offset + signature.len()].copy_from_slice(signature);
        head
    }

    #[test]
    fn disks_are_known_by_what_is_on_them() {
        for (offset, signature) in [
            (510, b"\x55\xaa".as_slice()),
            (0x8001, b"CD001"),
            (0x438, b"\x53\xef"),
            (0, b"XFSB"),
            (0x1_0040, b"_BHRfS_M"),
            (512, b"LABELONE"),
        ] {
            assert_eq!(recognise(&head(offset, signature)), Ok(ImageFormat::Raw), "{signature:?}");
        }
    }

    #[test]
    fn a_file_that_is_no_disk_is_refused_with_what_it_is_and_what_is_accepted() {
        for (head, found) in [
            (head(257, b"ustar"), "tar archive"),
            (head(0, b"conectix"), "VHD"),
            (head(0, &[1, 2, 0xff, 4, 5, 6, 7, 8]), "01 02 ff 04 05 06 07 08"),
            (b"short".to_vec(), "73 68 6f 72 74"),
            (vec![0; 4096], "zeros"),
            (Vec::new(), "empty"),
        ] {
            let problem = recognise(&head).expect_err(found).to_string();
            assert!(problem.contains(found) && problem.contains("qcow2"), "{problem}");
        }
    }

    #[test]
    fn a_description_of_other_files_is_refused() {
        let problem = recognise(&head(0, b"# Disk DescriptorFile\n")).expect_err("refers");
        assert!(matches!(problem, ImageProblem::RefersToFiles { .. }), "{problem}");
    }
}
