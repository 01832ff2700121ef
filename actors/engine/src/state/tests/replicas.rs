//! Property tests: replicas that apply the same arbitrary entries have equal states.

use gantry_model::config::AdminState;
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{JobAttempt, JobId, MasterTerm, RunEpoch, Serial};
use gantry_model::jobs::LogKind;
use gantry_model::jobs::steps::{Step, StepAction, StepResult};
use gantry_model::opcodes::JobStatus;
use gantry_model::rpc::report::GuestState;
use gantry_model::transitions::{GuestEnd, GuestObservation};
use gantry_model::units::{Millis, Timestamp};
use proptest::collection::vec;
use proptest::prelude::*;

use super::sample::{
    Log, began, held_locks, instance, instance_id, new_job, node, node_id, request_id, token,
};
use crate::state::{Applied, ClusterState, Command, JobEntry, JobFact, STATE_LEVEL};

const CASES: u32 = 400;
const COMMANDS: usize = 40;

fn any_delta() -> impl Strategy<Value = ConfigDelta> {
    let number = 1..5_u8;
    let epoch = 0..4_u64;
    let change = prop_oneof![
        prop_oneof![Just(AdminState::Up), Just(AdminState::Down), Just(AdminState::Offline)]
            .prop_map(InstanceChange::AdminState),
        epoch.clone().prop_map(|epoch| {
            let open = gantry_model::config::OpenMigration {
                epoch: RunEpoch(epoch),
                target: node_id(2),
                paused: false,
                abandoned: false,
            };
            InstanceChange::BeginMigration(open)
        }),
        (epoch, any::<bool>()).prop_map(|(epoch, remember)| InstanceChange::Start {
            epoch: RunEpoch(epoch),
            remember
        }),
    ];
    prop_oneof![
        1 => number.clone().prop_map(|number| ConfigDelta::NodeAdd(Box::new(node(number)))),
        1 => number.clone().prop_map(|number| ConfigDelta::NodeRemove { node: node_id(number) }),
        1 => ("[ab]", 1_000..1_060_u64)
            .prop_map(|(secret, at)| Box::new(token(&secret, Timestamp(at))))
            .prop_map(ConfigDelta::TokenIssue),
        1 => ("[ab]", "[xy]").prop_map(|(secret_hash, key_hash)| {
            ConfigDelta::TokenRedeem { secret_hash, key_hash }
        }),
        3 => (number.clone(), number.clone()).prop_map(|(number, primary)| {
            let mut instance = instance(number);
            instance.primary = node_id(primary);
            ConfigDelta::InstanceAdd(Box::new(instance))
        }),
        1 => number.clone().prop_map(|number| {
            ConfigDelta::InstanceRemove { instance: instance_id(number) }
        }),
        3 => (number, proptest::option::of(1..4_u64), change).prop_map(|(id, expected, change)| {
            let expected = expected.map(Serial);
            ConfigDelta::InstanceChange { instance: instance_id(id), expected, change }
        }),
    ]
}

fn any_action() -> impl Strategy<Value = StepAction> {
    prop_oneof![
        Just(StepAction::Wait { duration: Millis(1) }),
        vec(any_delta(), 1..3).prop_map(StepAction::Config),
    ]
}

fn any_result() -> impl Strategy<Value = StepResult> {
    prop_oneof![
        Just(StepResult::Done(Default::default())),
        Just(StepResult::Failed(Fault::new(FaultCode::WrongState, "no"))),
    ]
}

fn any_fact() -> impl Strategy<Value = JobFact> {
    let op_idx = 0..3_u32;
    let seq = 0..3_u32;
    let fault = || Fault::new(FaultCode::WrongState, "no");
    prop_oneof![
        any::<bool>().prop_map(|has_locks| JobFact::Locks(if has_locks {
            held_locks()
        } else {
            Vec::new()
        })),
        op_idx.clone().prop_map(began),
        op_idx.clone().prop_map(|op_idx| JobFact::log(
            op_idx,
            Timestamp(7),
            LogKind::Info,
            "said".into()
        )),
        (op_idx.clone(), seq.clone(), any_action(), proptest::option::of(any_action())).prop_map(
            |(op_idx, seq, action, undo)| {
                let step = Step::new("step", action).undone_by(undo);
                JobFact::StepBegan { op_idx, seq, step }
            }
        ),
        (op_idx.clone(), seq.clone(), any_result())
            .prop_map(|(op_idx, seq, result)| JobFact::StepEnded { op_idx, seq, result }),
        op_idx.clone().prop_map(move |op_idx| JobFact::RollingBack { op_idx, fault: fault() }),
        (op_idx.clone(), seq, any_result()).prop_map(|(op_idx, seq, result)| JobFact::UndoEnded {
            op_idx,
            seq,
            result
        }),
        (op_idx, 0..4_u8).prop_map(move |(op_idx, outcome)| {
            let (status, fault) = match outcome {
                0 => (JobStatus::Error, Some(fault())),
                1 => (JobStatus::Canceled, Some(fault())),
                _ => (JobStatus::Success, None),
            };
            let result = (outcome == 3).then_some(serde_json::Value::Null);
            JobFact::OpEnded { op_idx, status, result, fault }
        }),
    ]
}

fn any_guest_report() -> impl Strategy<Value = GuestObservation> {
    let state = prop_oneof![
        Just(GuestState::Running),
        Just(GuestState::Paused),
        Just(GuestState::Shutdown)
    ];
    let guest = proptest::option::of((state, (0..3_u64).prop_map(RunEpoch)));
    (1..5_u8, 1..4_u8, guest, any::<Option<bool>>()).prop_map(|(number, primary, guest, end)| {
        GuestObservation {
            node_booted: Timestamp(0),
            instance: instance_id(number),
            node: node_id(primary),
            guest,
            end: end.map(|is_ordered| GuestEnd { signal: Some(9), is_ordered }),
            at: Timestamp(7),
        }
    })
}

/// A command, and whether it belongs to the current master term and job attempt.
fn any_command() -> impl Strategy<Value = (Command, bool)> {
    let term = MasterTerm(0);
    let attempt = JobAttempt(0);
    let job = (1..6_u64).prop_map(JobId);
    let command = prop_oneof![
        1 => (1..4_u8).prop_map(|number| Command::TakeOver { node: node_id(number) }),
        4 => (0..6_u64, vec(1..4_usize, 0..3)).prop_map(move |(request, jobs)| Command::Submit {
            term,
            request: request_id(request),
            jobs: jobs.into_iter().map(new_job).collect(),
            secrets: std::collections::BTreeMap::new(),
        }),
        12 => (job.clone(), vec(any_fact(), 1..5)).prop_map(move |(job, facts)| {
            Command::Job(Box::new(JobEntry { term, job, attempt, facts }))
        }),
        1 => job.clone().prop_map(move |job| Command::RestartJob { term, job }),
        4 => vec(any_delta(), 1..3).prop_map(move |deltas| Command::Config { term, deltas }),
        2 => job.clone().prop_map(move |job| Command::Cancel { term, job, kill: false }),
        1 => (job.clone(), -20..20_i8).prop_map(move |(job, priority)| Command::ChangePriority {
            term,
            job,
            priority,
        }),
        2 => vec(job, 0..4).prop_map(move |jobs| Command::Archive { term, jobs }),
        1 => (STATE_LEVEL..STATE_LEVEL + 3)
            .prop_map(move |to| Command::RaiseLevel { term, to }),
        2 => vec(any_guest_report(), 0..4).prop_map(move |seen|
            Command::Transitions { term, seen }),
    ];
    (command, prop::bool::weighted(0.95))
}

/// Sets the command's master term, or its job attempt, to the current or the previous value.
fn with_fencing_tokens(state: &ClusterState, mut command: Command, is_current: bool) -> Command {
    let lag = u64::from(!is_current);
    let lagging_term = MasterTerm(state.term.0 - lag);
    match &mut command {
        Command::Submit { term, .. }
        | Command::RestartJob { term, .. }
        | Command::Config { term, .. }
        | Command::Cancel { term, .. }
        | Command::ChangePriority { term, .. }
        | Command::Transitions { term, .. }
        | Command::ForgetWriters { term, .. }
        | Command::RaiseLevel { term, .. }
        | Command::Acknowledge { term, .. }
        | Command::Expire { term, .. }
        | Command::Workflow { term, .. }
        | Command::Archive { term, .. } => *term = lagging_term,
        Command::Job(entry) => {
            entry.term = state.term;
            let known = state.jobs.get(&entry.job).map_or(JobAttempt(1), |job| job.attempt);
            entry.attempt = JobAttempt(known.0 - lag);
        }
        #[cfg(feature = "next-version")]
        Command::NextVersionTest { term, .. } => *term = lagging_term,
        Command::Init(_) | Command::TakeOver { .. } => {}
    }
    command
}

fn run(commands: Vec<(Command, bool)>) -> Log {
    let mut log = Log::new();
    for (command, is_current) in commands {
        let command = with_fencing_tokens(&log.state, command, is_current);
        let mut before = log.state.clone();
        if let Applied::Refused(_) = log.apply(command) {
            before.revision = log.state.revision;
            assert_eq!(log.state, before, "a refused entry changed something");
        }
        check_invariants(&log.state);
    }
    log
}

/// Asserts the invariants that hold in every state.
fn check_invariants(state: &ClusterState) {
    let unfinished = state.jobs.values().filter(|job| !job.status().is_final()).map(|job| job.id);
    assert!(unfinished.eq(state.unfinished.iter().copied()), "the set of unfinished jobs is wrong");
    for job in state.locks.keys() {
        assert!(state.unfinished.contains(job), "job {job} has ended and holds locks");
    }
    for job in state.jobs.values() {
        assert_eq!(job.end.is_some(), job.status().is_final(), "job {}", job.id);
        assert!(job.id <= state.last_job);
        let serials: Vec<u64> =
            job.ops.iter().flat_map(|op| &op.log).map(|line| line.serial).collect();
        assert_eq!(serials.len() as u64, job.log_serial(), "a serial is missing or duplicated");
    }
    assert_eq!(state.nodes.len(), state.node_names.len());
    for (name, uuid) in &state.node_names {
        assert_eq!(state.nodes.get(uuid).map(|node| &node.name), Some(name));
    }
    assert_eq!(state.instances.len(), state.instance_names.len());
    for instance in state.guests.keys() {
        assert!(state.instances.contains_key(instance), "a transition of an unknown instance");
    }
    for (name, uuid) in &state.instance_names {
        let instance = state.instances.get(uuid).expect("named instances exist");
        assert_eq!(&instance.name, name);
        assert!(state.nodes.contains_key(&instance.primary), "{name} has an unknown primary");
    }
    assert!(state.requests.keys().eq({
        let mut requests: Vec<_> = state.request_order.values().collect();
        requests.sort();
        requests.into_iter()
    }));
}

/// Does not persist failures: a failing case should become a test of its own.
fn config() -> ProptestConfig {
    ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(CASES) }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn replicas_that_apply_the_same_entries_are_equal(
        commands in vec(any_command(), 1..COMMANDS),
    ) {
        let log = run(commands);
        let mut emitted = Vec::new();
        let mut replica = ClusterState::default();
        for (revision, entry) in &log.entries {
            // Round-trip the entry, because a follower reads it from its log.
            let bytes = gantry_wire::encode(entry).expect("an entry can be encoded");
            let entry = gantry_wire::decode(&bytes).expect("an entry can be decoded");
            replica.apply_into(*revision, &entry, &mut emitted);
        }
        prop_assert_eq!(&emitted, &log.emitted);
        prop_assert_eq!(&replica, &log.state);
        prop_assert_eq!(replica.hash().expect("hashes"), log.state.hash().expect("hashes"));
    }

    #[test]
    fn snapshot_round_trips(commands in vec(any_command(), 1..COMMANDS)) {
        let state = run(commands).state;
        let bytes = gantry_wire::encode(&state).expect("a state can be encoded");
        let restored: ClusterState = gantry_wire::decode(&bytes).expect("and decoded");
        prop_assert_eq!(restored.hash().expect("hashes"), state.hash().expect("hashes"));
        prop_assert_eq!(restored, state);
    }
}

#[test]
fn hash_does_not_depend_on_insertion_order() {
    let add = |n| vec![ConfigDelta::InstanceAdd(Box::new(instance(n)))];
    let mut ascending = Log::new();
    let mut descending = Log::new();
    for n in 1..=200 {
        ascending.apply_config(add(n));
        descending.apply_config(add(201 - n));
    }
    // The history records the order, so it is bound to differ.
    descending.state.history = ascending.state.history.clone();
    assert_eq!(ascending.state, descending.state);
    assert_eq!(ascending.state.hash().expect("hashes"), descending.state.hash().expect("hashes"));
}

#[test]
fn the_hash_tells_states_apart() {
    let original = Log::new().state;
    let mut modified = original.clone();
    modified.destroyed = true;
    assert_ne!(original.hash().expect("hashes"), modified.hash().expect("hashes"));
    let mut log = Log::new();
    let job = log.submit(new_job(1));
    let before = log.state.clone();
    log.apply_facts(job, vec![JobFact::Locks(held_locks())]);
    log.state.revision = before.revision;
    assert_ne!(before.hash().expect("hashes"), log.state.hash().expect("hashes"));
}
