//! Reads load data from Ganeti's monitoring daemons (`--mond`).

use std::path::PathBuf;

use clap::ValueHint;
use futures_util::{StreamExt as _, stream};
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_placement::cluster::PrepareOptions;
use gantry_placement::description::Description;
use gantry_placement::monitoring::{Collector, Report, read, read_file};

use super::http::get;
use super::keys::YesNo;
use super::source::read_bytes;
use crate::output::error;

/// The port on which monitoring daemons listen.
const PORT: u16 = 1815;

/// Maximum number of parallel requests. Daemons reply in milliseconds, so more would not help.
const PARALLEL_REQUESTS_MAX: usize = 32;

/// Options for reading load data from the monitoring daemons.
#[derive(Clone, Debug, Default, clap::Args)]
pub(super) struct MonitoringArgs {
    /// Ask the monitoring daemons of Ganeti's nodes for the CPU load
    #[arg(
        long, value_name = "yes|no", value_enum,
        num_args = 0..=1, require_equals = true, default_missing_value = "yes"
    )]
    mond: Option<YesNo>,
    /// With --mond, read the answers from this file
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    mond_data: Option<PathBuf>,
    /// With --mond, also ask for the load of each instance (Xen only)
    #[arg(long)]
    mond_xen: bool,
    /// With --mond, fail if data is missing
    #[arg(long)]
    exit_on_missing_mond_data: bool,
}

impl MonitoringArgs {
    pub(super) async fn apply_to(
        &self,
        ctx: &mut Context<'_>,
        description: &Description,
        preparation: &mut PrepareOptions,
    ) -> Result<(), CommandError> {
        if self.mond != Some(YesNo::Yes) || preparation.ignore_utilisation {
            return Ok(());
        }
        let collector = if self.mond_xen { Collector::XenInstances } else { Collector::Nodes };
        let reports = match &self.mond_data {
            None => fetch_reports(ctx, description, collector).await?,
            Some(path) => {
                let mut reports = read_file(&read_bytes(path)?, collector).map_err(|reason| {
                    error(format_args!("can't parse MonD data: {}: {reason}", path.display()))
                })?;
                description.nodes.iter().map(|node| reports.remove(&node.name)).collect()
            }
        };
        match collector.extract_loads(description, &reports) {
            Ok(loads) => preparation.cpu_loads = loads,
            Err(reason) => {
                ctx.warn(&reason.to_string())?;
                if self.exit_on_missing_mond_data {
                    return Err(error("Not all required data available"));
                }
            }
        }
        Ok(())
    }
}

/// Fetches a report from the monitoring daemon of each node.
async fn fetch_reports(
    ctx: &mut Context<'_>,
    description: &Description,
    collector: Collector,
) -> Result<Vec<Option<Report>>, CommandError> {
    let path = format!("/1/report/default/{}", collector.name());
    let fetch_report = |name: String| {
        let path = path.clone();
        async move {
            let answer = get(&format!("http://{name}:{PORT}"), &path).await;
            let report = answer.ok().and_then(|answer| read(&answer).ok());
            (name, report)
        }
    };
    let names: Vec<String> = description.nodes.iter().map(|node| node.name.clone()).collect();
    let answers = stream::iter(names).map(fetch_report).buffered(PARALLEL_REQUESTS_MAX);
    let answers: Vec<(String, Option<Report>)> = answers.collect().await;
    for (name, _) in answers.iter().filter(|(_, report)| report.is_none()) {
        let collector = collector.name();
        ctx.warn(&format!("Failed to contact node's {name} MonD for DC {collector}"))?;
    }
    Ok(answers.into_iter().map(|(_, report)| report).collect())
}
