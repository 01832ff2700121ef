//! Tests of `gantry state`.

use crate::harness::Session;

fn temp_path(name: &str) -> std::path::PathBuf {
    std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join(name)
}

#[tokio::test(start_paused = true)]
async fn export_writes_a_file_that_only_the_owner_can_read() {
    use std::os::unix::fs::PermissionsExt as _;
    let session = Session::new();
    let path = temp_path("cluster.gantry-state");
    for line in ["gantry state export", "gantry state export --state-dir /silent"] {
        std::fs::write(&path, "an older one").expect("writes");
        let output = session.run(&format!("{line} {}", path.display())).await;
        assert_eq!(output.code.0, 0, "{}", output.stderr);
        assert!(output.stdout.starts_with("gantry state 1: cluster cluster.example"), "{output:?}");
        let mode = std::fs::metadata(&path).expect("it is there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert!(std::fs::read(&path).expect("reads").starts_with(b"gantry state 1: "));
    }
    assert_eq!(session.machine.last_call(), "read state of /silent");
    let nowhere = session.run("gantry state export /nowhere/at/all").await;
    assert_eq!(nowhere.code.0, 1);
    assert!(nowhere.stderr.contains("Cannot write /nowhere/at/all"), "{}", nowhere.stderr);
}

#[tokio::test(start_paused = true)]
async fn import_prints_the_next_steps() {
    let lines = [
        "gantry state import --cluster-key /backup/key /backup/state",
        "gantry state import --cluster-key /backup/key --node-name node1.example --address \
         192.0.2.1:1811 --json /backup/state",
        "gantry state import /backup/state",
    ];
    Session::new().check("state-import", &lines).await;
}

#[tokio::test(start_paused = true)]
async fn recover_warns_of_data_loss_and_asks_for_the_cluster_name() {
    let lines = [
        "gantry state recover",
        "gantry state recover --yes-do-it",
        "gantry state recover --yes-do-it --json --state-dir /srv/keyless",
    ];
    Session::new().check("state-recover", &lines).await;
    for (typed, code) in [("cluster.example\n", 0), ("yes\n", 1), ("\n", 1)] {
        let session = Session::with_terminal_input(typed);
        let output = session.run("gantry state recover").await;
        assert_eq!(output.code.0, code, "{typed:?}: {}", output.stderr);
        let is_done = session.machine.last_call().starts_with("recover ");
        assert_eq!(is_done, code == 0, "{typed:?}");
    }
}
