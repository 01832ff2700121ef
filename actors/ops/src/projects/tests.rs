//! Tests of what members may request, and of what counts against a quota.

use gantry_model::accounts::{AccountChange, ProjectChange, QuotaKind, Role};
use gantry_model::config::{AdminState, DiskTemplate};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode, FaultDetail};
use gantry_model::names::ProjectName;
use gantry_model::opcodes::OpCode;
use serde_json::{Value, json};

use super::check_member_request;
use crate::fixture::Fixture;
use crate::samples::disks::with_stopped;
use crate::samples::images::with_image;
use crate::samples::model::{modify, op, with_network};

fn shop() -> ProjectName {
    "shop".parse().unwrap()
}

fn apply(fixture: &mut Fixture, change: AccountChange) -> Result<(), Fault> {
    fixture.apply_config(&[ConfigDelta::Account(Box::new(change))])
}

fn change_shop(fixture: &mut Fixture, change: ProjectChange) {
    apply(fixture, AccountChange::ChangeProject(shop(), change)).unwrap();
}

fn set_role(fixture: &mut Fixture, role: Option<Role>) {
    change_shop(fixture, ProjectChange::Member("ann".parse().unwrap(), role));
}

fn move_to(project: &str) -> OpCode {
    modify(json!({ "settings": { "project": project } }))
}

/// Ann manages `shop`, which has the stopped instance `web1` and may use `debian` and `net1`.
fn with_shop() -> Fixture {
    let mut fixture = with_network(with_image(with_stopped(DiskTemplate::File)));
    apply(&mut fixture, AccountChange::AddUser("ann".parse().unwrap())).unwrap();
    apply(&mut fixture, AccountChange::AddProject(shop())).unwrap();
    set_role(&mut fixture, Some(Role::Manager));
    change_shop(&mut fixture, ProjectChange::Images(["debian".parse().unwrap()].into()));
    change_shop(&mut fixture, ProjectChange::Networks(["net1".parse().unwrap()].into()));
    change_shop(&mut fixture, ProjectChange::DiskTemplate(Some(DiskTemplate::File)));
    fixture.run(move_to("shop"));
    fixture
}

fn as_ann(fixture: &Fixture, op: &OpCode) -> Result<(), FaultCode> {
    let result = check_member_request(&fixture.state, &shop(), &"ann".parse().unwrap(), op);
    result.map_err(|fault| fault.code)
}

/// A creation that Ann may request, with these fields replaced.
fn create(changes: Value) -> OpCode {
    let mut fields = json!({
        "instance_name": "web2", "disk_template": "file", "disks": [{ "size": 8 }],
        "os_type": "image:debian", "settings": { "project": "shop" },
        "nics": [{ "network": "net1", "ip": "pool", "antispoof": "ip" }],
    });
    fields.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    op("INSTANCE_CREATE", fields)
}

fn on_web1(name: &str, mut fields: Value) -> OpCode {
    fields["instance_name"] = json!("web1");
    op(name, fields)
}

#[test]
fn a_member_creates_nothing_that_reaches_a_node_or_leaves_the_project() {
    let fixture = with_shop();
    assert_eq!(as_ann(&fixture, &create(json!({}))), Ok(()));
    for changes in [
        json!({ "settings": {} }),
        json!({ "settings": { "project": "other" } }),
        json!({ "settings": { "project": "shop", "start_order": 0 } }),
        json!({ "pnode": "node1" }),
        json!({ "iallocator": "script" }),
        json!({ "hypervisor": "chroot" }),
        json!({ "hvparams": { "kvm_extra": "-S" } }),
        json!({ "hvparams": { "cdrom_image_path": "/srv/a.iso" } }),
        json!({ "hvparams": { "cdrom2_image_path": "image:other" } }),
        json!({ "beparams": { "auto_balance": false } }),
        json!({ "os_type": "debian" }),
        json!({ "os_type": "image:other" }),
        json!({ "osparams": { "os-image": "/srv/a.img" } }),
        json!({ "osparams_secret": { "os-image": "/srv/a.img" } }),
        json!({ "mode": "restore", "src_path": "db1" }),
        json!({ "disk_template": "plain" }),
        json!({ "disks": [{ "adopt": "root" }] }),
        json!({ "file_storage_dir": "other" }),
        json!({ "nics": [{}] }),
        json!({ "nics": [{ "network": "net2", "ip": "pool", "antispoof": "ip" }] }),
        json!({ "nics": [{ "network": "net1", "ip": "pool" }] }),
        json!({ "nics": [{ "network": "net1", "ip": "192.0.2.9", "antispoof": "ip" }] }),
        json!({ "instance_communication": true }),
        json!({ "ignore_ipolicy": true }),
        json!({ "tags": ["backup"] }),
    ] {
        assert_eq!(
            as_ann(&fixture, &create(changes.clone())),
            Err(FaultCode::Forbidden),
            "{changes}"
        );
    }
}

#[test]
fn a_member_cannot_take_a_name_that_means_something_else() {
    let fixture = with_shop();
    let cluster = fixture.state.cluster.as_ref().unwrap().name.as_str();
    let uuid = "00000000-0000-4000-8000-000000000001";
    for name in ["web1", "restore-drill.db1", uuid, "node2", cluster] {
        let op = create(json!({ "instance_name": name }));
        assert_eq!(as_ann(&fixture, &op), Err(FaultCode::AlreadyExists), "{name}");
    }
}

#[test]
fn a_member_changes_nothing_that_reaches_a_node_or_leaves_the_project() {
    let fixture = with_shop();
    assert_eq!(as_ann(&fixture, &modify(json!({ "beparams": { "vcpus": 2 } }))), Ok(()));
    for op in [
        move_to("none"),
        modify(json!({ "settings": { "limit_net_out": "none" } })),
        modify(json!({ "hvparams": { "kernel_path": "/boot/vmlinuz" } })),
        modify(json!({ "disks": [["attach", -1, { "name": "foreign" }]] })),
        modify(json!({ "disks": [["detach", 0, {}]] })),
        modify(json!({ "disks": [["modify", 0, { "name": "tpmstate" }]] })),
        modify(json!({ "nics": [["modify", 0, { "antispoof": "off" }]] })),
        modify(json!({ "os_name": "debian" })),
        modify(json!({ "beparams": { "vcpus": 2 }, "force": true })),
        on_web1("INSTANCE_STARTUP", json!({ "beparams": { "vcpus": 8 } })),
        on_web1("INSTANCE_STARTUP", json!({ "no_remember": true })),
        on_web1("INSTANCE_SHUTDOWN", json!({ "timeout": 301 })),
        on_web1("INSTANCE_REINSTALL", json!({ "os_type": "debian" })),
        on_web1("INSTANCE_REMOVE", json!({ "ignore_failures": true })),
        on_web1("INSTANCE_MIGRATE", json!({})),
        on_web1("BACKUP_RESTORE_DISKS", json!({ "source": "db1" })),
        op("TEST_DELAY", json!({ "duration": 1 })),
    ] {
        assert_eq!(as_ann(&fixture, &op), Err(FaultCode::Forbidden), "{op:?}");
    }
}

#[test]
fn each_role_allows_what_its_right_does() {
    let mut fixture = with_shop();
    let ops = ["INSTANCE_STARTUP", "INSTANCE_REMOVE"].map(|name| on_web1(name, json!({})));
    for (role, expected) in [
        (Some(Role::Manager), [true, true]),
        (Some(Role::Operator), [true, false]),
        (Some(Role::Viewer), [false, false]),
        (None, [false, false]),
    ] {
        set_role(&mut fixture, role);
        assert_eq!(ops.each_ref().map(|op| as_ann(&fixture, op).is_ok()), expected, "{role:?}");
    }
}

#[test]
fn a_member_cannot_free_quota_that_a_running_guest_still_has() {
    let mut fixture = with_shop();
    fixture.run(modify(json!({ "beparams": { "vcpus": 2 } })));
    let lower = modify(json!({ "beparams": { "vcpus": 1 } }));
    assert_eq!(as_ann(&fixture, &lower), Ok(()));
    fixture.set_admin_state(AdminState::Up);
    assert_eq!(as_ann(&fixture, &lower), Err(FaultCode::WrongState));
}

#[test]
fn every_way_to_grow_is_limited() {
    for (kind, op) in [
        (QuotaKind::Instances, create(json!({ "pnode": "node3", "nics": [] }))),
        (QuotaKind::Instances, on_web1("INSTANCE_CLONE", json!({ "new_name": "web2" }))),
        (QuotaKind::Vcpus, modify(json!({ "beparams": { "vcpus": 2 } }))),
        (QuotaKind::Memory, modify(json!({ "beparams": { "maxmem": 2048 } }))),
        (QuotaKind::Disk, modify(json!({ "disks": [["add", { "size": 1 }]] }))),
        (QuotaKind::Disk, on_web1("INSTANCE_GROW_DISK", json!({ "disk": 0, "amount": 1 }))),
        (QuotaKind::Snapshots, on_web1("INSTANCE_TAKE_SNAPSHOT", json!({}))),
        (QuotaKind::Snapshots, modify(json!({ "settings": { "snapshot_schedule": "@daily" } }))),
    ] {
        let mut fixture = with_shop();
        fixture.check(&op).unwrap();
        let used = fixture.state.project_usage(&shop()).get(kind);
        change_shop(&mut fixture, ProjectChange::Limit(kind, Some(used)));
        let detail = fixture.check(&op).unwrap_err().detail;
        assert_eq!(detail.as_deref(), Some(&FaultDetail::ClaimRefused(Some(kind))), "{op:?}");
    }
}

#[test]
fn an_instance_can_leave_a_project_above_its_quota_but_not_return() {
    let mut fixture = with_shop();
    change_shop(&mut fixture, ProjectChange::Limit(QuotaKind::Disk, Some(0)));
    fixture.run(move_to("none"));
    assert_eq!(fixture.check_error(move_to("shop")).0, FaultCode::InsufficientResources);
}

#[test]
fn no_instance_is_in_a_project_that_does_not_exist() {
    let mut fixture = with_shop();
    assert_eq!(fixture.check_error(move_to("other")).0, FaultCode::UnknownEntity);
    let refused = apply(&mut fixture, AccountChange::RemoveProject(shop())).unwrap_err();
    assert_eq!(refused.code, FaultCode::WrongState);
}

#[test]
fn a_project_does_not_get_the_next_object_with_a_name_that_it_had() {
    let mut fixture = with_shop();
    fixture.run(op("NETWORK_RENAME", json!({ "network_name": "net1", "new_name": "net2" })));
    fixture.run(op("IMAGE_REMOVE", json!({ "image_name": "debian" })));
    let project = fixture.state.find_project(&shop()).unwrap();
    assert_eq!(json!([project.networks, project.images]), json!([["net2"], []]));
}

#[test]
fn a_member_removes_no_device_from_a_running_guest() {
    let mut fixture = with_shop();
    for kind in ["disks", "nics"] {
        let removal = modify(json!({ kind: [["remove", 0, {}]] }));
        fixture.set_admin_state(AdminState::Down);
        assert_eq!(as_ann(&fixture, &removal), Ok(()));
        fixture.set_admin_state(AdminState::Up);
        assert_eq!(as_ann(&fixture, &removal), Err(FaultCode::WrongState));
    }
}

#[test]
fn a_member_gets_no_other_template_by_way_of_a_diskless_instance() {
    let mut fixture = with_shop();
    let addition = modify(json!({ "disks": [["add", { "size": 1 }]] }));
    assert_eq!(as_ann(&fixture, &addition), Ok(()));
    fixture.run(modify(json!({ "disks": [["remove", 0, {}]] })));
    assert_eq!(as_ann(&fixture, &addition), Err(FaultCode::Forbidden));
}

#[test]
fn a_guest_that_runs_although_it_is_marked_as_stopped_frees_no_quota() {
    let mut fixture = with_shop();
    fixture.run(modify(json!({ "beparams": { "vcpus": 2 } })));
    fixture.run(on_web1("INSTANCE_STARTUP", json!({ "no_remember": true })));
    let (_, message) = fixture.check_error(modify(json!({ "beparams": { "vcpus": 1 } })));
    assert!(message.contains("marked as stopped"), "{message}");
}

#[test]
fn a_member_cannot_shrink_a_suspended_instance() {
    let mut fixture = with_shop();
    fixture.run(modify(json!({ "beparams": { "vcpus": 2 } })));
    let shrink = modify(json!({ "beparams": { "vcpus": 1 } }));
    assert_eq!(as_ann(&fixture, &shrink), Ok(()));
    fixture.run(crate::samples::startup());
    let fixture = crate::samples::saved_memory::suspended(fixture);
    assert_eq!(as_ann(&fixture, &shrink), Err(FaultCode::WrongState));
}
