//! Ganeti's installation on this machine: its files, its job queue and its daemons.
//!
//! Ganeti is silenced by moving its node certificate away. Without it no node daemon starts,
//! whether the watcher, a reboot or a package tries, and only a node daemon can start a guest.

use std::fs::Permissions;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use gantry_host::fs::durable;
use gantry_host::{Command, CommandRunner, RealRunner};
use gantry_model::ids::JobId;
use gantry_model::names::NodeName;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;

use crate::config::format::Config;
use crate::error::{AdoptError, failed_to};

pub(crate) const DATA_DIR: &str = "/var/lib/ganeti";
/// Our files. Gantry's state directory is moved away in a hand-back, and Ganeti's is not root's.
pub(crate) const ADOPTION_DIR: &str = "/var/lib/gantry-adoption";
pub(crate) const STORAGE_PATHS: &str = "/etc/ganeti/file-storage-paths";
const CONFIG: &str = "/var/lib/ganeti/config.data";
const ADOPTED_CONFIG: &str = "/var/lib/ganeti/config.data.adopted";
const CERTIFICATE: &str = "/var/lib/ganeti/server.pem";
const HIDDEN_CERTIFICATE: &str = "/var/lib/ganeti/server.pem.disabled-by-gantry";
const MASTER_NAME: &str = "/var/lib/ganeti/ssconf_master_node";
const QUEUE_DIR: &str = "/var/lib/ganeti/queue";
const LAST_JOB: &str = "/var/lib/ganeti/queue/serial";
const DRAIN_FLAG: &str = "/var/lib/ganeti/queue/drain";
const CRONTAB: &str = "/etc/cron.d/ganeti";
/// cron ignores names with a dot.
const DISABLED_CRONTAB: &str = "/etc/cron.d/ganeti.disabled-by-gantry";
const DAEMON_UTIL: &str = "/usr/lib/ganeti/daemon-util";
const ENSURE_DIRS: &str = "/usr/lib/ganeti/ensure-dirs";
const RUN_DIR: &str = "/run/ganeti";

/// The directories in [`RUN_DIR`] that describe running guests. Root acts on what they contain.
const GUEST_DIRS: [&str; 5] =
    ["chroot-hypervisor", "instance-disks", "kvm-hypervisor", "lxc", "xen-hypervisor"];

/// Each of Ganeti's eight daemons may take 30 seconds to stop. More only delays the error.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);

/// How long the node daemon's last requests may take. The cluster has no manager meanwhile.
const REQUEST_END_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs a program of the machine with the caller's `PATH`.
pub(crate) async fn run_program(arguments: &[&str]) -> Result<String, AdoptError> {
    let command = Command::new("/usr/bin/env").args(arguments).inherit_env(&["PATH", "HOME"]);
    let output = RealRunner.run(command.timeout(COMMAND_TIMEOUT)).await;
    Ok(output.map_err(failed_to(format!("run {}", arguments[0])))?.text())
}

pub(crate) fn has_config() -> bool {
    Path::new(CONFIG).exists()
}

pub(crate) fn read_config() -> Result<Config, AdoptError> {
    let bytes = std::fs::read(CONFIG).map_err(|error| {
        AdoptError(format!("cannot read {CONFIG}: {error}; run this as root on Ganeti's master"))
    })?;
    Config::parse(&bytes).map_err(|finding| AdoptError(format!("{CONFIG} is refused at {finding}")))
}

pub(crate) fn require_master(expected: &NodeName) -> Result<(), AdoptError> {
    let text =
        std::fs::read_to_string(MASTER_NAME).map_err(failed_to(format!("read {MASTER_NAME}")))?;
    match text.trim() {
        master if master == expected.as_str() => Ok(()),
        master => Err(AdoptError(format!("it takes {master} for Ganeti's master"))),
    }
}

pub(crate) fn read_last_job() -> Result<JobId, AdoptError> {
    let read = || std::fs::read_to_string(LAST_JOB)?.trim().parse().map_err(io::Error::other);
    read().map(JobId).map_err(failed_to(format!("read {LAST_JOB}")))
}

/// Returns the ids of the jobs that are queued or running.
pub(crate) fn list_unfinished_jobs() -> Result<Vec<String>, AdoptError> {
    #[derive(Deserialize)]
    struct Job {
        end_timestamp: Option<Value>,
    }
    let list = || -> io::Result<Vec<String>> {
        let mut unfinished = Vec::new();
        for entry in std::fs::read_dir(QUEUE_DIR)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let Some(id) = name.strip_prefix("job-").filter(|id| id.parse::<u64>().is_ok()) else {
                continue;
            };
            // Ganeti does not run a job that it cannot read, or that it has just archived.
            let bytes = durable::read(&entry.path())?.unwrap_or_default();
            if serde_json::from_slice(&bytes).is_ok_and(|job: Job| job.end_timestamp.is_none()) {
                unfinished.push(id.to_owned());
            }
        }
        Ok(unfinished)
    };
    list().map_err(failed_to(format!("read {QUEUE_DIR}")))
}

pub(crate) fn drain_queue() -> Result<(), AdoptError> {
    write_like(DRAIN_FLAG, b"", LAST_JOB)
}

pub(crate) fn create_adoption_dir() -> Result<PathBuf, AdoptError> {
    durable::create_dir(Path::new(ADOPTION_DIR))
        .and_then(|()| std::fs::set_permissions(ADOPTION_DIR, Permissions::from_mode(0o700)))
        .map_err(failed_to(format!("create {ADOPTION_DIR}")))?;
    Ok(ADOPTION_DIR.into())
}

pub(crate) fn is_silenced() -> bool {
    !Path::new(CERTIFICATE).exists()
}

/// Stops all daemons, so that none can start again. Guests and DRBD keep running.
pub(crate) async fn silence() -> Result<(), AdoptError> {
    move_if_present(CRONTAB, DISABLED_CRONTAB)?;
    move_if_present(CERTIFICATE, HIDDEN_CERTIFICATE)?;
    // A service manager would miss the daemons that the watcher has started.
    run_program(&[DAEMON_UTIL, "stop-all"]).await?;
    // The node daemon forks for each request, and those processes outlive it. One that was started
    // by hand has no pid file.
    let deadline = Instant::now() + REQUEST_END_TIMEOUT;
    while let Some(pid) = find_daemon().map_err(failed_to("look for Ganeti's daemons"))? {
        if Instant::now() > deadline {
            return Err(AdoptError(format!("a daemon of Ganeti still runs; end process {pid}")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    protect_run_dir()
}

/// Finds a process that could start a guest or a job. Any user can give a process such a name.
fn find_daemon() -> io::Result<Option<u32>> {
    let users = [0, std::fs::metadata(DATA_DIR)?.uid()];
    for entry in std::fs::read_dir("/proc")? {
        let Ok(pid) = entry?.file_name().to_string_lossy().parse() else { continue };
        // The process may have just ended.
        let Ok(status) = std::fs::read_to_string(format!("/proc/{pid}/status")) else { continue };
        let field =
            |key| status.lines().find_map(|line| line.strip_prefix(key)?.split_whitespace().next());
        let is_daemon =
            matches!(field("Name:"), Some("ganeti-noded" | "ganeti-luxid" | "ganeti-wconfd"));
        let user = field("Uid:").and_then(|uid| uid.parse().ok());
        if is_daemon && field("State:") != Some("Z") && user.is_some_and(|uid| users.contains(&uid))
        {
            return Ok(Some(pid));
        }
    }
    Ok(None)
}

/// Lets only root change the directory, so that [`check_guest_dirs`] stays true.
fn protect_run_dir() -> Result<(), AdoptError> {
    durable::create_dir(Path::new(RUN_DIR))
        .and_then(|()| std::os::unix::fs::chown(RUN_DIR, Some(0), None))
        .and_then(|()| std::fs::set_permissions(RUN_DIR, Permissions::from_mode(0o755)))
        .map_err(failed_to(format!("give {RUN_DIR} to root")))
}

/// Refuses descriptions of guests that another user than root could have written.
pub(crate) fn check_guest_dirs() -> Result<(), AdoptError> {
    for path in GUEST_DIRS.map(|name| format!("{RUN_DIR}/{name}")) {
        let found = match std::fs::symlink_metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            found => found.map_err(failed_to(format!("inspect {path}")))?,
        };
        let others_may_write =
            found.mode() & 0o002 != 0 || (found.mode() & 0o020 != 0 && found.gid() != 0);
        if !found.is_dir() || found.uid() != 0 || others_may_write {
            return Err(AdoptError(format!(
                "{path} must be a directory that only root can change"
            )));
        }
    }
    Ok(())
}

/// Removes the master IP that Ganeti has added. Gantry would never move a permanent address. A
/// site's own script needs nothing, because both programs run it.
pub(crate) async fn release_master_ip(config: &Config) -> Result<(), AdoptError> {
    let cluster = &config.cluster;
    if cluster.use_external_mip_script {
        return Ok(());
    }
    let ip = cluster.master_ip.to_string();
    for line in run_program(&["ip", "-oneline", "address", "show", "to", &ip]).await?.lines() {
        if let [_, interface, _, address, ..] = line.split_whitespace().collect::<Vec<_>>()[..] {
            run_program(&["ip", "address", "delete", address, "dev", interface]).await?;
        }
    }
    Ok(())
}

/// Undoes [`silence`] and [`drain_queue`].
pub(crate) async fn revive() -> Result<(), AdoptError> {
    if Path::new(DRAIN_FLAG).exists() {
        durable::remove(Path::new(DRAIN_FLAG)).map_err(failed_to("undrain Ganeti's queue"))?;
    }
    // A lost node that Ganeti has added again has both, and the hidden one may be outdated.
    if is_silenced() {
        move_if_present(HIDDEN_CERTIFICATE, CERTIFICATE)?;
    }
    move_if_present(DISABLED_CRONTAB, CRONTAB)?;
    run_program(&[ENSURE_DIRS]).await?;
    // Without systemd, Ganeti cannot start its daemons if some of them run already.
    if run_program(&[DAEMON_UTIL, "start-all"]).await.is_err() {
        run_program(&[DAEMON_UTIL, "stop-all"]).await?;
        run_program(&[DAEMON_UTIL, "start-all"]).await?;
    }
    Ok(())
}

/// Names the master for which the node votes.
pub(crate) fn set_master(name: &NodeName) -> Result<(), AdoptError> {
    write_like(MASTER_NAME, format!("{name}\n").as_bytes(), MASTER_NAME)
}

/// Replaces the configuration of a master candidate. Job ids continue after `last_job`.
pub(crate) fn install_config(text: &str, last_job: JobId) -> Result<(), AdoptError> {
    let old = std::fs::read(CONFIG).map_err(failed_to(format!("read {CONFIG}")))?;
    if old != text.as_bytes() {
        write_like(ADOPTED_CONFIG, &old, CONFIG)?;
    }
    if Path::new(LAST_JOB).exists() {
        write_like(LAST_JOB, format!("{last_job}\n").as_bytes(), LAST_JOB)?;
    }
    write_like(CONFIG, text.as_bytes(), CONFIG)
}

/// Moves the configuration away, because it is outdated for good.
pub(crate) fn retire_config() -> Result<(), AdoptError> {
    move_if_present(CONFIG, ADOPTED_CONFIG)
}

fn move_if_present(from: &str, to: &str) -> Result<(), AdoptError> {
    if !Path::new(from).exists() {
        return Ok(());
    }
    durable::rename(Path::new(from), Path::new(to))
        .map_err(failed_to(format!("move {from} to {to}")))
}

/// Replaces a file atomically. It gets the owner of `model`, and its mode unless that is a
/// directory, because the services run as users of their own.
pub(crate) fn write_like(path: &str, bytes: &[u8], model: &str) -> Result<(), AdoptError> {
    let write = || -> io::Result<()> {
        let path = Path::new(path);
        let model = std::fs::metadata(model)?;
        let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path))?;
        file.write_all(bytes)?;
        std::os::unix::fs::fchown(&file, Some(model.uid()), Some(model.gid()))?;
        let mode = if model.is_dir() { 0o600 } else { model.mode() & 0o666 };
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        durable::sync_parent(path)
    };
    write().map_err(failed_to(format!("write {path}")))
}
