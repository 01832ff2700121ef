//! Crashes the agent at every point of every call, and checks that each effect happens once.

use std::sync::Arc;
use std::time::Duration;

use gantry_host::{CrashHook, CrashPoint, HookAction};
use gantry_hv::LiveMigration;
use gantry_hv::fake::{FakeEffect, FakeHypervisor};
use gantry_model::config::{DiskTemplate, GuestSpec, MirrorRole, Volume};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::RunEpoch;
use gantry_model::jobs::steps::{StepId, StepResult};
use gantry_model::messages::{CallNode, InstallTerm};
use gantry_model::rpc::calls::{
    CallOutcome, DiskGrow, DiskRemove, DiskWriteImage, InstanceAccept, InstanceStart, NodeCall,
    node_path,
};
use gantry_node::{CrashAt, CrashPoints, CrashSpec};
use gantry_runtime::simulate;
use gantry_storage::Storage;
use gantry_storage::conformance::{bootable_image, new_disk};
use gantry_storage::fake::{FakeReplica, FakeStorage, FakeStoreEffect};
use gantry_wire::AskError;

use crate::every_call::{every_call, save};
use crate::fixture::{
    Fixture, NODE, Node, disk, message, migrate, replica, resent_message, spec, start, step, stop,
};

async fn run_setup(node: &Node, calls: [NodeCall; 3]) {
    for (op_idx, call) in (0..).zip(calls) {
        let mut message = message(0, call);
        message.step.op_idx = op_idx;
        node.call_ok(&message).await;
    }
}

async fn start_and_grow(fixture: &Fixture, node: &Node, grown: &Volume) {
    let spec = GuestSpec { disks: vec![disk(fixture)], ..spec(1) };
    let calls: [NodeCall; 3] = [
        new_disk(&disk(fixture)).into(),
        InstanceStart { spec, paused: false }.into(),
        DiskGrow { disk: grown.clone() }.into(),
    ];
    run_setup(node, calls).await;
}

async fn create_disk_and_guest(fixture: &Fixture, node: &Node) {
    node.call_ok(&message(0, new_disk(&disk(fixture)))).await;
    node.call_ok(&CallNode { step: other_step(), ..message(0, start(1)) }).await;
}

/// Creates an empty disk, and a source disk with an image.
async fn create_disk_and_source(fixture: &Fixture, node: &Node, from: &Volume) {
    let image = fixture.image().display().to_string();
    let write = DiskWriteImage { disk: from.clone(), image };
    let calls: [NodeCall; 3] =
        [new_disk(&disk(fixture)).into(), new_disk(from).into(), write.into()];
    run_setup(node, calls).await;
}

/// Sets up the guests and disks so that the call has something to do.
async fn prepare(fixture: &Fixture, call: &NodeCall) {
    let node = fixture.boot().await;
    match call {
        NodeCall::DiskRemove(_)
        | NodeCall::DiskWriteImage(_)
        | NodeCall::DiskGrow(_)
        | NodeCall::DiskOffer(_)
        | NodeCall::DiskFence(_)
        | NodeCall::InstanceSnapshot(_)
        | NodeCall::InstanceDump(_)
        | NodeCall::DiskFetch(_) => {
            node.call_ok(&message(0, new_disk(&disk(fixture)))).await;
        }
        NodeCall::DiskRename(call) => {
            let old = Volume { location: call.from.clone(), ..disk(fixture) };
            node.call_ok(&message(0, new_disk(&old))).await;
        }
        NodeCall::InstanceResizeDisk(call) => start_and_grow(fixture, &node, &call.disk).await,
        NodeCall::InstanceHotplug(_) => create_disk_and_guest(fixture, &node).await,
        NodeCall::DiskSetRole(_)
        | NodeCall::DiskAwaitSync(_)
        | NodeCall::DiskChangeReplica(_)
        | NodeCall::DiskActivate(_) => {
            FakeStorage::mirrored(&fixture.store, "node2")
                .create(&new_disk(&replica()))
                .await
                .expect("made");
            node.call_ok(&message(0, new_disk(&replica()))).await;
        }
        NodeCall::DiskCopy(call) => create_disk_and_source(fixture, &node, &call.from).await,
        NodeCall::DiskClone(call) => create_disk_and_source(fixture, &node, &call.from).await,
        NodeCall::DiskWipe(_) => {
            node.call_ok(&message(0, new_disk(&disk(fixture)))).await;
            let image = fixture.image().display().to_string();
            let write = message(0, DiskWriteImage { disk: disk(fixture), image });
            node.call_ok(&CallNode { step: other_step(), ..write }).await;
        }
        NodeCall::InstanceStop(_)
        | NodeCall::InstanceReboot(_)
        | NodeCall::InstanceCapture(_)
        | NodeCall::InstanceSavedMemory(_)
        | NodeCall::InstanceAwaitBoot(_) => {
            node.call_ok(&message(0, start(1))).await;
        }
        NodeCall::InstanceLoad(_) => {
            run_setup(&node, [start(1).into(), save().into(), stop(0).into()]).await;
        }
        // Only QEMU can change its owner; `kvm_handover` in gantry-hv interrupts that.
        NodeCall::InstanceChangeOwner(_) => {}
        NodeCall::InstanceDiscard(_) => {
            let accept = InstanceAccept {
                spec: spec(2),
                from: NODE,
                with_disks: false,
                direct_switchover: true,
                channels: 0,
            };
            node.call_ok(&message(0, accept)).await;
        }
        NodeCall::InstanceMigrate(_) | NodeCall::InstanceResume(_) => {
            node.call_ok(&message(0, start(1))).await;
            FakeHypervisor::new(&fixture.guest_store, "node2")
                .accept(&spec(2), &[])
                .await
                .expect("taken");
            if matches!(call, NodeCall::InstanceResume(_)) {
                node.call_ok(&CallNode { step: other_step(), ..message(0, migrate()) }).await;
                assert_eq!(
                    list_guest_locations(fixture).await,
                    [("node1", false), ("node2", false)]
                );
            }
        }
        NodeCall::DiskCreate(_)
        | NodeCall::InstanceMoveChanges(_)
        | NodeCall::InstanceReplica(_)
        | NodeCall::InstanceCopyDisks(_)
        | NodeCall::InstanceAccept(_)
        | NodeCall::InstanceStart(_)
        | NodeCall::NodeDelay(_)
        | NodeCall::NodeExport(_)
        | NodeCall::NodeImage(_)
        | NodeCall::NodeBackup(_)
        | NodeCall::NodeFirewall(_)
        | NodeCall::NodeLeave(_)
        | NodeCall::NodeTrust(_)
        | NodeCall::NodeRenewCertificate(_)
        | NodeCall::NodeOob(_)
        | NodeCall::InstanceRunOsScript(_)
        | NodeCall::InstanceRunHelper(_)
        | NodeCall::NodeRunRestricted(_)
        | NodeCall::NodePowerCycle(_)
        | NodeCall::NodeReportReplicas(_)
        | NodeCall::StorageModify(_)
        | NodeCall::StorageRepair(_) => {}
        NodeCall::NodeRunHooks(_) => fixture.scripts.put("instance-start-post.d", "10-log", None),
    }
    node.crash().await;
}

/// Asserts that the call's effect has happened exactly once.
async fn assert_effect(fixture: &Fixture, call: &NodeCall) {
    match call {
        NodeCall::DiskCreate(_)
        | NodeCall::DiskRemove(_)
        | NodeCall::DiskWriteImage(_)
        | NodeCall::DiskWipe(_)
        | NodeCall::DiskRename(_)
        | NodeCall::DiskCopy(_)
        | NodeCall::DiskClone(_)
        | NodeCall::DiskOffer(_)
        | NodeCall::DiskFetch(_)
        | NodeCall::DiskGrow(_) => assert_disk(fixture, call).await,
        NodeCall::DiskSetRole(call) => assert_replica(fixture, call.role).await,
        NodeCall::DiskAwaitSync(_) | NodeCall::DiskChangeReplica(_) => {
            assert_replica(fixture, MirrorRole::Secondary).await;
        }
        NodeCall::DiskActivate(_) => assert_replica(fixture, MirrorRole::Primary).await,
        NodeCall::InstanceStart(_)
        | NodeCall::InstanceReboot(_)
        | NodeCall::InstanceAwaitBoot(_) => {
            assert_eq!(fixture.running_epochs().await, [RunEpoch(1)]);
        }
        NodeCall::InstanceResizeDisk(call) => {
            let guests = fixture.guest_store.list_guests().await.expect("readable");
            assert_eq!(guests[0].disk_sizes, [call.disk.size]);
        }
        NodeCall::InstanceHotplug(_) => {
            let guests = fixture.guest_store.list_guests().await.expect("readable");
            assert_eq!(guests[0].disk_sizes, [disk(fixture).size]);
        }
        NodeCall::NodeImage(call) => {
            let files = std::fs::read_dir(fixture.dir.path().join("image-store")).expect("there");
            let names: Vec<_> = files.map(|entry| entry.expect("listed").file_name()).collect();
            assert_eq!(names, [format!("{}.raw", call.image).as_str()]);
        }
        NodeCall::NodeBackup(_) => assert!(fixture.dir.path().join("backups/repository").is_file()),
        NodeCall::NodeExport(_) => assert!(fixture.dir.path().join("export/.new").is_dir()),
        NodeCall::InstanceRunOsScript(_)
        | NodeCall::InstanceRunHelper(_)
        | NodeCall::InstanceDump(_)
        | NodeCall::NodeRunRestricted(_)
        | NodeCall::NodePowerCycle(_) => {
            unreachable!("they have no effect here")
        }
        NodeCall::InstanceStop(_) => assert_eq!(fixture.running_epochs().await, []),
        NodeCall::InstanceCapture(_) => {
            assert_eq!(list_guest_locations(fixture).await, [("node1", true)]);
        }
        NodeCall::InstanceAccept(_) => {
            assert_eq!(list_guest_locations(fixture).await, [("node1", false)]);
        }
        NodeCall::InstanceSavedMemory(_) | NodeCall::InstanceLoad(_) => {
            assert_eq!(list_guest_locations(fixture).await, [("node1", false)]);
            let saved = fixture.guest_store.saved_memory("node1").await.expect("readable");
            assert_eq!(saved, [(save().instance, save().memory)]);
        }
        NodeCall::InstanceDiscard(_) | NodeCall::InstanceChangeOwner(_) => {
            assert!(list_guest_locations(fixture).await.is_empty());
        }
        NodeCall::InstanceMigrate(_) => {
            assert_eq!(list_guest_locations(fixture).await, [("node1", false), ("node2", false)]);
        }
        NodeCall::InstanceResume(_) => {
            assert_eq!(list_guest_locations(fixture).await, [("node1", true), ("node2", false)]);
        }
        NodeCall::InstanceSnapshot(call) => {
            let base = fixture.disk_path().ancestors().nth(2).expect("is deep").join(".snapshots");
            assert!(base.join(format!("{}/{}", call.disks[0].uuid, call.snapshot)).is_file());
        }
        // The fake hypervisor copies nothing. The process tests cover this with real daemons.
        NodeCall::NodeDelay(_)
        | NodeCall::InstanceCopyDisks(_)
        | NodeCall::InstanceReplica(_)
        | NodeCall::InstanceMoveChanges(_) => {}
        // Fake guests have no packets. The lab scenario `firewall` covers the effect.
        NodeCall::NodeFirewall(_) => {}
        NodeCall::NodeLeave(_) => assert_eq!(fixture.membership.times_forgotten(), 1),
        NodeCall::NodeTrust(call) => {
            assert_eq!(*fixture.membership.trusted_bundle.lock(), call.bundle);
        }
        NodeCall::NodeRenewCertificate(_) => assert_eq!(fixture.membership.times_renewed(), 1),
        NodeCall::DiskFence(_) | NodeCall::NodeReportReplicas(_) => {}
        NodeCall::NodeOob(_) => assert_eq!(fixture.management.power(), (true, 1)),
        NodeCall::NodeRunHooks(_) => assert_eq!(fixture.scripts.runs().len(), 1),
        NodeCall::StorageModify(_) | NodeCall::StorageRepair(_) => {
            unreachable!("there is no LVM here")
        }
    }
    fixture.assert_no_violation().await;
}

/// A setup step of the same job, distinct from the step under test.
fn other_step() -> StepId {
    StepId { op_idx: 1, ..step(0) }
}

/// The node of each guest, and whether the guest is executing.
async fn list_guest_locations(fixture: &Fixture) -> Vec<(&'static str, bool)> {
    let found = fixture.guest_store.list_guests().await.expect("readable").into_iter();
    let named =
        found.map(|guest| (if guest.node == "node1" { "node1" } else { "node2" }, guest.executes));
    named.collect()
}

async fn assert_replica(fixture: &Fixture, role: MirrorRole) {
    let disks = fixture.store.disks().await.expect("readable");
    let found = disks.iter().find(|disk| disk.node == "node1").and_then(|disk| disk.replica);
    assert_eq!(
        found,
        Some(FakeReplica { role: Some(role), in_sync: true, ..FakeReplica::default() })
    );
}

async fn assert_disk(fixture: &Fixture, call: &NodeCall) {
    let gone = matches!(call, NodeCall::DiskRemove(_));
    let imaged = matches!(
        call,
        NodeCall::DiskWriteImage(_) | NodeCall::DiskCopy(_) | NodeCall::DiskClone(_)
    );
    let size = match call {
        NodeCall::DiskGrow(call) => call.disk.size,
        _ => disk(fixture).size,
    };
    if fixture.template == DiskTemplate::Fake {
        let disks = fixture.store.disks().await.expect("readable");
        let found: Vec<_> =
            disks.iter().map(|disk| (disk.is_complete, disk.image.is_some(), disk.size)).collect();
        return assert_eq!(found, if gone { vec![] } else { vec![(true, imaged, size)] });
    }
    let path = fixture.disk_path();
    if gone {
        return assert!(!path.exists());
    }
    let bytes = std::fs::read(path).expect("it exists");
    assert_eq!(bytes.len() as u64, size.bytes());
    assert_eq!(bytes.starts_with(&bootable_image(b'i', 512)), imaged);
}

async fn crash_and_send_again(call: usize, at: CrashAt, template: DiskTemplate) {
    let fixture = Fixture { template, ..Fixture::new() };
    let call = every_call(&fixture).swap_remove(call);
    if matches!(
        call,
        NodeCall::DiskCopy(_)
            | NodeCall::DiskClone(_)
            | NodeCall::DiskOffer(_)
            | NodeCall::InstanceSnapshot(_)
    ) && template == DiskTemplate::Fake
    {
        return;
    }
    prepare(&fixture, &call).await;
    let first = message(1, call.clone());
    if matches!(call, NodeCall::NodePowerCycle(_)) {
        // This call is not journaled. Its boot ID is outdated, as after a reset, so nothing
        // happens.
        let answer = fixture.boot().await.call(&first).await.expect("answered");
        return assert_eq!(answer.expect("done").notes, ["the machine has booted since"]);
    }
    let spec = CrashSpec { call: call.wire_name(), at };

    let node = fixture.boot_with(|sim| CrashPoints::at(spec, move || sim.crash())).await;
    let lost = node.call(&first).await.expect_err("the agent died");
    assert!(matches!(lost, AskError::Unknown(_)), "{lost:?}");
    node.crash().await;

    let node = fixture.boot().await;
    let again = resent_message(&first);
    let answer = node.call(&again).await.expect("answered");
    // Gantry cannot tell what an interrupted script has done, so it does not run it again.
    let lost = matches!(at, CrashAt::AfterIntent | CrashAt::AfterEffect);
    if lost && matches!(call, NodeCall::NodeRunHooks(_)) {
        let code = answer.clone().expect_err("not known").code;
        assert_eq!(code, FaultCode::OutcomeUnknown);
        let n_runs = fixture.scripts.runs().len();
        assert_eq!(n_runs, usize::from(at == CrashAt::AfterEffect));
    } else if matches!(call, NodeCall::NodeRunRestricted(_)) {
        let expected = if lost { FaultCode::OutcomeUnknown } else { FaultCode::Forbidden };
        assert_eq!(answer.clone().expect_err("there is no such command").code, expected);
    } else if matches!(call, NodeCall::InstanceRunOsScript(_)) {
        let expected = if lost { FaultCode::OutcomeUnknown } else { FaultCode::UnknownEntity };
        assert_eq!(answer.clone().expect_err("there is no such OS").code, expected);
    } else if matches!(call, NodeCall::InstanceRunHelper(_)) {
        let fault = answer.clone().expect_err("it does not shut down");
        let expected = if lost { "interrupted by a restart" } else { "did not shut down" };
        assert!(format!("{fault:?}").contains(expected), "{fault:?}");
        assert_eq!(fixture.running_epochs().await, []);
    } else if matches!(call, NodeCall::DiskFetch(_) | NodeCall::InstanceDump(_)) {
        answer.clone().expect_err("nothing is offered");
    } else if matches!(call, NodeCall::StorageModify(_) | NodeCall::StorageRepair(_)) {
        let fault = answer.clone().expect_err("there is no LVM here");
        assert_eq!(fault.code, FaultCode::EnvironmentError);
    } else {
        answer.clone().expect("done");
        assert_effect(&fixture, &call).await;
    }
    // A third send gets the recorded answer.
    assert_eq!(node.call(&again).await.expect("answered"), answer);
    fixture.assert_no_violation().await;
    assert_result_is_known(&node, &again, &answer).await;
}

async fn assert_result_is_known(
    node: &Node,
    message: &CallNode,
    answer: &Result<CallOutcome, Fault>,
) {
    let install = InstallTerm { term: message.term.next(), steps: vec![message.step] };
    let installed = node.ask(node_path(NODE), install).await.expect("installed");
    let expected = match answer.clone() {
        Ok(outcome) => StepResult::Done(outcome),
        Err(fault) => StepResult::Failed(fault),
    };
    assert_eq!(installed.results, [(message.step, Some(expected))]);
}

/// One test for each call, so that a failure names it.
macro_rules! crash_tests {
    ($($name:ident = $call:literal;)*) => {
        $(#[test]
        fn $name() {
            for at in CrashAt::ALL {
                let call = NodeCall::ALL.iter().position(|name| *name == $call);
                let call = call.expect("in the table");
                for template in [DiskTemplate::File, DiskTemplate::SharedFile, DiskTemplate::Fake] {
                    simulate(crash_and_send_again(call, at, template));
                }
            }
        })*

        #[test]
        fn every_call_has_a_crash_test() {
            assert_eq!([$($call),*], NodeCall::ALL);
        }
    };
}

crash_tests! {
    disk_create = "disk.create";
    disk_remove = "disk.remove";
    disk_write_image = "disk.write-image";
    disk_wipe = "disk.wipe";
    disk_grow = "disk.grow";
    disk_rename = "disk.rename";
    disk_set_role = "disk.set-role";
    disk_await_sync = "disk.await-sync";
    disk_change_replica = "disk.change-replica";
    disk_activate = "disk.activate";
    disk_fence = "disk.fence";
    disk_copy = "disk.copy";
    disk_clone = "disk.clone";
    disk_offer = "disk.offer";
    disk_fetch = "disk.fetch";
    instance_start = "instance.start";
    instance_stop = "instance.stop";
    instance_reboot = "instance.reboot";
    instance_accept = "instance.accept";
    instance_change_owner = "instance.change-owner";
    instance_discard = "instance.discard";
    instance_migrate = "instance.migrate";
    instance_resize_disk = "instance.resize-disk";
    instance_hotplug = "instance.hotplug";
    instance_resume = "instance.resume";
    instance_saved_memory = "instance.saved-memory";
    instance_load = "instance.load";
    instance_snapshot = "instance.snapshot";
    instance_copy_disks = "instance.copy-disks";
    instance_run_os_script = "instance.run-os-script";
    instance_run_helper = "instance.run-helper";
    instance_await_boot = "instance.await-boot";
    instance_move_changes = "instance.move-changes";
    instance_replica = "instance.replica";
    instance_capture = "instance.capture";
    instance_dump = "instance.dump";
    node_export = "node.export";
    node_image = "node.image";
    node_backup = "node.backup";
    node_firewall = "node.firewall";
    node_delay = "node.delay";
    node_leave = "node.leave";
    node_trust = "node.trust";
    node_renew_certificate = "node.renew-certificate";
    node_oob = "node.oob";
    node_run_hooks = "node.run-hooks";
    node_run_restricted = "node.run-restricted";
    node_power_cycle = "node.power-cycle";
    node_report_replicas = "node.report-replicas";
    storage_modify = "storage.modify";
    storage_repair = "storage.repair";
}

/// Hangs at this point of this effect, like an agent that is about to crash.
fn hang_at<E: PartialEq + Copy + Send + Sync + 'static>(
    effect: E,
    point: CrashPoint,
) -> CrashHook<E> {
    Arc::new(move |current_effect, current_point| {
        if (current_effect, current_point) == (effect, point) {
            HookAction::Hang
        } else {
            HookAction::Continue
        }
    })
}

#[test]
fn a_start_that_crashed_inside_the_hypervisor_is_recovered() {
    for effect in [FakeEffect::Create, FakeEffect::Begin] {
        for point in [CrashPoint::BeforeEffect, CrashPoint::AfterEffect] {
            simulate(async move {
                let fixture = Fixture::new();
                let node = fixture.boot().await;
                let call = message(1, start(1));
                fixture.guest_store.injector().set_crash_hook(Some(hang_at(effect, point)));
                let pending = node.call(&call);
                let hangs = tokio::time::timeout(Duration::from_secs(5), pending).await;
                hangs.expect_err("it hangs");
                fixture.guest_store.injector().set_crash_hook(None);
                node.crash().await;
                let node = fixture.boot().await;
                node.call_ok(&resent_message(&call)).await;
                assert_eq!(fixture.running_epochs().await, [RunEpoch(1)], "{effect:?} {point:?}");
                fixture.assert_no_violation().await;
            });
        }
    }
}

#[test]
fn a_disk_call_that_crashed_inside_the_storage_is_recovered() {
    let effects = [
        FakeStoreEffect::Create,
        FakeStoreEffect::Remove,
        FakeStoreEffect::WriteImage,
        FakeStoreEffect::Wipe,
        FakeStoreEffect::Grow,
    ];
    for (call_idx, effect) in effects.into_iter().enumerate() {
        for point in [CrashPoint::BeforeEffect, CrashPoint::AfterEffect] {
            simulate(async move {
                let fixture = Fixture { template: DiskTemplate::Fake, ..Fixture::new() };
                let call = every_call(&fixture).swap_remove(call_idx);
                prepare(&fixture, &call).await;
                let node = fixture.boot().await;
                let first = message(1, call.clone());
                fixture.store.injector().set_crash_hook(Some(hang_at(effect, point)));
                let pending = node.call(&first);
                let hangs = tokio::time::timeout(Duration::from_secs(5), pending).await;
                hangs.expect_err("it hangs");
                fixture.store.injector().set_crash_hook(None);
                node.crash().await;
                let node = fixture.boot().await;
                node.call_ok(&resent_message(&first)).await;
                assert_effect(&fixture, &call).await;
            });
        }
    }
}

#[test]
fn an_effect_that_was_undone_is_not_done_again() {
    simulate(async {
        let fixture = Fixture::new();
        let spec = CrashSpec { call: "disk.create", at: CrashAt::AfterEffect };
        let node = fixture.boot_with(|sim| CrashPoints::at(spec, move || sim.crash())).await;
        let create = message(1, new_disk(&disk(&fixture)));
        node.call(&create).await.expect_err("the agent died");
        node.crash().await;

        // The job rolls back in a new master term, without resending the first step.
        let node = fixture.boot().await;
        let mut undo = resent_message(&message(
            1,
            DiskRemove { disk: disk(&fixture), undoes_creation: false },
        ));
        undo.step.direction = gantry_model::jobs::steps::Direction::Undo;
        node.call_ok(&undo).await;
        assert_eq!(node.call_err(&create).await.code, FaultCode::StaleToken);
        assert!(!fixture.file_dir().join("web1/disk0").exists());
        let known = InstallTerm { term: undo.term, steps: vec![step(1), undo.step] };
        let known = node.ask(node_path(NODE), known).await.expect("installed");
        assert_eq!(known.results[0].1, None);
        assert!(known.results[1].1.is_some());
    });
}
