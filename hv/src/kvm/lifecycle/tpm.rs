//! A TPM 2.0: swtpm, which runs beside QEMU as the same user and keeps its state on a disk of the
//! instance. During a migration the state travels with the memory.
//!
//! swtpm truncates a regular file to the size of its state, so it gets a file as a loop device.

use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::time::Duration;

use gantry_host::{Blocking, Command, ProcessIdentity, find_by_arguments, was_started_with};
use gantry_model::config::{FirmwareDisk, GuestSpec};
use gantry_model::ids::DiskUuid;

use super::records::{GuestRecord, MARK};
use crate::error::{HvError, io_error};
use crate::kvm::cmdline::firmware::path_of;
use crate::kvm::cmdline::tpm::SWTPM;
use crate::kvm::cmdline::{DiskPath, kvm_params};
use crate::kvm::hypervisor::{KvmHypervisor, on_disk};
use crate::kvm::run_dir::RunDir;
use crate::kvm::sandbox::fd_passing::copy_device;

/// How long swtpm may take to start or to be gone. It needs 50 ms.
const TIME_MAX: Duration = Duration::from_secs(30);

/// Runs a program with its directory as descriptor 4, because its user cannot enter those above.
const WITH_DIRECTORY: &str = r#"exec 4<"$0" "$@""#;

/// The same with a file as the device `state` in there. The kernel frees a loop device that is
/// detached while it is open when it is closed, however the program ends.
const WITH_LOOP: &str = r#"set -e; PATH=/usr/sbin:/sbin:$PATH
loop=$(losetup --find --show --direct-io=on -- "$1" 2>&- || losetup --find --show -- "$1")
exec 3<"$loop"; losetup --detach "$loop"
cp -R "$loop" "$0/state"; chown --reference="$0" "$0/state"; chmod 600 "$0/state"
shift; exec 4<"$0" "$@""#;

/// The argument by which the swtpm of a guest is found.
fn log_argument(record: &GuestRecord) -> String {
    format!("file=/proc/self/fd/4/{}.log", record.spec.instance)
}

/// QEMU does not write to the disk of the TPM, so it cannot keep a copy of it current.
pub(crate) fn refuse_copy(
    spec: &GuestSpec,
    is_copied: impl Fn(DiskUuid) -> bool,
) -> Result<(), HvError> {
    let mut states = spec.disks.iter().filter(|disk| disk.firmware == Some(FirmwareDisk::Tpm));
    if !states.any(|disk| is_copied(disk.uuid)) {
        return Ok(());
    }
    let why = "the state of a TPM cannot be copied while its guest runs; shut the instance down";
    if kvm_params(spec)?.tpm { Err(HvError::NotCopied { why: why.to_owned() }) } else { Ok(()) }
}

impl KvmHypervisor {
    /// Starts the TPM of a guest that has one. It ends when QEMU does.
    pub(crate) async fn start_tpm(
        &self,
        dir: &RunDir,
        record: &GuestRecord,
        disks: &[DiskPath],
    ) -> Result<(), HvError> {
        if !kvm_params(&record.spec)?.tpm {
            return Ok(());
        }
        let disk = path_of(FirmwareDisk::Tpm, &record.spec, disks)?;
        let user = record.isolation.user();
        let is_file = disks.contains(&DiskPath::File(disk.to_owned()));
        let device = (!is_file).then(|| disk.to_owned());
        self.on_disk(dir, move |dir| make_directory(&dir.tpm(), device.as_deref(), user)).await?;
        let shell = Command::new("/bin/sh").arg("-c");
        let shell = if is_file {
            shell.arg(WITH_LOOP).arg(dir.tpm()).arg(disk)
        } else {
            shell.arg(WITH_DIRECTORY).arg(dir.tpm())
        };
        let command = shell
            .args(["setpriv", "--clear-groups", "--no-new-privs", SWTPM])
            .args(["socket", "--tpm2", "--daemon", "--terminate", "--runas", &user.to_string()])
            .args(["--tpmstate", "backend-uri=file:///proc/self/fd/4/state"])
            .args(["--ctrl", "type=unixio,path=/proc/self/fd/4/c,mode=0600"])
            .args(["--log", &log_argument(record)])
            .env(MARK, record.mark.to_string())
            .timeout(TIME_MAX);
        let started = self.config.runner.run(self.config.scopes.wrap(command, record, "tpm")).await;
        started.map(drop).map_err(|source| HvError::ProgramBroken {
            program: SWTPM.into(),
            source: Box::new(source),
        })
    }
}

fn make_directory(path: &Path, device: Option<&Path>, user: u32) -> Result<(), HvError> {
    let made = std::fs::DirBuilder::new().mode(0o700).create(path);
    let made = made.and_then(|()| std::os::unix::fs::chown(path, Some(user), None));
    made.map_err(io_error("create", path))?;
    let Some(device) = device else { return Ok(()) };
    copy_device(
        &device.metadata().map_err(io_error("use disk", device))?,
        &path.join("state"),
        user,
    )
}

async fn find(
    blocking: &dyn Blocking,
    dir: &RunDir,
    record: &GuestRecord,
) -> Result<Vec<ProcessIdentity>, HvError> {
    let instance = dir.instance();
    let log = log_argument(record);
    let mark = record.mark.to_string();
    let find = move |_: &RunDir| {
        let failed = |source| HvError::Process { attempt: "find the TPM of", instance, source };
        let mut found = find_by_arguments(&["--log", &log]).map_err(failed)?;
        found.retain(|it| was_started_with(it.pid, MARK, &mark).is_ok_and(|was| was == Some(true)));
        Ok(found)
    };
    on_disk(blocking, dir, find).await
}

/// QEMU would fail at the end of the migration, and give no reason.
pub(crate) async fn refuse_dead(
    blocking: &dyn Blocking,
    dir: &RunDir,
    record: &GuestRecord,
) -> Result<(), HvError> {
    if kvm_params(&record.spec)?.tpm && find(blocking, dir, record).await?.is_empty() {
        let why = "the process of its TPM has ended; reboot the instance or fail it over".into();
        return Err(HvError::NotSent { instance: dir.instance(), why });
    }
    Ok(())
}

/// Kills the TPM of a start, so that its disk can be closed. It has written every change before it
/// answered. Asked to end, newer versions write once more, perhaps over the state of another node.
pub(crate) async fn end(
    blocking: &dyn Blocking,
    dir: &RunDir,
    record: &GuestRecord,
) -> Result<(), HvError> {
    if !kvm_params(&record.spec)?.tpm {
        return Ok(());
    }
    let instance = dir.instance();
    let failed = move |source| HvError::Process { attempt: "end the TPM of", instance, source };
    for process in find(blocking, dir, record).await? {
        process.kill().map_err(failed)?;
        if !process.wait_gone(TIME_MAX).await.map_err(failed)? {
            return Err(HvError::CannotKill { instance, pid: process.pid });
        }
    }
    Ok(())
}
