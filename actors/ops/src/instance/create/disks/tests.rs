//! Tests of the disks of new instances.

use gantry_model::config::{DiskLocation, DiskTemplate};
use gantry_model::errors::FaultCode;
use gantry_model::jobs::steps::{StepAction, StepResult};
use gantry_model::opcodes::{DiskRequest, InstanceCreate};
use gantry_model::rpc::calls::{Allocation, CallWithAnswer, DiskCreate, NodeCall};
use gantry_model::units::MiB;

use crate::fixture::{Fixture, completed_record, node_id};
use crate::samples::{adopt, create, with_volumes};

fn plain() -> InstanceCreate {
    InstanceCreate { disk_template: DiskTemplate::Plain, ..create() }
}

fn argument_error(op: InstanceCreate) -> String {
    crate::check_arguments(&op.into()).expect_err("accepted").message
}

// covers: D2 D35 D50 S27
#[test]
fn volumes_use_the_default_volume_group_unless_they_name_one() {
    let mut fixture = with_volumes();
    fixture.change_cluster(|cluster| {
        cluster.settings.diskparams.plain.stripes = Some(2);
    });
    let mut op = plain();
    op.disks[1].vg = Some("vg1".into());
    fixture.run(op);
    let disks = &fixture.instance().disks;
    for (disk, expected) in disks.iter().zip(["vg0", "vg1"]) {
        let name = format!("{}.disk{}", disk.uuid, disk.index);
        let location =
            DiskLocation::Plain { group: expected.into(), name, stripes: 2, spindles: None };
        assert_eq!(disk.location, location);
    }
}

#[test]
fn plain_disks_are_refused_without_a_volume_group() {
    let mut fixture = with_volumes();
    fixture.change_cluster(|cluster| cluster.settings.vg_name = None);
    for op in [plain(), adopt()] {
        let text = "the cluster has no volume group for template plain".to_owned();
        assert_eq!(fixture.check_error(op), (FaultCode::WrongState, text));
    }
}

// covers: S78
#[test]
fn adopted_volumes_keep_their_size_and_are_neither_wiped_nor_lost() {
    let mut fixture = with_volumes();
    fixture.change_cluster(|cluster| cluster.settings.prealloc_wipe_disks = true);
    let before = fixture.nodes.volumes.clone();
    let names = ["adopt disk 0", "adopt disk 1", "add instance web1"];
    assert_eq!(fixture.step_names(adopt())[..3], names);
    let op = adopt().into();
    let plan = fixture.check(&op).expect("not refused");
    let first = crate::fixture::all_steps(&op, &plan).swap_remove(0);
    fixture.execute(&first.action).expect("adopted");
    assert!(fixture.nodes.volumes.len() < before.len());
    fixture.execute(first.undo.as_ref().expect("can be rolled back")).expect("released");
    assert_eq!(fixture.nodes.volumes, before);
    fixture.run(adopt());
    let sizes: Vec<MiB> = fixture.instance().disks.iter().map(|disk| disk.size).collect();
    assert_eq!((sizes, fixture.nodes.volumes.len()), (vec![MiB(1024), MiB(512)], 0));
}

// covers: S78
#[test]
fn a_volume_that_is_in_use_or_missing_is_not_adopted() {
    let mut fixture = with_volumes();
    fixture.disks_in_use = true;
    let text = "volume vg0/old on node node2 is in use; unmount it or stop what uses it".to_owned();
    assert_eq!(fixture.check_error(adopt()), (FaultCode::WrongState, text));
    fixture.disks_in_use = false;
    let mut missing = adopt();
    missing.disks[1].adopt = Some("oldest".into());
    let text = "there is no volume vg0/oldest on node node2".to_owned();
    assert_eq!(fixture.check_error(missing), (FaultCode::WrongInput, text));
    fixture.run(plain());
    let [disk, _] = &fixture.instance().disks[..] else { panic!("two disks") };
    let DiskLocation::Plain { name, .. } = disk.location.clone() else { panic!("{disk:?}") };
    let mut op = InstanceCreate { instance_name: "web2".parse().expect("valid"), ..adopt() };
    op.disks.truncate(1);
    op.disks[0].adopt = Some(name);
    let (code, text) = fixture.check_error(op);
    assert_eq!(code, FaultCode::AlreadyExists);
    assert!(text.ends_with("is a disk of instance web1"), "{text}");
}

#[test]
fn the_volume_of_a_snapshot_or_a_replica_cannot_be_adopted() {
    let fixture = crate::samples::async_replicas::with_replica();
    let instance = fixture.instance();
    let snapshot = instance.volumes(instance.primary)[0].snapshot_volume_name("1");
    let replica = instance.async_replica.as_ref().expect("it has one");
    let copy = replica.disks[0].location.logical_volumes()[0].1.to_owned();
    for (node, name) in [("node2", snapshot), ("node3", copy)] {
        let mut op = InstanceCreate { instance_name: "web2".parse().expect("valid"), ..adopt() };
        op.pnode = node.parse().ok();
        op.disks.truncate(1);
        op.disks[0].adopt = Some(name);
        let (_, text) = fixture.check_error(op);
        assert!(text.contains("is a snapshot or a replica of instance web1"), "{text}");
    }
}

// covers: S78
#[test]
fn disk_options_must_suit_the_template() {
    let error_with = |change: fn(&mut InstanceCreate)| {
        let mut op = adopt();
        change(&mut op);
        argument_error(op)
    };
    let file = |request| InstanceCreate { disks: vec![request], ..create() };
    let size = MiB(1);
    let group = DiskRequest { size, vg: Some("vg0".into()), ..DiskRequest::default() };
    assert_eq!(argument_error(file(group)), "disk 0: template file has no volume groups");
    let old = DiskRequest { adopt: Some("old".into()), ..DiskRequest::default() };
    let text = "disk 0: template file cannot adopt an existing disk";
    assert_eq!(argument_error(file(old)), text);
    let some =
        error_with(|op| op.disks[1] = DiskRequest { size: MiB(1), ..DiskRequest::default() });
    assert_eq!(some, "either all disks are adopted or none");
    let same = error_with(|op| op.disks[1].adopt = Some("old".into()));
    assert_eq!(same, "a volume can only be adopted as one disk");
    let anywhere = error_with(|op| op.pnode = None);
    assert_eq!(anywhere, "name the node that has the volumes to adopt");
    let name = error_with(|op| op.disks[0].adopt = Some("a b".into()));
    assert!(name.starts_with("disk 0: \"a b\" is not a valid LVM name"), "{name}");
    let image = error_with(|op| drop(op.osparams.insert("os-image".into(), "/a".into())));
    assert_eq!(image, "os-image would overwrite the disks that are adopted");
}

// covers: D59
#[test]
fn disks_that_read_as_zeros_are_not_wiped() {
    let mut fixture = Fixture::new();
    fixture.change_cluster(|cluster| cluster.settings.prealloc_wipe_disks = true);
    let op = create().into();
    let plan = fixture.check(&op).expect("not refused");
    let mut journal = Vec::new();
    let mut wiped = Vec::new();
    while let crate::NextStep::Step(step) =
        crate::next(&op, &plan, &journal).expect("the plan can be read")
    {
        let mut record = completed_record(*step);
        if let StepAction::Call { call, .. } = &record.step.action {
            match call.as_ref() {
                // Only the first disk reads as zeros.
                NodeCall::DiskCreate(create) if create.disk.index == 0 => {
                    record.result = Some(StepResult::Done(DiskCreate::outcome(Allocation {
                        size: MiB(1),
                        reads_as_zeros: true,
                    })));
                }
                NodeCall::DiskWipe(wipe) => wiped.push(wipe.disk.index),
                _ => {}
            }
        }
        journal.push(record);
    }
    wiped.dedup();
    assert_eq!(wiped, [1]);
    assert_eq!(crate::replay(&op, &plan, &journal), Ok(()));
    assert!(fixture.nodes.disks.keys().all(|(node, _)| *node == node_id(2)));
}
