//! Whether KVM truly works here, found out by letting a guest execute.
//!
//! That /dev/kvm can be opened says little: nested and emulated hosts offer one that never gets a
//! guest to its first output. So the tiny guest is booted under it, once per program and daemon.

use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gantry_host::{
    Command, CommandError, CommandRunner, PathList, ProcessIdentity, find_by_arguments, may_execute,
};
use gantry_model::params::KvmParams;

use crate::error::{HvError, io_error};
use crate::kvm::cmdline::cpu::{missing_features, probe_model};
use crate::kvm::cmdline::{Accelerator, invalid};
use crate::test_guest::{TINY_GUEST_IMAGE, TINY_GUEST_UP};

/// How long the tiny guest may take under KVM. It needs 0.2 s where the processor executes it; a
/// /dev/kvm that interprets instruction by instruction needs 3 s and more (seen on nested hosts),
/// and is slower than TCG. Lower and a loaded host with a working KVM is taken for one without;
/// higher and an interpreted one is taken for real.
const PROBE_TIME_MAX: Duration = Duration::from_secs(2);

/// How often we look whether the tiny guest has spoken.
const PROBE_POLL: Duration = Duration::from_millis(20);

/// How long `qemu --version` may take.
const VERSION_TIME_MAX: Duration = Duration::from_secs(20);

/// SeaBIOS refuses to boot from a smaller disk.
const PROBE_DISK_BYTES: u64 = 1024 * 1024;

/// Debian's package with the program.
pub(crate) const QEMU_PACKAGE: &str = "qemu-system-x86";

/// Which accelerator guests get.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AcceleratorChoice {
    /// KVM where a guest really executes under it, otherwise TCG, said aloud.
    #[default]
    Probe,
    /// This one, unprobed.
    Fixed(Accelerator),
}

/// What was found out about a program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Probed {
    /// Its name and version.
    pub(crate) version: String,
    /// What it gives guests.
    pub(crate) accelerator: Accelerator,
    /// Why not KVM.
    pub(crate) note: Option<String>,
    /// KVM took the trial guest, but was too slow. The node may only have been busy.
    pub(crate) is_kvm_slow: bool,
}

/// Why a trial guest did not execute under KVM.
#[derive(Debug, thiserror::Error)]
pub enum TrialError {
    /// The device is missing or forbidden, or QEMU has refused.
    #[error("{0}")]
    Unavailable(String),
    /// QEMU runs, but the guest has printed nothing in time.
    #[error("a trial guest did not execute within {PROBE_TIME_MAX:?}")]
    TooSlow,
}

fn unavailable(reason: impl ToString) -> TrialError {
    TrialError::Unavailable(reason.to_string())
}

/// Finds out. `scratch` is a directory to work in; it is made and removed.
pub(crate) async fn probe(
    runner: &dyn CommandRunner,
    program: &Path,
    choice: AcceleratorChoice,
    scratch: &Path,
) -> Result<Probed, HvError> {
    let version = version(runner, program).await?;
    let fixed = |accelerator, note| Probed {
        version: version.clone(),
        accelerator,
        note,
        is_kvm_slow: false,
    };
    match choice {
        AcceleratorChoice::Fixed(Accelerator::Kvm) => Ok(fixed(Accelerator::Kvm, None)),
        AcceleratorChoice::Fixed(Accelerator::Tcg) => {
            let note = "emulated by tcg: kvm is switched off on this node".to_owned();
            Ok(fixed(Accelerator::Tcg, Some(note)))
        }
        AcceleratorChoice::Probe => Ok(match try_kvm(runner, program, scratch).await {
            Ok(()) => fixed(Accelerator::Kvm, None),
            Err(reason) => {
                tracing::info!(%reason, "kvm is not usable, guests will be emulated");
                let note = format!("emulated by tcg: kvm is not usable here ({reason})");
                let is_kvm_slow = matches!(reason, TrialError::TooSlow);
                Probed { is_kvm_slow, ..fixed(Accelerator::Tcg, Some(note)) }
            }
        }),
    }
}

/// The first line of `--version`, such as `QEMU emulator version 7.2.22 (Debian …)`.
pub(crate) async fn version(runner: &dyn CommandRunner, program: &Path) -> Result<String, HvError> {
    let missing = || HvError::ProgramMissing { program: program.to_owned(), package: QEMU_PACKAGE };
    let command = Command::new(program).arg("--version").timeout(VERSION_TIME_MAX);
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

/// Lets a tiny guest execute under KVM. `scratch` is a directory to work in; it is made and
/// removed.
///
/// # Errors
/// With what was seen in place of a guest that executes.
pub async fn try_kvm(
    runner: &dyn CommandRunner,
    program: &Path,
    scratch: &Path,
) -> Result<(), TrialError> {
    if let Err(error) = OpenOptions::new().read(true).write(true).open("/dev/kvm") {
        return Err(unavailable(format!("/dev/kvm: {error}")));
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
) -> Result<(), TrialError> {
    let disk = scratch.join("disk");
    let serial = scratch.join("serial");
    let log = scratch.join("log");
    make_disk(scratch, &disk).map_err(unavailable)?;
    let option = |path: &PathBuf| path.to_string_lossy().replace(',', ",,");
    let output = format!("file:{}", option(&serial));
    end_former_trial(&output);
    let command = Command::new(program)
        .args(["-nodefaults", "-no-user-config", "-display", "none"])
        .args(["-accel", "kvm", "-m", "size=16M"])
        .args(["-cpu", &probe_model(cpu_level)])
        .arg("-drive")
        .arg(format!("file={},format=raw,if=virtio,cache=unsafe", option(&disk)))
        .arg("-serial")
        .arg(&output);
    // QEMU may exit before it has been identified.
    let spawned = runner.spawn_daemon(command, &log).await;
    let process = Trial(
        spawned.map_err(|error| hidden_features(&log).unwrap_or_else(|| unavailable(error)))?,
    );
    let says_up = async {
        loop {
            let said = std::fs::read(&serial).unwrap_or_default();
            if String::from_utf8_lossy(&said).contains(TINY_GUEST_UP) {
                return Ok(());
            }
            if !process.0.is_alive().map_err(unavailable)? {
                let stderr = std::fs::read(&log).unwrap_or_default();
                let ended = || unavailable(format!("qemu ended: {}", gantry_host::tail(&stderr)));
                return Err(hidden_features(&log).unwrap_or_else(ended));
            }
            tokio::time::sleep(PROBE_POLL).await;
        }
    };
    tokio::time::timeout(PROBE_TIME_MAX, says_up).await.unwrap_or(Err(TrialError::TooSlow))
}

/// The error for a QEMU whose log says that KVM lacks CPU features.
fn hidden_features(log: &Path) -> Option<TrialError> {
    let stderr = std::fs::read_to_string(log).ok()?;
    let missing = missing_features(&stderr).join(", ");
    (!missing.is_empty())
        .then(|| unavailable(format!("it hides {missing} of this processor from guests")))
}

/// Ends the trial guest of a daemon that died during its trial: nobody else ever would.
fn end_former_trial(output: &str) {
    let ended = find_by_arguments(&["-serial", output])
        .and_then(|found| found.iter().try_for_each(|trial| trial.kill().map(drop)));
    if let Err(error) = ended {
        tracing::warn!(%error, "could not look for a former trial guest");
    }
}

/// A trial guest; ends with the trial, however that ends.
struct Trial(ProcessIdentity);

impl Drop for Trial {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill() {
            tracing::warn!(pid = self.0.pid, %error, "could not end a trial guest");
        }
    }
}

fn make_disk(scratch: &Path, disk: &Path) -> Result<(), HvError> {
    std::fs::create_dir_all(scratch).map_err(io_error("create", scratch))?;
    std::fs::write(disk, TINY_GUEST_IMAGE).map_err(io_error("write", disk))?;
    let file = OpenOptions::new().write(true).open(disk).map_err(io_error("open", disk))?;
    file.set_len(PROBE_DISK_BYTES).map_err(io_error("extend", disk))
}

/// Programs that a node lets run guests where its administrator has written no list: those of
/// Debian and Fedora, with the default of `kvm_path`.
const USUAL_PROGRAMS: [&str; 3] =
    ["/usr/bin/qemu-system-x86_64", "/usr/bin/kvm", "/usr/libexec/qemu-kvm"];

/// A program that the node's administrator lets run guests, and that is there. Parameters of guests
/// name one; nothing of theirs is executed that is not such a program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Program(PathBuf);

impl Program {
    /// The one that a guest's `kvm_path` names.
    pub(crate) fn named(path: &str, allowed: &PathList) -> Result<Self, HvError> {
        let program = PathBuf::from(path);
        let listed = programs_in(allowed)?;
        if !listed.contains(&program) {
            let file = allowed.file().display();
            let listed = gantry_host::listed(&listed);
            let accepted = format!("a program allowed by the node's {file}: {listed}");
            return Err(invalid("kvm_path", path, &accepted));
        }
        if !may_execute(&program) {
            return Err(HvError::ProgramMissing { program, package: QEMU_PACKAGE });
        }
        Ok(Self(program))
    }

    /// The first one in the list that is there.
    pub(crate) fn first(allowed: &PathList) -> Result<Self, HvError> {
        let mut listed = programs_in(allowed)?.into_iter();
        match listed.find(|program| may_execute(program)) {
            Some(program) => Ok(Self(program)),
            None => Self::named(&KvmParams::default().kvm_path, allowed),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

fn programs_in(allowed: &PathList) -> Result<Vec<PathBuf>, HvError> {
    let listed = allowed.read().map_err(io_error("read", allowed.file()))?;
    Ok(listed.unwrap_or_else(|| USUAL_PROGRAMS.map(PathBuf::from).to_vec()))
}

#[cfg(test)]
mod trial_tests {
    use gantry_host::RealRunner;

    use super::*;

    #[tokio::test]
    async fn a_trial_ends_the_guest_that_a_dead_daemon_has_left() {
        let scratch = tempfile::tempdir().expect("tempdir");
        let serial = format!("file:{}", scratch.path().join("serial").display());
        let command = Command::new("/bin/sh").args(["-c", "kill -STOP $$", "-serial", &serial]);
        let log = scratch.path().join("orphan");
        let orphan = Trial(RealRunner.spawn_daemon(command, &log).await.expect("starts"));

        let trial = boot_under_kvm(&RealRunner, Path::new("/bin/false"), 1, scratch.path()).await;

        trial.expect_err("that is not QEMU");
        assert!(orphan.0.wait_gone(Duration::from_secs(60)).await.expect("/proc"));
    }

    /// Acts like QEMU on a nested KVM that offers guests nothing beyond the first level.
    async fn boot_on_baseline_kvm(cpu_level: u8) -> Result<(), TrialError> {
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
        // Written by another process: a file that this one has open for writing cannot be executed.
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
