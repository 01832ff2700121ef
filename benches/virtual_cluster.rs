//! A cluster of three voters that is driven only through the command line of its own program.
//!
//! Unlike the other fixtures, it does not depend on the protocol, so it also runs earlier programs.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::child::{command, cpu_us, read_stdout, resident_kib};
use crate::daemon_fixture::create_bench_dir;
use crate::harness::median;

/// `vcluster-setup` numbers the nodes from 1.
const NODES: [usize; 3] = [1, 2, 3];
/// How long the cluster may take to become ready. It expires only if something has failed.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
/// A longer interval would add to the measured time of a takeover.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Runs the shortest possible job, and waits for its end.
pub(crate) const NO_OP_COMMAND: [&str; 3] = ["debug", "delay", "0.001"];

/// The cost of a command that runs many jobs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchCost {
    pub(crate) jobs_per_s: f64,
    /// The CPU time of all daemons.
    pub(crate) cpu_ms_per_job: f64,
}

/// A running cluster with the fake hypervisor. Its daemons are stopped on drop.
pub(crate) struct VirtualCluster {
    program: PathBuf,
    dir: TempDir,
}

impl VirtualCluster {
    /// Starts the daemons, and waits until all nodes report their memory.
    pub(crate) async fn start(program: &Path) -> anyhow::Result<Self> {
        let cluster = Self { program: program.to_owned(), dir: create_bench_dir()? };
        let mut setup = command(program);
        setup.args(["debug", "vcluster-setup", "-c", &NODES.len().to_string()]);
        read_stdout(setup.arg(cluster.cluster_dir()))?;
        // Programs differ in the environment that their setup gives to the daemons.
        cluster.run_script("stop-all")?;
        cluster.run_script("start-all")?;
        retry(|| cluster.make_first_node_master()).await?;
        retry(|| cluster.check_reports(1)).await?;
        Ok(cluster)
    }

    /// Commands run on the first node, and would take longer if it had to forward them.
    fn make_first_node_master(&self) -> anyhow::Result<()> {
        if self.run(&["cluster", "getmaster"])?.trim() != node_name(1) {
            self.run(&["cluster", "master-failover"])?;
        }
        Ok(())
    }

    /// Runs a command on the first node, and returns its output.
    fn run(&self, args: &[impl AsRef<OsStr>]) -> anyhow::Result<String> {
        self.run_on(1, args)
    }

    /// Runs a command `n_runs` times, and returns the median of its wall time.
    pub(crate) fn time_median_ms(&self, n_runs: usize, args: &[&str]) -> anyhow::Result<f64> {
        let mut times = Vec::new();
        for _ in 0..n_runs {
            let started_at = Instant::now();
            self.run(args)?;
            times.push(started_at.elapsed().as_secs_f64() * 1e3);
        }
        Ok(median(&times))
    }

    /// Runs a command that submits `n_jobs` jobs and waits for them.
    pub(crate) fn measure_batch(
        &self,
        n_jobs: usize,
        args: &[impl AsRef<OsStr>],
    ) -> anyhow::Result<BatchCost> {
        let cpu_before_ms = self.cpu_ms()?;
        let started_at = Instant::now();
        self.run(args)?;
        let jobs_per_s = n_jobs as f64 / started_at.elapsed().as_secs_f64();
        let cpu_ms_per_job = (self.cpu_ms()? - cpu_before_ms) / n_jobs as f64;
        Ok(BatchCost { jobs_per_s, cpu_ms_per_job })
    }

    /// Runs `n_jobs` jobs that wait for a millisecond.
    pub(crate) fn measure_no_ops(&self, n_jobs: usize) -> anyhow::Result<BatchCost> {
        let file = self.write_job(0, json!({ "OP_ID": "OP_TEST_DELAY", "duration": 0.001 }))?;
        let count = n_jobs.to_string();
        self.measure_batch(n_jobs, &["debug", "submit-job", "--job-repeat", &count, &file])
    }

    /// Creates stopped diskless instances in one batch, and spreads them over the nodes.
    pub(crate) fn create_instances(
        &self,
        names: &[String],
        memory_mib: u32,
    ) -> anyhow::Result<BatchCost> {
        let mut args = vec!["debug".to_owned(), "submit-job".to_owned()];
        for (index, name) in names.iter().enumerate() {
            let node = node_name(NODES[index % NODES.len()]);
            let opcode = json!({
                "OP_ID": "OP_INSTANCE_CREATE",
                "instance_name": name,
                "mode": "create",
                "disk_template": "diskless",
                "disks": [],
                "nics": [],
                "start": false,
                "pnode": node,
                "os_type": "noop",
                "no_install": true,
                "ignore_ipolicy": true,
                "name_check": false,
                "ip_check": false,
                "beparams": { "maxmem": memory_mib, "minmem": memory_mib },
            });
            args.push(self.write_job(index, opcode)?);
        }
        self.measure_batch(names.len(), &args)
    }

    /// Fails unless the cluster has exactly `n_instances` instances, and all are running.
    pub(crate) fn check_running(&self, n_instances: usize) -> anyhow::Result<()> {
        let list = self.run(&["instance", "list", "--no-headers", "-o", "status"])?;
        let states: Vec<&str> = list.split_whitespace().collect();
        ensure!(states == vec!["running"; n_instances], "not all instances are running");
        Ok(())
    }

    /// Returns the milliseconds of CPU that the average daemon uses per second, during `window`.
    pub(crate) async fn measure_idle_cpu(&self, window: Duration) -> anyhow::Result<f64> {
        let before_ms = self.cpu_ms()?;
        let started_at = Instant::now();
        tokio::time::sleep(window).await;
        let used_ms = self.cpu_ms()? - before_ms;
        Ok(used_ms / started_at.elapsed().as_secs_f64() / NODES.len() as f64)
    }

    /// Kills the master, and returns the milliseconds until a job from another node has succeeded.
    /// Then starts the killed daemon again.
    pub(crate) async fn time_takeover_ms(&self) -> anyhow::Result<f64> {
        let name = self.run(&["cluster", "getmaster"])?;
        let master = NODES.into_iter().find(|number| node_name(*number) == name.trim());
        let master = master.with_context(|| format!("the master {name:?} is not a node"))?;
        let survivor = master % NODES.len() + 1;
        kill(Pid::from_raw(self.find_daemon(master)?.try_into()?), Signal::SIGKILL)?;
        let killed_at = Instant::now();
        retry(|| self.run_on(survivor, &NO_OP_COMMAND).map(drop)).await?;
        let outage_ms = killed_at.elapsed().as_secs_f64() * 1e3;
        self.run_script("start-all")?;
        retry(|| self.check_reports(master)).await?;
        Ok(outage_ms)
    }

    /// Returns the CPU time that all daemons have used.
    fn cpu_ms(&self) -> anyhow::Result<f64> {
        let mut total_us = 0.0;
        for number in NODES {
            total_us += cpu_us(self.find_daemon(number)?)?;
        }
        Ok(total_us / 1e3)
    }

    /// Returns the `RssAnon` of the largest daemon, which is normally the master.
    pub(crate) fn resident_mib(&self) -> anyhow::Result<f64> {
        let mut largest_kib = 0;
        for number in NODES {
            largest_kib = resident_kib(self.find_daemon(number)?)?.max(largest_kib);
        }
        Ok(largest_kib as f64 / 1024.0)
    }

    fn cluster_dir(&self) -> PathBuf {
        self.dir.path().join("v")
    }

    fn state_dir(&self, number: usize) -> PathBuf {
        self.cluster_dir().join(format!("node{number}"))
    }

    fn run_on(&self, number: usize, args: &[impl AsRef<OsStr>]) -> anyhow::Result<String> {
        let mut gantry = command(&self.program);
        gantry.args(args).env("GANTRY_STATE_DIR", self.state_dir(number)).stdin(Stdio::null());
        read_stdout(&mut gantry)
    }

    /// Daemons that the script starts get one heap, as the systemd unit of every program sets.
    fn run_script(&self, name: &str) -> anyhow::Result<()> {
        let mut script = command(&self.cluster_dir().join(name));
        read_stdout(script.env("MALLOC_ARENA_MAX", "1")).map(drop)
    }

    /// Fails unless the daemon of node `number` answers, and knows the memory of all nodes.
    fn check_reports(&self, number: usize) -> anyhow::Result<()> {
        let args = ["node", "list", "--no-headers", "--units", "m", "-o", "mtotal"];
        let list = self.run_on(number, &args)?;
        let n_reports = list.split_whitespace().filter(|mib| mib.parse::<u64>().is_ok()).count();
        ensure!(n_reports == NODES.len(), "only {n_reports} nodes report their memory");
        Ok(())
    }

    /// Writes a file for `debug submit-job`, and returns its path.
    fn write_job(&self, index: usize, opcode: Value) -> anyhow::Result<String> {
        let path = self.dir.path().join(format!("{index}.json"));
        std::fs::write(&path, Value::Array(vec![opcode]).to_string())?;
        Ok(path.display().to_string())
    }

    /// Returns the pid of a node's daemon. It is not our child, and writes no pid file.
    fn find_daemon(&self, number: usize) -> anyhow::Result<u32> {
        let state_dir = self.state_dir(number).canonicalize()?;
        let arguments = format!("\0daemon\0--state-dir\0{}\0", state_dir.display());
        for entry in std::fs::read_dir("/proc")? {
            let entry = entry?;
            let Ok(pid) = entry.file_name().to_string_lossy().parse::<u32>() else { continue };
            // Other processes may exit during the scan.
            let Ok(command_line) = std::fs::read(entry.path().join("cmdline")) else { continue };
            if command_line.ends_with(arguments.as_bytes()) {
                return Ok(pid);
            }
        }
        bail!("the daemon of {} is not running", node_name(number))
    }
}

impl Drop for VirtualCluster {
    fn drop(&mut self) {
        // The script is missing if the setup has failed, which then stops the daemons itself.
        let _best_effort = self.run_script("stop-all");
    }
}

/// Returns the names of the instances with the given numbers.
pub(crate) fn instance_names(numbers: std::ops::Range<usize>) -> Vec<String> {
    numbers.map(|number| format!("i{number}.demo")).collect()
}

fn node_name(number: usize) -> String {
    format!("node{number}.demo")
}

/// Repeats `attempt` until it succeeds. Returns its last error after [`READY_TIMEOUT`].
async fn retry(attempt: impl Fn() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let deadline = Instant::now() + READY_TIMEOUT;
    loop {
        let result = attempt();
        if result.is_ok() || Instant::now() > deadline {
            return result;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
