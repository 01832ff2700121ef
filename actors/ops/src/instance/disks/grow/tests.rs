//! Tests of OP_INSTANCE_GROW_DISK.

use gantry_model::config::{AdminState, Disk, DiskTemplate, InstancePolicy};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::FaultCode;
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::opcodes::{InstanceGrowDisk, OpCode, RebootType};
use gantry_model::units::MiB;

use crate::fixture::{Fixture, all_steps, instance, node_id};
use crate::samples::{grow, reboot, startup, with_mirrored};

/// Returns disk 1 of `web1`, which has 1024 MiB unless it is mirrored.
fn disk(fixture: &Fixture) -> &Disk {
    &fixture.instance().disks[1]
}

fn grow_to(size: u64) -> InstanceGrowDisk {
    InstanceGrowDisk { amount: MiB(size), absolute: true, ..grow() }
}

fn steps(fixture: &Fixture, op: InstanceGrowDisk) -> Vec<Step> {
    let op = op.into();
    let plan = fixture.check(&op).expect("not refused");
    all_steps(&op, &plan)
}

// covers: O49 L47
#[test]
fn the_locks_are_the_instance_and_its_nodes() {
    let locks = with_mirrored().locks(grow());
    assert_eq!(locks[0], ["cluster/BGL Hold(Shared)", "instance/web1 Hold(Exclusive)"]);
    let mut nodes = locks[1].clone();
    nodes.sort();
    let expected = ["node-res/node2", "node-res/node3", "node/node2", "node/node3"];
    assert_eq!(nodes, expected.map(|lock| format!("{lock} Hold(Exclusive)")));
}

// covers: O49 C80 I21
#[test]
fn a_disk_grows_by_an_amount_or_to_a_size() {
    for (op, size) in [(grow(), 2048), (grow_to(1500), 1500)] {
        let mut fixture = Fixture::with_running();
        fixture.run(op);
        let disk = disk(&fixture).clone();
        assert_eq!(disk.size, MiB(size));
        assert_eq!(fixture.nodes.sizes[&(node_id(2), disk.uuid)], MiB(size));
        assert_eq!(fixture.nodes.guest_disk_sizes[&disk.uuid], MiB(size));
        assert_eq!(fixture.instance().disks[0], instance().disks[0], "the other disk stays");
    }
}

// covers: H162
#[test]
fn only_a_running_guest_is_notified() {
    let last = |fixture: &Fixture| steps(fixture, grow()).pop().expect("one").name;
    assert_eq!(last(&Fixture::with_running()), "notify the guest of the new size of disk 1");
    assert_eq!(last(&Fixture::with_instance()), "record that disk 1 has grown");
}

/// Otherwise, repeating the command would add the amount again.
#[test]
fn once_the_disk_has_grown_the_job_does_not_fail() {
    let may_fail: Vec<bool> =
        steps(&with_mirrored(), grow()).iter().map(|step| step.may_fail).collect();
    assert_eq!(may_fail, [false, false, false, false, true, true]);
}

// covers: I21 L47
#[test]
fn both_replicas_grow_before_notifying_the_guest_and_sync_wait_is_optional() {
    let fixture = with_mirrored();
    let names = fixture.step_names(grow());
    let expected = [
        "record the new size of disk 1",
        "grow disk 1 on node node3",
        "grow disk 1 on node node2",
        "record that disk 1 has grown",
        "notify the guest of the new size of disk 1",
        "wait until disk 1 is in sync",
    ];
    assert_eq!(names, expected);
    let without_wait = fixture.step_names(InstanceGrowDisk { wait_for_sync: false, ..grow() });
    assert_eq!(without_wait, expected[..5]);
}

/// Asserts that no disk is larger than its configured size.
fn assert_recorded(fixture: &Fixture, after: &str) {
    for ((_, uuid), size) in &fixture.nodes.sizes {
        let mut disks = fixture.instance().disks.iter();
        let recorded = disks.find(|disk| disk.uuid == *uuid).expect("is on record").size;
        assert!(recorded >= *size, "after {after}: {recorded} on record, {size} on disk");
    }
}

// covers: I21
#[test]
fn configured_size_is_never_below_the_real_size() {
    let mut fixture = with_mirrored();
    for step in steps(&fixture, grow()) {
        fixture.execute(&step.action).expect("it can be done");
        assert_recorded(&fixture, &step.name);
    }
}

// covers: I21
#[test]
fn old_size_is_restored_if_no_replica_grew() {
    let mut fixture = with_mirrored();
    let before = disk(&fixture).size;
    let steps = steps(&fixture, grow());
    fixture.execute(&steps[0].action).expect("it can be done");
    assert!(steps[1].settles, "nothing is rolled back once a replica has grown");
    fixture.execute(steps[0].undo.as_ref().expect("it can be rolled back")).expect("rolled back");
    assert_eq!(disk(&fixture).size, before);
}

// covers: I21
#[test]
fn repeating_the_command_finishes_an_interrupted_growth() {
    let mut complete = with_mirrored();
    complete.run(grow());
    let size = disk(&complete).size;
    for retry in [grow(), grow_to(size.0)] {
        for n_done in 1..=3 {
            let mut fixture = with_mirrored();
            for step in &steps(&fixture, grow())[..n_done] {
                fixture.execute(&step.action).expect("it can be done");
            }
            fixture.run(retry.clone());
            assert_eq!(disk(&fixture).size, size, "after {n_done} steps");
            assert_eq!(fixture.nodes.sizes, complete.nodes.sizes, "after {n_done} steps");
        }
    }
}

#[test]
fn growing_to_the_current_size_leaves_the_config_unchanged() {
    let fixture = Fixture::with_running();
    let steps = steps(&fixture, grow_to(1024));
    assert!(steps.iter().all(|step| matches!(step.action, StepAction::Call { .. })), "{steps:?}");
    assert_eq!(steps.len(), 2);
}

// covers: O49 T88
#[test]
fn a_disk_never_shrinks() {
    let mut fixture = Fixture::with_instance();
    let text = "disk 1 is 1024 MiB and cannot shrink to 1023 MiB";
    assert_eq!(fixture.check_error(grow_to(1023)), (FaultCode::WrongInput, text.into()));
    // The real size exceeds the configured size.
    fixture.nodes.sizes.insert((node_id(2), disk(&fixture).uuid), MiB(1100));
    assert!(fixture.check_error(grow_to(1050)).1.starts_with("disk 1 is 1100 MiB"));
}

#[test]
fn wrong_arguments_are_refused_before_there_is_a_job() {
    let error_message = |op: InstanceGrowDisk| {
        let fault = crate::check_arguments(&op.into()).expect_err("refused");
        assert_eq!(fault.code, FaultCode::WrongInput);
        fault.message
    };
    let nothing = error_message(InstanceGrowDisk { amount: MiB(0), ..grow() });
    assert!(nothing.starts_with("amount 0 MiB must be 1 to"), "{nothing}");
    let too_much = error_message(InstanceGrowDisk { amount: MiB(u64::MAX), ..grow() });
    assert!(too_much.starts_with("amount "), "{too_much}");
    assert_eq!(error_message(InstanceGrowDisk { disk: 16, ..grow() }), "disk 16 must be 0 to 15");
}

// covers: I21
#[test]
fn impossible_growth_is_rejected_up_front() {
    let fixture = Fixture::with_instance();
    let text = "instance web1 has no disk 7; number of disks: 2";
    let missing = InstanceGrowDisk { disk: 7, ..grow() };
    assert_eq!(fixture.check_error(missing), (FaultCode::WrongInput, text.into()));
    let huge = InstanceGrowDisk { amount: MiB(64 * 1024 * 1024), ..grow() };
    assert!(fixture.check_error(huge).1.starts_with("disk 1 would be 67109888 MiB; the max"));
    let mut gone = Fixture::with_instance();
    gone.nodes.sizes.clear();
    assert_eq!(
        gone.check_error(grow()).1,
        "disk 1 does not exist: there is no file /srv/disks/web1/1 on node node2"
    );
    let mut offline = with_mirrored();
    offline.change_node(3, |node| node.offline = true);
    let text = "secondary node node3 of instance web1 is offline";
    assert_eq!(offline.check_error(grow()).1, text);
}

// covers: D58
#[test]
fn every_replica_needs_free_space_for_the_growth() {
    let mut fixture = with_mirrored();
    fixture.storage_free = MiB(1024);
    assert!(fixture.check(&grow().into()).is_ok());
    fixture.storage_free = MiB(1023);
    let text = "not enough free space on node node2 for disk 1: needed 1024 MiB, free 1023 MiB";
    assert_eq!(fixture.check_error(grow()), (FaultCode::InsufficientResources, text.into()));
    // The replica on node 2 has already grown, but the one on node 3 has not.
    let uuid = disk(&fixture).uuid;
    let size = MiB(disk(&fixture).size.0 + 1024);
    fixture.nodes.sizes.insert((node_id(2), uuid), size);
    assert!(fixture.check_error(grow()).1.contains("on node node3"));
}

// covers: P7
#[test]
fn policy_is_checked_only_for_the_new_size() {
    let mut fixture = Fixture::with_instance();
    // The instance has no NIC, which also violates the policy.
    fixture.change_cluster(|cluster| {
        cluster.policy = InstancePolicy::new(vec![DiskTemplate::File]);
        cluster.policy.bounds[0].max.disk_size = 1500;
    });
    let (code, text) = fixture.check_error(grow());
    assert_eq!(code, FaultCode::PolicyViolation);
    assert!(text.contains("disk-size/1 value 2048") && !text.contains("nic-count"), "{text}");
    assert!(fixture.check(&grow_to(1500).into()).is_ok());
    let ignoring = InstanceGrowDisk { ignore_ipolicy: true, ..grow() };
    let message = steps(&fixture, ignoring).remove(0).log_message.expect("a warning");
    assert!(
        message.starts_with(" - WARNING: the instance policy does not allow this"),
        "{message}"
    );
}

#[test]
fn an_instance_that_is_marked_down_keeps_its_state() {
    let mut fixture = Fixture::with_instance();
    fixture.run(grow());
    assert_eq!(fixture.instance().admin_state, AdminState::Down);
}

// covers: D59
#[test]
fn added_space_is_wiped_before_the_guest_sees_it() {
    let mut fixture = Fixture::with_running();
    fixture.change_cluster(|cluster| cluster.settings.prealloc_wipe_disks = true);
    let names: Vec<String> =
        steps(&fixture, grow_to(1029)).into_iter().map(|step| step.name).collect();
    let expected = [
        "wipe disk 1 from offset 1024 MiB",
        "record that disk 1 has grown",
        "notify the guest of the new size of disk 1",
    ];
    assert_eq!(names[2..], expected);
}

/// Starts growing disk 1 from 1024 to 1026 MiB and stops after `n_done` steps.
fn interrupt_growth(mut fixture: Fixture, n_done: usize) -> Fixture {
    fixture.change_cluster(|cluster| cluster.settings.prealloc_wipe_disks = true);
    for step in &steps(&fixture, grow_to(1026))[..n_done] {
        fixture.execute(&step.action).expect("it can be done");
    }
    fixture
}

fn wipe_offsets(fixture: &Fixture, op: impl Into<OpCode>) -> Vec<String> {
    let names = fixture.step_names(op).into_iter();
    names.filter_map(|name| Some(name.strip_prefix("wipe disk 1 from offset ")?.into())).collect()
}

#[test]
fn repeating_the_command_wipes_the_space_of_an_interrupted_growth() {
    let fixture = interrupt_growth(Fixture::with_instance(), 2);
    assert_eq!(wipe_offsets(&fixture, InstanceGrowDisk { amount: MiB(2), ..grow() }), ["1024 MiB"]);
}

#[test]
fn the_next_start_finishes_an_interrupted_growth() {
    for n_done in 1..=3 {
        let mut fixture = interrupt_growth(Fixture::with_instance(), n_done);
        assert_eq!(wipe_offsets(&fixture, startup()), ["1024 MiB"]);
        fixture.run(startup());
        assert_eq!(disk(&fixture).growth, None);
        assert_eq!(fixture.nodes.sizes[&(node_id(2), disk(&fixture).uuid)], MiB(1026));
    }
}

#[test]
fn space_that_a_guest_may_have_used_is_never_wiped() {
    let mut fixture = interrupt_growth(Fixture::with_instance(), 2);
    let change =
        InstanceChange::Start { epoch: fixture.instance().run_epoch.next(), remember: false };
    let start = ConfigDelta::InstanceChange { instance: instance().uuid, expected: None, change };
    fixture.execute(&StepAction::change(start)).expect("recorded");
    assert_eq!(wipe_offsets(&fixture, grow_to(1026)), [""; 0]);
    assert_eq!(wipe_offsets(&fixture, startup()), [""; 0]);
}

#[test]
fn reboot_is_rejected_during_an_unfinished_growth() {
    let error = interrupt_growth(Fixture::with_running(), 2).check_error(reboot(RebootType::Hard));
    assert!(error.1.ends_with("`gnt-instance grow-disk --absolute web1 1 1026m`"), "{error:?}");
}
