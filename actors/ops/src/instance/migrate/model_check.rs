//! Model check of the direct switchover.
//!
//! The steps, their undo actions and their flags are those that the logical unit plans. The nodes,
//! the rollback and the cleanup are modeled. Each daemon, each QEMU and the master may crash at any
//! point, any number of times, and the target may lose power. A partition breaks the connection,
//! delays the signal and the master's calls without limit, or makes the master give up on a call
//! whatever its effect.
//!
//! The memory travels on channels of its own (`multifd`). Each delivers its last pages at any time,
//! or breaks while the main connection and the other channels still work.

use gantry_model::jobs::steps::StepAction;
use gantry_model::rpc::calls::NodeCall;
use stateright::{Checker, Model, Property};

use super::switchover_tests::{steps_of, to_node3, with_diskless};
use crate::fixture::node_id;

const NEVER_TWICE: &str = "the source never executes once the target has";
const NEVER_LOST: &str = "only a crash of QEMU or its machine loses the guest";
const NEVER_IN_PART: &str = "the target never executes without all memory";

/// More channels add states, but no new order of events.
const N_CHANNELS: usize = 2;

/// A rule of the protocol that a test switches off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// The source signals only when its QEMU can no longer resume on its own.
    SignalAfterCompletion,
    /// After its signal, the source's daemon does not resume the guest if the transfer fails.
    NoResumeAfterSignal,
    /// The target's permit survives a power loss.
    PermitIsFlushed,
    /// A discard fails if the guest may have run.
    DiscardProves,
    /// The rollback ends if the discard fails.
    RollbackNeedsProof,
    /// The cleanup does not trust the states that it has seen.
    CleanupNeedsProof,
    /// The target's QEMU loads the devices only after the last page of every channel.
    LoadAwaitsChannels,
}

/// A connection that carries memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Channel {
    Sending,
    /// The target has its last page.
    Delivered,
    Broken,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Call {
    Accept,
    Transfer,
    ResumeTarget,
    Discard,
    StopTarget,
    ResumeSource,
    StopSource,
    /// A change of the configuration, or nothing at all.
    Other,
}

impl Call {
    fn from_action(action: &StepAction) -> Self {
        let StepAction::Call { node, call } = action else { return Self::Other };
        let is_target = *node == node_id(3);
        match call.as_ref() {
            NodeCall::InstanceAccept(_) => Self::Accept,
            NodeCall::InstanceMigrate(_) => Self::Transfer,
            NodeCall::InstanceDiscard(_) => Self::Discard,
            NodeCall::InstanceResume(_) if is_target => Self::ResumeTarget,
            NodeCall::InstanceResume(_) => Self::ResumeSource,
            NodeCall::InstanceStop(_) if is_target => Self::StopTarget,
            NodeCall::InstanceStop(_) => Self::StopSource,
            other => panic!("the model lacks {}", other.wire_name()),
        }
    }
}

struct PlannedStep {
    call: Call,
    undo: Call,
    settles: bool,
    undo_must_succeed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Source {
    Running,
    Sending,
    /// It has sent its last byte, and resumes if the connection breaks.
    Paused,
    Moved,
    Gone,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Target {
    Absent,
    Waiting,
    Loaded,
    /// It has used its permit, and does not execute yet.
    TakenOver,
    Running,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Job {
    Forward(usize),
    Undo(usize),
    Ended,
    /// A cleanup has asked one of the nodes.
    SawSource(Source),
    SawTarget(Target),
    /// A cleanup makes a call, and the next one if that succeeds.
    Cleanup(Call, Call),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    job: Job,
    /// Whether the current call has succeeded, until the master has recorded that.
    answer: Option<bool>,
    source: Source,
    target: Target,
    channels: [Channel; N_CHANNELS],
    /// The source's daemon runs the transfer, even if the master has given up on it.
    is_transferring: bool,
    // Once one of these three has been sent, it may arrive at any time.
    last_byte_sent: bool,
    signal_sent: bool,
    resume_sent: bool,
    ack_in_flight: bool,
    /// What the exit record on the target says.
    exit_says_executed: bool,
    target_has_run: bool,
    qemu_has_crashed: bool,
}

impl State {
    fn break_connection(&mut self) {
        self.ack_in_flight = false;
        if matches!(self.source, Source::Sending | Source::Paused) {
            self.source = Source::Running;
        }
    }

    fn has_all_memory(&self) -> bool {
        self.channels == [Channel::Delivered; N_CHANNELS]
    }

    fn is_taken_over(&self) -> bool {
        matches!(self.target, Target::TakenOver | Target::Running)
    }

    fn run_target(&mut self) {
        self.target = Target::Running;
        self.target_has_run = true;
    }

    fn end_target(&mut self) {
        self.exit_says_executed |= self.is_taken_over();
        self.target = Target::Absent;
    }

    fn resume_target(&mut self) -> bool {
        match self.target {
            Target::Absent | Target::Waiting => {
                self.end_target();
                self.exit_says_executed
            }
            Target::Loaded | Target::TakenOver | Target::Running => {
                self.run_target();
                true
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Action {
    Execute,
    RecordAnswer,
    /// The call counts as failed, whatever it has done.
    FailCall,
    /// The call ends with an unknown outcome, because its node is marked offline.
    AbandonCall,
    AskSource,
    AskTarget,
    Pause,
    Deliver(usize),
    BreakChannel(usize),
    Load,
    Acknowledge,
    /// The signal leaves before the transfer ends, whatever becomes of its call.
    Signal,
    /// The source's daemon gives up and resumes the guest, although QEMU has completed.
    AbortTransfer,
    EndTransfer,
    UsePermit,
    Continue,
    LateResume,
    BreakConnection,
    CrashMaster,
    CrashSourceDaemon,
    CrashTargetDaemon,
    CrashSourceQemu,
    CrashTargetQemu,
    CutTargetPower,
}

const ACTIONS: [Action; 22] = [
    Action::Execute,
    Action::RecordAnswer,
    Action::FailCall,
    Action::AbandonCall,
    Action::AskSource,
    Action::AskTarget,
    Action::Pause,
    Action::Load,
    Action::Acknowledge,
    Action::Signal,
    Action::AbortTransfer,
    Action::EndTransfer,
    Action::UsePermit,
    Action::Continue,
    Action::LateResume,
    Action::BreakConnection,
    Action::CrashMaster,
    Action::CrashSourceDaemon,
    Action::CrashTargetDaemon,
    Action::CrashSourceQemu,
    Action::CrashTargetQemu,
    Action::CutTargetPower,
];

struct Switchover {
    steps: Vec<PlannedStep>,
    without: Option<Rule>,
}

impl Switchover {
    fn new(without: Option<Rule>) -> Self {
        let mut steps = Vec::new();
        for step in steps_of(&with_diskless(), to_node3()) {
            steps.push(PlannedStep {
                call: Call::from_action(&step.action),
                undo: step.undo.as_ref().map_or(Call::Other, Call::from_action),
                settles: step.settles,
                undo_must_succeed: step.undo_must_succeed,
            });
        }
        Self { steps, without }
    }

    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn current_call(&self, job: Job) -> Option<Call> {
        match job {
            Job::Forward(index) => Some(self.steps[index].call),
            Job::Undo(index) => Some(self.steps[index].undo),
            Job::Cleanup(call, _) => Some(call),
            Job::Ended | Job::SawSource(_) | Job::SawTarget(_) => None,
        }
    }

    /// Returns whether the call has succeeded, or `None` if it continues.
    fn execute(&self, state: &mut State, call: Call) -> Option<bool> {
        match call {
            Call::Accept => {
                state.target = Target::Waiting;
                state.exit_says_executed = false;
            }
            Call::Transfer => {
                if state.source == Source::Running && state.target == Target::Waiting {
                    state.source = Source::Sending;
                }
                state.is_transferring = true;
                return None;
            }
            Call::ResumeTarget => return Some(state.resume_target()),
            Call::Discard if self.has(Rule::DiscardProves) => {
                if state.is_taken_over() || state.exit_says_executed {
                    return Some(false);
                }
                state.end_target();
            }
            Call::Discard | Call::StopTarget => state.end_target(),
            Call::ResumeSource if state.source == Source::Gone => return Some(false),
            Call::ResumeSource => state.source = Source::Running,
            Call::StopSource => state.source = Source::Gone,
            Call::Other => {}
        }
        Some(true)
    }

    /// Returns where the job continues after a call. `None` is an unknown outcome.
    fn after_call(&self, job: Job, succeeded: Option<bool>) -> Job {
        let is_done = succeeded == Some(true);
        match job {
            Job::Forward(index) if is_done && index + 1 < self.steps.len() => {
                Job::Forward(index + 1)
            }
            Job::Forward(index) if !is_done => {
                let n_possibly_done = if succeeded.is_none() { index + 1 } else { index };
                let is_settled = self.steps[..n_possibly_done].iter().any(|step| step.settles);
                if is_settled { Job::Ended } else { Job::Undo(index) }
            }
            Job::Undo(index) if index > 0 => {
                let must_succeed =
                    self.steps[index].undo_must_succeed && self.has(Rule::RollbackNeedsProof);
                if must_succeed && !is_done { Job::Ended } else { Job::Undo(index - 1) }
            }
            Job::Cleanup(_, next) if is_done && next != Call::Other => {
                Job::Cleanup(next, Call::Other)
            }
            _ => Job::Ended,
        }
    }

    /// Decides as `cleanup::check` does, from states that may be out of date.
    fn plan_cleanup(&self, source: Source, target: Target) -> Job {
        let is_waiting = matches!(target, Target::Waiting | Target::Loaded);
        let remove =
            if self.has(Rule::CleanupNeedsProof) { Call::Discard } else { Call::StopTarget };
        match (source, target) {
            (Source::Running | Source::Sending, _) if is_waiting => {
                Job::Cleanup(remove, Call::Other)
            }
            (Source::Running | Source::Sending, _) => Job::Ended,
            (_, Target::TakenOver | Target::Running) => Job::Cleanup(Call::StopSource, Call::Other),
            (Source::Gone, _) | (Source::Moved, Target::Absent) => Job::Ended,
            (Source::Paused | Source::Moved, _) => Job::Cleanup(remove, Call::ResumeSource),
        }
    }

    fn end_call(&self, state: &mut State, succeeded: Option<bool>) {
        state.job = self.after_call(state.job, succeeded);
        state.answer = None;
        state.resume_sent |= self.current_call(state.job) == Some(Call::ResumeTarget);
    }
}

impl Model for Switchover {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            job: Job::Forward(0),
            answer: None,
            source: Source::Running,
            target: Target::Absent,
            channels: [Channel::Sending; N_CHANNELS],
            is_transferring: false,
            last_byte_sent: false,
            signal_sent: false,
            resume_sent: false,
            ack_in_flight: false,
            exit_says_executed: false,
            target_has_run: false,
            qemu_has_crashed: false,
        }]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Action>) {
        actions.extend(ACTIONS);
        actions.extend((0..N_CHANNELS).flat_map(|n| [Action::Deliver(n), Action::BreakChannel(n)]));
    }

    /// Returns `None` if the action is not possible in this state.
    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        let call = self.current_call(last.job);
        match action {
            Action::Execute if last.answer.is_none() => {
                state.answer = self.execute(&mut state, call?);
            }
            Action::RecordAnswer if last.answer.is_some() => self.end_call(&mut state, last.answer),
            Action::FailCall if call.is_some() => self.end_call(&mut state, Some(false)),
            Action::AbandonCall if call.is_some() => self.end_call(&mut state, None),
            Action::AskSource => {
                state.job = match last.job {
                    Job::Ended => Job::SawSource(last.source),
                    Job::SawTarget(target) => self.plan_cleanup(last.source, target),
                    _ => return None,
                };
            }
            Action::AskTarget => {
                state.job = match last.job {
                    Job::Ended => Job::SawTarget(last.target),
                    Job::SawSource(source) => self.plan_cleanup(source, last.target),
                    _ => return None,
                };
            }
            Action::Pause if last.source == Source::Sending => {
                state.source = Source::Paused;
                state.last_byte_sent = true;
                state.signal_sent |= !self.has(Rule::SignalAfterCompletion);
            }
            Action::Deliver(n) if last.last_byte_sent && last.channels[n] == Channel::Sending => {
                state.channels[n] = Channel::Delivered;
            }
            Action::BreakChannel(n) if last.channels[n] == Channel::Sending => {
                state.channels[n] = Channel::Broken;
            }
            Action::Load if last.last_byte_sent && last.target == Target::Waiting => {
                if !last.has_all_memory() && self.has(Rule::LoadAwaitsChannels) {
                    return None;
                }
                state.target = Target::Loaded;
                state.ack_in_flight = true;
            }
            Action::Acknowledge if last.ack_in_flight && last.source == Source::Paused => {
                state.source = Source::Moved;
            }
            Action::Signal if last.is_transferring && last.source == Source::Moved => {
                state.signal_sent = true;
            }
            Action::AbortTransfer if last.is_transferring && last.source == Source::Moved => {
                if last.signal_sent && self.has(Rule::NoResumeAfterSignal) {
                    return None;
                }
                state.source = Source::Running;
                state.break_connection();
            }
            // This may be a cancel, which can come at any point.
            Action::EndTransfer if last.is_transferring => {
                let has_left = last.source == Source::Moved;
                state.break_connection();
                state.is_transferring = false;
                state.signal_sent |= has_left;
                if call == Some(Call::Transfer) {
                    state.answer = Some(has_left);
                }
            }
            Action::UsePermit if last.signal_sent && last.target == Target::Loaded => {
                state.target = Target::TakenOver;
            }
            Action::Continue if last.target == Target::TakenOver => state.run_target(),
            Action::LateResume if last.resume_sent => {
                state.resume_target();
            }
            Action::BreakConnection => state.break_connection(),
            // The call is repeated.
            Action::CrashMaster => state.answer = None,
            Action::CrashSourceDaemon | Action::CrashTargetDaemon => {
                state.break_connection();
                state.answer = None;
                state.is_transferring &= action == Action::CrashTargetDaemon;
            }
            Action::CrashSourceQemu => {
                state.source = Source::Gone;
                state.qemu_has_crashed = true;
            }
            Action::CrashTargetQemu if last.target != Target::Absent => {
                state.end_target();
                state.qemu_has_crashed = true;
            }
            // The use of the permit is forgotten, so only the permit itself can tell.
            Action::CutTargetPower if last.target != Target::Absent => {
                state.target = Target::Absent;
                state.exit_says_executed = self.has(Rule::PermitIsFlushed);
                state.qemu_has_crashed = true;
            }
            _ => return None,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(NEVER_TWICE, |_, state| {
                !(state.target_has_run && matches!(state.source, Source::Running | Source::Sending))
            }),
            Property::<Self>::always(NEVER_LOST, |_, state| {
                state.qemu_has_crashed || state.source != Source::Gone || state.is_taken_over()
            }),
            Property::<Self>::always(NEVER_IN_PART, |_, state| {
                !state.target_has_run || state.has_all_memory()
            }),
            Property::<Self>::sometimes("the source resumes after a channel broke", |_, state| {
                let has_broken = state.channels.contains(&Channel::Broken);
                has_broken && state.last_byte_sent && state.source == Source::Running
            }),
            Property::<Self>::sometimes("the target runs without the master", |_, state| {
                state.target_has_run && !state.resume_sent
            }),
            Property::<Self>::sometimes("the source resumes after its signal", |_, state| {
                state.signal_sent && state.source == Source::Running
            }),
        ]
    }
}

#[test]
fn a_guest_never_runs_twice_and_is_not_lost() {
    Switchover::new(None).checker().spawn_bfs().join().assert_properties();
}

#[test]
fn a_guest_runs_twice_without_any_one_of_the_rules() {
    for rule in [
        Rule::SignalAfterCompletion,
        Rule::NoResumeAfterSignal,
        Rule::PermitIsFlushed,
        Rule::DiscardProves,
        Rule::RollbackNeedsProof,
        Rule::CleanupNeedsProof,
    ] {
        let checker = Switchover::new(Some(rule)).checker().spawn_bfs().join();
        assert!(checker.discovery(NEVER_TWICE).is_some(), "{rule:?}");
    }
}

#[test]
fn the_main_connection_alone_does_not_prove_that_the_memory_has_arrived() {
    let checker = Switchover::new(Some(Rule::LoadAwaitsChannels)).checker().spawn_bfs().join();
    assert!(checker.discovery(NEVER_IN_PART).is_some());
}
