//! Sample opcodes for disks.

use gantry_model::config::adoption::GuestOwner;
use gantry_model::config::{DiskTemplate, ReplicaProblem};
use gantry_model::opcodes::{InstanceCreate, OpCode};
use gantry_model::params::HypervisorKind;
use serde_json::{Value, json};

use super::adoption::{hand_over, on_trial};
use super::model::{modify, op};
use super::{Sample, create, create_mirrored, shutdown, with_mirrored_down};
use crate::fixture::{Fixture, node_id};

pub(crate) fn replace(mut fields: Value) -> OpCode {
    fields["instance_name"] = json!("web1");
    op("INSTANCE_REPLACE_DISKS", fields)
}

pub(crate) fn with_lvm() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.change_cluster(|cluster| {
        cluster.enabled_disk_templates.extend([DiskTemplate::Plain, DiskTemplate::Drbd]);
        cluster.policy.disk_templates.clone_from(&cluster.enabled_disk_templates);
        cluster.settings.vg_name = Some("vg0".into());
    });
    fixture
}

pub(crate) fn one_disk(disk_template: DiskTemplate, mut op: InstanceCreate) -> InstanceCreate {
    op.disks.truncate(1);
    InstanceCreate { disk_template, ..op }
}

/// `web1` runs on node 2, with one DRBD disk and its replica on node 3.
pub(crate) fn with_drbd() -> Fixture {
    let mut fixture = with_lvm();
    fixture.run(one_disk(DiskTemplate::Drbd, create_mirrored()));
    Fixture { seed: 8, ..fixture }
}

/// `web1` is stopped on node 2, and has one disk.
pub(crate) fn with_stopped(template: DiskTemplate) -> Fixture {
    let mut fixture = with_lvm();
    fixture
        .run(one_disk(template, if template.is_mirrored() { create_mirrored() } else { create() }));
    fixture.run(shutdown());
    Fixture { seed: 8, ..fixture }
}

pub(crate) fn convert(template: DiskTemplate) -> OpCode {
    let node = template.is_mirrored().then_some("node3");
    modify(json!({ "disk_template": template, "remote_node": node }))
}

/// `web1` runs under KVM on node 2, and has one disk.
pub(crate) fn with_kvm(template: DiskTemplate) -> Fixture {
    let mut fixture = with_lvm();
    fixture.info.hypervisors.push((HypervisorKind::Kvm, "7.2".into()));
    fixture.change_cluster(|cluster| cluster.enabled_hypervisors.push(HypervisorKind::Kvm));
    fixture.run(one_disk(
        template,
        InstanceCreate { hypervisor: Some(HypervisorKind::Kvm), ..create() },
    ));
    Fixture { seed: 8, ..fixture }
}

pub(crate) fn snapshot_op(verb: &str, name: &str) -> OpCode {
    let fields = json!({ "instance_name": "web1", "snapshot_name": name });
    op(&format!("INSTANCE_{verb}_SNAPSHOT"), fields)
}

/// `web1` is stopped, and has the snapshot `old`.
pub(crate) fn with_snapshot() -> Fixture {
    with_snapshot_of(DiskTemplate::File)
}

/// `web1` is stopped, and has the snapshot `old` of one disk of this template.
pub(crate) fn with_snapshot_of(template: DiskTemplate) -> Fixture {
    let mut fixture = with_stopped(template);
    fixture.run(snapshot_op("TAKE", "old"));
    Fixture { seed: 9, ..fixture }
}

/// Clones `web1` as `web2`.
pub(crate) fn clone_op(mut fields: Value) -> OpCode {
    fields["instance_name"] = json!("web1");
    fields["new_name"] = json!("web2");
    op("INSTANCE_CLONE", fields)
}

pub(crate) fn move_live() -> OpCode {
    op("INSTANCE_MOVE", json!({ "instance_name": "web1", "target_node": "node3", "live": true }))
}

pub(super) fn all() -> Vec<Sample> {
    use DiskTemplate::{Drbd, File, Plain};
    let named = |name, op, fixture| Sample { name, op, fixture };
    let web1 = json!({ "instance_name": "web1" });
    let to_node3 = json!({ "instance_name": "web1", "target_node": "node3" });
    let mut lost = with_stopped(Drbd);
    lost.nodes.disks.clear();
    lost.nodes.sizes.clear();
    lost.nodes.imaged_disks.clear();
    let mut split = with_drbd();
    split.replica_problems.insert(node_id(3), ReplicaProblem::StandAlone);
    let keep = json!({ "instance_name": "web1", "keep_node": "node2" });
    let new_node = json!({ "mode": "replace_new_secondary" });
    let anywhere = json!({ "instance_name": "web1", "iallocator": "hail" });
    let elsewhere = json!({ "instance_name": "web1", "pnode": "node1", "snode": "node3" });
    vec![
        named(
            "providers",
            op("EXT_STORAGE_DIAGNOSE", json!({ "output_fields": ["name"] })),
            with_lvm(),
        ),
        named("systems", op("OS_DIAGNOSE", json!({ "output_fields": ["name"] })), with_lvm()),
        named(
            "install on DRBD",
            gantry_model::opcodes::InstanceCreate {
                os_type: Some("debian".into()),
                ..one_disk(Drbd, create_mirrored())
            }
            .into(),
            with_lvm(),
        ),
        named("recreate elsewhere", op("INSTANCE_RECREATE_DISKS", anywhere), lost.clone()),
        named("resolve a split brain", op("INSTANCE_RESOLVE_SPLIT_BRAIN", keep), split),
        named("adopt", hand_over(GuestOwner::Gantry).into(), on_trial(GuestOwner::Ganeti)),
        named("relocate", op("INSTANCE_RELOCATE", elsewhere), with_drbd()),
        named("move live", move_live(), with_kvm(Plain)),
        named("convert live", convert(File), with_kvm(Plain)),
        named("take a snapshot", snapshot_op("TAKE", "new"), with_snapshot()),
        named("revert to a snapshot", snapshot_op("REVERT", "old"), with_snapshot()),
        named("remove a snapshot", snapshot_op("REMOVE", "old"), with_snapshot()),
        named("move with a snapshot", op("INSTANCE_MOVE", to_node3.clone()), with_snapshot()),
        named("take a snapshot on DRBD", snapshot_op("TAKE", "new"), with_snapshot_of(Drbd)),
        named("remove a snapshot on DRBD", snapshot_op("REMOVE", "old"), with_snapshot_of(Drbd)),
        named("move replicas with a snapshot", replace(new_node.clone()), with_snapshot_of(Drbd)),
        named("convert to DRBD with a snapshot", convert(Drbd), with_snapshot()),
        named("clone a snapshot", clone_op(json!({ "snapshot_name": "old" })), with_snapshot()),
        named("clone live", clone_op(json!({ "pnode": "node3" })), with_kvm(File)),
        named("clone live on LVM", clone_op(json!({})), with_kvm(Plain)),
        named("clone on DRBD", clone_op(json!({})), with_stopped(Drbd)),
        named("create on DRBD", one_disk(Drbd, create_mirrored()).into(), with_lvm()),
        named("renew replicas", replace(json!({ "mode": "replace_on_secondary" })), with_drbd()),
        named("move replicas", replace(new_node), with_drbd()),
        named(
            "move",
            op("INSTANCE_MOVE", to_node3),
            Fixture { seed: 8, ..Fixture::with_running() },
        ),
        named("recreate", op("INSTANCE_RECREATE_DISKS", web1.clone()), lost),
        named("activate", op("INSTANCE_ACTIVATE_DISKS", web1.clone()), with_mirrored_down()),
        named("deactivate", op("INSTANCE_DEACTIVATE_DISKS", web1), with_mirrored_down()),
        named("convert to DRBD", convert(Drbd), with_stopped(Plain)),
        named("convert to plain", convert(Plain), with_stopped(Drbd)),
        named("convert by copying", convert(Drbd), with_stopped(File)),
    ]
}
