//! Tests for the sections "Cluster operations" and "Tags handling" of Ganeti's admin guide.

use super::Shell;
use crate::fixture::Cluster;

// covers: S161 S162 S163
#[test]
#[ignore = "needs QEMU"]
fn info_shows_what_modify_has_set() {
    let shell = Shell::new(Cluster::with_one_node());
    shell
        .run_ok("gnt-cluster modify -H kvm:root_path=/dev/sda7 -B vcpus=3 --candidate-pool-size 7");
    let info = shell.run_ok("gnt-cluster info");
    for line in ["Cluster name: cluster.t", "root_path: /dev/sda7", "vcpus: 3", "pool size: 7"] {
        assert!(info.contains(line), "no {line} in {info}");
    }
    assert_eq!(
        shell.run_ok("gnt-cluster version").lines().next().map(|line| &line[..17]),
        Some("Software version:")
    );
}

// covers: S164 S165
#[test]
fn a_file_is_copied_and_a_command_runs_on_every_node() {
    let shell = Shell::new(Cluster::with_nodes(2));
    let file = shell.cluster.dir.join("motd");
    std::fs::write(&file, "hello\n").expect("written");
    // The nodes share one file system, so the file already exists on both.
    let copied = shell.run_ok(&format!("gnt-cluster copyfile --json {}", file.display()));
    assert!(copied.contains("node1.t") && copied.contains("node2.t"), "{copied}");
    let stdout = shell.run_ok(&format!("gnt-cluster command ls -l {}", file.display()));
    assert_eq!(stdout.matches("motd").count(), 2, "{stdout}");
    assert_eq!(stdout.matches("return code = 0").count(), 2, "{stdout}");
}

// covers: S169
#[test]
fn redist_conf_is_silent() {
    assert_eq!(Shell::new(Cluster::with_nodes(2)).run_ok("gnt-cluster redist-conf"), "");
}

// covers: S170 C8 O11
#[test]
fn the_cluster_is_renamed_only_to_another_name() {
    let shell = Shell::new(Cluster::with_one_node());
    shell.run_confirmed("gnt-cluster rename cluster.example.com");
    assert!(shell.run_ok("gnt-cluster info").starts_with("Cluster name: cluster.example.com"));
    shell.run_failing("gnt-cluster rename -f cluster.example.com");
}

// covers: S171 S172
#[test]
fn a_drained_queue_refuses_to_stop_an_instance() {
    let shell = Shell::with_instance(Cluster::with_one_node());
    assert_eq!(shell.run_ok("gnt-cluster queue info"), "The drain flag is unset");
    shell.run_ok("gnt-cluster queue drain");
    assert!(!shell.run_on(1, "gnt-instance stop instance1").is_success());
    assert_eq!(shell.run_ok("gnt-cluster queue info"), "The drain flag is set");
    assert_eq!(shell.list("instance", "status"), "running");
    shell.run_ok("gnt-cluster queue undrain");
    shell.run_ok("gnt-instance stop instance1");
}

// covers: S175 S177
#[test]
fn the_watcher_pauses_and_continues() {
    let shell = Shell::new(Cluster::with_one_node());
    assert_eq!(shell.run_ok("gnt-cluster watcher info"), "The watcher is not paused.");
    let paused = shell.run_ok("gnt-cluster watcher pause 1h");
    assert!(paused.starts_with("The watcher is paused until "), "{paused}");
    assert_eq!(shell.run_ok("gnt-cluster watcher info"), paused);
    assert_eq!(shell.run_ok("gnt-cluster watcher continue"), "The watcher is no longer paused.");
    assert_eq!(shell.run_ok("gnt-cluster watcher info"), "The watcher is not paused.");
}

// covers: S197 S199 S200 S201 S202 C55 C56 C57 C103 C104 C105 O111
#[test]
fn every_kind_of_object_can_be_tagged() {
    let shell = Shell::with_instance(Cluster::with_one_node());
    shell.run_ok("gnt-network add --network=192.0.2.0/24 test");
    let objects = [
        ("instance", "instance1"),
        ("node", "node1"),
        ("cluster", ""),
        ("group", "default"),
        ("network", "test"),
    ];
    for (noun, name) in objects {
        shell.run_ok(&format!("gnt-{noun} add-tags {name} a b c"));
        shell.run_ok(&format!("echo d | gnt-{noun} add-tags --from=- {name}"));
        shell.run_ok(&format!("gnt-{noun} remove-tags {name} a b"));
        assert_eq!(shell.run_ok(&format!("gnt-{noun} list-tags {name}")), "c\nd", "{noun}");
    }
}

// covers: S197
#[test]
fn a_search_finds_tags_with_their_objects() {
    let shell = Shell::with_instance(Cluster::with_one_node());
    shell.run_ok("gnt-cluster add-tags foo bar && gnt-instance add-tags instance1 owner:bar");
    let found = shell.run_ok("gnt-cluster search-tags o");
    assert_eq!(found, "/cluster foo\n/instances/instance1 owner:bar");
}
