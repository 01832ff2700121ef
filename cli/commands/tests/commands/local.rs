//! Tests of `gantry local`.

use crate::harness::Session;

#[tokio::test(start_paused = true)]
async fn output_matches_snapshot() {
    let session = Session::new();
    let lines = [
        "gantry local list",
        "gantry local list --no-headers --separator : -o name,state,startable",
        "gantry local list --json",
        "gantry local list --endpoint node1.example:1811",
        "gantry local stop web1.example",
        "gantry local stop web1",
        "gantry local stop nosuch",
        "gantry local start db1",
        "gantry local start --yes-do-it db1",
        "gantry local start --yes-do-it old1",
        "gantry local start --yes-do-it --json db1",
        "gantry local console --json db1",
    ];
    session.check("local", &lines).await;
}

#[tokio::test(start_paused = true)]
async fn start_and_stop_need_force_if_the_master_is_reachable() {
    let session = Session::new();
    session.cluster.make_master_reachable();
    let lines = [
        "gantry local list",
        "gantry local stop db1",
        "gantry local start --yes-do-it db1",
        "gantry local stop --force db1",
        "gantry local start --force --yes-do-it db1",
    ];
    session.check("local-with-master", &lines).await;
}

#[tokio::test(start_paused = true)]
async fn start_is_confirmed_by_typing_the_full_instance_name() {
    for (typed, code) in [("db1.example\n", 0), ("y\n", 1), ("db1\n", 1)] {
        let session = Session::with_terminal_input(typed);
        let output = session.run("gantry local start db1").await;
        assert_eq!(output.code.0, code, "{typed:?}: {}", output.stderr);
        assert!(output.stderr.contains("Type the name"), "{}", output.stderr);
        assert_eq!(output.stdout.contains("was started on node2.example"), code == 0);
    }
}

#[tokio::test(start_paused = true)]
async fn console_connects_through_the_local_node() {
    let session = Session::with_terminal_input("ls\r\u{1d}");
    session.cluster.push_console_output(0, "login: ", false);
    let output = session.run("gantry local console db1").await;
    assert_eq!((output.code.0, output.stdout.as_str()), (0, "login: "), "{}", output.stderr);
    assert_eq!(session.cluster.console_input(), "ls\r");
}

// covers: C256 S248
#[tokio::test(start_paused = true)]
async fn groups_are_created_only_after_a_confirmation() {
    let session = Session::new();
    assert_ne!(session.run("users-setup").await.code.0, 0);
    assert_eq!(session.machine.last_call(), "");
    assert_eq!(session.run("users-setup --yes-do-it").await.code.0, 0);
    let calls = session.machine.calls.lock().clone();
    assert_eq!(calls[..3], ["gantry-admin", "gantry-rdonly", "gantry-console"]);
    assert_eq!(calls[3..], ["gantry-gateway in gantry-admin"]);
}
