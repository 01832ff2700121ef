//! What LXC and chroot share: the cgroup of a guest and the mount of its disk.

use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use gantry_host::fs::durable;
use gantry_host::{Cgroup, Command, has_loop_device, tail};
use gantry_model::config::DiskMode;
use gantry_model::units::MiB;

use crate::blocking::on_path;
use crate::error::{HvError, invalid};
use crate::managed::{Guest, ManagedConfig, SHELL, Seen, until};

const CONTROLLERS: [&str; 3] = ["cpu", "cpuset", "memory"];

/// Microseconds over which CPU time is limited; the kernel's default.
const CPU_PERIOD: u64 = 100_000;

/// How long killed processes and the writing back of their file system may take.
const END_TIME_MAX: Duration = Duration::from_secs(120);

/// In the directory of a guest: written when its disk is mounted, removed when that is free again.
const MOUNTED: &str = "mounted";

/// The cgroup of a guest, below the root.
pub(super) fn cgroup_name(guest: &Guest) -> String {
    format!("gantry/{}", guest.instance())
}

pub(super) fn cgroup(guest: &Guest) -> Cgroup {
    Cgroup::new(cgroup_name(guest))
}

/// Where the program of [`launch`] runs. A cgroup with children cannot have processes itself.
pub(super) fn entrance(guest: &Guest) -> Cgroup {
    Cgroup::new(format!("{}/main", cgroup_name(guest)))
}

/// Does blocking work on the cgroup of a guest.
pub(super) async fn on_cgroup<T: Send + 'static>(
    attempt: &'static str,
    cgroup: Cgroup,
    work: impl FnOnce(&Cgroup) -> io::Result<T> + Send + 'static,
) -> Result<T, HvError> {
    on_path(attempt, cgroup.path().to_owned(), move |_| work(&cgroup)).await
}

/// Whether this node can run containers.
pub(super) fn check_node(config: &ManagedConfig) -> Result<(), HvError> {
    let known = Cgroup::controllers();
    let why = match CONTROLLERS.iter().all(|name| known.iter().any(|it| it == name)) {
        _ if gantry_host::accounts::own_uid() != 0 => "the daemon must run as root",
        _ if gantry_host::is_xen_dom0(&*config.runner) => {
            "it would take dom0's memory, which Xen does not count"
        }
        false => "it needs cgroup 2 with the controllers cpu, cpuset and memory",
        true => return Ok(()),
    };
    Err(HvError::Unexpected { why: why.to_owned() })
}

/// Makes the cgroup with its limits.
pub(super) async fn create(guest: &Guest, more: Vec<String>) -> Result<(), HvError> {
    on_path("prepare", guest.dir.clone(), |dir| {
        ["status", "log", "console"]
            .iter()
            .try_for_each(|name| durable::remove(&dir.join(name)))?;
        std::fs::create_dir_all(dir.join("root"))
    })
    .await?;
    let entrance = entrance(guest);
    let memory = guest.memory.bytes().to_string();
    let cpu = format!("{} {CPU_PERIOD}", u64::from(guest.spec.vcpus) * CPU_PERIOD);
    on_cgroup("create", cgroup(guest), move |cgroup| {
        entrance.create(&[&CONTROLLERS.map(str::to_owned)[..], &more].concat())?;
        cgroup.set("memory.max", &memory)?;
        cgroup.set("cpu.max", &cpu)?;
        match cgroup.set("memory.swap.max", "0") {
            // A kernel without swap.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            set => set,
        }
    })
    .await
}

/// Starts a program in the enclosure, and does not wait for it.
pub(super) async fn launch(
    config: &ManagedConfig,
    guest: &Guest,
    program: Command,
) -> Result<(), HvError> {
    let disk = &guest.spec.disks[0];
    let path = &guest.disks[0];
    // As the daemon's child a guest would inherit the system call filters of its unit.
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
    on_path("write", script.clone(), |path| durable::write(path, include_bytes!("enter.sh")))
        .await?;
    let command = command
        .args(["--fork", "/usr/bin/unshare", "--mount", "--propagation=slave", SHELL])
        .args([script.as_path(), &guest.dir, entrance(guest).path(), path])
        .arg(if disk.mode == DiskMode::Ro { "ro" } else { "rw" })
        .arg(program.program())
        .args(program.arguments());
    config.run("start a container", command).await.map(drop)
}

/// The exit code of the program of [`launch`], once it has ended.
pub(super) fn status(guest: &Guest) -> Option<u8> {
    std::fs::read_to_string(guest.dir.join("status")).ok()?.trim().parse().ok()
}

/// `ended` says what an exit code of the program of [`launch`] means once no process is left.
pub(super) async fn observe(
    guests: &[Arc<Guest>],
    ended: fn(u8) -> Seen,
) -> Result<Vec<Seen>, HvError> {
    let guests = guests.to_vec();
    let see = move |guest: &Arc<Guest>| match cgroup(guest) {
        cgroup if cgroup.is_populated()? => Ok(Seen::Running),
        cgroup if !cgroup.path().exists() => Ok(Seen::Absent),
        _ if !guest.dir.join(MOUNTED).exists() => Ok(Seen::NeverRan),
        _ => Ok(status(guest).map_or(Seen::Absent, ended)),
    };
    on_cgroup("read", Cgroup::new("gantry"), move |_| guests.iter().map(see).collect()).await
}

/// The error of a start, with the end of what its programs have printed.
pub(super) async fn start_failed(guest: &Guest, why: &str) -> HvError {
    let log = on_path("read", guest.dir.join("log"), |path| std::fs::read(path)).await;
    HvError::Unexpected {
        why: format!("{why}; its log ends: {:?}", tail(&log.unwrap_or_default())),
    }
}

/// Kills all processes, and waits until the disk is free for the next user.
pub(super) async fn destroy(guest: &Guest) -> Result<(), HvError> {
    let name = &guest.spec.name;
    let disk = &guest.disks[0];
    let mark = guest.dir.join(MOUNTED);
    let is_gone =
        || on_cgroup("remove", cgroup(guest), |it| Ok(it.kill_and_remove()?.then_some(())));
    let why = format!("processes of instance {name} are still there after they were killed");
    until(END_TIME_MAX, is_gone).await?.ok_or(HvError::Unexpected { why })?;
    if !on_path("look for", mark.clone(), Path::try_exists).await? {
        return Ok(());
    }
    let is_free = || on_path("open", disk.clone(), |disk| Ok((!is_held(disk)).then_some(())));
    let why = format!(
        "the disk of instance {name} is still mounted; end the programs that have entered it from \
         the node"
    );
    until(END_TIME_MAX, is_free).await?.ok_or(HvError::Unexpected { why })?;
    on_path("remove", mark, durable::remove).await
}

/// The kernel unmounts in the background after the last process has ended.
fn is_held(disk: &Path) -> bool {
    let opened = std::fs::File::options().read(true).custom_flags(nix::libc::O_EXCL).open(disk);
    opened.is_err_and(|error| error.kind() == io::ErrorKind::ResourceBusy) || has_loop_device(disk)
}

/// A limit below what the guest uses would make the kernel kill its processes.
pub(super) async fn set_memory(guest: &Guest, wanted: MiB) -> Result<(), HvError> {
    let set = on_cgroup("limit", cgroup(guest), move |cgroup| {
        let used = cgroup.occupied_bytes()?;
        if used >= wanted.bytes() {
            return Ok(Some(MiB::whole(used)));
        }
        cgroup.set("memory.max", &wanted.bytes().to_string()).map(|()| None)
    });
    match set.await? {
        Some(used) => Err(invalid("memory", wanted, &format!("more than the {used} in use"))),
        None => Ok(()),
    }
}
