//! The `gantry repository add` command.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::config::backups::{KEY, RepositoryLocation};
use gantry_model::errors::FaultDetail;
use gantry_model::names::RepositoryName;
use gantry_model::opcodes::RepositorySet;
use gantry_model::params::SecretParams;
use gantry_wire::hex;

use super::settings::{Settings, read_secret};

/// Create a repository for backups, or connect the cluster to one that exists
///
/// All nodes must reach it: a directory is usually mounted over NFS. Keep a copy of the key outside
/// the cluster. Without the key, nobody can restore the backups.
///
/// Example: gantry repository add --key-file /root/nas.key --schedule 02:30 nas /mnt/nas/gantry
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Its name in this cluster
    #[arg(value_name = "NAME")]
    name: RepositoryName,
    /// Absolute path of a directory, or a bucket such as `s3:https://s3.example/bucket/prefix`
    #[arg(value_name = "PLACE")]
    place: String,
    /// File with the encryption key; a new key is written to it if it does not exist
    #[arg(long, value_name = "FILE")]
    key_file: PathBuf,
    /// Add a read-only view of an S3 bucket at this local time, such as '2027-01-08 03:00'
    ///
    /// With --lock-days, this reaches the backups that somebody has removed or overwritten since.
    #[arg(long, value_name = "TIME")]
    as_of: Option<String>,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    job: JobArgs,
}

fn generate_key(path: Option<&Path>) -> io::Result<String> {
    let mut bytes = [0; 32];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    let key = hex(&bytes);
    if let Some(path) = path {
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        writeln!(file, "{key}").and_then(|()| file.sync_all())?;
        File::open(std::path::absolute(path)?.parent().unwrap_or(path))?.sync_all()?;
    }
    Ok(key)
}

/// Adds the key in `path` to the opcode's secrets. If the file does not exist, generates a key, and
/// writes it to the file if `takes_effect` is set.
pub(super) fn add_key(
    op: &mut RepositorySet,
    option: &str,
    path: &Path,
    takes_effect: bool,
) -> Result<(), CommandError> {
    let key = if path.exists() {
        read_secret(option, path)?
    } else {
        generate_key(takes_effect.then_some(path)).map_err(|error| {
            CommandError::argument(format!("{option}: cannot write {}: {error}", path.display()))
        })?
    };
    if let SecretParams::Given(secrets) = &mut op.secrets {
        *secrets = secrets.merged_with(&[(KEY.to_owned(), key)].into_iter().collect());
    }
    Ok(())
}

/// Returns seconds since 1970. A time without an offset is local.
fn parse_time(ctx: &Context<'_>, text: &str) -> Result<u64, CommandError> {
    let local = || {
        let time: jiff::civil::DateTime = text.parse().ok()?;
        (ctx.io.time_zone)().to_timestamp(time).ok()
    };
    let time = text.parse::<jiff::Timestamp>().ok().or_else(local);
    time.and_then(|time| time.as_second().try_into().ok()).ok_or_else(|| {
        CommandError::argument(
            "--as-of must be a time such as '2027-01-08 03:00' or 2027-01-08T02:00:00Z",
        )
    })
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    RepositoryLocation::parse(&args.place)
        .map_err(|error| CommandError::argument(error.to_string()))?;
    let mut op = args.settings.into_opcode(args.name)?;
    op.as_of = args.as_of.map(|text| parse_time(ctx, &text)).transpose()?;
    let path = args.key_file.as_path();
    let is_new = !path.exists();
    add_key(&mut op, "--key-file", path, args.job.takes_effect())?;
    op.place = Some(args.place);
    let request = ctx.request(op, &args.job.op_options());
    match run_one(ctx, request, args.job.submit).await {
        // The cluster has not accepted the key, so nothing will be encrypted with it.
        Err(error) if is_new && args.job.takes_effect() && error.fault().is_some() => {
            let _unused = std::fs::remove_file(path);
            let detail = error.fault().and_then(|fault| fault.detail.as_deref());
            let is_typo = detail == Some(&FaultDetail::WrongRepositoryKey);
            let hint = format!("the key file {} does not exist", path.display());
            return Err(if is_typo { error.hint(hint) } else { error });
        }
        result => result?,
    };
    // Print this for an existing file too, because a failed attempt may have created it.
    if args.job.takes_effect() {
        let subject = if is_new { "The new key" } else { "The key" };
        let path = path.display();
        ctx.prompt(&format!(
            "{subject} is in {path}. Keep a copy outside the cluster: a restore needs it.\n"
        ))?;
    }
    Ok(())
}
