//! OP_REPOSITORY_SET: adds or modifies a backup repository.

#[cfg(test)]
mod tests;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::backups::{
    ACCESS_KEY, KEY, PENDING_KEYS_MAX, Repository, RepositoryChange, RepositoryLocation, SECRET_KEY,
};
use gantry_model::config::repository_key::{InvalidKey, RepositoryKey};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::RepositorySet;
use gantry_model::params::SecretParams;
use gantry_model::rpc::calls::BackupAction;
use gantry_model::rpc::facts::Facts;
use gantry_model::schedule::{Schedule, TimeZoneName};
use gantry_model::tags::check_tag;
use serde::{Deserialize, Serialize};

use super::{RepositoryTask, drill_policy, find, lock_task, protection};
use crate::instance::create::check_enabled;
use crate::steps::guest;
use crate::{LogicalUnit, master, one_stage, wrong_input};

/// The settings to store, and the work that must succeed first.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    /// For a key change: the old settings, with the new key as a pending one. They are stored
    /// first and never rolled back, because even a task that fails may have changed the key.
    with_pending_key: Option<Repository>,
    /// Present if the key, the region or the credentials are set.
    task: Option<RepositoryTask>,
    /// Present if a lock period is set.
    lock: Option<RepositoryTask>,
    new: Repository,
    /// Lines for the job log.
    coverage: Vec<String>,
}

/// Parses a schedule, or `none`.
fn parse_schedule(text: &str) -> Result<Option<Schedule>, Fault> {
    if text == "none" {
        return Ok(None);
    }
    text.parse::<Schedule>().map(Some).map_err(wrong_input)
}

fn parse_time_zone(text: &str) -> Result<TimeZoneName, Fault> {
    text.parse::<TimeZoneName>().map_err(wrong_input)
}

/// Secret values can only be checked at submission, because they are sealed afterwards.
fn check_secret_values(secrets: &SecretParams) -> Result<(), Fault> {
    if let Some(Err(error)) = secrets.reveal(KEY).map(str::parse::<RepositoryKey>) {
        return Err(wrong_input(error.to_string()));
    }
    let is_valid = |name: &str| {
        [KEY, ACCESS_KEY, SECRET_KEY].contains(&name)
            && secrets.reveal(name).is_none_or(|value| (1..=256).contains(&value.len()))
    };
    if secrets.names().all(is_valid) {
        return Ok(());
    }
    Err(wrong_input("secrets must be key, access_key or secret_key, of at most 256 characters"))
}

/// Selects the key from an opcode's secrets.
fn key_of(secrets: &SecretParams) -> SecretParams {
    match secrets.clone() {
        SecretParams::Given(values) => values.keep_only(&[KEY]).into(),
        SecretParams::Sealed { secret, names } => {
            SecretParams::Sealed { secret, names: names.keep_only(&[KEY]) }
        }
    }
}

/// Selects the S3 credentials from an opcode's secrets. The master has sealed them separately.
fn credentials_of(secrets: &SecretParams) -> SecretParams {
    let wanted = [ACCESS_KEY, SECRET_KEY];
    match secrets.clone() {
        SecretParams::Given(values) => values.keep_only(&wanted).into(),
        SecretParams::Sealed { secret, names } => {
            SecretParams::Sealed { secret: secret.credentials(), names: names.keep_only(&wanted) }
        }
    }
}

fn check_secrets(repository: &Repository) -> Result<(), Fault> {
    let is_s3 = matches!(
        RepositoryLocation::parse(&repository.place).map_err(wrong_input)?,
        RepositoryLocation::S3(_)
    );
    if !repository.key.names().any(|name| name == KEY) {
        return Err(wrong_input(InvalidKey.to_string()));
    }
    match (is_s3, repository.credentials.names().filter(|name| *name != KEY).count()) {
        (true, 2) | (false, 0) => Ok(()),
        (true, _) => Err(wrong_input(
            "S3 needs an access key and a secret key; give them with --s3-credentials",
        )),
        (false, _) => Err(wrong_input("a directory has no credentials")),
    }
}

fn add_pending_key(repository: &Repository, key: &SecretParams) -> Result<Repository, Fault> {
    if repository.pending_keys.len() >= PENDING_KEYS_MAX {
        let text = format!(
            "{PENDING_KEYS_MAX} key changes of repository {} have failed in a row; find the key \
             that opens it with `gantry backup extract`, then remove the repository and add it \
             with that key",
            repository.name
        );
        return Err(Fault::new(FaultCode::WrongState, text));
    }
    let mut changed = repository.clone();
    changed.pending_keys.push(key.clone());
    Ok(changed)
}

/// A step that stores `repository`, and is not rolled back.
fn store_step(what: &str, repository: &Repository) -> Step {
    let set = ConfigDelta::Repository(RepositoryChange::Set(Box::new(repository.clone())));
    let name = format!("store the {what} of repository {}", repository.name);
    Step::new(name, StepAction::change(set)).settles()
}

fn describe_coverage(state: &ClusterState, repository: &Repository) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(source) = &repository.copy_of {
        lines.push(match repository.schedule {
            Some(_) => format!(" - INFO: The schedule copies the backups of repository {source}"),
            None => " - WARNING: Without --schedule, only `gantry backup copy` copies backups"
                .to_owned(),
        });
    } else if repository.schedule.is_some() {
        lines.push(format!(
            " - INFO: The schedule covers {} instance(s)",
            state.count_covered(repository)
        ));
    }
    let idle = super::find_idle_schedules(state, repository).into_iter();
    lines.extend(idle.map(|(problem, _)| format!(" - WARNING: The schedule {problem}")));
    lines
}

impl LogicalUnit for RepositorySet {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        self.place.as_deref().map(RepositoryLocation::parse).transpose().map_err(wrong_input)?;
        self.schedule.as_deref().map(parse_schedule).transpose()?;
        self.time_zone.as_deref().map(parse_time_zone).transpose()?;
        check_secret_values(&self.secrets)?;
        protection::check_arguments(self)?;
        drill_policy::with_changes(Default::default(), self)?;
        let is_region = |region: &String| {
            (1..64).contains(&region.len())
                && region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        if !self.region.iter().all(is_region) {
            return Err(wrong_input("region must be a name such as eu-central-1"));
        }
        if let Some(tag) = self.tag.as_deref().filter(|tag| !tag.is_empty()) {
            check_tag(tag).map_err(|error| wrong_input(format!("tag: {error}")))?;
        }
        Ok(())
    }

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([(LockName::repository(&self.name), LockMode::Exclusive)]))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Self::Plan, Fault> {
        let is_same = |existing: &&std::sync::Arc<Repository>| {
            let location = self.place.as_deref().map(|location| location.trim_end_matches('/'));
            let is_view = existing.as_of.is_some() || self.as_of.is_some();
            existing.name == self.name
                || (!is_view && Some(existing.place.trim_end_matches('/')) == location)
        };
        let mut new = match (&self.place, state.repositories.values().find(is_same)) {
            (Some(_), Some(other)) => {
                let text = format!("repository {} already exists, in {}", other.name, other.place);
                return Err(Fault::new(FaultCode::AlreadyExists, text));
            }
            (Some(place), None) => {
                Repository::new(self.name.clone(), place.clone(), Default::default())
            }

            (None, _) => find(state, Some(&self.name))?.clone(),
        };
        let old = new.clone();
        let has_key = self.secrets.names().any(|name| name == KEY);
        if has_key {
            new.key = key_of(&self.secrets);
        }
        if self.secrets.names().any(|name| name != KEY) {
            new.credentials = credentials_of(&self.secrets);
        }
        check_secrets(&new)?;
        new.region = self.region.clone().unwrap_or(new.region);
        new.keep.last = self.keep_last.unwrap_or(new.keep.last);
        new.keep.daily = self.keep_daily.unwrap_or(new.keep.daily);
        new.keep.weekly = self.keep_weekly.unwrap_or(new.keep.weekly);
        new.keep.monthly = self.keep_monthly.unwrap_or(new.keep.monthly);
        new.tag = self.tag.clone().or(new.tag).filter(|tag| !tag.is_empty());
        if let Some(text) = &self.schedule {
            new.schedule = parse_schedule(text)?;
        }
        if let Some(text) = &self.time_zone {
            new.time_zone = parse_time_zone(text)?;
        }
        if self.schedule.is_some() || self.time_zone.is_some() {
            // Otherwise the latest past time of the new schedule would count as a missed round.
            new.done_until = facts.now;
        }
        new.drills = drill_policy::with_changes(new.drills, self)?;
        if self.drill_schedule.is_some() || self.time_zone.is_some() {
            new.drills.done_until = facts.now;
        }
        if let Some(template) =
            new.drills.disk_template.filter(|_| self.drill_disk_template.is_some())
        {
            check_enabled(template, guest::cluster(state)?)?;
        }
        protection::apply(self, state, facts.now, &mut new)?;
        let mut coverage = describe_coverage(state, &new);
        coverage.extend(protection::warnings(self, &new, facts.now));
        let node = master(state)?.uuid;
        let task_id = guest::derive_uuid(facts, "work", 0);
        let lock = lock_task(facts, node, &new, true).filter(|_| self.lock_days.is_some());
        if has_key && self.place.is_none() {
            super::find_writable(state, Some(&self.name))?;
            let name = "change the key".to_owned();
            let message = format!("Changing the key of {}", new.place);
            let with_pending_key = Some(add_pending_key(&old, &new.key)?);
            let with_old_keys = Repository { key: old.key, ..new.clone() };
            let action = BackupAction::ChangeKey(new.key.clone());
            let task = RepositoryTask::new(node, task_id, &with_old_keys, action, name, message);
            new.pending_keys.clear();
            return Ok(Plan { with_pending_key, task: Some(task), lock, new, coverage });
        }
        let name = "open the repository".to_owned();
        let message = format!("Opening {}", new.place);
        let access_changes = self.region.is_some() || self.secrets.names().next().is_some();
        let task = access_changes.then(|| {
            RepositoryTask::new(node, task_id, &new, BackupAction::Prepare, name, message)
        });
        Ok(Plan { with_pending_key: None, task, lock, new, coverage })
    }

    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let mut steps = Vec::new();
        if let Some(repository) = &plan.with_pending_key {
            steps.push(store_step("pending key", repository));
        }
        for task in plan.task.iter().chain(&plan.lock) {
            steps.extend(task.steps(done));
        }
        steps.push(
            store_step("settings", &plan.new)
                .with_optional_message(crate::log_entry(&plan.coverage)),
        );
        steps
    }
}
