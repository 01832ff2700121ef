//! Version 3 handlers for projects and their members.

use std::collections::BTreeMap;

use gantry_api as api;
use gantry_model::accounts::{AccountChange, Project, ProjectChange, QuotaKind, Resources, Role};
use gantry_model::names::ProjectName;

use crate::auth::rights::Right;
use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::v3::content::{Json, JsonList};
use crate::v3::input::{parse, parse_list, parse_optional};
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
    let name: ProjectName = call.parameter("project_name")?;
    let mut projects = visible_projects(&call).await?;
    projects.retain(|other, _| *other == name);
    match with_usage(&call, projects).await?.pop() {
        Some(project) => Ok(Json::new(&call, &project)),
        None => Err(ApiError::not_found(format!("there is no project {name}"))),
    }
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
    let members = project.members.iter().map(|(user, role)| api::Member {
        user: user.to_string(),
        role: match role {
            Role::Viewer => api::Role::Viewer,
            Role::Operator => api::Role::Operator,
            Role::Manager => api::Role::Manager,
        },
    });
    let limit = |kind| project.quota.get(&kind).copied();
    api::Project {
        right: views::right(call.caller.rights.level_in(&name).unwrap_or(Right::List)),
        name: name.into(),
        description: project.description,
        members: members.collect(),
        networks: views::texts(project.networks),
        images: views::texts(project.images),
        disk_template: project.disk_template.map(|template| template.to_string()),
        quota: api::Quota {
            instances: limit(QuotaKind::Instances),
            vcpus: limit(QuotaKind::Vcpus),
            memory_mib: limit(QuotaKind::Memory),
            disk_mib: limit(QuotaKind::Disk),
            snapshots: limit(QuotaKind::Snapshots),
        },
        usage: api::Resources {
            instances: used.get(QuotaKind::Instances),
            vcpus: used.get(QuotaKind::Vcpus),
            memory_mib: used.get(QuotaKind::Memory),
            disk_mib: used.get(QuotaKind::Disk),
            snapshots: used.get(QuotaKind::Snapshots),
        },
    }
}

pub(crate) async fn create(call: Call, new: api::NewProject) -> ApiResult<()> {
    let name = parse("/name", &new.name)?;
    let mut changes = to_changes(&name, "/settings", new.settings)?;
    changes.insert(0, AccountChange::AddProject(name));
    apply(&call, changes).await
}

pub(crate) async fn update(call: Call, patch: api::ProjectPatch) -> ApiResult<()> {
    apply(&call, to_changes(&call.parameter("project_name")?, "", patch)?).await
}

fn to_changes(
    name: &ProjectName,
    pointer: &str,
    patch: api::ProjectPatch,
) -> ApiResult<Vec<AccountChange>> {
    let at = |field: &str| format!("{pointer}/{field}");
    let mut changes = Vec::from_iter(patch.description.map(ProjectChange::Description));
    if let Some(names) = patch.networks {
        changes.push(ProjectChange::Networks(parse_list(&at("networks"), &names)?));
    }
    if let Some(names) = patch.images {
        changes.push(ProjectChange::Images(parse_list(&at("images"), &names)?));
    }
    if let Some(text) = patch.disk_template {
        let text = Some(text).filter(|text| !text.is_empty());
        changes.push(ProjectChange::DiskTemplate(parse_optional(&at("disk_template"), text)?));
    }
    if let Some(quota) = patch.quota {
        changes.extend([
            ProjectChange::Limit(QuotaKind::Instances, quota.instances),
            ProjectChange::Limit(QuotaKind::Vcpus, quota.vcpus),
            ProjectChange::Limit(QuotaKind::Memory, quota.memory_mib),
            ProjectChange::Limit(QuotaKind::Disk, quota.disk_mib),
            ProjectChange::Limit(QuotaKind::Snapshots, quota.snapshots),
        ]);
    }
    Ok(changes
        .into_iter()
        .map(|change| AccountChange::ChangeProject(name.clone(), change))
        .collect())
}

pub(crate) async fn delete(call: Call) -> ApiResult<()> {
    apply(&call, vec![AccountChange::RemoveProject(call.parameter("project_name")?)]).await
}

pub(crate) async fn set_member(call: Call, membership: api::Membership) -> ApiResult<()> {
    let role = match membership.role {
        api::Role::Viewer => Role::Viewer,
        api::Role::Operator => Role::Operator,
        api::Role::Manager => Role::Manager,
    };
    change_member(&call, Some(role)).await
}

pub(crate) async fn remove_member(call: Call) -> ApiResult<()> {
    change_member(&call, None).await
}

async fn change_member(call: &Call, role: Option<Role>) -> ApiResult<()> {
    let change = ProjectChange::Member(call.parameter("user_name")?, role);
    apply(call, vec![AccountChange::ChangeProject(call.parameter("project_name")?, change)]).await
}
