//! The real implementation of `Workstation`: the daemon and the ssh client of `gantry launch`.

use std::ffi::CString;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_client::LocalTransport;
use gantry_framework::machine::workstation::Workstation;
use gantry_framework::machine::{MachineError, MachineErrorKind};
use gantry_host::{Command, CommandError, CommandRunner, RealRunner, may_execute};
use gantry_hv::kvm::RunDir;
use gantry_model::ids::InstanceUuid;
use gantry_model::search_paths::image_dir;
use tokio::time::Instant;

use crate::machine::LocalMachine;

const SYSTEMCTL: &str = "/usr/bin/systemctl";

/// How long a new daemon may take to open its socket. It needs a second, or more on a busy disk.
const START_TIMEOUT: Duration = Duration::from_secs(90);

/// How often the socket is tried meanwhile.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long a trial login may take. An emulated guest that is still booting is slow.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(120);

/// The log of a daemon that runs without systemd, in its state directory.
const LOG_FILE: &str = "daemon.log";

/// What a daemon needs from the user's environment to download images.
const DAEMON_VARIABLES: [&str; 9] = [
    "http_proxy",
    "https_proxy",
    "no_proxy",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
    "GANTRY_LOG",
];

/// The programs that every cluster from `launch` needs, with their Debian packages.
const PROGRAMS: [(&str, &str); 3] = [
    ("qemu-system-x86_64", "qemu-system-x86"),
    ("qemu-img", "qemu-utils"),
    ("ssh", "openssh-client"),
];

/// Those that root needs in addition, for the private network.
const ROOT_PROGRAMS: [(&str, &str); 3] =
    [("ip", "iproute2"), ("nft", "nftables"), ("dnsmasq", "dnsmasq-base")];

fn failure(message: String, hint: impl Into<String>) -> MachineError {
    MachineError { kind: MachineErrorKind::Failed, message, source: None, hints: vec![hint.into()] }
}

fn caused_by<E>(attempted: &str) -> impl FnOnce(E) -> MachineError
where
    E: std::error::Error + Send + Sync + 'static,
{
    let message = format!("cannot {attempted}");
    |error| MachineError {
        kind: MachineErrorKind::Failed,
        message,
        source: Some(Box::new(error)),
        hints: Vec::new(),
    }
}

/// Looks in `PATH`, and where root's programs are even if `su` has left them out.
fn find_program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let system = ["/usr/bin", "/usr/sbin", "/bin", "/sbin"].map(PathBuf::from);
    let directories = std::env::split_paths(&path).filter(|dir| dir.is_absolute()).chain(system);
    directories.map(|dir| dir.join(name)).find(|program| may_execute(program))
}

fn find_ssh_program(name: &str) -> Result<PathBuf, MachineError> {
    let hint = "on Debian and Ubuntu, run `apt install openssh-client` as root";
    find_program(name).ok_or_else(|| failure(format!("{name} is not installed"), hint))
}

fn check_kvm() -> Option<String> {
    let error = std::fs::File::options().read(true).write(true).open("/dev/kvm").err()?;
    let advice = if error.kind() == ErrorKind::PermissionDenied {
        "You may not use /dev/kvm; run `sudo adduser $USER kvm`, and log in again"
    } else {
        "This machine has no /dev/kvm; enable virtualization in its firmware or on its host"
    };
    Some(format!("{advice}. Until then guests are emulated, and many times slower."))
}

/// Whether the installed systemd unit runs the daemon of this directory.
fn has_unit(state_dir: &Path) -> bool {
    let unit = gantry_daemon::service::read_installed_unit().unwrap_or_default();
    nix::unistd::geteuid().is_root()
        && unit.contains(&format!(" --state-dir {}\n", state_dir.display()))
}

async fn systemctl(args: &[&str]) -> Result<(), MachineError> {
    let command = Command::new(SYSTEMCTL).args(args.iter().copied()).timeout(START_TIMEOUT);
    RealRunner.run(command).await.map(drop).map_err(|error| MachineError {
        hints: vec!["`journalctl -u gantry` shows the daemon's log".to_owned()],
        ..caused_by("control the service gantry")(error)
    })
}

async fn start_detached(state_dir: &Path) -> Result<(), MachineError> {
    let attempted = "start the daemon";
    let log = state_dir.join(LOG_FILE);
    // One earlier log is kept, so that they do not pile up.
    let _absent = std::fs::rename(&log, log.with_extension("log.1"));
    let command = Command::new(gantry_host::own_program().map_err(caused_by(attempted))?)
        .args(["daemon", "--state-dir"])
        .arg(state_dir)
        .env("MALLOC_ARENA_MAX", "1")
        .inherit_env(&DAEMON_VARIABLES);
    // The daemon would keep a pipe open whose reader waits for this command to end.
    close_fds::set_fds_cloexec_threadsafe(3, &[]);
    let daemon = RealRunner.spawn_daemon(command, &log).await.map_err(caused_by(attempted))?;
    let deadline = Instant::now() + START_TIMEOUT;
    while !matches!(LocalTransport::connect(state_dir).await, Ok(Some(_))) {
        if !daemon.is_alive().unwrap_or(true) || Instant::now() > deadline {
            let output = gantry_host::tail(&std::fs::read(&log).unwrap_or_default());
            let hint = format!("its whole log is in {}", log.display());
            return Err(failure(format!("the daemon did not start: {output}"), hint));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// A symbolic link or a mount point is the user's, and is only emptied.
fn remove_state_dir(state_dir: &Path) -> std::io::Result<()> {
    for entry in state_dir.read_dir()? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            std::fs::remove_dir_all(entry.path())?;
        } else {
            std::fs::remove_file(entry.path())?;
        }
    }
    let _not_ours = std::fs::remove_dir(state_dir);
    Ok(())
}

impl Workstation for LocalMachine {
    fn is_root(&self) -> bool {
        nix::unistd::geteuid().is_root()
    }

    fn check_for_launch(&self, state_dir: &Path) -> Result<Vec<String>, MachineError> {
        let needed = PROGRAMS.iter().chain(ROOT_PROGRAMS.iter().filter(|_| self.is_root()));
        let (programs, packages): (Vec<_>, Vec<_>) =
            needed.copied().filter(|(program, _)| find_program(program).is_none()).unzip();
        if !programs.is_empty() {
            let hint =
                format!("on Debian and Ubuntu, run `apt install {}` as root", packages.join(" "));
            return Err(failure(
                format!("these programs are missing: {}", programs.join(", ")),
                hint,
            ));
        }
        let run_dir = RunDir::new(&state_dir.join("run"), InstanceUuid(uuid::Uuid::nil()));
        if run_dir.check_socket_paths().is_err() {
            let text =
                format!("the path {} is too long for the sockets of guests", state_dir.display());
            return Err(failure(text, "set GANTRY_STATE_DIR to a shorter one"));
        }
        Ok(Vec::from_iter(check_kvm()))
    }

    fn start_daemon<'a>(
        &'a self,
        state_dir: &'a Path,
    ) -> BoxFuture<'a, Result<bool, MachineError>> {
        Box::pin(async move {
            if has_unit(state_dir) {
                systemctl(&["daemon-reload"]).await?;
                systemctl(&["enable", "--now", "gantry"]).await?;
                return Ok(true);
            }
            start_detached(state_dir).await.map(|()| false)
        })
    }

    fn remove_node<'a>(&'a self, state_dir: &'a Path) -> BoxFuture<'a, Result<(), MachineError>> {
        Box::pin(async move {
            if has_unit(state_dir) {
                systemctl(&["disable", "--now", "gantry"]).await?;
            }
            if !LocalTransport::wait_for_exit(state_dir).await {
                return Err(failure("the daemon is still running".into(), "repeat the command"));
            }
            // These are only removed if they are empty.
            for dir in image_dir(state_dir).ancestors().take(2).filter(|dir| *dir != state_dir) {
                let _in_use = std::fs::remove_dir(dir);
            }
            remove_state_dir(state_dir)
                .map_err(caused_by(&format!("delete {}", state_dir.display())))
        })
    }

    fn generate_ssh_key<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, Result<(), MachineError>> {
        Box::pin(async move {
            let command = Command::new(find_ssh_program("ssh-keygen")?)
                .args(["-q", "-t", "ed25519", "-N", "", "-C", "gantry", "-f"])
                .arg(path);
            RealRunner.run(command).await.map(drop).map_err(caused_by("create an ssh key"))
        })
    }

    fn try_ssh(&self, args: Vec<String>) -> BoxFuture<'_, Result<Option<String>, MachineError>> {
        Box::pin(async move {
            let command =
                Command::new(find_ssh_program("ssh")?).args(args).only_env(std::env::vars_os());
            match RealRunner.run(command.timeout(LOGIN_TIMEOUT)).await {
                Ok(_) => Ok(None),
                Err(CommandError::Failed { stderr_tail, .. }) => Ok(Some(stderr_tail)),
                Err(CommandError::TimedOut { .. }) => Ok(Some("the login timed out".to_owned())),
                Err(error) => Err(caused_by("run ssh")(error)),
            }
        })
    }

    fn exec_ssh(&self, args: Vec<String>) -> Result<(), MachineError> {
        let program = find_ssh_program("ssh")?.display().to_string();
        let words = std::iter::once(program).chain(args).map(CString::new);
        let words = words.collect::<Result<Vec<_>, _>>().map_err(caused_by("run ssh"))?;
        let Err(error) = nix::unistd::execv(&words[0], &words);
        Err(caused_by("run ssh")(error))
    }
}
