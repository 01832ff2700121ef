//! The `gantry pci info` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_query;
use gantry_framework::options::OpOptions;
use gantry_model::config::pci::PoolOnNode;
use gantry_model::names::PciPoolName;
use gantry_model::opcodes::PciPoolQuery;
use serde_json::json;

/// Show the devices of pools, and the instances that use them
///
/// Example: gantry pci info gpu
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Pools to show; the default is all
    #[arg(value_name = "POOL")]
    names: Vec<PciPoolName>,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let pools = run_query(ctx, PciPoolQuery { names: args.names }, &OpOptions::default()).await?;
    if ctx.json() {
        ctx.set_document(json!(pools));
        return Ok(());
    }
    for pool in &pools {
        ctx.print_line(&format!("Pool: {}", pool.name))?;
        ctx.print_line(&format!("  Kind: {}", pool.kind.as_str()))?;
        for PoolOnNode { node, devices, n_used } in &pool.nodes {
            ctx.print_line(&format!("  Node {node}: {n_used} of {} in use", devices.len()))?;
            for device in devices {
                let functions = device.functions.iter();
                let functions = functions.map(|one| format!("{} ({})", one.address, one.ids));
                ctx.print_line(&format!("    {}", Vec::from_iter(functions).join(" + ")))?;
            }
        }
        let none = if pool.instances.is_empty() { " none" } else { "" };
        ctx.print_line(&format!("  Instances:{none}"))?;
        pool.instances.iter().try_for_each(|name| ctx.print_line(&format!("    {name}")))?;
    }
    Ok(())
}
