//! The demo cluster: its directory, its daemons, and helpers that run commands against it.

use std::net::UdpSocket;
use std::ops::RangeInclusive;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use gantry_daemon::{DaemonError, StateDir};
use gantry_host::{
    Command, CommandRunner, Output, ProcessError, ProcessIdentity, RealRunner,
    find_argument_values, find_by_arguments,
};
use gantry_model::params::HypervisorKind;
use tempfile::TempDir;
use tokio::time::Instant;

use super::web::{USER, WebInterface};
use super::{Printer, print_heading};

/// How long a daemon may take to answer after its start.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a daemon may take to exit after a signal.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a command may take.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// The pause before a command is repeated. A shorter one takes processor time from the cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

struct DemoNode {
    state_dir: PathBuf,
    address: String,
    daemon: Option<ProcessIdentity>,
}

pub(super) struct DemoCluster {
    program: PathBuf,
    directory: PathBuf,
    /// Dropping this removes the directory. `None` if the user chose the directory or keeps it.
    temporary: Option<TempDir>,
    nodes: Vec<DemoNode>,
    may_have_guests: bool,
}

impl DemoCluster {
    pub(super) fn set_up(directory: Option<&Path>, n_nodes: usize) -> Result<Self, DaemonError> {
        let program = std::env::current_exe().map_err(DaemonError::context("find this program"))?;
        let (directory, temporary) = match directory {
            Some(directory) => (claim_directory(directory)?, None),
            None => {
                let temporary = tempfile::Builder::new()
                    .prefix("gantry-demo-")
                    .tempdir()
                    .map_err(DaemonError::context("make a temporary directory"))?;
                (temporary.path().to_owned(), Some(temporary))
            }
        };
        // Bind all sockets at once to get distinct ports. They are closed before the daemons start.
        let sockets: Vec<UdpSocket> = (0..n_nodes)
            .map(|_| UdpSocket::bind("127.0.0.1:0"))
            .collect::<Result<_, _>>()
            .map_err(DaemonError::context("find free ports on 127.0.0.1"))?;
        let mut nodes = Vec::new();
        for (idx, socket) in sockets.iter().enumerate() {
            let addr = socket.local_addr().map_err(DaemonError::context("find a free port"))?;
            nodes.push(DemoNode {
                state_dir: directory.join(format!("node{}", idx + 1)),
                address: addr.to_string(),
                daemon: None,
            });
        }
        Ok(Self { program, directory, temporary, nodes, may_have_guests: false })
    }

    pub(super) fn node_numbers(&self) -> RangeInclusive<usize> {
        1..=self.nodes.len()
    }

    /// Nodes are numbered from 1, as in their names.
    pub(super) fn state_dir(&self, node: usize) -> &Path {
        &self.nodes[node - 1].state_dir
    }

    /// Records that the cluster is complete, and is about to get guests.
    pub(super) fn expect_guests(&mut self) {
        self.may_have_guests = true;
    }

    pub(super) fn may_have_guests(&self) -> bool {
        self.may_have_guests
    }

    /// Creates the cluster and starts all daemons. `settings` are options of `cluster init`.
    pub(super) async fn init_and_join(
        &mut self,
        hypervisor: HypervisorKind,
        settings: &[&str],
        print: Printer<'_>,
    ) -> Result<(), DaemonError> {
        let (state, address) = self.state_dir_and_address(1);
        let hypervisors = match hypervisor {
            HypervisorKind::Kvm => "kvm,fake",
            other => other.as_str(),
        };
        let disks = self.directory.join("disks").display().to_string();
        let shared = self.directory.join("shared").display().to_string();
        let init = [
            "cluster",
            "init",
            "--state-dir",
            &state,
            "--node-name",
            "node1.demo",
            "--address",
            &address,
            "--enabled-hypervisors",
            hypervisors,
            "--file-storage-dir",
            &disks,
            "--shared-file-storage-dir",
            &shared,
            // The demo guests are smaller than Ganeti's default instance policy allows.
            "--ipolicy-bounds-specs",
            "min:cpu-count=1,disk-count=0,disk-size=0,memory-size=4,nic-count=0,spindle-use=0/\
             max:cpu-count=8,disk-count=16,disk-size=1T,memory-size=32G,nic-count=8,spindle-use=12",
            "--user-shutdown",
            "yes",
            "demo.cluster",
        ];
        print("$ gantry cluster init ... demo.cluster");
        self.run_program(&[&init, settings].concat()).await?;
        self.start_daemon(1, print).await?;
        for node in 2..=self.nodes.len() {
            let (state, address) = self.state_dir_and_address(node);
            let name = format!("node{node}.demo");
            print(&format!("$ gantry node add {name}     # prints a one-time token"));
            let token = parse_token(&self.query(&["node", "add", "--json", &name]).await?)?;
            print("$ gantry join ... TOKEN");
            self.run_program(&["join", "--state-dir", &state, "--address", &address, &token])
                .await?;
            self.start_daemon(node, print).await?;
        }
        self.wait_for_nodes().await
    }

    fn state_dir_and_address(&self, node: usize) -> (String, String) {
        let demo_node = &self.nodes[node - 1];
        (demo_node.state_dir.display().to_string(), demo_node.address.clone())
    }

    /// Runs a command, and returns its output followed by its messages.
    pub(super) async fn run(&self, command: &[&str]) -> Result<String, DaemonError> {
        let output = self.send(command).await?;
        Ok(output.text() + &String::from_utf8_lossy(&output.stderr))
    }

    /// Runs a command, and returns only its output.
    pub(super) async fn query(&self, command: &[&str]) -> Result<String, DaemonError> {
        Ok(self.send(command).await?.text())
    }

    /// Repeats a command until its output is as expected.
    pub(super) async fn poll(
        &self,
        command: &[&str],
        timeout: Duration,
        is_expected: impl Fn(&str) -> bool,
    ) -> Result<(), DaemonError> {
        let deadline = Instant::now() + timeout;
        loop {
            let output = self.query(command).await?;
            if is_expected(&output) {
                return Ok(());
            }
            if Instant::now() > deadline {
                let command = command.join(" ");
                let text = format!("after {timeout:?}, `gantry {command}` still prints:\n{output}");
                return Err(DaemonError::Input(text));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Sends a command to the first node that has not been killed. Any node accepts any request.
    async fn send(&self, command: &[&str]) -> Result<Output, DaemonError> {
        let index = self.nodes.iter().position(|node| node.daemon.is_some()).unwrap_or(0);
        let (state, _) = self.state_dir_and_address(index + 1);
        self.run_program(&[command, &["--state-dir", &state]].concat()).await
    }

    async fn run_program(&self, args: &[&str]) -> Result<Output, DaemonError> {
        let command = Command::new(&self.program).args(args).timeout(COMMAND_TIMEOUT);
        RealRunner.run(command).await.map_err(DaemonError::context("run a command"))
    }

    pub(super) async fn start_daemon(
        &mut self,
        node: usize,
        print: Printer<'_>,
    ) -> Result<(), DaemonError> {
        let (state, _) = self.state_dir_and_address(node);
        let endpoint = self.state_dir(node).join(gantry_client::ENDPOINT_FILE);
        StateDir::new(self.state_dir(node)).share_fakes(&self.directory.join("fake"))?;
        // The daemon writes this file when it is ready, so remove the one from the previous run.
        let _absent = std::fs::remove_file(&endpoint);
        let log = self.directory.join(format!("node{node}.log"));
        let command = Command::new(&self.program)
            .args(["daemon", "--state-dir", &state])
            // As in the systemd unit: memory that one thread frees is of use to the others.
            .env("MALLOC_ARENA_MAX", "1")
            .env("GANTRY_LOG", std::env::var("GANTRY_LOG").unwrap_or_else(|_| "info".into()));
        let daemon = RealRunner
            .spawn_daemon(command, &log)
            .await
            .map_err(DaemonError::context("start a daemon"))?;
        let pid = daemon.pid;
        self.nodes[node - 1].daemon = Some(daemon);
        print(&format!("$ gantry daemon ... &            # node{node}, process {pid}"));
        let deadline = Instant::now() + START_TIMEOUT;
        while !endpoint.exists() {
            let alive = self.nodes[node - 1]
                .daemon
                .as_ref()
                .is_some_and(|daemon| daemon.is_alive().unwrap_or(true));
            if !alive || Instant::now() > deadline {
                let log = std::fs::read_to_string(&log).unwrap_or_default();
                let text = format!("the daemon of node{node} did not come up; its log:\n{log}");
                return Err(DaemonError::Input(text));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    pub(super) async fn kill_daemon(
        &mut self,
        node: usize,
        print: Printer<'_>,
    ) -> Result<(), DaemonError> {
        let Some(daemon) = self.nodes[node - 1].daemon.take() else { return Ok(()) };
        print(&format!("$ kill -9 {:<22} # the daemon of node{node}", daemon.pid));
        daemon.kill().map_err(DaemonError::context("kill the daemon"))?;
        daemon
            .wait_gone(STOP_TIMEOUT)
            .await
            .map_err(DaemonError::context("wait for the daemon to exit"))?;
        Ok(())
    }

    /// Waits until every node has reported.
    pub(super) async fn wait_for_nodes(&self) -> Result<(), DaemonError> {
        let have_all_reported = |list: &str| list.matches("iB\n").count() == self.nodes.len();
        let memory = ["node", "list", "--no-headers", "-o", "memory"];
        self.poll(&memory, START_TIMEOUT, have_all_reported).await
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(super) fn program(&self) -> &Path {
        &self.program
    }

    /// Leaves the cluster running, starts the web interface and prints how to use both.
    pub(super) async fn leave_running(&mut self, print: Printer<'_>) -> Result<(), DaemonError> {
        let web = WebInterface::start(self).await?;
        if let Some(temporary) = self.temporary.take() {
            self.directory = temporary.keep();
        }
        let (state, _) = self.state_dir_and_address(1);
        let pids: Vec<String> = self
            .nodes
            .iter()
            .filter_map(|node| node.daemon.as_ref())
            .chain([&web.process])
            .map(|daemon| daemon.pid.to_string())
            .collect();
        print_heading("The demo's cluster is yours", print);
        let program = self.program.display();
        print(&format!("Talk to it:   export GANTRY_STATE_DIR={state}; {program} node list"));
        print(&format!("In a browser: http://{}", web.address));
        print(&format!("User:         {USER}"));
        print(&format!("Password:     {}", web.password));
        // Guests outlive their daemons. This spelling stops them in both dialects.
        print(&format!(
            "End it:       {program} --state-dir {state} instance shutdown --all --force-multiple \
             --timeout 0; kill {}; rm -r {}",
            pids.join(" "),
            self.directory.display()
        ));
        Ok(())
    }

    /// Stops the daemons and the remaining guests, and deletes a temporary directory.
    pub(super) async fn tear_down(mut self, print: Printer<'_>) -> Result<(), DaemonError> {
        let daemons: Vec<ProcessIdentity> =
            self.nodes.iter_mut().filter_map(|node| node.daemon.take()).collect();
        for daemon in &daemons {
            daemon.terminate().map_err(DaemonError::context("stop a daemon"))?;
        }
        for daemon in &daemons {
            let gone = daemon.wait_gone(STOP_TIMEOUT).await;
            if !gone.map_err(DaemonError::context("wait for a daemon to exit"))? {
                print(&format!("daemon {} did not stop in time and is killed", daemon.pid));
                daemon.kill().map_err(DaemonError::context("kill a daemon"))?;
            }
        }
        self.kill_strays().await.map_err(DaemonError::context("kill the remaining processes"))?;
        if let Some(temporary) = self.temporary.take() {
            temporary.close().map_err(DaemonError::context("remove the directory of the demo"))?;
        }
        Ok(())
    }

    /// Kills guests, which outlive their daemons, and what an interrupted step has left: a daemon
    /// that was just starting, or the children of a dpkg-deb.
    async fn kill_strays(&self) -> Result<(), ProcessError> {
        let mut strays = Vec::new();
        for node in self.node_numbers() {
            let (state, _) = self.state_dir_and_address(node);
            strays.extend(find_by_arguments(&["daemon", "--state-dir", &state])?);
        }
        // The options with which QEMU and dpkg-deb name a file of ours.
        for option in ["-pidfile", "-x"] {
            for file in find_argument_values(option)? {
                if Path::new(&file).starts_with(&self.directory) {
                    strays.extend(find_by_arguments(&[option, &file])?);
                }
            }
        }
        for process in strays {
            process.kill()?;
            process.wait_gone(STOP_TIMEOUT).await?;
        }
        Ok(())
    }
}

/// Creates the directory, or accepts an empty one that only this user can write. Otherwise another
/// user could plant links or a gateway login, and the suggested `rm -r` would delete other files.
fn claim_directory(directory: &Path) -> Result<PathBuf, DaemonError> {
    let failed = || DaemonError::context("prepare the directory of the cluster");
    let refuse = |reason| Err(DaemonError::Input(format!("{} {reason}", directory.display())));
    let mut builder = std::fs::DirBuilder::new();
    builder.recursive(true).mode(0o755).create(directory).map_err(failed())?;
    let path = directory.canonicalize().map_err(failed())?;
    let metadata = path.metadata().map_err(failed())?;
    if path.read_dir().map_err(failed())?.next().is_some() {
        return refuse("is not empty");
    }
    if metadata.uid() != gantry_host::accounts::own_uid() || metadata.mode() & 0o022 != 0 {
        return refuse("can be changed by other users; name a directory that does not exist yet");
    }
    Ok(path)
}

fn parse_token(json: &str) -> Result<String, DaemonError> {
    let value: serde_json::Value =
        serde_json::from_str(json).map_err(DaemonError::context("read the join token"))?;
    value
        .get("token")
        .and_then(serde_json::Value::as_str)
        .map(str::to_owned)
        .ok_or_else(|| DaemonError::Input(format!("no token in {json}")))
}
