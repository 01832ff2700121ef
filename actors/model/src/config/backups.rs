//! Repositories of backups as the configuration has them, and which backups they keep.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::config::Capture;
use crate::names::{InstanceName, RepositoryName, SecretName};
use crate::params::{PrivateParams, SecretParams};
use crate::units::{MiB, Timestamp};

/// Most repositories of a cluster. Each costs a guest up to two dirty bitmaps for each disk.
pub const REPOSITORIES_MAX: usize = 16;

/// Most rows of a catalog. Higher would not fit into a job's result.
pub const CATALOG_ROWS_MAX: usize = 10_000;

/// Largest disk of a backup. A node needs about 200 MiB of memory for each TiB of data.
pub const DISK_SIZE_MAX: MiB = MiB(16 << 20);

/// Among the secrets of a repository: what encrypts it, as 64 hexadecimal digits.
pub const KEY: &str = "key";
/// What nodes get instead of [`KEY`].
pub const NODE_KEY: &str = "node_key";
/// The id of its S3 key.
pub const ACCESS_KEY: &str = "access_key";
/// Its S3 key.
pub const SECRET_KEY: &str = "secret_key";

const MINUTE_US: u64 = 60_000_000;
const DAY_US: u64 = 1440 * MINUTE_US;

/// When a backup was begun, in microseconds since 1970. People see it in hexadecimal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BackupId(pub u64);

impl fmt::Display for BackupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:013x}", self.0)
    }
}

/// A text is not a [`BackupId`] as people see it.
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
    /// As [`Place::parse`] reads it.
    pub place: String,
    /// Only S3 has one.
    pub region: String,
    /// Has [`KEY`]. It is sealed in the log, and a node gets [`NODE_KEY`] with each call.
    pub key: SecretParams,
    /// Has [`ACCESS_KEY`] and [`SECRET_KEY`] for S3. It is sealed too.
    pub credentials: SecretParams,
    pub keep: Retention,
    /// When rounds of backups begin, in minutes after midnight UTC.
    pub schedule: BTreeSet<u16>,
    /// The instances of a round; `None` means all.
    pub tag: Option<String>,
    /// Rounds up to this time are over.
    pub done_until: Timestamp,
}

impl Repository {
    /// Without a schedule; it keeps all backups.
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
    pub fn sealed(&self) -> impl Iterator<Item = &SecretName> {
        self.key.secret().into_iter().chain(self.credentials.secret())
    }

    /// Without the values of its secrets, for views and journals.
    #[must_use]
    pub fn redacted(&self) -> Self {
        Self {
            key: self.key.redacted().into(),
            credentials: self.credentials.redacted().into(),
            ..self.clone()
        }
    }

    /// The time of the latest round, unless that is over. Earlier ones are not made up for.
    #[must_use]
    pub fn due(&self, now: Timestamp) -> Option<Timestamp> {
        let latest = |minute: &u16| {
            let offset = u64::from(*minute) * MINUTE_US;
            Some(Timestamp(now.0.checked_sub(offset)? / DAY_US * DAY_US + offset))
        };
        self.schedule.iter().filter_map(latest).max().filter(|at| *at > self.done_until)
    }
}

/// The place of a repository.
#[derive(Debug, PartialEq, Eq)]
pub enum Place<'a> {
    /// An absolute path, the same on all nodes.
    Directory(&'a str),
    /// A bucket.
    S3(S3Place<'a>),
}

/// The parts of `s3:https://HOST[:PORT]/BUCKET[/PREFIX]`.
#[derive(Debug, PartialEq, Eq)]
pub struct S3Place<'a> {
    /// With its scheme.
    pub endpoint: &'a str,
    pub bucket: &'a str,
    /// May be empty.
    pub prefix: &'a str,
}

/// A text is not a [`Place`]. The error does not repeat the text, which may contain a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("place must be an absolute path, or s3:https://HOST[:PORT]/BUCKET[/PREFIX]")]
pub struct InvalidPlace;

impl<'a> Place<'a> {
    /// # Errors
    /// When the text is neither an absolute path nor the address of a bucket.
    pub fn parse(text: &'a str) -> Result<Self, InvalidPlace> {
        let is_plain = |part: &str| {
            let is_allowed = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
            !part.trim_matches('.').is_empty() && part.chars().all(is_allowed)
        };
        let s3 = || {
            let url = text.strip_prefix("s3:")?.trim_end_matches('/');
            let rest = url.strip_prefix("https://").or(url.strip_prefix("http://"))?;
            let (host, path) = rest.split_once('/')?;
            let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
            let endpoint = &url[..url.len() - path.len() - 1];
            (is_plain(&host.replace([':', '[', ']'], "")) && path.split('/').all(is_plain))
                .then_some(Self::S3(S3Place { endpoint, bucket, prefix }))
        };
        let found = if text.starts_with('/') { Some(Self::Directory(text)) } else { s3() };
        found.filter(|_| text.len() <= 512 && !text.contains(char::is_control)).ok_or(InvalidPlace)
    }
}

/// Which backups of each instance are kept; all if every number is 0. Periods are in UTC, and
/// count only if they have a backup, so an instance without new backups does not lose its old ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Retention {
    /// The latest N.
    pub last: u32,
    /// The latest one of each of N days.
    pub daily: u32,
    /// The same for weeks, which begin on Monday.
    pub weekly: u32,
    /// The same for months.
    pub monthly: u32,
}

/// Counts months. The Gregorian calendar repeats after 400 years, here from March of the year 0.
fn month_of(day: u64) -> u64 {
    let era = (day + 719_468) / 146_097;
    let day = (day + 719_468) % 146_097;
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let in_year = day - (365 * year + year / 4 - year / 100);
    (era * 400 + year) * 12 + (5 * in_year + 2) / 153
}

impl Retention {
    /// Those that any rule keeps, of the backups of one instance.
    pub fn kept(self, all: impl Iterator<Item = BackupId>) -> BTreeSet<BackupId> {
        let all: BTreeSet<_> = all.collect();
        if self == Self::default() {
            return all;
        }
        type Rule = (u32, fn(u64) -> u64);
        let rules: [Rule; 4] = [
            (self.last, |at| at),
            (self.daily, |at| at / DAY_US),
            (self.weekly, |at| (at / DAY_US + 3) / 7),
            (self.monthly, |at| month_of(at / DAY_US)),
        ];
        let by_rule = |(count, period): Rule| {
            let mut latest: Vec<_> = all.iter().rev().copied().collect();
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
pub enum Victims {
    /// Those that the [`Retention`] does not keep.
    Expired,
    /// All of one instance.
    Instance(InstanceName),
    /// These.
    Backups(Vec<BackupId>),
}

/// A change of the cluster's repositories.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RepositoryChange {
    /// Adds or replaces one.
    Set(Box<Repository>),
    /// Its content stays.
    Remove(RepositoryName),
    /// The round of this time is over.
    RoundEnded(RepositoryName, Timestamp),
}

/// A row of a catalog.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BackupInfo {
    pub id: BackupId,
    /// `None` if it is unknown, because the backup is damaged.
    pub instance: Option<InstanceName>,
    /// What the guest was doing; `None` if the backup is damaged.
    pub capture: Option<Capture>,
    /// Identifies the instance even if its name was reused. Retention applies to each series.
    pub series: u64,
    /// How many backups the row stands for.
    pub n_backups: u32,
    /// The size of all disks.
    pub disk_bytes: u64,
    /// How many of them were read.
    pub read_bytes: u64,
    /// What was written to the repository.
    pub sent_bytes: u64,
    /// Whether the next prune removes it.
    pub is_expired: bool,
    /// Whether a verification, a prune or a restore has found that it cannot be restored.
    pub is_damaged: bool,
}

impl BackupInfo {
    /// What is known without reading the backup.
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
        let all = || (2 * (MARCH - 40)..2 * (MARCH + 4)).map(|half| BackupId(half * DAY_US / 2));
        let none = Retention::default();
        for (keep, days) in [
            (Retention { last: 3, ..none }, vec![2, 3, 3]),
            (Retention { daily: 2, ..none }, vec![2, 3]),
            (Retention { weekly: 3, ..none }, vec![-5, 2, 3]),
            (Retention { monthly: 9, last: 1, ..none }, vec![-30, -1, 3]),
        ] {
            let day = |id: BackupId| (id.0 / DAY_US) as i64 - MARCH as i64;
            assert_eq!(keep.kept(all()).into_iter().map(day).collect::<Vec<_>>(), days, "{keep:?}");
        }
        assert_eq!(none.kept(all()).len(), all().count());
    }

    #[test]
    fn places_are_paths_or_buckets_without_credentials() {
        let place = S3Place { endpoint: "http://[::1]:80", bucket: "b", prefix: "c/d" };
        assert_eq!(Place::parse("s3:http://[::1]:80/b/c/d/"), Ok(Place::S3(place)));
        for bad in ["x", "s3:b", "s3:https://h", "s3:https://u:p@h/b", "s3:https://h/b/../c"] {
            assert!(Place::parse(bad).is_err(), "{bad}");
        }
    }
}
