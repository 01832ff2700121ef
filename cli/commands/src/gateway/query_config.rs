//! `gantry gateway query-config`, also available as `query-config`.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::output::python::python_str;
use serde_json::json;

use crate::confd::{CONFIGURATION, ConfdArgs, describe_failure};

/// Read values of the configuration from confd
///
/// It needs confd's key, but no daemon. A path begins with /cluster, /nodes, /nodegroups or
/// /instances; the last three continue with a UUID.
///
/// Example: gantry gateway query-config /cluster/cluster_name /serial_no
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Path of a value
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<String>,
    #[command(flatten)]
    confd: ConfdArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let confd = args.confd.into();
    let mut values = Vec::new();
    let mut unknown = Vec::new();
    for path in &args.paths {
        match ctx.machine.query_confd(&confd, (CONFIGURATION, json!(path))).await? {
            Ok(value) => values.push((path, value)),
            Err(answer) => unknown.push(format!("{path} ({})", describe_failure(&answer))),
        }
    }
    let width = args.paths.iter().map(|path| path.chars().count()).max().unwrap_or_default();
    for (path, value) in &values {
        let text = python_str(value);
        ctx.print_line(&format!("{path:width$}\t{text}"))?;
    }
    ctx.set_document(values.into_iter().collect());
    if unknown.is_empty() {
        return Ok(());
    }
    let failure = CommandError::failure(format!("confd has no answer to {}", unknown.join(", ")));
    Err(failure.hint("nodes, groups and instances are named by their UUIDs"))
}
