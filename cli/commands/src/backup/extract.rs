//! `gantry backup extract`

use std::path::PathBuf;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_query;
use gantry_framework::machine::{ExtractArgs, Extraction};
use gantry_framework::options::OpOptions;
use gantry_model::config::backups::{BackupId, KEY, Repository, RepositoryLocation};
use gantry_model::names::{InstanceName, RepositoryName};
use gantry_model::opcodes::RepositoryQuery;
use serde_json::json;

use crate::repository::{RepositoryArg, read_s3_secrets, read_secret};

/// Get a file or a directory out of a backup, or list what it contains
///
/// Only the blocks that are needed are read. The command runs on this machine and needs guestfish,
/// which opens the file systems in a virtual machine of its own. Without PATH, it lists the file
/// systems; without --output, it lists PATH.
///
/// Example: gantry backup extract --key-file nas.key --place /mnt/nas -o fstab a.example /etc/fstab
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Full name of the instance, which need not exist any more
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Absolute path in the guest
    #[arg(value_name = "PATH")]
    path: Option<String>,
    /// Write the file at PATH to this new file
    #[arg(short, long, value_name = "FILE", requires = "path")]
    output: Option<PathBuf>,
    /// PATH is a directory; write it as a tar archive, with owners, ACLs and extended attributes
    #[arg(long, requires = "output")]
    tar: bool,
    /// Look only in this file system, such as /dev/sdb1; the default is those that the guest mounts
    #[arg(long, value_name = "DEVICE", requires = "path")]
    file_system: Option<String>,
    /// ID of the backup; the default is the latest
    #[arg(long, value_name = "ID")]
    backup: Option<BackupId>,
    #[command(flatten)]
    of: RepositoryArg,
    /// Directory or bucket of the repository; then no cluster is needed
    #[arg(long, value_name = "PLACE", conflicts_with = "repository")]
    place: Option<String>,
    /// File with the key of the repository
    #[arg(long, value_name = "FILE")]
    key_file: PathBuf,
    /// File with ACCESS_KEY:SECRET_KEY
    #[arg(long, value_name = "FILE")]
    s3_credentials: Option<PathBuf>,
    /// Region of the bucket of --place; the default is us-east-1
    #[arg(long, value_name = "REGION", requires = "place")]
    s3_region: Option<String>,
}

fn parse_extraction(args: &Args) -> Result<Extraction, CommandError> {
    let reject = |text: String| Err(CommandError::argument(text));
    if let Some(device) = args.file_system.as_ref().filter(|device| !device.starts_with("/dev/")) {
        return reject(format!("--file-system: {device} is not a device such as /dev/sda1"));
    }
    args.place
        .as_deref()
        .map(RepositoryLocation::parse)
        .transpose()
        .map_err(|error| CommandError::argument(error.to_string()))?;
    match (args.path.clone(), args.output.clone()) {
        (None, _) => Ok(Extraction::FileSystems),
        (Some(path), _) if !path.starts_with('/') => reject(format!("PATH {path} is not absolute")),
        (Some(path), None) => Ok(Extraction::List { path }),
        (_, Some(output)) if output.symlink_metadata().is_ok() => {
            reject(format!("--output: {} exists; choose a new name", output.display()))
        }
        (Some(path), Some(output)) => Ok(Extraction::Copy { path, to: output, as_tar: args.tar }),
    }
}

/// Asks the cluster for the location and region of the named repository, or of its only one.
async fn query_location(
    ctx: &mut Context<'_>,
    name: Option<&RepositoryName>,
) -> Result<[Option<String>; 2], CommandError> {
    let repositories = run_query(ctx, RepositoryQuery {}, &OpOptions::default()).await?;
    let repository = match (name, repositories.as_slice()) {
        (Some(name), repositories) => {
            repositories.iter().find(|repository| repository.name == *name)
        }
        (None, [only]) => Some(only),
        (None, _) => None,
    };
    Ok(match repository {
        Some(repository) => [Some(repository.place.clone()), Some(repository.region.clone())],
        None => [None, None],
    })
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let request = parse_extraction(&args)?;
    let key = [(KEY.to_owned(), read_secret("--key-file", &args.key_file)?)].into_iter().collect();
    let secrets = read_s3_secrets(args.s3_credentials.as_deref())?.merged_with(&key);
    let [place, region] = match args.place {
        Some(place) => [Some(place), args.s3_region],
        None => query_location(ctx, args.of.repository.as_ref()).await?,
    };
    let message = "choose one of `gantry repository list` with --repository, or give --place";
    let place = place.ok_or_else(|| CommandError::argument(message))?;
    let name =
        RepositoryName::new("local").map_err(|error| CommandError::argument(error.to_string()))?;
    let mut repository = Repository::new(name, place, secrets);
    repository.region = region.unwrap_or(repository.region);
    let instance = args.instance_name;
    let id = args.backup;
    let file_system = args.file_system;
    if ctx.io.stderr_is_terminal && !ctx.json() {
        ctx.show_status("Opening the file systems of the backup")?;
    }
    let extract_args = ExtractArgs { repository, instance, id, file_system, extraction: request };
    let result = ctx.machine.clone().extract(extract_args).await;
    ctx.clear_status()?;
    let (id, lines) = result?;
    ctx.set_document(json!({ "backup": id.to_string(), "listing": lines }));
    if let Some(output) = args.output {
        return ctx.print_line(&format!("Wrote {} from backup {id}", output.display()));
    }
    for line in &lines {
        ctx.print_line(line)?;
    }
    Ok(())
}
