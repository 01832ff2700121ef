//! Version 3 handlers for workflows.

use gantry_api as api;
use gantry_client::views::NodeView;
use gantry_model::ids::WorkflowId;
use gantry_model::jobs::Origin;
use gantry_model::names::join_names;
use gantry_model::units::Millis;
use gantry_model::workflows::{
    AbortMode, Departure, DepartureRules, JobDefaults, MaintenanceDirection, MoveMethod, MovePlan,
    NodeMaintenanceSpec, PlannedDeparture, PlannedMove, RollingSpec, RollingStep, StopPolicy,
    WorkflowEvent, WorkflowKind, WorkflowPreview, WorkflowSpec, WorkflowStatus, WorkflowSummary,
};
use serde_json::{Value, json};

use crate::auth::rights::Right;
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
    respond_with(&call, find_own(&call, Right::Read).await?).await
}

/// Returns the workflow in the path. Without `level` for the cluster, a user has only those that
/// apply a member's manifest to a project in which the user has that level, or is a manager.
async fn find_own(call: &Call, level: Right) -> ApiResult<WorkflowId> {
    let id = workflow_id(call)?;
    if call.caller.rights.has(level) {
        return Ok(id);
    }
    let record = call.client.query_workflow(id).await?;
    let project = record.job_defaults.origin.project();
    let membership =
        project.and_then(|name| call.caller.rights.membership(name, level.min(Right::Manage)));
    match membership {
        Some(membership) if membership.project_created <= record.started => Ok(id),
        _ => Err(ApiError::not_found(format!("workflow {id} does not exist"))),
    }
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
        guests: Some(to_rules(
            request.stop_instances,
            request.suspend_instances,
            request.ignore_soft_errors,
        )),
        n_parallel: 1,
        timeout: REBOOT_TIMEOUT,
        ignored_errors: Vec::new(),
    };
    let start =
        call.client.start_rolling_workflow(spec, vec!["reboot".to_owned()], job_defaults(&call)?);
    respond_with(&call, run_at_once(&call, json!(request), start).await?).await
}

pub(crate) async fn plan_maintenance(call: Call) -> ApiResult<JsonList<api::Departure>> {
    let request = api::NodeMaintenance {
        stop_instances: call.choice("stop_instances")?.unwrap_or_default(),
        suspend_instances: call.flag("suspend_instances"),
        ignore_soft_errors: call.flag("ignore_soft_errors"),
    };
    let spec = maintenance_spec(&call, MaintenanceDirection::Leave, &request).await?;
    let WorkflowPreview::NodeMaintenance(plan) = call.client.preview_workflow(spec).await? else {
        return Err(ApiError::internal("the master has planned another kind of workflow"));
    };
    Ok(Json::list(&call, plan.into_iter().map(to_departure)))
}

pub(crate) async fn begin_maintenance(
    call: Call,
    request: api::NodeMaintenance,
) -> ApiResult<Json<api::Workflow>> {
    start_maintenance(&call, MaintenanceDirection::Leave, &request).await
}

pub(crate) async fn end_maintenance(
    call: Call,
    request: api::NodeMaintenance,
) -> ApiResult<Json<api::Workflow>> {
    start_maintenance(&call, MaintenanceDirection::Return, &request).await
}

async fn start_maintenance(
    call: &Call,
    direction: MaintenanceDirection,
    request: &api::NodeMaintenance,
) -> ApiResult<Json<api::Workflow>> {
    let spec = maintenance_spec(call, direction, request).await?;
    let start = call.client.start_workflow(spec, job_defaults(call)?);
    respond_with(call, run_at_once(call, json!(request), start).await?).await
}

async fn maintenance_spec(
    call: &Call,
    direction: MaintenanceDirection,
    request: &api::NodeMaintenance,
) -> ApiResult<WorkflowSpec> {
    let NodeView { name: node, .. } = call.client.get(call.name()).await?;
    let rules =
        to_rules(request.stop_instances, request.suspend_instances, request.ignore_soft_errors);
    Ok(WorkflowSpec::NodeMaintenance(NodeMaintenanceSpec { node, direction, rules }))
}

fn to_rules(
    stop_instances: api::StopInstances,
    suspends: bool,
    ignore_soft_errors: bool,
) -> DepartureRules {
    let stops = match stop_instances {
        api::StopInstances::Never => StopPolicy::Never,
        api::StopInstances::IfNeeded => StopPolicy::IfNeeded,
        api::StopInstances::AvoidCopies => StopPolicy::AvoidCopies,
    };
    DepartureRules { stops, suspends, ignore_soft_errors }
}

fn to_departure(planned: PlannedDeparture) -> api::Departure {
    let departure = &planned.departure;
    api::Departure {
        action: match departure {
            Departure::Moves(guest_move) => match guest_move.method {
                MoveMethod::Live => api::DepartureAction::MovesLive,
                MoveMethod::Stopped => api::DepartureAction::MovesStopped,
                MoveMethod::Start | MoveMethod::Restart { .. } => api::DepartureAction::Restarts,
            },
            Departure::Stops { .. } => api::DepartureAction::Stops,
            Departure::Suspends { .. } => api::DepartureAction::Suspends,
            Departure::Stays { .. } => api::DepartureAction::Stays,
        },
        node: departure.target().map(ToString::to_string),
        copies_disks: matches!(departure, Departure::Moves(guest_move) if guest_move.copies_disks),
        remark: departure.remark(),
        duration_ms: planned.duration.0,
        is_obstacle: planned.is_obstacle,
        instance: planned.instance.into(),
    }
}

pub(crate) async fn pause(call: Call) -> ApiResult<()> {
    run_at_once(&call, Value::Null, call.client.pause_workflow(workflow_id(&call)?)).await
}

pub(crate) async fn resume(call: Call) -> ApiResult<()> {
    run_at_once(&call, Value::Null, call.client.resume_workflow(workflow_id(&call)?)).await
}

pub(crate) async fn abort(call: Call) -> ApiResult<()> {
    let abort =
        call.client.abort_workflow(find_own(&call, Right::Write).await?, AbortMode::Orderly);
    run_at_once(&call, Value::Null, abort).await
}

fn workflow_id(call: &Call) -> ApiResult<WorkflowId> {
    call.parameter("workflow_id").map(WorkflowId)
}

fn job_defaults(call: &Call) -> ApiResult<JobDefaults> {
    let origin = Origin::User { name: call.caller.author() };
    Ok(JobDefaults { origin, reason: submit::reason_trail(call)?, priority: 0, debug_level: 0 })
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
            WorkflowKind::NodeMaintenance => api::WorkflowKind::NodeMaintenance,
            WorkflowKind::NodeReturn => api::WorkflowKind::NodeReturn,
            WorkflowKind::Upgrade => api::WorkflowKind::Upgrade,
            WorkflowKind::Repair => api::WorkflowKind::Repair,
            WorkflowKind::PowerOff => api::WorkflowKind::PowerOff,
            WorkflowKind::PowerOn => api::WorkflowKind::PowerOn,
            WorkflowKind::Adoption => api::WorkflowKind::Adoption,
            WorkflowKind::HandBack => api::WorkflowKind::HandBack,
            WorkflowKind::Apply => api::WorkflowKind::Apply,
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
