//! Tests of OP_INSTANCE_GROW_DISK.

use gantry_model::config::{AdminState, Disk, DiskTemplate, InstancePolicy};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::FaultCode;
use gantry_model::jobs::steps::{Act, Step};
use gantry_model::opcodes::{InstanceGrowDisk, OpCode, RebootType};
use gantry_model::units::MiB;

use crate::rig::{Rig, all_steps, instance, node_id};
use crate::samples::{grow, reboot, startup, with_mirrored};

/// Returns disk 1 of `web1`, which has 1024 MiB unless it is mirrored.
fn disk(rig: &Rig) -> &Disk {
    &rig.instance().disks[1]
}

fn to(size: u64) -> InstanceGrowDisk {
    InstanceGrowDisk { amount: MiB(size), absolute: true, ..grow() }
}

fn steps(rig: &Rig, op: InstanceGrowDisk) -> Vec<Step> {
    let op = op.into();
    let plan = rig.check(&op).expect("not refused");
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
    for (op, size) in [(grow(), 2048), (to(1500), 1500)] {
        let mut rig = Rig::with_running();
        rig.run(op);
        let disk = disk(&rig).clone();
        assert_eq!(disk.size, MiB(size));
        assert_eq!(rig.nodes.sizes[&(node_id(2), disk.uuid)], MiB(size));
        assert_eq!(rig.nodes.seen_sizes[&disk.uuid], MiB(size));
        assert_eq!(rig.instance().disks[0], instance().disks[0], "the other disk stays");
    }
}

// covers: H162
#[test]
fn only_a_running_guest_is_told() {
    let last = |rig: &Rig| steps(rig, grow()).pop().expect("one").name;
    assert_eq!(last(&Rig::with_running()), "notify the guest of the new size of disk 1");
    assert_eq!(last(&Rig::with_instance()), "record that disk 1 has grown");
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
fn both_replicas_grow_before_the_guest_is_told_and_are_waited_for_unless_told_not_to() {
    let rig = with_mirrored();
    let names = rig.step_names(grow());
    let expected = [
        "record the new size of disk 1",
        "grow disk 1 on node node3",
        "grow disk 1 on node node2",
        "record that disk 1 has grown",
        "notify the guest of the new size of disk 1",
        "wait until disk 1 is in sync",
    ];
    assert_eq!(names, expected);
    let at_once = rig.step_names(InstanceGrowDisk { wait_for_sync: false, ..grow() });
    assert_eq!(at_once, expected[..5]);
}

/// Asserts that no disk is larger than its configured size.
fn assert_recorded(rig: &Rig, after: &str) {
    for ((_, uuid), size) in &rig.nodes.sizes {
        let mut disks = rig.instance().disks.iter();
        let recorded = disks.find(|disk| disk.uuid == *uuid).expect("is on record").size;
        assert!(recorded >= *size, "after {after}: {recorded} on record, {size} on disk");
    }
}

// covers: I21
#[test]
fn the_configuration_never_says_less_than_what_is_on_disk() {
    let mut rig = with_mirrored();
    for step in steps(&rig, grow()) {
        rig.act(&step.act).expect("it can be done");
        assert_recorded(&rig, &step.name);
    }
}

// covers: I21
#[test]
fn if_no_disk_could_grow_the_old_size_is_on_record_again() {
    let mut rig = with_mirrored();
    let before = disk(&rig).size;
    let steps = steps(&rig, grow());
    rig.act(&steps[0].act).expect("it can be done");
    assert!(steps[1].settles, "from the first disk that has grown on nothing is rolled back");
    rig.act(steps[0].undo.as_ref().expect("it can be rolled back")).expect("rolled back");
    assert_eq!(disk(&rig).size, before);
}

// covers: I21
#[test]
fn the_same_command_finishes_what_has_failed_halfway() {
    let mut complete = with_mirrored();
    complete.run(grow());
    let size = disk(&complete).size;
    for again in [grow(), to(size.0)] {
        for n_done in 1..=3 {
            let mut rig = with_mirrored();
            for step in &steps(&rig, grow())[..n_done] {
                rig.act(&step.act).expect("it can be done");
            }
            rig.run(again.clone());
            assert_eq!(disk(&rig).size, size, "after {n_done} steps");
            assert_eq!(rig.nodes.sizes, complete.nodes.sizes, "after {n_done} steps");
        }
    }
}

#[test]
fn a_size_that_the_disk_has_is_only_told_again() {
    let rig = Rig::with_running();
    let steps = steps(&rig, to(1024));
    assert!(steps.iter().all(|step| matches!(step.act, Act::Call { .. })), "{steps:?}");
    assert_eq!(steps.len(), 2);
}

// covers: O49 T88
#[test]
fn a_disk_never_shrinks() {
    let mut rig = Rig::with_instance();
    let text = "disk 1 is 1024 MiB and cannot shrink to 1023 MiB";
    assert_eq!(rig.refusal(to(1023)), (FaultCode::WrongInput, text.into()));
    // The real size exceeds the configured size.
    rig.nodes.sizes.insert((node_id(2), disk(&rig).uuid), MiB(1100));
    assert!(rig.refusal(to(1050)).1.starts_with("disk 1 is 1100 MiB"));
}

#[test]
fn wrong_arguments_are_refused_before_there_is_a_job() {
    let refusal = |op: InstanceGrowDisk| {
        let fault = crate::arguments(&op.into()).expect_err("refused");
        assert_eq!(fault.code, FaultCode::WrongInput);
        fault.message
    };
    let nothing = refusal(InstanceGrowDisk { amount: MiB(0), ..grow() });
    assert!(nothing.starts_with("amount 0 MiB must be 1 to"), "{nothing}");
    let too_much = refusal(InstanceGrowDisk { amount: MiB(u64::MAX), ..grow() });
    assert!(too_much.starts_with("amount "), "{too_much}");
    assert_eq!(refusal(InstanceGrowDisk { disk: 16, ..grow() }), "disk 16 must be 0 to 15");
}

// covers: I21
#[test]
fn what_cannot_grow_is_refused_before_anything_happens() {
    let rig = Rig::with_instance();
    let text = "instance web1 has no disk 7; number of disks: 2";
    let missing = InstanceGrowDisk { disk: 7, ..grow() };
    assert_eq!(rig.refusal(missing), (FaultCode::WrongInput, text.into()));
    let huge = InstanceGrowDisk { amount: MiB(64 * 1024 * 1024), ..grow() };
    assert!(rig.refusal(huge).1.starts_with("disk 1 would be 67109888 MiB; the max"));
    let mut gone = Rig::with_instance();
    gone.nodes.sizes.clear();
    assert_eq!(
        gone.refusal(grow()).1,
        "disk 1 does not exist: there is no file /srv/disks/web1/1 on node node2"
    );
    let mut offline = with_mirrored();
    offline.change_node(3, |node| node.offline = true);
    let text = "secondary node node3 of instance web1 is offline";
    assert_eq!(offline.refusal(grow()).1, text);
}

// covers: D58
#[test]
fn every_node_with_a_replica_needs_free_space_for_what_is_added() {
    let mut rig = with_mirrored();
    rig.storage_free = MiB(1024);
    assert!(rig.check(&grow().into()).is_ok());
    rig.storage_free = MiB(1023);
    let text = "not enough free space on node node2 for disk 1: needed 1024 MiB, free 1023 MiB";
    assert_eq!(rig.refusal(grow()), (FaultCode::InsufficientResources, text.into()));
    // The replica on node 2 has already grown, but the one on node 3 has not.
    let uuid = disk(&rig).uuid;
    let size = MiB(disk(&rig).size.0 + 1024);
    rig.nodes.sizes.insert((node_id(2), uuid), size);
    assert!(rig.refusal(grow()).1.contains("on node node3"));
}

// covers: P7
#[test]
fn the_policy_is_asked_about_the_new_size_only() {
    let mut rig = Rig::with_instance();
    // The instance has no NIC, which also violates the policy.
    rig.change_cluster(|cluster| {
        cluster.policy = InstancePolicy::new(vec![DiskTemplate::File]);
        cluster.policy.bounds[0].max.disk_size = 1500;
    });
    let (code, text) = rig.refusal(grow());
    assert_eq!(code, FaultCode::PolicyViolation);
    assert!(text.contains("disk-size/1 value 2048") && !text.contains("nic-count"), "{text}");
    assert!(rig.check(&to(1500).into()).is_ok());
    let ignoring = InstanceGrowDisk { ignore_ipolicy: true, ..grow() };
    let says = steps(&rig, ignoring).remove(0).says.expect("it says so");
    assert!(says.starts_with(" - WARNING: the instance policy does not allow this"), "{says}");
}

#[test]
fn an_instance_that_is_marked_down_keeps_its_state() {
    let mut rig = Rig::with_instance();
    rig.run(grow());
    assert_eq!(rig.instance().admin_state, AdminState::Down);
}

// covers: D59
#[test]
fn what_is_added_is_wiped_before_the_guest_sees_it() {
    let mut rig = Rig::with_running();
    rig.change_cluster(|cluster| cluster.settings.prealloc_wipe_disks = true);
    let names: Vec<String> = steps(&rig, to(1029)).into_iter().map(|step| step.name).collect();
    let expected = [
        "wipe disk 1 from offset 1024 MiB",
        "record that disk 1 has grown",
        "notify the guest of the new size of disk 1",
    ];
    assert_eq!(names[2..], expected);
}

/// Starts growing disk 1 from 1024 to 1026 MiB and stops after `n_done` steps.
fn interrupted(mut rig: Rig, n_done: usize) -> Rig {
    rig.change_cluster(|cluster| cluster.settings.prealloc_wipe_disks = true);
    for step in &steps(&rig, to(1026))[..n_done] {
        rig.act(&step.act).expect("it can be done");
    }
    rig
}

fn wiped(rig: &Rig, op: impl Into<OpCode>) -> Vec<String> {
    let names = rig.step_names(op).into_iter();
    names.filter_map(|name| Some(name.strip_prefix("wipe disk 1 from offset ")?.into())).collect()
}

#[test]
fn the_same_command_wipes_what_an_interrupted_growth_has_added() {
    let rig = interrupted(Rig::with_instance(), 2);
    assert_eq!(wiped(&rig, InstanceGrowDisk { amount: MiB(2), ..grow() }), ["1024 MiB"]);
}

#[test]
fn the_next_start_finishes_an_interrupted_growth() {
    for n_done in 1..=3 {
        let mut rig = interrupted(Rig::with_instance(), n_done);
        assert_eq!(wiped(&rig, startup()), ["1024 MiB"]);
        rig.run(startup());
        assert_eq!(disk(&rig).growth, None);
        assert_eq!(rig.nodes.sizes[&(node_id(2), disk(&rig).uuid)], MiB(1026));
    }
}

#[test]
fn space_that_a_guest_may_have_used_is_never_wiped() {
    let mut rig = interrupted(Rig::with_instance(), 2);
    let change = InstanceChange::Start { epoch: rig.instance().run_epoch.next(), remember: false };
    let start = ConfigDelta::InstanceChange { instance: instance().uuid, expected: None, change };
    rig.act(&Act::change(start)).expect("recorded");
    assert_eq!(wiped(&rig, to(1026)), [""; 0]);
    assert_eq!(wiped(&rig, startup()), [""; 0]);
}

#[test]
fn a_reboot_waits_for_the_end_of_a_growth() {
    let refusal = interrupted(Rig::with_running(), 2).refusal(reboot(RebootType::Hard));
    assert!(refusal.1.ends_with("`gnt-instance grow-disk --absolute web1 1 1026m`"), "{refusal:?}");
}
