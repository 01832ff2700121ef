//! DRBD's fencing policy: a primary replica that loses its peer suspends writes until the
//! fence-peer handler exits.
//!
//! The handler is `fence-peer.sh`. It waits on a named pipe, so it survives a restart of the
//! daemon. `drbdsetup resume-io` would need no handler, but only the kernel can tell that an answer
//! refers to an earlier connection. The policy is set only on primary replicas, so that attaching
//! and promoting work the same with and without it.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use gantry_host::{Command, CommandRunner};
use gantry_model::config::replicas::ReplicaStatus;
use gantry_model::ids::DiskUuid;
use nix::libc;

use super::resource::{
    self, DRBDSETUP, LIST_TIMEOUT, MODULE_DIR, is_drbd9, read_module_file, unusable_error,
};
use super::status::{Connection, DiskState, Status};
use crate::contract::mirror::{ObservedReplica, Suspension};
use crate::error::StorageError;

pub(super) const FENCING_ON: &str = "--fencing=resource-and-stonith";
const FENCING_OFF: &str = "--fencing=dont-care";

/// The path of the installed handler. The kernel has one helper for the whole machine, so the
/// handler is not in a state directory. It cannot be in `/run`, which Debian mounts with `noexec`.
const HANDLER_PATH: &str = "/var/lib/gantry-drbd-helper";
const HELPER_PARAMETER: &str = "parameters/usermode_helper";

/// The directory with the named pipes of waiting handlers.
const PIPE_DIR: &str = "/run/gantry-drbd";

/// The file with the path of the helper that the handler replaced. The handler calls that helper
/// for all other events.
const REPLACED_HELPER_FILE: &str = "/run/gantry-drbd/helper";

/// Exit codes of the handler.
#[derive(Clone, Copy)]
pub(super) enum HandlerExitCode {
    /// The kernel changes nothing.
    Dismissed = 1,
    /// The kernel resumes writes.
    PeerOutdated = 4,
}

/// Returns the operator's usermode helper, whether the kernel or the handler calls it.
pub(super) fn read_configured_helper(runner: &dyn CommandRunner) -> String {
    let helper = read_module_file(runner, HELPER_PARAMETER).unwrap_or_default();
    if helper != HANDLER_PATH {
        return helper;
    }
    fs::read_to_string(REPLACED_HELPER_FILE).unwrap_or(helper)
}

fn install_handler(runner: &dyn CommandRunner) -> Result<(), StorageError> {
    let helper = read_module_file(runner, HELPER_PARAMETER).unwrap_or_default();
    if helper == HANDLER_PATH {
        return Ok(());
    }
    let install = || {
        DirBuilder::new().recursive(true).mode(0o700).create(PIPE_DIR)?;
        fs::write(REPLACED_HELPER_FILE, helper)?;
        fs::write(HANDLER_PATH, include_str!("fence-peer.sh"))?;
        fs::set_permissions(HANDLER_PATH, Permissions::from_mode(0o700))?;
        // If the handler could not run, writes would stay suspended. This check detects `noexec`.
        nix::unistd::access(HANDLER_PATH, nix::unistd::AccessFlags::X_OK)?;
        fs::write(Path::new(MODULE_DIR).join(HELPER_PARAMETER), HANDLER_PATH)
    };
    install().map_err(|source| StorageError::Io {
        attempt: "install",
        path: HANDLER_PATH.into(),
        source,
    })
}

/// Turns the policy off for all replicas, and restores the helper that the handler has replaced.
pub(super) async fn uninstall_handler(runner: &dyn CommandRunner) -> Result<(), StorageError> {
    if read_module_file(runner, HELPER_PARAMETER).as_deref() != Some(HANDLER_PATH) {
        return Ok(());
    }
    for (disk, status) in resource::list_running(runner).await? {
        if status.is_primary && status.disk != DiskState::Diskless {
            set_policy(runner, disk, &status, false).await?;
        }
    }
    let path = Path::new(MODULE_DIR).join(HELPER_PARAMETER);
    fs::write(&path, read_configured_helper(runner)).map_err(|source| StorageError::Io {
        attempt: "write",
        path,
        source,
    })
}

pub(super) async fn set_policy(
    runner: &dyn CommandRunner,
    disk: DiskUuid,
    status: &Status,
    is_on: bool,
) -> Result<(), StorageError> {
    if is_on {
        install_handler(runner)?;
    }
    let command = Command::new(DRBDSETUP);
    let command = match (is_drbd9(runner), status.peer_id, status.minor) {
        (true, Some(peer), _) => command.args(["net-options", &status.name, &peer.to_string()]),
        (false, _, Some(minor)) => command.args(["disk-options", &minor.to_string()]),
        _ => return Err(unusable_error(format!("the replica of disk {disk} is not running"))),
    };
    let command = command.arg(if is_on { FENCING_ON } else { FENCING_OFF }).timeout(LIST_TIMEOUT);
    runner.run(command).await.map(drop).map_err(|error| unusable_error(error.to_string()))
}

pub(super) async fn observe(
    runner: &dyn CommandRunner,
) -> Result<Vec<ObservedReplica>, StorageError> {
    let is_installed = runner.has_path(Path::new(PIPE_DIR));
    // List the suspensions first: the status that answers a suspension must not be older than it.
    let mut waiting = if is_installed { list_suspensions()? } else { Vec::new() };
    let running = resource::list_running(runner).await?;
    let mut fenced = BTreeSet::new();
    if is_installed && !running.is_empty() {
        let output = runner.run(Command::new(DRBDSETUP).arg("show").timeout(LIST_TIMEOUT)).await;
        fenced = parse_fenced_resources(
            &output.map_err(|error| unusable_error(error.to_string()))?.text(),
        );
    }
    if !fenced.is_empty() {
        // Someone may have installed a different helper in the meantime.
        install_handler(runner)?;
    }

    let mut observed = Vec::new();
    for (disk, status) in running {
        let is_connected = status.connection == Connection::Connected;
        let is_alone = status.is_primary && !is_connected;
        let suspensions: Vec<_> =
            waiting.extract_if(.., |suspension| is_alone && suspension.disk == disk).collect();
        let status = ReplicaStatus {
            disk,
            data: status.disk.into(),
            peer_data: is_connected.then(|| status.peer_disk.into()),
            is_primary: status.is_primary,
            is_fenced: fenced.contains(&status.name),
            is_request: !suspensions.is_empty(),
        };
        observed.push(ObservedReplica { status, suspensions });
    }
    for obsolete in waiting {
        answer_handler(obsolete, HandlerExitCode::Dismissed)?;
    }
    Ok(observed)
}

fn list_suspensions() -> Result<Vec<Suspension>, StorageError> {
    let io_error = |source| StorageError::Io { attempt: "list", path: PIPE_DIR.into(), source };
    let parse = |name: &str| {
        let (disk, pid) = name.split_once('.')?;
        Some(Suspension { disk: disk.parse().ok()?, id: pid.parse().ok()? })
    };
    let mut suspensions = Vec::new();
    for entry in fs::read_dir(PIPE_DIR).map_err(io_error)? {
        suspensions.extend(entry.map_err(io_error)?.file_name().to_str().and_then(parse));
    }
    Ok(suspensions)
}

pub(super) fn answer_handler(
    suspension: Suspension,
    answer: HandlerExitCode,
) -> Result<(), StorageError> {
    let path = PathBuf::from(format!("{PIPE_DIR}/{}.{}", suspension.disk, suspension.id));
    let send = || -> io::Result<()> {
        match File::options().write(true).custom_flags(libc::O_NONBLOCK).open(&path) {
            Ok(mut pipe) => pipe.write_all(format!("{}\n", answer as u8).as_bytes())?,
            Err(error) if error.raw_os_error() == Some(libc::ENXIO) => {}
            Err(error) => return Err(error),
        }
        fs::remove_file(&path)
    };
    send().map_err(|source| StorageError::Io { attempt: "answer", path, source })
}

/// Finds the resources that have fencing enabled in the output of `drbdsetup show`.
fn parse_fenced_resources(output: &str) -> BTreeSet<String> {
    let mut fenced = BTreeSet::new();
    let mut resource = None;
    for line in output.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["resource", name, ..] => resource = Some(name.trim_matches('"')),
            ["fencing", "resource-and-stonith;", ..] => fenced.extend(resource.map(str::to_owned)),
            _ => {}
        }
    }
    fenced
}
