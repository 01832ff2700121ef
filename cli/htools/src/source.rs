//! Loads the cluster from a file, a remote API, a simulation or the local node.

use std::path::{Path, PathBuf};

use clap::ValueHint;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_placement::cluster::{Cluster, Layout, PrepareOptions};
use gantry_placement::description::Description;
use gantry_placement::text::DuplicateNames;
use gantry_placement::{JsonError, rapi, request, simulated, text};
use gantry_wire::ErrorChain;

use super::arguments::RulesArg;
use super::http::{GetError, TrustArgs};
use crate::output::{error, file_error};

/// Maximum size of an input file. A cluster of 10,000 nodes and 200,000 instances takes 20 MiB.
const FILE_BYTES_MAX: u64 = 1 << 30;

/// Prefix of an address that names a directory with saved remote API responses.
pub(super) const FILE_SCHEME: &str = "file://";

/// Heading of these options in `--help`.
pub(super) const HEADING: &str = "Where the cluster comes from";

/// Display order that moves a rarely used option to the end of `--help`.
const DISPLAY_LAST: usize = 1000;

/// Options for the data sources that all tools support.
#[derive(Clone, Debug, Default, clap::Args)]
pub(super) struct SourceArgs {
    /// Read the cluster from this file, as written by --save and hscan
    #[arg(
        help_heading = HEADING,
        short = 't', long, value_name = "FILE", value_hint = ValueHint::FilePath
    )]
    pub(super) text_data: Option<PathBuf>,
    /// Read the cluster from the remote API of Ganeti (name or URL)
    #[arg(help_heading = HEADING, short = 'm', long, value_name = "ADDRESS")]
    master: Option<String>,
    #[command(flatten)]
    trust: TrustArgs,
    /// Read the cluster of this node; a value is ignored
    #[arg(
        help_heading = HEADING,
        short = 'L', long, value_name = "SOCKET",
        num_args = 0..=1, require_equals = true, default_missing_value = ""
    )]
    luxi: Option<String>,
    /// Read the cluster from a request for an iallocator
    #[arg(
        help_heading = HEADING,
        short = 'I', long, value_name = "FILE", value_hint = ValueHint::FilePath
    )]
    ialloc_src: Option<PathBuf>,
    /// Memory that the system of a KVM node uses, in MiB; 0 means what the nodes report. The
    /// default is 4096, and 0 with -L.
    #[arg(help_heading = HEADING, long, value_name = "N")]
    static_kvm_node_memory: Option<i64>,
    /// Use the rules of this Ganeti version
    #[arg(long, value_name = "VERSION", value_enum, default_value_t, display_order = DISPLAY_LAST)]
    rules: RulesArg,
}

/// Default memory use of a KVM node's own OS, as in Ganeti, whose nodes do not report it.
pub(super) const KVM_NODE_MEMORY_MIB: i64 = 4096;

/// Reads a UTF-8 file. The error for invalid UTF-8 names the line.
pub(super) fn read_text(path: &Path) -> Result<String, CommandError> {
    let bytes = read_bytes(path)?;
    String::from_utf8(bytes).map_err(|invalid| {
        let valid = &invalid.as_bytes()[..invalid.utf8_error().valid_up_to()];
        let line = 1 + valid.iter().filter(|&&byte| byte == b'\n').count();
        error(format_args!("{}: line {line}: it is not valid UTF-8", path.display()))
    })
}

/// Reads a file of at most [`FILE_BYTES_MAX`] bytes.
pub(super) fn read_bytes(path: &Path) -> Result<Vec<u8>, CommandError> {
    use std::io::Read as _;
    let read = || {
        let mut bytes = Vec::new();
        std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let bytes = read().map_err(|source| file_error("read", path, source))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        Err(error(format_args!("{}: it is larger than 1 GiB", path.display())))
    } else {
        Ok(bytes)
    }
}

impl SourceArgs {
    /// Whether the source is the local cluster (`-L`).
    pub(super) fn is_local(&self) -> bool {
        self.luxi.is_some()
    }

    /// Memory use of a KVM node's own OS; 0 means the value that each node reports.
    pub(super) fn kvm_node_memory_mib(&self) -> i64 {
        let default = if self.is_local() { 0 } else { KVM_NODE_MEMORY_MIB };
        self.static_kvm_node_memory.unwrap_or(default)
    }

    /// The current placement of the instances.
    pub(super) fn layout(&self, cluster: &Cluster) -> Layout {
        Layout::from_description(cluster, self.rules.into())
    }

    /// Loads the cluster from the selected source.
    pub(super) async fn load_description(
        &self,
        ctx: &mut Context<'_>,
        simulate: &[String],
        same_names: DuplicateNames,
    ) -> Result<Description, CommandError> {
        let sources = [self.master.is_some(), self.luxi.is_some(), self.text_data.is_some()];
        if sources.into_iter().filter(|is_selected| *is_selected).count() > 1 {
            let text = "Only one of the rapi, luxi, and data files options should be given.";
            return Err(error(text));
        }
        let failed = |reason: &dyn std::fmt::Display| {
            error(format_args!("failed to load data, aborting: {reason}"))
        };
        if let Some(address) = &self.master {
            return load_remote(address, &self.trust)
                .await
                .map_err(|reason| failed(&ErrorChain(&reason)));
        }
        if self.is_local() {
            return crate::local_cluster::query_description(ctx).await;
        }
        if !simulate.is_empty() {
            // The last `--simulate` option describes the first group.
            let groups: Vec<String> = simulate.iter().rev().cloned().collect();
            return simulated::simulate_cluster(&groups).map_err(|reason| failed(&reason));
        }
        if let Some(path) = &self.text_data {
            let text = read_text(path)?;
            return text::read(&text, same_names)
                .map_err(|reason| failed(&format_args!("{}: {reason}", path.display())));
        }
        if let Some(path) = &self.ialloc_src {
            let input = request::read(&read_bytes(path)?);
            return input
                .map(|input| input.description)
                .map_err(|reason| failed(&format_args!("{}: {reason}", path.display())));
        }
        Err(error("failed to load data, aborting: No backend selected! Exiting."))
    }
}

/// Builds the cluster model, and warns about inconsistent data.
pub(super) fn build_cluster(
    ctx: &mut Context<'_>,
    description: Description,
    preparation: &PrepareOptions,
    verbosity: i32,
) -> Result<Cluster, CommandError> {
    let cluster = Cluster::new(description, preparation)
        .map_err(|reason| error(format_args!("failed to load data, aborting: {reason}")))?;
    let inconsistencies = cluster.describe_inconsistencies();
    if verbosity != 0 && !inconsistencies.is_empty() {
        ctx.warn("Warning: cluster has inconsistent data:")?;
        for line in inconsistencies {
            ctx.warn(&format!("  - {line}"))?;
        }
        ctx.warn("")?;
    }
    Ok(cluster)
}

/// Why a cluster could not be loaded from a remote API. Print it with its source chain.
#[derive(Debug, thiserror::Error)]
pub(super) enum RemoteError {
    #[error("{}", .path.display())]
    File { path: PathBuf, source: std::io::Error },
    #[error(transparent)]
    Get(#[from] GetError),
    #[error(transparent)]
    Json(#[from] JsonError),
}

/// Loads a cluster from its remote API, or from a `file://` directory of saved responses.
pub(super) async fn load_remote(
    address: &str,
    trust: &TrustArgs,
) -> Result<Description, RemoteError> {
    let mut documents = Vec::new();
    for (path, file) in [
        ("/2/groups?bulk=1", "groups.json"),
        ("/2/nodes?bulk=1", "nodes.json"),
        ("/2/instances?bulk=1", "instances.json"),
        ("/2/info", "info.json"),
    ] {
        let document = match address.strip_prefix(FILE_SCHEME) {
            Some(dir) => {
                let path = Path::new(dir).join(file);
                std::fs::read(&path).map_err(|source| RemoteError::File { path, source })?
            }
            None => super::http::get_with_trust(address, path, trust.clone()).await?,
        };
        documents.push(document);
    }
    let [groups, nodes, instances, info] = documents.as_slice() else {
        unreachable!("four documents were fetched")
    };
    Ok(rapi::read(&rapi::Documents { groups, nodes, instances, info })?)
}
