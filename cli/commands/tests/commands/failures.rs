//! Runs every command against every kind of connection or cluster failure.
//!
//! All commands print the same messages, so the snapshot covers only one command per case.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use crate::error_format::error_message;
use crate::fake_cluster::InjectedFailure;
use crate::harness::{CommandOutput, Session, check_snapshot};
use crate::samples::{
    FAILING_COMMANDS, Sample, ran_as_expected, run_in_dir, samples, succeeding_session,
};

/// An injected failure (`Ok`) or an unusable state directory (`Err`), with the exit code and the
/// start of stderr that a command that needs the cluster must produce.
const FAILURES: [(Result<InjectedFailure, &str>, u8, &str); 7] = [
    (Err("/nowhere"), 5, "Failure: this host is not part of a cluster: "),
    (Err("/silent"), 1, "Cannot communicate with the master daemon."),
    (Err("/closed"), 1, "It seems you don't have permissions to connect to the master daemon."),
    (Ok(InjectedFailure::OtherVersion), 1, "Failure: nothing was done: "),
    (Ok(InjectedFailure::NoMaster), 11, "This is not the master node: "),
    (Ok(InjectedFailure::Forbidden), 1, "Failure: no permission: "),
    (Ok(InjectedFailure::Lost), 1, "Timeout while talking to the master daemon."),
];

/// Maximum number of lines in an error, including its hints.
const LINES_MAX: usize = 6;

/// Commands that can work without a daemon by reading the state directory.
const WORK_WITHOUT_DAEMON: [&str; 3] =
    ["gantry state export", "gantry state sanitize", "gantry state shell"];

/// Commands that only connect and then pass the client to the `Machine`.
const CONNECT_ONLY: [&str; 2] = ["gantry gateway run", "gantry gateway collect"];

/// The command that cron also runs on machines that belong to no cluster.
const CRON_COMMAND: &str = "gantry local watcher";

/// The command that prints nothing and exits with 1 on any failure, as in Ganeti.
const SILENT_COMMAND: &str = "gnt-cluster master-ping";

/// The command that still succeeds if some of its data are unavailable.
const REPORT_COMMAND: &str = "gantry report";

async fn run_with_failure(
    failure: Result<InjectedFailure, &str>,
    sample: &Sample,
) -> (Session, CommandOutput) {
    let session = succeeding_session();
    let words = match failure {
        Ok(failure) => {
            session.cluster.inject_failure(failure);
            sample.with_args(&[])
        }
        Err(state_dir) => sample.with_args(&["--state-dir", state_dir]),
    };
    let output = run_in_dir(&session, words).await;
    (session, output)
}

// covers: C200 C213
#[tokio::test(start_paused = true)]
async fn every_command_reports_cluster_failures() {
    let mut problems = Vec::new();
    for sample in samples() {
        for (failure, code, prefix) in FAILURES {
            let (session, output) = run_with_failure(failure, &sample).await;
            if !session.cluster.was_contacted() {
                assert!(ran_as_expected(&sample, &output), "{}: {}", sample.name(), output.stderr);
                break;
            }
            let is_as_expected = match sample.name().as_str() {
                name if WORK_WITHOUT_DAEMON.contains(&name) && failure.is_err() => {
                    output.code.0 == 0
                }
                name if CONNECT_ONLY.contains(&name) && failure.is_ok() => output.code.0 == 0,
                CRON_COMMAND if matches!(failure, Err("/nowhere")) => output.code.0 == 0,
                REPORT_COMMAND => output.code.0 == 0 && output.stderr.contains("the report lacks"),
                SILENT_COMMAND => output.code.0 == 1 && output.stderr.is_empty(),
                _ => {
                    let n_lines = output.stderr.lines().count();
                    output.code.0 == code
                        && output.stderr.starts_with(prefix)
                        && n_lines <= LINES_MAX
                }
            };
            if !is_as_expected || !session.cluster.submitted().is_empty() {
                problems.push(format!("{} in {failure:?}: {output:?}", sample.name()));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// Without this test, the other tests could pass merely because the samples always fail.
#[tokio::test(start_paused = true)]
async fn every_example_works() {
    let mut problems = Vec::new();
    for sample in samples() {
        let output = run_in_dir(&succeeding_session(), sample.with_args(&[])).await;
        let fails = FAILING_COMMANDS.contains(&sample.name().as_str());
        if !(if fails { output.code.0 == 1 } else { ran_as_expected(&sample, &output) }) {
            problems.push(format!("{:?}: {}", sample.words, output.stderr));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

// covers: C200 C213
#[tokio::test(start_paused = true)]
async fn output_matches_snapshot() {
    let mut text = String::new();
    let all_samples = samples();
    let list_cases = FAILURES.map(|(failure, ..)| ("gnt-instance list", failure));
    // If the connection is lost during a submission, it is unknown whether the job exists.
    let submit_case = ("gnt-instance remove", Ok(InjectedFailure::Lost));
    for (name, failure) in list_cases.into_iter().chain([submit_case]) {
        let sample = all_samples.iter().find(|sample| sample.name() == name).expect("a command");
        let (_, output) = run_with_failure(failure, sample).await;
        text.push_str(&output.to_snapshot(&format!("{name}, {failure:?}")));
    }
    let session = Session::new();
    for line in [
        "gnt-instance list --endpoint 192.0.2.9:1811",
        "gnt-instance list --state-dir /nowhere --json",
    ] {
        text.push_str(&session.run(line).await.to_snapshot(line));
    }
    check_snapshot("troubles", &text);
}

// covers: C200
#[tokio::test(start_paused = true)]
async fn json_output_describes_the_error() {
    for sample in samples() {
        let session = succeeding_session();
        let words = sample.with_args(&["--json", "--state-dir", "/silent"]);
        let output = run_in_dir(&session, words).await;
        let needs_no_daemon = output.code.0 == 0 || !session.cluster.was_contacted();
        if needs_no_daemon || sample.name() == SILENT_COMMAND || sample.name().ends_with(" console")
        {
            continue;
        }
        let document: serde_json::Value = serde_json::from_str(&output.stdout)
            .unwrap_or_else(|error| panic!("{}: {error}: {output:?}", sample.name()));
        assert_eq!(document["error"]["exit_code"], 1, "{}: {document}", sample.name());
        let first = &document["error"]["text"][0];
        assert_eq!(first, "Cannot communicate with the master daemon.", "{}", sample.name());
    }
}

/// Runs an invalid command line, checks that it had no effect, and returns the error message.
async fn expect_usage_error(sample: &Sample, words: Vec<OsString>) -> String {
    let session = succeeding_session();
    let output = run_in_dir(&session, words).await;
    assert!(!session.cluster.was_contacted(), "{}", sample.name());
    assert!(session.machine.calls.lock().is_empty(), "{}", sample.name());
    let message = error_message(&output)
        .unwrap_or_else(|problem| panic!("{}: {problem}: {output:?}", sample.name()));
    message.to_owned()
}

// covers: C200
#[tokio::test(start_paused = true)]
async fn the_error_names_an_unknown_option() {
    for sample in samples() {
        let message = expect_usage_error(&sample, sample.with_args(&["--colour"])).await;
        assert_eq!(message, "error: unexpected argument '--colour' found", "{}", sample.name());
    }
}

// covers: C200
#[tokio::test(start_paused = true)]
async fn an_extra_argument_is_rejected() {
    let takes_several = |arg: &clap::Arg| matches!(arg.get_action(), clap::ArgAction::Append);
    for sample in samples() {
        let mut arguments = sample.command.get_positionals();
        if arguments.any(takes_several) {
            continue;
        }
        let n_extra = sample.command.get_positionals().count() + 1;
        let message = expect_usage_error(&sample, sample.with_args(&vec!["7"; n_extra])).await;
        let verb = sample.command.get_name();
        assert!(message.starts_with(&format!("Error: Command {verb} expects ")), "{message}");
    }
}

// covers: C200
#[tokio::test(start_paused = true)]
async fn the_error_names_the_option_with_invalid_utf8() {
    for sample in samples() {
        let mut words = sample.with_args(&["--reason", "VALUE"]);
        let value = words.iter_mut().rfind(|word| *word == "VALUE").expect("was added");
        *value = OsString::from_vec(b"x\xff".to_vec());
        let message = expect_usage_error(&sample, words).await;
        assert_eq!(message, "error: --reason \"x\\xFF\" is not valid UTF-8", "{}", sample.name());
    }
}
