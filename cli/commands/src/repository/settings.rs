//! The options that `gantry repository add` and `modify` share.

use std::io::Read;
use std::path::{Path, PathBuf};

use gantry_framework::error::CommandError;
use gantry_framework::parse::duration::parse_opcode_duration;
use gantry_model::config::backups::{ACCESS_KEY, SECRET_KEY};
use gantry_model::names::RepositoryName;
use gantry_model::opcodes::RepositorySet;
use gantry_model::params::PrivateParams;
use gantry_model::units::Seconds;

#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
pub(super) struct Settings {
    /// File with ACCESS_KEY:SECRET_KEY
    #[arg(long, value_name = "FILE")]
    s3_credentials: Option<PathBuf>,
    /// Region of the bucket; a new repository has us-east-1
    #[arg(long, value_name = "REGION")]
    s3_region: Option<String>,
    /// Back up and then prune at these times: '30 2 * * MON-FRI', @daily, 02:30,14:30, or none
    ///
    /// A cron expression has five fields: minute, hour, day of the month, month and day of the
    /// week. The shortcuts are @hourly, @daily, @weekly, @monthly and @yearly.
    #[arg(long, value_name = "SCHEDULE")]
    schedule: Option<String>,
    /// Time zone of the schedule and the retention, such as Europe/Berlin; a new repository has UTC
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Schedule only the instances with this tag; '' means all
    #[arg(long, value_name = "TAG")]
    tag: Option<String>,
    /// Keep the latest N backups of each instance; if all four rules are 0, everything is kept
    #[arg(long, value_name = "N")]
    keep_last: Option<u32>,
    /// Keep the last backup of each of N days
    #[arg(long, value_name = "N")]
    keep_daily: Option<u32>,
    /// Keep the last backup of each of N weeks
    #[arg(long, value_name = "N")]
    keep_weekly: Option<u32>,
    /// Keep the last backup of each of N months
    #[arg(long, value_name = "N")]
    keep_monthly: Option<u32>,
    /// Make the schedule copy the backups of this repository instead of making new ones, or none
    #[arg(long, value_name = "NAME")]
    copy_of: Option<String>,
    /// Lock the objects of an S3 bucket, so that anything removed stays readable for N days
    ///
    /// The bucket must have object lock. Nobody can shorten a lock, not even its owner. `gantry
    /// repository add --as-of` reads the repository as it was. N is at most 3660, and 0 stops
    /// locking.
    #[arg(long, value_name = "N")]
    lock_days: Option<u32>,
    /// Run restore drills at these times, in the form of --schedule
    #[arg(long, value_name = "SCHEDULE")]
    drill_schedule: Option<String>,
    /// Drill only the instances with this tag; '' means all that have a backup
    #[arg(long, value_name = "TAG")]
    drill_tag: Option<String>,
    /// Regular expression that a drill awaits on the serial console; '' awaits the guest agent
    #[arg(long, value_name = "REGEX")]
    drill_pattern: Option<String>,
    /// Time for the guest of a drill to boot; a new repository has 10 minutes
    #[arg(long, value_name = "TIME", value_parser = parse_opcode_duration)]
    drill_timeout: Option<Seconds>,
    /// Disk template for drills; '' means that of each original
    #[arg(long, value_name = "NAME")]
    drill_disk_template: Option<String>,
}

/// Size limit of a file with a key or with credentials, which need at most about 500 bytes.
const SECRET_BYTES_MAX: u64 = 4096;

/// Reads a file of at most [`SECRET_BYTES_MAX`] bytes and trims the surrounding whitespace.
pub(crate) fn read_secret(option: &str, path: &Path) -> Result<String, CommandError> {
    read_short_file(option, path, SECRET_BYTES_MAX)
}

/// Reads the text file that `option` names, without the white space around its content.
pub(crate) fn read_short_file(
    option: &str,
    path: &Path,
    bytes_max: u64,
) -> Result<String, CommandError> {
    let mut text = String::new();
    let read = std::fs::File::open(path)
        .and_then(|file| file.take(bytes_max + 1).read_to_string(&mut text));
    read.map_err(|error| {
        CommandError::argument(format!("{option}: cannot read {}: {error}", path.display()))
    })?;
    if text.len() as u64 > bytes_max {
        let message = format!("{option}: {} is longer than {bytes_max} bytes", path.display());
        return Err(CommandError::argument(message));
    }
    Ok(text.trim().to_owned())
}

/// Reads the access key and the secret key from the `--s3-credentials` file.
pub(crate) fn read_s3_secrets(path: Option<&Path>) -> Result<PrivateParams, CommandError> {
    let Some(path) = path else { return Ok(PrivateParams::default()) };
    let text = read_secret("--s3-credentials", path)?;
    let message = "--s3-credentials: the file must contain ACCESS_KEY:SECRET_KEY";
    let (access, secret) = text.split_once(':').ok_or_else(|| CommandError::argument(message))?;
    Ok([(ACCESS_KEY.into(), access.into()), (SECRET_KEY.into(), secret.into())]
        .into_iter()
        .collect())
}

impl Settings {
    pub(super) fn into_opcode(self, name: RepositoryName) -> Result<RepositorySet, CommandError> {
        Ok(RepositorySet {
            name,
            place: None,
            secrets: read_s3_secrets(self.s3_credentials.as_deref())?.into(),
            region: self.s3_region,
            keep_last: self.keep_last,
            keep_daily: self.keep_daily,
            keep_weekly: self.keep_weekly,
            keep_monthly: self.keep_monthly,
            schedule: self.schedule,
            time_zone: self.time_zone,
            tag: self.tag,
            drill_schedule: self.drill_schedule,
            drill_tag: self.drill_tag,
            drill_pattern: self.drill_pattern,
            drill_timeout: self.drill_timeout,
            drill_disk_template: self.drill_disk_template,
            copy_of: self.copy_of,
            lock_days: self.lock_days,
            as_of: None,
        })
    }
}
