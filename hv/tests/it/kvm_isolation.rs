//! Tests of the sandbox around a guest's QEMU process. They need root.
//!
//! QEMU's monitor stands in for an attacker who controls the process: it can be told to open any
//! file, with QEMU's own rights.
//!
//! covers: H45 H50 H158

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use gantry_hv::conformance::Bench;
use gantry_hv::kvm::{QmpClient, RunDir};
use gantry_hv::{Device, NewDevice};
use gantry_model::config::{GuestSpec, Volume};
use gantry_model::ids::DiskUuid;
use gantry_model::params::{KvmParams, SecurityModel};
use serde_json::json;

use crate::kvm_bench::KvmBench;
use crate::kvm_guest::{PATIENCE, boot, with};

fn bench() -> KvmBench {
    assert_eq!(gantry_host::accounts::own_uid(), 0, "only root can isolate a guest");
    KvmBench::new()
}

async fn booted(bench: &mut KvmBench, change: impl FnOnce(&mut KvmParams)) -> (GuestSpec, u32) {
    let (spec, disks) = bench.guest();
    let spec = with(spec, change);
    boot(bench, &spec, &disks).await;
    let report = bench.hypervisor().query(spec.instance).await.expect("asks").expect("runs");
    (spec, report.pid.expect("a process"))
}

/// The values of a field of `/proc/PID/status` in all threads, without consecutive duplicates.
fn status(pid: u32, field: &str) -> Vec<String> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("runs").flatten();
    let texts = threads.filter_map(|it| std::fs::read_to_string(it.path().join("status")).ok());
    let line =
        |text: String| text.lines().find_map(|it| Some(it.strip_prefix(field)?.trim().to_owned()));
    let mut values: Vec<_> = texts.filter_map(line).collect();
    values.dedup();
    values
}

/// Returns the files that QEMU can read. Stop the daemon first: the monitor allows one client.
async fn readable<'a>(bench: &KvmBench, spec: &GuestSpec, files: &[&'a Path]) -> Vec<&'a Path> {
    let socket = RunDir::new(bench.base(), spec.instance).qmp();
    let (monitor, _) = QmpClient::connect(&socket, PATIENCE).await.expect("connects");
    let mut found = Vec::new();
    for (n, file) in files.iter().enumerate() {
        let secret = json!({ "qom-type": "secret", "id": format!("s{n}"), "file": file });
        if monitor.execute_raw("object-add", Some(secret), PATIENCE).await.is_ok() {
            found.push(*file);
        }
    }
    found
}

#[tokio::test]
#[ignore = "needs QEMU and root"]
async fn by_default_each_guest_is_a_user_of_its_own_without_privileges() {
    let mut bench = bench();
    let one = booted(&mut bench, |_| {}).await.1;
    let other = booted(&mut bench, |_| {}).await.1;
    for field in ["Uid:", "Gid:"] {
        let ids = status(one, field).join(" ");
        assert!(
            ids.split_whitespace().all(|id| id.parse::<u32>().expect("an id") >= 0x7000_0000),
            "{ids}"
        );
        assert_ne!(status(one, field), status(other, field));
    }
    for (field, expected) in [
        ("CapPrm:", "0000000000000000"),
        ("CapEff:", "0000000000000000"),
        ("NoNewPrivs:", "1"),
        ("Seccomp:", "2"),
    ] {
        assert_eq!(status(one, field), [expected], "{field}");
    }
}

#[tokio::test]
#[ignore = "needs QEMU and root"]
async fn its_world_is_an_empty_directory_that_it_cannot_write_to() {
    let mut bench = bench();
    let pid = booted(&mut bench, |_| {}).await.1;
    for place in ["root", "cwd"].map(|link| format!("/proc/{pid}/{link}/")) {
        assert_eq!(std::fs::read_dir(&place).expect("reads").count(), 0, "{place}");
        let about = std::fs::metadata(&place).expect("is there");
        assert_eq!((about.uid(), about.mode() & 0o022), (0, 0), "{place}");
    }
    let mut open = std::fs::read_dir(format!("/proc/{pid}/fd")).expect("reads").flatten();
    assert!(open.all(|file| !file.path().is_dir()), "an open directory leads out of it");
}

#[tokio::test]
#[ignore = "needs QEMU and root"]
async fn each_model_reaches_only_the_files_that_it_is_meant_to() {
    let mut bench = bench();
    let public = Path::new("/etc/passwd");
    let private = bench.base().join("private");
    std::fs::write(&private, "of another guest").expect("written");
    std::fs::set_permissions(&private, PermissionsExt::from_mode(0o600)).expect("set");
    let cases: [(_, _, _, &[&Path]); 5] = [
        (SecurityModel::None, "", false, &[public, &private]),
        (SecurityModel::User, "nobody", false, &[public]),
        (SecurityModel::User, "nobody", true, &[]),
        (SecurityModel::None, "", true, &[]),
        (SecurityModel::Auto, "", false, &[]),
    ];
    for (model, user, use_chroot, expected) in cases {
        let change = |it: &mut KvmParams| {
            it.security_model = model;
            it.security_domain = user.into();
            it.use_chroot = use_chroot;
        };
        let spec = booted(&mut bench, change).await.0;
        bench.crash();
        assert_eq!(
            readable(&bench, &spec, &[public, &private]).await,
            expected,
            "{model} {use_chroot}"
        );
        bench.restart();
    }
}

#[tokio::test]
#[ignore = "needs QEMU and root"]
async fn a_disk_that_is_taken_from_an_isolated_guest_is_closed() {
    let mut bench = bench();
    let (spec, pid) = booted(&mut bench, |_| {}).await;
    let (mut other, devices) = bench.guest();
    let hv = bench.hypervisor();
    let Device::Path(path) = &devices[0] else { panic!("a file") };
    let is_open = || {
        let mut open = std::fs::read_dir(format!("/proc/{pid}/fd")).expect("reads").flatten();
        open.any(|file| file.path().read_link().is_ok_and(|target| target == *path))
    };
    let uuid = DiskUuid(uuid::Uuid::from_u128(7 << 96));
    let disk = Volume { uuid, instance: spec.instance, index: 1, ..other.disks.remove(0) };
    let hotplug = hv.hotplug().expect("has hotplug");
    hotplug.plug(spec.instance, NewDevice::Disk(disk, devices[0].clone())).await.expect("added");
    assert!(is_open());
    hotplug.unplug(spec.instance, gantry_hv::DeviceId::Disk(uuid)).await.expect("removed");
    assert!(!is_open());
}
