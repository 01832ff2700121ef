//! Creates an instance.

use std::sync::Arc;

use gantry_api as api;
use gantry_manifest::requests::{Defaults, instances};
use gantry_model::config::DiskTemplate;
use gantry_model::names::ProjectName;

use super::login::hash_password;
use crate::auth::rights::Right;
use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::v3::change::{Opcodes, one};
use crate::v3::devices::query_network_defaults;
use crate::v3::input::parse_optional;

pub(crate) async fn create(call: Arc<Call>, mut new: api::NewInstance) -> Opcodes {
    let project = parse_optional("/project", new.project.clone())?;
    let rights = &call.caller.rights;
    if !rights.has(Right::Write)
        && project.as_ref().and_then(|name| rights.level_in(name)) < Some(Right::Manage)
    {
        let text = "project must be one in which you are a manager";
        return Err(ApiError::forbidden(text).at("/project"));
    }
    hash_password(&call, &mut new.login).await?;
    let interfaces = new.interfaces.as_deref().unwrap_or_default();
    let mut defaults = query_network_defaults(&call, interfaces).await?;
    add_templates(&call, project.as_ref(), &mut defaults).await?;
    one(instances::create(new, &defaults)?)
}

/// The requested disk template, or else the project's, or else the cluster's default.
pub(crate) async fn choose_template(
    call: &Call,
    requested: Option<String>,
    project: Option<&ProjectName>,
) -> ApiResult<DiskTemplate> {
    let mut defaults = Defaults::default();
    add_templates(call, project, &mut defaults).await?;
    Ok(instances::choose_template(requested, project, &defaults)?)
}

async fn add_templates(
    call: &Call,
    project: Option<&ProjectName>,
    defaults: &mut Defaults,
) -> ApiResult<()> {
    if let Some(name) = project
        && let Some(project) = call.accounts().await?.projects.get(name)
    {
        defaults.projects.insert(name.clone(), project.disk_template);
    }
    let cluster = call.client.query_cluster().await?.cluster;
    defaults.disk_template = cluster.enabled_disk_templates.first().copied();
    Ok(())
}
