//! Property tests of the job machine with random scripts, failures and crashes.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Direction, Step, StepAction};
use gantry_model::opcodes::JobStatus;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::driver::{Crash, Driver};
use super::fake_nodes::NetworkFault;
use super::script::{OpScript, add, create, mark, mark_action, wait, write};

const CASES: u32 = 1_500;
const OPS_MAX: usize = 3;
const STEPS_MAX: usize = 5;

/// The kind of a generated step, independent of its position in the job.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Create,
    Write,
    Add,
    /// Adds an instance with an undo that the log will reject.
    AddWithBadUndo,
    /// Rejected unless the previous step added an instance.
    Mark,
    Wait,
}

#[derive(Clone, Debug)]
struct Scenario {
    ops: Vec<(bool, Vec<(Kind, bool)>)>,
    failing_steps: BTreeSet<(usize, usize, bool)>,
    network_faults: BTreeMap<(usize, usize, bool), Vec<NetworkFault>>,
    crashes: BTreeMap<usize, Crash>,
    cancels: BTreeSet<usize>,
    diverges: bool,
    n_install_failures: u32,
}

fn any_kind() -> impl Strategy<Value = Kind> {
    prop_oneof![
        5 => Just(Kind::Create),
        2 => Just(Kind::Write),
        2 => Just(Kind::Add),
        1 => Just(Kind::AddWithBadUndo),
        1 => Just(Kind::Mark),
        1 => Just(Kind::Wait),
    ]
}

fn any_step_name() -> impl Strategy<Value = (usize, usize, bool)> {
    (0..OPS_MAX, 0..STEPS_MAX, any::<bool>())
}

fn any_scenario() -> impl Strategy<Value = Scenario> {
    let fault = prop_oneof![
        Just(NetworkFault::NotSent),
        Just(NetworkFault::RequestLost),
        Just(NetworkFault::ReplyLost)
    ];
    let crash = prop_oneof![Just(Crash::Before), Just(Crash::After)];
    let step = (any_kind(), prop::bool::weighted(0.1));
    let op = (prop::bool::weighted(0.05), vec(step, 0..=STEPS_MAX));
    (
        vec(op, 1..=OPS_MAX),
        proptest::collection::btree_set(any_step_name(), 0..3),
        btree_map(any_step_name(), vec(fault, 1..4), 0..3),
        btree_map(0..120_usize, crash, 0..6),
        proptest::collection::btree_set(0..60_usize, 0..2),
        prop::bool::weighted(0.1),
        0..3_u32,
    )
        .prop_map(
            |(
                ops,
                failing_steps,
                network_faults,
                crashes,
                cancels,
                diverges,
                n_install_failures,
            )| Scenario {
                ops,
                failing_steps,
                network_faults,
                crashes,
                cancels,
                diverges,
                n_install_failures,
            },
        )
}

/// Each opcode has disks and an instance of its own.
fn make_step(op_idx: usize, seq: usize, kind: Kind, may_fail: bool) -> Step {
    let index = u32::try_from(op_idx * 10 + seq).expect("small");
    let number = u8::try_from(index + 1).expect("small");
    let step = match kind {
        Kind::Create => create(index),
        Kind::Write => write(index),
        Kind::Add => add(number),
        Kind::AddWithBadUndo => Step { undo: Some(mark_action(200, None)), ..add(number) },
        Kind::Mark => mark(number - 1, 1),
        Kind::Wait => wait(),
    };
    // Every third step releases all locks except the big lock.
    let keeps = (seq % 3 == 2).then(|| vec![(LockName::bgl(), LockMode::Shared)]);
    Step { may_fail, keeps, ..step }
}

fn script(scenario: &Scenario) -> Vec<OpScript> {
    let ops = scenario.ops.iter().enumerate().map(|(op_idx, (refused, kinds))| {
        if *refused {
            return OpScript::failing_check("no");
        }
        let steps = kinds.iter().enumerate();
        OpScript::new(steps.map(|(seq, (kind, may_fail))| make_step(op_idx, seq, *kind, *may_fail)))
    });
    ops.collect()
}

fn step_name(step: (usize, usize, bool)) -> String {
    let (op_idx, seq, undo) = step;
    format!("1.{op_idx}.{seq}{}", if undo { "u" } else { "" })
}

fn run_scenario(scenario: &Scenario) -> Driver {
    let mut driver = Driver::new(script(scenario));
    for step in &scenario.failing_steps {
        driver.nodes.fail_step(&step_name(*step));
    }
    for (step, faults) in &scenario.network_faults {
        driver.nodes.inject_faults(&step_name(*step), faults);
    }
    driver.crashes = scenario.crashes.clone();
    driver.cancels = scenario.cancels.clone();
    driver.diverges = scenario.diverges;
    driver.nodes.n_install_failures = scenario.n_install_failures;
    driver.run();
    driver
}

/// Checks that a successful opcode has rolled nothing back, and that any other has undone, in
/// reverse order, every executed call that has an undo.
fn check_rollbacks(driver: &Driver, script: &[OpScript]) {
    for (op_idx, (op, script)) in driver.record().ops.iter().zip(script).enumerate() {
        let executed_seqs = |direction| {
            let executed =
                driver.nodes.executed.iter().filter(move |step| {
                    step.op_idx as usize == op_idx && step.direction == direction
                });
            executed.map(|step| step.seq).collect::<Vec<u32>>()
        };
        let mut to_undo: Vec<u32> = executed_seqs(Direction::Forward);
        to_undo.retain(|seq| {
            matches!(script.steps[*seq as usize].undo, Some(StepAction::Call { .. }))
        });
        to_undo.reverse();
        let expected = if op.status == JobStatus::Success { Vec::new() } else { to_undo };
        assert_eq!(
            executed_seqs(Direction::Undo),
            expected,
            "opcode {op_idx} ended as {}",
            op.status
        );
    }
}

/// Checks that exactly the instances and disks of the successful opcodes exist.
fn check_nodes(driver: &Driver, scenario: &Scenario) {
    let mut disks = BTreeSet::new();
    let mut n_instances = 0..=0;
    for (op_idx, (op, (_, kinds))) in driver.record().ops.iter().zip(&scenario.ops).enumerate() {
        let count =
            |is_match: fn(&Kind) -> bool| kinds.iter().filter(|(kind, _)| is_match(kind)).count();
        let n_permanent = count(|kind| matches!(kind, Kind::AddWithBadUndo));
        if op.status == JobStatus::Success {
            let n_added = n_permanent + count(|kind| matches!(kind, Kind::Add));
            n_instances = n_instances.start() + n_added..=n_instances.end() + n_added;
            let created =
                kinds.iter().enumerate().filter(|(_, (kind, _))| matches!(kind, Kind::Create));
            disks.extend(created.map(|(seq, _)| u32::try_from(op_idx * 10 + seq).expect("small")));
        } else {
            n_instances = *n_instances.start()..=n_instances.end() + n_permanent;
        }
    }
    // A disk may be missing only if its step may fail and the call was never sent.
    let missing: BTreeSet<u32> = disks.difference(&driver.nodes.disks).copied().collect();
    for index in &missing {
        let op_idx = (index / 10) as usize;
        let seq = (index % 10) as usize;
        let faults = scenario.network_faults.get(&(op_idx, seq, false)).map(Vec::as_slice);
        let never_sent = faults.is_some_and(|faults| faults[0] == NetworkFault::NotSent);
        assert!(scenario.ops[op_idx].1[seq].1 && never_sent, "disk {index} is lost");
    }
    assert!(driver.nodes.disks.is_subset(&disks), "left behind: {:?}", driver.nodes.disks);
    let n_actual = driver.log.state.instances.len();
    assert!(n_instances.contains(&n_actual), "{n_actual} instances, not {n_instances:?}");
}

/// Disables regression files; turn a failing case into a test of its own instead.
fn config() -> ProptestConfig {
    ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(CASES) }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn every_job_ends_once_without_locks_and_is_done_or_rolled_back(scenario in any_scenario()) {
        let driver = run_scenario(&scenario);
        driver.check_ended();
        prop_assert_eq!(driver.n_abandoned, 0);
        prop_assert!(driver.n_ended <= 1);
        check_rollbacks(&driver, &script(&scenario));
        check_nodes(&driver, &scenario);
    }

    #[test]
    fn crashes_alone_do_not_change_the_outcome(
        ops in vec((Just(false), vec((any_kind(), Just(false)), 0..=STEPS_MAX)), 1..=OPS_MAX),
        crashes in btree_map(0..150_usize, Just(Crash::After), 1..8),
    ) {
        let mut scenario = Scenario {
            ops,
            failing_steps: BTreeSet::new(),
            network_faults: BTreeMap::new(),
            crashes: BTreeMap::new(),
            cancels: BTreeSet::new(),
            diverges: false,
            n_install_failures: 0,
        };
        let expected = run_scenario(&scenario).outcome();
        scenario.crashes = crashes;
        prop_assert_eq!(run_scenario(&scenario).outcome(), expected);
    }
}
