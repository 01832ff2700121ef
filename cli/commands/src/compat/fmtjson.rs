//! `gantry debug fmtjson`, also available as `fmtjson`.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use serde_json::Value;
use tokio::io::AsyncReadExt as _;

/// The maximum size of the input, larger than any cluster's configuration. Longer input is
/// truncated, and so fails to parse.
const INPUT_BYTES_MAX: u64 = 256 << 20;

/// Indent the JSON document on standard input, and sort its keys
///
/// Numbers of more than 64 bits are rounded.
///
/// Example: gantry debug fmtjson
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {}

pub(crate) async fn run(ctx: &mut Context<'_>, _args: Args) -> Result<(), CommandError> {
    let mut text = Vec::new();
    let read = (&mut ctx.io.stdin).take(INPUT_BYTES_MAX).read_to_end(&mut text).await;
    read.map_err(|error| CommandError::failure(format!("cannot read the input: {error}")))?;
    let mut document: Value = serde_json::from_slice(&text)
        .map_err(|error| CommandError::failure(format!("the input is not JSON: {error}")))?;
    document.sort_all_objects();
    ctx.print_line(&format!("{document:#}"))?;
    ctx.set_document(document);
    Ok(())
}
