//! Version 3 handlers for projects and their members.

use std::collections::BTreeMap;

use gantry_api as api;
use gantry_manifest::requests;
use gantry_manifest::requests::projects::{parse_role, to_members, to_quota, to_resources};
use gantry_model::accounts::{AccountChange, Project, ProjectChange, Resources, Role};
use gantry_model::names::ProjectName;

use crate::auth::rights::Right;
use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::v3::content::{Accepted, Json, JsonList};
use crate::v3::input::parse;
use crate::v3::users::apply;
use crate::v3::views;

pub(super) async fn visible_projects(call: &Call) -> ApiResult<BTreeMap<ProjectName, Project>> {
    let accounts = call.accounts().await?;
    let visible = accounts
        .projects
        .iter()
        .filter(|(name, _)| call.caller.rights.level_in(name) >= Some(Right::Read));
    Ok(visible.map(|(name, project)| (name.clone(), project.clone())).collect())
}

pub(crate) async fn list(call: Call) -> ApiResult<JsonList<api::Project>> {
    Ok(Json::list(&call, with_usage(&call, visible_projects(&call).await?).await?))
}

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Project>> {
    let project = with_usage(&call, [find(&call).await?].into()).await?.pop();
    Json::found(&call, project, "such project")
}

async fn with_usage(
    call: &Call,
    projects: BTreeMap<ProjectName, Project>,
) -> ApiResult<Vec<api::Project>> {
    if projects.is_empty() {
        return Ok(Vec::new());
    }
    let usage = call.client.query_project_usage(projects.keys().cloned().collect()).await?;
    let items = projects.into_iter().zip(usage.into_values());
    Ok(items.map(|((name, project), used)| to_project(call, name, project, used)).collect())
}

fn to_project(call: &Call, name: ProjectName, project: Project, used: Resources) -> api::Project {
    api::Project {
        right: views::right(call.caller.rights.level_in(&name).unwrap_or(Right::List)),
        name: name.into(),
        members: to_members(&project),
        quota: to_quota(&project.quota),
        description: project.description,
        networks: views::texts(project.networks),
        images: views::texts(project.images),
        disk_template: project.disk_template.map(|template| template.to_string()),
        usage: to_resources(used),
    }
}

pub(crate) async fn create(call: Call, new: api::NewProject) -> ApiResult<Accepted> {
    let name: ProjectName = parse("/name", &new.name)?;
    let settings = requests::projects::update(new.settings, &Project::default());
    let settings = settings.map_err(|error| error.below("/settings"))?;
    let mut changes = vec![AccountChange::AddProject(name.clone())];
    changes.extend(in_project(&name, settings));
    apply(&call, changes).await
}

pub(crate) async fn update(call: Call, patch: api::ProjectPatch) -> ApiResult<Accepted> {
    let (name, project) = find(&call).await?;
    apply(&call, in_project(&name, requests::projects::update(patch, &project)?)).await
}

pub(crate) async fn delete(call: Call) -> ApiResult<Accepted> {
    apply(&call, vec![AccountChange::RemoveProject(call.parameter("project_name")?)]).await
}

pub(crate) async fn show_member(call: Call) -> ApiResult<Json<api::Member>> {
    let user: String = call.parameter("user_name")?;
    let member = to_members(&find(&call).await?.1).into_iter().find(|member| member.user == user);
    Json::found(&call, member, &format!("member {user}"))
}

pub(crate) async fn set_member(call: Call, membership: api::Membership) -> ApiResult<Accepted> {
    change_member(&call, Some(parse_role(membership.role))).await
}

pub(crate) async fn remove_member(call: Call) -> ApiResult<Accepted> {
    change_member(&call, None).await
}

async fn change_member(call: &Call, role: Option<Role>) -> ApiResult<Accepted> {
    let change = ProjectChange::Member(call.parameter("user_name")?, role);
    apply(call, in_project(&call.parameter("project_name")?, vec![change])).await
}

/// Returns the project in the path, if the user may see it.
async fn find(call: &Call) -> ApiResult<(ProjectName, Project)> {
    let name: ProjectName = call.parameter("project_name")?;
    let found = visible_projects(call).await?.remove_entry(&name);
    found.ok_or_else(|| ApiError::not_found(format!("there is no project {name}")))
}

fn in_project(name: &ProjectName, changes: Vec<ProjectChange>) -> Vec<AccountChange> {
    changes.into_iter().map(|change| AccountChange::ChangeProject(name.clone(), change)).collect()
}
