//! Tests of the size readers, with hand-made image headers.

use super::*;

impl ImageBytes for Vec<u8> {
    fn length(&self) -> u64 {
        self.len() as u64
    }

    fn read(&self, offset: u64, n_bytes: usize) -> io::Result<Vec<u8>> {
        let start = usize::try_from(offset).unwrap_or(usize::MAX);
        Ok(self.get(start..).unwrap_or_default().iter().copied().take(n_bytes).collect())
    }
}

fn size(format: ImageFormat, bytes: &[u8]) -> Result<u64, ImageProblem> {
    match read_virtual_size(format, &bytes.to_vec()) {
        Ok(size) => Ok(size),
        Err(SizeError::Problem(problem)) => Err(problem),
        Err(SizeError::Io(error)) => panic!("memory is readable: {error}"),
    }
}

fn put(bytes: &mut [u8], offset: usize, patch: &[u8]) {
    bytes[offset..offset + patch.len()].copy_from_slice(patch);
}

/// The header of a 1 GiB qcow2 image, with `patch` written at `offset`.
fn qcow2_with(offset: usize, patch: &[u8]) -> Vec<u8> {
    let mut header = vec![0; 512];
    put(&mut header, 0, b"QFI\xfb\0\0\0\x03");
    put(&mut header, 24, &(1_u64 << 30).to_be_bytes());
    put(&mut header, offset, patch);
    header
}

#[test]
fn a_qcow2_image_needs_its_virtual_size() {
    assert_eq!(size(ImageFormat::Qcow2, &qcow2_with(500, b"x")), Ok(1 << 30));
}

#[test]
fn a_qcow2_image_with_a_backing_or_data_file_is_refused() {
    for header in [qcow2_with(8, &512_u64.to_be_bytes()), qcow2_with(72, &4_u64.to_be_bytes())] {
        let problem = size(ImageFormat::Qcow2, &header).expect_err("refers to a file");
        assert!(matches!(problem, ImageProblem::RefersToFiles { .. }), "{problem}");
    }
}

#[test]
fn a_qcow2_image_that_is_encrypted_or_damaged_is_refused() {
    let encrypted = qcow2_with(32, &2_u32.to_be_bytes());
    let problem = size(ImageFormat::Qcow2, &encrypted).expect_err("needs a key");
    assert_eq!(problem, ImageProblem::Encrypted(ImageFormat::Qcow2));
    for damaged in [&qcow2_with(4, &9_u32.to_be_bytes())[..], b"QFI\xfb\0\0\0\x03"] {
        let problem = size(ImageFormat::Qcow2, damaged).expect_err("damaged");
        assert!(matches!(problem, ImageProblem::Damaged { .. }), "{problem}");
    }
}

/// The start of a VMDK image with `capacity` sectors and this descriptor.
fn vmdk_with(capacity: u64, descriptor: &str) -> Vec<u8> {
    let mut head = vec![0; 64 * 1024];
    put(&mut head, 0, b"KDMV");
    put(&mut head, 12, &capacity.to_le_bytes());
    put(&mut head, 28, &1_u64.to_le_bytes());
    put(&mut head, 512, descriptor.as_bytes());
    head
}

#[test]
fn a_vmdk_image_must_be_a_single_file_without_a_parent() {
    let single_file = "# Disk DescriptorFile\ncreateType=\"streamOptimized\"\n";
    assert_eq!(size(ImageFormat::Vmdk, &vmdk_with(1 << 21, single_file)), Ok(1 << 30));
    let child = format!("{single_file}parentFileNameHint=\"/etc/shadow\"\n");
    for (capacity, descriptor) in
        [(0, single_file), (1 << 21, &child), (1 << 21, "createType=\"monolithicFlat\"\n")]
    {
        let problem = size(ImageFormat::Vmdk, &vmdk_with(capacity, descriptor));
        let problem = problem.expect_err("refers to files");
        assert!(matches!(problem, ImageProblem::RefersToFiles { .. }), "{problem}");
    }
}

#[test]
fn a_differencing_vdi_image_is_refused() {
    let mut header = vec![0; 512];
    put(&mut header, 0x170, &(1_u64 << 30).to_le_bytes());
    put(&mut header, 0x4c, &[1]);
    assert_eq!(size(ImageFormat::Vdi, &header), Ok(1 << 30));
    put(&mut header, 0x4c, &[4]);
    let problem = size(ImageFormat::Vdi, &header).expect_err("refers to a file");
    assert!(matches!(problem, ImageProblem::RefersToFiles { .. }), "{problem}");
}

#[test]
fn a_gzip_file_ends_with_its_size_unless_its_end_is_missing() {
    let with_end = |end: u32| [&b"\x1f\x8b\x08..."[..], &end.to_le_bytes()].concat();
    assert_eq!(size(ImageFormat::Gzip, &with_end(1 << 30)), Ok(1 << 30));
    assert_eq!(size(ImageFormat::Gzip, &with_end(0x1234_5677)), Ok(0));
}

#[test]
fn the_size_of_an_openwrt_image_is_before_its_metadata() {
    let block = |data: &[u8]| {
        let length = u32::try_from(data.len() + 16).expect("short");
        [data, b"FWx0", &[0; 8], &length.to_be_bytes()].concat()
    };
    let stream = [&b"\x1f\x8b\x08..."[..], &(1_u32 << 20).to_le_bytes()].concat();
    let file = [stream, block(b"{}"), block(&[b'#'; 80])].concat();
    assert_eq!(size(ImageFormat::Gzip, &file), Ok(1 << 20));
}

#[test]
fn the_disk_size_is_read_from_the_partition_table() {
    for sector in [512, 4096] {
        let mut head = vec![0; 8192];
        put(&mut head, sector, b"EFI PART");
        put(&mut head, sector + 32, &999_u64.to_le_bytes());
        assert_eq!(size_from_gpt(&head), Some(1000 * sector as u64));
    }
    assert_eq!(size_from_gpt(&[0; 8192]), None);
}

#[test]
fn no_header_makes_the_readers_panic() {
    let formats = [
        (ImageFormat::Qcow2, b"QFI\xfb\0\0\0\x03".as_slice()),
        (ImageFormat::Vdi, b"<<< "),
        (ImageFormat::Vhdx, b"vhdxfile"),
        (ImageFormat::Vmdk, b"KDMV"),
        (ImageFormat::Xz, b"\xfd7zXZ\0"),
        (ImageFormat::Zstd, b"\x28\xb5\x2f\xfd"),
        (ImageFormat::Gzip, b"\x1f\x8b"),
    ];
    bolero::check!().with_type::<Vec<u8>>().for_each(|tail: &Vec<u8>| {
        for (format, magic) in formats {
            let _result = size(format, &[magic, tail].concat());
        }
    });
}
