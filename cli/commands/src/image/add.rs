//! `gantry image add`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::config::images::file_name;
use gantry_model::names::{ImageName, NodeName};
use gantry_model::opcodes::ImageAdd;
use gantry_model::query::Resource;

/// Verify an image and store it in the cluster
///
/// One node stores it; the others get a copy when they first need it. Install it with `gantry
/// instance add --image NAME`. It can be raw, qcow2, vdi, vhdx or vmdk, also compressed by gzip,
/// xz or zstd. All files are paths on that node.
///
/// An ISO is copied to all nodes at once. Use it with `gantry instance add --cdrom NAME`.
///
/// Example: gantry image add --checksums https://example.org/SHA512SUMS
/// https://example.org/debian-13.qcow2
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The image
    #[arg(value_name = "URL|FILE")]
    source: String,
    /// Its name; the default is that of the file, without the extension
    #[arg(long, value_name = "NAME")]
    name: Option<ImageName>,
    /// Node that stores it; the default is the master
    #[arg(short, long, value_name = "NODE")]
    node: Option<NodeName>,
    /// Its SHA-256 or SHA-512
    #[arg(long, value_name = "HEX")]
    checksum: Option<String>,
    /// List that has its checksum, such as SHA256SUMS
    #[arg(long, value_name = "URL|FILE")]
    checksums: Option<String>,
    /// Detached OpenPGP signature of that list, or else of the image
    #[arg(long, value_name = "URL|FILE")]
    signature: Option<String>,
    /// Keys that may have made the signature, as `gpg --export` writes them
    ///
    /// Without --signature, the list of checksums must contain its signature, as Fedora's do.
    #[arg(long, value_name = "FILE")]
    keyring: Option<String>,
    /// Accept a download without a checksum or a signature
    #[arg(long, conflicts_with_all = ["checksum", "checksums", "signature"])]
    no_verify: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) fn default_name(source: &str) -> Result<ImageName, CommandError> {
    let mut name = file_name(source);
    for ending in [".gz", ".xz", ".zst", ".img", ".raw", ".qcow2", ".vdi", ".vhdx", ".vmdk", ".iso"]
    {
        name = name.strip_suffix(ending).unwrap_or(name);
    }
    ImageName::new(name)
        .map_err(|error| CommandError::argument(error.to_string()).hint("give --name"))
}

/// Makes a relative path absolute, because it only has meaning on this machine, which is usually
/// the master. URLs are left unchanged.
fn make_absolute(location: String) -> String {
    let path = std::path::absolute(&location).ok().filter(|_| !location.contains("://"));
    path.map_or(location, |path| path.display().to_string())
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    ctx.record_typed_names(
        Resource::Node,
        &Vec::from_iter(args.node.as_ref().map(ToString::to_string)),
    );
    let strip_algorithm =
        |sum: String| sum.trim_start_matches("sha256:").trim_start_matches("sha512:").into();
    let op = ImageAdd {
        image_name: args.name.map_or_else(|| default_name(&args.source), Ok)?,
        source: make_absolute(args.source),
        node_name: args.node,
        checksum: args.checksum.map(strip_algorithm),
        checksums: args.checksums.map(make_absolute),
        signature: args.signature.map(make_absolute),
        keyring: args.keyring.map(make_absolute),
        no_verify: args.no_verify,
    };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
