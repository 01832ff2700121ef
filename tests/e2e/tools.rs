//! Tests of the administrator's tools against real daemons.

use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use serde_json::{Value, json};

use crate::fixture::{Cluster, Output, Program, eventually, path_str, require_qemu};

const SMALL_INSTANCE_OPTIONS: &str =
    "--mem-size 32 --vcpu-count 1 --disk-size 4M --disk-growth 4M --no-nics";

pub(crate) fn write_script(file: &Path, text: &str) {
    std::fs::create_dir_all(file.parent().expect("it has one")).expect("made");
    std::fs::write(file, format!("#!/bin/sh\n{text}\n")).expect("written");
    std::fs::set_permissions(file, std::fs::Permissions::from_mode(0o755)).expect("allowed");
}

fn add_instance(cluster: &Cluster, options: &str) {
    cluster.run_line(&format!("instance add -H fake --no-nics -o noop {options}"));
}

fn parse_skipped_phases(output: &str) -> Vec<&str> {
    output.lines().filter_map(|line| Some(line.split_once(": skipped")?.0)).collect()
}

// covers: C250 S243 S244
#[test]
#[ignore = "needs QEMU"]
fn burnin_takes_a_real_guest_through_all_phases_and_leaves_nothing() {
    require_qemu();
    let cluster = Cluster::with_nodes(2);
    let options = format!(
        "{SMALL_INSTANCE_OPTIONS} --shutdown-timeout 0 -O os-image={}",
        cluster.write_guest_image()
    );
    let output =
        cluster.run_line(&format!("cluster burnin -t sharedfile {options} --rename other one"));
    let expected = [
        "- Replacing disks on the same nodes",
        "- Changing the secondary node",
        "- Moving",
        "- Adding and removing an interface",
    ];
    assert_eq!(parse_skipped_phases(&output), expected);
    assert_eq!(cluster.run_line("backup list --no-headers"), "");
    cluster.assert_nothing_left();
}

#[test]
fn burnin_replaces_the_replicas_of_instances_in_parallel() {
    let cluster = Cluster::with_nodes(3).share_fake_backends();
    let template = "fake-mirrored";
    cluster.run_line(&format!(
        "cluster modify --enabled-disk-templates {template} --ipolicy-disk-templates {template}"
    ));
    let output = cluster.run_line(&format!(
        "cluster burnin -p -H fake -t {template} -o noop {SMALL_INSTANCE_OPTIONS} a b"
    ));
    assert!(output.contains("- Changing the secondary node\n"), "{output}");
    cluster.assert_nothing_left();
}

#[test]
fn burnin_refuses_a_name_that_is_in_use() {
    let cluster = Cluster::with_one_node();
    add_instance(&cluster, "-t fake -s 4M web1.t");
    let refused = cluster.gantry(&["cluster", "burnin", "-t", "fake", "-o", "noop", "new", "web1"]);
    assert!(refused.failure(1).contains("named web1.t"), "{refused}");
    cluster.wait_for_status("web1.t", "running");
}

/// For each instance that stops if `nodes` fail: its name, whether it restarts automatically, and
/// its new node.
fn forecast_stopped_instances(cluster: &Cluster, nodes: &[&str]) -> Vec<Value> {
    let result = cluster.run_json(&[&["simulate"], nodes].concat());
    let stopped = result["forecast"]["stopped"].as_array().expect("a list");
    stopped
        .iter()
        .map(|instance| {
            json!([instance["name"], instance["after_ms"].is_u64(), instance["new_node"]])
        })
        .collect()
}

// covers: S231
#[test]
fn a_forecast_follows_the_storage_the_voters_and_the_settings() {
    let cluster = Cluster::with_voters(3).share_fake_backends();
    let templates = "fake,fake-mirrored,diskless";
    cluster.run_line(&format!(
        "cluster modify --enabled-disk-templates {templates} --ipolicy-disk-templates {templates}"
    ));
    // This node votes but hosts nothing, as if it were a guest of another cluster.
    cluster.run_line("node modify -f --vm-capable no node3.t");
    add_instance(&cluster, "-t fake -s 4M -n node1.t local");
    add_instance(&cluster, "-t fake-mirrored -s 4M -n node1.t:node2.t mirrored");
    add_instance(&cluster, "-t diskless -n node1.t shared");
    let expected = |is_automatic| {
        let moved = |name| json!([name, is_automatic, "node2.t"]);
        [json!(["local", false, null]), moved("mirrored"), moved("shared")]
    };
    assert_eq!(forecast_stopped_instances(&cluster, &["node1.t"]), expected(false));
    cluster.run_line("node modify --node-parameters oob_program=/bin/true node1.t");
    cluster.run_line("cluster modify --auto-failover yes");
    assert_eq!(forecast_stopped_instances(&cluster, &["node1.t"]), expected(true));
    assert!(cluster.run_line("simulate node1.t node3.t").contains("The cluster has no master"));
    assert!(cluster.list_instances().iter().all(|(_, status)| status == "running"));
}

// covers: C255 S245 S246
#[test]
fn a_sanitized_configuration_has_neither_names_nor_secrets() {
    let cluster = Cluster::with_one_node();
    let private = "--os-parameters-private password=hunter2";
    add_instance(
        &cluster,
        &format!("-t file -s 4M --no-install --tags for:node1.t {private} payroll.corp"),
    );
    let plain = cluster.run_line("state sanitize --no-randomization -");
    let sanitized = cluster.run_line("state sanitize -");
    for word in ["payroll", "node1.t", "cluster.t", "noop"] {
        assert!(plain.contains(word) && !sanitized.contains(word), "{word}: {sanitized}");
    }
    assert!(plain.contains("password") && !plain.contains("hunter2"), "{plain}");
}

// covers: C253 S242
#[test]
fn the_shell_browses_a_stopped_cluster_and_removes_nothing_without_confirmation() {
    let mut cluster = Cluster::with_one_node();
    add_instance(&cluster, "-t fake -s 4M web1.t");
    let run_shell = |cluster: &Cluster, lines: &str| -> Output {
        let input = cluster.dir.join("typed");
        std::fs::write(&input, lines).expect("written");
        cluster.spawn_with_stdin(1, &["state", "shell"], Some(&input)).wait()
    };
    assert!(run_shell(&cluster, "rm /instances/web1.t\ny\n").failure(1).contains("Not confirmed"));
    cluster.stop(1);
    let browsed =
        run_shell(&cluster, "cd instances\nls\ncd web1.t/disks/0\ncat size\ncd ..\npwd\n");
    assert_eq!(browsed.success(), "web1.t/\n4\n/instances/web1.t/disks\n");
}

// covers: C239 V60 V62 V67 V69 X211
#[test]
fn the_watcher_command_runs_hooks_and_respects_the_pause() {
    let cluster = Cluster::with_one_node();
    add_instance(&cluster, "-t fake -s 4M web1.t");
    let ran = cluster.dir.join("ran");
    write_script(
        &cluster.node(1).state_dir.join("hooks/watcher/10-note"),
        &format!("touch {}", path_str(&ran)),
    );
    cluster.run_line("cluster watcher pause 1h");
    cluster.run_line("instance shutdown --no-remember web1.t");
    cluster.wait_for_status("web1.t", "ERROR_down");
    assert_eq!(cluster.run_line("local watcher"), "");
    assert!(!ran.exists());
    assert_eq!(cluster.run_line("local watcher --ignore-pause --job-age 0"), "");
    assert!(ran.exists());
    cluster.wait_for_status("web1.t", "running");
    let jobs = cluster.run_line("job list --no-headers -o summary");
    assert!(jobs.contains("GROUP_VERIFY_DISKS") && !jobs.contains("CREATE"), "{jobs}");
    cluster.run(&["local", "watcher", "--state-dir", "/nowhere"]).success();
}

// covers: C268
#[test]
fn a_virtual_cluster_is_stopped_and_started_by_its_scripts() {
    let cluster = Cluster::create();
    let dir = cluster.dir.join("v");
    cluster.run(&["debug", "vcluster-setup", "-c", "2", path_str(&dir)]).success();
    let run = |name: &str| {
        let args = [OsString::from(dir.join(name))];
        Program::start(&cluster.dir, &args, &[], None).wait().success().to_owned()
    };
    run("stop-all");
    assert_eq!(run("status-all"), "node1 is stopped\nnode2 is stopped\n");
    run("start-all");
    let state_dir = dir.join("node1");
    eventually("the cluster answers", || {
        cluster
            .run(&["cluster", "verify", "--state-dir", path_str(&state_dir)])
            .is_success()
            .then_some(())
    });
    run("stop-all");
}

// covers: C36 O68
#[test]
fn the_queue_passes_its_own_test() {
    let stdout = Cluster::with_one_node().run_line("debug test-jobqueue");
    assert_eq!(stdout.lines().filter(|line| line.starts_with("ok ")).count(), 8, "{stdout}");
}

// covers: C37 O69
#[test]
fn the_test_of_secret_parameters_shows_only_their_names() {
    let cluster = Cluster::with_one_node();
    let stdout = cluster.run_line("debug test-osparams --os-parameters-secret password=hunter2");
    assert!(stdout.contains("Secret OS parameters: password"), "{stdout}");
    let (job, _) = cluster.list_jobs().pop().expect("its job");
    assert!(!cluster.query_job(job).to_string().contains("hunter2"));
}

// covers: C39
#[test]
fn wconfd_lists_the_locks_of_a_job() {
    let cluster = Cluster::with_one_node();
    let job = cluster.run_json(&["debug", "delay", "--submit", "600"])["job"].to_string();
    eventually("the job has its lock", || {
        cluster
            .run_line(&format!("debug wconfd listlocks {job}"))
            .contains("exclusive")
            .then_some(())
    });
    assert_eq!(cluster.run_line("debug wconfd listlocks 999"), "Answer: []\n");
}

// covers: S179
#[test]
fn the_watcher_writes_the_status_of_each_instance() {
    let cluster = Cluster::with_one_node();
    add_instance(&cluster, "-t fake -s 4M --no-start web1.t");
    cluster.run_line("local watcher");
    let written = std::fs::read_to_string(cluster.node(1).state_dir.join("instance-status"));
    assert_eq!(written.expect("the file exists"), "web1.t ADMIN_down\n");
}

#[test]
fn hbal_copies_disks_to_an_empty_node() {
    let cluster = Cluster::with_nodes(3).share_fake_backends();
    let template = "fake-mirrored";
    cluster.run_line(&format!(
        "cluster modify --enabled-disk-templates {template} --ipolicy-disk-templates {template}"
    ));
    for name in ["a", "b", "c"] {
        add_instance(&cluster, &format!("-t {template} -s 4M -n node1.t:node2.t {name}"));
    }
    cluster.run_line("placement hbal -L -X");
    let nodes = cluster.run_line("instance list --no-headers -o pnode");
    assert!(nodes.contains("node3.t"), "{nodes}");
}

#[test]
fn burnin_leaves_out_a_node_in_maintenance() {
    let cluster = Cluster::with_one_node();
    cluster.run_line("cluster modify --enabled-hypervisors fake");
    let paused = cluster.gantry(&["cluster", "maintain", "-f", "false"]);
    assert!(paused.failure(1).contains("the command ended with exit code 1"), "{paused}");
    let refused = cluster.gantry(&["cluster", "burnin", "-t", "fake", "-o", "noop", "new"]);
    assert!(refused.failure(1).contains("needs 1 node(s) that take instances"), "{refused}");
}

#[test]
fn daemon_util_asks_systemd() {
    let checked = Cluster::create().run(&["local", "daemon-util", "check", "ganeti-noded"]);
    // The unit is not running, or this machine has no systemd at all.
    assert!(checked.is_success() || checked.failure(1).contains("/bin/systemctl"), "{checked}");
}
