//! Tests of the top-level commands and of behaviour that all commands share.

use std::io;

use crate::harness::{Session, check_snapshot};

#[tokio::test(start_paused = true)]
async fn machine_commands() {
    let mut session = Session::new();
    session.env.insert("GANTRY_STATE_DIR".to_owned(), "/srv/state".to_owned());
    let lines = [
        "gantry join --address n2:1811 gantry-join-1.00",
        "gantry demo",
        "gantry daemon --listen 127.0.0.1:5000 -d",
    ];
    session.check("top", &lines).await;
    let calls = session.machine.calls.lock().join("\n");
    check_snapshot("top-args", &format!("{calls}\n"));
}

#[tokio::test(start_paused = true)]
async fn join_reads_the_token_from_stdin() {
    let session = Session { stdin: b"gantry-join-1.00\n".to_vec(), ..Session::new() };
    let output = session.run("gantry join --address n2:1811 -").await;
    assert_eq!(output.code.0, 0, "{}", output.stderr);
    assert!(session.machine.last_call().contains("token: \"gantry-join-1.00\""));
}

#[tokio::test(start_paused = true)]
async fn state_dir_precedence_is_option_then_environment_then_default() {
    let mut session = Session::new();
    let state_dir = |session: &Session| {
        let calls = session.machine.last_call();
        let line = calls.lines().find(|line| line.contains("state_dir")).unwrap_or_default();
        line.trim().to_owned()
    };
    let _output = session.run("gantry daemon").await;
    assert_eq!(state_dir(&session), "state_dir: \"/var/lib/gantry\",");
    session.env.insert("GANTRY_STATE_DIR".to_owned(), "/srv/env".to_owned());
    let _output = session.run("gantry daemon").await;
    assert_eq!(state_dir(&session), "state_dir: \"/srv/env\",");
    let _output = session.run("gantry daemon --state-dir /srv/option").await;
    assert_eq!(state_dir(&session), "state_dir: \"/srv/option\",");
}

// covers: C217
#[tokio::test(start_paused = true)]
async fn completion_script_covers_all_programs_or_the_named_one() {
    let session = Session::new();
    for shell in ["bash", "zsh", "fish"] {
        let output = session.run(&format!("gantry completion {shell}")).await;
        assert_eq!(output.code.0, 0, "{}", output.stderr);
        for name in ["gantry", "gnt-cluster", "gnt-job"] {
            assert!(output.stdout.contains(name), "{shell}: {}", output.stdout);
        }
        let output =
            session.run(&format!("gantry completion {shell} --program gnt-instance")).await;
        assert!(
            output.stdout.contains("gnt-instance") && !output.stdout.contains("gnt-job"),
            "{shell}"
        );
    }
}

// covers: C217
#[tokio::test(start_paused = true)]
async fn completion_uses_the_current_names_in_the_cluster() {
    let lines = [
        "gantry complete -- gnt-instance st",
        "gantry complete -- gnt-instance startup w",
        "gantry complete -- gnt-node info node2",
        "gantry complete -- gnt-instance add -t p",
        "gantry complete -- gnt-instance add -H kvm:acpi=no,boot",
        "gantry complete -- gnt-instance add -B m",
        "gantry complete -- gnt-instance add --disk 0:s",
        "gantry complete -- gnt-instance reboot -t ''",
        "gantry complete -- gnt-instance startup --node n",
        "gantry complete -- gnt-job cancel ''",
        "gantry complete -- gantry job watch ''",
        "gantry complete -- gnt-instance startup --priority ''",
        "gantry complete -- gnt-instance list --output = n",
        "gantry complete -- gnt-instance list --output=na",
        "gantry complete --state-dir /nowhere -- gnt-instance startup w",
    ];
    let session = Session::new();

    session.check("complete", &lines).await;
}

#[tokio::test(start_paused = true)]
async fn completion_offers_operating_systems_with_their_variants() {
    let output = Session::new().run("gantry complete -- gnt-instance add -o d").await;
    assert_eq!(output.stdout, "debian+12\ndebian+13\n");
}

/// A pipe whose reader has exited.
struct ClosedPipe;

impl io::Write for ClosedPipe {
    fn write(&mut self, _bytes: &[u8]) -> io::Result<usize> {
        Err(io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

// covers: C224
#[tokio::test(start_paused = true)]
async fn a_closed_pipe_ends_a_command_silently() {
    for line in ["gnt-instance list", "gnt-instance list --json", "gnt-instance --help"] {
        let output = Session::new().run_with_stdout(line, Box::new(ClosedPipe)).await;
        assert_eq!((output.code.0, output.stderr.as_str()), (1, ""), "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn doctor_prints_each_check_with_advice() {
    let lines = [
        "gantry doctor --state-dir /srv/state",
        "gantry doctor --quiet --state-dir /srv/state",
        "gantry doctor --state-dir /srv/broken",
        "gantry doctor --state-dir /srv/broken --json",
    ];
    Session::new().check("doctor", &lines).await;
}

// covers: C223
#[tokio::test(start_paused = true)]
async fn commands_and_exit_codes_are_logged_except_for_completion() {
    let session = Session::new();
    let _output = session.run("gnt-instance list -o name").await;
    let _output = session.run("gantry doctor").await;
    let _output = session.run("gnt-instance info nosuch").await;
    let _output = session.run("gantry complete -- gnt-instance list").await;
    let logged = session.machine.logged.lock().clone();
    let mut lines = Vec::new();
    for line in logged.lines() {
        lines.push(match line.split_once(", trace ") {
            Some((before, trace)) => {
                let _is_an_id: uuid::Uuid = trace.parse().expect("a trace");
                format!("{before}, with a trace")
            }
            None => line.to_owned(),
        });
    }
    let log_line =
        |command: &str, text: &str| format!("2026-11-22 08:00:00,000: {command} pid=4711 {text}");
    let expected = [
        log_line("gnt-instance list", "INFO Command line: gnt-instance list -o name"),
        log_line("gnt-instance list", "INFO Exit code 0, with a trace"),
        log_line("gantry doctor", "INFO Command line: gantry doctor"),
        log_line("gantry doctor", "INFO Exit code 0"),
        log_line("gnt-instance info", "INFO Command line: gnt-instance info nosuch"),
        log_line("gnt-instance info", "ERROR Exit code 1, with a trace"),
    ];
    assert_eq!(lines, expected);
}
