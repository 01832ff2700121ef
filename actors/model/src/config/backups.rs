//! Backup repositories and their retention policies.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::config::CaptureMode;
use crate::names::{InstanceName, RepositoryName, SecretName};
use crate::params::{PrivateParams, SecretParams};
use crate::units::{MiB, Timestamp};

/// Maximum number of repositories. Each costs a guest up to two dirty bitmaps per disk.
pub const REPOSITORIES_MAX: usize = 16;

/// Maximum number of rows in a catalog. More would not fit into a job's result.
pub const CATALOG_ROWS_MAX: usize = 10_000;

/// Maximum size of a disk in a backup. A node needs about 200 MiB of memory per TiB of data.
pub const DISK_SIZE_MAX: MiB = MiB(16 << 20);

/// Name of the secret that holds a repository's encryption key, as 64 hexadecimal digits.
pub const KEY: &str = "key";
/// Name of the secret that nodes get instead of [`KEY`].
pub const NODE_KEY: &str = "node_key";
/// Name of the secret that holds the S3 access key id.
pub const ACCESS_KEY: &str = "access_key";
/// Name of the secret that holds the S3 secret key.
pub const SECRET_KEY: &str = "secret_key";

const MINUTE_US: u64 = 60_000_000;
const DAY_US: u64 = 1440 * MINUTE_US;

/// The start time of a backup in microseconds since the Unix epoch. Displayed in hexadecimal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BackupId(pub u64);

impl fmt::Display for BackupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:013x}", self.0)
    }
}

/// Text that cannot be parsed as a [`BackupId`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:.40} is not the id of a backup; `gantry backup catalog INSTANCE` lists them")]
pub struct InvalidBackupId {
    text: String,
}

impl FromStr for BackupId {
    type Err = InvalidBackupId;

    fn from_str(text: &str) -> Result<Self, InvalidBackupId> {
        let id = u64::from_str_radix(text, 16).ok().map(Self).filter(|id| id.to_string() == text);
        id.ok_or_else(|| InvalidBackupId { text: text.to_owned() })
    }
}

/// Where backups are stored.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Repository {
    pub name: RepositoryName,
    /// The location, in a form that [`RepositoryLocation::parse`] accepts.
    pub place: String,
    /// Used only for S3.
    pub region: String,
    /// Contains [`KEY`]. It is sealed in the log, and a node gets [`NODE_KEY`] with each call.
    pub key: SecretParams,
    /// Contains [`ACCESS_KEY`] and [`SECRET_KEY`] for S3. It is sealed too.
    pub credentials: SecretParams,
    pub keep: Retention,
    /// The start times of backup rounds, in minutes after midnight UTC.
    pub schedule: BTreeSet<u16>,
    /// A round backs up the instances with this tag; `None` means all instances.
    pub tag: Option<String>,
    /// All rounds up to this time have finished.
    pub done_until: Timestamp,
}

impl Repository {
    /// Creates a repository that has no schedule and keeps all backups.
    #[must_use]
    pub fn new(name: RepositoryName, place: String, secrets: PrivateParams) -> Self {
        Self {
            name,
            place,
            region: "us-east-1".into(),
            key: secrets.clone().into(),
            credentials: secrets.into(),
            keep: Retention::default(),
            schedule: BTreeSet::new(),
            tag: None,
            done_until: Timestamp::default(),
        }
    }

    /// The names under which its secrets are sealed.
    pub fn sealed_secret_names(&self) -> impl Iterator<Item = &SecretName> {
        self.key.secret().into_iter().chain(self.credentials.secret())
    }

    /// Returns a copy without secret values, for views and journals.
    #[must_use]
    pub fn redacted(&self) -> Self {
        Self {
            key: self.key.redacted().into(),
            credentials: self.credentials.redacted().into(),
            ..self.clone()
        }
    }

    /// The time of the latest round, unless it has finished. Earlier missed rounds are skipped.
    #[must_use]
    pub fn due_round(&self, now: Timestamp) -> Option<Timestamp> {
        let latest = |minute: &u16| {
            let offset = u64::from(*minute) * MINUTE_US;
            Some(Timestamp(now.0.checked_sub(offset)? / DAY_US * DAY_US + offset))
        };
        self.schedule.iter().filter_map(latest).max().filter(|at| *at > self.done_until)
    }
}

/// The parsed location of a repository.
#[derive(Debug, PartialEq, Eq)]
pub enum RepositoryLocation<'a> {
    /// An absolute path, the same on all nodes.
    Directory(&'a str),
    /// An S3 bucket.
    S3(S3Location<'a>),
}

/// The parts of `s3:https://HOST[:PORT]/BUCKET[/PREFIX]`.
#[derive(Debug, PartialEq, Eq)]
pub struct S3Location<'a> {
    /// The host and port, with the URL scheme.
    pub endpoint: &'a str,
    pub bucket: &'a str,
    /// May be empty.
    pub prefix: &'a str,
    /// Whether the text starts with `s3-vhost:`. Requests then go to `BUCKET.HOST`.
    pub is_virtual_hosted: bool,
}

/// Text that is not a [`RepositoryLocation`]. The error omits the text, which may contain a
/// password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("place must be an absolute path, or s3:https://HOST[:PORT]/BUCKET[/PREFIX]")]
pub struct InvalidRepositoryLocation;

impl<'a> RepositoryLocation<'a> {
    /// Parses a repository location.
    ///
    /// # Errors
    /// [`InvalidRepositoryLocation`] if the text is neither an absolute path nor the URL of a
    /// bucket.
    pub fn parse(text: &'a str) -> Result<Self, InvalidRepositoryLocation> {
        let is_plain = |part: &str| {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
            !part.trim_matches('.').is_empty() && part.chars().all(is_allowed)
        };
        let s3 = || {
            let (scheme, url) = text.trim_end_matches('/').split_once(':')?;
            let is_virtual_hosted = match scheme {
                "s3" => false,
                "s3-vhost" => true,
                _ => return None,
            };
            let rest = url.strip_prefix("https://").or(url.strip_prefix("http://"))?;
            let (host, path) = rest.split_once('/')?;
            let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
            let endpoint = &url[..url.len() - path.len() - 1];
            (is_plain(&host.replace([':', '[', ']'], "")) && path.split('/').all(is_plain))
                .then_some(Self::S3(S3Location { endpoint, bucket, prefix, is_virtual_hosted }))
        };
        let location = if text.starts_with('/') { Some(Self::Directory(text)) } else { s3() };
        location
            .filter(|_| text.len() <= 512 && !text.contains(char::is_control))
            .ok_or(InvalidRepositoryLocation)
    }
}

/// Which backups of each instance are kept; all if every number is 0. Periods are in UTC, and
/// count only if they have a backup, so an instance without new backups does not lose its old ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Retention {
    /// Keep the latest N backups.
    pub last: u32,
    /// Keep the latest backup of each of N days.
    pub daily: u32,
    /// Keep the latest backup of each of N weeks, which begin on Monday.
    pub weekly: u32,
    /// Keep the latest backup of each of N months.
    pub monthly: u32,
}

/// Converts days since the Unix epoch to a month count that starts in March of the year 0. An era
/// is the 400 years after which the Gregorian calendar repeats.
fn month_number(day: u64) -> u64 {
    let era = (day + 719_468) / 146_097;
    let day = (day + 719_468) % 146_097;
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let in_year = day - (365 * year + year / 4 - year / 100);
    (era * 400 + year) * 12 + (5 * in_year + 2) / 153
}

impl Retention {
    /// Returns the backups of one instance that at least one rule keeps.
    pub fn select_kept(self, backups: impl Iterator<Item = BackupId>) -> BTreeSet<BackupId> {
        let backups: BTreeSet<_> = backups.collect();
        if self == Self::default() {
            return backups;
        }
        type Rule = (u32, fn(u64) -> u64);
        let rules: [Rule; 4] = [
            (self.last, |time_us| time_us),
            (self.daily, |time_us| time_us / DAY_US),
            (self.weekly, |time_us| (time_us / DAY_US + 3) / 7),
            (self.monthly, |time_us| month_number(time_us / DAY_US)),
        ];
        let by_rule = |(count, period): Rule| {
            let mut latest: Vec<_> = backups.iter().rev().copied().collect();
            latest.dedup_by_key(|id| period(id.0));
            latest.into_iter().take(count as usize)
        };
        rules.into_iter().flat_map(by_rule).collect()
    }
}

/// Which backups a prune removes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum PruneSelection {
    /// The backups that the [`Retention`] does not keep.
    Expired,
    /// All backups of one instance.
    Instance(InstanceName),
    /// The listed backups.
    Backups(Vec<BackupId>),
}

/// A change of the cluster's repositories.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RepositoryChange {
    /// Adds or replaces a repository.
    Set(Box<Repository>),
    /// Removes a repository from the configuration. Its content is not deleted.
    Remove(RepositoryName),
    /// Records that the round scheduled for this time has finished.
    RoundEnded(RepositoryName, Timestamp),
}

/// A row of a catalog.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BackupInfo {
    pub id: BackupId,
    /// `None` if it is unknown, because the backup is damaged.
    pub instance: Option<InstanceName>,
    /// What the guest was doing; `None` if the backup is damaged.
    pub capture: Option<CaptureMode>,
    /// Identifies the instance even if its name was reused. Retention applies to each series.
    pub series: u64,
    /// How many backups the row stands for.
    pub n_backups: u32,
    /// The size of all disks.
    pub disk_bytes: u64,
    /// The bytes that were read from the disks.
    pub read_bytes: u64,
    /// The bytes that were written to the repository.
    pub sent_bytes: u64,
    /// Whether the next prune removes it.
    pub is_expired: bool,
    /// Whether a verification, a prune or a restore has found that it cannot be restored.
    pub is_damaged: bool,
}

impl BackupInfo {
    /// Creates the row for a damaged backup that cannot be read.
    #[must_use]
    pub fn unreadable(id: BackupId, instance: Option<InstanceName>, n_backups: u32) -> Self {
        let (capture, disk_bytes, read_bytes, sent_bytes, is_expired) = Default::default();
        Self {
            id,
            instance,
            capture,
            series: 0,
            n_backups,
            disk_bytes,
            read_bytes,
            sent_bytes,
            is_expired,
            is_damaged: true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2024-03-01, a Friday after a leap day.
    const MARCH: u64 = 19_783;

    #[test]
    fn each_rule_keeps_the_latest_backup_of_its_periods() {
        let backups =
            || (2 * (MARCH - 40)..2 * (MARCH + 4)).map(|half_day| BackupId(half_day * DAY_US / 2));
        let none = Retention::default();
        for (keep, days) in [
            (Retention { last: 3, ..none }, vec![2, 3, 3]),
            (Retention { daily: 2, ..none }, vec![2, 3]),
            (Retention { weekly: 3, ..none }, vec![-5, 2, 3]),
            (Retention { monthly: 9, last: 1, ..none }, vec![-30, -1, 3]),
        ] {
            let day = |id: BackupId| (id.0 / DAY_US) as i64 - MARCH as i64;
            assert_eq!(
                keep.select_kept(backups()).into_iter().map(day).collect::<Vec<_>>(),
                days,
                "{keep:?}"
            );
        }
        assert_eq!(none.select_kept(backups()).len(), backups().count());
    }

    #[test]
    fn a_location_is_a_path_or_a_bucket_without_credentials() {
        let location = S3Location {
            endpoint: "http://[::1]:80",
            bucket: "b",
            prefix: "c/d",
            is_virtual_hosted: false,
        };
        assert_eq!(
            RepositoryLocation::parse("s3:http://[::1]:80/b/c/d/"),
            Ok(RepositoryLocation::S3(location))
        );
        for bad in ["x", "s3:b", "s3:https://h", "s3:https://u:p@h/b", "s3:https://h/b/../c"] {
            assert!(RepositoryLocation::parse(bad).is_err(), "{bad}");
        }
    }
}
