//! `gantry gateway collect`, also available as `mon-collector`.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::config::COLLECTORS;

/// Print the report of one collector of the monitoring agent, as JSON
///
/// It needs the daemon of this node, but no gateway.
///
/// Example: gantry gateway collect diskstats
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the collector
    #[arg(value_parser = COLLECTORS)]
    collector: String,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let report = ctx.machine.clone().run_collector(client, args.collector).await?;
    ctx.print_line(&report.to_string())?;
    ctx.set_document(report);
    Ok(())
}
