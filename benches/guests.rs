//! Measures what Gantry adds to plain QEMU: guest start time, migration downtime and memory per
//! guest.
//!
//! Both Gantry and plain QEMU run the tiny test guest under emulation. A start is complete when
//! the guest has incremented the boot counter on its disk. Downtime lasts from QEMU's `STOP` event
//! on the source to `RESUME` on the target. To report these events, both QEMU processes connect an
//! extra monitor to the harness. The lower bounds run QEMU with Gantry's command line, but the
//! harness controls it.

use std::fs::File;
use std::io::IoSlice;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use nix::sys::socket::{ControlMessage, MsgFlags, UnixAddr, sendmsg};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{Instant, timeout};

use crate::child::command;
use crate::daemon_fixture::block_on;
use crate::harness::{Budget, Figure, Options};
use crate::replayed_qemu::{QemuCommandLine, ReplayedQemu};
use crate::voters_fixture::VoterCluster;

pub(crate) const QEMU: &str = "/usr/bin/qemu-system-x86_64";
pub(crate) const IMAGE: &[u8] = include_bytes!("../hv/guest/tiny.img");
const N_GUESTS: usize = 200;

/// The timeout for waiting on a guest. It expires only if something has failed.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A cluster that stops its guests on drop, because they would outlive the daemons.
pub(crate) struct GuestCluster(pub(crate) VoterCluster);

impl Drop for GuestCluster {
    fn drop(&mut self) {
        let _best_effort = self.run("instance shutdown --force-multiple --timeout 0 --all");
    }
}

impl GuestCluster {
    pub(crate) fn run(&self, line: &str) -> anyhow::Result<String> {
        self.0.run_gantry(0, &line.split(' ').collect::<Vec<_>>())
    }

    /// Adds an instance and returns the path of its disk, if it has one.
    pub(crate) fn add_instance(&self, name: &str, disk: &str) -> anyhow::Result<Option<PathBuf>> {
        self.run(&format!(
            "instance add {disk} -o noop --no-install --no-start --no-nics --ignore-ipolicy -n {} \
             -B memory=16 -H kvm:kvm_flag=disabled {name}",
            self.0.name(0)
        ))?;
        let list = self.run(&format!("instance list --json -o disk.logical_ids {name}"))?;
        let list: Value = serde_json::from_str(&list)?;
        Ok(list[0]["disk.logical_ids"][0][1].as_str().map(PathBuf::from))
    }
}

/// A QEMU process started without Gantry. It is killed on drop.
pub(crate) struct PlainQemu(pub(crate) Child);

impl PlainQemu {
    fn start(disk: &Path, extra_args: &[&str]) -> anyhow::Result<Self> {
        let mut qemu = command(Path::new(QEMU));
        qemu.args("-no-user-config -nodefaults -display none -accel tcg -m 16392K".split(' '))
            .args(["-serial", "null", "-drive"])
            .arg(format!("file={},format=raw,if=virtio", disk.display()));
        Ok(Self(qemu.args(extra_args).stdin(Stdio::null()).spawn()?))
    }
}

impl Drop for PlainQemu {
    fn drop(&mut self) {
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Runs `start`, and returns the milliseconds until the guest has booted and `start`'s result.
async fn time_boot<T>(
    disk: &Path,
    start: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<(f64, T)> {
    let file = File::options().read(true).write(true).open(disk)?;
    let mut counter = [0; 2];
    file.write_all_at(&[IMAGE, &counter].concat(), 0)?;
    file.sync_all()?;
    let started_at = Instant::now();
    let guest = start.await?;
    while counter == [0; 2] {
        ensure!(started_at.elapsed() < TIMEOUT, "the guest did not boot");
        tokio::time::sleep(Duration::from_millis(1)).await;
        file.read_exact_at(&mut counter, 512)?;
    }
    Ok((started_at.elapsed().as_secs_f64() * 1e3, guest))
}

pub(crate) struct Monitor(BufReader<UnixStream>);

impl Monitor {
    pub(crate) async fn accept(listener: &UnixListener) -> anyhow::Result<Self> {
        Self::negotiate(timeout(TIMEOUT, listener.accept()).await??.0).await
    }

    async fn connect(socket: &Path) -> anyhow::Result<Self> {
        Self::negotiate(UnixStream::connect(socket).await?).await
    }

    async fn negotiate(stream: UnixStream) -> anyhow::Result<Self> {
        let mut monitor = Self(BufReader::new(stream));
        monitor.wait_for(|message| message.get("QMP").is_some()).await?;
        monitor.send("qmp_capabilities", json!({})).await?;
        monitor.wait_for(|message| message.get("return").is_some()).await?;
        Ok(monitor)
    }

    /// Returns the pid of the QEMU at the other end.
    pub(crate) fn pid(&self) -> anyhow::Result<u32> {
        let pid = self.0.get_ref().peer_cred()?.pid().context("the monitor has no pid")?;
        Ok(pid.try_into()?)
    }

    pub(crate) async fn send(&mut self, command: &str, arguments: Value) -> anyhow::Result<()> {
        let line = format!("{}\n", json!({ "execute": command, "arguments": arguments }));
        Ok(self.0.write_all(line.as_bytes()).await?)
    }

    /// Runs a QMP command, and returns its result. Events that precede the result are lost.
    pub(crate) async fn execute(&mut self, name: &str, arguments: Value) -> anyhow::Result<Value> {
        self.send(name, arguments).await?;
        self.wait_for_result(name).await
    }

    async fn wait_for_result(&mut self, name: &str) -> anyhow::Result<Value> {
        let answer = self.wait_for(|message| message.get("event").is_none()).await?;
        answer.get("return").cloned().with_context(|| format!("{name} failed: {answer}"))
    }

    /// Gives QEMU a file descriptor, which later commands call `name`.
    async fn pass_fd(&mut self, name: &str, file: OwnedFd) -> anyhow::Result<()> {
        let line = format!("{}\n", json!({ "execute": "getfd", "arguments": { "fdname": name } }));
        sendmsg::<UnixAddr>(
            self.0.get_ref().as_raw_fd(),
            &[IoSlice::new(line.as_bytes())],
            &[ControlMessage::ScmRights(&[file.as_raw_fd()])],
            MsgFlags::empty(),
            None,
        )?;
        self.wait_for_result("getfd").await.map(drop)
    }

    pub(crate) async fn enable_migration_capabilities(
        &mut self,
        names: &[&str],
    ) -> anyhow::Result<()> {
        let capabilities: Vec<Value> =
            names.iter().map(|name| json!({ "capability": name, "state": true })).collect();
        let arguments = json!({ "capabilities": capabilities });
        self.execute("migrate-set-capabilities", arguments).await.map(drop)
    }

    pub(crate) async fn wait_for(
        &mut self,
        is_wanted: impl Fn(&Value) -> bool,
    ) -> anyhow::Result<Value> {
        loop {
            let mut line = String::new();
            timeout(TIMEOUT, self.0.read_line(&mut line)).await??;
            let message: Value = serde_json::from_str(&line).context("QEMU has ended")?;
            if is_wanted(&message) {
                return Ok(message);
            }
        }
    }

    /// Waits for the QMP event `name` and returns its timestamp in milliseconds.
    async fn wait_for_event(&mut self, name: &str) -> anyhow::Result<f64> {
        let message = self.wait_for(|message| message["event"] == name).await?;
        let part = |unit: &str| message["timestamp"][unit].as_f64().context("no time in an event");
        Ok(part("seconds")? * 1e3 + part("microseconds")? / 1e3)
    }
}

/// A guest that the harness has booted with Gantry's command line.
struct ReplayedGuest {
    qemu: ReplayedQemu,
    monitor: Monitor,
    boot_ms: f64,
}

async fn boot_replayed(
    command_line: &QemuCommandLine,
    dir: &Path,
    disk: &Path,
) -> anyhow::Result<ReplayedGuest> {
    let mut qemu = command_line.prepare(dir)?;
    let start = async {
        qemu.launch(&[])?;
        let mut monitor = Monitor::connect(&qemu.run_dir.qmp_socket()).await?;
        monitor.execute("cont", json!({})).await?;
        anyhow::Ok(monitor)
    };
    let (boot_ms, monitor) = time_boot(disk, start).await?;
    Ok(ReplayedGuest { qemu, monitor, boot_ms })
}

/// Migrates a guest with Gantry's command line and protocol, and returns the downtime in
/// milliseconds. The target stays paused until the source has completed and cannot resume itself.
async fn time_safe_switchover(
    command_line: &QemuCommandLine,
    dir: &Path,
    disk: &Path,
) -> anyhow::Result<f64> {
    let ReplayedGuest { qemu: source_qemu, monitor: mut source, .. } =
        boot_replayed(command_line, dir, disk).await?;
    let mut target_qemu = command_line.prepare(dir)?;
    let incoming = target_qemu.run_dir.incoming_socket();
    target_qemu.launch(&["-incoming", &format!("unix:{}", incoming.display())])?;
    let mut target = Monitor::connect(&target_qemu.run_dir.qmp_socket()).await?;
    target.enable_migration_capabilities(&["return-path", "late-block-activate"]).await?;
    source.enable_migration_capabilities(&["return-path", "events"]).await?;
    source.execute("migrate-set-parameters", migration_limits()).await?;
    // After its chroot, the source cannot open the target's socket itself.
    let connection = std::os::unix::net::UnixStream::connect(&incoming)?;
    source.pass_fd("migration", connection.into()).await?;
    source.send("migrate", json!({ "uri": "fd:migration" })).await?;

    let stopped_at_ms = source.wait_for_event("STOP").await?;
    let is_completed = |message: &Value| {
        message["event"] == "MIGRATION" && message["data"]["status"] == "completed"
    };
    source.wait_for(is_completed).await.context("wait for the end of the migration")?;
    target.send("cont", json!({})).await?;
    let resumed_at_ms = target.wait_for_event("RESUME").await?;
    source_qemu.stop().await?;
    target_qemu.stop().await?;
    Ok(resumed_at_ms - stopped_at_ms)
}

fn migration_limits() -> Value {
    json!({ "downtime-limit": 30, "max-bandwidth": 32 << 20 })
}

async fn measure_start(
    cluster: &GuestCluster,
    disks: [&Path; 2],
    command_line: &QemuCommandLine,
    n_passes: usize,
) -> anyhow::Result<Vec<Figure>> {
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    let mut bounds = Vec::new();
    // The first pass only warms up the caches.
    for _ in 0..=n_passes {
        ours.push(time_boot(disks[0], async { cluster.run("instance startup web") }).await?.0);
        cluster.run("instance shutdown --timeout 0 web")?;
        theirs.push(time_boot(disks[1], async { PlainQemu::start(disks[1], &[]) }).await?.0);
        let guest = boot_replayed(command_line, cluster.0.dir(), disks[1]).await?;
        bounds.push(guest.boot_ms);
        guest.qemu.stop().await?;
    }
    let figure = Figure::from_passes("start of a guest", "ms", &ours[1..], ("QEMU", &theirs[1..]));
    let label = "lower bound: start of QEMU with Gantry's options";
    let bound = Figure::from_passes(label, "ms", &bounds[1..], ("QEMU", &theirs[1..]));
    Ok(vec![figure, bound])
}

async fn measure_downtime(
    cluster: &GuestCluster,
    disks: [&Path; 2],
    command_line: &QemuCommandLine,
    n_passes: usize,
) -> anyhow::Result<Vec<Figure>> {
    let path = cluster.0.dir().join("monitor");
    let listener = UnixListener::bind(&path)?;
    let monitor = format!("unix:{}", path.display());
    cluster.0.run_gantry(
        0,
        &["instance", "modify", "-H", &format!("kvm_extra=-qmp {monitor}"), "web"],
    )?;
    time_boot(disks[0], async { cluster.run("instance startup web") }).await?;
    let mut our_source = Monitor::accept(&listener).await?;
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    let mut bounds = Vec::new();
    for number in 0..n_passes {
        let migrate = ["instance", "migrate", "-f", "-n", cluster.0.name((number + 1) % 2), "web"];
        let mut job = cluster.0.gantry_command(0, &migrate).stdout(Stdio::null()).spawn()?;
        let mut target = Monitor::accept(&listener).await?;
        ensure!(job.wait()?.success(), "the migration failed");
        ours.push(
            target.wait_for_event("RESUME").await? - our_source.wait_for_event("STOP").await?,
        );
        our_source = target;

        let source_qemu =
            time_boot(disks[1], async { PlainQemu::start(disks[1], &["-qmp", &monitor]) }).await?;
        let mut source = Monitor::accept(&listener).await?;
        let uri = format!("unix:{}/incoming{number}", cluster.0.dir().display());
        let target_qemu = PlainQemu::start(disks[1], &["-qmp", &monitor, "-incoming", &uri])?;
        let mut target = Monitor::accept(&listener).await?;
        source.send("migrate-set-parameters", migration_limits()).await?;
        source.send("migrate", json!({ "uri": uri })).await?;
        theirs.push(target.wait_for_event("RESUME").await? - source.wait_for_event("STOP").await?);
        drop(target_qemu);
        drop(source_qemu);

        bounds.push(time_safe_switchover(command_line, cluster.0.dir(), disks[1]).await?);
    }
    cluster.run("instance shutdown --timeout 0 web")?;
    let figure = Figure::from_passes("downtime of a migration", "ms", &ours, ("QEMU", &theirs));
    let label = "lower bound: downtime of QEMU with a safe switchover";
    let bound = Figure::from_passes(label, "ms", &bounds, ("QEMU", &theirs));
    Ok(vec![figure, bound])
}

/// Measures the daemon's memory per guest. Guests stay paused: two cores cannot emulate that many.
fn measure_memory(cluster: &GuestCluster, n_guests: usize) -> anyhow::Result<Figure> {
    let names: Vec<_> = (0..n_guests).map(|number| format!("idle{number}")).collect();
    for name in &names {
        cluster.add_instance(name, "-t diskless")?;
    }
    let before = cluster.0.resident_kib(0)?;
    for name in &names {
        cluster.run(&format!("instance startup --paused {name}"))?;
    }
    let kib_per_guest = cluster.0.resident_kib(0)?.saturating_sub(before) as f64 / n_guests as f64;
    let label = format!("daemon's memory for each of {n_guests} guests");
    Ok(Figure::without_peer(label, "KiB", kib_per_guest).with_budget(Budget::Max(20.0)))
}

/// Writes an image the size of Debian's cloud image: 1 GiB of data on a 3 GiB disk.
fn write_cloud_image(path: &Path) -> anyhow::Result<()> {
    let file = File::create(path)?;
    let data = vec![0xa5; 1 << 20];
    file.set_len(3 << 30)?;
    file.write_all_at(IMAGE, 0)?;
    for number in 0..1024 {
        file.write_all_at(&data, (1 + 2 * number) << 20)?;
    }
    Ok(file.sync_all()?)
}

/// Measures the time to create a guest from an image that its node already has. The command returns
/// once the guest is running. The budget assumes a file system with reflinks, such as XFS.
pub(crate) fn run_from_image(options: &Options) -> anyhow::Result<Vec<Figure>> {
    block_on(async {
        let cluster = GuestCluster(VoterCluster::start(1).await?);
        let [image, copy] = ["cloud.raw", "copy.raw"].map(|name| cluster.0.dir().join(name));
        write_cloud_image(&image)?;
        std::fs::write(
            cluster.0.state_dir(0).join("image-paths"),
            cluster.0.dir().display().to_string(),
        )?;
        cluster.run(&format!("image add {}", image.display()))?;
        let mut ours = Vec::new();
        let mut theirs = Vec::new();
        for _ in 0..options.passes(9) {
            let started_at = Instant::now();
            let add = "instance add -t file -o image:cloud --no-nics --ignore-ipolicy";
            cluster.run(&format!("{add} -H kvm:kvm_flag=disabled web"))?;
            ours.push(started_at.elapsed().as_secs_f64() * 1e3);
            cluster.run("instance remove -f --shutdown-timeout 0 web")?;

            let started_at = Instant::now();
            let copied = command(Path::new("/bin/cp")).args([&image, &copy]).status()?;
            ensure!(copied.success(), "cp has failed");
            File::open(&copy)?.sync_all()?;
            theirs.push(started_at.elapsed().as_secs_f64() * 1e3);
            std::fs::remove_file(&copy)?;
        }
        let figure =
            Figure::from_passes("guest from an image", "ms", &ours, ("cp and sync", &theirs));
        Ok(vec![figure.with_budget(Budget::Max(1000.0))])
    })
}

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    if !Path::new(QEMU).exists() {
        return Ok(vec![Figure::skipped("the package qemu-system-x86 is missing")]);
    }
    block_on(async {
        let cluster = GuestCluster(VoterCluster::start(3).await?);
        let ours =
            cluster.add_instance("web", "-t sharedfile -s 1")?.context("no path of the disk")?;
        let theirs = cluster.0.dir().join("bare.img");
        std::fs::copy(&ours, &theirs)?;
        let disks = [ours.as_path(), &theirs];
        let n_passes = options.passes(15);
        cluster.run("instance startup web")?;
        let command_line = QemuCommandLine::capture(cluster.0.state_dir(0), &ours, &theirs)?;
        cluster.run("instance shutdown --timeout 0 web")?;
        let mut figures = measure_start(&cluster, disks, &command_line, n_passes).await?;
        figures.extend(measure_downtime(&cluster, disks, &command_line, n_passes).await?);
        figures.push(measure_memory(&cluster, options.repeats(N_GUESTS))?);
        Ok(figures)
    })
}
