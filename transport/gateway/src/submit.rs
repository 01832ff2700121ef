//! Turns requests into jobs and submits them.

use std::sync::Arc;

use gantry_client::Client;
use gantry_model::accounts::UserName;
use gantry_model::config::SettingChanges;
use gantry_model::ids::JobId;
use gantry_model::jobs::Origin;
use gantry_model::jobs::plan::{ChangedObject, JobPlan, RESTART_NOTE};
use gantry_model::messages::USER_SOURCE;
use gantry_model::names::ProjectName;
use gantry_model::opcodes::{NewJob, OpCode, OpRequest, Precondition, fill_disk_template};
use gantry_model::reasons::Reason;
use gantry_wire::RequestId;
use hyper::header::HeaderName;
use serde_json::{Value, json};

use crate::auth::rights::{Right, Scope};
use crate::call::Call;
use crate::response;
use crate::response::{ApiError, ApiResult, HttpResponse, ResponseExt as _};
use crate::routes::{Fields, JobTemplate, Permission};
use crate::v3::content::{Accepted, Answer as _, Json};
use crate::v3::{names, views};

/// Marks a job of a user without the right `write`, for job filters. The text is the project.
pub(crate) const TENANT_SOURCE: &str = "gantry:tenant";

/// The fields that a user without write access may set. Hypervisor parameters would give that user
/// control of the node, and `force` could lose data.
const UNPRIVILEGED_FIELDS: [&str; 8] = [
    "timeout",
    "shutdown_timeout",
    "reboot_type",
    "no_remember",
    "dry_run",
    "static",
    "comment",
    "instance_name",
];

/// The longest timeout without write access. A guest that ignores its shutdown request blocks
/// cluster-wide jobs for that long.
pub(crate) const TIMEOUT_MAX_S: u32 = 300;

/// Size limit for `reason` and `comment`, which are stored with the job in the Raft log.
const REASON_BYTES_MAX: usize = 1_024;

pub(crate) fn rename(fields: &mut Fields, renames: &[(&str, &str)]) -> ApiResult<()> {
    for (old, new) in renames {
        if let Some(value) = fields.remove(*old)
            && fields.insert((*new).to_owned(), value).is_some()
        {
            let text = format!("Parameter '{old}' was renamed to '{new}', but both are specified");
            return Err(ApiError::bad_request(text));
        }
    }
    Ok(())
}

pub(crate) fn body_fields(body: &Value) -> ApiResult<Fields> {
    match body {
        Value::Null => Ok(Fields::new()),
        Value::Object(fields) => Ok(fields.clone()),
        _ => Err(ApiError::bad_request("Body contents: it must be a JSON object")),
    }
}

/// Merges the opcode fields from the body, path and arguments. A field may be set only once.
fn collect_fields(call: &Call, template: &JobTemplate) -> ApiResult<Fields> {
    let mut fields = if template.ignores_body { Fields::new() } else { body_fields(&call.body)? };
    rename(&mut fields, template.renames)?;
    let path_fields = call.parameters.iter().map(|(name, text)| {
        let value = text.parse::<u32>().ok().filter(|_| *name == "disk");
        ((*name).to_owned(), value.map_or_else(|| json!(text), Value::from))
    });
    let mut fixed = Fields::from_iter(path_fields);
    rename(&mut fixed, template.renames)?;
    fixed.extend(template.constants.iter().map(|(name, text)| ((*name).to_owned(), json!(text))));
    for argument in &call.route.arguments {
        let pair = argument.field.zip(call.arguments.get(argument.name));
        fixed.extend(pair.map(|(field, value)| (field.to_owned(), value.clone())));
    }
    for (name, value) in fixed {
        if fields.insert(name.clone(), value).is_some() {
            return Err(ApiError::bad_request(format!(
                "Can't overwrite static parameters: {name}"
            )));
        }
    }
    // Null and false are allowed, because clients send the defaults explicitly.
    let is_privileged = |(name, value): &(&String, &Value)| {
        !UNPRIVILEGED_FIELDS.contains(&name.as_str()) && !value.is_null() && **value != false
    };
    if let Some((name, _)) =
        fields.iter().find(is_privileged).filter(|_| !call.caller.rights.has(Right::Write))
    {
        return Err(ApiError::forbidden(format!("{name:?} needs the right write")));
    }
    let is_long =
        |name: &&str| fields.get(*name).and_then(Value::as_f64) > Some(TIMEOUT_MAX_S.into());
    if let Some(name) = ["timeout", "shutdown_timeout"].into_iter().find(is_long)
        && !call.caller.rights.has(Right::Write)
    {
        let text = format!("{name:?} above {TIMEOUT_MAX_S} needs the right write");
        return Err(ApiError::forbidden(text));
    }
    for (name, text) in template.defaults {
        fields.entry(*name).or_insert(json!(text));
    }
    if let Some(adjust) = template.adjust {
        adjust(call, &mut fields)?;
    }
    Ok(fields)
}

/// Parses an opcode in the format of Ganeti 3.1 or 3.0.
pub(crate) fn parse_opcode(fields: Fields) -> ApiResult<OpRequest> {
    let parsed = OpRequest::from_ganeti(&fields.into());
    parsed.map_err(|error| ApiError::bad_request(format!("Invalid body parameters: {error}")))
}

/// Builds an opcode from fields in Ganeti's format.
pub(crate) fn build_opcode(op_id: &str, mut fields: Fields) -> ApiResult<OpRequest> {
    if fields.contains_key("reason") || fields.insert("OP_ID".into(), op_id.into()).is_some() {
        return Err(ApiError::bad_request("Can't overwrite static parameters: OP_ID, reason"));
    }
    let request = parse_opcode(fields)?;
    // As in Ganeti, this is forbidden because nodes would run the named programs.
    if matches!(&request.op, OpCode::ClusterSetParams(op) if op.compression_tools.is_some()) {
        return Err(ApiError::forbidden("The parameter compression_tools cannot be set via RAPI"));
    }
    if request.common.comment.as_ref().is_some_and(|text| text.len() > REASON_BYTES_MAX) {
        let text = format!("comment must not have more than {REASON_BYTES_MAX} bytes");
        return Err(ApiError::bad_request(text));
    }
    Ok(request)
}

/// Says who has sent the request, and why.
pub(crate) fn reason_trail(call: &Call) -> ApiResult<Vec<Reason>> {
    let user_reason = call.text("reason").filter(|text| !text.is_empty());
    if user_reason.is_some_and(|text| text.len() > REASON_BYTES_MAX) {
        let text = format!("reason must not have more than {REASON_BYTES_MAX} bytes");
        return Err(ApiError::bad_request(text));
    }
    let parts = call
        .route
        .path
        .split('/')
        .skip(2)
        .map(|segment| if segment.starts_with('{') { "name" } else { segment });
    let library = if call.route.is_version_3() { "gantry:api" } else { "gnt:library:rlib2" };
    let source = format!("{library}:{}", Vec::from_iter(parts).join("_").replace('-', "_"));
    let trail = [
        ("gnt:user", user_reason),
        (&source, Some("")),
        (USER_SOURCE, Some(&call.caller.author())),
    ]
    .map(|(source, text)| Some(reason(source, text?)));
    Ok(trail.into_iter().flatten().collect())
}

pub(crate) fn reason(source: &str, text: &str) -> Reason {
    Reason::new(source, text, crate::now())
}

/// Returns the project in which a user without `write` makes this request, and the account that is
/// a member of it. There is none if another right allows the request.
fn find_membership(call: &Call, request: &OpRequest) -> ApiResult<Option<(ProjectName, UserName)>> {
    for expected in &request.common.expected {
        if let Precondition::Member { project, user } = expected {
            return Ok(Some((project.clone(), user.clone())));
        }
    }
    let (Permission::Instance(right) | Permission::SomeInstances(right)) = call.route.permission
    else {
        return Ok(None);
    };
    let project = match &request.op {
        OpCode::InstanceCreate(op) => op.settings.as_ref().and_then(SettingChanges::project),
        _ => call.subject.as_ref().and_then(|subject| subject.project.clone()),
    };
    let membership = project.and_then(|project| {
        let account = call.caller.rights.membership(&project, right)?.account.clone();
        Some((project, account))
    });
    if membership.is_none() && right >= Right::Manage {
        return Err(ApiError::forbidden("this request needs the right manage in a project"));
    }
    Ok(membership)
}

/// For a request whose path names no instance: makes the opcodes of a user without `write` those of
/// a manager of `project`.
pub(crate) fn in_project(
    call: &Call,
    project: Option<&ProjectName>,
    mut ops: Vec<OpRequest>,
) -> ApiResult<Vec<OpRequest>> {
    if let Some((project, user)) = find_manager(call, project)? {
        let precondition = Precondition::Member { project, user };
        for request in &mut ops {
            request.common.expected.push(precondition.clone());
        }
    }
    Ok(ops)
}

/// The account with which the caller manages `project`; `None` if the caller has the right `write`
/// and needs none.
pub(crate) fn find_manager(
    call: &Call,
    project: Option<&ProjectName>,
) -> ApiResult<Option<(ProjectName, UserName)>> {
    let rights = &call.caller.rights;
    if rights.has(Right::Write) {
        return Ok(None);
    }
    let manager = project.and_then(|project| {
        Some((project.clone(), rights.membership(project, Right::Manage)?.account.clone()))
    });
    let text = "this request needs the right manage in its project";
    manager.map(Some).ok_or_else(|| ApiError::forbidden(text))
}

/// Adds the origin, the trail and the preconditions, with which the master enforces the user's
/// rights.
pub(crate) fn build_job(call: &Call, mut ops: Vec<OpRequest>) -> ApiResult<NewJob> {
    let trail = reason_trail(call)?;
    for request in &mut ops {
        request.common.reason.clone_from(&trail);
        if call.caller.rights.has(Right::Write) {
            request.common.origin = Origin::User { name: call.caller.author() };
            continue;
        }
        let membership = find_membership(call, request)?;
        let common = &mut request.common;
        let project = membership.as_ref().map(|(project, _)| project.clone());
        common.reason.push(reason(TENANT_SOURCE, project.as_ref().map_or("", ProjectName::as_str)));
        common.origin = Origin::Tenant { name: call.caller.author(), project };
        common
            .expected
            .extend(membership.map(|(project, user)| Precondition::Member { project, user }));
    }
    if let Some(first) = ops.first_mut() {
        first.common.expected.extend(build_preconditions(call)?);
    }
    Ok(NewJob { ops })
}

/// Returns the conditions that must still hold when the job has acquired its locks.
fn build_preconditions(call: &Call) -> ApiResult<Vec<Precondition>> {
    let name = || call.name().parse().map_err(ApiError::bad_request);
    let mut conditions = Vec::new();
    if let Some(subject) = &call.subject {
        let uuid = subject.uuid.parse().map_err(ApiError::internal)?;
        conditions.push(Precondition::Instance { name: name()?, uuid });
        // The instance may get another owner while the job waits.
        let instance = name()?;
        conditions.extend(match call.caller.rights.scope_for(subject).cloned() {
            Some(Scope::Tag(tag)) => Some(Precondition::Tagged { instance, tag }),
            Some(Scope::Group(group)) => Some(Precondition::InGroup { instance, group }),
            Some(Scope::Name(_)) | None => None,
        });
    }
    if call.route.is_version_3() {
        conditions.extend(names::read_if_match(call)?.map(Precondition::Unchanged));
    }
    Ok(conditions)
}

/// Derives the request ID from `Idempotency-Key`. The master creates one job per request ID, so a
/// repeated request gets the same job. It refuses another request with the same key.
pub(crate) fn idempotent_client(call: &Call) -> Option<Client> {
    // The result of a GET request's job may be cached for all users, so it must not be an old job.
    let key = call.header("idempotency-key").filter(|_| call.route.method != "GET")?;
    let request =
        json!([call.route.method.as_str(), call.path, call.arguments, call.body]).to_string();
    let key = crate::sha256(&[call.caller.name.as_bytes(), key.as_bytes()]);
    let base = RequestId::base_for_key(&key, &crate::sha256(&[request.as_bytes()]));
    Some(call.client.clone().with_request_ids(Arc::new(move || base)))
}

pub(crate) async fn submit_one(client: &Client, ops: Vec<OpRequest>) -> ApiResult<JobId> {
    let results = client.submit(vec![NewJob { ops }]).await?;
    Ok(results.into_iter().next().expect("the client has counted them")?)
}

/// Submits a job, or with `?plan` returns what the job would do.
pub(crate) async fn submit(call: &Call, ops: Vec<OpRequest>) -> ApiResult {
    submit_job(call, build_job(call, ops)?).await
}

pub(crate) async fn submit_job(call: &Call, NewJob { ops }: NewJob) -> ApiResult {
    if call.flag("plan") {
        call.gateway.access.count_change(&call.caller)?;
        return Ok(plan_response(call, call.client.plan(NewJob { ops }).await?));
    }
    let details = ops.iter().map(OpRequest::input_fields).collect();
    let submission = async { Ok(json!(submit_one(&call.client, ops).await?)) };
    let job = call.run_audited(details, submission).await?;
    if !call.route.is_version_3() {
        return Ok(response::python_json_response(&job));
    }
    Ok(accepted(serde_json::from_value(job).map_err(ApiError::internal)?))
}

/// Answers with a plan, without what the user may not see.
pub(crate) fn plan_response(call: &Call, mut plan: JobPlan) -> HttpResponse {
    // Hide the nodes: the list can name all of them, since each is asked if it runs the guest.
    if !call.caller.rights.has(Right::List) {
        for op in &mut plan.ops {
            op.nodes.clear();
            op.notes.retain(|note| note == RESTART_NOTE);
        }
    }
    // An instance takes its forwarded ports with it, and the change lists those of all others.
    if !call.caller.rights.has(Right::Read) {
        for op in &mut plan.ops {
            op.changes.retain(|change| !matches!(change.object, ChangedObject::Network(_)));
        }
    }
    Json::new(call, &views::plan(plan)).into_http()
}

/// Returns the answer to an earlier request of version 3 with the same `Idempotency-Key`.
pub(crate) async fn find_earlier_answer(call: &Call) -> ApiResult<Option<HttpResponse>> {
    let Some(client) = idempotent_client(call) else { return Ok(None) };
    let earlier = client.find_earlier_submission().await?.pop();
    Ok(earlier.map(|job| {
        accepted(job).with_header(HeaderName::from_static("idempotent-replayed"), "true")
    }))
}

/// The answer of version 3 to a request that has become a job.
fn accepted(JobId(job): JobId) -> HttpResponse {
    Accepted(gantry_api::Submitted { job: Some(job), changed: true }).into_http()
}

async fn read_opcode(call: &Call, template: &JobTemplate) -> ApiResult<OpRequest> {
    let mut fields = collect_fields(call, template)?;
    fill_cluster_defaults(&call.client, template.op_id, &mut fields).await?;
    build_opcode(template.op_id, fields)
}

/// Adds the fields that Ganeti's clients may leave to the cluster.
pub(crate) async fn fill_cluster_defaults(
    client: &Client,
    op_id: &str,
    fields: &mut Fields,
) -> ApiResult<()> {
    if ["OP_INSTANCE_CREATE", "OP_INSTANCE_MULTI_ALLOC"].contains(&op_id)
        && fields.get("disk_template").is_none_or(Value::is_null)
        && let Some(default) = client.query_cluster().await?.cluster.enabled_disk_templates.first()
    {
        fill_disk_template(op_id, fields, *default);
    }
    Ok(())
}

/// Handles a request of version 2. For an unknown object it returns a failing job, as in Ganeti.
pub(crate) async fn handle(call: &Call, template: &JobTemplate) -> ApiResult {
    match read_opcode(call, template).await {
        Ok(op) => submit(call, vec![op]).await,
        Err(error) => Err(crate::dispatch::audit_denial(call, error).await),
    }
}

/// Runs a read-only opcode, archives its job and returns the result.
pub(crate) async fn run_read_only(client: &Client, op: impl Into<OpRequest>) -> ApiResult<Value> {
    let mut op = op.into();
    op.common.reason.push(reason("gantry:api", ""));
    // The job must be archived even if the client disconnects.
    gantry_tasks::spawn_once(run_and_archive(client.clone(), op))
        .await
        .map_err(ApiError::internal)?
}

async fn run_and_archive(client: Client, op: OpRequest) -> ApiResult<Value> {
    let job = submit_one(&client, vec![op]).await?;
    let mut watch = client.watch(job);
    let mut last = None;
    while let Some(change) = watch.next(gantry_model::messages::JOB_WAIT_MAX).await? {
        last = Some(change);
    }
    let _best_effort = client.archive(vec![job]).await;
    let last = last.expect("a watch ends with a change");
    let result = last.fault.map_or(Ok(last.results.into_iter().next()), Err)?;
    result.ok_or_else(|| ApiError::unavailable(format!("job {job} was canceled")))
}
