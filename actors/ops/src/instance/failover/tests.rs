//! Tests of OP_INSTANCE_FAILOVER.

use gantry_model::config::{AdminState, DiskTemplate, MirrorRole};
use gantry_model::errors::FaultCode;
use gantry_model::opcodes::OpCode;
use gantry_model::rpc::facts::Fact;

use super::*;
use crate::fixture::{Fixture, all_steps, node_id, node_name};
use crate::samples::{failover, with_dead_node, with_mirrored, with_mirrored_down};

fn job_log(fixture: &Fixture, op: InstanceFailover) -> String {
    let op = OpCode::from(op);
    let plan = fixture.check(&op).expect("not refused");
    let lines: Vec<String> =
        all_steps(&op, &plan).into_iter().filter_map(|step| step.log_message).collect();
    lines.join("\n")
}

/// Returns the primary and secondary nodes of `web1`, and the node on which its guest runs.
fn placement(fixture: &Fixture) -> (NodeUuid, Option<NodeUuid>, Option<NodeUuid>) {
    let instance = fixture.instance();
    (instance.primary, instance.secondary, fixture.nodes.guest_nodes.get(&instance.uuid).copied())
}

// covers: O40 I19 S88 D88
#[test]
fn nodes_swap_roles_and_the_guest_runs_on_the_new_primary() {
    let mut fixture = with_mirrored();
    assert_eq!(
        job_log(&fixture, failover()),
        "* checking disk consistency between source and target\n\
         * shutting down instance on source node\n\
         * deactivating the instance's disks on source node\n\
         * activating the instance's disks on target node node3\n\
         * starting the instance on the target node node3"
    );
    fixture.run(failover());
    assert_eq!(placement(&fixture), (node_id(3), Some(node_id(2)), Some(node_id(3))));
    let disk = fixture.instance().disks[0].uuid;
    assert_eq!(fixture.nodes.disks[&(node_id(2), disk)], Some(MirrorRole::Secondary));
    fixture.run(failover());
    assert_eq!(placement(&fixture), (node_id(2), Some(node_id(3)), Some(node_id(2))), "and back");
}

#[test]
fn failovers_from_a_dead_node_share_its_locks() {
    let locks = with_dead_node().locks(failover()).concat();
    for (node, mode) in [("node2", "Shared"), ("node3", "Exclusive")] {
        let modes = locks.iter().filter(|lock| lock.contains(node)).map(|lock| lock.contains(mode));
        assert_eq!(modes.collect::<Vec<_>>(), [true, true], "{locks:?}");
    }
}

// covers: I19
#[test]
fn stopped_instance_stays_stopped() {
    let mut fixture = with_mirrored_down();
    let lines = job_log(&fixture, failover());
    assert!(lines.contains("* checking disk consistency between source and target"));
    fixture.run(failover());
    assert_eq!(placement(&fixture), (node_id(3), Some(node_id(2)), None));
    assert_eq!(fixture.instance().admin_state, AdminState::Down);
}

// covers: S87 I19
#[test]
fn a_node_that_is_offline_and_does_not_answer_counts_as_dead() {
    let mut fixture = with_dead_node();
    let lines = job_log(&fixture, failover());
    let warning = " - WARNING: Could not shutdown instance web1 on node node2, proceeding anyway; \
                   please make sure node node2 is down; error details: Node is marked offline";
    assert!(lines.contains(warning), "{lines}");
    fixture.run(failover());
    assert_eq!(placement(&fixture), (node_id(3), Some(node_id(2)), Some(node_id(3))));
}

// covers: I19 S87
#[test]
fn a_node_that_is_marked_offline_and_answers_stops_the_guest_first() {
    let mut fixture = with_mirrored();
    fixture.change_node(2, |node| node.offline = true);
    let names = fixture.step_names(failover());
    let position = |step: &str| names.iter().position(|name| name == step);
    let stop = position("stop instance web1").expect("it is stopped");
    assert!(position("start instance web1").is_some_and(|start| stop < start), "{names:?}");
    fixture.run(failover());
    assert_eq!(placement(&fixture), (node_id(3), Some(node_id(2)), Some(node_id(3))));
}

// covers: I19 S87
#[test]
fn unreachable_source_must_be_marked_offline_first() {
    let mut fixture = with_mirrored();
    let op = OpCode::from(failover());
    let mut facts = fixture.collect_facts(&op).expect("the queries can be built");
    for (node, _, fact) in &mut facts.answers {
        if *node == node_id(2) {
            *fact = Fact::Unreachable { reason: "no answer".into() };
        }
    }
    let fault = crate::check(&op, &fixture.state, &facts).expect_err("refused");
    assert_eq!(fault.code, FaultCode::EnvironmentError);
    assert!(fault.message.contains("gnt-node modify --offline yes node2"), "{}", fault.message);
    fixture.change_node(3, |node| node.offline = true);
    let text = "Can't use offline node: node3".to_owned();
    assert_eq!(fixture.check_error(failover()), (FaultCode::WrongState, text));
}

// covers: I19 D88
#[test]
fn degraded_disks_require_ignore_consistency() {
    let mut fixture = with_dead_node();
    fixture.in_sync = false;
    let (code, text) = fixture.check_error(failover());
    assert_eq!(code, FaultCode::WrongState);
    assert!(text.starts_with("Disk 0 is degraded on target node, aborting failover"), "{text}");
    let op = InstanceFailover { ignore_consistency: true, ..failover() };
    let names = fixture.step_names(op.clone());
    let position = |step: &str| names.iter().position(|name| name.starts_with(step)).expect(step);
    assert!(position("use disk 0 even if outdated") < position("assign the instance"), "{names:?}");
    fixture.run(op);
    assert!(fixture.nodes.guests.contains_key(&fixture.instance().uuid));
}

// covers: I19 S86
#[test]
fn allowed_targets_depend_on_the_disk_template() {
    let file = Fixture::with_running();
    let text = "Instance's disk layout 'file' does not allow failovers".to_owned();
    assert_eq!(file.check_error(failover()), (FaultCode::WrongState, text));
    let failover_to =
        |number| InstanceFailover { target_node: Some(node_name(number)), ..failover() };
    let (code, text) = with_mirrored().check_error(failover_to(1));
    assert_eq!(code, FaultCode::WrongInput);
    assert!(text.contains("cannot be failed over to arbitrary nodes"), "{text}");
    let mut shared = Fixture::with_instance();
    let mut instance = shared.instance().clone();
    instance.disk_template = DiskTemplate::Diskless;
    instance.disks.clear();
    shared.nodes.disks.clear();
    shared.state.instances.insert(instance.uuid, instance.into());
    shared.run(failover_to(3));
    assert_eq!(placement(&shared), (node_id(3), None, None));
    let text = "Cannot migrate instance web1 to its primary (node3)";
    assert_eq!(shared.check_error(failover_to(3)).1, text);
}

// covers: L13 O40
#[test]
fn both_nodes_are_locked() {
    let locks = with_mirrored().locks(failover());
    assert_eq!(locks.len(), 2, "{locks:?}");
    assert_eq!(locks[1].len(), 4, "{locks:?}");
    assert!(locks[1].iter().all(|lock| lock.ends_with("Hold(Exclusive)")), "{locks:?}");
}

// covers: I19 D88
#[test]
fn replicas_inactive_since_a_source_reboot_are_activated_first() {
    let mut fixture = with_mirrored();
    let n_steps_when_active = fixture.step_names(failover()).len();
    fixture.nodes.lose_power(node_id(2));
    for ((node, _), role) in &mut fixture.nodes.disks {
        *role = role.filter(|_| *node != node_id(2));
    }
    let n_disks = fixture.instance().disks.len();
    assert_eq!(fixture.step_names(failover()).len(), n_steps_when_active + n_disks);
    let plan = fixture.check(&failover().into()).expect("not refused");
    for step in &all_steps(&failover().into(), &plan)[..n_disks] {
        fixture.execute(&step.action).expect("it can be done");
    }
    let source_replicas = fixture.nodes.disks.iter().filter(|((node, _), _)| *node == node_id(2));
    assert!(source_replicas.into_iter().all(|(_, role)| *role == Some(MirrorRole::Secondary)));
    fixture.run(failover());
    assert_eq!(placement(&fixture), (node_id(3), Some(node_id(2)), Some(node_id(3))));
}

#[test]
fn an_outdated_replica_can_be_accepted_if_the_storage_of_the_old_node_has_failed() {
    let mut fixture = with_mirrored_down();
    fixture
        .replica_problems
        .insert(node_id(2), gantry_model::config::ReplicaProblem::StorageFailed);
    let steps = fixture.step_names(InstanceFailover { ignore_consistency: true, ..failover() });
    assert!(steps.iter().any(|step| step == "use disk 0 even if outdated"), "{steps:?}");
    assert!(steps.iter().all(|step| !step.contains("in sync")), "{steps:?}");
}

/// Sets up a source node that has rebooted and lost the storage of disk 0.
fn with_one_disk_lost() -> (Fixture, Facts) {
    let mut fixture = with_mirrored_down();
    for ((node, _), role) in &mut fixture.nodes.disks {
        if *node == node_id(2) {
            *role = None;
        }
    }
    let mut facts = fixture.collect_facts(&failover().into()).expect("the queries can be built");
    for (node, query, fact) in &mut facts.answers {
        if let (FactQuery::Mirror(disk), Fact::Mirror(state)) = (query, fact) {
            let is_lost = *node == node_id(2) && disk.index == 0;
            state.trouble = is_lost.then_some(gantry_model::config::ReplicaProblem::StorageFailed);
        }
    }
    (fixture, facts)
}

#[test]
fn intact_disk_is_confirmed_even_if_another_is_lost() {
    let (fixture, facts) = with_one_disk_lost();
    let plan = failover().check(&fixture.state, &facts).expect("not refused");
    let steps = failover().steps(&plan, &[]).into_iter().map(|step| step.name);
    let confirmed: Vec<_> = steps.filter(|name| name.starts_with("confirm")).collect();
    assert_eq!(confirmed, ["confirm the connection of the primary replica of disk 1"]);
}

#[test]
fn a_replica_that_was_not_running_does_not_silently_replace_a_lost_one() {
    let (fixture, mut facts) = with_one_disk_lost();
    for (_, _, fact) in &mut facts.answers {
        if let Fact::Mirror(state) = fact {
            state.role = None;
        }
    }
    let fault = failover().check(&fixture.state, &facts).err().expect("refused");
    assert!(fault.message.contains("may have missed writes"), "{}", fault.message);
}

#[test]
fn the_primary_node_confirms_its_link_before_and_after_the_guest_stops() {
    let names = with_mirrored().step_names(failover());
    let mut verbs: Vec<_> = names.iter().filter_map(|name| name.split(' ').next()).collect();
    verbs.retain(|verb| ["confirm", "stop"].contains(verb));
    verbs.dedup();
    assert_eq!(verbs, ["confirm", "stop", "confirm"]);
}
