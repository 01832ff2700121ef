//! Backups and their repositories.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Consistency, Time};

/// A place for backups, and its schedule.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Repository {
    pub name: String,
    pub location: String,
    /// For S3.
    pub region: Option<String>,
    pub schedule: Option<String>,
    pub time_zone: String,
    /// The schedule covers the instances with this tag, or else all.
    pub tag: Option<String>,
    pub next_run: Option<Time>,
    pub keep: Retention,
    /// When backups are restored and booted as a test.
    pub drill_schedule: Option<String>,
    /// A guest has booted when its serial console matches this, or else when its agent answers.
    pub drill_pattern: Option<String>,
    /// The repository whose backups the schedule copies to this one.
    pub copy_of: Option<String>,
    pub last_copied: Option<Time>,
    /// For how many days S3's object lock keeps what is removed or replaced; 0 without locks.
    pub lock_days: u32,
    /// Set for a read-only view of the bucket at this time.
    pub as_of: Option<Time>,
    pub last_verified: Option<Time>,
    pub damaged_backups: usize,
}

/// How many backups of each instance are kept. If all numbers are 0, all are.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Retention {
    pub last: u32,
    pub daily: u32,
    pub weekly: u32,
    pub monthly: u32,
}

/// Changes to how many backups are kept. The numbers that are left out stay as they are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RetentionPatch {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub daily: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weekly: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub monthly: Option<u32>,
}

/// A new repository, or one that exists already and is added to this cluster.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRepository {
    pub name: String,
    /// An absolute path that all nodes share, or `s3:https://HOST/BUCKET`.
    pub location: String,
    /// 64 random hexadecimal digits. Keep a copy outside the cluster: without it, the backups are
    /// lost with the cluster.
    pub key: String,
    /// For S3.
    pub access_key: Option<String>,
    /// For S3.
    pub secret_key: Option<String>,
    /// For S3.
    pub region: Option<String>,
    /// For S3: adds a read-only view of the bucket at this time.
    pub as_of: Option<Time>,
    #[serde(default)]
    pub settings: RepositoryPatch,
}

/// Changes to a repository.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RepositoryPatch {
    /// A cron expression, `@daily`, times such as `02:30,14:30`, or `none`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// Such as `Europe/Berlin`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// An empty text means all instances.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tag: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<RetentionPatch>,
    /// In the form of `schedule`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drill_schedule: Option<String>,
    /// A regular expression for the serial console. An empty text means the guest agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drill_pattern: Option<String>,
    /// The repository whose backups the schedule copies to this one, or `none`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copy_of: Option<String>,
    /// For an S3 bucket with object lock: for how many days what is removed or replaced stays
    /// readable. Nobody can shorten a lock. 0 stops locking.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock_days: Option<u32>,
}

/// How the latest backups of an instance went.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct BackupResult {
    pub instance: String,
    pub last_success: Option<Time>,
    /// Set if backups have failed since then.
    pub failure: Option<BackupFailure>,
}

/// The first of a series of failures.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct BackupFailure {
    pub time: Time,
    pub job: u64,
    pub reason: String,
    pub attempts: u32,
}

/// A backup of all disks of an instance.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Backup {
    pub id: String,
    pub repository: String,
    /// It need not exist any more. It is null if the backup is unreadable.
    pub instance: Option<String>,
    /// Tells instances apart that have had the same name. It is null if the backup is unreadable.
    pub instance_uuid: Option<uuid::Uuid>,
    /// The project that the instance was in.
    pub project: Option<String>,
    pub created: Time,
    pub consistency: Option<Consistency>,
    pub disk_bytes: u64,
    /// What this backup has added to the repository.
    pub stored_bytes: u64,
    pub is_damaged: bool,
    /// Whether it neither expires nor can be deleted.
    pub is_protected: bool,
}

/// Changes a backup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupPatch {
    /// A protected backup neither expires nor can be deleted.
    pub is_protected: bool,
}

/// The backups of an instance in all repositories.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct InstanceBackups {
    /// Newest first.
    pub items: Vec<Backup>,
    /// They may have further backups.
    pub unreadable_repositories: Vec<String>,
}

/// Chooses the repository for a backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RepositoryChoice {
    /// Required if the cluster has several.
    pub repository: Option<String>,
}

/// Boots the latest backup in a temporary instance.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Drill {
    /// Required if the cluster has several.
    pub repository: Option<String>,
    /// The default is the repository's `drill_pattern`.
    pub pattern: Option<String>,
}

/// Overwrites the disks of a stopped instance with one of its own backups.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Restore {
    /// Its id.
    pub backup: String,
    /// Required if the cluster has several.
    pub repository: Option<String>,
}

/// Creates an instance from a backup. It is not started.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreAsNew {
    /// The instance of which the backup was made.
    pub instance: String,
    /// The name of the new instance.
    pub name: String,
    /// Gives it other MAC and IP addresses if the original still exists.
    #[serde(default)]
    pub new_addresses: bool,
    /// By default the allocator chooses.
    pub node: Option<String>,
    /// The default is the project's, or else the cluster's.
    pub disk_template: Option<String>,
    pub project: Option<String>,
}
