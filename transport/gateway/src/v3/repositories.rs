//! Version 3 handlers for backup repositories and their schedules.

use std::sync::Arc;

use gantry_api as api;
use gantry_manifest::requests;
use gantry_model::config::backups::{ACCESS_KEY, KEY, Retention, SECRET_KEY};
use gantry_model::config::drills::BootSign;
use gantry_model::opcodes::{
    BackupCopy, BackupPrune, BackupVerify, RepositoryRemove, RepositorySet,
};

use crate::call::Call;
use crate::response::ApiResult;
use crate::v3::change::{Opcodes, one};
use crate::v3::content::{Json, JsonList};
use crate::v3::input::{NoBody, parse, secrets};
use crate::v3::views;

async fn query(call: &Call) -> ApiResult<Vec<api::Repository>> {
    let repositories = call.client.query_repositories().await?;
    let items = repositories.into_iter().map(|(repository, tasks)| {
        let Retention { last, daily, weekly, monthly } = repository.keep;
        api::Repository {
            next_run: repository.next_round(crate::now()).ok().flatten().map(views::time),
            name: repository.name.into(),
            region: repository.place.starts_with("s3:").then_some(repository.region),
            location: repository.place,
            schedule: repository.schedule.as_ref().map(ToString::to_string),
            time_zone: repository.time_zone.to_string(),
            tag: repository.tag,
            keep: api::Retention { last, daily, weekly, monthly },
            drill_schedule: repository.drills.schedule.as_ref().map(ToString::to_string),
            drill_pattern: match repository.drills.sign {
                BootSign::Agent => None,
                BootSign::Console(pattern) => Some(pattern),
            },
            copy_of: repository.copy_of.map(String::from),
            last_copied: tasks.copy.last_success.map(views::time),
            lock_days: repository.lock_days,
            as_of: repository.as_of.map(views::time),
            last_verified: tasks.last_verified.map(views::time),
            damaged_backups: tasks.damaged.len(),
        }
    });
    Ok(items.collect())
}

pub(crate) async fn list(call: Call) -> ApiResult<JsonList<api::Repository>> {
    Ok(Json::list(&call, query(&call).await?))
}

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Repository>> {
    Json::named(&call, query(&call).await?, |repository| &repository.name)
}

pub(crate) async fn list_results(call: Call) -> ApiResult<JsonList<api::BackupResult>> {
    let results = call.client.query_backup_results(call.parameter("repository_name")?).await?;
    let items = results.into_iter().map(|(instance, record)| api::BackupResult {
        instance: instance.into(),
        last_success: record.last_success.map(views::time),
        failure: record.failure.map(|failure| api::BackupFailure {
            time: views::time(failure.first_at),
            job: failure.first_job.0,
            reason: failure.first_reason,
            attempts: failure.n_attempts,
        }),
    });
    Ok(Json::list(&call, items))
}

pub(crate) async fn create(_: Arc<Call>, new: api::NewRepository) -> Opcodes {
    let secrets =
        secrets([(KEY, Some(new.key)), (ACCESS_KEY, new.access_key), (SECRET_KEY, new.secret_key)]);
    one(RepositorySet {
        place: Some(new.location),
        secrets: secrets.into(),
        region: new.region,
        as_of: new.as_of.map(|at| u64::try_from(at.0.as_second()).unwrap_or_default()),
        ..requests::repositories::update(parse("/name", &new.name)?, new.settings)
    })
}

pub(crate) async fn update(call: Arc<Call>, patch: api::RepositoryPatch) -> Opcodes {
    one(requests::repositories::update(call.parameter("repository_name")?, patch))
}

pub(crate) async fn delete(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(RepositoryRemove { name: call.parameter("repository_name")? })
}

pub(crate) async fn verify(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(BackupVerify {
        repository: Some(call.parameter("repository_name")?),
        instance_name: None,
        backup: None,
    })
}

pub(crate) async fn prune(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(BackupPrune {
        repository: Some(call.parameter("repository_name")?),
        instance_name: None,
        backups: Vec::new(),
        scheduled: false,
    })
}

pub(crate) async fn copy(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(BackupCopy { repository: call.parameter("repository_name")?, source: None })
}
