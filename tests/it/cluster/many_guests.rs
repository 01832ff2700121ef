//! Tests of many guests on one node: the cost of a start, parallel starts, and their memory.

use std::ops::Range;
use std::time::Duration;

use gantry_engine::state::ClusterState;
use gantry_link::sim::{TraceEvent, TraceKind};
use gantry_model::config::DiskTemplate;
use gantry_model::errors::FaultCode;
use gantry_model::ids::JobId;
use gantry_model::opcodes::{InstanceCreate, InstanceMigrate, OpCode};
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};
use gantry_wire::NodeId;

const FIRST: MachineNumber = MachineNumber(1);
const SECOND: MachineNumber = MachineNumber(2);

fn create(name: &str, memory_mib: u32) -> InstanceCreate {
    let mut op = ops::create(name, SECOND);
    op.beparams.minmem = Some(memory_mib);
    op.beparams.maxmem = Some(memory_mib);
    op.ignore_ipolicy = true;
    op
}

async fn add_guests(cluster: &SimCluster, numbers: Range<u32>) {
    for number in numbers {
        cluster.client().run_ok(create(&format!("small{number}"), 128)).await;
    }
}

/// The sizes of the largest messages that the second node has sent for a start.
#[derive(Debug)]
struct LargestMessages {
    answer_bytes: usize,
    report_bytes: usize,
}

async fn measure_start(cluster: &SimCluster) -> LargestMessages {
    cluster.client().run_ok(ops::shutdown("small0")).await;
    // Longer than the node takes to report its earlier changes.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let n_earlier = cluster.trace().len();
    let node: NodeId = cluster.node(SECOND).into();
    let largest = |is_counted: fn(&TraceEvent) -> bool| {
        let events = cluster.trace().into_iter().skip(n_earlier);
        let sent = events.filter(|event| event.from == node && is_counted(event));
        sent.map(|event| event.bytes).max().expect("the node has sent such a message")
    };
    cluster.client().run_ok(ops::startup("small0")).await;
    let answer_bytes = largest(|event| event.kind == TraceKind::Reply);
    tokio::time::sleep(Duration::from_secs(2)).await;
    let report_bytes = largest(|event| event.message == "cluster.report");
    LargestMessages { answer_bytes, report_bytes }
}

#[test]
fn the_messages_of_a_start_do_not_grow_with_the_number_of_guests() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        add_guests(&cluster, 0..8).await;
        let few = measure_start(&cluster).await;
        add_guests(&cluster, 8..48).await;
        let many = measure_start(&cluster).await;
        // A list of the further guests would take 800 bytes.
        let margin = 200;
        assert!(many.answer_bytes <= few.answer_bytes + margin, "{few:?} {many:?}");
        assert!(many.report_bytes <= few.report_bytes + margin, "{few:?} {many:?}");
    });
}

#[test]
fn memory_is_counted_exactly_after_the_node_or_the_master_has_restarted() {
    simulate(async {
        let mut cluster = SimCluster::new(1, 2).await;
        // These take 5 of the node's 48 GiB.
        add_guests(&cluster, 0..40).await;
        cluster.client().run_ok(create("large", 43 * 1024)).await;
        cluster.client().run_ok(InstanceCreate { start: false, ..create("spare", 128) }).await;
        for machine in [SECOND, FIRST] {
            cluster.crash(machine);
            cluster.restart(machine).await;
            let client = cluster.client();
            let refused = client.submit_and_wait(ops::startup("spare")).await;
            let code = refused.fault.map(|fault| fault.code);
            assert_eq!(code, Some(FaultCode::InsufficientResources));
            client.run_ok(ops::shutdown("small0")).await;
            client.run_ok(ops::startup("spare")).await;
            client.run_ok(ops::shutdown("spare")).await;
            client.run_ok(ops::startup("small0")).await;
        }
    });
}

/// Like [`create`], for an instance whose start keeps its lock on the node until its guest runs.
fn create_with_balloon(name: &str, memory_mib: u32) -> InstanceCreate {
    let mut op = create(name, memory_mib);
    op.beparams.minmem = Some(memory_mib - 1);
    op
}

/// Asserts that the jobs succeed, and that all had their locks before the first one ended.
async fn assert_overlap(cluster: &SimCluster, jobs: Vec<JobId>) {
    for job in &jobs {
        cluster.client().wait(*job).await.expect_success();
    }
    let records = cluster.client().query_jobs(jobs).await.expect("an answer");
    let last_locked = records.iter().map(|record| record.ops[0].exec.expect("it ran")).max();
    let first_ended = records.iter().map(|record| record.end.expect("it ended")).min();
    assert!(last_locked < first_ended, "{last_locked:?} {first_ended:?}");
}

/// Creates stopped instances, and submits their starts at once.
async fn start_together(cluster: &SimCluster, n_instances: u32, memory_mib: u32) -> Vec<JobId> {
    let names: Vec<String> = (0..n_instances).map(|number| format!("web{number}")).collect();
    for name in &names {
        let op = InstanceCreate { start: false, ..create_with_balloon(name, memory_mib) };
        cluster.client().run_ok(op).await;
    }
    cluster.guests().injector().set_latency(Duration::from_secs(1));
    let starts = names.iter().map(|name| ops::startup(name));
    cluster.client().submit_ops(starts).await.expect("accepted")
}

#[test]
fn starts_on_a_node_with_enough_memory_overlap() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let jobs = start_together(&cluster, 8, 1024).await;
        assert_overlap(&cluster, jobs).await;
        cluster.assert_invariants().await;
    });
}

#[test]
fn restarts_after_a_reboot_overlap_although_a_stopped_instance_does_not_fit() {
    simulate(async {
        let mut cluster = SimCluster::new(1, 2).await;
        cluster
            .client()
            .run_ok(InstanceCreate { start: false, ..create("spare", 32 * 1024) })
            .await;
        for name in ["web1", "web2", "web3", "web4"] {
            cluster.client().run_ok(create_with_balloon(name, 10 * 1024)).await;
        }
        cluster.lose_power(SECOND, None).await;
        cluster.guests().injector().set_latency(Duration::from_secs(1));
        cluster.restart(SECOND).await;
        let find_starts = |state: &ClusterState| -> Vec<JobId> {
            let jobs = state.jobs.values();
            let starts =
                jobs.filter(|job| matches!(job.ops[0].input.op, OpCode::InstanceStartup(_)));
            starts.map(|job| job.id).collect()
        };
        cluster.wait_for_state("the watcher acts", |state| find_starts(state).len() == 4).await;
        let jobs = find_starts(&cluster.state());
        assert_overlap(&cluster, jobs).await;
        cluster.assert_invariants().await;
    });
}

#[test]
fn of_simultaneous_starts_exactly_those_that_fit_succeed() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        // The node's 48 GiB are enough for four.
        let mut codes = Vec::new();
        for job in start_together(&cluster, 7, 10 * 1024).await {
            codes.extend(cluster.client().wait(job).await.fault.map(|fault| fault.code));
        }
        assert_eq!(codes, [FaultCode::InsufficientResources; 3]);
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_start_and_a_creation_without_disks_never_get_the_same_memory() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let client = cluster.client();
        client.run_ok(InstanceCreate { start: false, ..create("old", 32 * 1024) }).await;
        let diskless = InstanceCreate {
            disk_template: DiskTemplate::Diskless,
            disks: Vec::new(),
            ..create("new", 32 * 1024)
        };
        let both: [OpCode; 2] = [diskless.into(), ops::startup("old").into()];
        let mut codes = Vec::new();
        for job in client.submit_ops(both).await.expect("accepted") {
            codes.extend(client.wait(job).await.fault.map(|fault| fault.code));
        }
        assert_eq!(codes, [FaultCode::InsufficientResources]);
        cluster.assert_invariants().await;
    });
}

/// Starts diskless guests on the second node, and submits their migrations to the first at once.
async fn migrate_together(cluster: &SimCluster, n_instances: u32, memory_mib: u32) -> Vec<JobId> {
    let names: Vec<String> = (0..n_instances).map(|number| format!("web{number}")).collect();
    for name in &names {
        let op = create(name, memory_mib);
        let op = InstanceCreate { disk_template: DiskTemplate::Diskless, disks: Vec::new(), ..op };
        cluster.client().run_ok(op).await;
    }
    cluster.guests().injector().set_latency(Duration::from_secs(1));
    let migrate = |name: &String| InstanceMigrate {
        target_node: Some(ops::node_name(FIRST)),
        ..ops::migrate(name)
    };
    cluster.client().submit_ops(names.iter().map(migrate)).await.expect("accepted")
}

#[test]
fn of_simultaneous_migrations_exactly_those_that_fit_succeed() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let resident =
            InstanceCreate { pnode: Some(ops::node_name(FIRST)), ..create("big", 24 * 1024) };
        cluster.client().run_ok(resident).await;
        // The rest of the node's 48 GiB is enough for two.
        let mut codes = Vec::new();
        for job in migrate_together(&cluster, 4, 10 * 1024).await {
            codes.extend(cluster.client().wait(job).await.fault.map(|fault| fault.code));
        }
        assert_eq!(codes, [FaultCode::InsufficientResources; 2]);
        cluster.assert_invariants().await;
    });
}

#[test]
fn no_more_migrations_leave_a_node_at_once_than_it_allows() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        cluster.client().run_ok(ops::set_node_parameters(&[("parallel_migrations", "2")])).await;
        let jobs = migrate_together(&cluster, 5, 128).await;
        let mut n_open_max = 0;
        while jobs.iter().any(|job| !cluster.state().jobs[job].status().is_final()) {
            let state = cluster.state();
            let open =
                state.instances.values().filter(|instance| instance.open_migration.is_some());
            n_open_max = n_open_max.max(open.count());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(n_open_max, 2);
        cluster.assert_invariants().await;
    });
}
