//! A cluster of real daemons, with helpers to run commands and query its state.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use gantry_host::{ImagePaths, ProcessIdentity, find_by_arguments};
use gantry_hv::test_guest::TINY_GUEST_IMAGE;
use serde_json::Value;

use super::machines::Machines;
use super::place::TestDir;
use super::program::{GANTRY, Output, Program};
use super::waiting::eventually;

/// The byte offset of the guest's boot counter: the second sector of its disk.
const BOOT_COUNTER_OFFSET: usize = 512;

/// Options for starting a daemon.
#[derive(Clone, Debug, Default)]
pub(crate) struct LaunchOptions {
    /// A command that wraps the daemon, such as `prlimit --fsize=1`.
    pub(crate) wrapper: Vec<String>,
    /// Extra arguments for the daemon.
    pub(crate) args: Vec<String>,
    /// An executable to run instead of the one under test.
    pub(crate) program: Option<PathBuf>,
    /// Extra environment variables.
    pub(crate) env: Vec<(&'static str, String)>,
}

impl LaunchOptions {
    /// Makes the daemon kill itself at this failpoint of this node call.
    pub(crate) fn crash_at(call: &str, failpoint: &str) -> Self {
        Self { env: vec![("GANTRY_CRASH_AT", format!("{call}:{failpoint}"))], ..Self::default() }
    }
}

pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) state_dir: PathBuf,
    pub(crate) address: String,
    pub(crate) daemon: Option<Program>,
}

/// A cluster of real daemons. Nodes are numbered from 1, as in their names.
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    /// The prefix of the node names.
    pub(crate) name_prefix: &'static str,
    /// The number of nodes that should be Raft members.
    pub(crate) candidate_pool_size: usize,
    /// Dropped after the nodes and before the machines. Kills all remaining processes.
    pub(crate) dir: TestDir,
    /// Set if each node has its own network namespace.
    pub(crate) machines: Option<Machines>,
}

impl Cluster {
    /// Initializes a single-node cluster without starting its daemon.
    pub(crate) fn create() -> Self {
        Self::create_in(TestDir::new())
    }

    pub(crate) fn create_in(place: TestDir) -> Self {
        Self::create_with(place, 1, None)
    }

    fn create_with(dir: TestDir, candidate_pool_size: usize, machines: Option<Machines>) -> Self {
        let mut cluster =
            Self { nodes: Vec::new(), name_prefix: "node", dir, candidate_pool_size, machines };
        cluster.allocate_node();
        cluster.init().success();
        cluster
    }

    /// Starts a cluster of `n_nodes` nodes, all of which are voters.
    pub(crate) fn with_voters(n_nodes: usize) -> Self {
        Self::with_voters_on(None, n_nodes)
    }

    /// Like [`Self::with_voters`], optionally in network namespaces. Commands can then reach a node
    /// only through its Unix socket.
    pub(crate) fn with_voters_on(machines: Option<Machines>, n_nodes: usize) -> Self {
        let mut cluster = Self::create_with(TestDir::new(), n_nodes, machines);
        cluster.start(1);
        cluster.add_nodes(n_nodes);
        eventually("all nodes vote", || {
            let info = cluster.json(&["cluster", "info"]);
            let voters = info["holders"]["voters"].as_array().expect("a list");
            (voters.len() == n_nodes).then_some(())
        });
        cluster
    }

    /// Starts a single-node cluster.
    pub(crate) fn with_one_node() -> Self {
        let mut cluster = Self::create();
        cluster.start(1);
        cluster
    }

    /// Starts a cluster of `n_nodes` nodes in which only the first is a Raft member.
    pub(crate) fn with_nodes(n_nodes: usize) -> Self {
        let mut cluster = Self::with_one_node();
        cluster.add_nodes(n_nodes);
        cluster
    }

    /// Starts a cluster whose node names start with `prefix`. The first `n_members` nodes are Raft
    /// members.
    pub(crate) fn with_name_prefix(prefix: &'static str, n_members: usize, n_nodes: usize) -> Self {
        let mut cluster = Self {
            nodes: Vec::new(),
            name_prefix: prefix,
            dir: TestDir::new(),
            candidate_pool_size: n_members,
            machines: None,
        };
        cluster.allocate_node();
        cluster.init().success();
        cluster.start(1);
        cluster.add_nodes(n_nodes);
        cluster
    }

    /// Makes all nodes share one fake backend, so that fake guests and disks can move between them.
    /// No guest or disk may exist yet.
    pub(crate) fn share_fake_backends(self) -> Self {
        for node in &self.nodes[1..] {
            let fake_dir = node.state_dir.join("fake");
            std::fs::remove_dir_all(&fake_dir).expect("removed");
            std::os::unix::fs::symlink(self.node(1).state_dir.join("fake"), fake_dir)
                .expect("linked");
        }
        self
    }

    /// Adds and starts the nodes 2 to `n_nodes`.
    fn add_nodes(&mut self, n_nodes: usize) {
        for node in 2..=n_nodes {
            self.allocate_node();
            let token = self.token_for(node);
            self.join(node, &token).success();
            self.start(node);
        }
        self.wait_for_reports();
    }

    /// Allocates a directory and an address for another node, and returns its number.
    pub(crate) fn allocate_node(&mut self) -> usize {
        let number = self.nodes.len() + 1;
        let netns_address = self.machines.as_ref().map(|machines| machines.address(number));
        self.nodes.push(Node {
            name: format!("{}{number}.t", self.name_prefix),
            state_dir: self.dir.join(&format!("n{number}")),
            address: netns_address.unwrap_or_else(|| self.dir.allocate_address()),
            daemon: None,
        });
        number
    }

    pub(crate) fn init(&self) -> Output {
        let node = self.node(1);
        let disks = self.disk_dir();
        let shared = self.shared_disk_dir();
        let pool = self.candidate_pool_size.to_string();
        let args = [
            "cluster",
            "init",
            "--candidate-pool-size",
            &pool,
            "--state-dir",
            path_str(&node.state_dir),
            "--node-name",
            &node.name,
            "--address",
            &node.address,
            "--enabled-hypervisors",
            "kvm,fake",
            "--enabled-disk-templates",
            "file,sharedfile,diskless,fake",
            "--file-storage-dir",
            path_str(&disks),
            // Small guests with small disks and no interfaces.
            "--ipolicy-bounds-specs",
            "min:cpu-count=1,disk-count=0,disk-size=0,memory-size=4,nic-count=0,spindle-use=0/\
             max:cpu-count=8,disk-count=16,disk-size=1T,memory-size=32G,nic-count=8,spindle-use=12",
            // A guest that powers itself off does not count as failed.
            "-H",
            "kvm:user_shutdown=true",
            "--user-shutdown",
            "yes",
            "--shared-file-storage-dir",
            path_str(&shared),
            // Do not depend on how this host resolves the cluster name.
            "--master-ip",
            "none",
            "cluster.t",
        ];
        self.run(&args)
    }

    pub(crate) fn node(&self, node: usize) -> &Node {
        &self.nodes[node - 1]
    }

    /// The storage directory of the disk template `file`.
    pub(crate) fn disk_dir(&self) -> PathBuf {
        self.dir.join("disks")
    }

    /// The storage directory of the disk template `sharedfile`.
    pub(crate) fn shared_disk_dir(&self) -> PathBuf {
        self.dir.join("shared")
    }

    /// Starts a daemon and waits until it answers.
    pub(crate) fn start(&mut self, node: usize) {
        self.start_with(node, &LaunchOptions::default());
    }

    pub(crate) fn start_with(&mut self, node: usize, launch: &LaunchOptions) {
        let endpoint = self.node(node).state_dir.join("endpoint");
        // The old daemon's endpoint file would look as if the new daemon were ready.
        drop(std::fs::remove_file(&endpoint));
        let mut daemon = self.launch(node, launch);
        eventually(&format!("daemon of node {node} answers"), || {
            if let Some(output) = daemon.try_wait() {
                panic!("the daemon ended: {output}");
            }
            endpoint.exists().then_some(())
        });
        self.nodes[node - 1].daemon = Some(daemon);
    }

    /// Starts the daemon of a node without waiting for it to answer.
    pub(crate) fn start_without_waiting(&mut self, node: usize) {
        let daemon = self.launch(node, &LaunchOptions::default());
        self.nodes[node - 1].daemon = Some(daemon);
    }

    pub(crate) fn launch(&self, node: usize, launch: &LaunchOptions) -> Program {
        let state_dir = &self.node(node).state_dir;
        let mut args = self.netns_wrapper(node);
        args.extend(launch.wrapper.iter().map(OsString::from));
        let program = launch.program.as_deref().map_or(GANTRY, path_str);
        args.extend([program, "daemon", "--state-dir", path_str(state_dir)].map(OsString::from));
        args.extend(launch.args.iter().map(OsString::from));
        Program::start(&self.dir, &args, &launch.env, None)
    }

    /// The command prefix that runs a program in a node's network namespace. Empty if the cluster
    /// has no namespaces.
    fn netns_wrapper(&self, node: usize) -> Vec<OsString> {
        let wrapper = self.machines.as_ref().map(|machines| machines.netns_wrapper(node));
        wrapper.unwrap_or_default().into_iter().map(OsString::from).collect()
    }

    fn daemon(&mut self, node: usize) -> &mut Program {
        self.nodes[node - 1].daemon.as_mut().expect("its daemon runs")
    }

    pub(crate) fn daemon_pid(&self, node: usize) -> u32 {
        self.node(node).daemon.as_ref().expect("its daemon runs").pid()
    }

    /// Kills a daemon with `SIGKILL`.
    pub(crate) fn kill(&mut self, node: usize) {
        self.nodes[node - 1].daemon.take().expect("its daemon runs").kill();
    }

    /// Stops a daemon gracefully with `SIGTERM`.
    pub(crate) fn stop(&mut self, node: usize) -> Output {
        self.nodes[node - 1].daemon.take().expect("its daemon runs").terminate()
    }

    /// Whether a daemon has exited on its own.
    pub(crate) fn has_exited(&mut self, node: usize) -> bool {
        self.daemon(node).try_wait().is_some()
    }

    /// Waits until a daemon exits on its own.
    pub(crate) fn wait_for_exit(&mut self, node: usize) -> Output {
        let description = format!("the end of the daemon of node {node}");
        let output = eventually(&description, || self.daemon(node).try_wait());
        self.nodes[node - 1].daemon = None;
        output
    }

    /// Waits until every node has reported its resources to the master.
    pub(crate) fn wait_for_reports(&self) {
        let n_nodes = self.nodes.len();
        eventually("all nodes have reported", || {
            let list = self.gantry(&["node", "list", "--no-headers", "-o", "mtotal"]);
            let values: Vec<&str> = list.success().split_whitespace().collect();
            (values.len() == n_nodes && !values.contains(&"?")).then_some(())
        });
    }

    /// Runs a command that needs no cluster.
    pub(crate) fn run(&self, args: &[&str]) -> Output {
        let args: Vec<OsString> =
            std::iter::once(GANTRY).chain(args.iter().copied()).map(OsString::from).collect();
        Program::start(&self.dir, &args, &[], None).wait()
    }

    /// Runs a command against the first node, with that node's credentials.
    pub(crate) fn gantry(&self, args: &[&str]) -> Output {
        self.spawn(1, args).wait()
    }

    /// Runs a command line that must succeed, and returns its stdout. Quoting is not supported.
    pub(crate) fn run_line(&self, line: &str) -> String {
        self.gantry(&line.split(' ').collect::<Vec<_>>()).success().to_owned()
    }

    /// Runs a command against `node`, with the first node's credentials.
    pub(crate) fn gantry_via(&self, node: usize, args: &[&str]) -> Output {
        self.spawn(node, args).wait()
    }

    /// Runs a command on `node`, with that node's own state directory and credentials.
    pub(crate) fn gantry_on(&self, node: usize, args: &[&str]) -> Output {
        self.spawn_on(node, args).wait()
    }

    /// Like [`Self::gantry_on`], but does not wait for the command.
    pub(crate) fn spawn_on(&self, node: usize, args: &[&str]) -> Program {
        let state_dir = ["--state-dir", path_str(&self.node(node).state_dir)];
        let argv = [&[GANTRY], args, &state_dir].concat();
        let argv: Vec<OsString> = argv.into_iter().map(OsString::from).collect();
        Program::start(&self.dir, &argv, &[], None)
    }

    /// Like [`Self::gantry_via`], but does not wait for the command.
    pub(crate) fn spawn(&self, node: usize, args: &[&str]) -> Program {
        self.spawn_with_stdin(node, args, None)
    }

    /// Starts a command that reads its input from a file.
    pub(crate) fn spawn_with_stdin(
        &self,
        node: usize,
        args: &[&str],
        stdin: Option<&Path>,
    ) -> Program {
        let mut argv = vec![GANTRY, "--state-dir", path_str(&self.node(1).state_dir)];
        argv.extend(args);
        if node != 1 {
            argv.extend(["--endpoint", &self.node(node).address]);
        }
        let argv: Vec<OsString> = argv.into_iter().map(OsString::from).collect();
        Program::start(&self.dir, &argv, &[], stdin)
    }

    /// Runs a command outside the nodes' namespaces, against the daemon that has this IP address.
    pub(crate) fn gantry_from_outside(&self, address: &str, args: &[&str]) -> Output {
        let endpoint = Machines::endpoint_at(address);
        let state_dir = &self.node(1).state_dir;
        let mut argv = self.netns_wrapper(0);
        let options = ["--state-dir", path_str(state_dir), "--endpoint", &endpoint];
        argv.extend([&[GANTRY], args, &options].concat().into_iter().map(OsString::from));
        Program::start(&self.dir, &argv, &[], None).wait()
    }

    /// Runs a command as another user, which only root can do.
    pub(crate) fn gantry_as(&self, uid: u32, args: &[&str]) -> Output {
        let user = format!("--reuid={uid}");
        let group = format!("--regid={uid}");
        let mut argv = vec!["setpriv", &user, &group, "--clear-groups", GANTRY];
        argv.extend(args);
        argv.extend(["--state-dir", path_str(&self.node(1).state_dir)]);
        let argv: Vec<OsString> = argv.into_iter().map(OsString::from).collect();
        Program::start(&self.dir, &argv, &[], None).wait()
    }

    /// Runs a command with `--json` and parses its output. The command must succeed.
    pub(crate) fn json(&self, args: &[&str]) -> Value {
        let mut argv = args.to_vec();
        argv.push("--json");
        let finished = self.gantry(&argv);
        serde_json::from_str(finished.success()).unwrap_or_else(|error| {
            panic!("invalid JSON, {error}: {finished}");
        })
    }

    pub(crate) fn token_for(&self, node: usize) -> String {
        self.token_for_name(&self.node(node).name)
    }

    pub(crate) fn token_for_name(&self, name: &str) -> String {
        let issued = self.json(&["node", "add", name]);
        issued["token"].as_str().expect("a token").to_owned()
    }

    pub(crate) fn join(&self, node: usize, token: &str) -> Output {
        let Node { state_dir, address, .. } = self.node(node);
        let args =
            [GANTRY, "join", "--state-dir", path_str(state_dir), "--address", address, token];
        let mut argv = self.netns_wrapper(node);
        argv.extend(args.map(OsString::from));
        Program::start(&self.dir, &argv, &[], None).wait()
    }

    /// Writes the image of the tiny guest, allows it on all nodes, and returns its path.
    pub(crate) fn image(&self) -> String {
        let image = self.dir.join("tiny.img");
        if !image.exists() {
            std::fs::write(&image, TINY_GUEST_IMAGE).expect("the image of the guest");
        }
        let allowed = format!("{}\n", self.dir.join("").display());
        for node in self.nodes.iter().filter(|node| node.state_dir.exists()) {
            let list = node.state_dir.join(ImagePaths::FILE);
            std::fs::write(list, &allowed).expect("a list");
        }
        path_str(&image).to_owned()
    }

    /// The arguments that create a real instance with one file disk.
    pub(crate) fn add_instance_args(
        &self,
        node: usize,
        name: &str,
        extra_args: &[&str],
    ) -> Vec<String> {
        self.add_instance_args_with_size(node, name, "4M", extra_args)
    }

    fn add_instance_args_with_size(
        &self,
        node: usize,
        name: &str,
        size: &str,
        extra_args: &[&str],
    ) -> Vec<String> {
        let image = format!("os-image={}", self.image());
        let node = self.node(node).name.clone();
        let mut args = vec!["instance", "add", "-n", &node, "--no-nics", "-t", "file"];
        args.extend(["-s", size, "-B", "maxmem=32,minmem=32", "-O", &image]);
        args.extend(extra_args);
        args.push(name);
        args.into_iter().map(str::to_owned).collect()
    }

    /// The arguments that create a fake instance with one fake disk on the first node.
    pub(crate) fn add_fake_instance_args(name: &str) -> Vec<&str> {
        let command = ["instance", "add", "-n", "node1.t", "--no-nics"];
        let options = ["-H", "fake", "-t", "fake", "-s", "4M", "-o", "noop", name];
        command.into_iter().chain(options).collect()
    }

    /// Creates a real instance.
    pub(crate) fn add_instance(&self, name: &str, extra_args: &[&str]) -> Output {
        self.add_instance_with_size(name, "4M", extra_args)
    }

    /// Creates a real instance with a disk of this size.
    pub(crate) fn add_instance_with_size(
        &self,
        name: &str,
        size: &str,
        extra_args: &[&str],
    ) -> Output {
        let args = self.add_instance_args_with_size(1, name, size, extra_args);
        self.gantry(&args.iter().map(String::as_str).collect::<Vec<_>>())
    }

    /// The number of the master according to `observer`. On a busy machine, the master can change
    /// at any time.
    pub(crate) fn master(&self, observer: usize) -> usize {
        let output = self.gantry_on(observer, &["cluster", "getmaster"]);
        let name = output.success().trim();
        let is_master = |node: &Node| node.name == name;
        1 + self
            .nodes
            .iter()
            .position(is_master)
            .unwrap_or_else(|| panic!("not a node name: {output}"))
    }

    /// The numbers of all nodes but this one.
    pub(crate) fn nodes_except(&self, node: usize) -> Vec<usize> {
        (1..=self.nodes.len()).filter(|other| *other != node).collect()
    }

    /// Waits until two nodes agree on the master, and returns its number.
    pub(crate) fn wait_for_master(&self, first: usize, second: usize) -> usize {
        eventually(&format!("nodes {first} and {second} agree on the master"), || {
            let master = self.master(first);
            (self.master(second) == master).then_some(master)
        })
    }

    /// The name and status of every instance.
    pub(crate) fn instances(&self) -> Vec<(String, String)> {
        let args = ["instance", "list", "--no-headers", "--separator", ",", "-o", "name,status"];
        let listed = self.gantry(&args);
        let rows = listed.success().lines().map(|line| line.split_once(',').expect("two fields"));
        rows.map(|(name, status)| (name.to_owned(), status.to_owned())).collect()
    }

    /// Waits until the only instance has this status.
    pub(crate) fn wait_for_status(&self, name: &str, status: &str) {
        let expected = vec![(name.to_owned(), status.to_owned())];
        eventually(&format!("{name} is {status}"), || (self.instances() == expected).then_some(()));
    }

    /// The ID and status of every job, in order.
    pub(crate) fn jobs(&self) -> Vec<(u64, String)> {
        let args = ["job", "list", "--no-headers", "--separator", ",", "-o", "id,status"];
        let listed = self.gantry(&args);
        let rows = listed.success().lines().map(|line| line.split_once(',').expect("two fields"));
        rows.map(|(id, status)| (id.parse().expect("a number"), status.to_owned())).collect()
    }

    /// The JSON output of `job info` for a job.
    pub(crate) fn job(&self, id: u64) -> Value {
        let jobs = self.json(&["job", "info", &id.to_string()]);
        jobs[0].clone()
    }

    /// Waits until no lock is held.
    pub(crate) fn wait_until_unlocked(&self) {
        eventually("no lock is held", || {
            let locks = self.gantry(&["debug", "locks", "--no-headers"]);
            locks.success().trim().is_empty().then_some(())
        });
    }

    /// The QEMU processes of a node's guests. A QEMU has several processes while it daemonizes.
    pub(crate) fn qemus(&self, node: usize) -> Vec<ProcessIdentity> {
        let run_dir = self.node(node).state_dir.join("run").join("kvm");
        let mut processes = Vec::new();
        for entry in std::fs::read_dir(run_dir).into_iter().flatten().flatten() {
            let pid_file = entry.path().join("pid");
            processes.extend(find_by_arguments(&["-pidfile", path_str(&pid_file)]).expect("/proc"));
        }
        processes
    }

    /// Waits until a node has exactly one QEMU process, and returns it.
    pub(crate) fn wait_for_qemu(&self, node: usize) -> ProcessIdentity {
        let description = format!("one qemu on node {node}");
        eventually(&description, || match self.qemus(node).as_slice() {
            [process] => Some(process.clone()),
            _ => None,
        })
    }

    /// All files below the storage directory of the disk template `file`.
    pub(crate) fn disk_files(&self) -> BTreeSet<PathBuf> {
        let mut pending = vec![self.disk_dir()];
        let mut files = BTreeSet::new();
        while let Some(directory) = pending.pop() {
            for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
                let path = entry.path();
                if path.is_dir() {
                    pending.push(path);
                } else {
                    files.insert(path);
                }
            }
        }
        files
    }

    /// How often the guest on the only disk was booted.
    pub(crate) fn n_boots(&self) -> u32 {
        let files = self.disk_files();
        let disk = files.first().expect("a disk");
        let bytes = std::fs::read(disk).expect("the disk");
        let counter = &bytes[BOOT_COUNTER_OFFSET..BOOT_COUNTER_OFFSET + 4];
        u32::from_le_bytes(counter.try_into().expect("four bytes"))
    }

    /// Asserts that no instance, disk file, QEMU process on node 1 or lock is left.
    pub(crate) fn assert_nothing_left(&self) {
        assert_eq!(self.instances(), []);
        assert_eq!(self.disk_files(), BTreeSet::new());
        assert_eq!(self.qemus(1), []);
        self.wait_until_unlocked();
    }
}

/// Converts a test path to a string.
pub(crate) fn path_str(path: &Path) -> &str {
    path.to_str().expect("test paths are UTF-8")
}
