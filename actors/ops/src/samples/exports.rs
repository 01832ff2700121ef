//! Sample opcodes for exports and imports.

use gantry_model::config::DiskTemplate;
use gantry_model::opcodes::{InstanceCreate, NicRequest, OpCode};
use gantry_model::params::HypervisorKind;
use serde_json::{Value, json};

use super::disks::{with_drbd, with_stopped};
use super::model::op;
use super::{Sample, create};
use crate::rig::Rig;

fn with_fields(name: &str, mut usual: Value, more: Value) -> OpCode {
    usual["instance_name"] = json!("web1");
    more.as_object().into_iter().flatten().for_each(|(key, value)| usual[key] = value.clone());
    op(name, usual)
}

pub(crate) fn export(more: Value) -> OpCode {
    with_fields("BACKUP_EXPORT", json!({ "target_node": "node3" }), more)
}

pub(crate) fn import(more: Value) -> OpCode {
    let usual = json!({ "mode": "import", "disk_template": "file", "pnode": "node2" });
    with_fields("INSTANCE_CREATE", usual, more)
}

/// `web1` runs on node 2, with two file-based disks and a NIC.
pub(crate) fn with_running() -> Rig {
    let mut rig = Rig::new();
    let mut op = create();
    op.nics.push(NicRequest { ip: "192.0.2.7".parse().ok(), ..NicRequest::default() });
    op.tags = vec!["a".into(), "none".into()];
    op.beparams.vcpus = Some(2);
    rig.run(op);
    Rig { seed: 8, ..rig }
}

/// Only the export of `web1` is left, on node 3.
pub(crate) fn with_export() -> Rig {
    let mut rig = with_running();
    rig.run(export(json!({ "remove_instance": true })));
    Rig { seed: 9, ..rig }
}

pub(crate) fn prepare(more: Value) -> OpCode {
    with_fields("BACKUP_PREPARE", json!({}), more)
}

pub(crate) fn claim() -> OpCode {
    prepare(json!({ "offer": { "secret": "5e".repeat(16) }, "mark": true }))
}

pub(crate) fn preview() -> OpCode {
    prepare(json!({ "offer": { "secret": "5e".repeat(16) }, "preview": true }))
}

/// `web1` has mirrored disks, and is marked offline.
pub(crate) fn with_offline() -> Rig {
    let mut rig = with_stopped(DiskTemplate::Drbd);
    rig.run(with_fields("INSTANCE_SET_PARAMS", json!({}), json!({ "offline": true })));
    rig
}

pub(crate) fn remote_import(more: Value) -> OpCode {
    let handshake = json!({ "node": "n", "address": "a:1", "authority": "f", "secret": "s" });
    let mut fields = json!({ "mode": "remote-import", "source_handshake": handshake });
    more.as_object().into_iter().flatten().for_each(|(key, it)| fields[key] = it.clone());
    import(fields)
}

pub(crate) fn zeroing_export() -> OpCode {
    export(json!({
        "zero_free_space": true, "zeroing_timeout_fixed": 60, "zeroing_timeout_per_mib": 0.5,
        "long_sleep": true,
    }))
}

pub(crate) fn with_kvm() -> Rig {
    let mut rig = Rig::new();
    rig.info.hypervisors.push((HypervisorKind::Kvm, "7.2".into()));
    rig.change_cluster(|cluster| cluster.enabled_hypervisors.push(HypervisorKind::Kvm));
    rig
}

/// `web1` runs under kvm, in a cluster that has a zeroing image.
pub(crate) fn with_helpers() -> Rig {
    let mut rig = with_kvm();
    rig.run(InstanceCreate { hypervisor: Some(HypervisorKind::Kvm), ..create() });
    rig.run(op("CLUSTER_SET_PARAMS", json!({ "zeroing_image": "/srv/zero.raw" })));
    rig
}

pub(super) fn all() -> Vec<Sample> {
    let named = |name, op, rig| Sample { name, op, rig };
    let long_sleep = export(json!({ "long_sleep": true }));
    vec![
        named("export from snapshots", export(json!({})), with_drbd()),
        named("export stopped", export(json!({})), with_stopped(DiskTemplate::Drbd)),
        named("export without snapshots", long_sleep, with_running()),
        named("export and remove", export(json!({ "remove_instance": true })), with_running()),
        named("export after zeroing", zeroing_export(), with_helpers()),
        named("offer", prepare(json!({ "offer": { "secret": "5e".repeat(16) } })), with_offline()),
        named("mark and offer", claim(), with_stopped(DiskTemplate::Drbd)),
        named("withdraw and unmark", prepare(json!({ "mark": true })), with_offline()),
        named("offer a preview", preview(), with_drbd()),
        named("withdraw an offer", prepare(json!({})), with_offline()),
        named("import from another cluster", remote_import(json!({})), Rig::new()),
        named("import", import(json!({})), with_export()),
        named("import anywhere", import(json!({ "pnode": null })), with_export()),
        named("list exports", op("BACKUP_QUERY", json!({})), with_export()),
        named("remove export", with_fields("BACKUP_REMOVE", json!({}), json!({})), with_export()),
    ]
}
