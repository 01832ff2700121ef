//! Tests of `gantry instance console`.

use crate::harness::Session;

// covers: C62
#[tokio::test(start_paused = true)]
async fn terminal_input_goes_to_the_guest_until_the_escape_key() {
    let session = Session::with_terminal_input("ls\r\u{1d}never sent");
    session.cluster.push_console_output(0, "login: ", false);
    let output = session.run("gnt-instance console web1").await;
    assert_eq!(output.code.0, 0, "{}", output.stderr);
    assert_eq!(output.stdout, "login: ");
    assert_eq!(session.cluster.console_input(), "ls\r");
    assert!(
        output.stderr.contains("Ctrl-]") && output.stderr.contains("Disconnected"),
        "{}",
        output.stderr
    );
    assert_eq!(*session.raw_mode_counts.lock(), (1, 1), "raw mode entered and left");
}

// covers: C62
#[tokio::test(start_paused = true)]
async fn without_a_terminal_output_continues_after_end_of_input() {
    let session = Session { stdin: b"poweroff\n".to_vec(), ..Session::new() };
    session.cluster.push_console_output(0, "# ", false);
    session.cluster.push_console_output(2, "bye\r\n", true);
    let output = session.run("gnt-instance console web1").await;
    assert_eq!(output.code.0, 0, "{}", output.stderr);
    assert_eq!(output.stdout, "# bye\r\n");
    assert_eq!(*session.raw_mode_counts.lock(), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn lost_output_is_reported() {
    let session = Session::new();
    session.cluster.push_console_output(0, "begin", false);
    session.cluster.push_console_output(4101, "end", true);
    let output = session.run("gnt-instance console web1").await;
    assert_eq!(output.stdout, "beginend");
    assert!(output.stderr.contains("4096 bytes"), "{}", output.stderr);
}

// covers: C62
#[tokio::test(start_paused = true)]
async fn output_matches_snapshot() {
    let session = Session::new();
    let lines = [
        "gnt-instance console --show-cmd web1",
        "gnt-instance console --show-cmd nosuch",
        "gantry instance console --show-cmd --state-dir '/srv/my state' web1",
        "gnt-instance console web2",
        "gnt-instance console wep1",
        "gnt-instance console --json web1",
    ];
    session.check("instance-console", &lines).await;
}
