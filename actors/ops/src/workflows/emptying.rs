//! Takes guests off nodes and brings them back, for the maintenance of one node or of many.

use gantry_engine::state::WorkflowStep;
use gantry_model::config::{AdminState, Instance, Node};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::{
    InstanceMove, InstanceShutdown, InstanceStartup, InstanceSuspend, JobStatus, OpCode, OpRequest,
    Precondition, SHUTDOWN_TIMEOUT,
};
use gantry_model::units::Millis;
use gantry_model::workflows::{
    Departure, DepartureRules, DisplacedGuest, GuestMove, MoveMethod, PlannedDeparture, StopPolicy,
    WorkflowJob, WorkflowProblem, WorkflowRecord,
};

use super::action::{Action, POLL_INTERVAL, StepInput};
use super::reporting::{add_cleanup_hints, describe_failure, last_job_end};
use crate::format_names;
use crate::steps::allocator::is_external;
use crate::steps::departures::{
    Planner, Reports, estimate_duration, move_opcode, sort_for_planning,
};

/// How long after the end of its job a node may still report a guest that has stopped.
const REPORT_DELAY_MAX: Millis = Millis(10_000);

/// A problem lists at most this many instances. Its text has to fit into the workflow's record.
const OBSTACLES_SHOWN_MAX: usize = 10;

/// Instances, each with what happens to it.
pub(super) type Departures<'a> = Vec<(&'a Instance, Departure)>;

/// Whether the guest is running or should be.
pub(super) fn is_up(input: &StepInput, instance: &Instance) -> bool {
    Reports::Observed(&input.observed).is_up(&input.state, instance)
}

/// The instances that have one of these primary nodes, sorted by name.
pub(super) fn instances_on<'a>(input: &'a StepInput, nodes: &[NodeUuid]) -> Vec<&'a Instance> {
    let state = &input.state;
    let by_name = state.instance_names.values().filter_map(|uuid| state.instances.get(uuid));
    by_name.filter(|instance| nodes.contains(&instance.primary)).map(AsRef::as_ref).collect()
}

/// The guests that are up on these nodes, sorted by name.
pub(super) fn guests_on<'a>(input: &'a StepInput, nodes: &[NodeUuid]) -> Vec<&'a Instance> {
    let mut guests = instances_on(input, nodes);
    guests.retain(|instance| is_up(input, instance));
    guests
}

/// Decides how each of the `instances` leaves. None goes to one of the `leaving` nodes.
pub(super) fn plan_departures<'a>(
    input: &'a StepInput,
    rules: DepartureRules,
    leaving: &[NodeUuid],
    mut instances: Vec<&'a Instance>,
) -> Result<Departures<'a>, Fault> {
    if instances.is_empty() {
        return Ok(Vec::new());
    }
    sort_for_planning(&input.state, &mut instances);
    let mut planner =
        Planner::new(&input.state, Reports::Observed(&input.observed), rules, leaving)?;
    Ok(instances.into_iter().map(|instance| (instance, planner.plan(instance))).collect())
}

/// A stopped instance can stay: it loses nothing when its node is switched off.
fn is_obstacle(input: &StepInput, instance: &Instance, departure: &Departure) -> bool {
    matches!(departure, Departure::Stays { .. }) && is_up(input, instance)
}

/// The plan as clients show it.
pub(super) fn describe(input: &StepInput, departures: Departures<'_>) -> Vec<PlannedDeparture> {
    let describe_one = |(instance, departure): (&Instance, Departure)| PlannedDeparture {
        instance: instance.name.clone(),
        duration: estimate_duration(&input.state, instance, &departure),
        is_obstacle: is_obstacle(input, instance, &departure),
        departure,
    };
    departures.into_iter().map(describe_one).collect()
}

/// Names the guests that would keep running on their node, each with the reason.
pub(super) fn find_obstacles(
    input: &StepInput,
    departures: &Departures<'_>,
) -> Option<WorkflowProblem> {
    let stuck =
        departures.iter().filter(|(instance, departure)| is_obstacle(input, instance, departure));
    let names = format_names(stuck.clone().map(|(instance, _)| &instance.name))?;
    let mut problem = WorkflowProblem::new(format!("these instances cannot migrate: {names}"));
    for (instance, departure) in stuck.take(OBSTACLES_SHOWN_MAX) {
        problem =
            problem.hint(format!("{}: {}", instance.name, departure.remark().unwrap_or_default()));
    }
    Some(
        problem
            .hint("with --stop-instances, they restart elsewhere or stay down meanwhile")
            .hint("with --suspend-instances, KVM guests wait with their memory on disk"),
    )
}

/// Submits a job for each instance that moves or stops, and records it in `displaced`.
pub(super) fn submit_departures(
    input: &StepInput,
    departures: &Departures<'_>,
    displaced: &mut Vec<DisplacedGuest>,
    step: &mut WorkflowStep,
) {
    log_departures(departures, step);
    for (instance, departure) in departures {
        let op = match departure {
            Departure::Moves(planned) if is_external(None, &input.state) => {
                with_open_target(instance, move_opcode(&input.state, instance, planned))
            }
            Departure::Moves(planned) => move_opcode(&input.state, instance, planned),
            Departure::Stops { .. } => OpCode::from(InstanceShutdown {
                instance_name: instance.name.clone(),
                timeout: SHUTDOWN_TIMEOUT,
                no_remember: false,
                force: false,
                ignore_offline_nodes: false,
                discard_memory: false,
            }),
            Departure::Suspends { .. } => {
                OpCode::from(InstanceSuspend { instance_name: instance.name.clone() })
            }
            Departure::Stays { .. } => continue,
        };
        let Some(home) = input.state.nodes.get(&instance.primary) else { continue };
        let is_stopped = matches!(departure, Departure::Stops { .. } | Departure::Suspends { .. });
        if let Some(known) = displaced.iter_mut().find(|guest| guest.instance == instance.uuid) {
            known.is_stopped = is_stopped;
        } else {
            let home = home.name.clone();
            displaced.push(DisplacedGuest { instance: instance.uuid, home, is_stopped });
        }
        submit_departure(instance, op, step);
    }
}

fn submit_departure(instance: &Instance, op: OpCode, step: &mut WorkflowStep) {
    let mut request = OpRequest::from(op);
    // A user may move the guest while this job waits. A migration would then bring it back.
    let is_still_there =
        Precondition::PrimaryOut { instance: instance.name.clone(), offline: false };
    request.common.expected = vec![is_still_there];
    step.submit(instance.name.as_str(), vec![request]);
}

fn log_departures(departures: &Departures<'_>, step: &mut WorkflowStep) {
    let verb = |departure: &Departure| match departure {
        Departure::Moves(GuestMove { uses_replica: true, .. }) => "Moving to their replicas:",
        Departure::Moves(GuestMove { copies_disks: true, .. }) => "Moving with their disks:",
        Departure::Moves(GuestMove { method: MoveMethod::Live, .. }) => "Migrating",
        Departure::Moves(_) => "Failing over",
        Departure::Stops { .. } => "Shutting down",
        Departure::Suspends { .. } => "Suspending",
        Departure::Stays { .. } => "Leaving behind",
    };
    let mut names_by_verb: Vec<(&str, Vec<&InstanceName>)> = Vec::new();
    for (instance, departure) in departures {
        match names_by_verb.iter_mut().find(|(known, _)| *known == verb(departure)) {
            Some((_, names)) => names.push(&instance.name),
            None => names_by_verb.push((verb(departure), vec![&instance.name])),
        }
    }
    for (verb, names) in names_by_verb {
        step.info(format!("  {verb} {}", format_names(names).unwrap_or_default()));
    }
}

/// Lets the job choose the target of an instance that could run on any node.
fn with_open_target(instance: &Instance, mut op: OpCode) -> OpCode {
    if instance.disk_template.is_reachable_everywhere() {
        if let OpCode::InstanceMigrate(migration) = &mut op {
            migration.target_node = None;
        } else if let OpCode::InstanceFailover(failover) = &mut op {
            failover.target_node = None;
        }
    }
    op
}

/// What has come of the jobs of [`submit_departures`].
pub(super) enum Outcome {
    Done,
    Pending(Action),
    Failed(WorkflowProblem),
}

/// Checks that the `expected` instances have left, as far as they had a job. Only the outcome
/// matters: a user may have done the work of a job that has failed.
pub(super) fn check_departures(
    record: &WorkflowRecord,
    input: &StepInput,
    expected: &[&Instance],
) -> Outcome {
    let mut remaining = Vec::new();
    let mut failed = Vec::new();
    let mut retries = WorkflowStep::default();
    for instance in expected {
        let jobs = record.jobs.iter().filter(|job| job.subject == instance.name.as_str());
        let jobs: Vec<&WorkflowJob> = jobs.collect();
        let Some(last) = jobs.last() else { continue };
        if last.error().is_some() {
            failed.push(*last);
            if let Some(op) = retry_opcode(input, instance, last).filter(|_| jobs.len() == 1) {
                retries.warn(format!("  {} did not move; trying again", instance.name));
                submit_departure(instance, op, &mut retries);
            }
        } else if is_up(input, instance) {
            remaining.push(&instance.name);
        }
    }
    if !retries.jobs.is_empty() {
        return Outcome::Pending(Action::commit(retries));
    }
    if let Some(problem) = describe_failure(failed) {
        return Outcome::Failed(add_cleanup_hints(problem, record, &input.state));
    }
    let Some(names) = format_names(remaining) else { return Outcome::Done };
    if !last_job_end(record).has_passed(REPORT_DELAY_MAX, input.now) {
        return Outcome::Pending(Action::Wait(POLL_INTERVAL));
    }
    Outcome::Failed(WorkflowProblem::new(format!(
        "these instances have not left their node: {names}"
    )))
}

/// The planner does not know whether a node has a guest's bridges, CPU features or files. A job
/// without a target asks all nodes. A live move that had begun is repeated as it was, because the
/// restart of a daemon ends it.
fn retry_opcode(input: &StepInput, instance: &Instance, failed: &WorkflowJob) -> Option<OpCode> {
    let job = input.state.jobs.get(&failed.id)?;
    let record = job.ops.first()?;
    let first = &record.input.op;
    let is_live = matches!(
        first,
        OpCode::InstanceMigrate(_) | OpCode::InstanceMove(InstanceMove { live: true, .. })
    );
    let was_interrupted = is_live && record.fault.as_ref().is_some_and(|fault| !fault.prerequisite);
    let retry = with_open_target(instance, first.clone());
    let is_safe = job.status() == JobStatus::Error && instance.unfinished_migration().is_none();
    (is_safe && (retry != *first || was_interrupted)).then_some(retry)
}

/// Returns the instance if it is not yet as it was before it left.
pub(super) fn find_absent<'a>(
    input: &'a StepInput,
    guest: &DisplacedGuest,
) -> Option<&'a Instance> {
    let instance: &Instance = input.state.instances.get(&guest.instance)?;
    let is_absent = if guest.is_stopped {
        instance.admin_state == AdminState::Down
    } else {
        input.state.name_of_node(instance.primary) != guest.home.as_str()
    };
    is_absent.then_some(instance)
}

/// Decides how the `displaced` guests that are still absent come back. One that was stopped "moves"
/// to the node that it is on.
pub(super) fn plan_returns<'a>(
    input: &'a StepInput,
    rules: DepartureRules,
    displaced: &[DisplacedGuest],
) -> Result<Departures<'a>, Fault> {
    if displaced.is_empty() {
        return Ok(Vec::new());
    }
    let state = &input.state;
    // Disks that were copied away are also copied back.
    let stops = if rules.stops == StopPolicy::Never { rules.stops } else { StopPolicy::IfNeeded };
    let rules = DepartureRules { stops, suspends: false, ..rules };
    let mut planner = Planner::new(state, Reports::Observed(&input.observed), rules, &[])?;
    let mut returns = Vec::new();
    for guest in displaced {
        let Some(instance) = find_absent(input, guest) else { continue };
        let departure = match find_return_obstacle(input, instance, &guest.home) {
            Some(reason) => Departure::Stays { reason },
            None if guest.is_stopped => start_in_place(input, instance),
            None => match planner.plan_to_node(instance, &guest.home) {
                Departure::Stops { reason } => Departure::Stays { reason },
                other => other,
            },
        };
        returns.push((instance, departure));
    }
    Ok(returns)
}

fn find_return_obstacle(input: &StepInput, instance: &Instance, home: &NodeName) -> Option<String> {
    let Some(node) = input.state.node_by_name(home).filter(|node| !node.offline) else {
        return Some(format!("{home} is offline"));
    };
    let has_no_replica =
        instance.secondary.is_some() && instance.nodes().all(|uuid| uuid != node.uuid);
    has_no_replica.then(|| format!("{home} no longer has a replica of its disks"))
}

fn start_in_place(input: &StepInput, instance: &Instance) -> Departure {
    match input.state.nodes.get(&instance.primary) {
        Some(node) => Departure::Moves(GuestMove {
            target: node.name.clone(),
            method: MoveMethod::Start,
            copies_disks: false,
            uses_replica: false,
            conflict: None,
        }),
        None => Departure::Stays { reason: "its node does not exist".to_owned() },
    }
}

/// Submits the jobs of [`plan_returns`]. Returns whether there are any.
pub(super) fn submit_returns(
    input: &StepInput,
    returns: &Departures<'_>,
    step: &mut WorkflowStep,
) -> bool {
    let mut names = Vec::new();
    for (instance, departure) in returns {
        let Departure::Moves(planned) = departure else { continue };
        let op = if input.state.name_of_node(instance.primary) == planned.target.as_str() {
            InstanceStartup::new(instance.name.clone()).into()
        } else {
            move_opcode(&input.state, instance, planned)
        };
        step.submit(instance.name.as_str(), vec![op.into()]);
        names.push(&instance.name);
    }
    let Some(names) = format_names(names) else { return false };
    step.info(format!("  Bringing back {names}"));
    true
}

/// Warns of each guest that has not come back.
pub(super) fn report_absent(
    input: &StepInput,
    displaced: &[DisplacedGuest],
    step: &mut WorkflowStep,
) {
    for guest in displaced {
        let Some(instance) = find_absent(input, guest) else { continue };
        let name = &instance.name;
        let node = input.state.name_of_node(instance.primary);
        if instance.suspension.is_some() {
            step.warn(format!("  {name} is still suspended, on {node}"));
        } else if guest.is_stopped {
            step.warn(format!("  {name} is still shut down, on {node}"));
        } else {
            step.warn(format!("  {name} stays on {node} instead of {}", guest.home));
        }
    }
}

/// Prefers a voter, and a node that is not `pending`, so that the master changes only once.
pub(super) fn choose_next_master<'a>(
    input: &'a StepInput,
    pending: &[NodeName],
) -> Option<&'a Node> {
    let members = &input.members;
    let is_among =
        |names: &[String], node: &Node| names.iter().any(|name| name == node.name.as_str());
    let candidates = input.state.nodes.values().map(AsRef::as_ref).filter(|node: &&Node| {
        let is_able = !is_among(&members.silent, node) && !is_among(&members.keyless, node);
        let is_in_service = !node.offline && !node.in_maintenance;
        node.master_candidate && is_in_service && is_able && input.state.master != Some(node.uuid)
    });
    candidates.min_by_key(|node| {
        (!is_among(&members.voters, node), pending.contains(&node.name), &node.name)
    })
}
