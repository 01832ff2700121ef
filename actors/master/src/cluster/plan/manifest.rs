//! Plans all changes of a manifest, each in the configuration that those before it would leave.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_engine::query::ObservedState;
use gantry_engine::state::ClusterState;
use gantry_model::accounts::QuotaKind;
use gantry_model::config::disks::StoragePool;
use gantry_model::config::images::{ImageChange, ImageKind, file_name};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::messages::{ApplyPlan, ChangePlan, PlanApply, QuotaEffect};
use gantry_model::names::{InstanceName, ProjectName};
use gantry_model::objects::ObjectRef;
use gantry_model::opcodes::{InstanceCreate, InstanceMultiAlloc, OpCode, OpRequest};
use gantry_model::rpc::facts::{Fact, FactQuery, Facts};
use gantry_model::workflows::{ApplySpec, ChangeAction, ObjectChange, Work};
use gantry_ops::workflows::{check_apply, project_accounts};
use gantry_ops::{INSTANCES_TO_PLACE_MAX, find_n_plus_one_failures, projection};
use gantry_runtime::{Context, Handler, Reply};

use super::{Planner, restart_note};
use crate::cluster::ClusterActor;
use crate::job::expected::check_membership;

/// The number of refused changes after which planning stops. More are rarely of another kind.
const FAULTS_MAX: usize = 20;

impl Handler<PlanApply> for ClusterActor {
    fn handle(
        &mut self,
        message: PlanApply,
        reply: Reply<Result<ApplyPlan, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let observed = Arc::clone(&self.observed);
        self.spawn_plan(reply, ctx, async |planner| {
            planner.plan_manifest(message.spec, observed).await
        });
    }
}

/// The cluster after the changes that are planned so far.
#[derive(Clone)]
struct Projection {
    state: Arc<ClusterState>,
    /// The MiB that their disks would take. Nodes report the space that is free now.
    taken: BTreeMap<(NodeUuid, StoragePool), u64>,
}

/// New instances with their nodes filled in.
type Placements = BTreeMap<InstanceName, InstanceCreate>;

impl Planner<'_> {
    async fn plan_manifest(
        &self,
        spec: ApplySpec,
        observed: Arc<ObservedState>,
    ) -> Result<ApplyPlan, Fault> {
        check_apply(&spec)?;
        let before = Arc::new(ClusterState::clone(&self.current));
        let mut projection = Projection { state: Arc::clone(&before), taken: BTreeMap::new() };
        let mut changes = Vec::new();
        let mut n_faults = 0;
        for stage in spec.changes.chunk_by(|left, right| left.stage == right.stage) {
            for batch in stage.chunks(INSTANCES_TO_PLACE_MAX) {
                let placements = self.place(batch, &projection.state).await;
                for change in batch {
                    let plan = self.plan_change(change, &placements, &mut projection).await;
                    n_faults += usize::from(plan.is_err());
                    let refused = |fault| ChangePlan { fault: Some(fault), ..Default::default() };
                    changes.push(plan.unwrap_or_else(refused));
                    if n_faults == FAULTS_MAX {
                        return Ok(ApplyPlan { changes, ..ApplyPlan::default() });
                    }
                }
            }
            if n_faults > 0 {
                return Ok(ApplyPlan { changes, ..ApplyPlan::default() });
            }
        }
        let sum_up = move || {
            Ok(ApplyPlan {
                changes,
                quotas: quota_effects(&before, &projection.state),
                failing_n_plus_one_before: find_n_plus_one_failures(&before, &observed)?,
                failing_n_plus_one_after: find_n_plus_one_failures(&projection.state, &observed)?,
            })
        };
        self.permit.compute(&self.context, "plan", self.deadline, sum_up).await?
    }

    /// Lets the allocator place the new instances together. It leaves out those that it cannot
    /// place, whose own plans then say why.
    async fn place(&self, batch: &[ObjectChange], state: &Arc<ClusterState>) -> Placements {
        let requests = batch.iter().filter_map(|change| match &change.work {
            Work::Job(requests) => requests.first(),
            Work::Accounts(_) => None,
        });
        let unplaced = requests.filter_map(|request| match &request.op {
            OpCode::InstanceCreate(op) if op.pnode.is_none() => Some((request, op)),
            _ => None,
        });
        let allowed = unplaced.filter(|(request, _)| check_membership(request, state).is_ok());
        let instances = Vec::from_iter(allowed.map(|(_, op)| InstanceCreate::clone(op)));
        let mut op = OpCode::from(InstanceMultiAlloc { instances, iallocator: None });
        gantry_ops::add_firmware_disks(&mut op, state);
        if gantry_ops::check_arguments(&op).is_err() {
            return Placements::new();
        }
        let Ok((plan, _)) = self.plan_op(Arc::new(op), Arc::clone(state)).await else {
            return Placements::new();
        };
        let submitted = plan.submits.into_iter().flat_map(|job| job.ops);
        let placed = submitted.filter_map(|request| match request.op {
            OpCode::InstanceCreate(op) => Some((op.instance_name.clone(), *op)),
            _ => None,
        });
        placed.collect()
    }

    /// Changes `projection` only if the whole change would succeed.
    async fn plan_change(
        &self,
        change: &ObjectChange,
        placements: &Placements,
        projection: &mut Projection,
    ) -> Result<ChangePlan, Fault> {
        let mut plan = ChangePlan::default();
        let mut next = projection.clone();
        match &change.work {
            Work::Accounts(changes) => {
                project_accounts(Arc::make_mut(&mut next.state), changes, self.context.now())?;
                if let ObjectRef::Project(name) = &change.object {
                    plan.warnings.extend(list_exceeded_quotas(&next.state, name));
                }
            }
            Work::Job(requests) => {
                for request in requests {
                    let op = Arc::new(prepare(request, placements, &next.state)?);
                    let facts = self.gather(&op, &next.state).await?;
                    let state = Arc::clone(&next.state);
                    let advance = move |op: &OpCode, _: &ClusterState| next.after(op, facts, plan);
                    (next, plan) = self.compute(&op, &state, advance).await?;
                }
            }
        }
        if let (ObjectRef::Instance(name), ChangeAction::Create) = (&change.object, change.action) {
            let nodes = next.state.instance_by_name(name).into_iter().flat_map(|new| new.nodes());
            let nodes = nodes.filter_map(|node| next.state.nodes.get(&node));
            plan.nodes = nodes.map(|node| node.name.clone()).collect();
        }
        *projection = next;
        Ok(plan)
    }
}

/// Checks a request as its job would, and gives a new instance its nodes.
fn prepare(
    request: &OpRequest,
    placements: &Placements,
    state: &ClusterState,
) -> Result<OpCode, Fault> {
    let mut request = request.clone();
    gantry_ops::add_firmware_disks(&mut request.op, state);
    check_membership(&request, state)?;
    gantry_ops::check_arguments(&request.op)?;
    if let OpCode::InstanceCreate(op) = &mut request.op
        && let Some(placed) = placements.get(&op.instance_name)
    {
        let InstanceCreate { pnode, snode, .. } = placed.clone();
        **op = InstanceCreate { pnode, snode, group_name: None, ..InstanceCreate::clone(op) };
    }
    Ok(request.op)
}

impl Projection {
    /// Returns the cluster after `op`, and adds what the opcode would report to `plan`.
    fn after(
        mut self,
        op: &OpCode,
        mut facts: Facts,
        mut plan: ChangePlan,
    ) -> Result<(Self, ChangePlan), Fault> {
        let mut pools = BTreeMap::new();
        for (node, query, fact) in &mut facts.answers {
            if let (FactQuery::FreeSpace { pool, .. }, Fact::FreeSpace { free }) = (query, fact) {
                let taken = self.taken.get(&(*node, pool.clone())).copied().unwrap_or_default();
                free.0 = free.0.saturating_sub(taken);
                pools.insert(*node, pool.clone());
            }
        }
        let record = gantry_ops::check(op, &self.state, &facts)?;
        let (mut steps, result) = gantry_ops::planned_run(op, &record)?;
        let mut after = ClusterState::clone(&self.state);
        for step in &mut steps {
            guess_kind_of_image(&mut step.action);
            projection::apply_action(&mut after, &step.action, facts.now)?;
        }
        let warnings = steps.iter().flat_map(Step::notes);
        let warnings = warnings.filter_map(|note| note.strip_prefix("WARNING: "));
        plan.warnings.extend(warnings.map(str::to_owned));
        plan.needs_restart |= restart_note(op, &result).is_some();
        if let Some(name) = instance_of(op) {
            let added = disk_mib(&after, name).saturating_sub(disk_mib(&self.state, name));
            let nodes = after.instance_by_name(name).into_iter().flat_map(|new| new.nodes());
            for key in nodes.filter_map(|node| pools.remove_entry(&node)) {
                *self.taken.entry(key).or_default() += added;
            }
        }
        Ok((Self { state: Arc::new(after), ..self }, plan))
    }
}

/// Only its content tells an ISO from a disk, but later changes need to know before it is read.
fn guess_kind_of_image(action: &mut StepAction) {
    let StepAction::Config(deltas) = action else { return };
    for delta in deltas {
        if let ConfigDelta::Image(ImageChange::Add(image)) = delta
            && file_name(&image.source).to_lowercase().split('.').any(|suffix| suffix == "iso")
        {
            image.kind = ImageKind::Iso;
        }
    }
}

fn instance_of(op: &OpCode) -> Option<&InstanceName> {
    match op {
        OpCode::InstanceCreate(op) => Some(&op.instance_name),
        OpCode::InstanceSetParams(op) => Some(&op.instance_name),
        OpCode::InstanceGrowDisk(op) => Some(&op.instance_name),
        _ => None,
    }
}

fn disk_mib(state: &ClusterState, name: &InstanceName) -> u64 {
    let instance = state.instance_by_name(name);
    instance.map_or(0, |instance| instance.disk_sizes().map(|size| size.0).sum())
}

/// A quota can be set below what a project has. The project then cannot grow.
fn list_exceeded_quotas(state: &ClusterState, name: &ProjectName) -> Vec<String> {
    let usage = state.project_usage(name);
    let limits = state.accounts.projects.get(name).into_iter().flat_map(|project| &project.quota);
    let exceeded = limits.filter(|(kind, limit)| usage.get(**kind) > **limit);
    let describe = |(kind, limit): (&QuotaKind, _)| {
        format!("it has {} {}, more than its quota of {limit}", usage.get(*kind), kind.unit())
    };
    exceeded.map(describe).collect()
}

fn quota_effects(before: &ClusterState, after: &ClusterState) -> Vec<QuotaEffect> {
    let effects = after.accounts.projects.iter().map(|(name, project)| QuotaEffect {
        project: name.clone(),
        before: before.project_usage(name),
        after: after.project_usage(name),
        quota: project.quota.clone(),
    });
    effects.filter(|effect| effect.before != effect.after).collect()
}
