//! Tests of the state directory.

use super::*;

#[test]
fn a_node_can_leave_the_same_cluster_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let state_dir = StateDir::new(dir.path());
    let cluster = ClusterUuid(uuid::Uuid::from_u128(1));
    for text in ["first", "second"] {
        std::fs::create_dir(state_dir.log_dir()).expect("makes");
        std::fs::write(state_dir.log_dir().join("raft.redb"), text).expect("writes");
        let aside = state_dir.retire(cluster).expect("leaves");
        let contents = std::fs::read_to_string(aside.join("log").join("raft.redb"));
        assert_eq!(contents.expect("is there"), text);
    }
}

#[test]
fn only_keys_that_a_node_has_left_behind_are_destroyed() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("node");
    let state_dir = StateDir::new(&path);
    let key = path.join("node.pem");
    state_dir.create().expect("makes");
    std::fs::write(&key, "").expect("writes");
    state_dir.finish_leaving().expect("no node has left");
    assert!(key.exists());
    std::fs::create_dir(path.join("left-x")).expect("makes");
    let joining = state_dir.lock().expect("is free");
    state_dir.finish_leaving().expect("another process is at work");
    assert!(key.exists());
    drop(joining);
    state_dir.finish_leaving().expect("removes");
    assert!(!key.exists());
}

#[test]
fn a_newer_format_is_not_reported_as_damage() {
    let dir = tempfile::tempdir().expect("a directory");
    let state_dir = StateDir::new(dir.path());
    std::fs::write(dir.path().join("node.json"), r#"{"version": 999}"#).expect("writes");
    let error = state_dir.load_node().expect_err("not known");
    assert!(matches!(error, StateDirError::TooNew { version: 999, .. }), "{error}");
}

#[test]
fn a_log_without_its_node_is_not_replaced() {
    let dir = tempfile::tempdir().expect("a directory");
    let state_dir = StateDir::new(dir.path());
    state_dir.check_no_log().expect("there is none");
    std::fs::create_dir(state_dir.log_dir()).expect("makes");
    std::fs::write(state_dir.log_dir().join(LOG_FILE), "entries").expect("writes");
    let error = state_dir.check_no_log().expect_err("a cluster's");
    assert!(matches!(error, StateDirError::Orphaned { .. }), "{error}");
}

#[test]
fn cluster_keys_are_removed_even_if_the_log_is_already_aside() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("node");
    let state_dir = StateDir::new(&path);
    state_dir.create().expect("makes");
    std::fs::create_dir(path.join("log.outdated")).expect("makes");
    let key = path.join("cluster.key");
    std::fs::write(&key, format!("generation 1 {}\n", "5e".repeat(32))).expect("writes");
    state_dir.archive_log().expect("removes");
    assert_eq!(std::fs::read_to_string(&key).expect("reads"), "");
    assert!(path.join("log.outdated").exists());
}
