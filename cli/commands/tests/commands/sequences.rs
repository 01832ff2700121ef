//! Runs `gantry_lab::sequences` on a simulated cluster whose disks are real files. The commands run
//! in this process, so a sequence needs no privileges and depends only on its seed.

use std::cell::RefCell;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gantry_client::{Client, ClientError};
use gantry_commands::{Connect, ExitCode};
use gantry_lab::sequences::{
    Access, Outcome, Problem, Site, check_sequences, needs_gantrys_dialect,
};
use gantry_storage::SharedMarker;
use gantry_tests::{CrashPlan, MachineNumber, SimCluster, SimFiles};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::task::{JoinHandle, LocalSet};

use crate::harness::Session;

/// How long a command may take, in virtual time.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(3600);

/// About as many crash points as a long job passes on one node.
const CRASH_POINTS_MAX: u64 = 24;

const BLOCK_BYTES: usize = 4096;

struct SimConnector(Client);

impl Connect for SimConnector {
    fn connect(&self, _: PathBuf, _: Option<String>) -> BoxFuture<'_, Result<Client, ClientError>> {
        std::future::ready(Ok(self.0.clone())).boxed()
    }
}

/// Virtual time passes only while a method of this waits for something.
struct Simulation {
    cluster: SimCluster,
    session: Rc<Session>,
    started: [RefCell<Option<JoinHandle<Outcome>>>; 2],
    tasks: LocalSet,
    runtime: Runtime,
    files: SimFiles,
    _directory: TempDir,
}

impl Simulation {
    fn start() -> Self {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build().expect("it has no I/O");
        let tasks = LocalSet::new();
        let directory = tempfile::tempdir().expect("created");
        let files = SimFiles(directory.path().to_owned());
        let (cluster, client) = tasks.block_on(&runtime, async {
            let cluster = SimCluster::with_files(1, 3, files.clone()).await;
            let client = Client::clone(&cluster.client());
            (cluster, client)
        });
        let session = Session { connector: Some(Arc::new(SimConnector(client))), ..Session::new() };
        let session = Rc::new(session);
        let started = Default::default();
        Self { cluster, session, started, tasks, runtime, files, _directory: directory }
    }

    fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        self.tasks.block_on(&self.runtime, work)
    }
}

async fn run_command(session: Rc<Session>, line: String) -> Outcome {
    let words: Vec<_> = line.split_whitespace().collect();
    let command = format!("gantry {}", words.join(" "));
    let session = if needs_gantrys_dialect(&line) {
        Rc::new(Session {
            connector: session.connector.clone(),
            ..Session::new().in_gantrys_dialect()
        })
    } else {
        session
    };
    let ended = tokio::time::timeout(COMMAND_TIMEOUT, session.run(&command)).await;
    let output = ended.unwrap_or_else(|_| panic!("`{command}` does not end"));
    let succeeded = output.code == ExitCode::SUCCESS;
    Outcome { line, succeeded, stdout: output.stdout, stderr: output.stderr }
}

fn read_nonzero_bytes(path: &str) -> io::Result<Vec<(u64, u8)>> {
    let content = std::fs::read(path)?;
    let mut found = Vec::new();
    for (start, block) in (0..).step_by(BLOCK_BYTES).zip(content.chunks(BLOCK_BYTES)) {
        if block != [0; BLOCK_BYTES] {
            found.extend((start..).zip(block.iter().copied()).filter(|(_, byte)| *byte != 0));
        }
    }
    Ok(found)
}

fn list_files(directory: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(directory).expect("it exists");
    let paths = entries.map(|entry| entry.expect("it is readable").path());
    paths
        .flat_map(
            |path| if path.is_dir() { list_files(&path) } else { vec![path.display().to_string()] },
        )
        .collect()
}

impl Access for Simulation {
    fn shared_dir(&self) -> String {
        self.files.0.display().to_string()
    }

    fn run(&self, line: &str) -> Outcome {
        self.block_on(run_command(self.session.clone(), line.to_owned()))
    }

    fn start(&self, slot: usize, line: &str) {
        let command = run_command(self.session.clone(), line.to_owned());
        self.started[slot].replace(Some(self.tasks.spawn_local(command)));
    }

    fn wait(&self, slot: usize) -> Outcome {
        let command = self.started[slot].take().expect("it was started");
        self.block_on(command).expect("it does not panic")
    }

    /// The crash points are the flushes of the node's log and journal, and the effects on guests.
    fn wait_for_crash_point(&self, node: usize, seed: u64) {
        let victim = MachineNumber(node);
        let at = usize::try_from(seed % CRASH_POINTS_MAX).ok();
        self.cluster.arm(CrashPlan { victim, at, victim_runs_effects: false });
        let has_ended = || self.started[0].borrow().as_ref().is_some_and(JoinHandle::is_finished);
        self.block_on(
            self.cluster.wait_until("it crashes", |cluster| cluster.is_down(victim) || has_ended()),
        );
        self.cluster.disarm();
    }

    fn write_sector(&self, _: usize, path: &str, offset: u64, word: &str) -> Result<(), Problem> {
        let mut sector = word.as_bytes().to_vec();
        sector.resize(512, 0);
        let file = File::options().write(true).create(true).truncate(false).open(path);
        let written = file.and_then(|file| file.write_all_at(&sector, offset));
        written.map_err(|error| format!("{path}: {error}"))
    }

    fn read_nonzero_bytes(&self, _: usize, path: &str) -> Result<Vec<(u64, u8)>, Problem> {
        read_nonzero_bytes(path).map_err(|error| format!("{path}: {error}"))
    }

    fn rename(&self, _: usize, from: &str, to: &str) -> Result<(), Problem> {
        std::fs::rename(from, to).map_err(|error| format!("{from}: {error}"))
    }
}

impl Site for Simulation {
    fn node_name(&self, node: usize) -> String {
        self.cluster.name(MachineNumber(node)).to_string()
    }

    fn templates(&self) -> &'static [&'static str] {
        &["file", "sharedfile"]
    }

    fn is_simulated(&self) -> bool {
        true
    }

    fn crash_daemon(&mut self, node: usize) {
        self.power_on(node);
    }

    fn power_off(&mut self, node: usize) {
        self.tasks.block_on(&self.runtime, self.cluster.lose_power(MachineNumber(node), None));
    }

    fn power_on(&mut self, node: usize) {
        self.tasks.block_on(&self.runtime, self.cluster.restart(MachineNumber(node)));
    }

    fn list_storage(&self) -> Vec<String> {
        let mut files = list_files(&self.files.shared_disks());
        files.retain(|file| Path::new(file) != SharedMarker::path_in(&self.files.shared_disks()));
        [files, list_files(&self.files.local_disks())].concat()
    }

    fn list_violations(&self) -> Vec<String> {
        self.block_on(self.cluster.check_invariants())
    }
}

#[test]
fn random_commands_leave_a_simulated_cluster_as_the_model_says() {
    check_sequences(Simulation::start, 1, 100);
}
