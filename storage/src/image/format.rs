//! Detects an image's format from its first bytes.

use gantry_model::units::MiB;

/// The supported formats, for error messages.
const ACCEPTED_FORMATS: &str = "a raw disk image (also compressed by gzip, xz or zstd), or a \
                        qcow2, vdi, vhdx or vmdk image in one file";

/// How many bytes are read to detect the format. The last signature is that of btrfs, at 64 KiB.
pub(super) const HEAD_BYTES: usize = 128 * 1024;

/// The format of an image file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImageFormat {
    /// An uncompressed raw image.
    Raw,
    /// A raw image compressed with gzip.
    Gzip,
    /// A raw image compressed with xz.
    Xz,
    /// A raw image compressed with zstd.
    Zstd,
    /// QEMU's native format.
    Qcow2,
    /// The format of VirtualBox.
    Vdi,
    /// The format of Hyper-V.
    Vhdx,
    /// The format of VMware.
    Vmdk,
}

impl std::fmt::Display for ImageFormat {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

impl ImageFormat {
    /// The name that QEMU or the compression program uses for the format.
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

    /// The program that reads the format, and its Debian package. Raw images need none.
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

    /// Whether this is a compressed raw image.
    #[must_use]
    pub fn is_compressed(self) -> bool {
        matches!(self, Self::Gzip | Self::Xz | Self::Zstd)
    }
}

/// The reason why an image cannot be copied onto a disk. Each message follows the image's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImageProblem {
    /// The file is not in a supported format.
    #[error("is {found}; use {ACCEPTED_FORMATS}")]
    Unknown {
        /// A description of what the file appears to be.
        found: String,
    },
    /// The node's administrator does not allow this path.
    #[error("may not be used: it must be {accepted}")]
    NotAllowed {
        /// A description of the allowed paths.
        accepted: String,
    },
    /// The image refers to other files, which could expose any file on the node.
    #[error(
        "is a {format} image that refers to other files: {reference}; copy it into one file with \
         `qemu-img convert -O qcow2` first"
    )]
    RefersToFiles {
        /// The detected format.
        format: ImageFormat,
        /// The kind of reference, such as a backing file.
        reference: &'static str,
    },
    /// The image cannot be read without a key.
    #[error("is an encrypted {0} image; decrypt it with `qemu-img convert` first")]
    Encrypted(ImageFormat),
    /// The file has the signature of a format but violates that format.
    #[error("is a damaged {format} image: {reason}")]
    Damaged {
        /// The detected format.
        format: ImageFormat,
        /// A description of the damage.
        reason: &'static str,
    },
    /// The program that reads the format is not installed on this node.
    #[error("is a {format} image, and this node has no {program} to read it; install {package}")]
    NoProgram {
        /// The detected format.
        format: ImageFormat,
        /// The path of the missing program.
        program: &'static str,
        /// The Debian package that provides the program.
        package: &'static str,
    },
    /// The image turned out to be too large during decompression.
    #[error("is larger than the disk ({disk_size}) when unpacked")]
    TooLargeDecompressed {
        /// The size of the disk.
        disk_size: MiB,
    },
}

fn has_signature(head: &[u8], offset: usize, signature: &[u8]) -> bool {
    head.get(offset..).is_some_and(|rest| rest.starts_with(signature))
}

/// Detects the format of a file that starts with `head`.
///
/// # Errors
/// `Unknown` for an unsupported format, and `RefersToFiles` for a bare VMDK descriptor.
pub(super) fn detect_format(head: &[u8]) -> Result<ImageFormat, ImageProblem> {
    let known: [(usize, &[u8], ImageFormat); 7] = [
        (0, b"QFI\xfb", ImageFormat::Qcow2),
        (0, b"KDMV", ImageFormat::Vmdk),
        (0, b"vhdxfile", ImageFormat::Vhdx),
        (0x40, &0xbeda_107f_u32.to_le_bytes(), ImageFormat::Vdi),
        (0, &[0x1f, 0x8b, 8], ImageFormat::Gzip),
        (0, b"\xfd7zXZ\0", ImageFormat::Xz),
        (0, &[0x28, 0xb5, 0x2f, 0xfd], ImageFormat::Zstd),
    ];
    let found =
        known.into_iter().find(|(offset, signature, _)| has_signature(head, *offset, signature));
    if let Some((_, _, format)) = found {
        return Ok(format);
    }
    if has_signature(head, 0, b"# Disk DescriptorFile") {
        let reference = "it is only a descriptor";
        return Err(ImageProblem::RefersToFiles { format: ImageFormat::Vmdk, reference });
    }
    if is_disk(head) {
        Ok(ImageFormat::Raw)
    } else {
        Err(ImageProblem::Unknown { found: describe(head) })
    }
}

/// Whether `head` looks like the start of a disk: a partition table, a boot sector, a CD, a file
/// system or a volume. Firmware boots nothing else, and an external kernel (`kernel_path`) needs a
/// file system.
pub(super) fn is_disk(head: &[u8]) -> bool {
    let signatures: [(usize, &[u8]); 14] = [
        // A boot sector: MBR, protective MBR, FAT, NTFS.
        (510, &[0x55, 0xaa]),
        // GPT without a protective MBR, with sectors of 512 and 4096 bytes.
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
        // LVM, LUKS, swap, BSD disklabel.
        (512, b"LABELONE"),
        (0, b"LUKS\xba\xbe"),
        (4086, b"SWAPSPACE2"),
        (512, &0x8256_4557_u32.to_le_bytes()),
    ];
    signatures.into_iter().any(|(offset, signature)| has_signature(head, offset, signature))
}

/// Describes an unsupported file for an error message.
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
    if let Some((_, _, found)) =
        known.into_iter().find(|(offset, signature, _)| has_signature(head, *offset, signature))
    {
        return found.to_owned();
    }
    if head.iter().all(|byte| *byte == 0) {
        return "empty, or begins with nothing but zeros".to_owned();
    }
    let first: Vec<String> = head.iter().take(8).map(|byte| format!("{byte:02x}")).collect();
    format!(
        "of no known format (it begins with the bytes {}; a raw image is recognized by its \
         partition table, boot sector, file system or volume header)",
        first.join(" ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns filler bytes with `signature` at `offset`.
    fn head(offset: usize, signature: &[u8]) -> Vec<u8> {
        let mut head = vec![b'x'; HEAD_BYTES];
        head[offset..offset + signature.len()].copy_from_slice(signature);
        head
    }

    #[test]
    fn raw_disks_are_recognized_by_their_signatures() {
        for (offset, signature) in [
            (510, b"\x55\xaa".as_slice()),
            (0x8001, b"CD001"),
            (0x438, b"\x53\xef"),
            (0, b"XFSB"),
            (0x1_0040, b"_BHRfS_M"),
            (512, b"LABELONE"),
        ] {
            assert_eq!(
                detect_format(&head(offset, signature)),
                Ok(ImageFormat::Raw),
                "{signature:?}"
            );
        }
    }

    #[test]
    fn the_error_for_an_unsupported_file_names_its_type_and_the_accepted_formats() {
        for (head, found) in [
            (head(257, b"ustar"), "tar archive"),
            (head(0, b"conectix"), "VHD"),
            (head(0, &[1, 2, 0xff, 4, 5, 6, 7, 8]), "01 02 ff 04 05 06 07 08"),
            (b"short".to_vec(), "73 68 6f 72 74"),
            (vec![0; 4096], "zeros"),
            (Vec::new(), "empty"),
        ] {
            let problem = detect_format(&head).expect_err(found).to_string();
            assert!(problem.contains(found) && problem.contains("qcow2"), "{problem}");
        }
    }

    #[test]
    fn a_bare_vmdk_descriptor_is_refused() {
        let problem = detect_format(&head(0, b"# Disk DescriptorFile\n")).expect_err("refers");
        assert!(matches!(problem, ImageProblem::RefersToFiles { .. }), "{problem}");
    }
}
