//! The demo cluster: its directory, its daemons, and helpers that run commands against it.

use std::net::UdpSocket;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use gantry_daemon::{DaemonError, StateDir};
use gantry_host::{Command, CommandRunner, ImagePaths, ProcessIdentity, RealRunner};
use gantry_hv::test_guest::TINY_GUEST_IMAGE;
use gantry_model::params::HypervisorKind;
use tempfile::TempDir;
use tokio::time::Instant;

use super::Printer;
use super::web::{USER, WebInterface};

/// How long a daemon may take to answer after its start.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a daemon may take to exit after a signal.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a command may take.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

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
        Ok(Self { program, directory, temporary, nodes })
    }

    pub(super) fn print_heading(&self, text: &str, print: Printer<'_>) {
        print("");
        print(&format!("== {text}"));
    }

    /// Nodes are numbered from 1, as in their names.
    pub(super) fn state_dir(&self, node: usize) -> &Path {
        &self.nodes[node - 1].state_dir
    }

    /// Writes the guest image and adds its directory to each node's allowed image paths.
    pub(super) fn write_guest_image(&self) -> Result<PathBuf, DaemonError> {
        let path = self.directory.join("tiny.img");
        let failed = DaemonError::context("write the image of the guest");
        std::fs::write(&path, TINY_GUEST_IMAGE).map_err(failed)?;
        let allowed = format!("{}\n", self.directory.display());
        for node in &self.nodes {
            let list = node.state_dir.join(ImagePaths::FILE);
            std::fs::write(list, &allowed).map_err(DaemonError::context("allow the image"))?;
        }
        Ok(path)
    }

    pub(super) async fn init_and_join(
        &mut self,
        hypervisor: HypervisorKind,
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
            "--enabled-disk-templates",
            "file,sharedfile,diskless,fake,fake-mirrored",
            "--file-storage-dir",
            &disks,
            "--shared-file-storage-dir",
            &shared,
            // The demo guests are smaller than Ganeti's default instance policy allows.
            "--ipolicy-bounds-specs",
            "min:cpu-count=1,disk-count=0,disk-size=0,memory-size=4,nic-count=0,spindle-use=0/\
             max:cpu-count=8,disk-count=16,disk-size=1T,memory-size=32G,nic-count=8,spindle-use=12",
            // All nodes share the memory of this machine.
            "-B",
            "memory=128",
            "-H",
            "kvm:user_shutdown=true",
            "--user-shutdown",
            "yes",
            "demo.cluster",
        ];
        self.run(&init, print).await?;
        self.start_daemon(1, print).await?;
        for node in 2..=self.nodes.len() {
            let (state, address) = self.state_dir_and_address(node);
            let name = format!("node{node}.demo");
            let added =
                self.run_quietly(&self.args_for_node(1, &["node", "add", "--json", &name])).await?;
            let token = parse_token(&added)?;
            print(&format!("$ gantry node add {name}"));
            print("  (prints a one-time token)");
            let join = ["join", "--state-dir", &state, "--address", &address, &token];
            self.run_quietly(&join.map(str::to_owned)).await?;
            print("$ gantry join --state-dir … TOKEN");
            self.start_daemon(node, print).await?;
        }
        self.wait_for_nodes().await
    }

    fn state_dir_and_address(&self, node: usize) -> (String, String) {
        let demo_node = &self.nodes[node - 1];
        (demo_node.state_dir.display().to_string(), demo_node.address.clone())
    }

    fn args_for_node(&self, node: usize, command: &[&str]) -> Vec<String> {
        let mut args: Vec<String> = command.iter().map(|&arg| arg.to_owned()).collect();
        args.push("--state-dir".into());
        args.push(self.state_dir_and_address(1).0);
        if node != 1 {
            args.push("--endpoint".into());
            args.push(self.state_dir_and_address(node).1);
        }
        args
    }

    /// Runs a command against a node, and prints the command and its output.
    pub(super) async fn run_on_node(
        &self,
        node: usize,
        command: &[&str],
        print: Printer<'_>,
    ) -> Result<(), DaemonError> {
        let note = if node == 1 { String::new() } else { format!("   (sent to node{node})") };
        print(&format!("$ gantry {}{note}", command.join(" ")));
        let output = self.run_quietly(&self.args_for_node(node, command)).await?;
        for line in output.lines() {
            print(&format!("  {line}"));
        }
        Ok(())
    }

    async fn run(&self, args: &[&str], print: Printer<'_>) -> Result<(), DaemonError> {
        print(&format!("$ gantry {}", args.join(" ")));
        let args: Vec<String> = args.iter().map(|&arg| arg.to_owned()).collect();
        let output = self.run_quietly(&args).await?;
        for line in output.lines() {
            print(&format!("  {line}"));
        }
        Ok(())
    }

    async fn run_quietly(&self, args: &[String]) -> Result<String, DaemonError> {
        let command =
            Command::new(&self.program).args(args.iter().cloned()).timeout(COMMAND_TIMEOUT);
        let output =
            RealRunner.run(command).await.map_err(DaemonError::context("run a command"))?;
        let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
        text.push_str(&String::from_utf8_lossy(&output.stderr));
        Ok(text)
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
        print(&format!("$ gantry daemon --state-dir {state} &   (process {pid})"));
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
        print(&format!("$ kill -9 {}", daemon.pid));
        daemon.kill().map_err(DaemonError::context("kill the daemon"))?;
        daemon
            .wait_gone(STOP_TIMEOUT)
            .await
            .map_err(DaemonError::context("wait for the daemon to exit"))?;
        Ok(())
    }

    /// Waits until every node has reported.
    async fn wait_for_nodes(&self) -> Result<(), DaemonError> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            let list = self
                .run_quietly(
                    &self.args_for_node(1, &["node", "list", "--no-headers", "-o", "mtotal"]),
                )
                .await?;
            let values: Vec<&str> = list.split_whitespace().collect();
            if values.len() == self.nodes.len() && !values.contains(&"?") {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(DaemonError::Input(format!("not all nodes have reported:\n{list}")));
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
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
        print(&format!("The cluster keeps running in {}.", self.directory.display()));
        let program = self.program.display();
        print(&format!("Talk to it:   export GANTRY_STATE_DIR={state}; {program} node list"));
        print(&format!("In a browser: http://{}", web.address));
        print(&format!("User:         {USER}"));
        print(&format!("Password:     {}", web.password));
        // Guests outlive their daemons.
        print(&format!(
            "End it:       {program} --state-dir {state} instance shutdown --all --force-multiple \
             --timeout 0; kill {}; rm -r {}",
            pids.join(" "),
            self.directory.display()
        ));
        Ok(())
    }

    /// Removes the remaining instances, stops the daemons and deletes a temporary directory.
    pub(super) async fn tear_down(mut self, print: Printer<'_>) -> Result<(), DaemonError> {
        let listed = self
            .run_quietly(
                &self.args_for_node(1, &["instance", "list", "--no-headers", "-o", "name"]),
            )
            .await
            .unwrap_or_default();
        for name in listed.split_whitespace() {
            let args = ["instance", "remove", "-f", "--shutdown-timeout", "0", name];
            if let Err(error) = self.run_quietly(&self.args_for_node(1, &args)).await {
                print(&format!("instance {name} could not be removed: {error}"));
            }
        }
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
        if let Some(temporary) = self.temporary.take() {
            temporary.close().map_err(DaemonError::context("remove the directory of the demo"))?;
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
