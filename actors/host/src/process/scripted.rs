//! A [`CommandRunner`] for tests that returns scripted results instead of running programs.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use crate::process::ProcessIdentity;
use crate::process::command::{Command, CommandError, Output};
use crate::process::runner::CommandRunner;

enum ScriptedResult {
    Run(Result<Output, CommandError>),
    Daemon(Result<ProcessIdentity, CommandError>),
}

struct ScriptLine {
    command_line: String,
    answer: ScriptedResult,
}

/// Expects commands in the order of its script, and returns the scripted results. Any other command
/// fails with [`CommandError::Unscripted`]. Clones share the script.
#[derive(Clone, Default)]
pub struct ScriptedRunner {
    script: Arc<Mutex<VecDeque<ScriptLine>>>,
}

impl ScriptedRunner {
    /// Creates a runner with an empty script.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Expects this command line ([`Command::line`]) next, and answers with `result`.
    #[must_use]
    pub fn expect_run(
        self,
        command_line: impl Into<String>,
        result: Result<Output, CommandError>,
    ) -> Self {
        self.push(command_line.into(), ScriptedResult::Run(result));
        self
    }

    /// Expects this command line next, and answers with success and this output.
    #[must_use]
    pub fn expect_output(self, command_line: impl Into<String>, stdout: &str) -> Self {
        let output = Output { stdout: stdout.into(), stderr: Vec::new() };
        self.expect_run(command_line, Ok(output))
    }

    /// Expects this command line to be spawned as a daemon next, and answers with `result`.
    #[must_use]
    pub fn expect_daemon(
        self,
        command_line: impl Into<String>,
        result: Result<ProcessIdentity, CommandError>,
    ) -> Self {
        self.push(command_line.into(), ScriptedResult::Daemon(result));
        self
    }

    /// The command lines that are still expected.
    #[must_use]
    pub fn remaining(&self) -> Vec<String> {
        let script = self.script.lock();
        script.iter().map(|line| line.command_line.clone()).collect()
    }

    fn push(&self, command_line: String, answer: ScriptedResult) {
        let mut script = self.script.lock();
        script.push_back(ScriptLine { command_line, answer });
    }

    fn take(&self, command: &Command, is_daemon: bool) -> Result<ScriptedResult, CommandError> {
        let command_line = command.line();
        let mut script = self.script.lock();
        let is_match = |line: &ScriptLine| {
            line.command_line == command_line
                && matches!(line.answer, ScriptedResult::Daemon(_)) == is_daemon
        };
        match script.pop_front() {
            Some(line) if is_match(&line) => Ok(line.answer),
            Some(line) => {
                let expected = line.command_line.clone();
                script.push_front(line);
                Err(CommandError::Unscripted { command_line, expected })
            }
            None => Err(CommandError::Unscripted { command_line, expected: "nothing".into() }),
        }
    }
}

impl CommandRunner for ScriptedRunner {
    fn has_program(&self, _program: &Path) -> bool {
        true
    }

    fn run(&self, command: Command) -> BoxFuture<'_, Result<Output, CommandError>> {
        Box::pin(async move {
            match self.take(&command, false)? {
                ScriptedResult::Run(result) => result,
                ScriptedResult::Daemon(_) => unreachable!("take() checked the kind"),
            }
        })
    }

    fn spawn_daemon(
        &self,
        command: Command,
        _log: &Path,
    ) -> BoxFuture<'_, Result<ProcessIdentity, CommandError>> {
        Box::pin(async move {
            match self.take(&command, true)? {
                ScriptedResult::Daemon(result) => result,
                ScriptedResult::Run(_) => unreachable!("take() checked the kind"),
            }
        })
    }
}
