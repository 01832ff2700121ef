//! Tests for the section "Node operations" of Ganeti's admin guide.

use super::Shell;
use super::instances::with_guest;
use crate::fixture::{Cluster, eventually, require_qemu};

/// Joins the new node with the token that `gnt-node add` has printed.
fn join(shell: &mut Shell, node: usize, printed: &str) {
    let token = printed.split_whitespace().find(|word| word.starts_with("gantry-join"));
    shell.cluster.join(node, token.expect("a token")).success();
    shell.cluster.start(node);
    shell.cluster.wait_for_reports();
}

// covers: S138 S139 S149
#[test]
fn a_node_is_added_readded_and_removed() {
    let mut shell = Shell::new(Cluster::with_one_node());
    let node = shell.cluster.allocate_node();
    let printed = shell.run_ok("gnt-node add --print-token node2.t");
    join(&mut shell, node, &printed);
    let uuids = shell.list("node", "name,uuid");
    shell.cluster.kill(node);
    std::fs::remove_dir_all(&shell.cluster.node(node).state_dir).expect("reinstalled");
    let printed = shell.run_ok("gnt-node add --print-token --readd node2.t");
    join(&mut shell, node, &printed);
    assert_eq!(shell.list("node", "name,uuid"), uuids);
    shell.run_confirmed("gnt-node remove node2");
    shell.cluster.wait_for_exit(node).success();
    assert_eq!(shell.list("node", "name"), "node1.t");
}

// covers: S140 S160
#[test]
fn a_candidate_takes_the_master_role_and_every_node_knows() {
    let shell = Shell::new(Cluster::with_voters(3));
    let next = shell.cluster.nodes_except(shell.cluster.query_master(1))[0];
    shell.run_on(next, "gnt-cluster master-failover").success();
    for node in 1..=3 {
        eventually("the new master is known", || {
            let output = shell.run_on(node, "gnt-cluster getmaster");
            (output.success().trim() == format!("node{next}.t")).then_some(())
        });
    }
}

// covers: S141 S142
#[test]
fn a_node_takes_each_role() {
    let shell = Shell::new(Cluster::with_nodes(2));
    let refused = shell.run_on(2, "gnt-cluster master-failover");
    assert!(!refused.is_success(), "{refused}");
    for (options, role) in
        [("-C yes", "C"), ("-D yes", "D"), ("-O yes", "O"), ("-O no -D no -C no", "R")]
    {
        shell.run_ok(&format!("gnt-node modify {options} node2"));
        assert_eq!(shell.list("node", "role"), format!("M\n{role}"), "{options}");
    }
}

/// Only a candidate has the log and the cluster key. The daemon's output would show a restart.
#[test]
fn a_node_is_in_service_when_the_job_that_changes_its_role_ends() {
    let shell = Shell::new(Cluster::with_nodes(2));
    shell.run_ok("gnt-node modify -C yes node2");
    shell.run_ok("gnt-instance add -t diskless -n node2 --no-nics -o noop --no-install web");
    shell.run_ok("gnt-instance startup web");
    let daemon = shell.cluster.node(2).daemon.as_ref().expect("it runs");
    let state_dir = &shell.cluster.node(2).state_dir;
    for (changes, is_candidate) in [
        (&["-C no"][..], false),
        (&["-C yes"][..], true),
        (&["-D yes"][..], false),
        (&["-D no -C yes"][..], true),
        (&["-O yes", "-O no -C no"][..], false),
    ] {
        for options in changes {
            shell.run_ok(&format!("gnt-node modify -f {options} node2"));
        }
        assert_eq!(shell.list("instance", "status"), "running", "{changes:?}");
        assert_eq!(state_dir.join("log").exists(), is_candidate, "{changes:?}");
        let keys = std::fs::read(state_dir.join("cluster.key")).expect("it was a candidate");
        assert_eq!(!keys.is_empty(), is_candidate, "{changes:?}");
        assert_eq!(daemon.stderr().matches("node is up").count(), 1, "{changes:?}");
    }
}

#[test]
fn a_promoted_node_can_become_the_master_at_once() {
    let shell = Shell::new(Cluster::with_nodes(2));
    shell.run_ok("gnt-node modify -C yes node2");
    let output = shell.run_on(2, "gnt-cluster master-failover");
    assert_eq!(output.success().trim(), "node2.t is now the master.");
    shell.run_on(2, "gnt-node modify -f -C no node1").success();
    assert!(!shell.cluster.node(1).state_dir.join("log").exists());
}

// covers: S144 C107 C108 C109
#[test]
#[ignore = "needs QEMU"]
fn each_bulk_command_moves_the_instances_off_a_node() {
    require_qemu();
    let shell = with_guest(Cluster::with_nodes(2));
    for (line, node) in [
        ("gnt-node migrate node1", "node2.t"),
        ("gnt-node evacuate -I hail node2", "node1.t"),
        ("gnt-node failover node1", "node2.t"),
    ] {
        shell.run_confirmed(line);
        assert_eq!(shell.list("instance", "pnode,status"), format!("{node} running"), "{line}");
    }
}

// covers: S152 S153
#[test]
fn a_replication_network_starts_on_the_master() {
    let shell = Shell::new(Cluster::with_nodes(2));
    assert!(shell.run_failing("gnt-node modify -s 127.9.0.2 node2").contains("--force"));
    shell.run_ok("gnt-node modify --force -s 127.9.0.1 node1");
    shell.run_ok("gnt-node modify -s 127.9.0.2 node2");
    assert_eq!(shell.list("node", "sip"), "127.9.0.1\n127.9.0.2");
}
