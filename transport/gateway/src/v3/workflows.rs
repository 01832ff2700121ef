//! Version 3 handlers for workflows.

use gantry_api as api;
use gantry_model::ids::WorkflowId;
use gantry_model::names::join_names;
use gantry_model::units::Millis;
use gantry_model::workflows::{
    AbortMode, GuestPolicy, JobDefaults, MovePlan, PlannedMove, RollingSpec, RollingStep,
    WorkflowEvent, WorkflowKind, WorkflowSpec, WorkflowStatus, WorkflowSummary,
};
use serde_json::{Value, json};

use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::submit;
use crate::v3::change::run_at_once;
use crate::v3::content::{Json, JsonList};
use crate::v3::input::{parse, parse_list};
use crate::v3::jobs::parse_opcodes;
use crate::v3::views;

/// How long a node may take to reboot. Servers with much memory need a quarter of that.
const REBOOT_TIMEOUT: Millis = Millis(3_600_000);

pub(crate) async fn list(call: Call) -> ApiResult<JsonList<api::WorkflowItem>> {
    Ok(Json::list(&call, call.client.list_workflows().await?.into_iter().rev().map(to_item)))
}

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Workflow>> {
    respond_with(&call, workflow_id(&call)?).await
}

pub(crate) async fn balance(call: Call, request: api::Balancing) -> ApiResult<Json<api::Workflow>> {
    if request.moves.is_empty() {
        return Err(ApiError::invalid("/moves", "there must be at least one"));
    }
    let mut sets = Vec::new();
    for (index, proposed) in request.moves.into_iter().enumerate() {
        let at = |field: &str| format!("/moves/{index}/{field}");
        let requests = parse_opcodes(&at("ops"), proposed.ops)?;
        sets.push(vec![PlannedMove {
            instance: parse(&at("instance"), &proposed.instance)?,
            from: parse_list(&at("from"), &proposed.from)?,
            to: parse_list(&at("to"), &proposed.to)?,
            ops: requests.into_iter().map(|request| request.op).collect(),
        }]);
    }
    let details = json!(views::texts(sets.iter().flatten().map(|planned| &planned.instance)));
    let plan = MovePlan { power_on: Vec::new(), sets, power_off: Vec::new() };
    let start = call.client.start_workflow(WorkflowSpec::Moves(plan), job_defaults(&call)?);
    respond_with(&call, run_at_once(&call, details, start).await?).await
}

pub(crate) async fn reboot(
    call: Call,
    request: api::RollingReboot,
) -> ApiResult<Json<api::Workflow>> {
    if request.nodes.is_empty() {
        return Err(ApiError::invalid("/nodes", "there must be at least one"));
    }
    let spec = RollingSpec {
        nodes: parse_list("/nodes", &request.nodes)?,
        last_node: None,
        steps: vec![RollingStep::Reboot],
        guests: if request.stop_local_instances {
            GuestPolicy::MigrateOrStop
        } else {
            GuestPolicy::Migrate
        },
        n_parallel: 1,
        timeout: REBOOT_TIMEOUT,
        ignored_errors: Vec::new(),
    };
    let start =
        call.client.start_rolling_workflow(spec, vec!["reboot".to_owned()], job_defaults(&call)?);
    respond_with(&call, run_at_once(&call, json!(request), start).await?).await
}

pub(crate) async fn pause(call: Call) -> ApiResult<()> {
    run_at_once(&call, Value::Null, call.client.pause_workflow(workflow_id(&call)?)).await
}

pub(crate) async fn resume(call: Call) -> ApiResult<()> {
    run_at_once(&call, Value::Null, call.client.resume_workflow(workflow_id(&call)?)).await
}

pub(crate) async fn abort(call: Call) -> ApiResult<()> {
    let abort = call.client.abort_workflow(workflow_id(&call)?, AbortMode::Orderly);
    run_at_once(&call, Value::Null, abort).await
}

fn workflow_id(call: &Call) -> ApiResult<WorkflowId> {
    call.parameter("workflow_id").map(WorkflowId)
}

fn job_defaults(call: &Call) -> ApiResult<JobDefaults> {
    Ok(JobDefaults { reason: submit::reason_trail(call)?, priority: 0, debug_level: 0 })
}

async fn respond_with(call: &Call, id: WorkflowId) -> ApiResult<Json<api::Workflow>> {
    let record = call.client.query_workflow(id).await?;
    let log = record.log.iter().map(|entry| {
        let mut jobs = Vec::new();
        let text = match &entry.event {
            WorkflowEvent::Message(text) => text.clone(),
            WorkflowEvent::Warning(text) => format!("Warning: {text}"),
            WorkflowEvent::CommandEnded { name, .. } => format!("The command has ended on {name}"),
            WorkflowEvent::Jobs(submitted) => {
                jobs.extend(submitted.iter().map(|job| job.id.0));
                format!(
                    "Submitted jobs for {}",
                    join_names(submitted.iter().map(|job| &job.subject))
                )
            }
        };
        api::WorkflowLogLine { time: views::time(entry.at), text, jobs }
    });
    Ok(Json::new(call, &api::Workflow { item: to_item(record.summary()), log: log.collect() }))
}

fn to_item(summary: WorkflowSummary) -> api::WorkflowItem {
    let (problem, hints) = summary.problem.map(|problem| (problem.text, problem.hints)).unzip();
    api::WorkflowItem {
        id: summary.id.0,
        kind: match summary.kind {
            WorkflowKind::Balance => api::WorkflowKind::Balance,
            WorkflowKind::Squeeze => api::WorkflowKind::Squeeze,
            WorkflowKind::Maintenance => api::WorkflowKind::Maintenance,
            WorkflowKind::Upgrade => api::WorkflowKind::Upgrade,
            WorkflowKind::Repair => api::WorkflowKind::Repair,
            WorkflowKind::PowerOff => api::WorkflowKind::PowerOff,
            WorkflowKind::PowerOn => api::WorkflowKind::PowerOn,
            WorkflowKind::Adoption => api::WorkflowKind::Adoption,
            WorkflowKind::HandBack => api::WorkflowKind::HandBack,
        },
        status: match summary.status {
            WorkflowStatus::Starting => api::WorkflowStatus::Starting,
            WorkflowStatus::Running => api::WorkflowStatus::Running,
            WorkflowStatus::Paused => api::WorkflowStatus::Paused,
            WorkflowStatus::Aborting => api::WorkflowStatus::Aborting,
            WorkflowStatus::Succeeded => api::WorkflowStatus::Succeeded,
            WorkflowStatus::Failed => api::WorkflowStatus::Failed,
            WorkflowStatus::Aborted => api::WorkflowStatus::Aborted,
        },
        progress: summary.progress,
        problem,
        hints: hints.unwrap_or_default(),
        started: views::time(summary.started),
        ended: summary.ended.map(views::time),
    }
}
