//! Serves the clients that start, control, list and watch workflows.

use std::sync::Arc;
use std::time::Duration;

use gantry_engine::state::{Command, WorkflowChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::WorkflowId;
use gantry_model::messages::{
    ContinueWorkflow, ControlWorkflow, JOB_WAIT_MAX, ListWorkflows, PreviewWorkflow, QueryWorkflow,
    StartWorkflow, WaitWorkflow, WorkflowUpdate,
};
use gantry_model::names::SecretName;
use gantry_model::opcodes::PRIORITIES_SUBMITTED;
use gantry_model::workflows::{
    WorkflowLogEntry, WorkflowPreview, WorkflowRecord, WorkflowSpec, WorkflowSummary,
};
use gantry_ops::workflows::{
    check, check_continuation, other_commands_fault, preview, preview_request,
};
use gantry_runtime::{Context, Handler, Reply};
use gantry_wire::Message as _;

use super::WorkflowActor;
use super::driver::Driver;
use super::sealing::{seal_commands, unseal_commands};
use crate::context::MasterContext;
use crate::requests::poll_until;

/// Maximum number of waiting clients. Each looks at the state ten times a second, so a higher limit
/// costs time on the thread of the master's actors.
const WAITING_MAX: usize = 200;

/// Maximum number of previews in progress. Each may verify the cluster and occupy a compute thread.
const PREVIEWS_MAX: usize = 4;

/// Checks that there is capacity for one more request. Readers get only half of `n_max`, which
/// leaves the rest to those who may make changes.
fn check_capacity(
    ctx: &Context<WorkflowActor>,
    n_in_use: usize,
    n_max: usize,
) -> Result<(), Fault> {
    let may_operate = ctx.delivery().role().may(StartWorkflow::ACCESS);
    let n_allowed = if may_operate { n_max } else { n_max / 2 };
    if n_in_use < n_allowed {
        return Ok(());
    }
    Err(Fault::new(FaultCode::NotStarted, "too many clients are asking about workflows"))
}

impl Handler<StartWorkflow> for WorkflowActor {
    fn handle(
        &mut self,
        message: StartWorkflow,
        reply: Reply<Result<WorkflowId, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        ctx.spawn_then(self.driver.clone().start(message), |actor, started, ctx| {
            reply.send(started);
            actor.start_drivers(ctx);
        });
    }
}

impl Driver {
    /// Adds the workflow unless this request has done so before, and acknowledges it.
    pub(super) async fn start(self, message: StartWorkflow) -> Result<WorkflowId, Fault> {
        let request = message.request;
        let find = || self.context.state().workflow_started_by(request).map(|record| record.id);
        if find().is_none() {
            let added = self.add(message).await;
            // An earlier attempt of this request may have been committed meanwhile.
            if find().is_none() {
                added?;
            }
        }
        let missing = || Fault::new(FaultCode::InternalError, "the workflow got no number");
        let workflow = find().ok_or_else(missing)?;
        commit(&self.context, WorkflowChange::Acknowledge { workflow }).await?;
        Ok(workflow)
    }

    async fn add(&self, message: StartWorkflow) -> Result<(), Fault> {
        let StartWorkflow { request, spec, job_defaults, commands } = message;
        if !PRIORITIES_SUBMITTED.contains(&job_defaults.priority) {
            let text = format!("priority {} is not one of -10, 0, 10", job_defaults.priority);
            return Err(Fault::new(FaultCode::WrongInput, text));
        }
        let n_steps = if let WorkflowSpec::Rolling(spec) = &spec { spec.steps.len() } else { 0 };
        if commands.len() != n_steps {
            let text = format!("the workflow needs {n_steps} command(s), not {}", commands.len());
            return Err(Fault::new(FaultCode::WrongInput, text));
        }
        let spec = Arc::new(spec);
        let state = self.context.verified_state()?;
        check(&spec, &state)?;
        let mut sealed = None;
        if !commands.is_empty() {
            // This refuses a maintenance that would have to pause at once.
            self.preview(Arc::clone(&spec)).await?;
            let name = SecretName::workflow_commands(request);
            sealed = Some(seal_commands(&self.context, name, commands).await?);
        }
        let change = WorkflowChange::Start { request, spec, job_defaults, commands: sealed };
        commit(&self.context, change).await
    }

    async fn preview(&self, spec: Arc<WorkflowSpec>) -> Result<WorkflowPreview, Fault> {
        let step_request = preview_request(&spec, &self.context.state());
        let answer = match step_request {
            Some(step_request) => Some(self.answer(step_request).await?),
            None => None,
        };
        self.compute(answer, move |input| preview(&spec, input)).await?
    }
}

impl Handler<PreviewWorkflow> for WorkflowActor {
    fn handle(
        &mut self,
        message: PreviewWorkflow,
        reply: Reply<Result<WorkflowPreview, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        if let Err(fault) = check_capacity(ctx, self.n_previews, PREVIEWS_MAX) {
            return reply.send(Err(fault));
        }
        self.n_previews += 1;
        let driver = self.driver.clone();
        let computing = async move { driver.preview(Arc::new(message.spec)).await };
        ctx.spawn_then(computing, |actor, computed, _| {
            actor.n_previews -= 1;
            reply.send(computed);
        });
    }
}

impl Handler<ContinueWorkflow> for WorkflowActor {
    fn handle(
        &mut self,
        message: ContinueWorkflow,
        reply: Reply<Result<(), Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let continuing = continue_workflow(self.driver.context.clone(), message);
        ctx.spawn_then(continuing, |actor, continued, ctx| {
            reply.send(continued);
            actor.start_drivers(ctx);
        });
    }
}

async fn continue_workflow(context: MasterContext, message: ContinueWorkflow) -> Result<(), Fault> {
    let ContinueWorkflow { request, workflow, spec, commands } = message;
    let record = read_record(&context, workflow)?;
    if record.last_control == Some(request) {
        return Ok(());
    }
    check_continuation(&record, &spec, &context.state())?;
    // The record has no digest of the commands, because readers could guess them with it.
    if unseal_commands(&context, SecretName::workflow_commands(record.request)).await? != commands {
        return Err(other_commands_fault(&record));
    }
    let spec = Arc::new(WorkflowSpec::Rolling(spec));
    commit(&context, WorkflowChange::Continue { workflow, request, spec }).await
}

async fn commit(context: &MasterContext, change: WorkflowChange) -> Result<(), Fault> {
    let command = Command::Workflow { term: context.term, change: Box::new(change) };
    context.commit_for_client(command).await.map(drop)
}

impl Handler<ControlWorkflow> for WorkflowActor {
    fn handle(
        &mut self,
        message: ControlWorkflow,
        reply: Reply<Result<(), Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let ControlWorkflow { request, workflow, control } = message;
        let context = self.driver.context.clone();
        let change = WorkflowChange::Control { workflow, request, control };
        ctx.spawn_then(async move { commit(&context, change).await }, |actor, committed, ctx| {
            reply.send(committed);
            actor.start_drivers(ctx);
        });
    }
}

impl Handler<ListWorkflows> for WorkflowActor {
    fn handle(
        &mut self,
        _: ListWorkflows,
        reply: Reply<Result<Vec<WorkflowSummary>, Fault>>,
        _ctx: &mut Context<Self>,
    ) {
        let state = match self.driver.context.verified_state() {
            Ok(state) => state,
            Err(fault) => return reply.send(Err(fault)),
        };
        reply.send(Ok(state.workflows.values().map(|record| record.summary()).collect()));
    }
}

impl Handler<QueryWorkflow> for WorkflowActor {
    fn handle(
        &mut self,
        message: QueryWorkflow,
        reply: Reply<Result<WorkflowRecord, Fault>>,
        _ctx: &mut Context<Self>,
    ) {
        let record = read_record(&self.driver.context, message.workflow);
        let mut record = record.map(Arc::unwrap_or_clone);
        record.iter_mut().for_each(WorkflowRecord::drop_work);
        reply.send(record);
    }
}

fn read_record(context: &MasterContext, id: WorkflowId) -> Result<Arc<WorkflowRecord>, Fault> {
    context.verified_state()?.find_workflow(id).cloned()
}

impl Handler<WaitWorkflow> for WorkflowActor {
    fn handle(
        &mut self,
        message: WaitWorkflow,
        reply: Reply<Result<WorkflowUpdate, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        if let Err(fault) = check_capacity(ctx, self.n_waiting, WAITING_MAX) {
            return reply.send(Err(fault));
        }
        self.n_waiting += 1;
        let waiting = wait_for_update(self.driver.context.clone(), message);
        ctx.spawn_then(waiting, |actor, update, _| {
            actor.n_waiting -= 1;
            reply.send(update);
        });
    }
}

async fn wait_for_update(
    context: MasterContext,
    message: WaitWorkflow,
) -> Result<WorkflowUpdate, Fault> {
    let WaitWorkflow { workflow, known, log_after, wait } = message;
    let has_changed = || match read_record(&context, workflow) {
        Ok(record) => Some(record.serial) != known,
        Err(_) => true,
    };
    poll_until(has_changed, Duration::from(wait).min(JOB_WAIT_MAX)).await;
    let record = read_record(&context, workflow)?;
    let new = record.log.iter().filter(|entry| entry.serial > log_after);
    let log = new.map(|entry| WorkflowLogEntry::clone(entry)).collect();
    Ok(WorkflowUpdate { summary: record.summary(), log })
}
