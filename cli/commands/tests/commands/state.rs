//! Tests of `gantry state`.

use crate::harness::Session;

fn file(name: &str) -> std::path::PathBuf {
    std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join(name)
}

#[tokio::test(start_paused = true)]
async fn export_writes_what_only_the_owner_reads() {
    use std::os::unix::fs::PermissionsExt as _;
    let session = Session::new();
    let path = file("cluster.gantry-state");
    for line in ["gantry state export", "gantry state export --state-dir /silent"] {
        std::fs::write(&path, "an older one").expect("writes");
        let ran = session.run(&format!("{line} {}", path.display())).await;
        assert_eq!(ran.code.0, 0, "{}", ran.stderr);
        assert!(ran.stdout.starts_with("gantry state 1: cluster cluster.example"), "{ran:?}");
        let mode = std::fs::metadata(&path).expect("it is there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert!(std::fs::read(&path).expect("reads").starts_with(b"gantry state 1: "));
    }
    assert_eq!(session.machine.last(), "read state of /silent");
    let nowhere = session.run("gantry state export /nowhere/at/all").await;
    assert_eq!(nowhere.code.0, 1);
    assert!(nowhere.stderr.contains("Cannot write /nowhere/at/all"), "{}", nowhere.stderr);
}

#[tokio::test(start_paused = true)]
async fn import_says_what_follows() {
    let lines = [
        "gantry state import --cluster-key /backup/key /backup/state",
        "gantry state import --cluster-key /backup/key --node-name node1.example --address \
         192.0.2.1:1811 --json /backup/state",
        "gantry state import /backup/state",
    ];
    Session::new().check("state-import", &lines).await;
}

#[tokio::test(start_paused = true)]
async fn recover_says_what_may_be_lost_and_wants_the_name_of_the_cluster() {
    let lines = [
        "gantry state recover",
        "gantry state recover --yes-do-it",
        "gantry state recover --yes-do-it --json --state-dir /srv/keyless",
    ];
    Session::new().check("state-recover", &lines).await;
    for (typed, code) in [("cluster.example\n", 0), ("yes\n", 1), ("\n", 1)] {
        let session = Session::typing(typed);
        let ran = session.run("gantry state recover").await;
        assert_eq!(ran.code.0, code, "{typed:?}: {}", ran.stderr);
        let is_done = session.machine.last().starts_with("recover ");
        assert_eq!(is_done, code == 0, "{typed:?}");
    }
}
