//! Tests of instances that are suspended to disk.

use std::time::Duration;

use gantry_hv::fake::FakeEffect;
use gantry_model::config::{AdminState, DiskTemplate, Instance};
use gantry_model::messages::{StartLocally, StopLocally, local_path};
use gantry_model::opcodes::{
    InstanceCreate, InstanceMigrate, InstanceShutdown, JobStatus, NodeSetParams, OpRequest,
    RebootType,
};
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};

const MASTER: MachineNumber = MachineNumber(1);
const NODE: MachineNumber = MachineNumber(2);

async fn with_running() -> SimCluster {
    let cluster = SimCluster::new(1, 2).await;
    cluster.client().run_ok(ops::mirrored(ops::create("web1", NODE), MASTER)).await;
    cluster
}

async fn with_suspended() -> SimCluster {
    let cluster = with_running().await;
    cluster.client().run_ok(ops::suspend("web1")).await;
    cluster
}

fn web1(cluster: &SimCluster) -> Instance {
    Instance::clone(cluster.state().instances.values().next().expect("it exists"))
}

fn discard() -> InstanceShutdown {
    InstanceShutdown { discard_memory: true, ..ops::shutdown("web1") }
}

async fn count_saved(cluster: &SimCluster) -> usize {
    cluster.guests().saved_memory(cluster.name(NODE).as_str()).await.expect("readable").len()
}

async fn assert_runs_after_boots(cluster: &SimCluster, n_boots: u64) {
    let guests = cluster.guests().list_guests().await.expect("readable");
    assert!(matches!(&guests[..], [guest] if guest.executes), "{guests:?}");
    assert_eq!(cluster.guests().n_boots(web1(cluster).uuid).await.expect("readable"), n_boots);
    assert_eq!(count_saved(cluster).await, 0);
    cluster.assert_invariants().await;
}

#[test]
fn a_suspended_guest_continues_after_a_power_cut() {
    simulate(async {
        let mut cluster = with_suspended().await;
        cluster.lose_power(NODE, None).await;
        cluster.restart(NODE).await;
        cluster.client().run_ok(ops::startup("web1")).await;
        assert_runs_after_boots(&cluster, 1).await;
    });
}

#[test]
fn whatever_would_outdate_the_memory_is_refused() {
    simulate(async {
        let cluster = with_suspended().await;
        let requests: [OpRequest; 6] = [
            ops::shutdown("web1").into(),
            ops::reboot("web1", RebootType::Hard).into(),
            ops::failover("web1").into(),
            ops::grow("web1").into(),
            ops::resync("web1").into(),
            ops::convert("web1", None).into(),
        ];
        for request in requests {
            let summary = request.op.summary();
            let fault = cluster.client().submit_and_wait(request).await.fault.expect(&summary);
            assert!(fault.message.contains("is suspended"), "{summary}: {fault}");
        }
        cluster.client().run_ok(ops::startup("web1")).await;
        assert_runs_after_boots(&cluster, 1).await;
    });
}

#[test]
fn an_instance_boots_after_its_memory_is_discarded() {
    simulate(async {
        let cluster = with_suspended().await;
        cluster.client().run_ok(discard()).await;
        assert_eq!(count_saved(&cluster).await, 0);
        cluster.client().run_ok(ops::startup("web1")).await;
        assert_runs_after_boots(&cluster, 2).await;
    });
}

#[test]
fn a_removal_deletes_the_memory() {
    simulate(async {
        let cluster = with_suspended().await;
        cluster.client().run_ok(ops::remove("web1")).await;
        assert_eq!(count_saved(&cluster).await, 0);
    });
}

#[test]
fn a_failed_save_leaves_the_guest_running() {
    simulate(async {
        let cluster = with_running().await;
        cluster.guests().injector().fail_next(FakeEffect::Save, 1);
        let end = cluster.client().submit_and_wait(ops::suspend("web1")).await;
        assert_eq!(end.status, JobStatus::Error);
        assert_eq!(web1(&cluster).admin_state, AdminState::Up);
        assert_runs_after_boots(&cluster, 1).await;
    });
}

#[test]
fn a_failed_load_leaves_the_instance_suspended() {
    simulate(async {
        let cluster = with_suspended().await;
        cluster.guests().injector().fail_next(FakeEffect::Accept, 1);
        let end = cluster.client().submit_and_wait(ops::startup("web1")).await;
        assert_eq!((end.status, web1(&cluster).admin_state), (JobStatus::Error, AdminState::Down));
        cluster.client().run_ok(ops::startup("web1")).await;
        assert_runs_after_boots(&cluster, 1).await;
    });
}

#[test]
fn a_node_deletes_memory_that_was_discarded_while_it_was_offline() {
    simulate(async {
        let mut cluster = with_suspended().await;
        let set_offline =
            |offline| NodeSetParams { offline: Some(offline), ..ops::modify_node(NODE) };
        cluster.lose_power(NODE, None).await;
        cluster.client().run_ok(set_offline(true)).await;
        cluster.client().run_ok(InstanceShutdown { ignore_offline_nodes: true, ..discard() }).await;
        assert_eq!(count_saved(&cluster).await, 1);
        cluster.restart(NODE).await;
        cluster.client().run_ok(set_offline(false)).await;
        let deleted = async {
            while count_saved(&cluster).await > 0 {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(700), deleted).await.expect("it is deleted");
    });
}

#[test]
fn a_local_start_does_not_boot_a_suspended_instance() {
    simulate(async {
        let mut cluster = with_suspended().await;
        let start = StartLocally { instance: web1(&cluster).uuid, force: false };
        cluster.crash(MASTER);
        let agent = cluster.system(NODE).actor_ref::<StartLocally>(local_path());
        let answer = agent.ask(start, Duration::from_secs(60)).await.expect("it answers");
        let fault = answer.expect_err("it is refused");
        assert!(fault.one_line().contains("is suspended"), "{fault}");
    });
}

#[test]
fn a_local_start_on_a_former_node_outdates_the_memory() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let disks = Vec::new();
        let disk_template = DiskTemplate::Diskless;
        let create = InstanceCreate { disks, disk_template, ..ops::create("web1", NODE) };
        cluster.client().run_ok(create).await;
        let name = web1(&cluster).name;
        let target_node = Some(cluster.name(MASTER).clone());
        cluster
            .client()
            .run_ok(InstanceMigrate { target_node, ..InstanceMigrate::new(name) })
            .await;
        cluster.client().run_ok(ops::suspend("web1")).await;
        let start = StartLocally { instance: web1(&cluster).uuid, force: true };
        let agent = cluster.system(NODE).actor_ref::<StartLocally>(local_path());
        agent.ask(start, Duration::from_secs(60)).await.expect("it answers").expect("it starts");
        cluster.wait_until("the memory is given up", |_| web1(&cluster).suspension.is_none()).await;

        // The node repeats its report, which says nothing about the next suspension.
        let stop =
            StopLocally { instance: web1(&cluster).uuid, force: true, timeout: Default::default() };
        let agent = cluster.system(NODE).actor_ref::<StopLocally>(local_path());
        agent.ask(stop, Duration::from_secs(60)).await.expect("it answers").expect("it stops");
        cluster.client().run_ok(ops::startup("web1")).await;
        cluster.client().run_ok(ops::suspend("web1")).await;
        tokio::time::sleep(Duration::from_secs(700)).await;
        assert!(web1(&cluster).suspension.is_some());
    });
}
