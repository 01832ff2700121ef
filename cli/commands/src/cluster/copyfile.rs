//! `gantry cluster copyfile`

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::target_nodes::{NodesArgs, TargetNode, fail_if_any, failure_reason};
use gantry_model::names::NodeName;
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

/// A file of this machine, read into memory.
pub(crate) struct LocalFile {
    /// It is absolute.
    path: String,
    content: Vec<u8>,
    mode: u32,
}

impl LocalFile {
    pub(crate) fn read(file: &Path) -> Result<Self, CommandError> {
        Self::try_read(file).map_err(|error| {
            CommandError::argument(format!("cannot read {}: {error}", file.display()))
        })
    }

    fn try_read(file: &Path) -> std::io::Result<Self> {
        let metadata = file.metadata()?;
        if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
            return Err(std::io::Error::other("it is not a regular file of up to 4 GiB"));
        }
        let path = std::path::absolute(file)?.into_os_string().into_string();
        let path = path.map_err(|_| std::io::Error::other("its path is not UTF-8"))?;
        Ok(Self { path, content: std::fs::read(file)?, mode: metadata.permissions().mode() })
    }

    /// Returns the nodes that did not get it, after a warning for each.
    pub(crate) async fn copy_to<'a>(
        &self,
        ctx: &mut Context<'_>,
        nodes: &'a [TargetNode],
    ) -> Result<Vec<&'a NodeName>, CommandError> {
        let Self { path, content, mode } = self;
        let client = ctx.client().await?;
        let mut failed = Vec::new();
        for TargetNode { uuid, name } in nodes {
            if ctx.io.stderr_is_terminal {
                ctx.show_status(&format!("Copying to {name} ..."))?;
            }
            if let Err(error) = client.put_file(*uuid, path, content, *mode).await {
                let reason = failure_reason(&error);
                ctx.warn(&format!("Copy of file {path} to node {name} failed: {reason}"))?;
                failed.push(name);
            }
        }
        Ok(failed)
    }
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let file = LocalFile::read(&args.file)?;
    let nodes = args.nodes.resolve(ctx).await?;
    let failed = file.copy_to(ctx, &nodes).await?;
    let names = nodes.iter().map(|node| &node.name);
    let copied: Vec<_> = names.filter(|name| !failed.contains(name)).collect();
    ctx.set_document(json!({ "path": file.path, "copied": copied, "failed": failed }));
    fail_if_any(&failed, "the file was not copied to")
}
