//! Runs the scripts of OS definitions; see ganeti-os-interface(7).

use std::collections::BTreeMap;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_host::{Command, CommandError, Device, stall};
use gantry_model::config::disks::DiskKind;
use gantry_model::config::os::{
    OsDefinition, OsScript, find_usable, parameter_variable, split_variant,
};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::DiskUuid;
use gantry_model::params::{PrivateParams, SecretParams};
use gantry_model::rpc::calls::{CallOutcome, InstanceRunOsScript, Recovery};

use super::disk::{await_closed, ensure_not_in_use, storage_of};
use crate::calls::CallHandler;
use crate::calls::deadline::call_deadline;
use crate::disk::attach::detach_all;
use crate::env::{NodeEnv, pool_fault};
use crate::faults::disk_fault;

/// Timeout for a script that keeps printing but never finishes. A stalled script is killed much
/// earlier.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

/// Size limit for a script's log. A script that prints more is stuck in a loop, and would fill the
/// disk that holds the journal.
const LOG_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// How many logs are kept.
const LOGS_KEPT: usize = 100;

/// How much of a log is read at a time, and how many of its last lines go into a fault.
const TAIL_BYTES: u64 = 8 * 1024;
const TAIL_LINES: usize = 20;

/// How often a script's log and disks are checked for progress.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long a killed script may take to release its disks. This must fit into the minute that a
/// recovery may take.
const EXIT_TIMEOUT_SECONDS: &str = "40";

pub(crate) async fn read_definitions(env: &NodeEnv) -> Result<Vec<OsDefinition>, Fault> {
    let scripts = Arc::clone(&env.scripts);
    let attempted = "read the OS definitions";
    let read = env.run_quick(attempted, move || scripts.os_definitions()).await;
    read.map_err(|error| pool_fault(&error, attempted))
}

fn log_path(call: &InstanceRunOsScript, env: &NodeEnv) -> PathBuf {
    env.state_dir.join("log/os").join(format!("{}-{}.log", call.script.as_str(), call.instance))
}

/// The output of `export`, or the input of `import`.
pub(super) struct Pipe {
    /// Closed when the script has ended.
    pub(super) end: std::fs::File,
    pub(super) disk: DiskUuid,
}

fn describe_attempt(call: &InstanceRunOsScript) -> String {
    format!("run script {} of OS {}", call.script.as_str(), call.os)
}

/// The caller makes sure that no guest uses the disks.
pub(super) async fn run_on_disks(
    call: &InstanceRunOsScript,
    env: &NodeEnv,
    pipe: Option<Pipe>,
) -> Result<CallOutcome, Fault> {
    let available = read_definitions(env).await?;
    let definition = find_usable(&available, &call.os)
        .map_err(|error| Fault::new(FaultCode::UnknownEntity, error.to_string()))?;
    let result = match attach(call, env, &describe_attempt(call)).await {
        Ok(paths) => {
            let result = run(call, env, definition, &paths, pipe).await;
            result.and(restore_file_sizes(call, env).await)
        }
        Err(fault) => Err(fault),
    };
    let warnings = release(call, env).await;
    result.map(|()| CallOutcome { warnings, ..CallOutcome::default() })
}

impl CallHandler for InstanceRunOsScript {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            for disk in &self.disks {
                ensure_not_in_use(env, disk, &describe_attempt(self)).await?;
            }
            run_on_disks(self, env, None).await
        }
        .boxed()
    }

    /// Waits for the script, which is being killed. The rollback must not start before it exits.
    fn recover<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        async move {
            let log = log_path(self, env);
            await_exit(env, &log).await;
            let _logged = detach_all(env, &self.disks).await;
            Recovery::Unknown(format!(
                "script {} of OS {} was interrupted, or did nothing for ten minutes; its output \
                 is in {} on node {}",
                self.script.as_str(),
                self.os,
                log.display(),
                env.name
            ))
        }
        .boxed()
    }
}

async fn await_exit(env: &NodeEnv, log: &Path) {
    let wait =
        Command::new("/usr/bin/flock").args(["--wait", EXIT_TIMEOUT_SECONDS]).arg(log).arg("true");
    if let Err(error) = env.scripts.run(wait).await {
        tracing::warn!(%error, "could not wait for the end of an OS script");
    }
}

/// Attaches the disks as kernel devices, even those that a guest accesses through a library.
async fn attach(
    call: &InstanceRunOsScript,
    env: &NodeEnv,
    attempted: &str,
) -> Result<Vec<PathBuf>, Fault> {
    let mut paths = Vec::new();
    for disk in &call.disks {
        match storage_of(env, disk, attempted)?.attach(disk).await {
            Ok(Device::Path(path)) => paths.push(path),
            Ok(Device::Record | Device::Rbd(_)) => {
                let text = format!("disk {} has no device on the node", disk.index);
                return Err(Fault::new(FaultCode::WrongState, text).context(attempted));
            }
            Err(error) => return Err(disk_fault(&error, attempted)),
        }
    }
    Ok(paths)
}

/// A script that was written for block devices truncates a file, with `dd` or `qemu-img convert`.
async fn restore_file_sizes(call: &InstanceRunOsScript, env: &NodeEnv) -> Result<(), Fault> {
    for disk in &call.disks {
        let attempted = format!("restore the size of disk {}", disk.index);
        let to_fault = |error| disk_fault(&error, &attempted);
        let storage = storage_of(env, disk, &attempted)?;
        if disk.template().rules().kind == DiskKind::File
            && let Some(found) = storage.find(disk).await.map_err(to_fault)?
            && found.size_bytes < disk.size.bytes()
            && let Some(growth) = storage.capabilities().grow
        {
            growth.grow(disk).await.map_err(to_fault)?;
        }
    }
    Ok(())
}

/// Waits until the disks are closed, and detaches them. Returns warnings.
async fn release(call: &InstanceRunOsScript, env: &NodeEnv) -> Vec<String> {
    for disk in &call.disks {
        if let Ok(storage) = env.storage.get(disk.template()) {
            // If the device stays open, detaching it produces a warning.
            let _open = await_closed(&*storage, disk).await;
        }
    }
    detach_all(env, &call.disks).await
}

/// Returns the private and secret OS parameters, whose values must not appear in any log.
pub(super) fn hidden_params(call: &InstanceRunOsScript) -> PrivateParams {
    match &call.secret {
        SecretParams::Given(secret) => call.private.merged_with(secret),
        SecretParams::Sealed { .. } => call.private.clone(),
    }
}

pub(super) fn build_environment(
    call: &InstanceRunOsScript,
    definition: &OsDefinition,
    paths: &[PathBuf],
    pipe: Option<&Pipe>,
) -> BTreeMap<String, String> {
    let variant = match (split_variant(&call.os).1, definition.variants.first()) {
        (_, None) => "",
        ("", Some(first)) => first,
        (variant, _) => variant,
    };
    let standard = [
        ("PATH", "/sbin:/bin:/usr/sbin:/usr/bin"),
        ("OS_API_VERSION", &definition.api_version().to_string()),
        ("OS_NAME", &definition.name),
        ("OS_VARIANT", variant),
        ("DEBUG_LEVEL", "0"),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut variables = call.env.clone();
    let hidden = hidden_params(call);
    variables.extend(standard);
    for (index, path) in paths.iter().enumerate() {
        let path = path.display().to_string();
        if let Some(pipe) = pipe.filter(|pipe| pipe.disk == call.disks[index].uuid) {
            let verb = call.script.as_str().to_uppercase();
            let end = format!("/proc/{}/fd/{}", std::process::id(), pipe.end.as_raw_fd());
            let pipe_variables = [
                ("DEVICE", path.clone()),
                ("DISK_PATH", path.clone()),
                ("INDEX", index.to_string()),
                ("PIPE", end),
            ];
            variables.extend(pipe_variables.map(|(name, value)| (format!("{verb}_{name}"), value)));
        }
        variables.insert(format!("DISK_{index}_PATH"), path);
    }
    for name in hidden.names() {
        variables
            .insert(parameter_variable(name), hidden.reveal(name).unwrap_or_default().to_owned());
    }
    variables
}

/// Wraps the script in two shells. The outer shell is killed when the daemon dies or the call is
/// abandoned. The inner shell then gets SIGTERM, and can clean up.
fn build_command(call: &InstanceRunOsScript, definition: &OsDefinition, log: &Path) -> Command {
    Command::new("/usr/bin/setpriv")
        .args(["--pdeathsig", "KILL", "sh", "-c", r#""$@"; exit $?"#, "sh"])
        .args(["setpriv", "--pdeathsig", "TERM", "sh", "-c", include_str!("os_script.sh"), "sh"])
        .args([log, &Path::new(&definition.path).join(call.script.as_str())])
        .args((call.script == OsScript::Verify).then_some("parameters"))
        .cwd(&definition.path)
        .timeout(SCRIPT_TIMEOUT)
}

async fn run(
    call: &InstanceRunOsScript,
    env: &NodeEnv,
    definition: &OsDefinition,
    paths: &[PathBuf],
    pipe: Option<Pipe>,
) -> Result<(), Fault> {
    let log = log_path(call, env);
    let mut n_shown = 0;
    env.run_path_io(LOG_ERROR_CONTEXT, &log, remove_old_logs).await?;
    let variables = build_environment(call, definition, paths, pipe.as_ref());
    let command = build_command(call, definition, &log).only_env(variables);
    let code = match call.script {
        OsScript::Verify => FaultCode::WrongInput,
        _ => FaultCode::EnvironmentError,
    };
    let failure = tokio::select! {
        biased;
        exit = env.scripts.run(command) => exit.err().map(|error| (code, describe_failure(&error))),
        killed = watch(call, env, paths, &mut n_shown) => Some(killed),
    };
    if failure.is_some() {
        await_exit(env, &log).await;
    }
    env.run_path_io(LOG_ERROR_CONTEXT, &log, truncate_log).await?;
    let script = call.script.as_str();
    let os = &call.os;
    let Some((code, failure)) = failure else {
        show_output(call, env, &mut n_shown, true).await;
        if call.secret.names().next().is_some() {
            env.run_path_io(LOG_ERROR_CONTEXT, &log, gantry_host::fs::durable::remove).await?;
        }
        return Ok(());
    };
    let (_, bytes) = read_output(call, env, 0).await;
    let lines = last_lines(&String::from_utf8_lossy(&bytes));
    let text = format!("script {script} of OS {os} {failure}; its output is in {}", log.display());
    Err(Fault::new(code, [vec![text], lines].concat().join("\n")))
}

/// Reads the tail of the log after the offset `from`. Returns where the tail starts, and its bytes.
async fn read_output(call: &InstanceRunOsScript, env: &NodeEnv, from: u64) -> (u64, Vec<u8>) {
    // A script can print a private or secret value in any form, for example with `set -x`.
    if hidden_params(call).names().next().is_some() {
        return (from, Vec::new());
    }
    env.run_path_io(LOG_ERROR_CONTEXT, &log_path(call, env), move |log| read_tail(log, from))
        .await
        .unwrap_or((from, Vec::new()))
}

/// Forwards the lines after the first `n_shown` bytes of the log to the job log.
async fn show_output(call: &InstanceRunOsScript, env: &NodeEnv, n_shown: &mut u64, is_over: bool) {
    let (start, mut bytes) = read_output(call, env, *n_shown).await;
    if !is_over {
        let last_newline = bytes.iter().rposition(|byte| b"\n\r".contains(byte));
        bytes.truncate(last_newline.map_or(0, |position| position + 1));
    }
    *n_shown = start + bytes.len() as u64;
    let script = call.script.as_str();
    let lines = split_lines(&String::from_utf8_lossy(&bytes));
    let lines = lines.iter().map(|line| format!("{script}: {line}")).collect();
    env.call_output.push_lines(call.instance, lines);
}

fn describe_failure(error: &CommandError) -> String {
    match error {
        CommandError::Failed { status, .. } => format!("ended with {status}"),
        CommandError::TimedOut { timeout, .. } => format!("was killed after {timeout:?}"),
        CommandError::CannotStart { source, .. } => format!("could not start: {source}"),
        other => format!("failed: {other}"),
    }
}

const LOG_ERROR_CONTEXT: &str = "use the log of an OS script";

/// Reports progress while the script prints or writes to a disk. Returns only if the script must be
/// killed, with the reason.
async fn watch(
    call: &InstanceRunOsScript,
    env: &NodeEnv,
    disks: &[PathBuf],
    n_shown: &mut u64,
) -> (FaultCode, String) {
    let log = &log_path(call, env);
    let mut previous = None;
    let mut deadline = call_deadline(SCRIPT_TIMEOUT);
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if matches!(deadline.state(), gantry_hv::DeadlineState::Canceled) {
            return (FaultCode::Canceled, "was killed".to_owned());
        }
        let disks = disks.to_vec();
        let poll = move |log: &Path| {
            Ok((
                log.metadata()?.len(),
                disks.iter().map(|disk| read_change_stamp(disk)).collect::<Vec<_>>(),
            ))
        };
        let current = env.run_path_io(LOG_ERROR_CONTEXT, log, poll).await.ok();
        if current.as_ref().is_some_and(|(bytes, _)| *bytes > LOG_BYTES_MAX) {
            let reason = format!("was killed, because it printed more than {LOG_BYTES_MAX} bytes");
            return (FaultCode::EnvironmentError, reason);
        }
        if current != previous {
            stall::report_progress();
            show_output(call, env, n_shown, false).await;
        }
        previous = current;
    }
}

/// Truncates the log, because a script can print far past the limit between two checks.
fn truncate_log(log: &Path) -> io::Result<()> {
    match log.metadata() {
        Ok(metadata) if metadata.len() > LOG_BYTES_MAX => {
            std::fs::File::options().write(true).open(log)?.set_len(LOG_BYTES_MAX)
        }
        _ => Ok(()),
    }
}

/// Returns a value that changes whenever the file or block device is written.
fn read_change_stamp(disk: &Path) -> Option<String> {
    let metadata = disk.metadata().ok()?;
    if metadata.is_file() {
        return Some(format!("{}.{}", metadata.mtime(), metadata.mtime_nsec()));
    }
    let major = nix::sys::stat::major(metadata.rdev());
    let minor = nix::sys::stat::minor(metadata.rdev());
    let counters = std::fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).ok()?;
    // Only the sectors written count, because udev, LVM and others also read the device.
    counters.split_whitespace().nth(6).map(str::to_owned)
}

/// Removes the oldest logs, and any earlier log with this name, which also drops its lock.
fn remove_old_logs(log: &Path) -> io::Result<()> {
    let dir = log.parent().unwrap_or(log);
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let with_mtime =
        |entry: std::fs::DirEntry| Some((entry.metadata().ok()?.modified().ok()?, entry.path()));
    let mut logs: Vec<_> = std::fs::read_dir(dir)?.flatten().filter_map(with_mtime).collect();
    logs.sort();
    let old = logs.iter().rev().skip(LOGS_KEPT - 1).map(|(_, path)| path.as_path());
    old.chain([log]).try_for_each(gantry_host::fs::durable::remove)
}

fn read_tail(log: &Path, from: u64) -> io::Result<(u64, Vec<u8>)> {
    let mut file = std::fs::File::open(log)?;
    let mut bytes = Vec::new();
    let start = file.metadata()?.len().saturating_sub(TAIL_BYTES).max(from);
    file.seek(SeekFrom::Start(start))?;
    file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
    Ok((start, bytes))
}

/// Splits output into lines, and replaces control characters to protect the operator's terminal.
fn split_lines(output: &str) -> Vec<String> {
    let lines = output.split(['\n', '\r']).filter(|line| !line.trim().is_empty());
    lines.map(|line| line.replace(char::is_control, " ")).collect()
}

pub(super) fn last_lines(output: &str) -> Vec<String> {
    let mut all_lines = split_lines(output);
    all_lines.split_off(all_lines.len().saturating_sub(TAIL_LINES))
}
