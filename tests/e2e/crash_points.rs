//! Crashes the daemon of a single-node cluster at every failpoint of every node call of an instance
//! operation, and restarts it. The client keeps waiting and gets the result of its job.

use crate::fixture::{Cluster, LaunchOptions, eventually, require_qemu};

const NAME: &str = "web1.t";

/// Runs a command during which the daemon crashes and is restarted.
fn run_with_crash(cluster: &mut Cluster, args: &[&str]) {
    let n_jobs = cluster.list_jobs().len();
    let client = cluster.spawn(1, args);
    let dead = cluster.wait_for_exit(1);
    assert_eq!(dead.signal(), Some(9), "it should have killed itself: {dead}");
    cluster.start(1);

    let output = client.wait();
    let jobs = cluster.list_jobs();
    assert_eq!(jobs.len(), n_jobs + 1, "one command is one job: {jobs:?}");
    let (id, status) = jobs.last().expect("a job");
    assert_eq!(status, "success", "{}\n{output}", cluster.query_job(*id));
    output.success();
    let end = cluster.query_job(*id)["end_us"].clone();
    cluster.wait_until_unlocked();
    assert_eq!(cluster.query_job(*id)["end_us"], end, "the job ended only once");
    assert!(cluster.find_qemu_processes(1).len() <= 1, "a guest runs twice");
}

fn assert_runs_once(cluster: &Cluster) {
    cluster.wait_for_status(NAME, "running");
    let qemu = cluster.wait_for_qemu(1);
    eventually("the guest is up", || (cluster.n_boots() > 0).then_some(()));
    assert_eq!(cluster.n_boots(), 1, "the guest was booted again");
    let files = cluster.list_disk_files();
    assert_eq!(files.len(), 1, "{files:?}");
    let disk = files.first().expect("one").display().to_string();
    assert!(disk.ends_with(".file.disk0"), "incomplete disk: {disk}");
    assert!(qemu.is_alive().expect("/proc"), "QEMU has exited");
}

fn create(call: &str, failpoint: &str) {
    require_qemu();
    let mut cluster = Cluster::create();
    cluster.start_with(1, &LaunchOptions::crash_at(call, failpoint));
    let args = cluster.add_instance_args(1, NAME, &[]);
    run_with_crash(&mut cluster, &args.iter().map(String::as_str).collect::<Vec<_>>());
    assert_runs_once(&cluster);
}

fn startup(call: &str, failpoint: &str) {
    require_qemu();
    let mut cluster = Cluster::create();
    cluster.start_with(1, &LaunchOptions::crash_at(call, failpoint));
    cluster.add_instance(NAME, &["--no-start"]).success();
    run_with_crash(&mut cluster, &["instance", "startup", NAME]);
    assert_runs_once(&cluster);
}

fn remove(call: &str, failpoint: &str) {
    require_qemu();
    let mut cluster = Cluster::create();
    cluster.start_with(1, &LaunchOptions::crash_at(call, failpoint));
    cluster.add_instance(NAME, &[]).success();
    cluster.wait_for_qemu(1);
    run_with_crash(&mut cluster, &["instance", "remove", "-f", "--shutdown-timeout", "5", NAME]);
    cluster.assert_nothing_left();
}

// covers: I21
fn grow(call: &str, failpoint: &str) {
    require_qemu();
    let mut cluster = Cluster::create();
    cluster.start_with(1, &LaunchOptions::crash_at(call, failpoint));
    cluster.add_instance(NAME, &[]).success();
    run_with_crash(&mut cluster, &["instance", "grow-disk", NAME, "0", "4m"]);
    assert_runs_once(&cluster);
    let disk = cluster.list_disk_files().pop_last().expect("one");
    assert_eq!(std::fs::metadata(disk).expect("exists").len(), 8 << 20, "the disk grew only once");
}

/// Defines one test for each failpoint of each node call.
macro_rules! at_every_point {
    ($scenario:ident: $($name:ident = $call:literal),* $(,)?) => {
        $(mod $name {
            #[test]
            #[ignore = "needs QEMU"]
            fn before_intent() { super::super::$scenario($call, "before-intent"); }
            #[test]
            #[ignore = "needs QEMU"]
            fn after_intent() { super::super::$scenario($call, "after-intent"); }
            #[test]
            #[ignore = "needs QEMU"]
            fn after_effect() { super::super::$scenario($call, "after-effect"); }
            #[test]
            #[ignore = "needs QEMU"]
            fn after_record() { super::super::$scenario($call, "after-record"); }
        })*
    };
}

mod creating {
    at_every_point!(create:
        disk_create = "disk.create",
        disk_write_image = "disk.write-image",
        instance_start = "instance.start",
    );
}

mod starting {
    at_every_point!(startup: instance_start = "instance.start");
}

mod growing {
    at_every_point!(grow: disk_grow = "disk.grow");
}

mod removing {
    at_every_point!(remove:
        instance_stop = "instance.stop",
        disk_remove = "disk.remove",
    );
}
