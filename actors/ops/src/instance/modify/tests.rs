//! Tests of OP_INSTANCE_SET_PARAMS and OP_INSTANCE_RENAME.

use gantry_engine::jobs::NextStep;
use gantry_model::config::{AdminState, DiskTemplate};
use gantry_model::errors::FaultCode;
use gantry_model::jobs::steps::{StepRecord, StepResult};
use gantry_model::rpc::facts::Fact;
use serde_json::json;

use crate::fixture::{Fixture, all_steps, node_id};
use crate::samples::model::{modify, op, with_detached, with_movable, with_network};
use crate::samples::{remove, remove_node, startup, with_mirrored_down};
use crate::wrong_state;

// covers: O48 P18
#[test]
fn a_parameter_is_set_and_restored_to_the_default() {
    let mut fixture = Fixture::with_running();
    let result = fixture.run(modify(json!({ "beparams": { "memory": 512 } })));
    let changes = [["be/memory", "512"], ["needs_restart", "be/maxmem"]];
    assert_eq!(result, json!(changes));
    assert_eq!(fixture.instance().beparams.maxmem, Some(512));
    fixture.run(modify(json!({ "beparams": { "memory": "default" } })));
    assert_eq!(fixture.instance().beparams, Default::default());
}

// covers: O48
#[test]
fn change_that_the_node_cannot_run_needs_force() {
    let mut refusing = Fixture::with_running();
    refusing.can_run = Fact::No { reason: "no such bridge".into() };
    for (fixture, maxmem) in [(Fixture::with_running(), 100_000), (refusing, 256)] {
        let change = |force| modify(json!({ "beparams": { "maxmem": maxmem }, "force": force }));
        assert!(fixture.check_error(change(false)).1.ends_with("--force makes the change anyway"));
        fixture.check(&change(true)).expect("forced");
    }
}

// covers: O117
#[test]
fn disk_changes_are_applied_in_order() {
    let mut fixture = Fixture::with_instance();
    let kept = fixture.instance().disks[1].uuid;
    let add = json!({ "size": 64, "name": "data" });
    let disks = json!([["remove", 0, {}], ["add", -1, add], ["modify", "data", { "mode": "ro" }]]);
    fixture.run(modify(json!({ "disks": disks })));
    let disks = &fixture.instance().disks;
    assert_eq!((disks[0].uuid, disks[0].index), (kept, 0));
    assert_eq!((disks[1].index, disks[1].size.0, disks[1].mode.as_str()), (1, 64, "ro"));
    assert!(disks[1].location.pool().starts_with("/srv/disks/web1/"), "{}", disks[1].location);
}

// covers: O117 C202
#[test]
fn detached_disk_keeps_its_data_and_path_when_attached() {
    let mut fixture = with_detached();
    let kept = fixture.state.detached.values().next().expect("detached").disk.uuid;
    assert_eq!(fixture.instance().disks.len(), 1);
    assert!(fixture.nodes.disks.contains_key(&(node_id(2), kept)));
    fixture.run(op("INSTANCE_RENAME", json!({ "instance_name": "web1", "new_name": "db1" })));
    let attach = json!({ "instance_name": "db1", "disks": [["attach", 0, { "name": "data" }]] });
    fixture.run(op("INSTANCE_SET_PARAMS", attach));
    let disk = &fixture.state.find_instance("db1").expect("renamed").disks[0];
    assert_eq!((disk.uuid, disk.location.pool()), (kept, "/srv/disks/web1/1"));
    assert!(fixture.state.detached.is_empty());
}

#[test]
fn a_detached_disk_is_attached_only_once_and_only_on_its_node() {
    let attach = || modify(json!({ "disks": [["attach", { "name": "data" }]] }));
    let mut fixture = with_detached();
    let steps = all_steps(&attach(), &fixture.check(&attach()).expect("planned"));
    let mut late = fixture.clone();
    late.state.detached.clear();
    let fault =
        late.execute(&steps.last().expect("the change").action).expect_err("another has it");
    assert!(fault.message.contains("no longer detached"), "{fault}");
    fixture.run(modify(json!({ "pnode": "node3" })));
    assert!(fixture.check_error(attach()).1.starts_with("the disk is on node2"));
}

#[test]
fn attaching_and_ips_outside_networks_take_locks() {
    let nic = json!(["add", { "ip": "10.9.9.9" }]);
    let op = modify(json!({ "disks": [["attach", { "name": "data" }]], "nics": [nic] }));
    let locks = with_detached().locks(op).concat().join(" ");
    assert!(locks.contains("(detached)") && locks.contains("10.9.9.9"), "{locks}");
}

#[test]
fn removing_an_offline_node_drops_its_detached_disks() {
    let mut fixture = with_detached();
    fixture.run(crate::samples::remove());
    fixture.change_node(2, |node| node.offline = true);
    fixture.run(op("NODE_REMOVE", json!({ "node_name": "node2" })));
    assert!(fixture.state.detached.is_empty());
}

#[test]
fn a_detached_disk_keeps_its_node_in_the_cluster() {
    let mut fixture = with_detached();
    fixture.run(remove());
    assert!(fixture.check_error(remove_node(2)).1.contains("detached from instance web1"));
}

#[test]
fn an_instance_is_diskless_without_its_last_disk_and_can_get_one_again() {
    let mut fixture = with_mirrored_down();
    fixture
        .run(modify(json!({ "disks": [["remove", {}], ["remove", {}]], "ignore_ipolicy": true })));
    let layout =
        |fixture: &Fixture| (fixture.instance().disk_template, fixture.instance().secondary);
    assert_eq!(layout(&fixture), (DiskTemplate::Diskless, None));
    assert!(fixture.nodes.disks.is_empty());
    fixture.run(modify(json!({ "disks": [["add", { "size": 1024 }]] })));
    assert_eq!(layout(&fixture), (DiskTemplate::File, None));
    let other = modify(json!({ "disks": [["add", { "size": 1024, "dev_type": "fake" }]] }));
    assert!(fixture.check_error(other).1.contains("two templates"));
}

#[test]
fn a_disk_is_not_removed_while_a_guest_may_use_it() {
    let remove = || modify(json!({ "disks": [["remove", {}]], "hotplug": false }));
    let mut fixture = Fixture::with_running();
    assert_eq!(fixture.check_error(remove()).0, FaultCode::WrongState);
    fixture.set_admin_state(AdminState::Down);
    assert!(fixture.check_error(remove()).1.contains("is running, cannot remove a disk"));
}

#[test]
fn changing_or_removing_a_nic_frees_its_addresses() {
    let mut fixture = with_network(with_movable());
    fixture.run(modify(json!({ "nics": [["add", { "network": "net1", "ip": "pool" }]] })));
    fixture.run(modify(json!({ "nics": [[0, { "ip": "10.0.0.5", "mac": "aa:00:00:00:00:05" }]] })));
    let used =
        fixture.state.addresses.values().flat_map(|used| used.keys()).map(ToString::to_string);
    assert_eq!(used.collect::<Vec<_>>(), ["10.0.0.5"]);
    assert_eq!(
        fixture.state.macs.keys().map(ToString::to_string).collect::<Vec<_>>(),
        ["aa:00:00:00:00:05"]
    );
    fixture.run(modify(json!({ "nics": [["remove", {}]] })));
    assert!(fixture.state.addresses.is_empty() && fixture.state.macs.is_empty());
}

#[test]
fn an_offline_instance_cannot_be_started() {
    assert_eq!(
        Fixture::with_running().check_error(modify(json!({ "offline": true }))).0,
        FaultCode::WrongState
    );
    let mut fixture = Fixture::with_instance();
    fixture.run(modify(json!({ "offline": true })));
    assert!(fixture.check_error(startup()).1.ends_with("is marked offline"));
    fixture.run(modify(json!({ "offline": false })));
    fixture.run(startup());
}

// covers: O35
#[test]
fn renaming_a_stopped_instance_moves_its_files() {
    let rename = || op("INSTANCE_RENAME", json!({ "instance_name": "web1", "new_name": "db1" }));
    assert_eq!(Fixture::with_running().check_error(rename()).0, FaultCode::WrongState);
    let mut fixture = Fixture::with_instance();
    fixture.run(rename());
    let renamed = fixture.state.find_instance("db1").expect("it has its new name");
    assert_eq!(renamed.disks[1].location.pool(), "/srv/disks/db1/1");
    assert!(fixture.state.find_instance("web1").is_err());
}

// covers: Z24
#[test]
fn disks_are_unplugged_before_the_config_change_and_plugged_after_it() {
    let change = || modify(json!({ "disks": [["remove", 1, {}], ["add", { "size": 64 }]] }));
    let expected = [
        "create disk 1",
        "take disk/1 from the guest",
        "modify instance web1",
        "add disk/1 to the guest",
        "remove disk 1 (00000000-0000-0000-0000-000000006001)",
    ];
    assert_eq!(Fixture::with_running().step_names(change()), expected);
    let steps = all_steps(&change(), &Fixture::with_running().check(&change()).expect("planned"));
    assert!(!steps[1].may_fail, "a disk that the guest keeps is not deleted");
}

#[test]
fn an_interface_is_plugged_again_only_if_the_guest_has_released_it() {
    let mut fixture = Fixture::with_running();
    fixture.run(modify(json!({ "nics": [["add", {}]] })));
    let renamed = modify(json!({ "nics": [["modify", 0, { "name": "front" }]] }));
    assert_eq!(fixture.step_names(renamed), ["modify instance web1"]);
    let op = modify(json!({ "nics": [["modify", 0, { "link": "br9" }]] }));
    let plan = fixture.check(&op).expect("planned");
    let steps = all_steps(&op, &plan);
    assert_eq!(steps.len(), 3, "{steps:?}");
    let results = [StepResult::Done(Default::default()), StepResult::Failed(wrong_state("kept"))];
    let record = |(step, result)| StepRecord { step, result: Some(result), undone: None };
    let done: Vec<_> = steps.into_iter().zip(results).map(record).collect();
    let Ok(NextStep::Finish(result)) = crate::next(&op, &plan, &done) else {
        panic!("the job has not finished")
    };
    assert_eq!(result[1], json!(["needs_restart", "nic/0"]));
}

// covers: S110 S111 D93 I14
#[test]
fn a_volume_stays_in_place_when_it_gains_or_loses_its_replica() {
    use crate::samples::disks::{convert, with_stopped};
    let mut fixture = with_stopped(DiskTemplate::Plain);
    let data = |fixture: &Fixture| fixture.instance().disks[0].location.to_string();
    let volume = data(&fixture);
    let disk = fixture.instance().disks[0].uuid;
    // LVM has rounded the disk up, and the guest may have written up to its end.
    fixture.nodes.sizes.insert((node_id(2), disk), gantry_model::units::MiB(1028));
    fixture.run(convert(DiskTemplate::Drbd));
    assert_eq!((data(&fixture), fixture.instance().disks[0].size.0), (volume.clone(), 1028));
    assert_eq!(fixture.instance().secondary, Some(node_id(3)));
    fixture.run(convert(DiskTemplate::Plain));
    assert_eq!((data(&fixture), fixture.instance().secondary), (volume, None));
    assert!(fixture.state.network_ports.is_empty());
}

// covers: S112 D120
#[test]
fn other_conversions_copy_before_they_remove_and_need_a_stopped_instance() {
    use crate::samples::disks::{convert, with_drbd, with_stopped};
    let steps = with_stopped(DiskTemplate::File).step_names(convert(DiskTemplate::Plain));
    let expected = [
        "deactivate disk 0",
        "create disk 0",
        "copy disk 0",
        "modify instance web1",
        "remove disk 0 (3f6c21a0-b057-491a-90a2-5ffc71d8014a)",
    ];
    assert_eq!(steps, expected);
    assert_eq!(with_drbd().check_error(convert(DiskTemplate::Plain)).0, FaultCode::WrongState);
}

// covers: D41 D56
#[test]
fn drbd_link_follows_node_addresses_and_cluster_params() {
    let mut fixture = crate::samples::disks::with_drbd();
    let link =
        |fixture: &Fixture| fixture.instance().disks[0].location.link().cloned().expect("DRBD");
    for (node, ip) in [("node1", "10.0.0.1"), ("node3", "10.0.0.3")] {
        fixture.run(op(
            "NODE_SET_PARAMS",
            json!({ "node_name": node, "secondary_ip": ip, "force": true }),
        ));
    }
    fixture.run(op("CLUSTER_SET_PARAMS", json!({ "diskparams": { "drbd": { "protocol": "B" } } })));
    fixture.run(crate::samples::migrate());
    assert_eq!(link(&fixture).addresses, ["10.0.0.3", "192.0.2.2"]);
    assert_eq!(
        link(&fixture).parameters.protocol,
        Some(gantry_model::config::disks::DrbdProtocol::B)
    );
}

#[test]
fn a_restart_is_needed_as_long_as_the_guest_differs_from_its_configuration() {
    let mut fixture = Fixture::with_running();
    let mut set = |vcpus| fixture.run(modify(json!({ "beparams": { "vcpus": vcpus } })))[1].clone();
    let restart = json!(["needs_restart", "be/vcpus"]);
    assert_eq!([set(2), set(2), set(1)], [restart.clone(), restart, json!(null)]);
}
