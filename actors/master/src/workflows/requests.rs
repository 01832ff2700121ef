//! Serves the clients that start, control, list and watch workflows.

use std::sync::Arc;
use std::time::Duration;

use gantry_engine::state::{Command, WorkflowChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::WorkflowId;
use gantry_model::messages::{
    ControlWorkflow, JOB_WAIT_MAX, ListWorkflows, QueryWorkflow, StartWorkflow, WaitWorkflow,
    WorkflowUpdate,
};
use gantry_model::opcodes::PRIORITIES_SUBMITTED;
use gantry_model::workflows::{WorkflowLogEntry, WorkflowRecord, WorkflowSummary};
use gantry_runtime::{Context, Handler, Reply};
use gantry_wire::Message as _;

use super::WorkflowActor;
use super::driver::Driver;
use crate::context::MasterContext;
use crate::requests::poll_until;

/// Maximum number of waiting clients. Each looks at the state ten times a second, so a higher limit
/// costs time on the thread of the master's actors.
const WAITING_MAX: usize = 200;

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
    async fn start(self, message: StartWorkflow) -> Result<WorkflowId, Fault> {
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
        let StartWorkflow { request, spec, job_defaults } = message;
        if !PRIORITIES_SUBMITTED.contains(&job_defaults.priority) {
            let text = format!("priority {} is not one of -10, 0, 10", job_defaults.priority);
            return Err(Fault::new(FaultCode::WrongInput, text));
        }
        let spec = Arc::new(spec);
        let state = self.context.verified_state()?;
        gantry_ops::workflows::check(&spec, &state)?;
        commit(&self.context, WorkflowChange::Start { request, spec, job_defaults }).await
    }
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
        reply.send(record.map(Arc::unwrap_or_clone));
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
        // Readers must leave some capacity for those who may make changes.
        let may_operate = ctx.delivery().role().may(StartWorkflow::ACCESS);
        let n_max = if may_operate { WAITING_MAX } else { WAITING_MAX / 2 };
        if self.n_waiting >= n_max {
            let text = "too many clients are watching workflows";
            return reply.send(Err(Fault::new(FaultCode::NotStarted, text)));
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
