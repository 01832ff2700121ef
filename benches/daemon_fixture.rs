//! A single-node cluster fixture that runs the real `gantry` binary on a real disk over loopback.

use std::fs::File;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail};
use gantry_client::{Client, ClientConfig};
use gantry_model::config::DiskTemplate;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::{
    InstanceCreate, InstanceShutdown, InstanceStartup, OpRequest, TestDelay,
};
use gantry_model::params::BackendOverrides;
use gantry_model::units::Millis;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;
use tokio::time::Instant;

use crate::child::{children_cpu_us, command, resident_kib};
use crate::harness::read;
use crate::timed_jobs::{time_many_jobs_ms, time_one_job_ms};

pub(crate) const NODE: &str = "node1.bench";
/// Environment variable that sets the state's parent directory, and thus the disk to measure.
const DIR_VARIABLE: &str = "GANTRY_BENCH_DIR";
/// Environment variable that names an earlier `gantry` program to compare with.
const BASELINE_VARIABLE: &str = "GANTRY_BENCH_BASELINE";
/// How long a daemon may take to start, even on a slow disk.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval for checking whether the daemon has started.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// CPU time and wall time of a client process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cost {
    pub(crate) cpu_ms: f64,
    pub(crate) wall_ms: f64,
}

/// A running single-node cluster. Its daemon is stopped on drop.
pub(crate) struct DaemonFixture {
    pub(crate) client: Client,
    daemon: Child,
    binary: PathBuf,
    /// Declared last, so that it is removed after the daemon has stopped.
    dir: TempDir,
}

impl DaemonFixture {
    /// Initialises a cluster and starts its daemon.
    pub(crate) async fn start() -> anyhow::Result<Self> {
        let binary = gantry_binary()?;
        let dir = create_bench_dir()?;
        let state = dir.path().join("state");
        let address = find_free_address()?;
        let output = command(&binary)
            .args(["cluster", "init", "--state-dir"])
            .arg(&state)
            .args(["--node-name", NODE, "--address", &address])
            .args(["--enabled-hypervisors", "fake"])
            .args(["--enabled-disk-templates", "diskless", "cluster.bench"])
            .output()
            .context("run gantry cluster init")?;
        if !output.status.success() {
            bail!("gantry cluster init failed: {}", String::from_utf8_lossy(&output.stderr));
        }
        let log = dir.path().join("daemon.log");
        let mut daemon = command(&binary)
            .args(["daemon", "--state-dir"])
            .arg(&state)
            // The same as in the systemd unit that `gantry install` writes.
            .env("MALLOC_ARENA_MAX", "1")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&log)?)
            .spawn()
            .context("start gantry daemon")?;
        match connect(&state, &log, &mut daemon).await {
            Ok(client) => Ok(Self { client, daemon, binary, dir }),
            Err(error) => {
                daemon.kill()?;
                daemon.wait()?;
                Err(error)
            }
        }
    }

    fn state_dir(&self) -> PathBuf {
        self.dir.path().join("state")
    }

    /// A directory on the disk that the daemon writes to.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Resident memory of the daemon.
    pub(crate) fn resident_mib(&self) -> anyhow::Result<f64> {
        Ok(resident_kib(self.daemon.id())? as f64 / 1024.0)
    }

    /// CPU time of the daemon.
    pub(crate) fn daemon_cpu_us(&self) -> anyhow::Result<f64> {
        crate::child::cpu_us(self.daemon.id())
    }

    /// Runs a `gantry` command to completion and returns its cost.
    pub(crate) fn measure_command(&self, args: &[&str]) -> anyhow::Result<Cost> {
        self.measure(command(&self.binary), args)
    }

    /// Like [`Self::measure_command`], in Gantry's own dialect instead of Ganeti's.
    pub(crate) fn measure_own_command(&self, args: &[&str]) -> anyhow::Result<Cost> {
        let mut command = command(&self.binary);
        command.env("GANTRY_DIALECT", "gantry");
        self.measure(command, args)
    }

    fn measure(&self, mut command: Command, args: &[&str]) -> anyhow::Result<Cost> {
        let start = Instant::now();
        let before = children_cpu_us()?;
        command.args(args).stdin(Stdio::null());
        if args != ["--version"] {
            command.arg("--state-dir").arg(self.state_dir());
        }
        let output = command.output().with_context(|| format!("run gantry {args:?}"))?;
        let wall_ms = start.elapsed().as_secs_f64() * 1e3;
        if !output.status.success() {
            bail!("gantry {args:?} failed: {}", String::from_utf8_lossy(&output.stderr));
        }
        Ok(Cost { cpu_ms: (children_cpu_us()? - before) / 1e3, wall_ms })
    }

    /// See [`time_one_job_ms`].
    pub(crate) async fn time_one_job_ms(&self, op: OpRequest) -> anyhow::Result<f64> {
        time_one_job_ms(&self.client, op).await
    }

    /// See [`time_many_jobs_ms`].
    pub(crate) async fn time_many_jobs_ms(&self, ops: Vec<OpRequest>) -> anyhow::Result<f64> {
        time_many_jobs_ms(&self.client, ops).await
    }

    /// Creates and starts `n` fake diskless instances, numbered from `from`.
    pub(crate) async fn add_instances(&self, from: usize, n: usize) -> anyhow::Result<f64> {
        let ops = (from..from + n).map(create_op).collect::<anyhow::Result<_>>()?;
        self.time_many_jobs_ms(ops).await
    }
}

impl Drop for DaemonFixture {
    fn drop(&mut self) {
        let pid = i32::try_from(self.daemon.id()).expect("process ids fit");
        let signaled = kill(Pid::from_raw(pid), Signal::SIGTERM);
        if signaled.is_err() || self.daemon.wait().is_err() {
            debug_assert!(false, "the daemon cannot be ended");
        }
    }
}

/// The path of the `gantry` binary next to the harness.
pub(crate) fn gantry_binary() -> anyhow::Result<PathBuf> {
    let harness = std::env::current_exe().context("find the harness")?;
    let binary = harness.with_file_name("gantry");
    if !binary.exists() {
        bail!("{} is missing: cargo build --release -p gantry", binary.display());
    }
    Ok(binary)
}

/// The path of the earlier `gantry` program to compare with, if there is one.
pub(crate) fn baseline_binary() -> Option<PathBuf> {
    std::env::var_os(BASELINE_VARIABLE).map(PathBuf::from)
}

/// Creates a temporary directory on the disk to measure.
pub(crate) fn create_bench_dir() -> anyhow::Result<TempDir> {
    Ok(match std::env::var_os(DIR_VARIABLE) {
        Some(parent) => tempfile::tempdir_in(parent)?,
        None => tempfile::tempdir()?,
    })
}

/// Finds an unused loopback address.
pub(crate) fn find_free_address() -> anyhow::Result<String> {
    // The port is released again, but ephemeral ports are random, so a collision is unlikely.
    Ok(UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.to_string())
}

async fn connect(state: &Path, log: &Path, daemon: &mut Child) -> anyhow::Result<Client> {
    let deadline = Instant::now() + START_TIMEOUT;
    while !state.join(gantry_client::ENDPOINT_FILE).exists() {
        if Instant::now() > deadline || daemon.try_wait()?.is_some() {
            bail!("the daemon did not start: {}", read(log)?);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let config = ClientConfig::discover(state, None).await?;
    Client::connect(config).await.context("connect to the daemon")
}

/// The name of a fake instance.
pub(crate) fn instance_name(number: usize) -> anyhow::Result<InstanceName> {
    Ok(InstanceName::new(&format!("instance{number:05}.bench"))?)
}

fn create_op(number: usize) -> anyhow::Result<OpRequest> {
    let small = Some(1);
    Ok(OpRequest::from(InstanceCreate {
        pnode: Some(NodeName::new(NODE)?),
        beparams: BackendOverrides { maxmem: small, minmem: small, ..BackendOverrides::default() },
        os_type: Some("noop".to_owned()),
        // Each instance has 1 MiB of memory so that 20,000 fit, but no policy allows less than 4.
        ignore_ipolicy: true,
        ..InstanceCreate::new(instance_name(number)?, DiskTemplate::Diskless)
    }))
}

/// The opcode that stops a fake instance and marks it as down in the configuration.
pub(crate) fn shutdown_op(number: usize) -> anyhow::Result<OpRequest> {
    Ok(OpRequest::from(InstanceShutdown {
        instance_name: instance_name(number)?,
        timeout: Millis(1_000).into(),
        no_remember: false,
        force: false,
        ignore_offline_nodes: false,
        discard_memory: false,
    }))
}

/// The opcode that starts a fake instance.
pub(crate) fn startup_op(number: usize) -> anyhow::Result<OpRequest> {
    Ok(OpRequest::from(InstanceStartup::new(instance_name(number)?)))
}

/// An opcode that sleeps for a millisecond and takes no locks.
pub(crate) fn no_op() -> OpRequest {
    OpRequest::from(TestDelay { duration: Millis(1).into(), ..TestDelay::default() })
}

/// Runs `work` on a runtime like that of a client process.
pub(crate) fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}
