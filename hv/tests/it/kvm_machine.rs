//! Tests of memory, CPUs, firmware and display passwords under real QEMU. Tests that need a driver
//! in the guest are in `cargo xtask lab kvm`.
//!
//! covers: H16 H18 H165

use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use gantry_hv::conformance::Fixture;
use gantry_hv::{Device, HvError};
use gantry_model::config::{FirmwareDisk, GuestSpec, Volume};
use gantry_model::ids::DiskUuid;
use gantry_model::params::Firmware;
use gantry_model::units::MiB;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use crate::kvm_fixture::KvmFixture;
use crate::kvm_guest::{boot, with_params};

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_grows_up_to_its_limits_and_still_matches_its_configuration() {
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    let spec = with_params(spec, |params| (params.max_vcpus, params.max_memory) = (4, 300));
    boot(&fixture, &spec, &disks).await;
    let instance = spec.instance;
    for _ in 0..2 {
        let hv = fixture.hypervisor();
        let enlarge = hv.enlarge().expect("can");
        enlarge.add_vcpus(instance, 3).await.expect("added");
        enlarge.add_memory(instance, MiB(144)).await.expect("added");
        for memory in [16, 150, 400] {
            let result = enlarge.add_memory(instance, MiB(memory)).await;
            assert!(matches!(result, Err(HvError::NoHotplug { .. })), "{memory}: {result:?}");
        }
        for vcpus in [2, 5] {
            let result = enlarge.add_vcpus(instance, vcpus).await;
            assert!(matches!(result, Err(HvError::NoHotplug { .. })), "{vcpus}: {result:?}");
        }
        let report = hv.query(instance).await.expect("asks").expect("runs");
        assert_eq!((report.vcpus, report.memory), (3, MiB(144)));
        drop(hv);
        fixture.crash();
        fixture.restart();
    }
    let hv = fixture.hypervisor();
    let migration = hv.capabilities().live_migration.expect("migrates");
    let grown = migration.check_movable(spec.instance).await.expect("asks").expect("runs").spec;
    assert_eq!((grown.vcpus, grown.memory), (3, MiB(144)));
    assert_eq!(grown.dimms, [MiB(128)]);
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_without_a_balloon_driver_is_reported_with_all_its_memory() {
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    let spec = GuestSpec { balloon: Some(MiB(8)), ..spec };
    boot(&fixture, &spec, &disks).await;
    let hv = fixture.hypervisor();
    let result = hv.balloon().expect("has one").set_memory(spec.instance, MiB(12)).await;
    assert!(matches!(result, Err(HvError::NotResized { has: MiB(16), .. })), "{result:?}");
    assert_eq!(hv.query(spec.instance).await.expect("asks").expect("runs").memory, MiB(16));
}

/// Returns a guest with UEFI, its disks, and the path of its variable store.
fn uefi_guest(fixture: &mut KvmFixture) -> (GuestSpec, Vec<Device>, PathBuf) {
    let (mut spec, mut disks) = fixture.guest();
    let (mut other, mut other_disks) = fixture.guest();
    let uuid = DiskUuid(uuid::Uuid::from_u128(7 << 96));
    spec.disks.push(Volume {
        uuid,
        index: 1,
        firmware: Some(FirmwareDisk::Variables),
        ..other.disks.remove(0)
    });
    let Device::Path(store) = other_disks[0].clone() else { panic!("a file") };
    disks.append(&mut other_disks);
    (with_params(spec, |params| params.firmware = Firmware::Uefi), disks, store)
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn uefi_variables_are_initialized_once_and_missing_keys_are_reported() {
    let mut fixture = KvmFixture::new();
    let (spec, disks, store) = uefi_guest(&mut fixture);
    let hv = fixture.hypervisor();
    hv.start_paused(&spec, &disks).await.expect("starts");
    hv.kill(spec.instance).await.expect("killed");
    let file = std::fs::File::options().write(true).open(&store).expect("opens");
    file.write_all_at(b"a variable", 9_000).expect("written");
    let before = std::fs::read(&store).expect("reads");
    assert_eq!(&before[0x28..0x2c], b"_FVH");
    let secure = with_params(spec, |params| params.firmware = Firmware::UefiSecure);
    let notes = hv.start_paused(&secure, &disks).await.expect("starts").notes;
    assert!(notes.iter().any(|note| note.starts_with("secure boot is not enforced")), "{notes:?}");
    assert!(std::fs::read(&store).expect("reads") == before);

    let (spec, disks, _) = uefi_guest(&mut fixture);
    let secure = with_params(spec, |params| params.firmware = Firmware::UefiSecure);
    let notes = hv.start_paused(&secure, &disks).await.expect("starts").notes;
    assert!(!notes.iter().any(|note| note.contains("secure boot")), "{notes:?}");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_large_disk_is_never_overwritten_with_variables() {
    let mut fixture = KvmFixture::new();
    let (mut spec, disks, store) = uefi_guest(&mut fixture);
    spec.disks[1].size = MiB(1_024);
    let before = std::fs::read(&store).expect("reads");
    let error = fixture.hypervisor().start(&spec, &disks).await.expect_err("refused").to_string();
    assert!(error.contains("must not be larger"), "{error}");
    assert!(std::fs::read(&store).expect("reads") == before);
}

/// VNC encrypts its challenge with DES, whose key is the password with each byte reversed.
async fn vnc_response(password: &str, challenge: &[u8], scratch: PathBuf) -> Vec<u8> {
    use gantry_host::{Command, CommandRunner, RealRunner};
    let key = password
        .bytes()
        .fold(String::new(), |key, byte| format!("{key}{:02x}", byte.reverse_bits()));
    std::fs::write(&scratch, challenge).expect("written");
    let command = Command::new("/usr/bin/openssl")
        .args(["enc", "-des-ecb", "-provider", "legacy", "-provider", "default", "-nopad"])
        .args(["-K", &key, "-in"])
        .arg(scratch);
    RealRunner.run(command).await.expect("encrypts").stdout
}

/// Connects to the guest's VNC display. Returns `None` if the password is rejected.
async fn log_in(fixture: &KvmFixture, spec: &GuestSpec, password: &str) -> Option<UnixStream> {
    let socket = fixture.base().join(format!("{}.vnc", spec.name));
    let mut viewer = UnixStream::connect(socket).await.expect("listens");
    let mut buffer = [0; 16];
    viewer.read_exact(&mut buffer[..12]).await.expect("greets");
    viewer.write_all(b"RFB 003.008\n\x02").await.expect("asks for a password");
    viewer.read_exact(&mut buffer[..2]).await.expect("names its methods");
    viewer.read_exact(&mut buffer).await.expect("challenges");
    let response = vnc_response(password, &buffer, fixture.base().join("challenge")).await;
    viewer.write_all(&response).await.expect("responds");
    if viewer.read_u32().await.expect("decides") != 0 {
        return None;
    }
    viewer.write_u8(1).await.expect("shares the screen");
    viewer.read_u32().await.expect("tells its size");
    Some(viewer)
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_one_time_password_opens_the_display_once() {
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    let directory = fixture.base().to_string_lossy().into_owned();
    let spec = with_params(spec, |params| {
        (params.vnc_bind_address, params.one_time_password) = (directory, true);
    });
    boot(&fixture, &spec, &disks).await;
    assert!(log_in(&fixture, &spec, "\0\0\0\0\0\0\0\0").await.is_none(), "locked at first");
    let hv = fixture.hypervisor();
    let ticket = async || {
        let opened = hv.display().expect("has").open(spec.instance).await.expect("runs");
        opened.ticket.expect("made").password
    };
    let old = ticket().await;
    let new = ticket().await;
    assert!(log_in(&fixture, &spec, &old).await.is_none());
    let _viewer = log_in(&fixture, &spec, &new).await.expect("let in");
    // The daemon learns of the viewer a moment later and revokes the password, which would
    // otherwise be valid for a minute.
    let used_up = async { while log_in(&fixture, &spec, &new).await.is_some() {} };
    tokio::time::timeout(std::time::Duration::from_secs(40), used_up).await.expect("used up");
    assert!(log_in(&fixture, &spec, &ticket().await).await.is_some(), "a second viewer");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn spice_answers_and_gives_tickets_only_if_it_was_started_for_them() {
    let mut fixture = KvmFixture::new();
    for wants_tickets in [false, true] {
        let (spec, disks) = fixture.guest();
        let directory = fixture.base().to_string_lossy().into_owned();
        let spec = with_params(spec, |params| {
            (params.spice_bind, params.one_time_password) = (directory, wants_tickets);
        });
        boot(&fixture, &spec, &disks).await;
        let socket = fixture.base().join(format!("{}.spice", spec.name));
        let mut viewer = UnixStream::connect(socket).await.expect("listens");
        // Version 2.2 and 18 more bytes: no session yet, the main channel, no capabilities.
        let handshake: [&[u8]; 5] = [
            b"REDQ",
            &[2, 0, 0, 0, 2, 0, 0, 0, 18, 0, 0, 0],
            &[0, 0, 0, 0, 1, 0],
            &[0; 8],
            &[18, 0, 0, 0],
        ];
        viewer.write_all(&handshake.concat()).await.expect("greets");
        let mut answer = [0; 20];
        viewer.read_exact(&mut answer).await.expect("answers");
        assert_eq!((&answer[..4], &answer[16..]), (&b"REDQ"[..], &[0; 4][..]));
        let opened = fixture.hypervisor().display().expect("has").open(spec.instance).await;
        assert_eq!(opened.expect("runs").ticket.is_some(), wants_tickets);
    }
}

fn has_certificate_of_2023(store: &std::path::Path) -> bool {
    String::from_utf8_lossy(&std::fs::read(store).expect("reads")).contains("Windows UEFI CA 2023")
}

#[tokio::test]
#[ignore = "needs QEMU and virt-fw-vars"]
async fn a_new_store_gets_the_certificates_of_2023() {
    let mut fixture = KvmFixture::new();
    let (spec, disks, store) = uefi_guest(&mut fixture);
    let spec = with_params(spec, |params| params.firmware = Firmware::UefiSecure);
    let hv = fixture.hypervisor();
    hv.start_paused(&spec, &disks).await.expect("starts");
    assert!(has_certificate_of_2023(&store));
    assert!(hv.guests_lacking_certificates().await.is_empty());
}

#[tokio::test]
#[ignore = "needs QEMU, virt-fw-vars, and the OVMF of Debian 12 or 13"]
async fn an_existing_store_gets_the_certificates_of_2023_only_on_request() {
    let mut fixture = KvmFixture::new();
    let (spec, disks, store) = uefi_guest(&mut fixture);
    let mut old = std::fs::read("/usr/share/OVMF/OVMF_VARS_4M.ms.fd").expect("reads");
    old.resize(4 << 20, 0);
    std::fs::write(&store, &old).expect("writes");
    let spec = with_params(spec, |params| params.firmware = Firmware::UefiSecure);
    let hv = fixture.hypervisor();
    hv.start_paused(&spec, &disks).await.expect("starts");
    assert_eq!(hv.guests_lacking_certificates().await, [spec.instance]);
    hv.kill(spec.instance).await.expect("killed");
    assert!(std::fs::read(&store).expect("reads") == old);

    let spec = with_params(spec, |params| {
        params.firmware = Firmware::UefiSecure;
        params.enroll_certificates = true;
    });
    hv.start_paused(&spec, &disks).await.expect("starts");
    assert!(has_certificate_of_2023(&store));
    assert!(hv.guests_lacking_certificates().await.is_empty());
}
