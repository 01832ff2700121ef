//! The options and the plan that `node maintain` and `cluster maintain` share.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::output::table::{Column, format_table};
use gantry_model::workflows::{DepartureRules, PlannedDeparture, StopPolicy};
use serde_json::{Value, json};

/// What may be done to empty a node.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct DepartureArgs {
    /// Restart guests that cannot move live on another node, or else shut them down meanwhile
    #[arg(long)]
    stop_instances: bool,
    /// Suspend KVM guests that cannot move live to disk, instead of restarting or stopping them
    #[arg(long)]
    suspend_instances: bool,
    /// Also shut down guests with local disks instead of copying these; implies --stop-instances
    #[arg(long)]
    no_disk_copies: bool,
    /// If no better node has room, accept violations of exclusion tags, N+1 and policy ratios
    #[arg(long)]
    ignore_soft_errors: bool,
}

impl DepartureArgs {
    pub(crate) fn rules(&self) -> DepartureRules {
        let stops = match (self.no_disk_copies, self.stop_instances) {
            (true, _) => StopPolicy::AvoidCopies,
            (false, true) => StopPolicy::IfNeeded,
            (false, false) => StopPolicy::Never,
        };
        DepartureRules {
            stops,
            suspends: self.suspend_instances,
            ignore_soft_errors: self.ignore_soft_errors,
        }
    }
}

pub(crate) fn print_departures(
    ctx: &mut Context<'_>,
    plan: &[&PlannedDeparture],
) -> Result<(), CommandError> {
    let row = |PlannedDeparture { instance, departure, duration, .. }: &PlannedDeparture| {
        let target = departure.target();
        vec![
            instance.to_string(),
            departure.summary(),
            target.map_or_else(|| "-".to_owned(), ToString::to_string),
            target.map_or_else(|| "-".to_owned(), |_| format!("{} s", duration.seconds())),
            departure.remark().unwrap_or_default(),
        ]
    };
    let rows: Vec<Vec<String>> = plan.iter().copied().map(row).collect();
    let columns = [
        Column::left("Instance"),
        Column::left("Plan"),
        Column::left("To"),
        Column::right("Time"),
        Column::left("Remark"),
    ];
    format_table(&columns, &rows, true, None).iter().try_for_each(|line| ctx.print_message(line))
}

/// The plan for `--json`.
pub(crate) fn to_document(plan: &[PlannedDeparture]) -> Value {
    let entry = |PlannedDeparture { instance, departure, duration, .. }: &PlannedDeparture| {
        json!({
            "instance": instance,
            "how": departure.summary(),
            "node": departure.target(),
            "seconds": duration.seconds(),
            "remark": departure.remark(),
        })
    };
    plan.iter().map(entry).collect()
}
