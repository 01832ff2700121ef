//! The maintenance commands of a simulated machine. They run until a test ends them.

use std::sync::Arc;

use gantry_model::messages::{RunOnce, RunProgress, RunState};
use gantry_model::rpc::calls::ProgramResult;
use parking_lot::Mutex;
use uuid::Uuid;

/// Like the real records of runs, these outlast a restart of the daemon. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct FakeRuns(Arc<Mutex<Vec<FakeRun>>>);

#[derive(Debug)]
struct FakeRun {
    id: Uuid,
    command: String,
    progress: RunProgress,
}

impl FakeRuns {
    /// The command lines that were started, in order.
    #[must_use]
    pub fn commands(&self) -> Vec<String> {
        self.0.lock().iter().map(|run| run.command.clone()).collect()
    }

    /// The command line that is running, if any.
    #[must_use]
    pub fn running(&self) -> Option<String> {
        let runs = self.0.lock();
        let run = runs.iter().find(|run| run.progress.state == RunState::Running)?;
        Some(run.command.clone())
    }

    /// Ends the running command with this exit status and output.
    pub fn finish(&self, status: u8, output: &str) {
        for run in self.0.lock().iter_mut().filter(|run| run.progress.state == RunState::Running) {
            run.progress.state = RunState::Ended(ProgramResult { status, output: output.into() });
        }
    }

    /// Records that the machine has rebooted, which interrupts the running command.
    pub fn record_reboot(&self) {
        for run in self.0.lock().iter_mut() {
            run.progress.has_rebooted = true;
            if run.progress.state == RunState::Running {
                run.progress.state = RunState::Interrupted;
            }
        }
    }

    pub(super) fn run_once(&self, request: &RunOnce) -> RunProgress {
        let mut runs = self.0.lock();
        if let Some(run) = runs.iter().find(|run| run.id == request.run) {
            return run.progress.clone();
        }
        let Some(shell) = &request.shell else {
            return RunProgress { state: RunState::NotStarted, has_rebooted: false };
        };
        let progress = RunProgress { state: RunState::Running, has_rebooted: false };
        let command = shell.command.clone();
        runs.push(FakeRun { id: request.run, command, progress: progress.clone() });
        progress
    }
}
