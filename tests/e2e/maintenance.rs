//! Tests that `maintain` and `upgrade` take real daemons out of service and resume after a failure.

use std::os::unix::fs::MetadataExt as _;

use crate::fixture::{Cluster, GANTRY, LaunchOptions, eventually, path_str};

/// Starts two instances on node 2: `shared`, which can migrate, and `local`, which cannot.
fn with_guests(cluster: Cluster) -> Cluster {
    let cluster = cluster.share_fake_backends();
    cluster.run_line("cluster modify --enabled-hypervisors fake");
    for (name, template) in [("shared", "sharedfile"), ("local", "file")] {
        let options = "-s 4M -B memory=32 --no-nics -o noop --no-install -n node2.t";
        cluster.run_line(&format!("instance add -t {template} {options} {name}"));
        cluster.run_line(&format!("instance startup {name}"));
    }
    cluster
}

fn maintain_args(command: &str) -> [&str; 6] {
    ["cluster", "maintain", "-f", "--no-disk-copies", "--", command]
}

fn assert_restored(cluster: &Cluster) {
    let instances =
        cluster.run_line("instance list --no-headers --separator=: -o name,pnode,status");
    assert_eq!(instances, "local:node2.t:running\nshared:node2.t:running\n");
    assert_eq!(cluster.gantry(&["cluster", "search-tags", "gantry:"]).stdout, "");
    assert!(!cluster.run_line("node list --no-headers -o in_maintenance").contains('Y'));
}

#[test]
fn each_node_is_empty_while_its_command_runs_and_only_a_failed_one_is_repeated() {
    let cluster = with_guests(Cluster::with_voters(3));
    let refused = cluster.gantry(&["cluster", "maintain", "-f", "true"]);
    assert!(refused.failure(1).contains("cannot migrate: local"), "{refused}");
    let log = cluster.dir.join("log");
    let broken = cluster.dir.join("broken-node3.t");
    std::fs::write(&broken, "").expect("written");
    let command = format!(
        "echo $GANTRY_NODE $($GANTRY_PROGRAM local list | grep -c running) >>{} && \
         ! ls {}$GANTRY_NODE",
        path_str(&log),
        path_str(&cluster.dir.join("broken-"))
    );
    let stopped = cluster.gantry(&maintain_args(&command));
    assert!(
        stopped.failure(1).contains("node3.t: the command ended with exit code 1"),
        "{stopped}"
    );
    let other = cluster.gantry(&maintain_args("true"));
    assert!(other.failure(1).contains("is unfinished on node1.t"), "{other}");
    std::fs::remove_file(broken).expect("removed");
    let finished = cluster.gantry(&maintain_args(&command));
    finished.success();
    let log = std::fs::read_to_string(log).expect("written");
    let mut runs: Vec<&str> = log.lines().collect();
    // The order depends on which node is the master.
    runs.sort_unstable();
    assert_eq!(runs, ["node1.t 0", "node2.t 0", "node3.t 0", "node3.t 0"]);
    assert_restored(&cluster);
}

#[test]
fn a_command_runs_once_although_its_client_and_its_daemon_are_killed() {
    let mut cluster = with_guests(Cluster::with_nodes(2));
    let log = cluster.dir.join("log");
    let go = cluster.dir.join("go");
    let command = format!(
        "echo $GANTRY_NODE >>{}; until [ -e {} ]; do sleep 0.1; done",
        path_str(&log),
        path_str(&go)
    );
    let mut client = cluster.spawn(1, &maintain_args(&command));
    eventually("the command runs", || log.exists().then_some(()));
    client.kill();
    cluster.kill(2);
    cluster.start(2);
    cluster.wait_for_reports();
    cluster.run_line("instance add -t diskless -B memory=32 --no-nics -o noop new");
    assert_eq!(cluster.run_line("instance list --no-headers -o pnode new").trim(), "node1.t");
    cluster.run_line("instance remove -f new");
    std::fs::write(go, "").expect("written");
    cluster.run_line("workflow watch 1");
    assert_eq!(std::fs::read_to_string(log).expect("written"), "node2.t\nnode1.t\n");
    assert_restored(&cluster);
}

#[test]
#[ignore = "needs QEMU"]
fn two_clients_at_once_run_the_command_once() {
    let cluster = Cluster::with_nodes(2);
    let log = cluster.dir.join("log");
    let go = cluster.dir.join("go");
    let command = format!(
        "echo ran >>{}; until [ -e {} ]; do sleep 0.1; done",
        path_str(&log),
        path_str(&go)
    );
    let args = ["cluster", "maintain", "-f", "-n", "node2.t", "--", &command];
    let clients = [cluster.spawn(1, &args), cluster.spawn(1, &args)];
    eventually("both wait for the command", || {
        let is_waiting = |stdout: &str| stdout.contains("Running") || stdout.contains("Continuing");
        clients
            .iter()
            .all(|client| is_waiting(&client.stdout()) || !client.stderr().is_empty())
            .then_some(())
    });
    std::fs::write(go, "").expect("written");
    // One client may fail because the other has started the workflow at the same moment.
    drop(clients.map(|client| client.wait()));
    assert_eq!(std::fs::read_to_string(log).expect("written"), "ran\n");
}

#[test]
fn an_abort_brings_the_guests_back() {
    let cluster = with_guests(Cluster::with_nodes(2));
    cluster.gantry(&maintain_args("false")).failure(1);
    assert!(cluster.run_line("cluster verify -I ENODEN1").contains("1 node(s) in maintenance"));
    cluster.run_line("cluster maintain --abort");
    assert_restored(&cluster);
}

// covers: C32 S173 P84
#[test]
fn an_upgrade_restarts_each_daemon_with_the_installed_program_while_a_job_runs() {
    let mut cluster = with_guests(Cluster::with_voters(3));
    let installed = cluster.dir.join("gantry");
    let new = cluster.dir.join("new");
    std::fs::copy(GANTRY, &installed).expect("copied");
    for node in 1..=3 {
        cluster.stop(node);
        cluster.start_with(
            node,
            &LaunchOptions { program: Some(installed.clone()), ..LaunchOptions::default() },
        );
    }
    cluster.wait_for_reports();
    let job =
        cluster.run_json(&["debug", "delay", "--submit", "--no-locks", "3600"])["job"].to_string();
    std::fs::copy(GANTRY, &new).and_then(|_| std::fs::rename(new, &installed)).expect("replaced");
    let upgraded = cluster.run_line("cluster upgrade -f");
    for node in 1..=3 {
        let running = std::fs::metadata(format!("/proc/{}/exe", cluster.daemon_pid(node)));
        let inodes =
            [running, installed.metadata()].map(|metadata| metadata.expect("it exists").ino());
        assert_eq!(inodes[0], inodes[1], "{upgraded}");
    }
    assert_eq!(
        cluster.run_line(&format!("job list --no-headers -o status {job}")).trim(),
        "running"
    );
    assert_restored(&cluster);
}

// covers: S181 V61
#[test]
fn maintain_node_health_stops_the_guests_of_an_offline_voter_that_returns() {
    let mut cluster = with_guests(Cluster::with_voters(3));
    cluster.kill(2);
    cluster.run_line("node modify -f --offline yes --auto-promote node2.t");
    cluster.run_line("cluster modify --maintain-node-health yes");
    cluster.start(2);
    eventually("its guests are gone", || {
        let guests = cluster.gantry_on(2, &["local", "list"]);
        (guests.is_success() && !guests.stdout.contains("running")).then_some(())
    });
}

#[test]
fn a_revert_brings_back_what_an_earlier_maintenance_has_displaced() {
    let cluster = with_guests(Cluster::with_nodes(2));
    for _ in 0..2 {
        cluster.run_line("node maintain -f --no-disk-copies node2.t");
        cluster.run_line("node modify -f --offline yes node2.t");
        cluster.run_line("node modify -f --offline no node2.t");
    }
    cluster.run_line("node maintain -f --revert node2.t");
    assert_restored(&cluster);
}

#[test]
fn a_revert_fails_while_an_instance_cannot_return() {
    let cluster = with_guests(Cluster::with_nodes(2));
    cluster.run_line("node maintain -f --stop-instances node2.t");
    let refused = cluster.gantry(&["node", "maintain", "-f", "--revert", "node2.t"]);
    assert!(refused.failure(1).contains("have not returned: local"), "{refused}");
    cluster.run_line("node maintain -f --revert --stop-instances node2.t");
    assert_restored(&cluster);
}
