//! Tests of the error messages for common operator mistakes.

use crate::fixture::{Cluster, LaunchOptions, TestDir, eventually, now_us};

// covers: C106
#[test]
fn an_expired_token_is_reported_as_expired() {
    let mut cluster = Cluster::with_one_node();
    let joiner = cluster.allocate_node();
    let issued = cluster.run_json(&["node", "add", "--valid", "1", "node2.t"]);
    let expires = issued["expires_us"].as_u64().expect("a time");
    eventually("the token expires", || (now_us() > expires).then_some(()));
    let refused = cluster.join(joiner, issued["token"].as_str().expect("a token"));
    let text = refused.failure(1);
    assert!(text.contains("token") && text.contains("expired"), "{refused}");
    assert!(!cluster.node(joiner).state_dir.join("node.json").exists());
    let daemon = cluster.launch(joiner, &LaunchOptions::default()).wait();
    daemon.failure(5);
}

// covers: C106
#[test]
fn a_used_token_is_reported_as_used() {
    let mut cluster = Cluster::with_one_node();
    let second = cluster.allocate_node();
    let third = cluster.allocate_node();
    let token = cluster.issue_token(second);
    cluster.join(second, &token).success();
    let refused = cluster.join(third, &token);
    let text = refused.failure(1);
    assert!(text.contains("token") && text.contains("used"), "{refused}");
    assert!(!cluster.node(third).state_dir.join("node.json").exists());
}

// covers: C106
#[test]
fn a_token_of_another_cluster_is_reported_as_such() {
    let mut old = Cluster::with_one_node();
    old.allocate_node();
    let token = old.issue_token(2);
    old.stop(1).success();
    // Another cluster answers at the same address now.
    let mut new = Cluster::create_in(TestDir::new());
    new.allocate_node();
    let address = old.node(1).address.clone();
    new.start_with(
        1,
        &LaunchOptions { args: vec!["--listen".into(), address], ..LaunchOptions::default() },
    );
    let refused = new.join(2, &token);
    let text = refused.failure(1);
    assert!(text.contains(" CA ") || text.contains("another cluster"), "{refused}");
    // Use a token that was truncated while it was copied.
    let truncated = new.join(2, &token[..token.len() - 2]);
    let text = truncated.failure(1);
    assert!(text.contains("incomplete or mistyped"), "{truncated}");
}

#[test]
fn a_second_daemon_for_a_state_directory_is_refused() {
    let cluster = Cluster::with_one_node();
    let second = cluster.launch(1, &LaunchOptions::default()).wait();
    let text = second.failure(1);
    assert!(text.contains("another daemon uses"), "{second}");
    assert!(text.contains("Hint:"), "{second}");
    // The first daemon is not affected.
    cluster.gantry(&["debug", "delay", "0.01"]).success();
}

// covers: C213
#[test]
fn a_command_without_a_daemon_says_how_to_start_it() {
    let mut cluster = Cluster::create();
    let never_run = cluster.gantry(&["instance", "list"]);
    let text = never_run.failure(1);
    assert!(text.contains("gantry daemon"), "{never_run}");
    cluster.start(1);
    cluster.stop(1).success();
    let stopped = cluster.spawn(1, &["instance", "list"]).wait();
    let text = stopped.failure(1);
    for word in [cluster.node(1).address.as_str(), "gantry daemon"] {
        assert!(text.contains(word), "{word}: {stopped}");
    }
}

// covers: C200
#[test]
fn a_directory_without_a_cluster_is_exit_code_5() {
    let dir = TestDir::new();
    let cluster = Cluster {
        name_prefix: "node",
        nodes: Vec::new(),
        candidate_pool_size: 1,
        dir,
        machines: None,
    };
    let nowhere = cluster.dir.join("nothing");
    let nowhere = nowhere.to_str().expect("text");
    let command = cluster.run(&["instance", "list", "--state-dir", nowhere]);
    assert!(command.failure(5).contains(nowhere), "{command}");
    let daemon = cluster.run(&["daemon", "--state-dir", nowhere]);
    assert!(daemon.failure(5).contains("gantry cluster init"), "{daemon}");
    assert!(!std::path::Path::new(nowhere).exists(), "the commands must not create the directory");
}
