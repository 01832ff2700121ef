//! Tests of OP_INSTANCE_FAILOVER.

use gantry_model::config::{AdminState, DiskTemplate, MirrorRole};
use gantry_model::errors::FaultCode;
use gantry_model::opcodes::OpCode;
use gantry_model::rpc::facts::Fact;

use super::*;
use crate::rig::{Rig, all_steps, node_id, node_name};
use crate::samples::{failover, with_dead_node, with_mirrored, with_mirrored_down};

fn said(rig: &Rig, op: InstanceFailover) -> String {
    let op = OpCode::from(op);
    let plan = rig.check(&op).expect("not refused");
    let lines: Vec<String> = all_steps(&op, &plan).into_iter().filter_map(|s| s.says).collect();
    lines.join("\n")
}

/// Returns the primary and secondary nodes of `web1`, and the node on which its guest runs.
fn places(rig: &Rig) -> (NodeUuid, Option<NodeUuid>, Option<NodeUuid>) {
    let instance = rig.instance();
    (instance.primary, instance.secondary, rig.nodes.places.get(&instance.uuid).copied())
}

// covers: O40 I19 S88 D88
#[test]
fn the_nodes_change_their_parts_and_the_guest_runs_on_the_new_one() {
    let mut rig = with_mirrored();
    assert_eq!(
        said(&rig, failover()),
        "* checking disk consistency between source and target\n\
         * shutting down instance on source node\n\
         * deactivating the instance's disks on source node\n\
         * activating the instance's disks on target node node3\n\
         * starting the instance on the target node node3"
    );
    rig.run(failover());
    assert_eq!(places(&rig), (node_id(3), Some(node_id(2)), Some(node_id(3))));
    let disk = rig.instance().disks[0].uuid;
    assert_eq!(rig.nodes.disks[&(node_id(2), disk)], Some(MirrorRole::Secondary));
    rig.run(failover());
    assert_eq!(places(&rig), (node_id(2), Some(node_id(3)), Some(node_id(2))), "and back");
}

// covers: I19
#[test]
fn what_is_down_stays_down() {
    let mut rig = with_mirrored_down();
    let lines = said(&rig, failover());
    assert!(lines.contains("* checking disk consistency between source and target"));
    rig.run(failover());
    assert_eq!(places(&rig), (node_id(3), Some(node_id(2)), None));
    assert_eq!(rig.instance().admin_state, AdminState::Down);
}

// covers: S87 I19
#[test]
fn a_node_that_is_offline_and_does_not_answer_counts_as_dead() {
    let mut rig = with_dead_node();
    let lines = said(&rig, failover());
    let warning = " - WARNING: Could not shutdown instance web1 on node node2, proceeding anyway; \
                   please make sure node node2 is down; error details: Node is marked offline";
    assert!(lines.contains(warning), "{lines}");
    rig.run(failover());
    assert_eq!(places(&rig), (node_id(3), Some(node_id(2)), Some(node_id(3))));
}

// covers: I19 S87
#[test]
fn a_node_that_is_marked_offline_and_answers_stops_the_guest_first() {
    let mut rig = with_mirrored();
    rig.change_node(2, |node| node.offline = true);
    let names = rig.step_names(failover());
    let at = |step: &str| names.iter().position(|name| name == step);
    let stop = at("stop instance web1").expect("it is stopped");
    assert!(at("start instance web1").is_some_and(|start| stop < start), "{names:?}");
    rig.run(failover());
    assert_eq!(places(&rig), (node_id(3), Some(node_id(2)), Some(node_id(3))));
}

// covers: I19 S87
#[test]
fn a_node_that_is_only_silent_may_still_run_it() {
    let mut rig = with_mirrored();
    let op = OpCode::from(failover());
    let mut facts = rig.facts(&op).expect("they can be named");
    for (node, _, fact) in &mut facts.answers {
        if *node == node_id(2) {
            *fact = Fact::Unreachable { reason: "no answer".into() };
        }
    }
    let fault = crate::check(&op, &rig.state, &facts).expect_err("refused");
    assert_eq!(fault.code, FaultCode::EnvironmentError);
    assert!(fault.message.contains("gnt-node modify --offline yes node2"), "{}", fault.message);
    rig.change_node(3, |node| node.offline = true);
    let text = "Can't use offline node: node3".to_owned();
    assert_eq!(rig.refusal(failover()), (FaultCode::WrongState, text));
}

// covers: I19 D88
#[test]
fn disks_that_lack_something_are_used_only_when_that_is_said() {
    let mut rig = with_dead_node();
    rig.in_sync = false;
    let (code, text) = rig.refusal(failover());
    assert_eq!(code, FaultCode::WrongState);
    assert!(text.starts_with("Disk 0 is degraded on target node, aborting failover"), "{text}");
    let op = InstanceFailover { ignore_consistency: true, ..failover() };
    let names = rig.step_names(op.clone());
    let at = |step: &str| names.iter().position(|name| name.starts_with(step)).expect(step);
    assert!(at("use disk 0 even if outdated") < at("assign the instance"), "{names:?}");
    rig.run(op);
    assert!(rig.nodes.guests.contains_key(&rig.instance().uuid));
}

// covers: I19 S86
#[test]
fn where_to_depends_on_the_disks() {
    let file = Rig::with_running();
    let text = "Instance's disk layout 'file' does not allow failovers".to_owned();
    assert_eq!(file.refusal(failover()), (FaultCode::WrongState, text));
    let elsewhere =
        |number| InstanceFailover { target_node: Some(node_name(number)), ..failover() };
    let (code, text) = with_mirrored().refusal(elsewhere(1));
    assert_eq!(code, FaultCode::WrongInput);
    assert!(text.contains("cannot be failed over to arbitrary nodes"), "{text}");
    let mut shared = Rig::with_instance();
    let mut instance = shared.instance().clone();
    instance.disk_template = DiskTemplate::Diskless;
    instance.disks.clear();
    shared.nodes.disks.clear();
    shared.state.instances.insert(instance.uuid, instance.into());
    shared.run(elsewhere(3));
    assert_eq!(places(&shared), (node_id(3), None, None));
    let text = "Cannot migrate instance web1 to its primary (node3)";
    assert_eq!(shared.refusal(elsewhere(3)).1, text);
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
fn replicas_that_sleep_since_a_boot_of_the_old_node_wake_first() {
    let mut rig = with_mirrored();
    let n_awake = rig.step_names(failover()).len();
    rig.nodes.lose_power(node_id(2));
    for ((node, _), role) in &mut rig.nodes.disks {
        *role = role.filter(|_| *node != node_id(2));
    }
    let n_disks = rig.instance().disks.len();
    assert_eq!(rig.step_names(failover()).len(), n_awake + n_disks);
    let plan = rig.check(&failover().into()).expect("not refused");
    for step in &all_steps(&failover().into(), &plan)[..n_disks] {
        rig.act(&step.act).expect("it can be done");
    }
    let here = rig.nodes.disks.iter().filter(|((node, _), _)| *node == node_id(2));
    assert!(here.into_iter().all(|(_, role)| *role == Some(MirrorRole::Secondary)));
    rig.run(failover());
    assert_eq!(places(&rig), (node_id(3), Some(node_id(2)), Some(node_id(3))));
}

#[test]
fn an_outdated_replica_can_be_accepted_if_the_storage_of_the_old_node_has_failed() {
    let mut rig = with_mirrored_down();
    rig.troubles.insert(node_id(2), gantry_model::config::ReplicaTrouble::StorageFailed);
    let steps = rig.step_names(InstanceFailover { ignore_consistency: true, ..failover() });
    assert!(steps.iter().any(|step| step == "use disk 0 even if outdated"), "{steps:?}");
    assert!(steps.iter().all(|step| !step.contains("in sync")), "{steps:?}");
}

/// Sets up a source node that has rebooted and lost the storage of disk 0.
fn with_one_disk_lost() -> (Rig, Facts) {
    let mut rig = with_mirrored_down();
    rig.nodes.disks.iter_mut().filter(|(at, _)| at.0 == node_id(2)).for_each(|it| *it.1 = None);
    let mut facts = rig.facts(&failover().into()).expect("they can be named");
    for (node, query, fact) in &mut facts.answers {
        if let (FactQuery::Mirror(disk), Fact::Mirror(state)) = (query, fact) {
            let is_lost = *node == node_id(2) && disk.index == 0;
            state.trouble = is_lost.then_some(gantry_model::config::ReplicaTrouble::StorageFailed);
        }
    }
    (rig, facts)
}

#[test]
fn a_disk_that_is_intact_is_compared_beside_one_that_is_lost() {
    let (rig, facts) = with_one_disk_lost();
    let plan = failover().check(&rig.state, &facts).expect("not refused");
    let steps = failover().steps(&plan, &[]).into_iter().map(|step| step.name);
    let confirmed: Vec<_> = steps.filter(|name| name.starts_with("confirm")).collect();
    assert_eq!(confirmed, ["confirm the connection of the primary replica of disk 1"]);
}

#[test]
fn a_replica_that_was_not_running_does_not_silently_replace_a_lost_one() {
    let (rig, mut facts) = with_one_disk_lost();
    for (_, _, fact) in &mut facts.answers {
        if let Fact::Mirror(state) = fact {
            state.role = None;
        }
    }
    let fault = failover().check(&rig.state, &facts).err().expect("refused");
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
