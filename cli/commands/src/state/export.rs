//! The `gantry state export` command.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use serde_json::json;
use tempfile::NamedTempFile;

/// Save the state of the cluster to a file
///
/// The file contains the configuration, the job queue and the cluster's secrets, which are
/// encrypted. It does not contain archived jobs or the disks of instances. If no daemon is running,
/// the state is read from the log in the state directory.
///
/// The secrets can only be decrypted with the file cluster.key, which every master candidate has.
/// On a master candidate, --cluster-key saves that file too. Do this every time: the key is
/// replaced whenever a node stops being a candidate, and without the right key the cluster cannot
/// be restored. Keep the two files in different places, because anyone who has both controls the
/// cluster. Private parameters of instances are not encrypted.
///
/// Example: gantry state export /backup/cluster.gantry-state
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// File for the cluster key; an existing file is replaced
    #[arg(long, value_name = "FILE")]
    cluster_key: Option<PathBuf>,
    /// File for the state; an existing file is replaced
    file: PathBuf,
}

/// Maximum number of attempts to read a state together with the key that sealed it. The key changes
/// at most once per departing node, so more attempts would only hide another problem.
const ATTEMPTS_MAX: usize = 5;

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let document = match &args.cluster_key {
        Some(key_file) => export_with_key(ctx, key_file).await?,
        None => read_state(ctx).await?,
    };
    save(&args.file, &document)?;
    let first_line = document.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let about = String::from_utf8_lossy(first_line).into_owned();
    ctx.set_document(json!({
        "file": args.file,
        "cluster_key": args.cluster_key,
        "bytes": document.len(),
        "about": about,
    }));
    ctx.print_line(&about)?;
    ctx.print_line(&format!("Wrote {} bytes to {}", document.len(), args.file.display()))?;
    match args.cluster_key {
        Some(key_file) => ctx.print_line(&format!("Wrote its key to {}", key_file.display())),
        None => ctx.print_line(
            "Its key is in the file cluster.key of the master candidates: save it, too",
        ),
    }
}

/// Returns the state, and saves the key that decrypts its secrets to `key_file`.
async fn export_with_key(ctx: &mut Context<'_>, key_file: &Path) -> Result<Vec<u8>, CommandError> {
    let file = ctx.state_dir().join("cluster.key");
    let read = || {
        std::fs::read(&file).map_err(|error| {
            let text = format!("Cannot read {}: {error}", file.display());
            CommandError::new(CommandErrorKind::Failed, Failure::Message(text))
                .hint("run this as root on a master candidate, or leave out --cluster-key")
        })
    };
    for _ in 0..ATTEMPTS_MAX {
        let key = read()?;
        let document = read_state(ctx).await?;
        // Try again if the key was replaced while the state was being read.
        if read()? == key {
            save(key_file, &key)?;
            return Ok(document);
        }
    }
    let text = "the cluster key keeps changing: see the master's log";
    Err(CommandError::new(CommandErrorKind::Failed, Failure::Message(text.to_owned())))
}

/// Returns the configuration without its secrets, from an exported file or from the cluster.
pub(crate) async fn load_configuration(
    ctx: &mut Context<'_>,
    file: Option<&Path>,
) -> Result<serde_json::Value, CommandError> {
    let document = match file {
        Some(file) => std::fs::read(file).map_err(|error| {
            CommandError::argument(format!("cannot read {}: {error}", file.display()))
        })?,
        None => read_state(ctx).await?,
    };
    Ok(ctx.machine.read_configuration(&document)?)
}

async fn read_state(ctx: &mut Context<'_>) -> Result<Vec<u8>, CommandError> {
    let document = match ctx.client().await {
        Ok(client) => client.export_state().await.map_err(|error| {
            let hint = "if no master is available, stop the daemon of a master candidate and run \
                        this command there: it then reads the local log";
            CommandError::from(error).hint(hint)
        })?,
        // No daemon answers, but this node may have a copy of the log.
        Err(error) if ctx.globals.endpoint.is_none() => {
            let machine = ctx.machine.clone();
            match machine.read_state(ctx.state_dir()).await {
                Ok(document) => document,
                Err(offline) => {
                    tracing::debug!(%offline, "the log of this node cannot be read either");
                    return Err(error);
                }
            }
        }
        Err(error) => return Err(error),
    };
    Ok(document)
}

pub(crate) fn save(path: &Path, bytes: &[u8]) -> Result<(), CommandError> {
    write_atomically(path, bytes).map_err(|error| {
        let text = format!("Cannot write {}: {error}", path.display());
        CommandError::new(CommandErrorKind::Failed, Failure::Message(text))
    })
}

/// Writes a file atomically, so that a full disk does not destroy an older copy.
fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    // The rename would replace a link or a device, such as `/dev/stdout`.
    if path.symlink_metadata().is_ok_and(|metadata| !metadata.is_file()) {
        return Err(io::Error::other("it exists, and is not a regular file"));
    }
    let directory = path.parent().unwrap_or(Path::new("."));
    // Only the owner may read a temporary file.
    let mut file = NamedTempFile::new_in(directory)?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}
