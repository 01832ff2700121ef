//! Tests that the simulation is deterministic for a given seed.

use gantry_link::sim::{SimConfig, TraceEvent};
use gantry_runtime::simulate;
use gantry_tests::{JobEnd, MachineNumber, SimCluster, ops};

/// Everything observable about a run: network traffic, job results, fake backends and state.
#[derive(Debug, PartialEq)]
struct RunRecord {
    trace: Vec<TraceEvent>,
    job_ends: Vec<JobEnd>,
    backends: String,
    state_hash: [u8; 32],
}

fn run(seed: u64) -> RunRecord {
    simulate(async move {
        let lossy =
            SimConfig { loss_per_mille: 20, duplicate_per_mille: 20, ..SimConfig::default() };
        let mut cluster = SimCluster::on_network(seed, 3, lossy).await;
        let client = cluster.client();
        let creations = [("web1", 1), ("web2", 2), ("web3", 3)]
            .map(|(name, node)| ops::create(name, MachineNumber(node)));
        let mut jobs = client.submit_ops(creations).await.expect("accepted");
        cluster.crash(MachineNumber(2));
        cluster.restart(MachineNumber(2)).await;
        jobs.push(client.submit_one(ops::shutdown("web1")).await);
        jobs.push(client.submit_one(ops::remove("web3")).await);
        let mut job_ends = Vec::new();
        for job in jobs {
            job_ends.push(client.wait(job).await);
        }
        cluster.assert_invariants().await;
        let guests = cluster.guests().list_guests().await.expect("an in-memory fake");
        let disks = cluster.disks().disks().await.expect("an in-memory fake");
        RunRecord {
            trace: cluster.trace(),
            job_ends,
            backends: format!("{guests:?} {disks:?}"),
            state_hash: cluster.state().hash().expect("a hash"),
        }
    })
}

#[test]
fn the_same_seed_repeats_a_run_and_another_seed_does_not() {
    let first = run(7);
    let again = run(7);
    assert!(first.trace.len() > 50, "{}", first.trace.len());
    let first_difference =
        first.trace.iter().zip(&again.trace).position(|(left, right)| left != right);
    if let Some(index) = first_difference {
        let context = index.saturating_sub(3)..(index + 3).min(again.trace.len());
        panic!("at {index}: {:#?} or {:#?}", &first.trace[context.clone()], &again.trace[context]);
    }
    assert_eq!(first, again);
    assert_ne!(first.trace, run(8).trace);
}
