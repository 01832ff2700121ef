//! Tests of the KVM hypervisor for failures that only a real QEMU can produce.
//!
//! covers: H1 H6 H32 H130 H132 H136 H138 H150 H157 H167 H170

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;

use gantry_host::{Command, CommandRunner, ProcessIdentity, RealRunner, find_by_arguments};
use gantry_hv::conformance::Fixture;
use gantry_hv::kvm::{Accelerator, AcceleratorChoice, KvmConfig, KvmHypervisor};
use gantry_hv::{GuestChange, GuestIntent, HvError, Hypervisor, StoppedBy};
use gantry_model::config::{GuestSpec, Nic};
use gantry_model::errors::FaultCode;
use gantry_model::ids::InstanceUuid;
use gantry_model::params::{DiskType, KvmParams, RebootBehavior, SecurityModel};
use gantry_model::rpc::calls::{InstanceStart, Recovery};
use gantry_model::rpc::report::GuestState;
use uuid::Uuid;

use crate::kvm_fixture::KvmFixture;
use crate::kvm_guest::{TEST_TIMEOUT, boot, with_params};

fn run_dir(fixture: &KvmFixture, instance: InstanceUuid) -> PathBuf {
    fixture.base().join("run/kvm").join(instance.to_string())
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_failed_start_reports_qemus_error_and_leaves_nothing() {
    let mut fixture = KvmFixture::new();
    let (good, disks) = fixture.guest();
    let bad = with_params(good.clone(), |params| params.kvm_extra = "-device nosuch".into());
    let hv = fixture.hypervisor();
    let mut events = hv.events();
    let error = hv.start(&bad, &disks).await.expect_err("no such device");
    assert!(error.to_string().contains("not a valid device model"), "{error}");
    assert_eq!(hv.list().await.expect("lists").guests, []);
    assert!(events.try_recv().is_err(), "it never ran");
    hv.start(&good, &disks).await.expect("the next start is not hindered");
    hv.kill(good.instance).await.expect("killed");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn two_guests_cannot_have_the_same_disk() {
    let mut fixture = KvmFixture::new();
    let (first, disks) = fixture.guest();
    let (second, _) = fixture.guest();
    boot(&fixture, &first, &disks).await;
    let hv = fixture.hypervisor();
    let error = hv.start(&second, &disks).await.expect_err("qemu locks its images");
    assert!(error.to_string().contains("lock"), "{error}");
    assert_eq!(hv.list().await.expect("lists").guests.len(), 1);
    hv.kill(first.instance).await.expect("killed");
}

/// Makes `path` the only program that may run guests.
fn allow_program(fixture: &KvmFixture, path: &str) {
    std::fs::write(fixture.base().join("guest-programs"), path).expect("writes");
}

/// Writes an executable shell script and returns its path.
fn write_script(fixture: &KvmFixture, name: &str, script: &str) -> String {
    let path = fixture.base().join(name);
    std::fs::write(&path, format!("#!/bin/sh\n{script}\n")).expect("writes");
    let executable = std::fs::Permissions::from_mode(0o755);
    std::fs::set_permissions(&path, executable).expect("permitted");
    path.to_string_lossy().into_owned()
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_missing_program_names_its_package() {
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    let spec = with_params(spec, |params| params.kvm_path = "/nonexistent/qemu".into());
    allow_program(&fixture, "/nonexistent/qemu");
    let hv = fixture.hypervisor();
    let started = hv.start(&spec, &disks).await.err();
    let validated = hv.validate(&spec).await.err();
    for error in [started, validated] {
        let error = error.expect("not there");
        let text = "/nonexistent/qemu is not installed; install the package qemu-system-x86";
        assert_eq!(error.to_string(), text);
        assert_eq!(error.code(), FaultCode::EnvironmentError);
    }
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_program_that_the_node_does_not_allow_is_never_executed() {
    let mut fixture = KvmFixture::new();
    let trace = fixture.base().join("executed");
    let program = write_script(&fixture, "qemu", &format!("touch {}", trace.display()));
    let (spec, disks) = fixture.guest();
    let spec = with_params(spec, |params| params.kvm_path.clone_from(&program));
    for list in [None, Some("/usr/bin/kvm"), Some("")] {
        if let Some(list) = list {
            allow_program(&fixture, list);
        }
        let hv = fixture.hypervisor();
        let started = hv.start(&spec, &disks).await.err();
        for error in [started, hv.validate(&spec).await.err()] {
            let error = error.expect("refused");
            assert_eq!(error.code(), FaultCode::WrongInput);
            let text = error.to_string();
            assert!(text.contains("kvm_path") && text.contains("guest-programs"), "{text}");
        }
    }
    assert!(!trace.exists());
    allow_program(&fixture, &program);
    fixture.hypervisor().validate(&spec).await.expect("allowed, and says nothing of a version");
    assert!(trace.exists(), "the same program, once it is allowed");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_directory_too_long_for_sockets_is_refused_before_anything_happens() {
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    let base = fixture.base().join("d".repeat(60));
    let hv = KvmHypervisor::new(KvmConfig { base: base.clone(), ..fixture.config() });
    let error = hv.start(&spec, &disks).await.expect_err("too long");
    assert!(matches!(error, HvError::SocketPathTooLong { .. }), "{error}");
    assert!(!base.exists());
    let facts = hv.node_facts().await;
    assert!(!facts.usable && facts.version.contains("shorter directory"), "{facts:?}");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_missing_disk_is_rejected_before_anything_happens() {
    let mut fixture = KvmFixture::new();
    let (spec, _) = fixture.guest();
    let disks = [gantry_hv::Device::Path(fixture.base().join("missing"))];
    let error = fixture.hypervisor().start(&spec, &disks).await.expect_err("missing");
    assert!(error.to_string().contains("missing"), "{error}");
    let record = [gantry_hv::Device::Record];
    let error = fixture.hypervisor().start(&spec, &record).await.expect_err("a fake disk");
    assert_eq!(error.code(), FaultCode::WrongInput, "{error}");
    assert!(!run_dir(&fixture, spec.instance).exists());
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_without_acpi_is_killed_without_a_shutdown_request() {
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    let spec = with_params(spec, |params| params.acpi = false);
    boot(&fixture, &spec, &disks).await;
    let stopped =
        fixture.hypervisor().stop(spec.instance, TEST_TIMEOUT.into()).await.expect("stops");
    assert_eq!(stopped, StoppedBy::KilledImmediately);
}

// covers: H53 H134
#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_that_a_reset_would_end_is_not_reset() {
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    let spec = with_params(spec, |params| params.reboot_behavior = RebootBehavior::Exit);
    boot(&fixture, &spec, &disks).await;
    let hv = fixture.hypervisor();
    let error = hv.reset(spec.instance, Uuid::nil()).await.expect_err("it would end");
    assert!(error.to_string().contains("reboot_behavior=exit"), "{error}");
    let report = hv.query(spec.instance).await.expect("asks").expect("runs on");
    assert!(report.ends_on_reset);
    hv.kill(spec.instance).await.expect("killed");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn there_is_no_console_without_serial_console() {
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    let spec = with_params(spec, |params| params.serial_console = false);
    let hv = fixture.hypervisor();
    hv.start(&spec, &disks).await.expect("starts");
    let error = hv.console(spec.instance).await.err().expect("none");
    assert!(matches!(error, HvError::NoConsole { .. }), "{error}");
    hv.kill(spec.instance).await.expect("killed");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn other_disks_machines_and_interfaces_boot_too() {
    let mut fixture = KvmFixture::new();
    let changes: [fn(&mut KvmParams); 3] = [
        |params| params.disk_type = DiskType::Ide,
        |params| params.machine_version = "q35".into(),
        |params| {
            params.disk_type = DiskType::Ide;
            params.machine_version = "q35".into();
        },
    ];
    for change in changes {
        let (spec, disks) = fixture.guest();
        let mut spec = with_params(spec, change);
        let uuid = gantry_model::ids::NicUuid(Uuid::from_u128(3));
        spec.nics = vec![Nic::new(uuid, "aa:00:00:00:00:01".parse().expect("valid"))];
        boot(&fixture, &spec, &disks).await;
        let stopped =
            fixture.hypervisor().stop(spec.instance, TEST_TIMEOUT.into()).await.expect("stops");
        assert_eq!(stopped, StoppedBy::Guest, "acpi works there too");
    }
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn the_death_of_qemu_emits_an_event() {
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    boot(&fixture, &spec, &disks).await;
    let hv = fixture.hypervisor();
    let mut events = hv.events();
    let report = hv.query(spec.instance).await.expect("asks").expect("runs");
    fixture.kill_externally(&report).await;
    let exited = async {
        loop {
            if let GuestChange::Exited { .. } = events.recv().await.expect("goes on").change {
                return;
            }
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, exited).await.expect("told");
    assert_eq!(hv.query(spec.instance).await.expect("asks"), None);
}

/// Any user can read QEMU's command line and start a process with the same arguments.
#[tokio::test]
#[ignore = "needs QEMU"]
#[expect(clippy::disallowed_methods, reason = "the process must run until the test ends")]
async fn a_process_with_the_arguments_of_a_guest_is_no_guest() {
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    boot(&fixture, &spec, &disks).await;
    let pid_file = run_dir(&fixture, spec.instance).join("pid");
    let mut impostor = std::process::Command::new("/bin/sh")
        .args(["-c", "read _", "sh", "-pidfile", &pid_file.to_string_lossy()])
        .stdin(std::process::Stdio::piped())
        .spawn()
        .expect("runs");
    let report = fixture.hypervisor().query(spec.instance).await.expect("asks").expect("runs");
    fixture.crash();
    let guest =
        ProcessIdentity::from_pid(report.pid.expect("has one")).expect("proc").expect("runs");
    guest.kill().expect("killed");
    guest.wait_gone(TEST_TIMEOUT).await.expect("proc");
    fixture.restart();
    assert_eq!(fixture.hypervisor().query(spec.instance).await.expect("asks"), None);
    drop(impostor.stdin.take());
    impostor.wait().expect("ends");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_hung_qemu_is_still_reported_and_can_be_killed() {
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    boot(&fixture, &spec, &disks).await;
    let hv = fixture.hypervisor();
    let pid = hv.query(spec.instance).await.expect("asks").expect("runs").pid.expect("has one");
    let hang = Command::new("/bin/kill").args(["-STOP", &pid.to_string()]);
    RealRunner.run(hang).await.expect("stopped");
    let report = hv.query(spec.instance).await.expect("asks").expect("exists");
    assert_eq!(report.state, GuestState::Running);
    hv.kill(spec.instance).await.expect("killed");
    assert_eq!(ProcessIdentity::from_pid(pid).expect("proc"), None);
}

/// The node may be swapping or waiting for a disk. A failed shutdown request must not kill QEMU.
#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_whose_qemu_does_not_answer_gets_the_full_timeout() {
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    boot(&fixture, &spec, &disks).await;
    let hv = fixture.hypervisor();
    let pid = hv.query(spec.instance).await.expect("asks").expect("runs").pid.expect("has one");
    let signal = |name: &str| Command::new("/bin/kill").args([name, &pid.to_string()]);
    RealRunner.run(signal("-STOP")).await.expect("stopped");
    let (stopped, ()) = tokio::join!(hv.stop(spec.instance, TEST_TIMEOUT.into()), async {
        // The query runs once the shutdown request has gone unanswered.
        hv.query(spec.instance).await.expect("asks").expect("exists");
        RealRunner.run(signal("-CONT")).await.expect("goes on");
    });
    assert_eq!(stopped.expect("stops"), StoppedBy::Guest);
}

/// QEMU is in this state for a moment before it exits, and forever with `-no-shutdown`.
#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_powered_off_guest_whose_qemu_still_runs_has_shut_down() {
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    let spec = with_params(spec, |params| params.kvm_extra = "-no-shutdown".into());
    boot(&fixture, &spec, &disks).await;
    let stopped =
        fixture.hypervisor().stop(spec.instance, TEST_TIMEOUT.into()).await.expect("stops");
    assert_eq!(stopped, StoppedBy::Guest);
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_whose_identity_was_not_written_is_found_by_its_command_line() {
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    boot(&fixture, &spec, &disks).await;
    fixture.crash();
    std::fs::remove_file(run_dir(&fixture, spec.instance).join("process")).expect("was there");
    fixture.restart();
    let hv = fixture.hypervisor();
    let intent = InstanceStart { spec: spec.clone(), paused: false };
    let recovered = hv.recover(GuestIntent::Start(&intent)).await;
    assert!(matches!(recovered, Recovery::Done(_)), "it executes: {recovered:?}");
    hv.start(&spec, &disks).await.expect("runs already");
    let pid_file = run_dir(&fixture, spec.instance).join("pid");
    let processes = find_by_arguments(&["-pidfile", &pid_file.to_string_lossy()]).expect("proc");
    assert_eq!(processes.len(), 1);
    hv.kill(spec.instance).await.expect("killed");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_whose_record_is_unreadable_is_not_started_again() {
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    boot(&fixture, &spec, &disks).await;
    fixture.crash();
    std::fs::write(run_dir(&fixture, spec.instance).join("spec"), b"\xc1").expect("writes");
    fixture.restart();
    let hv = fixture.hypervisor();
    let error = hv.start(&spec, &disks).await.expect_err("something runs");
    assert!(matches!(error, HvError::Unrecorded { .. }), "{error}");
    let intent = InstanceStart { spec, paused: false };
    let recovered = hv.recover(GuestIntent::Start(&intent)).await;
    assert!(matches!(recovered, Recovery::Unknown(_)), "{recovered:?}");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn the_run_directory_is_private_and_is_cleaned_when_the_guest_ends() {
    use std::os::unix::fs::PermissionsExt;
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    boot(&fixture, &spec, &disks).await;
    let dir = run_dir(&fixture, spec.instance);
    let mode = std::fs::metadata(&dir).expect("is there").permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
    fixture.hypervisor().kill(spec.instance).await.expect("killed");
    let entries = std::fs::read_dir(&dir).expect("lists");
    let mut remaining: Vec<_> = entries.map(|entry| entry.expect("lists").file_name()).collect();
    remaining.sort();
    assert_eq!(remaining, ["console", "ended", "spec"]);
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn emulation_is_reported_in_facts_warnings_and_notes() {
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    let hv = fixture.hypervisor();
    let facts = hv.node_facts().await;
    assert!(facts.usable && facts.version.contains("QEMU"), "{facts:?}");
    assert_eq!(facts.accelerator, "tcg");
    let warnings = hv.validate(&spec).await.expect("can run");
    let started = hv.start(&spec, &disks).await.expect("starts");
    for notes in [&facts.notes, &warnings, &started.notes] {
        assert!(notes[0].starts_with("emulated by tcg"), "{notes:?}");
    }
    hv.kill(spec.instance).await.expect("killed");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn kvm_is_chosen_only_if_the_probe_guest_runs() {
    let fixture = KvmFixture::new();
    let accelerator = AcceleratorChoice::Probe;
    let hv: Arc<dyn Hypervisor> =
        Arc::new(KvmHypervisor::new(KvmConfig { accelerator, ..fixture.config() }));
    let facts = hv.node_facts().await;
    if facts.accelerator == "kvm" {
        assert_eq!(facts.notes, Vec::<String>::new());
    } else {
        eprintln!("here: {:?}", facts.notes);
        assert_eq!(facts.accelerator, "tcg");
        assert!(facts.notes[0].contains("kvm is not usable here"), "{:?}", facts.notes);
    }
    assert_eq!(hv.node_facts().await, facts);
    let scratch = fixture.base().join("run/kvm-probe");
    assert!(!scratch.exists(), "cleaned up");
    let serial = format!("file:{}", scratch.join("serial").display());
    let probes = find_by_arguments(&["-serial", &serial]).expect("proc");
    let gone = async {
        for process in probes {
            process.wait_gone(TEST_TIMEOUT).await.expect("proc");
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, gone).await.expect("no probe guest is left");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_program_without_kvm_is_noticed_by_the_probe() {
    let mut fixture = KvmFixture::new();
    // This program prints a version like QEMU, but exits when it is asked to run a guest.
    let script = "[ \"$1\" = --version ] && echo 'QEMU emulator 0' && exit 0\n\
                  echo 'no kvm in here' >&2; exit 1";
    let program = write_script(&fixture, "qemu", script);
    allow_program(&fixture, &program);
    let (spec, disks) = fixture.guest();
    let spec = with_params(spec, |params| params.kvm_path = program);
    let accelerator = AcceleratorChoice::Probe;
    let hv = KvmHypervisor::new(KvmConfig { accelerator, ..fixture.config() });
    let warnings = hv.validate(&spec).await.expect("it might run");
    let warning = warnings.last().expect("one");
    assert!(warning.starts_with("emulated by tcg: kvm is not usable here"), "{warning}");
    let error = hv.start(&spec, &disks).await.expect_err("it cannot run");
    let mut chain = error.to_string();
    if let Some(source) = std::error::Error::source(&error) {
        chain.push_str(&source.to_string());
    }
    assert!(chain.contains("no kvm in here"), "{chain}");
    assert_eq!(hv.list().await.expect("lists").guests, []);
    let fixed = AcceleratorChoice::Fixed(Accelerator::Kvm);
    let hv = KvmHypervisor::new(KvmConfig { accelerator: fixed, ..fixture.config() });
    assert_eq!(hv.validate(&spec).await.expect("as told"), Vec::<String>::new());
}

/// The real user id of a process, from `/proc`.
fn uid_of(pid: u32) -> u32 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("it lives");
    let line = status.lines().find(|line| line.starts_with("Uid:")).expect("it has a user");
    line.split_whitespace().nth(1).expect("a number").parse().expect("a number")
}

// covers: H45 H46
#[tokio::test]
#[ignore = "needs QEMU and root"]
async fn a_guest_runs_as_its_configured_user() {
    let mut fixture = KvmFixture::new();
    assert_eq!(gantry_host::accounts::own_uid(), 0, "only root can start guests as another user");
    let nobody = gantry_host::accounts::look_up_account_by_name("nobody").expect("looked up");
    let nobody = nobody.expect("every machine has it").uid;
    let (spec, disks) = fixture.guest();
    let spec = with_params(spec, |params| {
        params.security_model = SecurityModel::User;
        params.security_domain = "nobody".into();
    });
    boot(&fixture, &spec, &disks).await;
    let hv = fixture.hypervisor();
    let report = hv.list().await.expect("lists").guests.remove(0);
    assert_eq!(uid_of(report.pid.expect("a process")), nobody);
    // The guest can be killed like any other, and restarted despite the files that it left.
    hv.kill(spec.instance).await.expect("killed");
    boot(&fixture, &spec, &disks).await;
    hv.kill(spec.instance).await.expect("killed");
}

// covers: H45
#[tokio::test]
#[ignore = "needs QEMU and root"]
async fn each_guest_gets_a_different_user_from_the_pool() {
    let mut fixture = KvmFixture::new();
    assert_eq!(gantry_host::accounts::own_uid(), 0, "only root can start guests as another user");
    // Every machine has accounts with low uids, although their names differ.
    let pool = vec![(1, 20)];
    let hv = fixture.hypervisor();
    let mut users = Vec::new();
    for _ in 0..2 {
        let (spec, disks) = fixture.guest();
        let spec = GuestSpec { uid_pool: pool.clone(), ..spec };
        let spec = with_params(spec, |params| params.security_model = SecurityModel::Pool);
        boot(&fixture, &spec, &disks).await;
        let guests = hv.list().await.expect("lists").guests;
        let report = guests.into_iter().find(|guest| guest.instance == spec.instance);
        users.push(uid_of(report.and_then(|report| report.pid).expect("a process")));
    }
    assert!(users.iter().all(|uid| (1..=20).contains(uid)), "{users:?}");
    assert_ne!(users[0], users[1]);
    // If the pool is exhausted, the start fails before anything happens.
    let (spec, disks) = fixture.guest();
    let spec = GuestSpec { uid_pool: users.iter().map(|uid| (*uid, *uid)).collect(), ..spec };
    let spec = with_params(spec, |params| params.security_model = SecurityModel::Pool);
    let error = hv.start(&spec, &disks).await.expect_err("refused");
    assert!(error.to_string().contains("no account of the pool is free"), "{error}");
    assert!(!run_dir(&fixture, spec.instance).exists(), "nothing has happened");
    for guest in hv.list().await.expect("lists").guests {
        hv.kill(guest.instance).await.expect("killed");
    }
}

// covers: H45 H46
#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_missing_user_does_not_fall_back_to_root() {
    let mut fixture = KvmFixture::new();
    for (model, domain, named) in [
        (SecurityModel::User, "gantry-no-such-user", "gantry-no-such-user"),
        (SecurityModel::Pool, "", "pool"),
    ] {
        let (spec, disks) = fixture.guest();
        let spec = with_params(spec, |params| {
            params.security_model = model;
            params.security_domain = domain.into();
        });
        let error = fixture.hypervisor().start(&spec, &disks).await.expect_err("refused");
        assert_eq!(error.code(), FaultCode::WrongInput, "{error}");
        assert!(error.to_string().contains(named) || !domain.is_empty(), "{error}");
        assert!(!run_dir(&fixture, spec.instance).exists(), "nothing has happened");
    }
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn the_last_output_of_a_guest_survives_the_daemon() {
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    boot(&fixture, &spec, &disks).await;
    fixture.hypervisor().kill(spec.instance).await.expect("killed");
    fixture.crash();
    fixture.restart();
    let hv = fixture.hypervisor();
    let output = hv.capabilities().console.expect("has one").last_output(spec.instance).await;
    assert!(output.starts_with(gantry_hv::test_guest::TINY_GUEST_UP.as_bytes()), "{output:?}");
}
