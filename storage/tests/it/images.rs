//! Tests with images of every format, created by the real tools.

use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;
use std::sync::Arc;

use gantry_host::{Command, CommandRunner, ImagePaths, Pool, RealRunner};
use gantry_model::config::{DiskLocation, DiskMode, Volume};
use gantry_model::errors::FaultCode;
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::units::MiB;
use gantry_storage::conformance::{new_disk, writer};
use gantry_storage::{FileStorage, ImageFile, ImageFormat, Storage, StorageError};
use uuid::Uuid;

const MIB: usize = 1 << 20;
const QEMU_IMG: &str = "/usr/bin/qemu-img";

struct ImageFixture {
    dir: tempfile::TempDir,
    storage: FileStorage,
    disk: Volume,
}

impl ImageFixture {
    /// Creates a fixture with a disk of this size that is full of old data.
    async fn with_disk(size: MiB) -> Self {
        let dir = tempfile::tempdir().expect("tempdir");
        let storage = FileStorage::new(dir.path().join("disks"), Arc::new(Pool)).expect("absolute");
        let path = dir.path().join("disks/disk").display().to_string();
        let disk = Volume {
            uuid: DiskUuid(Uuid::nil()),
            instance: InstanceUuid(Uuid::nil()),
            index: 0,
            size,
            mode: DiskMode::Rw,
            replica: None,
            firmware: None,
            location: DiskLocation::File { path },
        };
        storage.create(&new_disk(&disk)).await.expect("there is enough space");
        let fixture = Self { dir, storage, disk };
        let file = std::fs::File::options().write(true).open(fixture.disk_path()).expect("opens");
        file.write_all_at(&vec![0xdd; size.bytes() as usize], 0).expect("written");
        fixture
    }

    fn disk_path(&self) -> PathBuf {
        self.path("disks/disk")
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn content(&self) -> Vec<u8> {
        std::fs::read(self.disk_path()).expect("reads")
    }

    fn is_untouched(&self) -> bool {
        self.content().iter().all(|byte| *byte == 0xdd)
    }

    /// Writes a raw disk that has data at the beginning and in the middle.
    fn write_raw(&self, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        let data = (0..).map(|n: u32| (n.wrapping_mul(2_654_435_761) >> 24) as u8);
        for (byte, value) in bytes[MIB..MIB + 300_000].iter_mut().zip(data) {
            *byte = value;
        }
        bytes[510..512].copy_from_slice(&[0x55, 0xaa]);
        std::fs::write(self.path("raw"), &bytes).expect("written");
        bytes
    }

    async fn run(&self, program: &str, arguments: &str) -> Vec<u8> {
        let command = Command::new(program).args(arguments.split(' ')).cwd(self.dir.path());
        RealRunner.run(command).await.expect("succeeds").stdout
    }

    async fn write(&self, image: &str) -> Result<ImageFormat, StorageError> {
        writer().write_image(&self.storage, &self.disk, &self.path(image)).await
    }

    /// Writes the image file `packed`. Checks that the disk starts with `raw` and that the rest of
    /// the disk is unchanged.
    async fn check(&self, raw: &[u8], format: ImageFormat) {
        let image = ImageFile::open(&self.path("packed"), &ImagePaths::allow_all()).expect("fit");
        assert_eq!((image.format(), image.disk_size()), (format, MiB((raw.len() / MIB) as u64)));
        assert_eq!(self.write("packed").await.expect("written"), format);
        let disk = self.content();
        assert!(disk[..raw.len()] == *raw, "{format}: the disk differs from the image");
        assert!(disk[raw.len()..].iter().all(|byte| *byte == 0xdd), "{format}: written beyond");
    }
}

#[tokio::test]
#[ignore = "needs qemu-img"]
async fn images_of_other_hypervisors_are_converted() {
    let fixture = ImageFixture::with_disk(MiB(9)).await;
    let raw = fixture.write_raw(8 * MIB);
    for (options, format) in [
        ("-O qcow2", ImageFormat::Qcow2),
        ("-O qcow2 -c -o compression_type=zstd", ImageFormat::Qcow2),
        ("-O qcow2 -o compat=0.10", ImageFormat::Qcow2),
        ("-O vdi", ImageFormat::Vdi),
        ("-O vhdx", ImageFormat::Vhdx),
        ("-O vmdk", ImageFormat::Vmdk),
        ("-O vmdk -o subformat=streamOptimized", ImageFormat::Vmdk),
    ] {
        fixture.run(QEMU_IMG, &format!("convert -f raw {options} raw packed")).await;
        fixture.check(&raw, format).await;
    }
}

#[tokio::test]
#[ignore = "needs xz and zstd"]
async fn compressed_images_are_unpacked() {
    let fixture = ImageFixture::with_disk(MiB(9)).await;
    let raw = fixture.write_raw(8 * MIB);
    for (program, format) in [
        ("/usr/bin/gzip", ImageFormat::Gzip),
        ("/usr/bin/xz", ImageFormat::Xz),
        ("/usr/bin/zstd", ImageFormat::Zstd),
    ] {
        std::fs::write(fixture.path("packed"), fixture.run(program, "-c raw").await).expect("kept");
        fixture.check(&raw, format).await;
    }
}

#[tokio::test]
#[ignore = "needs qemu-img"]
async fn a_converted_disk_keeps_its_space() {
    let fixture = ImageFixture::with_disk(MiB(8)).await;
    fixture.write_raw(8 * MIB);
    fixture.run(QEMU_IMG, "convert -f raw -O qcow2 raw packed").await;
    fixture.write("packed").await.expect("written");
    let blocks = std::fs::metadata(fixture.disk_path()).expect("is there").blocks();
    assert!(blocks * 512 >= MiB(8).bytes(), "{blocks} blocks of 512 bytes");
}

#[tokio::test]
#[ignore = "needs qemu-img"]
async fn images_that_refer_to_other_files_write_nothing() {
    let fixture = ImageFixture::with_disk(MiB(8)).await;
    fixture.write_raw(8 * MIB);
    for arguments in [
        "create -f qcow2 -b raw -F raw refers",
        "create -f qcow2 -o data_file=elsewhere refers 8M",
        "convert -f raw -O vmdk -o subformat=monolithicFlat raw refers",
        "convert -f raw -O vmdk -o subformat=twoGbMaxExtentSparse raw refers",
    ] {
        fixture.run(QEMU_IMG, arguments).await;
        let error = fixture.write("refers").await.expect_err(arguments);
        assert_eq!(error.code(), FaultCode::WrongInput, "{arguments}: {error}");
        assert!(error.to_string().contains("refers to other files"), "{arguments}: {error}");
        assert!(fixture.is_untouched(), "{arguments}");
    }
}

#[tokio::test]
#[ignore = "needs qemu-img"]
async fn an_image_whose_virtual_size_is_too_large_writes_nothing() {
    let fixture = ImageFixture::with_disk(MiB(8)).await;
    fixture.run(QEMU_IMG, "create -f qcow2 large 9M").await;
    let error = fixture.write("large").await.expect_err("too large");
    assert!(matches!(error, StorageError::ImageTooLarge { .. }), "{error}");
    assert!(fixture.is_untouched());
}

/// The gzip trailer only has the size of the last member, so the overflow is found while writing.
#[tokio::test]
async fn more_data_than_the_disk_has_is_an_error() {
    let fixture = ImageFixture::with_disk(MiB(3)).await;
    fixture.write_raw(2 * MIB);
    let once = fixture.run("/usr/bin/gzip", "-c raw").await;
    std::fs::write(fixture.path("twice"), [&once[..], &once].concat()).expect("written");
    let error = fixture.write("twice").await.expect_err("4 MiB");
    assert!(error.to_string().contains("larger than the disk (3 MiB)"), "{error}");
    assert_eq!(error.code(), FaultCode::WrongInput);
}

#[tokio::test]
async fn a_little_data_may_follow_a_gzip_stream_but_not_the_rest_of_a_damaged_image() {
    let fixture = ImageFixture::with_disk(MiB(3)).await;
    fixture.write_raw(2 * MIB);
    let stream = fixture.run("/usr/bin/gzip", "-c raw").await;
    std::fs::write(fixture.path("signed"), [&stream[..], b"{ signature }"].concat())
        .expect("written");
    fixture.write("signed").await.expect("the content is complete");
    std::fs::write(fixture.path("damaged"), [stream, vec![b'x'; 100_000]].concat())
        .expect("written");
    fixture.write("damaged").await.expect_err("much of it is not understood");
}

#[tokio::test]
#[ignore = "needs qemu-img"]
async fn a_damaged_image_is_an_error_that_names_it() {
    let fixture = ImageFixture::with_disk(MiB(8)).await;
    fixture.write_raw(8 * MIB);
    let commands = [
        ("/usr/bin/gzip", "-k raw", "raw.gz"),
        (QEMU_IMG, "convert -f raw -O qcow2 raw raw.qcow2", "raw.qcow2"),
        (QEMU_IMG, "convert -f raw -O vdi raw raw.vdi", "raw.vdi"),
        (QEMU_IMG, "convert -f raw -O vhdx raw raw.vhdx", "raw.vhdx"),
        (QEMU_IMG, "convert -f raw -O vmdk raw raw.vmdk", "raw.vmdk"),
        (QEMU_IMG, "convert -f raw -O vmdk -o subformat=streamOptimized raw s.vmdk", "s.vmdk"),
    ];
    for (program, arguments, name) in commands {
        fixture.run(program, arguments).await;
        let whole = std::fs::read(fixture.path(name)).expect("reads");
        std::fs::write(fixture.path(name), &whole[..whole.len() / 2]).expect("written");
        let error = fixture.write(name).await.expect_err("half of it is missing");
        assert!(error.to_string().contains(name), "{error}");
    }
}

#[tokio::test]
async fn a_compressed_file_must_contain_a_disk() {
    let fixture = ImageFixture::with_disk(MiB(8)).await;
    std::fs::write(fixture.path("text"), "nothing to boot").expect("written");
    std::fs::write(fixture.path("text.gz"), fixture.run("/usr/bin/gzip", "-c text").await)
        .expect("written");
    let error = fixture.write("text.gz").await.expect_err("a text");
    assert!(error.to_string().contains("compressed with gzip"), "{error}");
    assert!(fixture.is_untouched());
}
