//! Opcodes on repositories and their backups. Ganeti has none. The restore of an instance is an
//! import.
//!
//! If `repository` is `None`, the opcode uses the cluster's only repository, not counting copies
//! and views.

use super::declare::opcode;
use crate::config::DiskTemplate;
use crate::names::{InstanceName, RepositoryName};
use crate::params::SecretParams;
use crate::units::Seconds;

opcode! {
    /// Adds a repository, or changes the given settings of an existing one.
    RepositorySet(name) {
        name: RepositoryName,
        /// Adds it at this location: an absolute path, or `s3:https://HOST[:PORT]/BUCKET[/PREFIX]`.
        place: Option<String>,
        /// `key`, and for S3 `access_key` and `secret_key`. Without `place`, `key` is a new key.
        secrets: SecretParams as Secret,
        /// The region of S3.
        region: Option<String>,
        /// How many of the latest backups of each instance are kept.
        keep_last: Option<u32>,
        /// For how many days the last backup of each day is kept.
        keep_daily: Option<u32>,
        /// For how many weeks the last backup of each week is kept.
        keep_weekly: Option<u32>,
        /// For how many months the last backup of each month is kept.
        keep_monthly: Option<u32>,
        /// A cron expression such as `30 2 * * MON-FRI`, a shortcut such as `@daily`, times of day
        /// such as `02:30,14:30`, or `none`.
        schedule: Option<String>,
        /// The time zone of the schedule and the retention, such as `Europe/Berlin`. A new
        /// repository has `UTC`.
        time_zone: Option<String>,
        /// The schedule covers the instances with this tag; an empty one means all.
        tag: Option<String>,
        /// When restore drills run, in the form of `schedule`.
        drill_schedule: Option<String>,
        /// Scheduled drills cover the instances with this tag; an empty one means all.
        drill_tag: Option<String>,
        /// A regular expression that a drill awaits on the console; if empty, the guest agent.
        drill_pattern: Option<String>,
        /// How long the guest of a drill may take to boot.
        drill_timeout: Option<Seconds>,
        /// The disk template for drills; an empty one means that of the original.
        drill_disk_template: Option<String>,
        /// The repository whose backups the schedule copies to this one, or `none`.
        copy_of: Option<String>,
        /// For how many days S3's object lock keeps what is removed or replaced; 0 for no locks.
        lock_days: Option<u32>,
        /// With `place`: adds a read-only view of the bucket at this time, in seconds since 1970.
        as_of: Option<u64>,
    }
}

opcode! {
    /// Makes the cluster forget a repository and its key. Its content stays.
    RepositoryRemove(name) {
        name: RepositoryName,
    }
}

opcode! {
    /// Lists the repositories, without their secrets.
    RepositoryQuery {}
}

opcode! {
    /// Makes a backup of an instance, running or not, and returns its id.
    BackupCreate(instance_name) {
        instance_name: InstanceName as Existing,
        repository: Option<RepositoryName>,
        /// Read and send everything, even what the repository has.
        full: bool,
        /// Protect the new backup, as [`BackupProtect`] does.
        protect: bool,
    }
}

opcode! {
    /// Lists all backups of an instance, or the latest of each.
    BackupCatalog {
        repository: Option<RepositoryName>,
        /// The instance need not exist any more.
        instance_name: Option<InstanceName>,
        /// Lists only this backup, and does not say whether it has expired.
        backup: Option<String>,
    }
}

opcode! {
    /// Overwrites disks of a stopped instance with those of a backup.
    BackupRestoreDisks(instance_name) {
        instance_name: InstanceName as Existing,
        repository: Option<RepositoryName>,
        /// The instance whose backup is used; `None` is `instance_name`.
        source: Option<InstanceName>,
        /// The id of the backup; `None` is the latest.
        backup: Option<String>,
        /// The disk indexes, which are the same in the backup and the instance. If empty, all.
        disks: Vec<u32>,
    }
}

opcode! {
    /// Reads backups completely, and fails if one is damaged.
    BackupVerify {
        repository: Option<RepositoryName>,
        /// Only the backups of this instance.
        instance_name: Option<InstanceName>,
        /// Only the backup with this id.
        backup: Option<String>,
    }
}

opcode! {
    /// Copies the backups that a repository lacks, and would keep, from another one.
    BackupCopy(repository) {
        /// The repository that gets the copies.
        repository: RepositoryName,
        /// The repository to copy from; `None` is the target's `copy_of`.
        source: Option<RepositoryName>,
    }
}

opcode! {
    /// Keeps a backup from expiring and from being forgotten, or ends that.
    BackupProtect {
        repository: Option<RepositoryName>,
        /// The id of the backup.
        backup: String,
        /// Whether it is protected afterwards.
        protected: bool,
    }
}

opcode! {
    /// Removes the backups that the repository's rules do not keep, and frees their space.
    BackupPrune {
        repository: Option<RepositoryName>,
        /// Remove all backups of this instance instead.
        instance_name: Option<InstanceName>,
        /// Remove the backups with these ids instead.
        backups: Vec<String>,
        /// Remove nothing if the repository has no schedule when the job runs, or if another job is
        /// about to change its schedule or its rules.
        scheduled: bool,
    }
}

opcode! {
    /// Boots the latest backup of an instance in a temporary instance without a network. The
    /// repository has the defaults of the optional fields.
    BackupDrill(instance_name) {
        /// The full name of the original, which is neither locked nor changed.
        instance_name: InstanceName,
        repository: Option<RepositoryName>,
        /// A regular expression to await on the console; if empty, the guest agent is awaited.
        pattern: Option<String>,
        /// How long the guest may take to boot.
        timeout: Option<Seconds>,
        /// The disk template of the temporary instance.
        disk_template: Option<DiskTemplate>,
    }
}
