//! Repeated master takeovers under load: five daemons in network namespaces, real guests on two of
//! them, a constant stream of jobs, and a master that is killed, stopped or partitioned.
//!
//! Each failure happens once by default, or twenty times with `GANTRY_TAKEOVERS=20`. The
//! measurements are always printed.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use parking_lot::Mutex;

use crate::fixture::{Cluster, Machines, eventually, now_us, print_uncaptured, require_qemu};

const N_NODES: usize = 5;

/// The nodes that run the guests.
const GUEST_NODES: [usize; 2] = [4, 5];

/// The number of clients that submit jobs, each to a surviving node.
const N_CLIENTS: usize = 2;

/// The number of jobs to acknowledge before the master fails, and again after the takeover.
const JOBS_PER_PHASE: usize = 10;

/// The limit for the median duration of a takeover.
const MEDIAN_MAX: Duration = Duration::from_secs(2);

const SUBMIT: [&str; 5] = ["debug", "delay", "--submit", "--print-jobid", "0.001"];

/// How the master fails.
#[derive(Clone, Copy, Debug)]
enum MasterFailure {
    Killed,
    Stopped,
    Partitioned,
}

/// The time in microseconds and the job ID of each acknowledgment.
type Acks = Mutex<Vec<(u64, u64)>>;

fn submit(cluster: &Cluster, node: usize, should_stop: &AtomicBool, acks: &Acks) {
    while !should_stop.load(Ordering::Relaxed) {
        let output = cluster.spawn_on(node, &SUBMIT).wait();
        let job = output.success().trim().parse().expect("a job ID");
        acks.lock().push((now_us(), job));
    }
}

fn send_signal(cluster: &Cluster, node: usize, signal: Signal) {
    let pid = i32::try_from(cluster.daemon_pid(node)).expect("a process");
    kill(Pid::from_raw(pid), signal).expect("our daemon");
}

/// Makes the master fail once. Returns the longest gap between two acknowledgments, and the
/// acknowledged jobs.
fn force_takeover(cluster: &mut Cluster, failure: MasterFailure) -> (Duration, BTreeSet<u64>) {
    let old = cluster.wait_for_master(1, 2);
    let others = cluster.nodes_except(old);
    let should_stop = AtomicBool::new(false);
    let acks = Acks::default();
    let n_acks = || acks.lock().len();
    let failed_at_us = std::thread::scope(|scope| {
        for node in &others[..N_CLIENTS] {
            let cluster = &*cluster;
            let should_stop = &should_stop;
            let acks = &acks;
            scope.spawn(move || submit(cluster, *node, should_stop, acks));
        }
        let wait_for_acks = |description: &str, n: usize| {
            eventually(description, || (n_acks() >= n).then_some(()));
        };
        wait_for_acks("jobs are submitted", JOBS_PER_PHASE);
        let failed_at_us = now_us();
        match failure {
            MasterFailure::Killed => send_signal(cluster, old, Signal::SIGKILL),
            MasterFailure::Stopped => send_signal(cluster, old, Signal::SIGSTOP),
            MasterFailure::Partitioned => cluster.machines.as_ref().expect("made").disconnect(old),
        }
        eventually("another node is the master", || {
            (cluster.query_master(others[0]) != old).then_some(())
        });
        wait_for_acks("jobs are submitted again", n_acks() + JOBS_PER_PHASE);
        should_stop.store(true, Ordering::Relaxed);
        failed_at_us
    });
    match failure {
        MasterFailure::Killed => {
            cluster.kill(old);
            cluster.start(old);
        }
        MasterFailure::Stopped => send_signal(cluster, old, Signal::SIGCONT),
        MasterFailure::Partitioned => cluster.machines.as_ref().expect("made").connect(old),
    }
    cluster.wait_for_master(old, others[0]);
    let mut acks = acks.into_inner();
    acks.sort_unstable();
    let gaps =
        acks.windows(2).filter(|pair| pair[1].0 > failed_at_us).map(|pair| pair[1].0 - pair[0].0);
    let gap = Duration::from_micros(gaps.max().expect("jobs around it"));
    (gap, acks.iter().map(|(_, job)| *job).collect())
}

// covers: Q20 C14
#[test]
#[ignore = "needs QEMU, iproute2 and root"]
fn no_takeover_loses_a_job_or_touches_a_guest() {
    require_qemu();
    let machines = Machines::create(N_NODES);
    let n_each = std::env::var("GANTRY_TAKEOVERS").map_or(1, |n| n.parse().expect("a number"));
    let mut cluster = Cluster::with_voters_on(Some(machines), N_NODES);
    for node in GUEST_NODES {
        let args = cluster.add_instance_args(node, &format!("web{node}.t"), &[]);
        cluster.gantry(&args.iter().map(String::as_str).collect::<Vec<_>>()).success();
    }
    let guests = GUEST_NODES.map(|node| cluster.wait_for_qemu(node));
    let job_ids = |cluster: &Cluster| -> BTreeSet<u64> {
        cluster.list_jobs().into_iter().map(|(job, _)| job).collect()
    };
    let before = job_ids(&cluster);
    let mut acknowledged = BTreeSet::new();
    let mut gaps = Vec::new();
    for failure in [MasterFailure::Killed, MasterFailure::Stopped, MasterFailure::Partitioned] {
        let mut failure_gaps: Vec<Duration> = Vec::new();
        for _ in 0..n_each {
            let (gap, jobs) = force_takeover(&mut cluster, failure);
            failure_gaps.push(gap);
            acknowledged.extend(jobs);
        }
        failure_gaps.sort_unstable();
        let median = failure_gaps[failure_gaps.len() / 2];
        let worst = failure_gaps[failure_gaps.len() - 1];
        print_uncaptured(&format!(
            "master {failure:?}, {n_each} times: median {median:?}, at most {worst:?}"
        ));
        gaps.extend(failure_gaps);
    }
    let jobs = eventually("all jobs have ended", || {
        let jobs = cluster.list_jobs();
        jobs.iter().all(|(_, status)| status == "success").then_some(jobs)
    });
    let after: BTreeSet<u64> = jobs.into_iter().map(|(job, _)| job).collect();
    let done = &after - &before;
    let n_lost = (&acknowledged - &done).len();
    let n_repeated = (&done - &acknowledged).len();
    let n_touched = guests
        .iter()
        .zip(GUEST_NODES)
        .filter(|(guest, node)| cluster.wait_for_qemu(*node) != **guest)
        .count();
    gaps.sort_unstable();
    let median = gaps[gaps.len() / 2];
    let p99 = gaps[(gaps.len() * 99).div_ceil(100) - 1];
    print_uncaptured(&format!(
        "{} takeovers: median {median:?}, p99 {p99:?}; {} jobs acknowledged, {n_lost} lost, \
         {n_repeated} repeated; {n_touched} guests touched",
        gaps.len(),
        acknowledged.len(),
    ));
    assert_eq!((n_lost, n_repeated, n_touched), (0, 0, 0));
    assert!(n_each == 1 || median <= MEDIAN_MAX, "{median:?}");
}
