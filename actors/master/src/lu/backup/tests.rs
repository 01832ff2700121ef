//! What exports and imports decide. `cli/gantry/tests/processes/backup.rs` moves real data.

use gantry_model::locks::{LockMode, LockName};
use serde_json::json;

use crate::lu::rig::{Rig, all_steps};
use crate::lu::samples::disks::with_drbd;
use crate::lu::samples::exports::{export, import, with_export, with_running};

fn steps(rig: &Rig, op: &gantry_model::opcodes::OpCode) -> Vec<String> {
    all_steps(op, &rig.check(op).expect("accepted")).into_iter().map(|step| step.name).collect()
}

fn place(steps: &[String], name: &str) -> usize {
    steps.iter().position(|it| it.starts_with(name)).unwrap_or_else(|| panic!("{name}: {steps:?}"))
}

// covers: D122 S74
#[test]
fn a_guest_is_down_only_until_its_disks_are_captured() {
    let all = steps(&with_drbd(), &export(json!({})));
    let order = ["stop", "take snapshots", "restart", "export disk 0", "remove the snap", "finish"];
    assert!(order.map(|name| place(&all, name)).is_sorted(), "{all:?}");
    let live = steps(&with_drbd(), &export(json!({ "shutdown": false })));
    assert!(!live.iter().any(|step| step.contains("instance")), "{live:?}");
}

#[test]
fn a_replica_that_is_behind_is_not_captured() {
    let rig = Rig { in_sync: false, ..with_drbd() };
    let refused = rig.check(&export(json!({}))).expect_err("its volume is old");
    assert!(refused.message.contains("not up to date"), "{refused}");
    let all = steps(&rig, &export(json!({ "long_sleep": true })));
    assert!(place(&all, "finish") < place(&all, "restart"), "{all:?}");
}

#[test]
fn an_instance_is_removed_only_after_its_export_is_settled() {
    let (rig, op) = (with_running(), export(json!({ "remove_instance": true })));
    let all = all_steps(&op, &rig.check(&op).expect("accepted"));
    let settled = all.iter().position(|step| step.settles).expect("one settles");
    assert!(
        all[..settled].iter().all(|it| !it.name.contains("remove") && !it.name.contains("mark"))
    );
    assert!(all.last().is_some_and(|step| step.name.starts_with("remove instance")));
}

// covers: S77
#[test]
fn an_import_gives_back_the_same_instance() {
    let (before, mut rig) = (with_running(), with_export());
    rig.run(import(json!({ "identify_defaults": true })));
    let shape = |rig: &Rig| {
        let it = rig.state.instances.values().next().expect("one").clone();
        let cluster = rig.state.cluster.clone().expect("there");
        let disks: Vec<_> = it.disks.iter().map(|it| (it.size, it.mode, it.name.clone())).collect();
        let nics: Vec<_> = it.nics.iter().map(|nic| (nic.mac.clone(), nic.ip)).collect();
        let params = (it.hvparams.over(&cluster.hvparams), it.beparams.over(&cluster.beparams));
        (disks, nics, params, it.os.clone(), it.osparams.clone(), it.tags.clone())
    };
    assert_eq!(shape(&rig), shape(&before));
    assert!(rig.state.addresses.is_empty(), "no reservation is left");
}

#[test]
fn an_import_holds_only_its_instance_while_it_copies() {
    let op = import(json!({}));
    let all = all_steps(&op, &with_export().check(&op).expect("accepted"));
    let before = all.iter().take_while(|step| !step.name.starts_with("import disk"));
    let own = (LockName::instance(&crate::lu::rig::web1()), LockMode::Exclusive);
    let kept = before.filter_map(|step| step.keeps.clone()).last();
    assert_eq!(kept, Some(vec![(LockName::bgl(), LockMode::Shared), own]));
}

#[test]
fn the_address_of_a_running_import_is_not_given_to_another_instance() {
    let (mut rig, op) = (with_export(), import(json!({})));
    let all = all_steps(&op, &rig.check(&op).expect("accepted"));
    for step in all.iter().take_while(|step| !step.name.starts_with("import disk")) {
        rig.act(&step.act).expect("done");
    }
    let other = json!({ "instance_name": "web2", "mode": "create", "no_install": true,
        "disk_template": "diskless", "nics": [{ "ip": "192.0.2.7" }] });
    let refused = rig.check(&import(other)).expect_err("it is reserved");
    assert!(refused.message.contains("being imported"), "{refused}");
}

#[test]
fn a_config_that_cannot_be_used_is_refused_with_its_key() {
    for (section, key, value) in [
        ("export", "version", "1"),
        ("instance", "disk0_size", "big"),
        ("instance", "disk0_dump", ""),
        ("instance", "disk1_size", ""),
        ("instance", "disk_count", "99"),
        ("instance", "hypervisor", "bhyve"),
        ("backend", "vcpus", "many"),
    ] {
        let mut rig = with_export();
        rig.nodes.exports.values_mut().for_each(|config| config.set(section, key, value));
        let refused = rig.check(&import(json!({}))).expect_err(key);
        assert!(refused.message.contains(key), "{refused}");
    }
}
