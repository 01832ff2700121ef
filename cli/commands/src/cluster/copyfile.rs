//! `gantry cluster copyfile`

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::target_nodes::{NodesArgs, fail_if_any, failure_reason};
use serde_json::json;

/// The maximum size of a copied file. The file is read into memory once, so that all nodes get the
/// same content. A higher limit would need more memory on this machine.
const FILE_BYTES_MAX: u64 = 4 << 30;

/// Copy a file to the same path on all nodes
///
/// The directory must exist there. Each node replaces its file in one step, and gives it the
/// permissions that it has here. No ssh is needed. The exit code is 1 if a node did not get it.
///
/// Example: gantry cluster copyfile motd
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// File on this machine, of up to 4 GiB
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    nodes: NodesArgs,
    /// Ignored: the file travels over the connections between the daemons
    #[arg(long)]
    use_replication_network: bool,
}

/// Returns the file's absolute path, content and mode.
fn read_file(file: &Path) -> std::io::Result<(String, Vec<u8>, u32)> {
    let metadata = file.metadata()?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(std::io::Error::other("it is not a regular file of up to 4 GiB"));
    }
    let path = std::path::absolute(file)?.into_os_string().into_string();
    let path = path.map_err(|_| std::io::Error::other("its path is not UTF-8"))?;
    Ok((path, std::fs::read(file)?, metadata.permissions().mode()))
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let (path, content, mode) = read_file(&args.file).map_err(|error| {
        CommandError::argument(format!("cannot read {}: {error}", args.file.display()))
    })?;
    let nodes = args.nodes.resolve(ctx).await?;
    let client = ctx.client().await?;
    let mut copied = Vec::new();
    let mut failed = Vec::new();
    for node in &nodes {
        if ctx.io.stderr_is_terminal {
            ctx.show_status(&format!("Copying to {} ...", node.name))?;
        }
        match client.put_file(node.uuid, &path, &content, mode).await {
            Ok(()) => copied.push(&node.name),
            Err(error) => {
                let name = &node.name;
                let reason = failure_reason(&error);
                ctx.warn(&format!("Copy of file {path} to node {name} failed: {reason}"))?;
                failed.push(name);
            }
        }
    }
    ctx.set_document(json!({ "path": path, "copied": copied, "failed": failed }));
    fail_if_any(&failed, "the file was not copied to")
}
