//! Tests of recovery after the loss of the Raft quorum or of a node's state.

use std::fs;

use crate::fixture::{Cluster, LaunchOptions, eventually, path_str};

fn add_fake_instance(cluster: &Cluster, name: &str, node: &str) {
    let fake = ["-H", "fake", "-t", "diskless", "-o", "noop", "--no-nics", "-n", node, name];
    cluster.gantry(&[&["instance", "add"], &fake[..]].concat()).success();
}

/// Makes a stopped node the only voter and starts it.
fn recover_as_only_voter(cluster: &mut Cluster, node: usize) {
    cluster.gantry_on(node, &["state", "recover", "--yes-do-it"]).success();
    cluster.start(node);
}

fn list_voters(cluster: &Cluster) -> Vec<String> {
    let info = cluster.run_json(&["cluster", "info"]);
    let voters = info["raft_members"]["voters"].as_array().expect("a list");
    voters.iter().map(|name| name.as_str().expect("a name").to_owned()).collect()
}

#[test]
fn one_of_three_voters_recovers_and_returning_old_voters_do_no_harm() {
    let mut cluster = Cluster::with_voters(3);
    add_fake_instance(&cluster, "web1", "node1.t");
    let before = cluster.list_jobs().len();
    cluster.kill(2);
    cluster.kill(3);
    let busy = cluster.gantry_on(1, &["state", "recover", "--yes-do-it"]);
    busy.failure(1);
    cluster.kill(1);
    // There is no terminal to confirm on.
    cluster.gantry_on(1, &["state", "recover"]).failure(1);
    let recovered = cluster.gantry_on(1, &["state", "recover", "--yes-do-it"]);
    let text = recovered.success();
    assert!(text.contains("The other voters were: node2.t, node3.t."), "{text}");
    cluster.start(1);
    assert_eq!(list_voters(&cluster), ["node1.t"]);
    cluster.gantry(&["debug", "delay", "0.01"]).success();
    assert_eq!(cluster.list_jobs().len(), before + 1);
    cluster.wait_for_status("web1", "running");
    cluster.gantry(&["instance", "reboot", "web1"]).success();

    // The two old voters are a majority of the old membership.
    for node in [2, 3] {
        cluster.start_without_waiting(node);
    }
    cluster.wait_for_reports();
    for node in [2, 3] {
        let log = cluster.node(node).state_dir.join("log");
        eventually("an old voter sets its log aside", || (!log.exists()).then_some(()));
    }
    assert_eq!(list_voters(&cluster), ["node1.t"]);
    cluster.gantry(&["debug", "delay", "-n", "node3.t", "0.01"]).success();

    // They can become voters again.
    for node in ["node2.t", "node3.t"] {
        cluster.gantry(&["node", "modify", "--master-candidate", "yes", node]).success();
    }
    eventually("all vote again", || (list_voters(&cluster).len() == 3).then_some(()));
    cluster.kill(1);
    cluster.gantry_via(2, &["debug", "delay", "-n", "node3.t", "0.01"]).success();
}

#[test]
fn a_state_export_restores_the_cluster_on_an_empty_machine() {
    let mut cluster = Cluster::with_one_node();
    add_fake_instance(&cluster, "web1", "node1.t");
    let saved = cluster.dir.join("saved");
    let key = cluster.dir.join("key");
    let exported =
        cluster.gantry(&["state", "export", "--cluster-key", path_str(&key), path_str(&saved)]);
    assert!(exported.success().contains("gantry state 1: cluster cluster.t"), "{exported}");
    let state_dir = cluster.node(1).state_dir.clone();
    let uuid = cluster.run_json(&["cluster", "info"])["cluster"]["uuid"].clone();
    // Trying out a backup must not take over a running cluster.
    let elsewhere = cluster.dir.join("elsewhere");
    let args = ["state", "import", "--node-name", "node1.t", "--cluster-key", path_str(&key)];
    let args = [&args[..], &[path_str(&saved), "--state-dir", path_str(&elsewhere)]].concat();
    let refused = cluster.run(&args);
    assert!(refused.failure(1).contains("the cluster is alive: node node1.t answers"), "{refused}");
    cluster.kill(1);
    // The state can also be exported from the log of a stopped node.
    let offline = cluster.dir.join("offline");
    cluster.gantry_on(1, &["state", "export", path_str(&offline)]).success();
    assert!(fs::metadata(&offline).expect("a file").len() > 1000);
    let import = ["state", "import", "--node-name", "node1.t", "--cluster-key", path_str(&key)];
    let import = [&import[..], &[path_str(&saved)]].concat();
    cluster.gantry_on(1, &import).failure(1);

    fs::remove_dir_all(&state_dir).expect("the disk is gone");
    cluster.gantry_on(1, &import).success();
    cluster.start(1);
    assert_eq!(cluster.run_json(&["cluster", "info"])["cluster"]["uuid"], uuid);
    // The former master candidates have the old key, so it must be rotated.
    let old = fs::read(&key).expect("the copy");
    eventually("the key is rotated", || {
        let new = fs::read(state_dir.join("cluster.key")).expect("a key");
        (new != old).then_some(())
    });
    // The guests were lost with the disk. They start again once the operator resumes the watcher.
    cluster.gantry(&["cluster", "watcher", "continue"]).success();
    cluster.wait_for_status("web1", "running");
    // The cluster can issue certificates again.
    let joiner = cluster.allocate_node();
    let token = cluster.issue_token(joiner);
    cluster.join(joiner, &token).success();
    cluster.start(joiner);
    cluster.wait_for_reports();
}

/// The new master must not mistake the voter's old log for the current one.
#[test]
fn an_old_voter_that_is_promoted_immediately_gets_the_new_log() {
    let mut cluster = Cluster::with_voters(3);
    for node in [1, 2, 3] {
        cluster.kill(node);
    }
    recover_as_only_voter(&mut cluster, 1);
    cluster.gantry(&["node", "modify", "--master-candidate", "yes", "node2.t"]).success();
    cluster.start_without_waiting(2);
    cluster.start_without_waiting(3);
    cluster.gantry(&["node", "modify", "--master-candidate", "yes", "node3.t"]).success();
    eventually("all vote again", || (list_voters(&cluster).len() == 3).then_some(()));
}

#[test]
fn recovery_is_refused_while_the_cluster_has_a_master() {
    let mut cluster = Cluster::with_voters(3);
    let certificate = cluster.node(3).state_dir.join("admin.pem");
    eventually("node 3 can ask the others", || certificate.exists().then_some(()));
    cluster.kill(3);
    let refused = cluster.gantry_on(3, &["state", "recover", "--yes-do-it"]);
    assert!(refused.failure(1).contains("the cluster is alive"), "{refused}");
}

#[test]
fn a_single_node_continues_with_an_older_log_if_the_operator_accepts_the_loss() {
    let mut cluster = Cluster::with_one_node();
    let log = cluster.node(1).state_dir.join("log/raft.redb");
    cluster.stop(1).success();
    let older = fs::read(&log).expect("it was used");
    cluster.start(1);
    // This change involves no node call.
    cluster.gantry(&["cluster", "add-tags", "later"]).success();
    cluster.stop(1).success();
    fs::write(&log, older).expect("an older copy");

    let refused = cluster.launch(1, &LaunchOptions::default()).wait();
    let text = refused.failure(2);
    assert!(text.contains("is an older copy") && text.contains("gantry state recover"), "{text}");
    let recovered = cluster.gantry_on(1, &["state", "recover", "--yes-do-it"]);
    assert!(recovered.success().contains("has already acted on entry"), "{recovered}");
    cluster.start(1);
    assert_eq!(
        cluster.run_json(&["cluster", "info"])["cluster"]["tags"].as_array().map(Vec::len),
        Some(0)
    );
    // There is nothing left to recover.
    cluster.stop(1).success();
    cluster.gantry_on(1, &["state", "recover", "--yes-do-it"]).failure(1);
}

#[test]
fn a_single_node_recovers_without_its_journal() {
    let mut cluster = Cluster::with_one_node();
    cluster.stop(1).success();
    fs::write(cluster.node(1).state_dir.join("agent.redb"), [7; 9_000]).expect("damaged");
    let refused = cluster.launch(1, &LaunchOptions::default()).wait();
    assert!(refused.failure(2).contains("gantry state recover"), "{refused}");
    let recovered = cluster.gantry_on(1, &["state", "recover", "--yes-do-it"]);
    assert!(recovered.success().contains("The journal of this node is missing"), "{recovered}");
    cluster.start(1);
    cluster.gantry(&["debug", "delay", "-n", "node1.t", "0.01"]).success();
}

/// Two old voters that return together are a majority of the old membership.
#[test]
fn an_old_voter_that_is_promoted_before_it_returns_gets_the_new_log() {
    let mut cluster = Cluster::with_voters(3);
    cluster.kill(1);
    cluster.kill(2);
    cluster.stop(3).success();
    recover_as_only_voter(&mut cluster, 3);
    let promote = ["node", "modify", "--submit", "--master-candidate", "yes", "node1.t"];
    cluster.gantry_on(3, &promote).success();
    cluster.start_without_waiting(1);
    cluster.start_without_waiting(2);
    let voters = || {
        let info = cluster.gantry_on(3, &["cluster", "info", "--json"]);
        let info: serde_json::Value = serde_json::from_str(info.success()).expect("JSON");
        info["raft_members"]["voters"].as_array().map(Vec::len)
    };
    cluster.gantry_on(3, &["node", "modify", "--master-candidate", "yes", "node2.t"]).success();
    eventually("all vote again", || (voters() == Some(3)).then_some(()));
}

/// The old master is the only voter in its own log, so no Raft peer contacts it.
#[test]
fn the_master_of_an_earlier_recovery_yields_to_the_master_of_a_later_one() {
    let mut cluster = Cluster::with_voters(3);
    for node in [1, 2, 3] {
        cluster.kill(node);
    }
    recover_as_only_voter(&mut cluster, 1);
    cluster.kill(1);
    recover_as_only_voter(&mut cluster, 2);
    cluster.start_without_waiting(1);
    let outdated = cluster.node(1).state_dir.join("log.outdated");
    eventually("the old master sets its log aside", || outdated.exists().then_some(()));
    assert_eq!(cluster.query_master(2), 2);
}
