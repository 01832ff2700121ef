//! The sandbox that LXC and chroot guests share: a cgroup and the mount of the guest's disk.

use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use gantry_host::fs::durable;
use gantry_host::{Cgroup, Command, has_loop_device, tail};
use gantry_model::config::DiskMode;
use gantry_model::units::MiB;

use crate::blocking::run_path_io;
use crate::error::{HvError, invalid};
use crate::managed::{DriverState, Guest, ManagedConfig, SHELL, poll_until};

const CONTROLLERS: [&str; 3] = ["cpu", "cpuset", "memory"];

/// Period of the CPU quota in microseconds; the kernel's default.
const CPU_PERIOD_US: u64 = 100_000;

/// Timeout for killed processes to exit, and for their file system to be written back.
const DESTROY_TIMEOUT: Duration = Duration::from_secs(120);

/// Marker file in the guest's directory. It exists from mounting the disk until the disk is free.
const MOUNTED_MARKER: &str = "mounted";

/// The path of the guest's cgroup, relative to the cgroup root.
pub(super) fn cgroup_name(guest: &Guest) -> String {
    format!("gantry/{}", guest.instance())
}

pub(super) fn cgroup(guest: &Guest) -> Cgroup {
    Cgroup::new(cgroup_name(guest))
}

/// The leaf cgroup for the program that [`launch`] starts. A cgroup with children cannot hold
/// processes.
pub(super) fn main_cgroup(guest: &Guest) -> Cgroup {
    Cgroup::new(format!("{}/main", cgroup_name(guest)))
}

/// Runs `work` on the blocking pool. `attempt` is the verb for the error message.
pub(super) async fn run_cgroup_io<T: Send + 'static>(
    attempt: &'static str,
    cgroup: Cgroup,
    work: impl FnOnce(&Cgroup) -> io::Result<T> + Send + 'static,
) -> Result<T, HvError> {
    run_path_io(attempt, cgroup.path().to_owned(), move |_| work(&cgroup)).await
}

/// Checks that this node can run containers.
pub(super) fn check_node(config: &ManagedConfig) -> Result<(), HvError> {
    let available = Cgroup::controllers();
    let has_controllers =
        CONTROLLERS.iter().all(|name| available.iter().any(|controller| controller == name));
    let reason = if gantry_host::accounts::own_uid() != 0 {
        "the daemon must run as root"
    } else if gantry_host::is_xen_dom0(&*config.runner) {
        "it would take dom0's memory, which Xen does not count"
    } else if !has_controllers {
        "it needs cgroup 2 with the controllers cpu, cpuset and memory"
    } else {
        return Ok(());
    };
    Err(HvError::Unexpected { reason: reason.to_owned() })
}

/// Clears the files of the previous run, and creates the cgroup with its limits.
pub(super) async fn create(guest: &Guest, extra_controllers: Vec<String>) -> Result<(), HvError> {
    run_path_io("prepare", guest.dir.clone(), |dir| {
        for name in ["status", "log", "console"] {
            durable::remove(&dir.join(name))?;
        }
        std::fs::create_dir_all(dir.join("root"))
    })
    .await?;
    let leaf = main_cgroup(guest);
    let memory = guest.memory.bytes().to_string();
    let cpu = format!("{} {CPU_PERIOD_US}", u64::from(guest.spec.vcpus) * CPU_PERIOD_US);
    run_cgroup_io("create", cgroup(guest), move |cgroup| {
        leaf.create(&[&CONTROLLERS.map(str::to_owned)[..], &extra_controllers].concat())?;
        cgroup.set("memory.max", &memory)?;
        cgroup.set("cpu.max", &cpu)?;
        match cgroup.set("memory.swap.max", "0") {
            // The kernel has no swap support.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    })
    .await
}

/// Starts a program in the sandbox without waiting for it to exit.
pub(super) async fn launch(
    config: &ManagedConfig,
    guest: &Guest,
    program: Command,
) -> Result<(), HvError> {
    let disk = &guest.spec.disks[0];
    let path = &guest.disks[0];
    // As a child of the daemon, the guest would inherit the system call filters of its unit.
    let command = if config.runner.has_path(Path::new("/run/systemd/system")) {
        Command::new("/usr/bin/systemd-run").args([
            "--quiet",
            "--collect",
            "--wait",
            "--property=KillMode=process",
            "/usr/bin/setsid",
        ])
    } else {
        Command::new("/usr/bin/setsid")
    };
    let script = guest.dir.join("enter");
    run_path_io("write", script.clone(), |path| durable::write(path, include_bytes!("enter.sh")))
        .await?;
    let command = command
        .args(["--fork", "/usr/bin/unshare", "--mount", "--propagation=slave", SHELL])
        .args([script.as_path(), &guest.dir, main_cgroup(guest).path(), path])
        .arg(if disk.mode == DiskMode::Ro { "ro" } else { "rw" })
        .arg(program.program())
        .args(program.arguments());
    config.run("start a container", command).await.map(drop)
}

/// The exit code of the program that [`launch`] started, once that program has ended.
pub(super) fn exit_code(guest: &Guest) -> Option<u8> {
    std::fs::read_to_string(guest.dir.join("status")).ok()?.trim().parse().ok()
}

/// Returns the state of each guest. Once a guest has no processes left, `classify_exit` interprets
/// the exit code of the program that [`launch`] started.
pub(super) async fn observe(
    guests: &[Arc<Guest>],
    classify_exit: fn(u8) -> DriverState,
) -> Result<Vec<DriverState>, HvError> {
    let guests = guests.to_vec();
    let observe_one = move |guest: &Arc<Guest>| match cgroup(guest) {
        cgroup if cgroup.is_populated()? => Ok(DriverState::Running),
        cgroup if !cgroup.path().exists() => Ok(DriverState::Absent),
        _ if !guest.dir.join(MOUNTED_MARKER).exists() => Ok(DriverState::NeverRan),
        _ => Ok(exit_code(guest).map_or(DriverState::Absent, classify_exit)),
    };
    run_cgroup_io("read", Cgroup::new("gantry"), move |_| guests.iter().map(observe_one).collect())
        .await
}

/// The error for a failed start, including the end of the guest's log.
pub(super) async fn build_start_error(guest: &Guest, reason: &str) -> HvError {
    let log = run_path_io("read", guest.dir.join("log"), |path| std::fs::read(path)).await;
    HvError::Unexpected {
        reason: format!("{reason}; its log ends: {:?}", tail(&log.unwrap_or_default())),
    }
}

/// Kills all processes, and waits until the disk is free for the next user.
pub(super) async fn destroy(guest: &Guest) -> Result<(), HvError> {
    let name = &guest.spec.name;
    let disk = &guest.disks[0];
    let marker = guest.dir.join(MOUNTED_MARKER);
    let is_gone = || {
        run_cgroup_io("remove", cgroup(guest), |cgroup| Ok(cgroup.kill_and_remove()?.then_some(())))
    };
    let reason = format!("processes of instance {name} are still there after they were killed");
    poll_until(DESTROY_TIMEOUT, is_gone).await?.ok_or(HvError::Unexpected { reason })?;
    if !run_path_io("look for", marker.clone(), Path::try_exists).await? {
        return Ok(());
    }
    let is_free = || run_path_io("open", disk.clone(), |disk| Ok((!is_in_use(disk)).then_some(())));
    let reason = format!(
        "the disk of instance {name} is still mounted; end the programs that have entered it from \
         the node"
    );
    poll_until(DESTROY_TIMEOUT, is_free).await?.ok_or(HvError::Unexpected { reason })?;
    run_path_io("remove", marker, durable::remove).await
}

/// Whether the disk is still mounted. The kernel unmounts it asynchronously after the last exit.
fn is_in_use(disk: &Path) -> bool {
    let opened = std::fs::File::options().read(true).custom_flags(nix::libc::O_EXCL).open(disk);
    opened.is_err_and(|error| error.kind() == io::ErrorKind::ResourceBusy) || has_loop_device(disk)
}

/// Sets the memory limit. Refuses one below the current usage, which would trigger the OOM killer.
pub(super) async fn set_memory(guest: &Guest, limit: MiB) -> Result<(), HvError> {
    let result = run_cgroup_io("limit", cgroup(guest), move |cgroup| {
        let used = cgroup.used_memory_bytes()?;
        if used >= limit.bytes() {
            return Ok(Some(MiB::from_bytes_floor(used)));
        }
        cgroup.set("memory.max", &limit.bytes().to_string()).map(|()| None)
    });
    match result.await? {
        Some(used) => Err(invalid("memory", limit, &format!("more than the {used} in use"))),
        None => Ok(()),
    }
}
