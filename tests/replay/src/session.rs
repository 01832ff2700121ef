//! A command runner that records or replays.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::{
    Command, CommandError, CommandRunner, ExitStatus, Output, ProcessIdentity, RealRunner,
};
use parking_lot::{Mutex, MutexGuard};
use tempfile::TempDir;

use crate::recording::{Call, Observation, Recording};

/// The placeholder for [`Session::directory`] in a recording.
const DIRECTORY_PLACEHOLDER: &str = "$DIR";

const BLESS_HINT: &str =
    "if the change is intended, run `GANTRY_BLESS=1 cargo xtask lab recordings`";

/// Records or replays the commands of one test. Commands must run one at a time.
pub struct Session {
    /// Where the new recording goes; `None` during a replay.
    destination: Option<PathBuf>,
    directory: TempDir,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    recording: Recording,
    n_replayed: usize,
}

impl Session {
    /// Opens `tests/replay/recordings/NAME.toml`, or starts a new recording that notes the versions
    /// of the Debian `packages`. A replay pauses tokio's clock, so the backend's waits take no
    /// time.
    pub async fn start(name: &str, packages: &[&str]) -> Arc<Self> {
        let file = format!("{name}.toml");
        if let Some(directory) = std::env::var_os("GANTRY_RECORD") {
            let session = Self::new(Recording::default(), Some(Path::new(&directory).join(file)));
            session.record_version("linux", Command::new("/bin/uname").arg("-r")).await;
            for package in packages {
                let query =
                    Command::new("/usr/bin/dpkg-query").args(["-Wf", "${Version}", package]);
                session.record_version(package, query).await;
            }
            return Arc::new(session);
        }
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("recordings").join(file);
        let text = std::fs::read_to_string(&path)
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        tokio::time::pause();
        Arc::new(Self::new(toml::from_str(&text).expect("the recording is valid"), None))
    }

    /// Whether the real tools run, so that the test has to prepare the machine for them.
    pub fn is_recording(&self) -> bool {
        self.destination.is_some()
    }

    /// A temporary directory whose path may appear in commands, output and files.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Checks that a file that the backend wrote equals the one that the real tool accepted.
    pub fn check_file(&self, path: &Path) {
        let content = std::fs::read_to_string(path).expect("the backend wrote the file");
        let content = self.insert_placeholder(&content);
        let name = self.insert_placeholder(&path.to_string_lossy());
        let files = &mut self.state().recording.files;
        if self.is_recording() {
            files.insert(name, content);
        } else {
            assert_eq!(Some(&content), files.get(&name), "{name} has changed; {BLESS_HINT}");
        }
    }

    /// Writes the recording, or checks that all of it was replayed.
    pub fn finish(&self) {
        let state = self.state();
        if let Some(path) = &self.destination {
            let text = toml::to_string_pretty(&state.recording).expect("is TOML");
            std::fs::write(path, text).expect("the recording can be written");
        } else if let Some(call) = state.recording.calls.get(state.n_replayed) {
            panic!("`{}` was not run; {BLESS_HINT}", call.command);
        }
    }

    fn new(recording: Recording, destination: Option<PathBuf>) -> Self {
        // This is not in TMPDIR, whose name might need quotes in a command line.
        let directory = tempfile::tempdir_in("/tmp").expect("a temporary directory");
        Self { destination, directory, state: Mutex::new(State { recording, n_replayed: 0 }) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn insert_placeholder(&self, text: &str) -> String {
        text.replace(&*self.directory().to_string_lossy(), DIRECTORY_PLACEHOLDER)
    }

    fn expand_placeholder(&self, text: &str) -> String {
        text.replace(DIRECTORY_PLACEHOLDER, &self.directory().to_string_lossy())
    }

    fn describe(&self, command: &Command) -> String {
        let plain = Command::new(command.program());
        let mut words = Vec::new();
        for (name, value) in command.environment() {
            if plain.environment().get(name) != Some(value) {
                words.push(format!("{}={}", name.display(), value.display()));
            }
        }
        words.push(command.line());
        self.insert_placeholder(&words.join(" "))
    }

    async fn record_version(&self, name: &str, query: Command) {
        let version = RealRunner.run(query).await.expect("is installed").text();
        self.state().recording.versions.insert(name.to_owned(), version.trim().to_owned());
    }

    async fn record(&self, command: &Command) -> Call {
        let mut call = Call { command: self.describe(command), ..Call::default() };
        match RealRunner.run(command.clone()).await {
            Ok(output) => {
                call.exit_code = Some(0);
                call.stdout = self.insert_placeholder(&output.text());
                call.stderr = self.insert_placeholder(&String::from_utf8_lossy(&output.stderr));
            }
            Err(CommandError::Failed {
                status: ExitStatus::Code(code),
                stdout_tail,
                stderr_tail,
                ..
            }) => {
                call.exit_code = Some(code);
                call.stdout = self.insert_placeholder(&stdout_tail);
                call.stderr = self.insert_placeholder(&stderr_tail);
            }
            Err(CommandError::NotFound { .. }) => {}
            Err(error) => panic!("this cannot be recorded: {error}"),
        }
        self.state().recording.calls.push(call.clone());
        call
    }

    /// Panics instead of returning an error, because a backend may ignore a failed command.
    fn replay(&self, command: &Command) -> Call {
        let line = self.describe(command);
        let mut state = self.state();
        let Some(call) = state.recording.calls.get(state.n_replayed).cloned() else {
            panic!("`{line}` comes after the end of the recording; {BLESS_HINT}");
        };
        state.n_replayed += 1;
        assert_eq!(line, call.command, "command {} has changed; {BLESS_HINT}", state.n_replayed);
        call
    }

    fn observe(&self, path: &Path, inspect: impl FnOnce() -> Observation) -> Observation {
        let path = self.insert_placeholder(&path.to_string_lossy());
        let mut state = self.state();
        if self.is_recording() {
            let observation = inspect();
            state.recording.observe(path, observation.clone());
            return observation;
        }
        let observation = state.recording.observation(&path, state.n_replayed);
        observation
            .unwrap_or_else(|| panic!("{path} is not in the recording; {BLESS_HINT}"))
            .clone()
    }

    fn exists(&self, path: &Path, inspect: impl FnOnce() -> bool) -> bool {
        self.observe(path, || Observation::Exists(inspect())) != Observation::Exists(false)
    }
}

impl CommandRunner for Session {
    fn run(&self, command: Command) -> BoxFuture<'_, Result<Output, CommandError>> {
        Box::pin(async move {
            let call = if self.is_recording() {
                self.record(&command).await
            } else {
                self.replay(&command)
            };
            let stdout = self.expand_placeholder(&call.stdout);
            let stderr = self.expand_placeholder(&call.stderr);
            match call.exit_code {
                Some(0) => Ok(Output { stdout: stdout.into(), stderr: stderr.into() }),
                Some(code) => Err(CommandError::Failed {
                    command_line: command.line(),
                    status: ExitStatus::Code(code),
                    stdout_tail: stdout,
                    stderr_tail: stderr,
                }),
                None => Err(CommandError::NotFound { program: command.program().to_owned() }),
            }
        })
    }

    fn spawn_daemon(
        &self,
        command: Command,
        _log: &Path,
    ) -> BoxFuture<'_, Result<ProcessIdentity, CommandError>> {
        panic!("`{}` keeps running, so it cannot be recorded", command.line());
    }

    fn has_program(&self, program: &Path) -> bool {
        self.exists(program, || RealRunner.has_program(program))
    }

    fn has_path(&self, path: &Path) -> bool {
        self.exists(path, || RealRunner.has_path(path))
    }

    fn read_kernel_file(&self, path: &Path) -> io::Result<String> {
        let read = || match RealRunner.read_kernel_file(path) {
            Ok(content) => Observation::Content(self.insert_placeholder(&content)),
            Err(_) => Observation::Exists(false),
        };
        match self.observe(path, read) {
            Observation::Content(content) => Ok(self.expand_placeholder(&content)),
            Observation::Exists(_) => Err(io::ErrorKind::NotFound.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create_mark(session: &Session) -> Command {
        Command::new("/bin/mkdir").arg("-v").arg(session.directory().join("mark"))
    }

    async fn create_mark_and_check(session: &Session) {
        let mark = session.directory().join("mark");
        assert!(!session.has_path(&mark));
        let output = session.run(create_mark(session)).await.expect("succeeds");
        assert!(output.text().contains(&*mark.to_string_lossy()));
        assert!(session.has_path(&mark));
        session.finish();
    }

    async fn replay_of_mark() -> Session {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let recorder = Session::new(Recording::default(), Some(file.path().to_owned()));
        create_mark_and_check(&recorder).await;
        let text = std::fs::read_to_string(file).expect("was written");
        Session::new(toml::from_str(&text).expect("is valid"), None)
    }

    #[tokio::test]
    async fn a_replay_gives_the_same_answers_and_runs_nothing() {
        let session = replay_of_mark().await;
        create_mark_and_check(&session).await;
        assert!(!session.directory().join("mark").exists());
    }

    #[tokio::test]
    #[should_panic(expected = "command 1 has changed")]
    async fn another_environment_fails_the_test() {
        let session = replay_of_mark().await;
        drop(session.run(create_mark(&session).env("MODE", "other")).await);
    }

    #[tokio::test]
    #[should_panic(expected = "was not run")]
    async fn a_command_that_is_left_out_fails_the_test() {
        replay_of_mark().await.finish();
    }
}
