//! Tests that a guest under real QEMU sees a grown disk without a restart.
//!
//! covers: H162

use std::time::Duration;

use gantry_hv::changes::{Checkpoint, CheckpointRequest};
use gantry_hv::conformance::Fixture;
use gantry_hv::{ConsoleStream, Device, HvError, Hypervisor};
use gantry_model::config::backups::BackupId;
use gantry_model::config::{GuestSpec, Volume};
use gantry_model::ids::DiskUuid;
use gantry_model::units::MiB;
use tokio::io::AsyncReadExt;
use uuid::Uuid;

use crate::kvm_fixture::KvmFixture;

/// A guest that prints the size of its disk (`hv/guest/sizes.S`).
const SIZES_IMAGE: &[u8] = include_bytes!("../../guest/sizes.img");

/// How long the guest may take to print something. Only a failing test reaches it.
const TEST_TIMEOUT: Duration = Duration::from_secs(180);

fn image_of(disks: &[Device]) -> &std::path::Path {
    let Device::Path(path) = &disks[0] else { panic!("an image") };
    path
}

async fn read_until(console: &mut dyn ConsoleStream, expected: &str) {
    let mut output = String::new();
    let read = async {
        while !output.contains(expected) {
            output.push(char::from(console.read_u8().await.expect("goes on")));
        }
    };
    let waited = tokio::time::timeout(TEST_TIMEOUT, read).await;
    waited.unwrap_or_else(|_| panic!("no {expected:?} in {output:?}"));
}

/// Starts a guest and waits until it has printed the size of its disk.
async fn start_guest(fixture: &mut KvmFixture) -> (GuestSpec, Vec<Device>, Box<dyn ConsoleStream>) {
    let (spec, disks) = fixture.guest();
    let image = std::fs::File::options().write(true).open(image_of(&disks)).expect("opens");
    std::os::unix::fs::FileExt::write_all_at(&image, SIZES_IMAGE, 0).expect("writes");
    let hv = fixture.hypervisor();
    hv.start(&spec, &disks).await.expect("starts");
    let mut console = hv.console(spec.instance).await.expect("has a console");
    read_until(&mut *console, "SECTORS 2048\r").await;
    (spec, disks, console)
}

fn extend(disks: &[Device], size: MiB) {
    let image = std::fs::File::options().write(true).open(image_of(disks)).expect("opens");
    image.set_len(size.bytes()).expect("extends");
}

async fn resize(hv: &dyn Hypervisor, disk: &Volume, size: MiB) -> Result<(), HvError> {
    let capability = hv.capabilities().disk_resize.expect("kvm can");
    capability.resize_disk(disk, size.bytes()).await
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_running_guest_sees_the_new_size_also_after_a_restart_of_the_daemon() {
    let mut fixture = KvmFixture::new();
    let (spec, disks, mut console) = start_guest(&mut fixture).await;
    extend(&disks, MiB(3));
    for _ in 0..2 {
        resize(&*fixture.hypervisor(), &spec.disks[0], MiB(3)).await.expect("told, however often");
    }
    read_until(&mut *console, "SECTORS 6144\r").await;
    drop(console);
    fixture.crash();
    fixture.restart();
    let mut console = fixture.hypervisor().console(spec.instance).await.expect("has a console");
    extend(&disks, MiB(4));
    // The disk may have a different index by now.
    let moved = Volume { index: 5, ..spec.disks[0].clone() };
    resize(&*fixture.hypervisor(), &moved, MiB(4)).await.expect("told");
    read_until(&mut *console, "SECTORS 8192\r").await;
    fixture.hypervisor().kill(spec.instance).await.expect("killed");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn shrinking_and_unknown_disks_are_rejected() {
    let mut fixture = KvmFixture::new();
    let (spec, disks, _console) = start_guest(&mut fixture).await;
    let hv = fixture.hypervisor();
    let known = &spec.disks[0];
    extend(&disks, MiB(3));
    resize(&*hv, known, MiB(3)).await.expect("told");
    let error = resize(&*hv, known, MiB(2)).await.expect_err("smaller");
    assert!(matches!(error, HvError::WouldShrink { .. }), "{error}");
    let length = std::fs::metadata(image_of(&disks)).expect("exists").len();
    assert_eq!(length, MiB(3).bytes());
    let other = Volume { uuid: DiskUuid(Uuid::nil()), ..known.clone() };
    let error = resize(&*hv, &other, MiB(3)).await.expect_err("not its disk");
    assert!(matches!(error, HvError::NoSuchDisk { .. }), "{error}");
    hv.kill(spec.instance).await.expect("killed");
    let error = resize(&*hv, known, MiB(4)).await.expect_err("gone");
    assert!(matches!(error, HvError::NotRunning { .. }), "{error}");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn leftover_fleecing_images_do_not_prevent_a_resize() {
    let mut fixture = KvmFixture::new();
    let (spec, disks, mut console) = start_guest(&mut fixture).await;
    let hv = fixture.hypervisor();
    let scratch = tempfile::tempdir().expect("made");
    let viewed = [gantry_hv::FleecingDisk { disk: spec.disks[0].uuid, mark: None, file: None }];
    let scratch = &scratch.path().join("scratch");
    let new = Checkpoint { series: 1, backup: BackupId(1) };
    let checkpoint = &CheckpointRequest { new, base: None, other_series: Vec::new() };
    let request = gantry_hv::FleecingRequest { checkpoint, scratch, disks: &viewed };
    hv.fleecing().expect("kvm can").open(spec.instance, &request).await.expect("open");
    extend(&disks, MiB(3));
    resize(&*hv, &spec.disks[0], MiB(3)).await.expect("told");
    read_until(&mut *console, "SECTORS 6144\r").await;
    hv.kill(spec.instance).await.expect("killed");
}
