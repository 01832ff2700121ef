//! Crashes the daemon of a single-node cluster before and after every commit of an instance
//! operation, and restarts it. The number of commits is not hard-coded: a test crashes at ever
//! later commits until the command finishes without a crash.

use std::sync::Arc;

use gantry_host::Pool;
use gantry_hv::fake::FakeGuestStore;
use gantry_storage::fake::FakeStore;

use crate::fixture::{Cluster, LaunchOptions, Output, Program, eventually, require_qemu};

/// A test fails after this many commits. No command here needs even half as many.
const COMMITS_MAX: u64 = 60;

const NAME: &str = "web1.t";

/// The outcome of a command that ran while the daemon was set to crash.
enum Outcome {
    /// The daemon killed itself and was restarted, and the command continued.
    Crashed(Output),
    /// The command finished first, because it has fewer commits.
    Survived(Output),
}

/// Runs a command while the daemon is set to crash, and restarts the daemon.
fn run_with_crash(cluster: &mut Cluster, args: &[&str]) -> Outcome {
    let mut client = cluster.spawn(1, args);
    let first = eventually("the daemon or the command ends", || {
        let died = cluster.has_exited(1);
        let output = client.try_wait();
        (died || output.is_some()).then_some((died, output))
    });
    match first {
        // The guest's status change is committed shortly after the command ends. That commit could
        // still crash the daemon during the checks, so restart it without the failpoint.
        (false, Some(output)) => {
            cluster.kill(1);
            cluster.start(1);
            Outcome::Survived(output)
        }
        (_, output) => {
            let dead = cluster.wait_for_exit(1);
            assert_eq!(dead.signal(), Some(9), "it should have killed itself: {dead}");
            cluster.start(1);
            Outcome::Crashed(output.unwrap_or_else(|| wait(client)))
        }
    }
}

fn wait(client: Program) -> Output {
    client.wait()
}

/// Asserts that the command added exactly one job, which succeeded once, and that no lock is held.
fn assert_one_successful_job(cluster: &Cluster, n_before: usize, output: &Output) {
    let args = ["job", "list", "--no-headers", "--separator=|", "-o", "id,status,end_ts"];
    let jobs = || cluster.gantry(&args).success().lines().map(str::to_owned).collect::<Vec<_>>();
    let ended = jobs();
    assert_eq!(ended.len(), n_before + 1, "one command is one job: {ended:?}\n{output}");
    let last = ended.last().expect("a job");
    assert!(last.contains("|success|["), "{last}\n{output}");
    output.success();
    cluster.wait_until_unlocked();
    assert_eq!(jobs(), ended, "the job ended only once");
}

/// Asserts that the fake backends have no violations and these numbers of disks and running guests.
fn assert_fake_backends(cluster: &Cluster, n_disks: usize, n_running: usize) {
    let directory = cluster.node(1).state_dir.join("fake");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let disks = FakeStore::in_directory(&directory.join("disks"), Arc::new(Pool));
        let disks = disks.expect("the fake storage");
        assert_eq!(disks.violations().await.expect("readable"), Vec::<String>::new());
        assert_eq!(disks.disks().await.expect("readable").len(), n_disks);
        let guests = FakeGuestStore::in_directory(&directory.join("guests"), Arc::new(Pool));
        let guests = guests.expect("the fake hypervisor");
        assert_eq!(guests.violations().await.expect("readable"), Vec::<String>::new());
        assert_eq!(guests.list_guests().await.expect("readable").len(), n_running);
    });
}

/// Crashes the daemon at each commit of a command in turn. `prepare` creates what the command needs
/// and cleans up after the previous round; `check` verifies the result of the command.
fn crash_at_every_commit(
    when: &str,
    args: &[&str],
    prepare: impl Fn(&Cluster),
    check: impl Fn(&Cluster),
) {
    let mut cluster = Cluster::with_one_node();
    for number in 1..=COMMITS_MAX {
        prepare(&cluster);
        let n_before = cluster.list_jobs().len();
        cluster.kill(1);
        cluster.start_with(1, &LaunchOptions::crash_at("commit", &format!("{number}:{when}")));
        let outcome = run_with_crash(&mut cluster, args);
        match &outcome {
            Outcome::Crashed(output) | Outcome::Survived(output) => {
                assert_one_successful_job(&cluster, n_before, output);
            }
        }
        check(&cluster);
        if let Outcome::Survived(_) = outcome {
            // The submission, each step and the job's end are commits. Fewer commits mean that
            // nothing was tested.
            assert!(number > 3, "only {} commits were reached", number - 1);
            return;
        }
    }
    panic!("{args:?} has more than {COMMITS_MAX} commits");
}

fn remove_if_exists(cluster: &Cluster) {
    if !cluster.list_instances().is_empty() {
        cluster.gantry(&["instance", "remove", "-f", NAME]).success();
    }
    assert_fake_backends(cluster, 0, 0);
}

fn crash_during_create(when: &str) {
    crash_at_every_commit(
        when,
        &Cluster::add_fake_instance_args(NAME),
        remove_if_exists,
        |cluster| {
            cluster.wait_for_status(NAME, "running");
            assert_fake_backends(cluster, 1, 1);
        },
    );
}

fn crash_during_startup(when: &str) {
    let prepare = |cluster: &Cluster| {
        if cluster.list_instances().is_empty() {
            let mut args = Cluster::add_fake_instance_args(NAME);
            args.push("--no-start");
            cluster.gantry(&args).success();
        } else {
            cluster.gantry(&["instance", "shutdown", "--timeout", "0", NAME]).success();
        }
        assert_fake_backends(cluster, 1, 0);
    };
    crash_at_every_commit(when, &["instance", "startup", NAME], prepare, |cluster| {
        cluster.wait_for_status(NAME, "running");
        assert_fake_backends(cluster, 1, 1);
    });
}

fn crash_during_remove(when: &str) {
    let prepare = |cluster: &Cluster| {
        cluster.gantry(&Cluster::add_fake_instance_args(NAME)).success();
        assert_fake_backends(cluster, 1, 1);
    };
    let args = ["instance", "remove", "-f", "--shutdown-timeout", "1", NAME];
    crash_at_every_commit(when, &args, prepare, |cluster| {
        assert_eq!(cluster.list_instances(), []);
        assert_fake_backends(cluster, 0, 0);
    });
}

#[test]
fn create_survives_a_crash_before_every_commit() {
    crash_during_create("before");
}

#[test]
fn create_survives_a_crash_after_every_commit() {
    crash_during_create("after");
}

#[test]
fn startup_survives_a_crash_before_every_commit() {
    crash_during_startup("before");
}

#[test]
fn startup_survives_a_crash_after_every_commit() {
    crash_during_startup("after");
}

#[test]
fn remove_survives_a_crash_before_every_commit() {
    crash_during_remove("before");
}

#[test]
fn remove_survives_a_crash_after_every_commit() {
    crash_during_remove("after");
}

/// Crashes while creating a real guest. The guest counts its boots on its disk, so a second boot
/// would be noticed.
fn crash_with_real_guest(number: u64, when: &str) {
    require_qemu();
    let mut cluster = Cluster::create();
    cluster.start_with(1, &LaunchOptions::crash_at("commit", &format!("{number}:{when}")));
    let args = cluster.add_instance_args(1, NAME, &[]);
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    match run_with_crash(&mut cluster, &args) {
        Outcome::Crashed(output) => assert_one_successful_job(&cluster, 0, &output),
        Outcome::Survived(output) => panic!("no commit {number}: {output}"),
    }
    cluster.wait_for_status(NAME, "running");
    cluster.wait_for_qemu(1);
    eventually("the guest is up", || (cluster.n_boots() > 0).then_some(()));
    assert_eq!(cluster.n_boots(), 1, "the guest was booted again");
    assert_eq!(cluster.list_disk_files().len(), 1, "{:?}", cluster.list_disk_files());
}

#[test]
#[ignore = "needs QEMU"]
fn a_real_guest_survives_a_crash_before_the_third_commit() {
    crash_with_real_guest(3, "before");
}

#[test]
#[ignore = "needs QEMU"]
fn a_real_guest_survives_a_crash_after_the_sixth_commit() {
    crash_with_real_guest(6, "after");
}
