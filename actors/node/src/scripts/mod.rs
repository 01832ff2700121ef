//! Finds and runs the programs that operators have installed on the machine: hook scripts,
//! iallocators, restricted commands and OS definitions.
//!
//! The callers decide when they run, what input they get and what their failure means.

mod fake_runs;
pub(crate) mod os_definitions;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_host::{
    Command, CommandError, CommandRunner, ExitStatus, Output, RealRunner, may_execute,
};
use gantry_model::config::os::OsDefinition;
use gantry_model::messages::{RunOnce, RunProgress};
use gantry_model::search_paths::{
    DEFAULT_STATE_DIR, HOOKS_SEARCH_PATH, IALLOCATOR_SEARCH_PATH, OS_SEARCH_PATH,
    RESTRICTED_SEARCH_PATH, is_program_name,
};
use parking_lot::{Mutex, MutexGuard};

pub use self::fake_runs::FakeRuns;

/// The hooks directory in the state directory, for a daemon with a non-default state directory.
const HOOKS_SUBDIR: &str = "hooks";
/// The iallocators' directory in such a state directory.
const ALLOCATORS_SUBDIR: &str = "iallocators";
/// The restricted commands' directory in such a state directory.
const RESTRICTED_SUBDIR: &str = "restricted-commands";
/// The OS definitions' directory in such a state directory.
const OS_SUBDIR: &str = "os";

/// An executable script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script {
    pub name: String,
    /// The absolute path.
    pub path: PathBuf,
}

/// Why a restricted command may not be run.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestrictedCommandError {
    /// The machine has no restricted commands.
    #[error("there is no restricted command {name}")]
    Unknown { name: String },
    /// The command is in no directory of the search path. `directory` is the first directory.
    #[error("there is no executable {name} in {}", directory.display())]
    NoExecutable { name: String, directory: PathBuf },
    /// The command or its directory is not protected.
    #[error("{} may be changed by other users than root", path.display())]
    WritableByOthers { path: PathBuf },
}

/// The scripts of a machine.
pub trait Scripts: Send + Sync + 'static {
    /// Lists the executable scripts in a hook directory, in the order in which they must run.
    /// Called on a blocking thread.
    fn find(&self, directory: &str) -> Vec<Script>;

    /// Finds an iallocator by name. Called on a blocking thread.
    fn find_allocator(&self, name: &str) -> Option<PathBuf>;

    /// Finds a restricted command by name. Called on a blocking thread.
    ///
    /// # Errors
    /// `Unknown` or `NoExecutable` if it does not exist, or `WritableByOthers` if users other than
    /// root could have changed it.
    fn find_restricted_command(&self, name: &str) -> Result<PathBuf, RestrictedCommandError> {
        Err(RestrictedCommandError::Unknown { name: name.to_owned() })
    }

    /// The OS definitions, in the order of the search path. Called on a blocking thread.
    fn os_definitions(&self) -> Vec<OsDefinition> {
        Vec::new()
    }

    /// Handles a maintenance command on a machine without a shell. `None` on a real machine.
    fn simulate_run(&self, _request: &RunOnce) -> Option<RunProgress> {
        None
    }

    /// Runs a script and waits for it to exit.
    fn run(&self, script: Command) -> BoxFuture<'_, Result<Output, CommandError>>;
}

/// The scripts in the file system's search paths.
#[derive(Clone, Debug)]
pub struct ScriptDirectories {
    hooks: Vec<PathBuf>,
    allocators: Vec<PathBuf>,
    restricted: Vec<PathBuf>,
    os: Vec<PathBuf>,
}

impl ScriptDirectories {
    /// The search paths for a daemon with this state directory.
    #[must_use]
    pub fn for_state_dir(state_dir: &Path) -> Self {
        if state_dir != Path::new(DEFAULT_STATE_DIR) {
            let in_state_dir = |directory| vec![state_dir.join(directory)];
            return Self {
                hooks: in_state_dir(HOOKS_SUBDIR),
                allocators: in_state_dir(ALLOCATORS_SUBDIR),
                restricted: in_state_dir(RESTRICTED_SUBDIR),
                os: in_state_dir(OS_SUBDIR),
            };
        }
        Self {
            hooks: HOOKS_SEARCH_PATH.map(PathBuf::from).to_vec(),
            allocators: IALLOCATOR_SEARCH_PATH.map(PathBuf::from).to_vec(),
            restricted: RESTRICTED_SEARCH_PATH.map(PathBuf::from).to_vec(),
            os: OS_SEARCH_PATH.map(PathBuf::from).to_vec(),
        }
    }
}

impl Scripts for ScriptDirectories {
    /// Sorted by name, and scripts with the same name by search path.
    fn find(&self, directory: &str) -> Vec<Script> {
        let found = self.hooks.iter().flat_map(|dir| list_scripts(&dir.join(directory)));
        let mut found: Vec<Script> = found.collect();
        found.sort_by(|a, b| a.name.cmp(&b.name));
        found
    }

    fn find_allocator(&self, name: &str) -> Option<PathBuf> {
        let mut candidates = self.allocators.iter().map(|dir| dir.join(name));
        candidates.find(|path| is_program_name(name) && may_execute(path))
    }

    fn find_restricted_command(&self, name: &str) -> Result<PathBuf, RestrictedCommandError> {
        let mut candidates = self.restricted.iter();
        let Some(dir) =
            candidates.find(|dir| is_program_name(name) && may_execute(&dir.join(name)))
        else {
            let directory = self.restricted.first().cloned().unwrap_or_default();
            return Err(RestrictedCommandError::NoExecutable { name: name.to_owned(), directory });
        };
        let is_safe = |metadata: std::fs::Metadata| {
            [0, gantry_host::accounts::own_uid()].contains(&metadata.uid())
                && metadata.mode() & 0o22 == 0
        };
        let path = dir.join(name);
        let unprotected = [dir, &path].into_iter().find(|path| !path.metadata().is_ok_and(is_safe));
        match unprotected.cloned() {
            None => Ok(path),
            Some(path) => Err(RestrictedCommandError::WritableByOthers { path }),
        }
    }

    fn os_definitions(&self) -> Vec<OsDefinition> {
        crate::scripts::os_definitions::read_all(&self.os)
    }

    fn run(&self, script: Command) -> BoxFuture<'_, Result<Output, CommandError>> {
        RealRunner.run(script)
    }
}

/// The scripts of a simulated machine, which consist only of their results. Clones share the
/// scripts and the record of runs.
#[derive(Clone, Debug, Default)]
pub struct FakeScripts(Arc<Mutex<FakeRecord>>);

#[derive(Debug, Default)]
struct FakeRecord {
    /// Keyed by directory and name. The value is the output of a script that fails.
    scripts: BTreeMap<(String, String), Option<String>>,
    runs: Vec<Command>,
    maintenance: FakeRuns,
}

/// How long a fake script runs.
const FAKE_RUN_DURATION: Duration = Duration::from_millis(10);

impl FakeScripts {
    /// Adds a script. If `failure` is set, the script fails with that output.
    pub fn put(&self, directory: &str, name: &str, failure: Option<&str>) {
        let key = (directory.to_owned(), name.to_owned());
        self.record().scripts.insert(key, failure.map(str::to_owned));
    }

    /// The commands that were run, in order.
    #[must_use]
    pub fn runs(&self) -> Vec<Command> {
        self.record().runs.clone()
    }

    /// The commands that workflows have run on the machine.
    #[must_use]
    pub fn maintenance_runs(&self) -> FakeRuns {
        self.record().maintenance.clone()
    }

    fn record(&self) -> MutexGuard<'_, FakeRecord> {
        self.0.lock()
    }
}

impl Scripts for FakeScripts {
    fn simulate_run(&self, request: &RunOnce) -> Option<RunProgress> {
        Some(self.maintenance_runs().run_once(request))
    }

    fn find(&self, directory: &str) -> Vec<Script> {
        let record = self.record();
        let matching = record.scripts.keys().filter(|(dir, _)| dir == directory);
        let script = |(dir, name): &(String, String)| Script {
            name: name.clone(),
            path: Path::new("/fake").join(dir).join(name),
        };
        matching.map(script).collect()
    }

    fn find_allocator(&self, name: &str) -> Option<PathBuf> {
        let found = self.find(ALLOCATORS_SUBDIR).into_iter().find(|script| script.name == name);
        found.map(|script| script.path)
    }

    fn run(&self, script: Command) -> BoxFuture<'_, Result<Output, CommandError>> {
        let to_string =
            |part: Option<&OsStr>| part.unwrap_or_default().to_string_lossy().into_owned();
        let directory = to_string(script.program().parent().and_then(Path::file_name));
        let key = (directory, to_string(script.program().file_name()));
        let command_line = script.line();
        let failure = {
            let mut record = self.record();
            record.runs.push(script);
            record.scripts.get(&key).cloned().flatten()
        };
        Box::pin(async move {
            tokio::time::sleep(FAKE_RUN_DURATION).await;
            let Some(stdout_tail) = failure else { return Ok(Output::default()) };
            let status = ExitStatus::Code(1);
            let stderr_tail = String::new();
            Err(CommandError::Failed { command_line, status, stdout_tail, stderr_tail })
        })
    }
}

/// A directory that cannot be read has no scripts, as in Ganeti.
fn list_scripts(directory: &Path) -> Vec<Script> {
    let entries = match std::fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Vec::new();
        }
        Err(error) => {
            let directory = directory.display();
            tracing::warn!(%directory, %error, "skipping scripts that could not be listed");
            return Vec::new();
        }
    };
    let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    names
        .filter(|name| is_program_name(name))
        .map(|name| Script { path: directory.join(&name), name })
        .filter(|script| may_execute(&script.path))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn put(path: &Path, mode: u32) {
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("created");
        std::fs::write(path, "#!/bin/sh\n").expect("written");
        std::fs::set_permissions(path, Permissions::from_mode(mode)).expect("set");
    }

    fn names(scripts: &ScriptDirectories) -> Vec<String> {
        scripts.find("x-pre.d").into_iter().map(|script| script.name).collect()
    }

    // covers: X95
    #[test]
    fn executable_scripts_are_found_in_name_order() {
        let dir = tempfile::tempdir().expect("a directory");
        let places = [dir.path().join("a"), dir.path().join("b")];
        let scripts = ScriptDirectories {
            hooks: places.to_vec(),
            ..ScriptDirectories::for_state_dir(dir.path())
        };
        assert_eq!(names(&scripts), [""; 0], "nothing is there");
        for name in ["20-log", "10_A", "5-late", "script.sh", ".hidden", "copy~"] {
            put(&places[0].join("x-pre.d").join(name), 0o755);
        }
        put(&places[0].join("x-pre.d/15-not-executable"), 0o644);
        put(&places[1].join("x-pre.d/15-other"), 0o755);
        put(&places[1].join("x-post.d/10-after"), 0o755);
        std::fs::create_dir(places[0].join("x-pre.d/directory")).expect("made");
        assert_eq!(names(&scripts), ["10_A", "15-other", "20-log", "5-late"]);
    }

    // covers: S37
    #[test]
    fn the_first_executable_allocator_in_the_search_path_is_found() {
        let dir = tempfile::tempdir().expect("a directory");
        let allocators = vec![dir.path().join("a"), dir.path().join("b")];
        let scripts =
            ScriptDirectories { allocators, ..ScriptDirectories::for_state_dir(dir.path()) };
        put(&dir.path().join("elsewhere"), 0o755);
        put(&dir.path().join("a/ours"), 0o644);
        for path in ["a/both", "b/both", "b/ours"] {
            put(&dir.path().join(path), 0o755);
        }
        assert_eq!(scripts.find_allocator("both"), Some(dir.path().join("a/both")));
        assert_eq!(
            scripts.find_allocator("ours"),
            Some(dir.path().join("b/ours")),
            "it can be run"
        );
        for name in ["elsewhere", "../elsewhere", "", "a"] {
            assert_eq!(scripts.find_allocator(name), None, "{name:?}");
        }
    }

    // covers: X202
    #[test]
    fn a_restricted_command_is_in_its_directory_and_only_its_owner_can_change_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let scripts = ScriptDirectories::for_state_dir(dir.path());
        let commands_dir = dir.path().join(RESTRICTED_SUBDIR);
        for (name, mode) in [("good", 0o755), ("open", 0o775), ("../outside", 0o755)] {
            put(&commands_dir.join(name), mode);
        }
        let set = |mode| {
            std::fs::set_permissions(&commands_dir, Permissions::from_mode(mode)).expect("set");
        };
        set(0o755);
        assert_eq!(scripts.find_restricted_command("good"), Ok(commands_dir.join("good")));
        for name in ["open", "../outside", "missing"] {
            scripts.find_restricted_command(name).expect_err(name);
        }
        set(0o777);
        scripts.find_restricted_command("good").expect_err("anybody can replace it");
    }

    #[test]
    fn a_daemon_with_another_state_directory_ignores_the_system_scripts() {
        let system = ScriptDirectories::for_state_dir(Path::new("/var/lib/gantry/"));
        assert_eq!(system.hooks, HOOKS_SEARCH_PATH.map(PathBuf::from));
        assert_eq!(system.allocators, IALLOCATOR_SEARCH_PATH.map(PathBuf::from));
        let demo = ScriptDirectories::for_state_dir(Path::new("/tmp/trial/node2"));
        assert_eq!(demo.hooks, [PathBuf::from("/tmp/trial/node2/hooks")]);
        assert_eq!(demo.allocators, [PathBuf::from("/tmp/trial/node2/iallocators")]);
    }
}
