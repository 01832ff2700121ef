//! Runs maintenance commands at most once, even if they restart the daemon or the machine.
//!
//! Each run has a directory, which is made durable before the command starts.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use gantry_host::ProcessIdentity;
use gantry_host::fs::durable;
use gantry_model::errors::Fault;
use gantry_model::messages::{RunOnce, RunProgress, RunState};
use gantry_model::rpc::calls::ProgramResult;
use gantry_runtime::{Context, Handler, Reply};

use super::NodeActor;
use crate::commands::shell::shell_command;
use crate::env::NodeEnv;

const ERROR_CONTEXT: &str = "run the command";

const RUNS_DIR: &str = "runs";
/// The file with the id of the boot in which the run started.
const BOOT_ID_FILE: &str = "boot";
const PROCESS_FILE: &str = "process";
const OUTPUT_FILE: &str = "output";
const STATUS_FILE: &str = "status";

/// The environment variable that holds the command. Unlike arguments, other users cannot read it.
const COMMAND_VARIABLE: &str = "GANTRY_COMMAND";

/// A shell script that runs [`COMMAND_VARIABLE`]. Its arguments are the timeout in seconds and the
/// file for the exit status. It syncs that file, because a reboot may follow immediately.
///
/// It first waits up to a minute for [`PROCESS_FILE`]. Otherwise a daemon that exits just then
/// would leave a running command that the next daemon considers interrupted.
const WRAPPER_SCRIPT: &str = r#"n=0
until [ -e "${2%/*}/process" ]; do
  [ $((n += 1)) -le 1200 ] && kill -0 "$GANTRY_PID" || exit
  sleep 0.05
done
timeout -k 10 "$1" /bin/sh -c 'eval "unset GANTRY_COMMAND; $GANTRY_COMMAND"'
echo $? >"$2.new" && sync "$2.new" && mv "$2.new" "$2" && sync "${2%/*}""#;

/// How much of the end of the output is returned. The end explains a failure, and the output file
/// has the rest.
const OUTPUT_BYTES_MAX: u64 = 16 * 1024;

/// How long run directories are kept. No maintenance stays unfinished for this long.
const RETENTION: Duration = Duration::from_secs(31 * 24 * 3600);

impl Handler<RunOnce> for NodeActor {
    fn handle(
        &mut self,
        request: RunOnce,
        reply: Reply<Result<RunProgress, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        if let Some(progress) = self.env.scripts.simulate_run(&request) {
            return reply.send(Ok(progress));
        }
        let env = Arc::clone(&self.env);
        let lock = Arc::clone(&self.run_once_lock);
        let run = async move {
            let _guard = lock.lock().await;
            run_once(&env, request).await
        };
        ctx.spawn_then(run, |_, progress, _| reply.send(progress));
    }
}

async fn run_once(env: &NodeEnv, request: RunOnce) -> Result<RunProgress, Fault> {
    let dir = env.state_dir.join(RUNS_DIR).join(request.run.to_string());
    if let Some(spec) = request.shell
        && env.run_path_io(ERROR_CONTEXT, &dir, record_run_start).await?
    {
        tracing::info!(run = %request.run, "starting a command for an administrator");
        let seconds = spec.timeout.0.div_ceil(1000).max(1).to_string();
        let args = ["-c", WRAPPER_SCRIPT, "sh", &seconds];
        let command = shell_command(env)
            .env(COMMAND_VARIABLE, spec.command.as_str())
            .args(args)
            .arg(dir.join(STATUS_FILE));
        // If the command exited at once, it has written its status. If it never started, the run
        // counts as interrupted.
        match env.programs.spawn_daemon(command, &dir.join(OUTPUT_FILE)).await {
            Ok(process) => {
                let record = move |dir: &Path| {
                    durable::write(&dir.join(PROCESS_FILE), &serde_json::to_vec(&process)?)
                };
                env.run_path_io(ERROR_CONTEXT, &dir, record).await?;
            }
            Err(error) => tracing::info!(%error, "the command is not running"),
        }
    }
    env.run_path_io(ERROR_CONTEXT, &dir, read_progress).await
}

fn current_boot_id() -> io::Result<String> {
    let daemon = ProcessIdentity::from_pid(std::process::id()).map_err(io::Error::other)?;
    Ok(daemon.map(|daemon| daemon.boot_id).unwrap_or_default())
}

/// Records the start of a run and prunes old runs. Returns `false` if this run was started before,
/// and fails if another run is still in progress.
fn record_run_start(dir: &Path) -> io::Result<bool> {
    if dir.join(BOOT_ID_FILE).try_exists()? {
        return Ok(false);
    }
    durable::create_dir(dir)?;
    let now = dir.metadata()?.modified()?;
    let entries = std::fs::read_dir(dir.parent().unwrap_or(dir))?;
    for other in entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<PathBuf>>>()? {
        if is_running(&other)? && !other.join(STATUS_FILE).try_exists()? {
            let text = format!("an earlier command is still running; see {}", other.display());
            return Err(io::Error::other(text));
        }
        if now.duration_since(other.metadata()?.modified()?).is_ok_and(|age| age > RETENTION) {
            std::fs::remove_dir_all(other)?;
        }
    }
    durable::write(&dir.join(BOOT_ID_FILE), current_boot_id()?.as_bytes())?;
    Ok(true)
}

fn is_running(dir: &Path) -> io::Result<bool> {
    let Some(record) = durable::read(&dir.join(PROCESS_FILE))? else { return Ok(false) };
    serde_json::from_slice::<ProcessIdentity>(&record)?.is_alive().map_err(io::Error::other)
}

fn read_progress(dir: &Path) -> io::Result<RunProgress> {
    let Some(boot) = durable::read(&dir.join(BOOT_ID_FILE))? else {
        return Ok(RunProgress { state: RunState::NotStarted, has_rebooted: false });
    };
    let has_rebooted = boot != current_boot_id()?.as_bytes();
    // Check the process first, because the status is written before the process exits.
    let is_running = is_running(dir)?;
    let status = durable::read(&dir.join(STATUS_FILE))?;
    let state = match status.and_then(|bytes| str::from_utf8(&bytes).ok()?.trim().parse().ok()) {
        Some(status) => {
            RunState::Ended(ProgramResult { status, output: read_tail(&dir.join(OUTPUT_FILE))? })
        }
        None if is_running => RunState::Running,
        None => RunState::Interrupted,
    };
    Ok(RunProgress { state, has_rebooted })
}

fn read_tail(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    let mut tail = Vec::new();
    let skipped = file.metadata()?.len().saturating_sub(OUTPUT_BYTES_MAX);
    file.seek(SeekFrom::Start(skipped))?;
    file.take(OUTPUT_BYTES_MAX).read_to_end(&mut tail)?;
    let tail = String::from_utf8_lossy(&tail);
    Ok(match skipped {
        0 => tail.into_owned(),
        _ => format!("[the beginning is in {}]\n{tail}", path.display()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_interrupted_by_a_reboot_does_not_restart() {
        let runs = tempfile::tempdir().expect("made");
        let dir = runs.path().join("one");
        assert!(record_run_start(&dir).expect("recorded"));
        std::fs::write(dir.join(BOOT_ID_FILE), "an earlier boot").expect("written");
        assert!(!record_run_start(&dir).expect("read"));
        let expected = RunProgress { state: RunState::Interrupted, has_rebooted: true };
        assert_eq!(read_progress(&dir).expect("read"), expected);
    }

    #[tokio::test]
    async fn a_command_starts_only_if_its_process_is_recorded() {
        use gantry_host::{Command, CommandRunner as _, RealRunner};
        let dir = tempfile::tempdir().expect("made");
        let has_run = async || {
            let args = ["-c", WRAPPER_SCRIPT, "sh", "60"];
            let wrapper = Command::new("/bin/sh").args(args).arg(dir.path().join(STATUS_FILE));
            let _fails = RealRunner.run(wrapper.env("GANTRY_PID", i32::MAX.to_string())).await;
            dir.path().join(STATUS_FILE).exists()
        };
        assert!(!has_run().await);
        std::fs::write(dir.path().join(PROCESS_FILE), "").expect("written");
        assert!(has_run().await);
    }

    #[tokio::test]
    async fn the_command_comes_from_the_environment_and_is_not_passed_on() {
        use gantry_host::{Command, CommandRunner as _, RealRunner};
        let dir = tempfile::tempdir().expect("made");
        std::fs::write(dir.path().join(PROCESS_FILE), "").expect("written");
        let status = dir.path().join(STATUS_FILE);
        let wrapper = Command::new("/bin/sh")
            .env(COMMAND_VARIABLE, r#"test -z "$GANTRY_COMMAND" && exit 7"#)
            .args(["-c", WRAPPER_SCRIPT, "sh", "60"])
            .arg(status.clone());
        RealRunner.run(wrapper).await.expect("ran");
        assert_eq!(std::fs::read_to_string(status).expect("read"), "7\n");
    }

    #[test]
    fn runs_do_not_overlap() {
        let runs = tempfile::tempdir().expect("made");
        let first = runs.path().join("one");
        let second = runs.path().join("two");
        record_run_start(&first).expect("recorded");
        let alive = ProcessIdentity::from_pid(std::process::id()).expect("read");
        std::fs::write(first.join(PROCESS_FILE), serde_json::to_vec(&alive).expect("encoded"))
            .expect("written");
        record_run_start(&second).expect_err("the first one runs");
        std::fs::write(first.join(STATUS_FILE), "0\n").expect("written");
        assert!(record_run_start(&second).expect("a rejected run can be retried"));
    }
}
