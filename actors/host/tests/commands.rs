//! Tests of the real and the scripted command runner.

use std::path::Path;
use std::time::Duration;

use gantry_host::{
    Command, CommandError, CommandRunner, ExitStatus, OUTPUT_BYTES_MAX, Output, ProcessIdentity,
    RealRunner, ScriptedRunner, find_by_arguments, may_execute, read_command_line,
};

fn shell(script: &str) -> Command {
    Command::new("/bin/sh").args(["-c", script])
}

async fn stdout_of(command: Command) -> String {
    RealRunner.run(command).await.expect("succeeds").text()
}

/// A generous timeout for things that should be instant. Only a failing test waits this long.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Polls until a condition holds.
async fn eventually(what: &str, condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let waited = tokio::time::timeout(TIMEOUT, waiting).await;
    waited.unwrap_or_else(|_| panic!("never: {what}"));
}

#[tokio::test]
async fn stdout_and_stderr_are_captured() {
    let output = RealRunner.run(shell("echo out; echo err >&2")).await.expect("succeeds");
    assert_eq!(output, Output { stdout: b"out\n".to_vec(), stderr: b"err\n".to_vec() });
}

#[tokio::test]
async fn default_environment_is_minimal() {
    let text = stdout_of(Command::new("/usr/bin/env").env("EXTRA", "1")).await;
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["EXTRA=1", "LC_ALL=C", "PATH=/usr/sbin:/usr/bin:/sbin:/bin"]);
}

#[tokio::test]
async fn working_directory_is_configurable_and_defaults_to_root() {
    assert_eq!(stdout_of(Command::new("/bin/pwd")).await, "/\n");
    assert_eq!(stdout_of(Command::new("/bin/pwd").cwd("/usr")).await, "/usr\n");
}

#[tokio::test]
async fn stdin_is_empty() {
    assert_eq!(stdout_of(shell("cat; echo end")).await, "end\n");
}

#[tokio::test]
async fn failure_includes_the_command_status_and_output() {
    let error = RealRunner.run(shell("echo so far; echo why >&2; exit 3")).await.expect_err("3");
    let CommandError::Failed { command_line, status, stdout_tail, stderr_tail } = error else {
        panic!("{error}")
    };
    assert_eq!(command_line, "/bin/sh -c 'echo so far; echo why >&2; exit 3'");
    assert_eq!(status, ExitStatus::Code(3));
    assert_eq!((stdout_tail.as_str(), stderr_tail.as_str()), ("so far", "why"));
}

#[tokio::test]
async fn death_by_signal_is_reported() {
    let error = RealRunner.run(shell("kill -TERM $$")).await.expect_err("killed");
    assert!(
        matches!(error, CommandError::Failed { status: ExitStatus::Signal(15), .. }),
        "{error}"
    );
}

#[tokio::test]
async fn missing_program_is_distinguished_from_other_start_failures() {
    let error = RealRunner.run(Command::new("/nonexistent/tool")).await.expect_err("missing");
    assert_eq!(error.to_string(), "program /nonexistent/tool does not exist");
    let error = RealRunner.run(Command::new("/etc/passwd")).await.expect_err("no program");
    assert!(matches!(error, CommandError::CannotStart { .. }), "{error}");
    let error = RealRunner.run(Command::new("/bin/true").cwd("/nonexistent")).await;
    assert!(matches!(error, Err(CommandError::CannotStart { .. })), "{error:?}");
    let error = RealRunner.run(Command::new("true")).await.expect_err("relative");
    assert!(matches!(error, CommandError::NotAbsolute { .. }), "{error}");
}

#[tokio::test]
async fn timeout_kills_the_program_and_its_children() {
    let marker = "gantry-timeout-test-4711";
    // The inner shell is a child that would survive if only the outer shell were killed.
    let script = format!("echo begun; /bin/sh -c 'sleep 600; : {marker}' & wait");
    let limit = Duration::from_secs(300);
    let child = format!("sleep 600; : {marker}");
    let is_gone = || find_by_arguments(&["-c", &child]).expect("proc").is_empty();
    let time_passes = async {
        eventually("the child runs", || !is_gone()).await;
        tokio::time::pause();
        tokio::time::advance(limit).await;
        tokio::time::resume();
    };
    let (ended, ()) = tokio::join!(RealRunner.run(shell(&script).timeout(limit)), time_passes);
    let error = ended.expect_err("too long");
    let CommandError::TimedOut { stdout_tail, .. } = error else { panic!("{error}") };
    assert_eq!(stdout_tail, "begun");
    eventually("the child was killed too", is_gone).await;
}

#[tokio::test]
async fn a_hard_timeout_strikes_while_the_caller_is_frozen() {
    let child = "sleep 600; : gantry-hard-timeout-test";
    let is_gone = || find_by_arguments(&["-c", child]).expect("proc").is_empty();
    let command = shell(&format!("/bin/sh -c '{child}' & wait")).timeout(Duration::from_secs(2));
    let mut running = RealRunner.run(command.with_hard_timeout(true));
    tokio::select! {
        biased;
        ended = &mut running => panic!("it has ended at once: {ended:?}"),
        () = eventually("the child runs", || !is_gone()) => {}
    }
    eventually("the child is killed although nobody polls its command", is_gone).await;
}

#[tokio::test]
async fn background_child_does_not_delay_the_result() {
    let command = shell("sleep 600 & echo done; echo $!").timeout(TIMEOUT);
    let text = stdout_of(command).await;
    let (done, pid) = text.split_once('\n').expect("two lines");
    assert_eq!(done, "done");
    let child = ProcessIdentity::from_pid(pid.trim().parse().expect("a pid")).expect("proc");
    child.expect("lives on").kill().expect("ours");
}

#[tokio::test]
async fn too_much_output_is_refused_and_does_not_block_the_program() {
    let n_bytes = OUTPUT_BYTES_MAX + 1;
    let command = shell(&format!("head -c {n_bytes} /dev/zero; echo $? >&2"));
    let error = RealRunner.run(command).await.expect_err("too much");
    assert!(matches!(error, CommandError::OutputTooLong { .. }), "{error}");
}

#[tokio::test]
async fn dropping_the_future_kills_the_program() {
    let marker = "600.4712";
    let is_gone = || find_by_arguments(&["/bin/sleep", marker]).expect("proc").is_empty();
    tokio::select! {
        biased;
        ended = RealRunner.run(Command::new("/bin/sleep").arg(marker)) => panic!("{ended:?}"),
        () = eventually("it runs", || !is_gone()) => {}
    }
    eventually("it was killed", is_gone).await;
}

#[tokio::test]
async fn a_daemon_writes_to_its_log_and_has_its_own_group() {
    let dir = tempfile::tempdir().expect("tempdir");
    let log = dir.path().join("log");
    let command = shell("echo out; echo err >&2; exec sleep 600.4713");
    let process = RealRunner.spawn_daemon(command, &log).await.expect("starts");
    let is_written = || std::fs::read_to_string(&log).expect("reads") == "out\nerr\n";
    eventually("it wrote both lines", is_written).await;
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", process.pid)).expect("alive");
    let group = stat.rsplit(") ").next().and_then(|rest| rest.split(' ').nth(2));
    assert_eq!(group, Some(process.pid.to_string().as_str()));
    assert!(process.terminate().expect("ours"));
    assert!(process.wait_gone(TIMEOUT).await.expect("proc"));
    assert!(!process.kill().expect("gone, so nothing is signalled"));
    assert_eq!(read_command_line(process.pid).expect("proc"), None);
}

#[tokio::test]
async fn wait_gone_times_out_for_a_running_process() {
    let me = ProcessIdentity::from_pid(std::process::id()).expect("proc").expect("alive");
    assert!(!me.wait_gone(Duration::from_millis(30)).await.expect("proc"));
}

#[tokio::test]
async fn scripted_runner_answers_in_order_and_reports_unexpected_commands() {
    let runner = ScriptedRunner::new().expect_output("/sbin/lvs --units m", "lv1\n").expect_run(
        "/sbin/lvremove lv1",
        Err(CommandError::NotFound { program: "/sbin/lvremove".into() }),
    );
    let error = runner.run(Command::new("/sbin/vgs")).await.expect_err("not next");
    assert_eq!(
        error.to_string(),
        "`/sbin/vgs` is not in the script; next would be: /sbin/lvs --units m"
    );
    let output = runner.run(Command::new("/sbin/lvs").args(["--units", "m"])).await;
    assert_eq!(output.expect("scripted").text(), "lv1\n");
    assert_eq!(runner.remaining(), ["/sbin/lvremove lv1"]);
    runner.run(Command::new("/sbin/lvremove").arg("lv1")).await.expect_err("scripted");
    let error = runner.run(Command::new("/sbin/lvs")).await.expect_err("over");
    assert!(error.to_string().ends_with("next would be: nothing"), "{error}");
}

#[tokio::test]
async fn scripted_runner_distinguishes_daemons_from_ordinary_commands() {
    let process = ProcessIdentity { pid: 7, start_ticks: 1, boot_id: "b".into() };
    let runner = ScriptedRunner::new().expect_daemon("/bin/d", Ok(process.clone()));
    runner.run(Command::new("/bin/d")).await.expect_err("it is a daemon there");
    let spawned = runner.spawn_daemon(Command::new("/bin/d"), Path::new("/log")).await;
    assert_eq!(spawned.expect("scripted"), process);
}

#[test]
fn only_programs_may_be_executed() {
    assert!(may_execute(Path::new("/bin/sh")));
    for path in ["/etc/passwd", "/bin", "/nonexistent"] {
        assert!(!may_execute(Path::new(path)), "{path}");
    }
}

/// `spawn` returns in the middle of execve(2). The gap is short, so one round would rarely show it.
#[tokio::test]
async fn daemon_shows_its_arguments_as_soon_as_it_is_started() {
    let directory = tempfile::tempdir().expect("tempdir");
    let log = directory.path().join("log");
    for _ in 0..100 {
        let command = Command::new("/bin/sleep").arg("600");
        let daemon = RealRunner.spawn_daemon(command, &log).await.expect("starts");

        let arguments = read_command_line(daemon.pid).expect("proc");

        daemon.kill().expect("ours");
        assert_eq!(arguments.unwrap_or_default(), ["/bin/sleep", "600"]);
    }
}
