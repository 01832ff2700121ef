//! Tests of certificate renewal and CA rotation with real daemons.

use std::path::Path;

use crate::fixture::{Cluster, eventually};

fn ca_certificate(cluster: &Cluster) -> String {
    let info = cluster.run_json(&["cluster", "info"]);
    info["cluster"]["ca_certificate"].as_str().expect("a certificate").to_owned()
}

fn count_nodes(cluster: &Cluster, node: usize) -> usize {
    let listed = cluster.gantry_via(node, &["node", "list", "--no-headers", "-o", "name"]);
    listed.success().split_whitespace().count()
}

/// Whether the certificate chain in `file` contains the CA certificate. Equal certificates have
/// equal PEM text.
fn is_issued_by(file: &Path, ca: &str) -> bool {
    let text = std::fs::read_to_string(file).expect("a certificate");
    text.contains(ca.trim())
}

// covers: C27 O16 K14 P65
#[test]
fn ca_rotation_reaches_a_node_that_was_down() {
    let mut cluster = Cluster::with_nodes(3);
    let old = ca_certificate(&cluster);
    let state_dir = cluster.node(1).state_dir.clone();
    assert!(!state_dir.join("authority.pem").exists(), "its key is in the log, sealed");
    let stolen = cluster.dir.join("stolen");
    std::fs::create_dir(&stolen).expect("a directory");
    std::fs::set_permissions(&stolen, std::os::unix::fs::PermissionsExt::from_mode(0o700))
        .expect("ours");
    for file in ["admin.pem", "trust.pem", "endpoint"] {
        std::fs::copy(state_dir.join(file), stolen.join(file)).expect("copied");
    }
    let pending_token = cluster.issue_token_for_name("node9.t");

    cluster.stop(3).success();
    let renewed = cluster.gantry(&["cluster", "renew-crypto", "--new-cluster-certificate", "-f"]);
    renewed.success();
    let new = ca_certificate(&cluster);
    assert_ne!(old, new);
    assert_eq!([count_nodes(&cluster, 1), count_nodes(&cluster, 2)], [3, 3]);
    for node in [1, 2] {
        let file = cluster.node(node).state_dir.join("node.pem");
        assert!(is_issued_by(&file, &new) && !is_issued_by(&file, &old), "node {node}");
    }
    // Neither the master nor another node accepts the operator's old certificate.
    let stolen = stolen.to_str().expect("text").to_owned();
    for node in [1, 2] {
        let endpoint = cluster.node(node).address.clone();
        let args = ["node", "list", "--state-dir", &stolen, "--endpoint", &endpoint];
        eventually(&format!("node {node} rejects the old certificate"), || {
            (!cluster.run(&args).is_success()).then_some(())
        });
    }
    let again = cluster.gantry(&["cluster", "renew-crypto", "--new-cluster-certificate", "-f"]);
    again.failure(1);

    cluster.start(3);
    cluster.wait_for_reports();
    let file = cluster.node(3).state_dir.join("node.pem");
    assert!(is_issued_by(&file, &new), "the node has renewed its certificate");
    assert_eq!(count_nodes(&cluster, 3), 3);
    // No node needs the old CA any more, so another rotation is possible.
    eventually("the old CA is gone", || {
        let again = cluster.gantry(&["cluster", "renew-crypto", "--new-cluster-certificate", "-f"]);
        again.is_success().then_some(())
    });
    assert_eq!(count_nodes(&cluster, 3), 3);
    // A token that was issued under the old CA is no longer valid.
    let joiner = cluster.allocate_node();
    assert!(!cluster.join(joiner, &pending_token).is_success());
}

// covers: C27 O16
#[test]
fn node_certificates_are_renewed_without_a_restart_or_a_new_ca() {
    let cluster = Cluster::with_nodes(2);
    let files = [1, 2].map(|node| cluster.node(node).state_dir.join("node.pem"));
    let read = || files.clone().map(|file| std::fs::read(file).expect("a certificate"));
    let before = read();
    let ca = ca_certificate(&cluster);
    cluster.gantry(&["cluster", "renew-crypto", "--new-node-certificates", "-f"]).success();
    let after = read();
    assert!(before.iter().zip(&after).all(|(before, after)| before != after));
    assert_eq!(ca_certificate(&cluster), ca);
    assert_eq!([count_nodes(&cluster, 1), count_nodes(&cluster, 2)], [2, 2]);
}
