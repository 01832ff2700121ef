//! Cases of the opcodes on disks.

use gantry_model::objects::DiskTemplate;
use gantry_model::opcodes::{InstanceCreate, OpCode};
use serde_json::{Value, json};

use super::model::{modify, op};
use super::{Sample, create, create_mirrored, shutdown, with_mirrored_down};
use crate::lu::rig::Rig;

pub(in crate::lu) fn replace(mut fields: Value) -> OpCode {
    fields["instance_name"] = json!("web1");
    op("INSTANCE_REPLACE_DISKS", fields)
}

pub(in crate::lu) fn with_lvm() -> Rig {
    let mut rig = Rig::new();
    rig.change_cluster(|cluster| {
        cluster.enabled_disk_templates.extend([DiskTemplate::Plain, DiskTemplate::Drbd]);
        cluster.policy.disk_templates.clone_from(&cluster.enabled_disk_templates);
        cluster.settings.vg_name = Some("vg0".into());
    });
    rig
}

fn one_disk(disk_template: DiskTemplate, mut op: InstanceCreate) -> InstanceCreate {
    op.disks.truncate(1);
    InstanceCreate { disk_template, ..op }
}

/// `web1` runs on node 2, with one DRBD disk and its replica on node 3.
pub(in crate::lu) fn with_drbd() -> Rig {
    let mut rig = with_lvm();
    rig.run(one_disk(DiskTemplate::Drbd, create_mirrored()));
    Rig { seed: 8, ..rig }
}

/// `web1` is stopped on node 2, and has one disk.
pub(in crate::lu) fn with_stopped(template: DiskTemplate) -> Rig {
    let mut rig = with_lvm();
    rig.run(one_disk(template, if template.is_mirrored() { create_mirrored() } else { create() }));
    rig.run(shutdown());
    Rig { seed: 8, ..rig }
}

pub(in crate::lu) fn convert(template: DiskTemplate) -> OpCode {
    let node = template.is_mirrored().then_some("node3");
    modify(json!({ "disk_template": template, "remote_node": node }))
}

pub(super) fn all() -> Vec<Sample> {
    use DiskTemplate::{Drbd, File, Plain};
    let named = |name, op, rig| Sample { name, op, rig };
    let web1 = json!({ "instance_name": "web1" });
    let to_node3 = json!({ "instance_name": "web1", "target_node": "node3" });
    let mut lost = with_stopped(Drbd);
    lost.nodes.disks.clear();
    lost.nodes.sizes.clear();
    lost.nodes.images.clear();
    let new_node = json!({ "mode": "replace_new_secondary" });
    vec![
        named("create on DRBD", one_disk(Drbd, create_mirrored()).into(), with_lvm()),
        named("renew replicas", replace(json!({ "mode": "replace_on_secondary" })), with_drbd()),
        named("move replicas", replace(new_node), with_drbd()),
        named("move", op("INSTANCE_MOVE", to_node3), Rig { seed: 8, ..Rig::with_running() }),
        named("recreate", op("INSTANCE_RECREATE_DISKS", web1.clone()), lost),
        named("activate", op("INSTANCE_ACTIVATE_DISKS", web1.clone()), with_mirrored_down()),
        named("deactivate", op("INSTANCE_DEACTIVATE_DISKS", web1), with_mirrored_down()),
        named("convert to DRBD", convert(Drbd), with_stopped(Plain)),
        named("convert to plain", convert(Plain), with_stopped(Drbd)),
        named("convert by copying", convert(Drbd), with_stopped(File)),
    ]
}
