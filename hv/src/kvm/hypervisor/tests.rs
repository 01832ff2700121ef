//! Tests for listing guests, pruning their records and interpreting QEMU's run states.

use std::path::Path;

use gantry_model::formats::Version;
use gantry_model::ids::RunEpoch;
use gantry_model::names::InstanceName;
use gantry_model::units::MiB;
use uuid::Uuid;

use super::*;
use crate::kvm::{Accelerator, GuestRecord};

fn record(n: u128) -> GuestRecord {
    let spec = GuestSpec {
        instance: InstanceUuid(Uuid::from_u128(n)),
        name: InstanceName::new("a").expect("a name"),
        hvparams: KvmParams::default().into(),
        memory: MiB(1),
        vcpus: 1,
        disks: Vec::new(),
        nics: Vec::new(),
        epoch: RunEpoch(1),
        network_port: None,
        tags: Vec::new(),
        uid_pool: Vec::new(),
        limits: Default::default(),
        networks: Default::default(),
        machine: Default::default(),
        dimms: Vec::new(),
        balloon: None,
        cpu_level: 0,
        cloud_init: None,
        host_key_seed: Default::default(),
        pci_devices: Vec::new(),
        pci_pools: Default::default(),
        metadata: None,
    };
    GuestRecord {
        version: Version,
        spec,
        accelerator: Accelerator::Tcg,
        notes: Vec::new(),
        paused: false,
        incoming: false,
        disk_ops: crate::kvm::DiskOperations::default(),
        marker: Uuid::nil(),
        isolation: Default::default(),
        has_iothread: false,
        lacks_certificates: false,
        pci: Vec::new(),
    }
}

#[tokio::test]
async fn oldest_exit_records_are_pruned() {
    // Prefer tmpfs, where syncing a few thousand small files costs nothing.
    let shm = Path::new("/dev/shm");
    let parent = if shm.is_dir() { shm.to_owned() } else { std::env::temp_dir() };
    let base = tempfile::tempdir_in(parent).expect("tempdir");
    let n_guests = ENDED_GUESTS_MAX as u128 + 3;
    for n in 0..n_guests {
        let record = record(n);
        let dir = RunDir::new(base.path(), record.spec.instance);
        dir.begin_start(&record).expect("written");
        dir.record_exit(record.spec.epoch).expect("written");
    }
    let hv = KvmHypervisor::new(KvmConfig::new(base.path()));
    assert_eq!(hv.list().await.expect("lists").guests, []);
    let remaining = RunDir::list(base.path()).expect("lists");
    assert_eq!(remaining.len(), ENDED_GUESTS_MAX);
    let newest = InstanceUuid(Uuid::from_u128(n_guests - 1));
    assert!(remaining.iter().any(|dir| dir.instance() == newest));
    assert!(hv.slots.lock().is_empty(), "nor are their locks kept");
}

#[test]
fn a_permit_counts_as_used_after_a_reboot() {
    let base = tempfile::tempdir().expect("tempdir");
    let record = record(1);
    let dir = RunDir::new(base.path(), record.spec.instance);
    for has_rebooted in [true, false] {
        let own = gantry_host::ProcessIdentity::from_pid(std::process::id()).expect("asks");
        let mut process = own.expect("lives");
        if has_rebooted {
            process.boot_id = "earlier".to_owned();
        }
        dir.begin_start(&record).expect("written");
        dir.write_permit(&process).expect("written");
        assert_eq!(dir.record_exit(record.spec.epoch).expect("written").executed, has_rebooted);
    }
}

#[test]
fn unknown_run_state_counts_as_running() {
    use crate::kvm::lifecycle::watch::to_guest_state;
    let state_for =
        |word: &str| to_guest_state(&serde_json::from_value(word.into()).expect("any word"));
    assert_eq!(state_for("running"), GuestState::Running);
    assert_eq!(state_for("prelaunch"), GuestState::Paused);
    assert_eq!(state_for("guest-panicked"), GuestState::Crashed);
    assert_eq!(state_for("io-error"), GuestState::IoError);
    assert_eq!(state_for("suspended"), GuestState::Suspended);
    assert_eq!(state_for("a state of the future"), GuestState::Running);
}

/// Creates the record of a guest, and a live process that stands in for its QEMU.
#[expect(
    clippy::disallowed_methods,
    reason = "the stand-in for QEMU must be an unsupervised process"
)]
fn spawn_fake_guest(base: &Path, n: u128) -> (RunDir, std::process::Child) {
    let record = record(n);
    let dir = RunDir::new(base, record.spec.instance);
    dir.begin_start(&record).expect("written");
    let process = std::process::Command::new("sleep").arg("600").spawn().expect("runs");
    let identity = gantry_host::ProcessIdentity::from_pid(process.id()).expect("asks");
    dir.mark_executing(&identity.expect("lives")).expect("written");
    (dir, process)
}

#[tokio::test]
async fn unreadable_guests_are_reported_and_the_others_are_still_listed() {
    let base = tempfile::tempdir().expect("tempdir");
    let guests: Vec<_> = (1..=5).map(|n| spawn_fake_guest(base.path(), n)).collect();
    let damage = |n: usize, file: &str| {
        std::fs::write(guests[n].0.path().join(file), b"\xc1").expect("written");
    };
    damage(1, "spec");
    damage(2, "process");
    std::fs::remove_file(guests[3].0.path().join("spec")).expect("was there");
    let hv = KvmHypervisor::new(KvmConfig::new(base.path()));
    let listing = hv.list().await.expect("a list");
    let id = |n: usize| guests[n].0.instance();
    let listed: Vec<_> = listing.guests.iter().map(|guest| guest.instance).collect();
    assert_eq!(listed, [id(0), id(4)]);
    let unreadable: Vec<_> = listing.unreadable.keys().copied().collect();
    assert_eq!(unreadable, [id(1), id(2), id(3)]);
    for (n, expected) in [(1, guests[1].1.id()), (3, guests[3].1.id())] {
        let error = &listing.unreadable[&id(n)];
        assert!(
            matches!(error, HvError::Unrecorded { pid, .. } if *pid == expected),
            "{n}: {error:?}"
        );
    }
    let error = gantry_wire::ErrorChain(&listing.unreadable[&id(2)]).to_string();
    assert!(error.starts_with("could not decode ") && error.contains("/process: "), "{error}");
    for (_, mut process) in guests {
        process.kill().expect("killed");
        process.wait().expect("ended");
    }
}

/// The monitors accept connections but never answer.
#[tokio::test(start_paused = true)]
async fn one_hung_monitor_neither_fails_a_list_nor_delays_it_for_long() {
    let base = tempfile::tempdir().expect("tempdir");
    let mut processes = Vec::new();
    let mut listeners = Vec::new();
    for n in 1..=3 {
        let (dir, process) = spawn_fake_guest(base.path(), n);
        listeners.push(std::os::unix::net::UnixListener::bind(dir.qmp_socket()).expect("binds"));
        processes.push(process);
    }
    let hv = KvmHypervisor::new(KvmConfig::new(base.path()));
    let started = tokio::time::Instant::now();
    let listed = hv.list().await.expect("a list").guests;
    assert!(started.elapsed() < LIST_TIMEOUT * 2, "not all at once: {:?}", started.elapsed());
    let listed: Vec<_> =
        listed.iter().map(|guest| (guest.instance.0.as_u128(), guest.pid)).collect();
    let expected: Vec<_> =
        (1_u128..).zip(&processes).map(|(n, process)| (n, Some(process.id()))).collect();
    assert_eq!(listed, expected);
    for mut process in processes {
        process.kill().expect("killed");
        process.wait().expect("ended");
    }
}

#[tokio::test]
#[expect(
    clippy::disallowed_methods,
    reason = "the stand-in for QEMU must be an unsupervised process"
)]
async fn a_guest_whose_directory_is_lost_is_found_by_its_process() {
    let base = tempfile::tempdir().expect("tempdir");
    let dir = RunDir::new(base.path(), record(1).spec.instance);
    let mut process = std::process::Command::new("sh")
        .args(["-c", "echo; read line", "sh", "-pidfile"])
        .arg(dir.pid_file())
        .stdout(std::process::Stdio::piped())
        .stdin(std::process::Stdio::piped())
        .spawn()
        .expect("runs");
    // /proc shows its arguments only once the shell has started.
    let mut output = process.stdout.take().expect("piped");
    std::io::Read::read_exact(&mut output, &mut [0]).expect("it prints a line");
    let hv = KvmHypervisor::new(KvmConfig::new(base.path()));
    assert!(hv.list().await.expect("lists").unreadable.contains_key(&dir.instance()));
    let found = hv.query(dir.instance()).await;
    assert!(matches!(found, Err(HvError::Unrecorded { pid, .. }) if pid == process.id()));
    let other = hv.query(record(2).spec.instance).await;
    assert!(matches!(other, Ok(None)));
    drop(process.stdin.take());
    process.wait().expect("ends");
}

#[tokio::test]
async fn an_upgrade_of_qemu_is_noticed_without_a_restart() {
    let base = tempfile::tempdir().expect("tempdir");
    let qemu = base.path().join("qemu");
    std::fs::write(base.path().join(PROGRAMS_FILE), format!("{}\n", qemu.display()))
        .expect("written");
    let accelerator = AcceleratorChoice::Fixed(crate::kvm::Accelerator::Tcg);
    let hv = KvmHypervisor::new(KvmConfig { accelerator, ..KvmConfig::new(base.path()) });
    for version in ["10", "11"] {
        // A shell writes the file, because it cannot be executed while this process has it open.
        let install = r#"printf '#!/bin/sh\necho %s' $1 >"$0"; chmod +x "$0"; touch -d @$1 "$0""#;
        let install = gantry_host::Command::new("/bin/sh").args(["-c", install]).arg(&qemu);
        RealRunner.run(install.arg(version)).await.expect("installed");
        assert_eq!(hv.node_facts().await.version, version);
    }
}
