//! Sample opcodes for exports and imports.

use gantry_model::config::DiskTemplate;
use gantry_model::opcodes::{InstanceCreate, NicRequest, OpCode};
use gantry_model::params::HypervisorKind;
use serde_json::{Value, json};

use super::disks::{with_drbd, with_stopped};
use super::model::op;
use super::{Sample, create};
use crate::fixture::Fixture;

fn with_fields(name: &str, mut fields: Value, overrides: Value) -> OpCode {
    fields["instance_name"] = json!("web1");
    for (key, value) in overrides.as_object().into_iter().flatten() {
        fields[key] = value.clone();
    }
    op(name, fields)
}

pub(crate) fn export(overrides: Value) -> OpCode {
    with_fields("BACKUP_EXPORT", json!({ "target_node": "node3" }), overrides)
}

pub(crate) fn import(overrides: Value) -> OpCode {
    let fields = json!({ "mode": "import", "disk_template": "file", "pnode": "node2" });
    with_fields("INSTANCE_CREATE", fields, overrides)
}

/// `web1` runs on node 2, with two file-based disks and a NIC.
pub(crate) fn with_running() -> Fixture {
    let mut fixture = Fixture::new();
    let mut op = create();
    op.nics.push(NicRequest { ip: "192.0.2.7".parse().ok(), ..NicRequest::default() });
    op.tags = vec!["a".into(), "none".into()];
    op.beparams.vcpus = Some(2);
    fixture.run(op);
    Fixture { seed: 8, ..fixture }
}

/// Only the export of `web1` is left, on node 3.
pub(crate) fn with_export() -> Fixture {
    let mut fixture = with_running();
    fixture.run(export(json!({ "remove_instance": true })));
    Fixture { seed: 9, ..fixture }
}

pub(crate) fn prepare(overrides: Value) -> OpCode {
    with_fields("BACKUP_PREPARE", json!({}), overrides)
}

pub(crate) fn mark_and_offer() -> OpCode {
    prepare(json!({ "offer": { "secret": "5e".repeat(16) }, "mark": true }))
}

pub(crate) fn preview() -> OpCode {
    prepare(json!({ "offer": { "secret": "5e".repeat(16) }, "preview": true }))
}

/// `web1` has mirrored disks, and is marked offline.
pub(crate) fn with_offline() -> Fixture {
    let mut fixture = with_stopped(DiskTemplate::Drbd);
    fixture.run(with_fields("INSTANCE_SET_PARAMS", json!({}), json!({ "offline": true })));
    fixture
}

pub(crate) fn remote_import(overrides: Value) -> OpCode {
    let handshake = json!({ "node": "n", "address": "a:1", "authority": "f", "secret": "s" });
    let mut fields = json!({ "mode": "remote-import", "source_handshake": handshake });
    for (key, value) in overrides.as_object().into_iter().flatten() {
        fields[key] = value.clone();
    }
    import(fields)
}

pub(crate) fn zeroing_export() -> OpCode {
    export(json!({
        "zero_free_space": true, "zeroing_timeout_fixed": 60, "zeroing_timeout_per_mib": 0.5,
        "long_sleep": true,
    }))
}

pub(crate) fn with_kvm() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.info.hypervisors.push((HypervisorKind::Kvm, "7.2".into()));
    fixture.change_cluster(|cluster| cluster.enabled_hypervisors.push(HypervisorKind::Kvm));
    fixture
}

/// `web1` runs under kvm, in a cluster that has a zeroing image.
pub(crate) fn with_zeroing_image() -> Fixture {
    let mut fixture = with_kvm();
    fixture.run(InstanceCreate { hypervisor: Some(HypervisorKind::Kvm), ..create() });
    fixture.run(op("CLUSTER_SET_PARAMS", json!({ "zeroing_image": "/srv/zero.raw" })));
    fixture
}

pub(super) fn all() -> Vec<Sample> {
    let named = |name, op, fixture| Sample { name, op, fixture };
    let long_sleep = export(json!({ "long_sleep": true }));
    vec![
        named("export from snapshots", export(json!({})), with_drbd()),
        named("export stopped", export(json!({})), with_stopped(DiskTemplate::Drbd)),
        named("export without snapshots", long_sleep, with_running()),
        named("export and remove", export(json!({ "remove_instance": true })), with_running()),
        named("export after zeroing", zeroing_export(), with_zeroing_image()),
        named("offer", prepare(json!({ "offer": { "secret": "5e".repeat(16) } })), with_offline()),
        named("mark and offer", mark_and_offer(), with_stopped(DiskTemplate::Drbd)),
        named("withdraw and unmark", prepare(json!({ "mark": true })), with_offline()),
        named("offer a preview", preview(), with_drbd()),
        named("withdraw an offer", prepare(json!({})), with_offline()),
        named("import from another cluster", remote_import(json!({})), Fixture::new()),
        named("import", import(json!({})), with_export()),
        named("import anywhere", import(json!({ "pnode": null })), with_export()),
        named("list exports", op("BACKUP_QUERY", json!({})), with_export()),
        named("remove export", with_fields("BACKUP_REMOVE", json!({}), json!({})), with_export()),
    ]
}
