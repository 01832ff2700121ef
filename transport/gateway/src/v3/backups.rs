//! Version 3 handlers for backups.

use std::cmp::Reverse;
use std::sync::Arc;

use gantry_api as api;
use gantry_client::View;
use gantry_model::config::SettingChanges;
use gantry_model::config::backups::BackupId;
use gantry_model::names::{InstanceName, RepositoryName};
use gantry_model::opcodes::{
    BackupCatalog, BackupCreate, BackupDrill, BackupProtect, BackupPrune, BackupRestoreDisks,
    CreateMode, InstanceCreate, NicRequest,
};
use gantry_model::query::Resource;
use gantry_model::units::Timestamp;
use hyper::StatusCode;
use serde::Deserialize;
use uuid::Uuid;

use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::v3::change::{Opcodes, one, run_query};
use crate::v3::content::{Json, JsonList};
use crate::v3::input::{NoBody, parse, parse_optional};
use crate::v3::instances::choose_template;
use crate::v3::views;

#[derive(Deserialize)]
struct Identity {
    name: InstanceName,
    uuid: Uuid,
    ctime: Timestamp,
}

impl View for Identity {
    const RESOURCE: Resource = Resource::Instance;
}

/// Newest first.
async fn read_catalog(
    call: &Call,
    repository: &RepositoryName,
    instance_name: Option<InstanceName>,
) -> ApiResult<Vec<api::Backup>> {
    query_catalog(call, repository, instance_name, None).await
}

async fn query_catalog(
    call: &Call,
    repository: &RepositoryName,
    instance_name: Option<InstanceName>,
    backup: Option<BackupId>,
) -> ApiResult<Vec<api::Backup>> {
    let op = BackupCatalog {
        repository: Some(repository.clone()),
        instance_name,
        backup: backup.map(|id| id.to_string()),
    };
    let mut rows = match run_query(call, op).await {
        // For the command line, an instance without backups is a typing error.
        Err(error) if error.code == "wrong_input" => Vec::new(),
        rows => rows?,
    };
    rows.sort_by_key(|row| Reverse(row.id));
    let backups = rows.into_iter().map(|row| api::Backup {
        id: row.id.to_string(),
        repository: repository.to_string(),
        instance: row.instance.map(String::from),
        instance_uuid: row.instance_uuid.map(|uuid| uuid.0),
        project: row.project.map(|name| name.to_string()),
        created: api::Time::from_micros(row.id.0),
        consistency: row.capture.map(views::consistency),
        disk_bytes: row.disk_bytes,
        stored_bytes: row.sent_bytes,
        is_damaged: row.is_damaged,
        is_protected: row.is_protected,
    });
    Ok(backups.collect())
}

pub(crate) async fn of_instance(call: Call) -> ApiResult<Json<api::InstanceBackups>> {
    let instance: Identity = call.client.get(call.key()).await?;
    let mut items = Vec::new();
    let mut unreadable_repositories = Vec::new();
    for (repository, _) in call.client.query_repositories().await? {
        match read_catalog(&call, &repository.name, Some(instance.name.clone())).await {
            Ok(backups) => items.extend(backups),
            Err(error) if error.status == StatusCode::TOO_MANY_REQUESTS => return Err(error),
            Err(_) => unreadable_repositories.push(repository.name.to_string()),
        }
    }
    // Others belong to an earlier instance with this name, and perhaps to other people.
    items.retain(|backup| match backup.instance_uuid {
        Some(uuid) => uuid == instance.uuid,
        None => backup.created >= views::time(instance.ctime),
    });
    // The instance may have come from a project whose name the caller must not learn.
    let rights = &call.caller.rights;
    for backup in &mut items {
        let is_visible =
            |name: &str| name.parse().is_ok_and(|name| rights.level_in(&name).is_some());
        backup.project.take_if(|name| !is_visible(name));
    }
    items.sort_by_key(|backup| Reverse(backup.created));
    Ok(Json::new(&call, &api::InstanceBackups { items, unreadable_repositories }))
}

pub(crate) async fn of_repository(call: Call) -> ApiResult<JsonList<api::Backup>> {
    let name = call.parameter("repository_name")?;
    if call.client.query_repositories().await?.iter().all(|(known, _)| known.name != name) {
        return Err(ApiError::not_found(format!("there is no repository {name}")));
    }
    let instance = call.text("instance").map(str::parse).transpose();
    let instance = instance.map_err(ApiError::bad_request)?;
    Ok(Json::list(&call, read_catalog(&call, &name, instance).await?))
}

/// Returns the backup in the path.
async fn find(call: &Call) -> ApiResult<api::Backup> {
    let repository = call.parameter("repository_name")?;
    let id: BackupId = call.parameter("backup_id")?;
    let found = query_catalog(call, &repository, None, Some(id)).await?.pop();
    found.ok_or_else(|| ApiError::not_found(format!("there is no backup {id}")))
}

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Backup>> {
    Ok(Json::new(&call, &find(&call).await?))
}

pub(crate) async fn create(call: Arc<Call>, choice: api::RepositoryChoice) -> Opcodes {
    let mut repository = parse_optional("/repository", choice.repository)?;
    // The job can only give the path of its backup if it names the repository.
    if repository.is_none() {
        let all = call.client.query_repositories().await?.into_iter();
        let own = all.filter(|(known, _)| known.copy_of.is_none() && known.as_of.is_none());
        if let [only] = &Vec::from_iter(own.map(|(known, _)| known.name))[..] {
            repository = Some(only.clone());
        }
    }
    one(BackupCreate {
        instance_name: call.instance_name()?,
        repository,
        full: false,
        protect: false,
    })
}

pub(crate) async fn drill(call: Arc<Call>, request: api::Drill) -> Opcodes {
    one(BackupDrill {
        instance_name: call.instance_name()?,
        repository: parse_optional("/repository", request.repository)?,
        pattern: request.pattern,
        timeout: None,
        disk_template: None,
    })
}

pub(crate) async fn restore(call: Arc<Call>, request: api::Restore) -> Opcodes {
    one(BackupRestoreDisks {
        instance_name: call.instance_name()?,
        repository: parse_optional("/repository", request.repository)?,
        source: None,
        backup: Some(request.backup),
        disks: Vec::new(),
    })
}

pub(crate) async fn restore_as_new(call: Arc<Call>, request: api::RestoreAsNew) -> Opcodes {
    let project = parse_optional("/project", request.project)?;
    let template = choose_template(&call, request.disk_template, project.as_ref()).await?;
    let original: InstanceName = parse("/instance", &request.instance)?;
    // For an instance without interfaces, this request would add one on the default bridge.
    let counts = call
        .client
        .list_column::<u32>(Resource::Instance, "nic.count", &[original.to_string()])
        .await;
    let changes_nics = request.new_addresses && counts.is_ok_and(|counts| counts != [0]);
    let new_mac = NicRequest { mac: Some("generate".to_owned()), ..NicRequest::default() };
    one(InstanceCreate {
        mode: CreateMode::Restore,
        repository: Some(call.parameter("repository_name")?),
        backup: Some(call.parameter("backup_id")?),
        src_path: Some(original.into()),
        pnode: parse_optional("/node", request.node)?,
        nics: Vec::from_iter(changes_nics.then_some(new_mac)),
        settings: project.as_ref().map(SettingChanges::for_project),
        start: false,
        ..InstanceCreate::new(parse("/name", &request.name)?, template)
    })
}

pub(crate) async fn update(call: Arc<Call>, patch: api::BackupPatch) -> Opcodes {
    let backup = find(&call).await?;
    super::names::check_body_matches(&call, &backup)?;
    if backup.is_protected == patch.is_protected {
        return Ok(Vec::new());
    }
    one(BackupProtect {
        repository: Some(call.parameter("repository_name")?),
        backup: call.parameter("backup_id")?,
        protected: patch.is_protected,
    })
}

pub(crate) async fn delete(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(BackupPrune {
        repository: Some(call.parameter("repository_name")?),
        instance_name: None,
        backups: vec![call.parameter("backup_id")?],
        scheduled: false,
    })
}
