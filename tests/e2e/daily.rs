//! Tests of everyday commands with real daemons: remote commands, maintenance, copies and history.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::fixture::{Cluster, Output, eventually, path_str};

fn run(cluster: &Cluster, line: &str) -> Output {
    cluster.gantry(&line.split(' ').collect::<Vec<_>>())
}

/// Adds and starts a fake instance without disks.
fn add_instance(cluster: &Cluster, node: usize, name: &str, options: &str) {
    let command = "instance add -t diskless -H fake --no-nics --no-install -B memory=32";
    run(cluster, &format!("{command} -n node{node}.t {options}{name}")).success();
    run(cluster, &format!("instance startup {name}")).success();
}

fn list_instances(cluster: &Cluster, options: &str) -> String {
    let listed = run(cluster, &format!("instance list --no-headers --separator : {options}"));
    listed.success().trim().replace('\n', " ")
}

fn write_script(file: &Path, text: &str) {
    std::fs::create_dir_all(file.parent().expect("a directory")).expect("made");
    std::fs::write(file, format!("#!/bin/sh\n{text}\n")).expect("written");
    for path in [file, file.parent().expect("a directory")] {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).expect("set");
    }
}

// covers: S165 C18 T42
#[test]
fn a_command_runs_on_all_nodes_and_the_master_is_last() {
    let cluster = Cluster::with_nodes(2);
    let output = cluster.gantry(&["cluster", "command", "-M", "echo out; echo err >&2; exit 3"]);
    let rule = "-".repeat(48);
    let node_output = |n| format!("{rule}\nnode{n}.t: out\nnode{n}.t: err\nreturn code = 3\n");
    assert_eq!(output.success(), node_output(2) + &node_output(1));
    assert_eq!(run(&cluster, "cluster command --failure-only true").success(), "");
    let timed_out = run(&cluster, "cluster command -n node2 --timeout 1 sleep 600");
    assert!(
        timed_out.failure(1).contains("node2.t: the command was killed after 1 s"),
        "{timed_out}"
    );
}

// covers: S164 C17 T41
#[test]
fn a_file_of_several_chunks_is_copied_whole_and_does_not_replace_itself() {
    use std::os::unix::fs::MetadataExt as _;
    let cluster = Cluster::with_nodes(2);
    let file = cluster.dir.join("hosts");
    let content = "0123456789".repeat(100_000);
    std::fs::write(&file, &content).expect("written");
    // The nodes share this machine's files: a copy that differed would replace the original.
    let original = std::fs::File::open(&file).expect("opened");
    cluster.gantry(&["cluster", "copyfile", "-n", "node2", path_str(&file)]).success();
    assert_eq!(file.metadata().expect("there").ino(), original.metadata().expect("open").ino());
    assert!(std::fs::read_to_string(&file).expect("read") == content);
}

// covers: C126 O20
#[test]
fn a_restricted_command_runs_only_where_it_is_installed() {
    let cluster = Cluster::with_nodes(2);
    write_script(&cluster.node(2).state_dir.join("restricted-commands/check"), "echo fine");
    let output = run(&cluster, "node restricted-command -M check node1 node2");
    assert!(output.failure(1).contains("the command failed on node1.t"), "{output}");
    assert!(output.stdout.contains("node2.t: fine\n"), "{output}");
}

// covers: C114
#[test]
fn a_daemon_with_its_own_directory_does_not_reset_the_machine() {
    let refused = run(&Cluster::with_nodes(2), "node powercycle --yes node2");
    assert!(refused.failure(1).contains("resets its machine"), "{refused}");
}

// covers: C28 T48
#[test]
fn epo_stops_the_guests_and_restarts_only_those_that_were_running() {
    let cluster = Cluster::with_nodes(2);
    let helper = cluster.dir.join("oob/helper");
    let calls = cluster.dir.join("calls");
    write_script(&helper, &format!("echo $1 $2 >>{}", path_str(&calls)));
    let parameter = format!("oob_program={}", path_str(&helper));
    run(&cluster, &format!("cluster modify --node-parameters {parameter}")).success();
    add_instance(&cluster, 1, "a", "");
    add_instance(&cluster, 2, "b", "");
    add_instance(&cluster, 2, "c", "");
    run(&cluster, "instance shutdown c").success();
    run(&cluster, "cluster epo -f --all").success();
    let wait_for_status = |expected: &str| {
        eventually(expected, || (list_instances(&cluster, "-o status") == expected).then_some(()));
    };
    wait_for_status("ERROR_down ERROR_down ADMIN_down");
    let partly = run(&cluster, "cluster epo -f --on node1");
    assert!(partly.success().contains("The watcher stays paused"), "{partly}");
    run(&cluster, "cluster epo -f --all --on --power-delay 0").success();
    wait_for_status("running running ADMIN_down");
    let calls = std::fs::read_to_string(calls).expect("called");
    assert_eq!(calls, "power-off node2.t\npower-on node2.t\n", "the master stays on");
}

#[test]
fn a_stopped_instance_leaves_a_node_for_its_maintenance_and_comes_back() {
    let cluster = Cluster::with_nodes(2);
    add_instance(&cluster, 2, "a", "");
    run(&cluster, "instance shutdown a").success();
    let planned = run(&cluster, "node maintain --plan node2");
    assert!(planned.success().contains("a        moves stopped node1.t"), "{planned}");
    let drained = || run(&cluster, "node list --no-headers -o drained node2").success().to_owned();
    assert_eq!(drained(), "N\n");
    run(&cluster, "node maintain -f node2").success();
    assert_eq!(list_instances(&cluster, "-o pnode"), "node1.t");
    assert_eq!(drained(), "Y\n");
    run(&cluster, "node maintain -f --revert node2").success();
    assert_eq!(list_instances(&cluster, "-o pnode,admin_state"), "node2.t:down");
    assert_eq!(drained(), "N\n");
}

#[test]
fn instances_are_copied_and_changed_by_tag_and_by_filter() {
    let cluster = Cluster::with_one_node();
    add_instance(&cluster, 1, "a", "--tags web ");
    run(&cluster, "instance add --like a -B vcpus=2 b").success();
    run(&cluster, "instance add --like a --tags db c").success();
    run(&cluster, "instance modify --force-multiple --tags web -B memory=48").success();
    run(&cluster, "instance modify --force-multiple --filter be/vcpus<2 -B auto_balance=no")
        .success();
    let listed = list_instances(&cluster, "-o hypervisor,be/maxmem,be/vcpus,be/auto_balance");
    assert_eq!(listed, "fake:48:1:N fake:48:2:Y fake:32:1:N");
}

#[test]
fn a_startup_follows_the_start_order_and_a_shutdown_reverses_it() {
    let cluster = Cluster::with_one_node();
    add_instance(&cluster, 1, "a", "");
    add_instance(&cluster, 1, "b", "--start-order 1 ");
    add_instance(&cluster, 1, "c", "--start-order 2 --start-delay 1 ");
    run(&cluster, "instance shutdown --force-multiple --timeout 0 --all").success();
    run(&cluster, "instance startup --force-multiple a b c").success();
    let jobs = cluster.run_line("job list --no-headers -o summary");
    let jobs: Vec<&str> =
        jobs.lines().filter_map(|line| line.trim().strip_prefix("INSTANCE_")).collect();
    let expected = "SHUTDOWN(a) ORDER_WAIT(0.0) SHUTDOWN(c) ORDER_WAIT(0.0) SHUTDOWN(b) \
                    STARTUP(b) ORDER_WAIT(0.0) STARTUP(c) ORDER_WAIT(1.0) STARTUP(a)";
    assert!(jobs.join(" ").ends_with(expected), "{jobs:?}");
}

#[test]
fn the_configuration_before_a_change_is_shown_even_after_a_restart() {
    let mut cluster = Cluster::with_one_node();
    add_instance(&cluster, 1, "a", "");
    run(&cluster, "instance modify -B vcpus=2 --reason ticket-7 a").success();
    let history = cluster.run_json(&["history", "a"]);
    let changes =
        history["events"].as_array().expect("a list").iter().map(|event| &event["what"]["change"]);
    let change =
        changes.into_iter().find(|change| change["author"]["reason"] == "ticket-7").expect("one");
    assert_eq!(change["changes"][0]["field"], "beparams.vcpus");
    run(&cluster, "instance remove -f a").success();
    cluster.kill(1);
    cluster.start(1);
    let revision = change["revision"].as_u64().expect("a number");
    let list_at = |revision: u64| {
        list_instances(&cluster, &format!("-o name,be/vcpus,status --at {revision}"))
    };
    assert_eq!([list_at(1), list_at(revision), list_at(revision + 1)], ["", "a:1:?", "a:2:?"]);
    let info = run(&cluster, &format!("instance info --at {revision} a"));
    assert!(info.success().contains("vcpus") && info.stderr.contains("ticket-7"), "{info}");
    run(&cluster, "instance list --at 999999").failure(1);
}

#[test]
fn a_change_without_a_job_is_announced_as_such() {
    let cluster = Cluster::with_one_node();
    run(&cluster, "cluster watcher pause 1h").success();
    let history = cluster.run_json(&["history", "-n", "1", "cluster"]);
    let revision = &history["events"][0]["what"]["change"]["revision"];
    let info = run(&cluster, &format!("cluster info --at {revision}"));
    assert!(info.stderr.contains(", which was not made by a job;"), "{info}");
}

#[test]
fn the_monitor_shows_jobs_changes_and_guests() {
    let cluster = Cluster::with_one_node();
    let monitor = cluster.spawn(1, &["monitor"]);
    eventually("the monitor follows", || {
        run(&cluster, "debug delay 0.001").success();
        monitor.stdout().contains("TEST_DELAY").then_some(())
    });
    add_instance(&cluster, 1, "a", "");
    for text in ["instance a is added", "INSTANCE_STARTUP(a) by gnt:", "guest a: started on node1"]
    {
        eventually(text, || monitor.stdout().contains(text).then_some(()));
    }
}

// covers: C26
#[test]
fn new_disks_go_to_another_directory_once_the_node_lists_it() {
    let cluster = Cluster::with_one_node();
    let add = |name: &str| {
        let command =
            "instance add -t sharedfile -s 1M -H fake --no-nics --no-install -B memory=32";
        run(&cluster, &format!("{command} {name}")).success();
    };
    add("old");
    let other = cluster.dir.join("other");
    let modify = format!("cluster modify --shared-file-storage-dir {}", path_str(&other));
    assert!(run(&cluster, &modify).failure(1).contains("file-storage-paths"));
    let list = cluster.node(1).state_dir.join("file-storage-paths");
    let lines = std::fs::read_to_string(&list).expect("read") + path_str(&other);
    std::fs::write(list, lines).expect("written");
    assert!(run(&cluster, &modify).failure(1).contains(".gantry-cluster is missing"));
    std::fs::create_dir(&other).expect("made");
    let markers = [&cluster.shared_disk_dir(), &other].map(|dir| dir.join(".gantry-cluster"));
    std::fs::copy(&markers[0], &markers[1]).expect("copied");
    run(&cluster, &modify).success();
    add("new");
    assert!(other.join("new").is_dir() && cluster.shared_disk_dir().join("old").is_dir());
    for name in ["old", "new"] {
        run(&cluster, &format!("instance remove -f {name}")).success();
    }
    assert!(!other.join("new").exists());
}

// covers: C219
#[test]
fn an_ip_address_that_is_in_use_is_refused() {
    let command = "instance add -t diskless -H fake --no-nics --no-install --name-check --ip-check";
    let refused = run(&Cluster::with_one_node(), &format!("{command} localhost"));
    assert!(refused.failure(1).contains("IP 127.0.0.1 of instance localhost"), "{refused}");
}
