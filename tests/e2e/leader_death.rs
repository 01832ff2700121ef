//! Kills the only daemon under load, at a time chosen by a seed. Every acknowledged job must run
//! exactly once.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::fixture::{Cluster, Output, eventually};

const N_DELAYS: usize = 50;
const N_INSTANCES: usize = 5;
const N_CLIENTS: usize = 4;

/// A seeded RNG.
struct SplitMix64(u64);

impl SplitMix64 {
    fn next_below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % limit
    }
}

/// The arguments of the n-th submission: mostly delays, with some instance creations in between.
fn submission_args(n: usize) -> Vec<String> {
    let period = (N_DELAYS + N_INSTANCES) / N_INSTANCES;
    let name = format!("web{n}.t");
    let mut args = match n % period {
        0 => Cluster::add_fake_instance_args(&name),
        remainder if remainder % 3 == 0 => vec!["debug", "delay", "-n", "node1.t", "0.05"],
        _ => vec!["debug", "delay", "0.1"],
    };
    args.extend(["--submit", "--print-jobid"]);
    args.into_iter().map(str::to_owned).collect()
}

/// Parses the job ID in the first line of a submission's output.
fn parse_job_id(submitted: &Output) -> u64 {
    let first = submitted.success().lines().next().unwrap_or_default();
    first.parse().unwrap_or_else(|_| panic!("no job ID: {submitted}"))
}

fn submit_all(cluster: &Cluster, next: &AtomicUsize, acknowledged: &Mutex<Vec<u64>>) {
    loop {
        let n = next.fetch_add(1, Ordering::SeqCst);
        if n >= N_DELAYS + N_INSTANCES {
            return;
        }
        let args = submission_args(n);
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        // A command that starts while the daemon is down fails without submitting anything.
        let submitted = eventually("a daemon accepts the job", || {
            let submitted = cluster.spawn(1, &args).wait();
            (!submitted.stderr.contains("no daemon answers")).then_some(submitted)
        });
        acknowledged.lock().push(parse_job_id(&submitted));
    }
}

fn kill_under_load(seed: u64) {
    let mut rng = SplitMix64(seed);
    let n_before = usize::try_from(rng.next_below(40)).expect("small") + 8;
    let mut cluster = Cluster::with_one_node();
    let mut daemon = cluster.nodes[0].daemon.take().expect("it runs");
    let acknowledged = Mutex::new(Vec::new());
    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..N_CLIENTS {
            scope.spawn(|| submit_all(&cluster, &next, &acknowledged));
        }
        // Kill the daemon when `n_before` jobs are acknowledged and others are still in flight.
        eventually("some jobs are acknowledged", || {
            (acknowledged.lock().len() >= n_before).then_some(())
        });
        daemon.kill();
        daemon = cluster.launch(1, &crate::fixture::LaunchOptions::default());
    });
    cluster.nodes[0].daemon = Some(daemon);

    let acknowledged = acknowledged.into_inner();
    let expected: BTreeSet<u64> = acknowledged.iter().copied().collect();
    assert_eq!(expected.len(), N_DELAYS + N_INSTANCES, "seed {seed}: a job ID was used twice");
    let is_final = |status: &str| ["success", "error", "canceled"].contains(&status);
    let jobs = eventually("every job ends", || {
        let jobs = cluster.list_jobs();
        jobs.iter().all(|(_, status)| is_final(status)).then_some(jobs)
    });
    let actual: BTreeSet<u64> = jobs.iter().map(|(id, _)| *id).collect();
    assert_eq!(actual, expected, "seed {seed}: each submission is one job, and none is lost");
    let failed: Vec<_> = jobs.iter().filter(|(_, status)| status != "success").collect();
    assert!(failed.is_empty(), "seed {seed}: {failed:?}");
    eventually("all instances run", || {
        let instances = cluster.list_instances();
        let n_running = instances.iter().filter(|(_, status)| status == "running").count();
        (n_running == N_INSTANCES && instances.len() == N_INSTANCES).then_some(())
    });
    cluster.wait_until_unlocked();
}

#[test]
fn no_acknowledged_job_is_lost_seed_1() {
    kill_under_load(1);
}

#[test]
fn no_acknowledged_job_is_lost_seed_2() {
    kill_under_load(2);
}
