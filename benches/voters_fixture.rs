//! A fixture that runs a cluster of voters: real `gantry` daemons on a real disk, on loopback.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail};
use gantry_client::{Client, ClientConfig};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tempfile::TempDir;
use tokio::time::Instant;

use crate::child::command;
use crate::daemon_fixture::{baseline_binary, create_bench_dir, find_free_address, gantry_binary};
use crate::harness::read;

/// Time for a daemon to start, or for all members to become voters, even on a slow disk.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

struct Member {
    name: String,
    state: PathBuf,
    address: String,
    daemon: Option<Child>,
}

/// A running cluster, whose daemons are killed on drop. Members are numbered from 0.
pub(crate) struct VoterCluster {
    members: Vec<Member>,
    binary: PathBuf,
    /// Declared last, so that the directory is removed after the daemons have exited.
    dir: TempDir,
}

impl VoterCluster {
    /// Starts a cluster of `n` voters.
    pub(crate) async fn start(n: usize) -> anyhow::Result<Self> {
        Self::start_program(gantry_binary()?, n).await
    }

    /// Starts a cluster of `n` voters that run the baseline program, if there is one.
    pub(crate) async fn start_baseline(n: usize) -> anyhow::Result<Option<Self>> {
        match baseline_binary() {
            Some(binary) => Self::start_program(binary, n).await.map(Some),
            None => Ok(None),
        }
    }

    /// Starts a cluster of `n` voters that run `binary`.
    pub(crate) async fn start_program(binary: PathBuf, n: usize) -> anyhow::Result<Self> {
        let mut cluster = Self { members: Vec::new(), binary, dir: create_bench_dir()? };
        for _ in 0..n {
            cluster.add_member().await?;
        }
        cluster.wait_for_voters().await?;
        Ok(cluster)
    }

    /// Adds a member and starts it. It is a regular node if the candidate pool is full.
    pub(crate) async fn add_member(&mut self) -> anyhow::Result<()> {
        let number = self.members.len();
        let name = format!("node{number}.bench");
        let state = self.dir.path().join(&name);
        self.members.push(Member { name, state, address: find_free_address()?, daemon: None });
        self.init_member(number)?;
        self.restart(number).await
    }

    /// Returns the directory that holds the state of all members.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the total CPU time of all daemons.
    pub(crate) fn cpu_us(&self) -> anyhow::Result<f64> {
        let daemons = self.members.iter().filter_map(|member| member.daemon.as_ref());
        daemons.map(|daemon| crate::child::cpu_us(daemon.id())).sum()
    }

    /// The state directory of a member.
    pub(crate) fn state_dir(&self, number: usize) -> &Path {
        &self.members[number].state
    }

    /// The resident memory of a member's daemon.
    pub(crate) fn resident_kib(&self, number: usize) -> anyhow::Result<u64> {
        crate::child::resident_kib(
            self.members[number].daemon.as_ref().context("it has no daemon")?.id(),
        )
    }

    /// Prepares a command on a member.
    pub(crate) fn gantry_command(&self, number: usize, args: &[&str]) -> Command {
        let mut gantry = command(&self.binary);
        gantry.args(args).arg("--state-dir").arg(&self.members[number].state);
        gantry
    }

    pub(crate) fn run_gantry(&self, number: usize, args: &[&str]) -> anyhow::Result<String> {
        let output = self.gantry_command(number, args).output()?;
        if !output.status.success() {
            let stdout = String::from_utf8_lossy(&output.stdout);
            bail!("gantry {args:?} failed: {stdout}{}", String::from_utf8_lossy(&output.stderr));
        }
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Creates a member's state: member 0 initializes the cluster, and the others join it.
    fn init_member(&self, number: usize) -> anyhow::Result<()> {
        let Member { name, address, .. } = &self.members[number];
        if number == 0 {
            let args = ["cluster", "init", "--node-name", name, "--address", address];
            let args =
                [&args[..], &["--enabled-hypervisors", "fake,kvm", "-B", "memory=128"]].concat();
            let files = format!("--file-storage-dir={}/disks", self.dir.path().display());
            let shared = format!("--shared-file-storage-dir={}/shared", self.dir.path().display());
            let templates = "--enabled-disk-templates=diskless,file,sharedfile";
            let storage_args = [templates, &files, &shared, "cluster.bench"];
            return self.run_gantry(0, &[&args[..], &storage_args].concat()).map(drop);
        }
        let issued = self.run_gantry(0, &["node", "add", "--json", name])?;
        let issued: Value = serde_json::from_str(&issued)?;
        let token = issued["token"].as_str().context("no token in the answer")?;
        self.run_gantry(number, &["join", "--address", address, token]).map(drop)
    }

    /// Starts the daemon of a member and waits until it answers.
    pub(crate) async fn restart(&mut self, number: usize) -> anyhow::Result<()> {
        self.spawn_daemon(number)?;
        self.wait_until_started(number).await?;
        if self.binary != gantry_binary()? {
            // An earlier program may not understand our client.
            return self.run_gantry(number, &["node", "list"]).map(drop);
        }
        self.connect_to(number).await.map(drop)
    }

    /// The file to which all daemons of a member write their log.
    pub(crate) fn log_path(&self, number: usize) -> PathBuf {
        self.dir.path().join(format!("{number}.log"))
    }

    /// Starts the daemon of a member without waiting for it.
    pub(crate) fn spawn_daemon(&mut self, number: usize) -> anyhow::Result<()> {
        let log = self.log_path(number);
        let member = &mut self.members[number];
        // A killed daemon leaves its endpoint file behind.
        let endpoint = member.state.join(gantry_client::ENDPOINT_FILE);
        if endpoint.exists() {
            std::fs::remove_file(&endpoint)?;
        }
        let daemon = command(&self.binary)
            .args(["daemon", "--state-dir"])
            .arg(&member.state)
            .env("MALLOC_ARENA_MAX", "1")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::options().create(true).append(true).open(&log)?)
            .spawn()
            .context("start gantry daemon")?;
        member.daemon = Some(daemon);
        Ok(())
    }

    /// Waits until the daemon of a member serves requests.
    pub(crate) async fn wait_until_started(&self, number: usize) -> anyhow::Result<()> {
        let endpoint = self.members[number].state.join(gantry_client::ENDPOINT_FILE);
        let deadline = Instant::now() + START_TIMEOUT;
        while !endpoint.exists() {
            if Instant::now() > deadline {
                bail!("the daemon did not start: {}", read(&self.log_path(number))?);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Connects to a member with the operator's certificate.
    pub(crate) async fn connect_to(&self, number: usize) -> anyhow::Result<Client> {
        let address = &self.members[number].address;
        let config = ClientConfig::discover(&self.members[0].state, Some(address)).await?;
        Client::connect(config).await.context("connect to the daemon")
    }

    /// Returns the number of the member that is the master.
    pub(crate) async fn find_master(&self, client: &Client) -> anyhow::Result<usize> {
        let name = client.query_cluster().await?.master.name.to_string();
        let index = self.members.iter().position(|member| member.name == name);
        index.with_context(|| format!("{name} is no member"))
    }

    pub(crate) fn name(&self, number: usize) -> &str {
        &self.members[number].name
    }

    /// Returns the member after `number`, wrapping around.
    pub(crate) fn next_member(&self, number: usize) -> usize {
        (number + 1) % self.members.len()
    }

    /// Waits until all members are voters.
    pub(crate) async fn wait_for_voters(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        let count = |info: Value| info["raft_members"]["voters"].as_array().map(Vec::len);
        while count(self.query_info()?) != Some(self.members.len()) {
            if Instant::now() > deadline {
                bail!("not all members vote");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Asks through the command line, because an earlier program may not understand our client.
    fn query_info(&self) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.run_gantry(0, &["cluster", "info", "--json"])?)?)
    }

    /// The master's term, which grows with every election.
    pub(crate) fn query_term(&self) -> anyhow::Result<f64> {
        self.query_info()?["master_term"].as_f64().context("the master has no term")
    }

    /// Sends a signal to the daemon of a member.
    pub(crate) fn signal(&self, number: usize, signal: Signal) -> anyhow::Result<()> {
        let daemon = self.members[number].daemon.as_ref().context("it has no daemon")?;
        Ok(kill(Pid::from_raw(i32::try_from(daemon.id())?), signal)?)
    }

    /// Kills the daemon of a member with `SIGKILL`.
    pub(crate) fn kill(&mut self, number: usize) -> anyhow::Result<()> {
        let mut daemon = self.members[number].daemon.take().context("it has no daemon")?;
        daemon.kill()?;
        daemon.wait()?;
        Ok(())
    }
}

impl Drop for VoterCluster {
    fn drop(&mut self) {
        for number in 0..self.members.len() {
            if self.members[number].daemon.is_some() && self.kill(number).is_err() {
                debug_assert!(false, "cannot kill the daemon of member {number}");
            }
        }
    }
}
