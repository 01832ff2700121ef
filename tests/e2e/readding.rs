//! Tests of nodes that rejoin the cluster with `gantry node add --readd`.

use std::fs;

use crate::fixture::{Cluster, LaunchOptions, eventually};

fn wait_for_voters(cluster: &Cluster, n_voters: usize) {
    eventually("all vote", || {
        let info = cluster.run_json(&["cluster", "info"]);
        let voters = info["raft_members"]["voters"].as_array().expect("a list");
        (voters.len() == n_voters).then_some(())
    });
}

fn readd(cluster: &mut Cluster, node: usize) {
    let name = cluster.node(node).name.clone();
    let issued = cluster.run_json(&["node", "add", "--readd", &name]);
    let token = issued["token"].as_str().expect("a token").to_owned();
    cluster.join(node, &token).success();
    cluster.start(node);
}

// covers: C106 S139 T66
#[test]
fn a_voter_without_its_directory_is_readded_and_votes() {
    let mut cluster = Cluster::with_voters(3);
    cluster.kill(3);
    fs::remove_dir_all(&cluster.node(3).state_dir).expect("its disk is gone");
    readd(&mut cluster, 3);
    wait_for_voters(&cluster, 3);
    cluster.kill(2);
    cluster.gantry(&["debug", "delay", "-n", "node3.t", "0.01"]).success();
}

// covers: C106 S139
#[test]
fn a_node_that_has_lost_only_its_log_keeps_its_guests() {
    let mut cluster = Cluster::with_voters(3);
    let fake = ["-H", "fake", "-t", "diskless", "-o", "noop", "--no-nics", "-n", "node3.t"];
    cluster.gantry(&[&["instance", "add"], &fake[..], &["web1"]].concat()).success();
    cluster.wait_for_status("web1", "running");
    cluster.kill(3);
    fs::remove_dir_all(cluster.node(3).state_dir.join("log")).expect("its log is gone");
    // A node that has lost its log must not vote.
    let refused = cluster.launch(3, &LaunchOptions::default()).wait();
    let text = refused.failure(2);
    assert!(text.contains("the log of node node3.t is gone"), "{text}");
    assert!(text.contains("gantry node add --readd node3.t"), "{text}");
    readd(&mut cluster, 3);
    wait_for_voters(&cluster, 3);
    cluster.wait_for_status("web1", "running");
    cluster.gantry(&["instance", "shutdown", "web1"]).success();
    cluster.gantry(&["instance", "startup", "web1"]).success();
}

// covers: C106
#[test]
fn a_node_with_an_emptied_log_or_journal_does_not_start_until_it_is_readded() {
    let mut cluster = Cluster::with_voters(3);
    cluster.kill(3);
    let state_dir = cluster.node(3).state_dir.clone();
    let files = [
        ("log/raft.redb", "it is empty, although this node has used it"),
        ("agent.redb", "the journal of node node3.t is gone"),
    ];
    for (file, message) in files {
        let path = state_dir.join(file);
        let original = fs::read(&path).expect("it was used");
        fs::write(&path, b"").expect("emptied");
        let refused = cluster.launch(3, &LaunchOptions::default()).wait();
        let text = refused.failure(2);
        assert!(text.contains(message) && text.contains("gantry node add --readd"), "{text}");
        fs::write(&path, original).expect("as it was");
    }
    for (file, _) in files {
        fs::write(state_dir.join(file), b"").expect("emptied");
    }
    readd(&mut cluster, 3);
    wait_for_voters(&cluster, 3);
    cluster.gantry(&["debug", "delay", "-n", "node3.t", "0.01"]).success();
}

// covers: C106
#[test]
fn a_node_with_a_damaged_journal_is_readded_with_a_new_one() {
    let mut cluster = Cluster::with_nodes(2);
    for damage in [|bytes: &mut Vec<u8>| bytes.truncate(9_000), |bytes: &mut Vec<u8>| bytes.fill(0)]
    {
        cluster.stop(2).success();
        let path = cluster.node(2).state_dir.join("agent.redb");
        let mut bytes = fs::read(&path).expect("it was used");
        damage(&mut bytes);
        fs::write(&path, bytes).expect("damaged");
        readd(&mut cluster, 2);
        cluster.gantry(&["debug", "delay", "-n", "node2.t", "0.01"]).success();
    }
}

// covers: C106
#[test]
fn a_node_that_was_removed_while_it_was_off_joins_again() {
    let mut cluster = Cluster::with_nodes(2);
    cluster.stop(2).success();
    cluster.gantry(&["node", "remove", "node2.t"]).success();
    let token = cluster.issue_token_for_name("node2.t");
    cluster.join(2, &token).success();
    cluster.start(2);
    cluster.gantry(&["debug", "delay", "-n", "node2.t", "0.01"]).success();
}

// covers: C106
#[test]
fn a_node_that_was_removed_while_it_was_off_destroys_its_keys_when_it_is_back() {
    let mut cluster = Cluster::with_nodes(2);
    cluster.stop(2).success();
    cluster.gantry(&["node", "remove", "node2.t"]).success();
    cluster.start(2);
    cluster.wait_for_exit(2).success();
    assert!(!cluster.node(2).state_dir.join("node.pem").exists());
    let token = cluster.issue_token_for_name("node2.t");
    cluster.join(2, &token).success();
}

// covers: C106
#[test]
fn a_node_directory_cannot_be_used_for_another_node() {
    let mut cluster = Cluster::with_nodes(2);
    cluster.stop(2).success();
    let token = cluster.issue_token_for_name("node7.t");
    let refused = cluster.join(2, &token);
    refused.failure(1);
    let text = refused.to_string();
    assert!(text.contains("already belongs to node node2.t of cluster cluster.t"), "{text}");
    assert!(text.contains("gantry node add --readd node2.t"), "{text}");
    cluster.start(2);
    cluster.wait_for_reports();
}
