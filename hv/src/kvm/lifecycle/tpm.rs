//! Runs swtpm, which emulates a TPM 2.0 for a guest.
//!
//! swtpm runs next to QEMU as the same user and keeps its state on a disk of the instance. During a
//! migration, the state is sent with the memory. swtpm would truncate a regular file to the size of
//! its state, so a file is given to it as a loop device.

use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::time::Duration;

use gantry_host::{Blocking, Command, ProcessIdentity, find_by_arguments, was_started_with};
use gantry_model::config::{FirmwareDisk, GuestSpec};
use gantry_model::ids::DiskUuid;

use super::records::{GuestRecord, MARKER_ENV_VAR};
use crate::error::{HvError, io_error};
use crate::kvm::cmdline::firmware::firmware_disk_path;
use crate::kvm::cmdline::tpm::SWTPM;
use crate::kvm::cmdline::{DiskPath, kvm_params};
use crate::kvm::hypervisor::{KvmHypervisor, in_run_dir};
use crate::kvm::run_dir::RunDir;
use crate::kvm::sandbox::fd_passing::copy_device;

/// How long swtpm may take to start or to exit. It needs 50 ms.
const SWTPM_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs a program with its directory as descriptor 4, because its user cannot enter the parents.
const DIRECTORY_WRAPPER_SCRIPT: &str = r#"exec 4<"$0" "$@""#;

/// Like [`DIRECTORY_WRAPPER_SCRIPT`], but also provides a file as the loop device `state` in the
/// directory. The device is detached while open, so the kernel frees it however the program exits.
const LOOP_WRAPPER_SCRIPT: &str = r#"set -e; PATH=/usr/sbin:/sbin:$PATH
loop=$(losetup --find --show --direct-io=on -- "$1" 2>&- || losetup --find --show -- "$1")
exec 3<"$loop"; losetup --detach "$loop"
cp -R "$loop" "$0/state"; chown --reference="$0" "$0/state"; chmod 600 "$0/state"
shift; exec 4<"$0" "$@""#;

/// Returns the `--log` argument, which also identifies the swtpm process of a guest.
fn format_log_option(record: &GuestRecord) -> String {
    format!("file=/proc/self/fd/4/{}.log", record.spec.instance)
}

/// Rejects a live copy of the TPM's disk. QEMU does not write that disk, so it cannot mirror it.
pub(crate) fn check_copyable(
    spec: &GuestSpec,
    is_copied: impl Fn(DiskUuid) -> bool,
) -> Result<(), HvError> {
    let mut tpm_disks = spec.disks.iter().filter(|disk| disk.firmware == Some(FirmwareDisk::Tpm));
    if !tpm_disks.any(|disk| is_copied(disk.uuid)) {
        return Ok(());
    }
    if !kvm_params(spec)?.tpm {
        return Ok(());
    }
    let reason = "the state of a TPM cannot be copied while its guest runs; shut the instance down";
    Err(HvError::NotCopied { reason: reason.to_owned() })
}

impl KvmHypervisor {
    /// Starts swtpm if the guest has a TPM. It exits when QEMU does.
    pub(crate) async fn start_tpm(
        &self,
        dir: &RunDir,
        record: &GuestRecord,
        disks: &[DiskPath],
    ) -> Result<(), HvError> {
        if !kvm_params(&record.spec)?.tpm {
            return Ok(());
        }
        let disk = firmware_disk_path(FirmwareDisk::Tpm, &record.spec, disks)?;
        let user = record.isolation.user();
        let is_file = disks.contains(&DiskPath::File(disk.to_owned()));
        let device = (!is_file).then(|| disk.to_owned());
        self.in_run_dir(dir, move |dir| create_state_dir(&dir.tpm_dir(), device.as_deref(), user))
            .await?;
        let shell = Command::new("/bin/sh").arg("-c");
        let shell = if is_file {
            shell.arg(LOOP_WRAPPER_SCRIPT).arg(dir.tpm_dir()).arg(disk)
        } else {
            shell.arg(DIRECTORY_WRAPPER_SCRIPT).arg(dir.tpm_dir())
        };
        let command = shell
            .args(["setpriv", "--clear-groups", "--no-new-privs", SWTPM])
            .args(["socket", "--tpm2", "--daemon", "--terminate", "--runas", &user.to_string()])
            .args(["--tpmstate", "backend-uri=file:///proc/self/fd/4/state"])
            .args(["--ctrl", "type=unixio,path=/proc/self/fd/4/c,mode=0600"])
            .args(["--log", &format_log_option(record)])
            .env(MARKER_ENV_VAR, record.marker.to_string())
            .timeout(SWTPM_TIMEOUT);
        let started = self.config.runner.run(self.config.scopes.wrap(command, record, "tpm")).await;
        started.map(drop).map_err(|source| HvError::ProgramBroken {
            program: SWTPM.into(),
            source: Box::new(source),
        })
    }
}

fn create_state_dir(path: &Path, device: Option<&Path>, user: u32) -> Result<(), HvError> {
    let created = std::fs::DirBuilder::new().mode(0o700).create(path);
    let created = created.and_then(|()| std::os::unix::fs::chown(path, Some(user), None));
    created.map_err(io_error("create", path))?;
    let Some(device) = device else { return Ok(()) };
    copy_device(
        &device.metadata().map_err(io_error("use disk", device))?,
        &path.join("state"),
        user,
    )
}

async fn find_processes(
    blocking: &dyn Blocking,
    dir: &RunDir,
    record: &GuestRecord,
) -> Result<Vec<ProcessIdentity>, HvError> {
    let instance = dir.instance();
    let log = format_log_option(record);
    let mark = record.marker.to_string();
    let find = move |_: &RunDir| {
        let to_error = |source| HvError::Process { attempt: "find the TPM of", instance, source };
        let mut processes = find_by_arguments(&["--log", &log]).map_err(to_error)?;
        processes.retain(|process| {
            was_started_with(process.pid, MARKER_ENV_VAR, &mark)
                .is_ok_and(|matches| matches == Some(true))
        });
        Ok(processes)
    };
    in_run_dir(blocking, dir, find).await
}

/// Rejects a migration if swtpm has died. QEMU would fail at the very end, without a reason.
pub(crate) async fn check_alive(
    blocking: &dyn Blocking,
    dir: &RunDir,
    record: &GuestRecord,
) -> Result<(), HvError> {
    if kvm_params(&record.spec)?.tpm && find_processes(blocking, dir, record).await?.is_empty() {
        let reason = "the process of its TPM has ended; reboot the instance or fail it over".into();
        return Err(HvError::NotSent { instance: dir.instance(), reason });
    }
    Ok(())
}

/// Kills a guest's swtpm, so that its disk can be closed. swtpm writes every change before it
/// replies. On a clean exit newer versions write again, possibly over another node's state.
pub(crate) async fn kill(
    blocking: &dyn Blocking,
    dir: &RunDir,
    record: &GuestRecord,
) -> Result<(), HvError> {
    if !kvm_params(&record.spec)?.tpm {
        return Ok(());
    }
    let instance = dir.instance();
    let to_error = move |source| HvError::Process { attempt: "end the TPM of", instance, source };
    for process in find_processes(blocking, dir, record).await? {
        process.kill().map_err(to_error)?;
        if !process.wait_gone(SWTPM_TIMEOUT).await.map_err(to_error)? {
            return Err(HvError::CannotKill { instance, pid: process.pid });
        }
    }
    Ok(())
}
