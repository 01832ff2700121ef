//! Computes the locks, nodes, steps and changes of a job without running it (`--plan`).

mod answers;
mod manifest;

use std::collections::BTreeSet;
use std::sync::Arc;

use gantry_engine::state::ClusterState;
use gantry_model::config::{AdminState, NicMode};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::jobs::locks::LockChange;
use gantry_model::jobs::plan::{JobPlan, OpPlan, PlannedLock, PlannedStep, RESTART_NOTE};
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::messages::PlanJob;
use gantry_model::opcodes::{InstanceSetParams, Operation as _};
use gantry_model::opcodes::{NewJob, OpCode};
use gantry_model::params::{HvOverrides, HvParams};
use gantry_model::rpc::facts::{Fact, FactQuery, Facts};
use gantry_ops::projection;
use gantry_runtime::{Context, Handler, Reply};
use gantry_store::Snapshot;
use tokio::time::Instant;

use self::answers::Answers;
use super::ClusterActor;
use super::host_names::qualify_names;
use super::query_pool::{QueryPermit, is_read_only};
use super::submit::{check_job, complete_names};
use crate::context::MasterContext;

/// Maximum number of stages in which an opcode acquires locks. The longest has three; a logical
/// unit that never reaches its last stage has a bug.
const STAGES_MAX: u32 = 16;

/// Maximum number of opcodes in a plan. A longer plan is unreadable and delays other queries.
const OPS_MAX: usize = 100;

/// Maximum number of steps in a plan. A hundred opcodes have a few thousand; a higher value allows
/// replies of several megabytes.
const PLANNED_STEPS_MAX: usize = 10_000;

impl Handler<PlanJob> for ClusterActor {
    fn handle(
        &mut self,
        message: PlanJob,
        reply: Reply<Result<JobPlan, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let job = message.job;
        if job.ops.len() > OPS_MAX {
            let text = format!("a plan can have at most {OPS_MAX} opcodes");
            return reply.send(Err(Fault::new(FaultCode::WrongInput, text)));
        }
        self.spawn_plan(reply, ctx, async |planner| planner.plan(job).await);
    }
}

impl ClusterActor {
    /// Answers with the result of `plan`, once the query pool has room for it.
    fn spawn_plan<T: Send + 'static>(
        &mut self,
        reply: Reply<Result<T, Fault>>,
        ctx: &mut Context<Self>,
        plan: impl AsyncFnOnce(Planner<'_>) -> Result<T, Fault> + 'static,
    ) {
        let checked = self
            .context
            .verified_state()
            .and_then(|state| Ok((state, self.query_pool.admit(ctx.delivery())?)));
        let (state, slot) = match checked {
            Ok(checked) => checked,
            Err(fault) => return reply.send(Err(fault)),
        };
        let context = self.context.clone();
        let deadline = ctx.delivery().deadline;
        let may_submit = !is_read_only(ctx.delivery());
        let planning = async move {
            let permit = slot.acquire_for_plan().await;
            if !reply.is_wanted() {
                return;
            }
            let answers = Answers::default();
            let planner =
                Planner { context, permit, deadline, may_submit, current: state, answers };
            reply.send(plan(planner).await);
        };
        ctx.spawn_then(planning, |_, (), _| {});
    }
}

struct Planner<'a> {
    context: MasterContext,
    permit: QueryPermit<'a>,
    deadline: Instant,
    may_submit: bool,
    /// The current configuration. A read-only client may query nodes only about what it contains.
    current: Snapshot,
    answers: Answers,
}

impl Planner<'_> {
    async fn plan(&self, mut job: NewJob) -> Result<JobPlan, Fault> {
        if self.may_submit {
            qualify_names(&self.context, std::slice::from_mut(&mut job)).await;
        }
        let state = self.current.clone();
        let validate = move || {
            complete_names(&mut job, &state)?;
            check_job(&job, state.level)?;
            Ok::<NewJob, Fault>(job)
        };
        let job = self.permit.compute(&self.context, "plan", self.deadline, validate).await??;
        let mut state = Arc::new(ClusterState::clone(&self.current));
        let mut ops: Vec<OpPlan> = Vec::with_capacity(job.ops.len());
        let mut n_steps = 0;
        for request in job.ops {
            let (plan, after) = self.plan_op(Arc::new(request.op), state).await?;
            n_steps += plan.steps.len();
            if n_steps > PLANNED_STEPS_MAX {
                let text = format!("a plan can have at most {PLANNED_STEPS_MAX} steps");
                return Err(Fault::new(FaultCode::WrongInput, text));
            }
            ops.push(plan);
            state = Arc::new(after);
        }
        Ok(JobPlan { revision: self.current.revision, ops })
    }

    /// Returns the plan of one opcode and the configuration after it.
    async fn plan_op(
        &self,
        op: Arc<OpCode>,
        state: Arc<ClusterState>,
    ) -> Result<(OpPlan, ClusterState), Fault> {
        let facts = self.gather(&op, &state).await?;
        let build = move |op: &OpCode, state: &ClusterState| {
            build_op_plan(op, state, &facts, plan_locks(op, state)?)
        };
        self.compute(&op, &state, build).await
    }

    /// Asks the nodes what an opcode needs to know.
    async fn gather(&self, op: &Arc<OpCode>, state: &Arc<ClusterState>) -> Result<Facts, Fault> {
        // The locks come first, as in a job, so that an unknown object gets the same error.
        let ask = |op: &OpCode, state: &ClusterState| {
            plan_locks(op, state).and_then(|_| gantry_ops::facts(op, state))
        };
        let queries = self.compute(op, state, ask).await?;
        let (stubbed, queries) = stub_side_effects(queries);
        check_queries(&queries, &self.current, self.may_submit)?;
        let adapt = |query: &FactQuery| without_planned_devices(query, &self.current, state);
        let mut facts = self.answers.gather(&self.context, queries, adapt).await;
        facts.answers.extend(stubbed);
        forget_stopped_guests(&mut facts, &self.current, state);
        for _ in 0..gantry_ops::more_rounds(op) {
            let known = facts.clone();
            let ask_more = move |op: &OpCode, state: &ClusterState| {
                Ok(gantry_ops::more_facts(op, state, &known))
            };
            let more = self.compute(op, state, ask_more).await?;
            let mut from_client = more.clone();
            from_client.retain(|(_, query)| !is_about_running_guest(query, &facts));
            check_queries(&from_client, &self.current, self.may_submit)?;
            facts.answers.extend(self.answers.gather(&self.context, more, adapt).await.answers);
        }
        Ok(facts)
    }

    /// Calls the logical unit on the query pool, so that the cluster actor is not blocked.
    async fn compute<T: Send + 'static>(
        &self,
        op: &Arc<OpCode>,
        state: &Arc<ClusterState>,
        ask: impl FnOnce(&OpCode, &ClusterState) -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Fault> {
        let op = Arc::clone(op);
        let state = Arc::clone(state);
        self.permit.compute(&self.context, "plan", self.deadline, move || ask(&op, &state)).await?
    }
}

/// Leaves out the devices of a guest that need an earlier opcode of the plan. The node would miss
/// a new or grown disk, and the bridge of a new private network.
fn without_planned_devices(
    query: &FactQuery,
    current: &ClusterState,
    projected: &ClusterState,
) -> FactQuery {
    let FactQuery::CanRun(spec) = query else { return query.clone() };
    let mut spec = spec.clone();
    let instance = spec.instance;
    let find_disk = |state: &ClusterState, uuid| {
        let disk = state.instances.get(&instance)?.disks.iter().find(|disk| disk.uuid == uuid)?;
        Some((disk.size, disk.location.clone()))
    };
    spec.disks.retain(|disk| find_disk(current, disk.uuid) == find_disk(projected, disk.uuid));
    spec.nics.retain(|nic| {
        nic.nicparams.mode != Some(NicMode::Private)
            || nic.network.is_none_or(|network| current.networks.contains_key(&network))
    });
    FactQuery::CanRun(spec)
}

/// Nodes report the guests that run now, also those that an earlier opcode of the plan would stop.
fn forget_stopped_guests(facts: &mut Facts, current: &ClusterState, projected: &ClusterState) {
    let is_up = |state: &ClusterState, uuid: &InstanceUuid| {
        state.instances.get(uuid).is_some_and(|instance| instance.admin_state == AdminState::Up)
    };
    for (_, query, fact) in &mut facts.answers {
        if let (FactQuery::Guest { instance, .. }, Fact::Guest(guest)) = (query, fact)
            && is_up(current, instance)
            && !is_up(projected, instance)
        {
            *guest = None;
        }
    }
}

fn build_op_plan(
    op: &OpCode,
    before: &ClusterState,
    facts: &Facts,
    locks: Vec<Vec<PlannedLock>>,
) -> Result<(OpPlan, ClusterState), Fault> {
    let record = gantry_ops::check(op, before, facts).map_err(as_prerequisite)?;
    let (steps, result) = gantry_ops::planned_run(op, &record)?;
    // Many nodes are asked for their hook scripts; those that have any appear in the steps.
    let is_relevant = |query: &FactQuery| !matches!(query, FactQuery::Hooks { .. });
    let queried = facts.answers.iter().filter(|(_, query, _)| is_relevant(query));
    let queried = queried.map(|(node, _, _)| *node);
    let changed = steps.iter().filter_map(|step| action_node(&step.action));
    let nodes: BTreeSet<NodeUuid> = queried.chain(changed).collect();
    let mut after = before.clone();
    for step in &steps {
        projection::apply_action(&mut after, &step.action, facts.now).map_err(as_prerequisite)?;
    }
    let mut changes = before.differences(&after).map_err(|error| {
        Fault::from_error(FaultCode::InternalError, "compare the configuration", &error)
    })?;
    for value in changes.iter_mut().flat_map(|change| [&mut change.before, &mut change.after]) {
        before.replace_ids_with_names(value);
    }
    let submits = steps.iter().flat_map(|step| match step.action.redacted() {
        StepAction::Config(deltas) => deltas,
        _ => Vec::new(),
    });
    let submits = submits.flat_map(|delta| match delta {
        ConfigDelta::JobsSubmit(jobs) => jobs,
        _ => Vec::new(),
    });
    let plan = OpPlan {
        summary: op.summary(),
        locks,
        nodes: nodes.into_iter().map(|node| before.name_of_node(node)).collect(),
        steps: steps.iter().map(|step| describe_step(step, before)).collect(),
        changes_configuration: !changes.is_empty() || !before.has_same_services(&after),
        changes,
        submits: submits.collect(),
        notes: steps
            .iter()
            .flat_map(Step::notes)
            .chain(restart_note(op, &result))
            .map(str::to_owned)
            .collect(),
    };
    Ok((plan, after))
}

fn restart_note(op: &OpCode, result: &serde_json::Value) -> Option<&'static str> {
    let OpCode::InstanceSetParams(_) = op else { return None };
    let changes = InstanceSetParams::decode_result(result).ok()??;
    let needs_restart = changes.iter().any(|change| change.pending_restart().is_some());
    needs_restart.then_some(RESTART_NOTE)
}

type Queries = Vec<(NodeUuid, FactQuery)>;

/// Answers the queries that would leave something behind on a node with placeholders. Returns these
/// answers and the remaining queries.
fn stub_side_effects(queries: Queries) -> (Vec<(NodeUuid, FactQuery, Fact)>, Queries) {
    let (sockets, others): (Queries, Queries) =
        queries.into_iter().partition(|(_, query)| *query == FactQuery::DelaySocket);
    let path = "a socket that the job will create";
    let answer = |(node, query)| (node, query, Fact::DelaySocket { path: path.to_owned() });
    (sockets.into_iter().map(answer).collect(), others)
}

/// Checks that a client that may not submit jobs queries nodes only about the `current`
/// configuration. Otherwise it could choose which programs the nodes run and which files they open.
fn check_queries(queries: &Queries, current: &ClusterState, may_submit: bool) -> Result<(), Fault> {
    let forbidden = queries.iter().find_map(|(_, query)| user_supplied_input(query, current));
    match forbidden.filter(|_| !may_submit) {
        None => Ok(()),
        Some(what) => {
            let text = format!("a plan with {what} needs the right to submit jobs");
            Err(Fault::new(FaultCode::Forbidden, text))
        }
    }
}

/// Whether a node is asked about the guest as it runs, or as it was saved. Those parameters come
/// from the guest's node, and not from the client.
fn is_about_running_guest(query: &FactQuery, facts: &Facts) -> bool {
    let FactQuery::CanRun(spec) = query else { return false };
    facts.answers.iter().any(|(_, asked, _)| {
        matches!(asked, FactQuery::Movable { instance, .. } | FactQuery::SavedGuest { instance, .. }
            if *instance == spec.instance)
    })
}

/// Describes the part of a query that comes from the client and not from the configuration, if any.
fn user_supplied_input(query: &FactQuery, current: &ClusterState) -> Option<&'static str> {
    match query {
        FactQuery::Node
        | FactQuery::NodeMemory
        | FactQuery::NodeSince { .. }
        | FactQuery::BootId
        | FactQuery::MasterTasks
        | FactQuery::Guest { .. }
        | FactQuery::Movable { .. }
        | FactQuery::SavedGuest { .. }
        | FactQuery::Guests
        | FactQuery::Mirror(_)
        | FactQuery::DiskCapacity(_)
        | FactQuery::HealthCheck(_)
        | FactQuery::NetworkSurvey { .. }
        | FactQuery::PciFunctions
        | FactQuery::StorageUnits { .. }
        | FactQuery::Volumes
        | FactQuery::Providers
        | FactQuery::OsDefinitions
        | FactQuery::Exports
        | FactQuery::Hooks { .. } => None,
        FactQuery::CanRun(spec) => {
            let no_overrides = HvOverrides::none(spec.hvparams.kind());
            let stored = current.cluster.as_ref().map(|cluster| {
                match current.instances.get(&spec.instance) {
                    Some(instance) => cluster.hvparams_of(instance),
                    None => no_overrides.apply_to(&cluster.hvparams),
                }
            });
            // Every node may have every stored ISO, and most queries leave them out.
            let stored = stored.map(HvParams::without_stored_isos);
            let asked = spec.hvparams.clone().without_stored_isos();
            (stored != Some(asked)).then_some("new hypervisor parameters")
        }
        FactQuery::FreeSpace { .. } => Some("a pool for disks"),
        FactQuery::Host { .. } => Some("a name check"),
        FactQuery::Image { .. } => Some("an image"),
        FactQuery::Export { .. } => Some("an export"),
        FactQuery::CrossClusterOffer { .. } => Some("another cluster"),
        FactQuery::Catalog { .. } | FactQuery::PrunePreview { .. } | FactQuery::Backup { .. } => {
            Some("a repository")
        }
        FactQuery::Allocator { .. } | FactQuery::HasAllocator { .. } => {
            Some("a program that chooses nodes")
        }
        FactQuery::Watchdog(_) => Some("a watchdog"),
        FactQuery::Power(_) => Some("a fence agent"),
        FactQuery::NewAuthority => Some("a new CA"),
        FactQuery::DelaySocket => Some("a socket"),
        FactQuery::CallOutput { .. } => Some("a running call"),
    }
}

fn as_prerequisite(fault: Fault) -> Fault {
    Fault { prerequisite: true, ..fault }
}

fn plan_locks(op: &OpCode, state: &ClusterState) -> Result<Vec<Vec<PlannedLock>>, Fault> {
    let mut stages = Vec::new();
    for number in 0..STAGES_MAX {
        let stage = gantry_ops::locks(op, number, state)?;
        let held = stage.changes.into_iter().filter_map(|(name, change)| match change {
            LockChange::Hold(mode) => Some(PlannedLock { name: state.name_of_lock(&name), mode }),
            LockChange::Release => None,
        });
        stages.push(held.collect());
        if stage.last {
            return Ok(stages);
        }
    }
    let text = format!("{} asks for locks in more than {STAGES_MAX} stages", op.summary());
    Err(Fault::new(FaultCode::InternalError, text))
}

fn action_node(action: &StepAction) -> Option<NodeUuid> {
    match action {
        StepAction::Call { node, .. } => Some(*node),
        StepAction::AwaitMembership { node, .. } => Some(*node),
        StepAction::Config(_) | StepAction::Wait { .. } | StepAction::Await(_) => None,
    }
}

fn action_name(action: &StepAction) -> String {
    match action {
        StepAction::Call { call, .. } => call.wire_name().to_owned(),
        StepAction::Config(_) => "configuration".to_owned(),
        StepAction::Wait { .. } | StepAction::AwaitMembership { .. } | StepAction::Await(_) => {
            "wait".to_owned()
        }
    }
}

fn describe_step(step: &Step, state: &ClusterState) -> PlannedStep {
    PlannedStep {
        name: step.name.clone(),
        action: action_name(&step.action),
        node: action_node(&step.action).map(|node| state.name_of_node(node)),
        undo: step.undo.as_ref().map(action_name),
        may_fail: step.may_fail,
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_plan_leaves_no_socket_on_a_node() {
        let node = NodeUuid(Uuid::nil());
        let queries = vec![(node, FactQuery::Node), (node, FactQuery::DelaySocket)];
        let (stubbed, remaining) = stub_side_effects(queries);
        assert_eq!(remaining, [(node, FactQuery::Node)]);
        assert!(matches!(stubbed.as_slice(), [(_, FactQuery::DelaySocket, _)]), "{stubbed:?}");
    }
}
