//! `gantry cluster show-ispecs-cmd`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::config::{InstanceSpec, SpecBounds};
use serde_json::json;

/// Print a command that creates a cluster with the same instance sizes in its policy
///
/// Example: gantry cluster show-ispecs-cmd
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {}

fn format_spec(spec: &InstanceSpec) -> String {
    spec.values().map(|(name, value)| format!("{name}={value}")).join(",")
}

/// Formats the option that sets `bounds`, with a leading space. Empty if there are no bounds.
pub(crate) fn bounds_option(bounds: &[SpecBounds]) -> String {
    let pair = |SpecBounds { min, max }: &SpecBounds| {
        format!("min:{}/max:{}", format_spec(min), format_spec(max))
    };
    let formatted: Vec<String> = bounds.iter().map(pair).collect();
    if formatted.is_empty() {
        String::new()
    } else {
        format!(" --ipolicy-bounds-specs {}", formatted.join("//"))
    }
}

pub(crate) async fn run(ctx: &mut Context<'_>) -> Result<(), CommandError> {
    let cluster = ctx.client().await?.query_cluster().await?.cluster;
    let std = format_spec(&cluster.policy.std);
    let bounds = bounds_option(&cluster.policy.bounds);
    let command = format!("gnt-cluster init --ipolicy-std-specs {std}{bounds} {}", cluster.name);
    ctx.set_document(json!({ "command": command }));
    ctx.print_line(&command)
}
