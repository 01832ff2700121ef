//! Tests of the properties that every opcode has: it can be replayed, repeated and rolled back, and
//! it takes its locks in the global order.

use std::collections::{BTreeMap, BTreeSet};

use gantry_engine::jobs::NextStep;
use gantry_engine::locking::{LockEffect, LockEvent, LockTable};
use gantry_model::config::drills::drill_copy_name;
use gantry_model::config::{AdminState, Instance};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::FaultCode;
use gantry_model::ids::{JobAttempt, JobId};
use gantry_model::jobs::locks::{LockChange, LockMode, LockName};
use gantry_model::jobs::steps::{PlanRecord, Step, StepAction, StepRecord, StepResult};
use gantry_model::opcodes::OpCode;
use gantry_model::rpc::calls::{
    CallOutcome, CallTarget, CopyStage, ImageAction, MemoryAction, NodeCall, NodeExport,
};
use gantry_model::rpc::report::GuestState;
use gantry_model::tags::TagOwner;
use gantry_model::units::Millis;

use super::samples::{self, Sample};
use crate::fixture::{
    FakeNodes, Fixture, NOW, all_steps, completed_record, lock_stages, run_to_end, web1,
};

fn plan_of(sample: &Sample) -> PlanRecord {
    let plan = sample.fixture.check(&sample.op);
    plan.unwrap_or_else(|fault| panic!("{} is refused: {fault}", sample.name))
}

#[test]
fn every_opcode_has_a_sample() {
    let samples: BTreeSet<&str> = samples::all().iter().map(|sample| sample.op.op_id()).collect();
    for (op_id, stem) in OpCode::ALL {
        assert!(samples.contains(op_id), "{op_id} has none: add one to samples.rs ({stem})");
    }
}

#[test]
fn good_arguments_are_accepted() {
    for sample in samples::all() {
        assert_eq!(crate::check_arguments(&sample.op), Ok(()), "{}", sample.name);
    }
}

#[test]
fn checks_are_deterministic() {
    for sample in samples::all() {
        assert_eq!(plan_of(&sample), plan_of(&sample), "{}", sample.name);
    }
}

#[test]
fn steps_are_deterministic() {
    for sample in samples::all() {
        let plan = plan_of(&sample);
        let (steps, answer) = run_to_end(&sample.op, &plan);
        assert_eq!(run_to_end(&sample.op, &plan), (steps.clone(), answer), "{}", sample.name);
        for seq in 0..=steps.len() {
            let next = || crate::next(&sample.op, &plan, &steps[..seq]).expect("can be read");
            assert_eq!(next(), next(), "{}: step {seq}", sample.name);
        }
    }
}

/// A displayed plan must show exactly what the job would do.
#[test]
fn planned_steps_match_the_steps_that_a_job_runs() {
    for sample in samples::all() {
        let plan = plan_of(&sample);
        let mut journal = Vec::new();
        let one_by_one = loop {
            match crate::next(&sample.op, &plan, &journal) {
                Ok(NextStep::Step(step)) => journal.push(successful_record(*step)),
                Ok(NextStep::Finish(_)) => {
                    break Ok(journal.into_iter().map(|done| done.step).collect());
                }
                Err(fault) => break Err(fault),
            }
        };
        assert_eq!(crate::planned_steps(&sample.op, &plan), one_by_one, "{}", sample.name);
    }
}

fn successful_record(step: Step) -> StepRecord {
    let result = Some(StepResult::Done(CallOutcome::default()));
    StepRecord { step, result, undone: None }
}

#[test]
fn a_plan_survives_encoding_and_decoding() {
    for sample in samples::all() {
        let plan = plan_of(&sample);
        let bytes = gantry_wire::encode(&plan).expect("can be encoded");
        let read: PlanRecord = gantry_wire::decode(&bytes).expect("can be decoded");
        assert_eq!(read, plan);
        assert_eq!(run_to_end(&sample.op, &read), run_to_end(&sample.op, &plan), "{}", sample.name);
        // The opcode is read from the log too.
        let bytes = gantry_wire::encode(&sample.op).expect("can be encoded");
        let op: OpCode = gantry_wire::decode(&bytes).expect("can be decoded");
        assert_eq!(all_steps(&op, &read), all_steps(&sample.op, &plan), "{}", sample.name);
    }
}

#[test]
fn an_unreadable_plan_is_reported_as_diverged() {
    for sample in samples::all() {
        let plan = plan_of(&sample);
        let garbage = PlanRecord { plan: vec![0xc1], ..plan };
        let fault = crate::next(&sample.op, &garbage, &[]).expect_err("cannot be read");
        assert_eq!(fault.code, FaultCode::LuDiverged, "{}", sample.name);
    }
}

#[test]
fn every_prefix_of_the_journal_can_be_replayed() {
    for sample in samples::all() {
        let plan = plan_of(&sample);
        let (steps, _) = run_to_end(&sample.op, &plan);
        for n_steps in 0..=steps.len() {
            let mut journal = steps[..n_steps].to_vec();
            assert_eq!(crate::replay(&sample.op, &plan, &journal), Ok(()), "{}", sample.name);
            // Simulate a crash during the last step.
            if let Some(last) = journal.last_mut() {
                last.result = None;
            }
            assert_eq!(crate::replay(&sample.op, &plan, &journal), Ok(()), "{}", sample.name);
        }
    }
}

#[test]
fn a_journal_with_a_different_step_is_reported_as_diverged() {
    let changes: [fn(&mut Step); 3] = [
        |step| step.name.push('!'),
        |step| step.action = StepAction::Wait { duration: Millis(987) },
        |step| step.undo = Some(StepAction::Wait { duration: Millis(987) }),
    ];
    for sample in samples::all() {
        let plan = plan_of(&sample);
        let (steps, _) = run_to_end(&sample.op, &plan);
        for seq in 0..steps.len() {
            for change in changes {
                let mut journal = steps.clone();
                change(&mut journal[seq].step);
                let replayed = crate::replay(&sample.op, &plan, &journal);
                let code = replayed.map_err(|fault| fault.code);
                assert_eq!(code, Err(FaultCode::LuDiverged), "{}: {seq}", sample.name);
            }
        }
        let mut longer = steps;
        let action = StepAction::Wait { duration: Millis(1) };
        longer.push(completed_record(Step::new("one more", action)));
        let fault = crate::replay(&sample.op, &plan, &longer).expect_err("one step too many");
        assert!(fault.message.contains("'one more'"), "{}", fault.message);
    }
}

// covers: L13 L25
#[test]
fn locks_are_requested_in_the_global_order_across_stages() {
    for sample in samples::all() {
        let stages = lock_stages(&sample.op, &sample.fixture.state).expect("locks can be named");
        let names: Vec<&LockName> =
            stages.iter().flat_map(|stage| &stage.changes).map(|(name, _)| name).collect();
        assert!(names.is_sorted_by(|a, b| a < b), "{}: {names:?}", sample.name);
        assert_eq!(
            names.first(),
            Some(&&LockName::bgl()),
            "{}: the big lock is first",
            sample.name
        );
        // The lock table accepts this order too.
        let mut table = LockTable::default();
        let job = JobId(1);
        let attempt = JobAttempt(1);
        for stage in stages {
            let changes = stage.changes;
            let priority = 0;
            let effects = table.step(LockEvent::Acquire { job, attempt, priority, changes });
            assert!(matches!(effects[..], [LockEffect::Granted { .. }]), "{effects:?}");
        }
    }
}

#[test]
fn locks_are_deterministic() {
    for sample in samples::all() {
        let stages = || lock_stages(&sample.op, &sample.fixture.state);
        assert_eq!(stages(), stages(), "{}", sample.name);
    }
}

/// Whether the opcode holds `lock`, or the big lock, exclusively.
fn holds_exclusively(sample: &Sample, lock: &LockName) -> bool {
    let stages = lock_stages(&sample.op, &sample.fixture.state).expect("locks can be named");
    let exclusive = LockChange::Hold(LockMode::Exclusive);
    stages
        .iter()
        .flat_map(|stage| &stage.changes)
        .any(|(name, change)| *change == exclusive && (name == lock || *name == LockName::bgl()))
}

// covers: L40 L41 L42 L76
#[test]
fn steps_keep_only_held_locks_and_never_release_the_instance_lock() {
    for sample in samples::all() {
        let stages = lock_stages(&sample.op, &sample.fixture.state).expect("locks can be named");
        let held =
            stages.into_iter().flat_map(|stage| stage.changes).filter_map(|(name, change)| {
                match change {
                    LockChange::Hold(mode) => Some((name, mode)),
                    LockChange::Release => None,
                }
            });
        let mut held: BTreeMap<LockName, LockMode> = held.collect();
        let web1 = LockName::instance(&web1());
        let instance_mode = held.get(&web1).copied();
        for step in all_steps(&sample.op, &plan_of(&sample)) {
            let Some(keeps) = step.keeps else { continue };
            for (name, mode) in &keeps {
                let is_held = held.get(name).is_some_and(|held| held >= mode);
                assert!(is_held, "{}: {}: {name}", sample.name, step.name);
            }
            held = keeps.into_iter().collect();
            assert_eq!(held.get(&web1).copied(), instance_mode, "{}: {}", sample.name, step.name);
        }
    }
}

// covers: L70
#[test]
fn an_instance_is_changed_only_under_its_exclusive_lock() {
    for sample in samples::all() {
        for step in all_steps(&sample.op, &plan_of(&sample)) {
            let affects_instance = match &step.action {
                StepAction::Call { call, .. } => call.target() != CallTarget::Node,
                StepAction::Config(deltas) => deltas.iter().any(|delta| {
                    matches!(
                        delta,
                        ConfigDelta::InstanceAdd(_)
                            | ConfigDelta::InstanceRemove { .. }
                            | ConfigDelta::InstanceChange { .. }
                            | ConfigDelta::AddressesReserve { .. }
                            | ConfigDelta::AddressesRelease { .. }
                            | ConfigDelta::Tags { object: TagOwner::Instance(_), .. }
                    )
                }),
                StepAction::Wait { .. }
                | StepAction::AwaitMembership { .. }
                | StepAction::Await(_) => false,
            };
            let copy = drill_copy_name(&web1()).filter(|_| sample.name == "drill");
            let deleted =
                sample.fixture.state.deleted_instances().pop().map(|one| one.name.clone());
            let lock = LockName::instance(&copy.or(deleted).unwrap_or_else(web1));
            assert!(
                !affects_instance || holds_exclusively(&sample, &lock),
                "{}: {}",
                sample.name,
                step.name
            );
        }
    }
}

fn starts_new_guest(op: &OpCode, paused: bool) -> bool {
    match op {
        // The guest ran before the export, and keeps running if that fails.
        OpCode::BackupExport(_) => false,
        // It only resumes the guest that an earlier step has started paused.
        OpCode::InstanceCreate(op) if op.live => paused,
        _ => true,
    }
}

#[test]
fn every_call_that_creates_something_has_an_undo() {
    for sample in samples::all() {
        for step in all_steps(&sample.op, &plan_of(&sample)) {
            let StepAction::Call { call, .. } = &step.action else { continue };
            let needs_undo = match call.as_ref() {
                NodeCall::InstanceStart(call) => starts_new_guest(&sample.op, call.paused),
                NodeCall::InstanceSavedMemory(call) => matches!(call.action, MemoryAction::Save(_)),
                NodeCall::InstanceLoad(_) => true,
                NodeCall::InstanceCapture(call) => call.take,
                NodeCall::NodeBackup(_) | NodeCall::NodeFirewall(_) => true,
                NodeCall::NodeImage(call) => matches!(
                    call.action,
                    ImageAction::Download { .. }
                        | ImageAction::Store { .. }
                        | ImageAction::Capture { .. }
                ),
                NodeCall::NodeExport(call) => {
                    use NodeExport::{Begin, Offer, OfferCrossCluster};
                    matches!(call, Begin { .. } | Offer { .. } | OfferCrossCluster { .. })
                }
                NodeCall::DiskCreate(_) | NodeCall::DiskRename(_) | NodeCall::InstanceAccept(_) => {
                    true
                }
                // Has an undo only until the old CA is retired; see the tests of `renew_crypto`.
                NodeCall::NodeTrust(_) => continue,
                // Has an undo only until the instance has left its node; see the migration test.
                NodeCall::DiskSetRole(_) => continue,
                // Other hotplug calls come after the configuration change, which is permanent.
                NodeCall::InstanceHotplug(call) => {
                    matches!(call.change, gantry_model::rpc::calls::Hotplug::RemoveDisk(_))
                }
                // The undo withdraws a disk's first offer; no sample needs a second offer.
                NodeCall::DiskOffer(call) => call.to.is_some(),
                // The first chunk opens the source.
                NodeCall::DiskClone(call) => matches!(
                    call.action,
                    gantry_model::rpc::calls::CloneAction::Copy { offset, .. } if offset.0 == 0
                ),
                NodeCall::InstanceCopyDisks(call) => matches!(call.stage, CopyStage::Run { .. }),
                NodeCall::InstanceReplica(call) => {
                    matches!(call.stage, gantry_model::rpc::calls::ReplicaStage::Receive { .. })
                }
                NodeCall::InstanceSnapshot(call) => {
                    call.action == gantry_model::rpc::calls::SnapshotAction::Take
                }
                NodeCall::DiskChangeReplica(call) => {
                    matches!(call.change, gantry_model::rpc::calls::ReplicaChange::Adopt { .. })
                }
                NodeCall::DiskRemove(_)
                | NodeCall::DiskActivate(_)
                | NodeCall::DiskCopy(_)
                | NodeCall::DiskFetch(_)
                | NodeCall::DiskWriteImage(_)
                | NodeCall::DiskWipe(_)
                | NodeCall::DiskGrow(_)
                | NodeCall::DiskAwaitSync(_)
                | NodeCall::InstanceMoveChanges(_)
                | NodeCall::InstanceStop(_)
                | NodeCall::InstanceReboot(_)
                | NodeCall::InstanceChangeOwner(_)
                | NodeCall::InstanceDiscard(_)
                | NodeCall::InstanceMigrate(_)
                | NodeCall::InstanceResizeDisk(_)
                | NodeCall::InstanceRunOsScript(_)
                | NodeCall::InstanceRunHelper(_)
                | NodeCall::InstanceAwaitBoot(_)
                | NodeCall::InstanceDump(_)
                | NodeCall::NodeRunRestricted(_)
                | NodeCall::NodePowerCycle(_)
                | NodeCall::InstanceResume(_)
                | NodeCall::NodeDelay(_)
                | NodeCall::NodeLeave(_)
                | NodeCall::NodeRenewCertificate(_)
                | NodeCall::NodeOob(_)
                | NodeCall::NodeRunHooks(_)
                | NodeCall::StorageModify(_)
                | NodeCall::DiskFence(_)
                | NodeCall::NodeReportReplicas(_)
                | NodeCall::StorageRepair(_) => false,
            };
            assert_eq!(step.undo.is_some(), needs_undo, "{}: {}", sample.name, step.name);
        }
    }
}

#[test]
fn every_step_succeeds_and_calls_are_idempotent() {
    for sample in samples::all() {
        let mut fixture = sample.fixture.clone();
        for step in all_steps(&sample.op, &plan_of(&sample)) {
            let what = format!("{}: {}", sample.name, step.name);
            fixture.execute(&step.action).unwrap_or_else(|fault| panic!("{what}: {fault}"));
            if matches!(step.action, StepAction::Call { .. }) {
                let once = fixture.nodes.clone();
                assert_eq!(fixture.execute(&step.action), Ok(()), "{what}");
                assert_eq!(fixture.nodes, once, "{what}");
            }
        }
    }
}

#[test]
fn an_undo_is_idempotent_and_harmless_before_its_step() {
    for sample in samples::all() {
        let mut fixture = sample.fixture.clone();
        for step in all_steps(&sample.op, &plan_of(&sample)) {
            let what = format!("{}: {}", sample.name, step.name);
            if let Some(undo @ StepAction::Call { .. }) = &step.undo {
                let before = fixture.nodes.clone();
                let mut scratch = fixture.clone();
                assert_eq!(scratch.execute(undo), Ok(()), "{what}: of nothing");
                assert_eq!(scratch.nodes, before, "{what}: of nothing");
                scratch.execute(&step.action).unwrap_or_else(|fault| panic!("{what}: {fault}"));
                for _ in 0..2 {
                    assert_eq!(scratch.execute(undo), Ok(()), "{what}");
                    assert_eq!(scratch.nodes, before, "{what}");
                }
            }
            fixture.execute(&step.action).unwrap_or_else(|fault| panic!("{what}: {fault}"));
        }
    }
}

#[test]
fn disks_and_guests_match_the_configuration_after_every_opcode() {
    for sample in samples::all() {
        let mut fixture = sample.fixture.clone();
        fixture.run(sample.op);
        let instances = || fixture.state.instances.values();
        let disks = instances().flat_map(|instance| {
            let disks_on = |node| {
                let snapshots = instance.snapshots.iter().flat_map(move |snapshot| {
                    let disks = instance.volumes_in(snapshot, node).into_iter();
                    disks.filter_map(|disk| disk.snapshot_volume(snapshot.uuid))
                });
                instance
                    .volumes(node)
                    .into_iter()
                    .chain(snapshots)
                    .map(move |disk| (node, disk.uuid))
            };
            let replica = instance.async_replica.iter();
            let copies = replica.flat_map(|one| one.disks.iter().map(|disk| (one.node, disk.uuid)));
            instance.nodes().flat_map(disks_on).chain(copies).collect::<Vec<_>>()
        });
        let old_disks = fixture
            .state
            .detached
            .values()
            .filter(|old| old.is_superseded || old.deletion.is_some());
        let disks = disks.chain(old_disks.map(|old| (old.nodes[0], old.disk.uuid)));
        let actual: BTreeSet<_> = fixture.nodes.disks.keys().copied().collect();
        assert_eq!(actual, disks.collect(), "{}", sample.name);
        assert!(
            fixture.nodes.inactive_guests.is_empty(),
            "{}: {:?}",
            sample.name,
            fixture.nodes.inactive_guests
        );
        for guest in fixture.nodes.guests.values() {
            let instance = fixture.state.instances.get(&guest.instance);
            let epoch = instance.map(|instance| instance.run_epoch);
            assert_eq!(epoch, Some(guest.epoch), "{}", sample.name);
        }
    }
}

/// Returns how many steps are not rolled back if the step at index `failing` fails.
fn n_settled(steps: &[Step], failing: usize) -> usize {
    steps[..failing].iter().rposition(|step| step.settles).map_or(0, |idx| idx + 1)
}

/// Runs the steps before `failing`, lets that step fail with or without its effect, and rolls back
/// the steps that are not settled.
fn fail_and_roll_back(fixture: &mut Fixture, steps: &[Step], failing: usize, with_effect: bool) {
    for step in &steps[..failing] {
        fixture.execute(&step.action).unwrap_or_else(|fault| panic!("{}: {fault}", step.name));
    }
    // The log rejects a failing configuration change, so it has no effect and needs no undo.
    let is_call = matches!(steps[failing].action, StepAction::Call { .. });
    if is_call && with_effect {
        fixture.execute(&steps[failing].action).expect("it can be done");
    }
    let first = n_settled(steps, failing);
    let to_undo = if is_call { &steps[first..=failing] } else { &steps[first..failing] };
    for undo in to_undo.iter().rev().filter_map(|step| step.undo.as_ref()) {
        fixture.execute(undo).expect("it can be rolled back");
    }
}

/// Returns the state of the nodes, the instances without their counters and modification times,
/// and the number of nodes.
fn comparable_state(fixture: &Fixture) -> (FakeNodes, Vec<Instance>, usize) {
    let instances = fixture.state.instances.values().map(|instance| {
        let mut instance = instance.as_ref().clone();
        (instance.mtime, instance.serial, instance.run_epoch) = Default::default();
        // A migration number that was assigned is not rolled back.
        instance.open_migration = None;
        instance
    });
    (fixture.nodes.clone(), instances.collect(), fixture.state.nodes.len())
}

// covers: I17 D87
#[test]
fn a_migration_that_fails_before_the_guest_has_moved_leaves_everything_as_it_was() {
    let sample = Sample {
        name: "migrate",
        op: samples::migrate().into(),
        fixture: samples::with_mirrored(),
    };
    let steps = all_steps(&sample.op, &plan_of(&sample));
    let resumes = |step: &Step| {
        matches!(&step.action, StepAction::Call { call, .. }
        if matches!(call.as_ref(), NodeCall::InstanceResume(_)))
    };
    let resume_index = steps.iter().position(resumes).expect("the guest resumes on the target");
    for failing in 0..=resume_index {
        for with_effect in [false, true] {
            if failing == resume_index && with_effect {
                continue;
            }
            let mut fixture = sample.fixture.clone();
            fail_and_roll_back(&mut fixture, &steps, failing, with_effect);
            assert_eq!(
                comparable_state(&fixture),
                comparable_state(&sample.fixture),
                "{}",
                steps[failing].name
            );
        }
    }
    assert_eq!(
        n_settled(&steps, resume_index + 1),
        resume_index + 1,
        "from then on nothing is rolled back"
    );
}

// covers: I1 I5
#[test]
fn a_creation_or_a_start_that_fails_anywhere_leaves_only_what_is_settled() {
    let rolls_back = |op: &OpCode| {
        matches!(
            op,
            OpCode::InstanceCreate(_) | OpCode::InstanceStartup(_) | OpCode::BackupDrill(_)
        )
    };
    for sample in samples::all().into_iter().filter(|sample| rolls_back(&sample.op)) {
        let steps = all_steps(&sample.op, &plan_of(&sample));
        for failing in 0..steps.len() {
            for with_effect in [false, true] {
                let mut fixture = sample.fixture.clone();
                fail_and_roll_back(&mut fixture, &steps, failing, with_effect);
                // Nothing takes back a guest that has continued from its saved memory.
                if sample.name == "resume" && !fixture.nodes.guests.is_empty() {
                    assert_eq!(fixture.instance().suspension, None);
                    assert_eq!(fixture.instance().admin_state, AdminState::Up);
                    continue;
                }
                let mut settled = sample.fixture.clone();
                for step in &steps[..n_settled(&steps, failing)] {
                    settled.execute(&step.action).unwrap_or_else(|fault| panic!("{fault}"));
                }
                let mut expected = comparable_state(&settled);
                // The remains of a guest that had shut itself down need not be restored.
                if fixture.nodes.guests.is_empty() {
                    expected.0.guests.retain(|_, guest| guest.state != GuestState::Shutdown);
                    expected
                        .0
                        .guest_nodes
                        .retain(|instance, _| expected.0.guests.contains_key(instance));
                }
                // As in Ganeti, the instance stays marked up after a failed start.
                for (before, after) in expected.1.iter_mut().zip(fixture.state.instances.values()) {
                    if after.admin_state == AdminState::Up {
                        before.admin_state = AdminState::Up;
                    }
                }
                assert_eq!(
                    comparable_state(&fixture),
                    expected,
                    "{}: {}",
                    sample.name,
                    steps[failing].name
                );
            }
        }
    }
}

#[test]
fn every_sample_survives_encoding_and_decoding() {
    for sample in samples::all() {
        let bytes = gantry_wire::encode(&sample.op).expect("encodes");
        assert_eq!(gantry_wire::decode::<OpCode>(&bytes).ok(), Some(sample.op), "{}", sample.name);
    }
}

// covers: D55
#[test]
fn no_view_of_a_job_or_a_change_reveals_a_disk_secret() {
    let mut n_secrets = 0;
    for sample in samples::all() {
        let mut fixture = sample.fixture.clone();
        let steps = all_steps(&sample.op, &plan_of(&sample));
        fixture.run(sample.op.clone());
        let actions = steps.iter().flat_map(|step| step.undo.iter().chain([&step.action]));
        let changes = sample.fixture.state.differences(&fixture.state).expect("encodes");
        let shown =
            serde_json::json!([actions.map(StepAction::redacted).collect::<Vec<_>>(), changes]);
        let instances = [&sample.fixture, &fixture]
            .into_iter()
            .flat_map(|fixture| fixture.state.instances.values());
        for link in
            instances.flat_map(|instance| &instance.disks).filter_map(|disk| disk.location.link())
        {
            assert!(!shown.to_string().contains(&link.salt.0), "{}", sample.name);
            n_secrets += 1;
        }
    }
    assert!(n_secrets > 0);
}

#[test]
fn a_complete_journal_finishes_the_opcode() {
    for sample in samples::all() {
        let plan = plan_of(&sample);
        let (steps, answer) = run_to_end(&sample.op, &plan);
        let finished = crate::next(&sample.op, &plan, &steps).expect("can be read");
        assert_eq!(finished, NextStep::Finish(answer), "{}", sample.name);
    }
}

#[test]
fn only_new_ids_depend_on_the_seed() {
    for sample in samples::all() {
        let mut facts = sample.fixture.collect_facts(&sample.op).expect("facts");
        assert_eq!(facts.now, NOW);
        facts.seed[1] += 1;
        let other = crate::check(&sample.op, &sample.fixture.state, &facts).expect("not refused");
        let same = other == plan_of(&sample);
        // These opcodes generate IDs from the seed in the facts.
        let generates_ids = match &sample.op {
            _ if ["put a disk into the bin", "restore a disk from the bin"]
                .contains(&sample.name) =>
            {
                false
            }
            OpCode::InstanceRemove(op) => op.use_bin == Some(true),
            OpCode::InstanceSetParams(op) => {
                let copies = op.remote_node.is_some() || sample.name == "convert live";
                !op.disks.is_empty() || !op.nics.is_empty() || copies
            }
            OpCode::InstanceCreate(_)
            | OpCode::InstanceClone(_)
            | OpCode::RepositorySet(_)
            | OpCode::BackupCreate(_)
            | OpCode::BackupRestoreDisks(_)
            | OpCode::BackupCopy(_)
            | OpCode::BackupVerify(_)
            | OpCode::BackupDrill(_)
            | OpCode::BackupProtect(_)
            | OpCode::BackupPrune(_)
            | OpCode::ImageAdd(_)
            | OpCode::ImageCapture(_)
            | OpCode::InstanceReboot(_)
            | OpCode::InstanceSuspend(_)
            | OpCode::InstanceReinstall(_)
            | OpCode::InstanceRevertSnapshot(_)
            | OpCode::InstanceMove(_)
            | OpCode::InstanceTakeSnapshot(_)
            | OpCode::InstanceRecreateDisks(_)
            | OpCode::InstanceReplaceDisks(_) => true,
            _ if ["remove a replica", "first round", "promote a replica"]
                .contains(&sample.name) =>
            {
                true
            }
            op => {
                matches!(op, OpCode::GroupAdd(_) | OpCode::NetworkAdd(_) | OpCode::NetworkCreate(_))
            }
        };
        assert_eq!(same, !generates_ids, "{}", sample.name);
    }
}
