//! Tests of the workflows that empty one node and bring its instances back.

use std::time::Duration;

use gantry_model::config::AdminState;
use gantry_model::fencing::AbsenceKind;
use gantry_model::opcodes::NodeSetParams;
use gantry_model::workflows::{
    DepartureRules, JobDefaults, MaintenanceDirection, NodeMaintenanceSpec, PlannedDeparture,
    StopPolicy, WorkflowPreview, WorkflowSpec, WorkflowStatus,
};
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};

use super::fixture::{
    SECOND, THIRD, expect_status, log_text, primary_of, problem_text, queue_start, start,
    with_exclusive_guests, with_three_voters,
};

const NAMES: [&str; 4] = ["diskless", "local", "mirrored", "stopped"];

/// The second of three voters has an instance of each kind.
async fn with_instances() -> SimCluster {
    let cluster = with_three_voters().await;
    let client = cluster.client();
    client.run_ok(ops::create_diskless("diskless", SECOND)).await;
    client.run_ok(ops::create("local", SECOND)).await;
    client.run_ok(ops::mirrored(ops::create("mirrored", SECOND), THIRD)).await;
    client.run_ok(ops::create("stopped", SECOND)).await;
    client.run_ok(ops::shutdown("stopped")).await;
    cluster
}

fn leave_with(machine: MachineNumber, rules: DepartureRules) -> WorkflowSpec {
    let node = ops::node_name(machine);
    WorkflowSpec::NodeMaintenance(NodeMaintenanceSpec {
        node,
        direction: MaintenanceDirection::Leave,
        rules,
    })
}

fn leave(machine: MachineNumber) -> WorkflowSpec {
    leave_with(machine, DepartureRules::default())
}

fn come_back(machine: MachineNumber) -> WorkflowSpec {
    WorkflowSpec::NodeMaintenance(NodeMaintenanceSpec {
        node: ops::node_name(machine),
        direction: MaintenanceDirection::Return,
        rules: DepartureRules::default(),
    })
}

/// Runs a workflow to its success, and returns its log.
async fn run(cluster: &SimCluster, spec: WorkflowSpec) -> String {
    let workflow = start(cluster, spec).await;
    log_text(&expect_status(cluster, workflow, WorkflowStatus::Succeeded).await)
}

async fn plan(cluster: &SimCluster, spec: WorkflowSpec) -> Vec<PlannedDeparture> {
    match cluster.client().preview_workflow(spec).await {
        Ok(WorkflowPreview::NodeMaintenance(plan)) => plan,
        other => panic!("there is no plan: {other:?}"),
    }
}

fn names_on(cluster: &SimCluster, machine: MachineNumber) -> Vec<&'static str> {
    NAMES.into_iter().filter(|name| primary_of(cluster, name) == ops::node_name(machine)).collect()
}

fn is_drained(cluster: &SimCluster, machine: MachineNumber) -> bool {
    cluster.state().nodes[&cluster.node(machine)].drained
}

async fn count_guests(cluster: &SimCluster) -> usize {
    cluster.guests().list_guests().await.expect("an in-memory fake").len()
}

#[test]
fn every_kind_of_instance_leaves_as_planned_and_comes_back() {
    simulate(async {
        let cluster = with_instances().await;
        let planned = plan(&cluster, leave(SECOND)).await;
        let summaries =
            planned.iter().map(|line| format!("{} {}", line.instance, line.departure.summary()));
        let expected = [
            "mirrored moves live",
            "diskless moves live",
            "local moves live, with its disks",
            "stopped moves stopped, with its disks",
        ];
        assert_eq!(Vec::from_iter(summaries), expected);
        run(&cluster, leave(SECOND)).await;
        for line in &planned {
            assert_eq!(
                line.departure.target(),
                Some(&primary_of(&cluster, line.instance.as_str()))
            );
        }
        assert!(is_drained(&cluster, SECOND));

        run(&cluster, come_back(SECOND)).await;
        assert_eq!(names_on(&cluster, SECOND), NAMES);
        assert_eq!(count_guests(&cluster).await, 3);
        assert!(!is_drained(&cluster, SECOND));
        assert_eq!(cluster.state().nodes[&cluster.node(SECOND)].displaced, []);
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_return_is_refused_while_the_node_is_being_emptied() {
    simulate(async {
        let cluster = with_instances().await;
        cluster.guests().injector().set_latency(Duration::from_secs(3));
        let workflow = start(&cluster, leave(SECOND)).await;
        let node = cluster.node(SECOND);
        cluster
            .wait_for_state("they leave", |state| !state.nodes[&node].displaced.is_empty())
            .await;
        let refused =
            cluster.client().start_workflow(come_back(SECOND), JobDefaults::default()).await;
        let error = format!("{:?}", refused.expect_err("a conflict"));
        assert!(error.contains("(node-maintenance, running) is unfinished"), "{error}");
        cluster.guests().injector().set_latency(Duration::ZERO);
        expect_status(&cluster, workflow, WorkflowStatus::Succeeded).await;
        run(&cluster, come_back(SECOND)).await;
        assert_eq!(names_on(&cluster, SECOND), NAMES);
    });
}

#[test]
fn the_instances_come_back_after_the_node_was_offline_and_the_master_crashed() {
    simulate(async {
        let mut cluster = with_instances().await;
        let workflow = start(&cluster, leave(SECOND)).await;
        let node = cluster.node(SECOND);
        cluster
            .wait_for_state("they leave", |state| !state.nodes[&node].displaced.is_empty())
            .await;
        let leader = cluster.leader().expect("one leads");
        cluster.restart(leader).await;
        expect_status(&cluster, workflow, WorkflowStatus::Succeeded).await;
        for offline in [true, false] {
            cluster
                .client()
                .run_ok(NodeSetParams { offline: Some(offline), ..ops::modify_node(SECOND) })
                .await;
        }
        run(&cluster, come_back(SECOND)).await;
        assert_eq!(names_on(&cluster, SECOND), NAMES);
    });
}

#[test]
fn a_maintenance_waits_for_a_daemon_that_restarts() {
    simulate(async {
        let mut cluster = with_instances().await;
        cluster.stop_announced(SECOND, AbsenceKind::DaemonStop).await;
        let workflow = start(&cluster, leave(SECOND)).await;
        cluster.restart(SECOND).await;
        expect_status(&cluster, workflow, WorkflowStatus::Succeeded).await;
        assert!(names_on(&cluster, SECOND).is_empty());
    });
}

#[test]
fn a_maintenance_gives_up_on_a_daemon_that_stays_down() {
    simulate(async {
        let mut cluster = with_instances().await;
        cluster.stop_announced(SECOND, AbsenceKind::DaemonStop).await;
        let workflow = start(&cluster, leave(SECOND)).await;
        let ended = expect_status(&cluster, workflow, WorkflowStatus::Failed).await;
        assert!(problem_text(&ended).contains("does not answer"), "{ended:?}");
        assert_eq!(names_on(&cluster, SECOND), NAMES);
    });
}

#[test]
fn the_master_hands_over_before_it_is_drained() {
    simulate(async {
        let cluster = with_three_voters().await;
        let master = cluster.leader().expect("one leads");
        cluster.client().run_ok(ops::create("local", master)).await;
        run(&cluster, leave(master)).await;
        assert_ne!(cluster.leader(), Some(master));
        assert_ne!(primary_of(&cluster, "local"), ops::node_name(master));
    });
}

#[test]
fn a_guest_keeps_its_home_through_the_maintenance_of_its_host() {
    simulate(async {
        let cluster = SimCluster::new(1, 4).await;
        let [home, host] = [SECOND, THIRD];
        cluster.client().run_ok(ops::create_diskless("web1", home)).await;
        run(&cluster, leave(home)).await;
        if primary_of(&cluster, "web1") != ops::node_name(host) {
            let mut migrate = ops::migrate("web1");
            migrate.target_node = Some(ops::node_name(host));
            cluster.client().run_ok(migrate).await;
        }
        for spec in [leave(host), come_back(home), come_back(host)] {
            run(&cluster, spec).await;
        }
        assert_eq!(primary_of(&cluster, "web1"), ops::node_name(home));
    });
}

#[test]
fn a_conflict_of_exclusion_tags_changes_nothing_unless_it_is_accepted() {
    simulate(async {
        let cluster = with_exclusive_guests().await;
        let workflow = start(&cluster, leave(THIRD)).await;
        let record = expect_status(&cluster, workflow, WorkflowStatus::Failed).await;
        assert_eq!(problem_text(&record), "these instances cannot migrate: db3");
        assert!(!is_drained(&cluster, THIRD));

        let accepting = leave_with(
            THIRD,
            DepartureRules { ignore_soft_errors: true, ..DepartureRules::default() },
        );
        let remark = plan(&cluster, accepting.clone()).await[0].departure.remark();
        assert_eq!(
            remark.as_deref(),
            Some("an instance with the same exclusion tag or rule keep_apart is there")
        );
        run(&cluster, accepting).await;
        assert_ne!(primary_of(&cluster, "db3"), ops::node_name(THIRD));
    });
}

#[test]
fn a_guest_that_was_stopped_for_the_maintenance_starts_again() {
    simulate(async {
        let cluster = with_instances().await;
        let rules = DepartureRules { stops: StopPolicy::AvoidCopies, ..DepartureRules::default() };
        run(&cluster, leave_with(SECOND, rules)).await;
        assert_eq!(names_on(&cluster, SECOND), ["local", "stopped"]);
        assert_eq!(count_guests(&cluster).await, 2);
        run(&cluster, come_back(SECOND)).await;
        assert_eq!(count_guests(&cluster).await, 3);
    });
}

#[test]
fn a_guest_that_was_suspended_for_the_maintenance_continues_after_a_reboot() {
    simulate(async {
        let mut cluster = with_instances().await;
        let local = cluster.client().find_instance_uuid("local").await.expect("it exists");
        let stops = StopPolicy::AvoidCopies;
        let rules = DepartureRules { stops, suspends: true, ignore_soft_errors: false };
        run(&cluster, leave_with(SECOND, rules)).await;
        assert!(cluster.state().instances[&local].suspension.is_some());
        cluster.lose_power(SECOND, None).await;
        cluster.restart(SECOND).await;
        run(&cluster, come_back(SECOND)).await;
        assert_eq!(count_guests(&cluster).await, 3);
        assert_eq!(cluster.guests().n_boots(local).await.expect("readable"), 1);
    });
}

#[test]
fn a_guest_that_its_user_has_shut_down_moves_and_stays_down() {
    simulate(async {
        let cluster = with_instances().await;
        for name in ["diskless", "local", "mirrored"] {
            let uuid = cluster.client().find_instance_uuid(name).await.expect("it exists");
            cluster.guests().user_shutdown(uuid).await.expect("shuts down");
            cluster
                .wait_for_state("it is noticed", |state| !state.should_run(&state.instances[&uuid]))
                .await;
        }
        run(&cluster, leave(SECOND)).await;
        assert_eq!(names_on(&cluster, SECOND), [""; 0]);
        assert!(
            cluster
                .state()
                .instances
                .values()
                .all(|instance| instance.admin_state == AdminState::Down)
        );
        assert_eq!(count_guests(&cluster).await, 0);
    });
}

#[test]
fn a_guest_that_a_queued_job_starts_leaves_too() {
    simulate(async {
        let cluster = with_instances().await;
        let startup = queue_start(&cluster, "stopped").await;
        let rules = DepartureRules { stops: StopPolicy::AvoidCopies, ..DepartureRules::default() };
        run(&cluster, leave_with(SECOND, rules)).await;
        assert!(!cluster.state().unfinished.contains(&startup), "it did not wait");
        assert_eq!(count_guests(&cluster).await, 2);
    });
}
