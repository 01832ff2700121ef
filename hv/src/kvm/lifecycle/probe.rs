//! Probes whether KVM really works on this node by booting a tiny guest.
//!
//! Opening /dev/kvm proves little: on some nested and emulated hosts, a guest never gets to its
//! first output. The probe runs once per QEMU binary and daemon.

use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gantry_host::{
    Command, CommandError, CommandRunner, PathList, ProcessIdentity, find_by_arguments, may_execute,
};
use gantry_model::params::KvmParams;

use crate::error::{HvError, io_error};
use crate::kvm::cmdline::cpu::{parse_missing_features, probe_cpu_option};
use crate::kvm::cmdline::{Accelerator, invalid};
use crate::test_guest::{TINY_GUEST_IMAGE, TINY_GUEST_UP};

/// How long the tiny guest may take under KVM. It needs 0.2 s with hardware virtualization. Some
/// nested hosts interpret each instruction, which takes 3 s or more and is slower than TCG. A lower
/// value rejects a working KVM on a loaded host; a higher value accepts an interpreted one.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The interval at which the tiny guest's output is polled.
const PROBE_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long `qemu --version` may take.
const VERSION_TIMEOUT: Duration = Duration::from_secs(20);

/// The size of the probe guest's disk. SeaBIOS refuses to boot from a smaller one.
const PROBE_DISK_BYTES: u64 = 1024 * 1024;

/// The Debian package that contains QEMU.
pub(crate) const QEMU_PACKAGE: &str = "qemu-system-x86";

/// Which accelerator guests get.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AcceleratorChoice {
    /// KVM if the probe guest runs under it, otherwise TCG with a note to the operator.
    #[default]
    Probe,
    /// This accelerator, without a probe.
    Fixed(Accelerator),
}

/// The result of probing a QEMU binary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProbeResult {
    /// The first line of `--version`.
    pub(crate) version: String,
    /// The accelerator that guests get.
    pub(crate) accelerator: Accelerator,
    /// Why KVM is not used.
    pub(crate) note: Option<String>,
    /// KVM accepted the probe guest but was too slow. The node may only have been busy.
    pub(crate) is_kvm_slow: bool,
}

/// Why the probe guest did not run under KVM.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    /// /dev/kvm is missing or inaccessible, or QEMU failed to start.
    #[error("{0}")]
    Unavailable(String),
    /// QEMU runs, but the guest printed nothing in time.
    #[error("a probe guest did not execute within {PROBE_TIMEOUT:?}")]
    TooSlow,
}

fn unavailable_error(reason: impl ToString) -> ProbeError {
    ProbeError::Unavailable(reason.to_string())
}

/// Determines the version and the accelerator. The directory `scratch` is created and removed.
pub(crate) async fn probe(
    runner: &dyn CommandRunner,
    program: &Path,
    choice: AcceleratorChoice,
    scratch: &Path,
) -> Result<ProbeResult, HvError> {
    let version = query_version(runner, program).await?;
    let result_with = |accelerator, note| ProbeResult {
        version: version.clone(),
        accelerator,
        note,
        is_kvm_slow: false,
    };
    match choice {
        AcceleratorChoice::Fixed(Accelerator::Kvm) => Ok(result_with(Accelerator::Kvm, None)),
        AcceleratorChoice::Fixed(Accelerator::Tcg) => {
            let note = "emulated by tcg: kvm is switched off on this node".to_owned();
            Ok(result_with(Accelerator::Tcg, Some(note)))
        }
        AcceleratorChoice::Probe => Ok(match try_kvm(runner, program, scratch).await {
            Ok(()) => result_with(Accelerator::Kvm, None),
            Err(reason) => {
                tracing::info!(%reason, "kvm is not usable, guests will be emulated");
                let note = format!("emulated by tcg: kvm is not usable here ({reason})");
                let is_kvm_slow = matches!(reason, ProbeError::TooSlow);
                ProbeResult { is_kvm_slow, ..result_with(Accelerator::Tcg, Some(note)) }
            }
        }),
    }
}

/// Returns the first line of `--version`, such as `QEMU emulator version 7.2.22 (Debian …)`.
pub(crate) async fn query_version(
    runner: &dyn CommandRunner,
    program: &Path,
) -> Result<String, HvError> {
    let missing = || HvError::ProgramMissing { program: program.to_owned(), package: QEMU_PACKAGE };
    let command = Command::new(program).arg("--version").timeout(VERSION_TIMEOUT);
    let output = match runner.run(command).await {
        Ok(output) => output,
        Err(CommandError::NotFound { .. }) => return Err(missing()),
        Err(source) => {
            let program = program.to_owned();
            return Err(HvError::ProgramBroken { program, source: Box::new(source) });
        }
    };
    Ok(output.text().lines().next().unwrap_or_default().trim().to_owned())
}

/// Boots the tiny guest under KVM. The directory `scratch` is created and removed.
///
/// # Errors
/// `Unavailable` if KVM cannot be used, or `TooSlow` if the guest prints nothing in time.
pub async fn try_kvm(
    runner: &dyn CommandRunner,
    program: &Path,
    scratch: &Path,
) -> Result<(), ProbeError> {
    if let Err(error) = OpenOptions::new().read(true).write(true).open("/dev/kvm") {
        return Err(unavailable_error(format!("/dev/kvm: {error}")));
    }
    let result = boot_under_kvm(runner, program, gantry_host::cpu_level(), scratch).await;
    if let Err(error) = std::fs::remove_dir_all(scratch) {
        tracing::warn!(scratch = %scratch.display(), %error, "could not clean up after a probe");
    }
    result
}

async fn boot_under_kvm(
    runner: &dyn CommandRunner,
    program: &Path,
    cpu_level: u8,
    scratch: &Path,
) -> Result<(), ProbeError> {
    let disk = scratch.join("disk");
    let serial = scratch.join("serial");
    let log = scratch.join("log");
    make_disk(scratch, &disk).map_err(unavailable_error)?;
    let escape = |path: &PathBuf| path.to_string_lossy().replace(',', ",,");
    let output = format!("file:{}", escape(&serial));
    kill_orphaned_probe(&output);
    let command = Command::new(program)
        .args(["-nodefaults", "-no-user-config", "-display", "none"])
        .args(["-accel", "kvm", "-m", "size=16M"])
        .args(["-cpu", &probe_cpu_option(cpu_level)])
        .arg("-drive")
        .arg(format!("file={},format=raw,if=virtio,cache=unsafe", escape(&disk)))
        .arg("-serial")
        .arg(&output);
    // QEMU may exit before it has been identified.
    let spawned = runner.spawn_daemon(command, &log).await;
    let process = ProbeGuest(spawned.map_err(|error| {
        missing_features_error(&log).unwrap_or_else(|| unavailable_error(error))
    })?);
    let wait_for_boot = async {
        loop {
            let console = std::fs::read(&serial).unwrap_or_default();
            if String::from_utf8_lossy(&console).contains(TINY_GUEST_UP) {
                return Ok(());
            }
            if !process.0.is_alive().map_err(unavailable_error)? {
                let stderr = std::fs::read(&log).unwrap_or_default();
                let exited =
                    || unavailable_error(format!("qemu ended: {}", gantry_host::tail(&stderr)));
                return Err(missing_features_error(&log).unwrap_or_else(exited));
            }
            tokio::time::sleep(PROBE_POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(PROBE_TIMEOUT, wait_for_boot).await.unwrap_or(Err(ProbeError::TooSlow))
}

/// Returns an error if QEMU's log says that KVM lacks CPU features.
fn missing_features_error(log: &Path) -> Option<ProbeError> {
    let stderr = std::fs::read_to_string(log).ok()?;
    let missing = parse_missing_features(&stderr).join(", ");
    (!missing.is_empty())
        .then(|| unavailable_error(format!("it hides {missing} of this processor from guests")))
}

/// Kills the probe guest of a daemon that died during its probe. Nothing else would stop it.
fn kill_orphaned_probe(output: &str) {
    let ended = find_by_arguments(&["-serial", output])
        .and_then(|found| found.iter().try_for_each(|process| process.kill().map(drop)));
    if let Err(error) = ended {
        tracing::warn!(%error, "could not look for a former probe guest");
    }
}

/// The process of a probe guest, which is killed on drop.
struct ProbeGuest(ProcessIdentity);

impl Drop for ProbeGuest {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill() {
            tracing::warn!(pid = self.0.pid, %error, "could not end a probe guest");
        }
    }
}

fn make_disk(scratch: &Path, disk: &Path) -> Result<(), HvError> {
    std::fs::create_dir_all(scratch).map_err(io_error("create", scratch))?;
    std::fs::write(disk, TINY_GUEST_IMAGE).map_err(io_error("write", disk))?;
    let file = OpenOptions::new().write(true).open(disk).map_err(io_error("open", disk))?;
    file.set_len(PROBE_DISK_BYTES).map_err(io_error("extend", disk))
}

/// The programs that may run guests if the administrator has not written a list: the QEMU paths of
/// Debian and Fedora, including the default of `kvm_path`.
const DEFAULT_PROGRAMS: [&str; 3] =
    ["/usr/bin/qemu-system-x86_64", "/usr/bin/kvm", "/usr/libexec/qemu-kvm"];

/// An installed program that the node's administrator allows to run guests. A guest's `kvm_path` is
/// only ever executed through this type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Program(PathBuf);

impl Program {
    /// Checks the program that a guest's `kvm_path` names.
    pub(crate) fn from_path(path: &str, allowed: &PathList) -> Result<Self, HvError> {
        let program = PathBuf::from(path);
        let listed = read_allowed_programs(allowed)?;
        if !listed.contains(&program) {
            let file = allowed.file().display();
            let listed = gantry_host::format_paths(&listed);
            let accepted = format!("a program allowed by the node's {file}: {listed}");
            return Err(invalid("kvm_path", path, &accepted));
        }
        if !may_execute(&program) {
            return Err(HvError::ProgramMissing { program, package: QEMU_PACKAGE });
        }
        Ok(Self(program))
    }

    /// Returns the first allowed program that is installed.
    pub(crate) fn find_first_installed(allowed: &PathList) -> Result<Self, HvError> {
        let mut listed = read_allowed_programs(allowed)?.into_iter();
        match listed.find(|program| may_execute(program)) {
            Some(program) => Ok(Self(program)),
            None => Self::from_path(&KvmParams::default().kvm_path, allowed),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

fn read_allowed_programs(allowed: &PathList) -> Result<Vec<PathBuf>, HvError> {
    let listed = allowed.read().map_err(io_error("read", allowed.file()))?;
    Ok(listed.unwrap_or_else(|| DEFAULT_PROGRAMS.map(PathBuf::from).to_vec()))
}

#[cfg(test)]
mod tests {
    use gantry_host::RealRunner;

    use super::*;

    #[tokio::test]
    async fn probe_kills_the_guest_left_by_a_dead_daemon() {
        let scratch = tempfile::tempdir().expect("tempdir");
        let serial = format!("file:{}", scratch.path().join("serial").display());
        let command = Command::new("/bin/sh").args(["-c", "kill -STOP $$", "-serial", &serial]);
        let log = scratch.path().join("orphan");
        let orphan = ProbeGuest(RealRunner.spawn_daemon(command, &log).await.expect("starts"));

        let result = boot_under_kvm(&RealRunner, Path::new("/bin/false"), 1, scratch.path()).await;

        result.expect_err("that is not QEMU");
        assert!(orphan.0.wait_gone(Duration::from_secs(60)).await.expect("/proc"));
    }

    /// Probes a fake QEMU that acts like a nested KVM with only the baseline x86-64 features.
    async fn boot_on_baseline_kvm(cpu_level: u8) -> Result<(), ProbeError> {
        let scratch = tempfile::tempdir().expect("tempdir");
        let script = format!(
            r#"#!/bin/sh
case "$*" in *+pni*enforce=on*)
    echo "qemu: warning: host doesn't support requested feature: CPUID.01H:ECX.pni [bit 0]" >&2
    exit 1
esac
for last; do :; done
echo '{TINY_GUEST_UP}' > "${{last#file:}}"
kill -STOP $$
"#
        );
        // A shell writes the file, because it cannot be executed while this process has it open.
        let program = scratch.path().join("qemu");
        let write = r#"printf %s "$1" > "$0" && chmod +x "$0""#;
        let install = Command::new("/bin/sh").args(["-c", write]).arg(&program).arg(script);
        RealRunner.run(install).await.expect("the script is written");
        boot_under_kvm(&RealRunner, &program, cpu_level, scratch.path()).await
    }

    #[tokio::test]
    async fn kvm_that_hides_basic_features_of_the_processor_is_not_used() {
        let error = boot_on_baseline_kvm(3).await.expect_err("default guests could not start");

        assert_eq!(error.to_string(), "it hides pni of this processor from guests");
    }

    #[tokio::test]
    async fn kvm_need_not_offer_what_the_processor_lacks() {
        boot_on_baseline_kvm(1).await.expect("the guest runs");
    }
}
