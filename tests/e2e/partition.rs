//! Tests a network partition of the master among five real daemons in network namespaces.
//!
//! The master's interface is set down. Its daemon keeps running and is not told that it has lost
//! the leadership, and its local clients can still reach it.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::fixture::{Cluster, Machines, Output, eventually};

const N_NODES: usize = 5;

/// Each client has at least this many jobs acknowledged. The interface is set down as soon as one
/// client has reached this number.
const JOBS_PER_CLIENT_MIN: usize = 10;

const SUBMIT: [&str; 5] = ["debug", "delay", "--submit", "--print-jobid", "0.01"];

fn parse_job_id(submitted: &Output) -> u64 {
    submitted.success().trim().parse().unwrap_or_else(|_| panic!("no job ID: {submitted}"))
}

/// Submits jobs continuously until `should_stop` is set, and returns the acknowledged job IDs.
fn submit(
    cluster: &Cluster,
    node: usize,
    should_stop: &AtomicBool,
    has_submitted: &AtomicBool,
) -> Vec<u64> {
    let mut jobs = Vec::new();
    while !should_stop.load(Ordering::Relaxed) || jobs.len() < JOBS_PER_CLIENT_MIN {
        jobs.push(parse_job_id(&cluster.spawn_on(node, &SUBMIT).wait()));
        if jobs.len() >= JOBS_PER_CLIENT_MIN {
            has_submitted.store(true, Ordering::Relaxed);
        }
    }
    jobs
}

// covers: Q20 C14
#[test]
#[ignore = "needs iproute2 and root"]
fn a_partitioned_master_is_replaced_and_rejoins_as_a_follower() {
    let machines = Machines::create(N_NODES);
    let cluster = Cluster::with_voters_on(Some(machines), N_NODES);
    let machines = cluster.machines.as_ref().expect("just made");
    let old = cluster.wait_for_master(1, 2);
    let others = cluster.nodes_except(old);
    let before: BTreeSet<u64> = cluster.list_jobs().into_iter().map(|(job, _)| job).collect();
    let should_stop = AtomicBool::new(false);
    let has_submitted = AtomicBool::new(false);

    let (acknowledged, pending) = std::thread::scope(|scope| {
        let clients = [others[0], others[1]].map(|node| {
            scope.spawn({
                let cluster = &cluster;
                let should_stop = &should_stop;
                let has_submitted = &has_submitted;
                move || submit(cluster, node, should_stop, has_submitted)
            })
        });
        eventually("jobs are submitted", || has_submitted.load(Ordering::Relaxed).then_some(()));
        machines.disconnect(old);
        // The old master still accepts the request, but must not acknowledge a job that the other
        // nodes do not know.
        let pending = cluster.spawn_on(old, &SUBMIT);
        eventually("another node is the master", || {
            (cluster.query_master(others[2]) != old).then_some(())
        });
        let after = cluster.spawn_on(others[3], &SUBMIT).wait();
        should_stop.store(true, Ordering::Relaxed);
        let mut acknowledged: BTreeSet<u64> = clients
            .into_iter()
            .flat_map(|client| client.join().expect("its submissions are acknowledged"))
            .collect();
        assert!(acknowledged.insert(parse_job_id(&after)), "each job has its own ID");
        (acknowledged, pending)
    });
    machines.connect(old);
    cluster.wait_for_master(old, others[0]);
    // The submission at the old master has waited for the partition to end.
    let mut acknowledged = acknowledged;
    acknowledged.insert(parse_job_id(&pending.wait()));

    let jobs = eventually("all jobs have ended", || {
        let jobs = cluster.list_jobs();
        jobs.iter().all(|(_, status)| status == "success").then_some(jobs)
    });
    let after: BTreeSet<u64> = jobs.into_iter().map(|(job, _)| job).collect();
    assert_eq!(&after - &before, acknowledged, "no job is lost or duplicated");
    eventually("all five vote", || {
        let info = cluster.run_json(&["cluster", "info"]);
        let voters = info["raft_members"]["voters"].as_array().expect("a list").len();
        (voters == N_NODES).then_some(())
    });
}
