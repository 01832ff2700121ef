//! Tests of the files with saved memory, under real QEMU.

use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;

use gantry_hv::conformance::Fixture;
use gantry_hv::{Device, HvError};
use gantry_model::config::{GuestSpec, MemoryId};
use gantry_model::ids::SuspensionUuid;
use gantry_model::units::MiB;
use uuid::Uuid;

use crate::kvm_fixture::KvmFixture;
use crate::kvm_guest::TEST_TIMEOUT;

const MEMORY: MemoryId = MemoryId::Suspension(SuspensionUuid(Uuid::max()));

struct SavedGuest {
    fixture: KvmFixture,
    /// For the next epoch.
    spec: GuestSpec,
    disks: Vec<Device>,
    path: PathBuf,
}

impl SavedGuest {
    async fn new() -> Self {
        let mut fixture = KvmFixture::new();
        let (spec, disks) = fixture.guest();
        let hv = fixture.hypervisor();
        hv.start(&spec, &disks).await.expect("starts");
        let memory = hv.saved_memory().expect("supported");
        memory.save_memory(spec.instance, MEMORY, TEST_TIMEOUT.into()).await.expect("saves");
        hv.kill(spec.instance).await.expect("killed");
        let path = fixture.base().join(format!("saved-memory/{}.{MEMORY}", spec.instance));
        Self { fixture, spec: GuestSpec { epoch: spec.epoch.next(), ..spec }, disks, path }
    }

    fn open(&self) -> (File, u64) {
        let file = File::options().write(true).open(&self.path).expect("it exists");
        let size = file.metadata().expect("it exists").len();
        (file, size)
    }

    /// Returns why the memory cannot be loaded, and checks that only the file is left.
    async fn fail_to_load(&self) -> HvError {
        let hv = self.fixture.hypervisor();
        let memory = hv.saved_memory().expect("supported");
        let error = memory.load_memory(&self.spec, &self.disks, MEMORY).await.expect_err("refused");
        assert_eq!(hv.query(self.spec.instance).await.expect("asks"), None);
        assert!(self.path.exists());
        error
    }
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn only_the_daemon_can_read_saved_memory() {
    let guest = SavedGuest::new().await;
    let mode = |path: &std::path::Path| path.metadata().expect("it exists").mode() & 0o777;
    assert_eq!(
        (mode(guest.path.parent().expect("a directory")), mode(&guest.path)),
        (0o700, 0o600)
    );
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_truncated_file_is_refused() {
    let guest = SavedGuest::new().await;
    let (file, size) = guest.open();
    for length in [size - 1, size / 2, 0] {
        file.set_len(length).expect("truncates");
        let error = guest.fail_to_load().await.to_string();
        assert!(error.ends_with("its end is missing"), "{error}");
    }
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_changed_page_is_noticed() {
    let guest = SavedGuest::new().await;
    let (file, size) = guest.open();
    file.write_all_at(b"damage", size / 2).expect("writes");
    let error = guest.fail_to_load().await.to_string();
    assert!(error.ends_with("its checksum is wrong"), "{error}");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn the_reason_of_a_qemu_that_refuses_the_memory_is_reported() {
    let mut guest = SavedGuest::new().await;
    guest.spec.memory = MiB(32);
    let error = guest.fail_to_load().await;
    assert!(
        matches!(&error, HvError::NotLoaded { reason } if reason.contains("pc.ram")),
        "{error}"
    );
}
