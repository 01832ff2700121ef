//! Version 3 handlers that make objects match their descriptions, and that export them.

use std::sync::Arc;

use gantry_api as api;
use gantry_manifest::compare::{self, Options};
use gantry_manifest::{InputError, Proposal, ProposalError};
use gantry_model::accounts::UserName;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::Origin;
use gantry_model::messages::InstanceScope;
use gantry_model::names::ProjectName;
use gantry_model::workflows::{JobDefaults, WorkflowSpec};
use serde_json::json;

use crate::auth::rights::Right;
use crate::call::Call;
use crate::dispatch::audit_denial;
use crate::response::{ApiError, ApiResult};
use crate::submit;
use crate::v3::change::Opcodes;
use crate::v3::content::Json;
use crate::v3::input::parse_optional;

pub(crate) async fn apply(
    call: Call,
    manifest: api::Manifest,
) -> ApiResult<Json<api::ManifestPlan>> {
    match plan_and_start(&call, &manifest).await {
        Ok(plan) => Ok(Json::new(&call, &plan)),
        Err(error) => Err(audit_denial(&call, error).await),
    }
}

async fn plan_and_start(call: &Call, manifest: &api::Manifest) -> ApiResult<api::ManifestPlan> {
    let (project, member) = find_membership(call, manifest)?.unzip();
    call.gateway.access.count_change(&call.caller)?;
    let scope = project.clone().map_or(InstanceScope::All, InstanceScope::Project);
    let configuration = call.client.query_configuration(scope).await?;
    let options = Options { prune: call.flag("prune"), project: project.clone() };
    let comparison = compare::compare(manifest, &configuration, &options);
    let comparison = comparison.map_err(|mut errors| errors.swap_remove(0))?;
    let proposal = Proposal::new(&call.client, manifest, &comparison, member.as_ref()).await;
    let Proposal { spec, mut plan } = proposal.map_err(|error| match error {
        ProposalError::Refused(mut refused) => to_error(refused.swap_remove(0)),
        ProposalError::Client(error) => error.into(),
    })?;
    if call.text("digest").is_some_and(|digest| digest != plan.digest) {
        let text = "the objects or the manifest have changed since that plan";
        return Err(Fault::new(FaultCode::ChangedMeanwhile, text).into());
    }
    if call.flag("plan") || spec.changes.is_empty() {
        return Ok(plan);
    }
    let mut reason = submit::reason_trail(call)?;
    let name = call.caller.author();
    let origin = match project {
        Some(project) => {
            reason.push(submit::reason(submit::TENANT_SOURCE, project.as_str()));
            Origin::Tenant { name, project: Some(project) }
        }
        None => Origin::User { name },
    };
    let defaults = JobDefaults { origin, reason, priority: 0, debug_level: 0 };
    let start = call.client.start_workflow(WorkflowSpec::Apply(spec), defaults);
    let changes = plan.changes.iter().map(|change| json!([change.action, change.object]));
    let started = call.run_audited(changes.collect(), async { Ok(json!(start.await?)) }).await?;
    plan.workflow = started.as_u64();
    Ok(plan)
}

fn to_error((input, fault): (InputError, Fault)) -> ApiError {
    let mut error = ApiError::from(fault);
    // Status 404 is for the object in the path.
    if error.status == hyper::StatusCode::NOT_FOUND {
        error.status = hyper::StatusCode::BAD_REQUEST;
    }
    ApiError { text: input.to_string(), ..error }.at(&input.pointer)
}

/// Returns the project in which a user without `write` applies a manifest, and the account that
/// manages it.
fn find_membership(
    call: &Call,
    manifest: &api::Manifest,
) -> ApiResult<Option<(ProjectName, UserName)>> {
    let rights = &call.caller.rights;
    if rights.has(Right::Write) {
        return Ok(None);
    }
    let first = manifest.instances.first().and_then(|instance| instance.project.clone());
    let named = call.text("project").map(str::to_owned).or(first);
    let only = || rights.projects.keys().next().filter(|_| rights.projects.len() == 1).cloned();
    let project = parse_optional("/instances/0/project", named)?.or_else(only);
    let text = "the instances must be in one project, in which you are a manager";
    crate::submit::find_manager(call, project.as_ref()).map_err(|_| ApiError::forbidden(text))
}

pub(crate) async fn export(call: Call) -> ApiResult<Json<api::Manifest>> {
    let project = call.text("project").map(str::parse::<ProjectName>).transpose();
    let project = project.map_err(ApiError::bad_request)?;
    let rights = &call.caller.rights;
    let level = project.as_ref().map_or(rights.cluster_level, |project| rights.level_in(project));
    if level < Some(Right::Read) {
        return Err(ApiError::forbidden("project must be one whose instances you may read"));
    }
    let scope = project.clone().map_or(InstanceScope::All, InstanceScope::Project);
    let configuration = call.client.query_configuration(scope).await?;
    let manifest = match project {
        Some(project) => gantry_manifest::export_instances(&project, &configuration),
        None => gantry_manifest::export(configuration.cluster.name.to_string(), &configuration),
    };
    Ok(Json::new(&call, &manifest))
}

pub(crate) async fn set_instance(call: Arc<Call>, wanted: api::NewInstance) -> Opcodes {
    let scope = InstanceScope::One(call.instance_name()?);
    let configuration = call.client.query_configuration(scope).await?;
    let is_member = !call.caller.rights.has(Right::Write);
    Ok(compare::update_instance(&wanted, &configuration, is_member, call.flag("prune"))?)
}

pub(crate) async fn set_network(call: Arc<Call>, wanted: api::NewNetwork) -> Opcodes {
    if !wanted.name.eq_ignore_ascii_case(call.name()) {
        return Err(ApiError::invalid("/name", "it must be the name in the path"));
    }
    let configuration = call.client.query_configuration(InstanceScope::None).await?;
    Ok(compare::update_network(&wanted, &configuration)?)
}
