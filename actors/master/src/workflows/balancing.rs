//! Starts a workflow that balances the cluster when its schedule is due.

use std::time::Duration;

use gantry_model::errors::Fault;
use gantry_model::messages::StartWorkflow;
use gantry_model::reasons::Reason;
use gantry_model::units::Timestamp;
use gantry_model::workflows::{JobDefaults, WorkflowSpec};
use gantry_ops::workflows::{is_balancing_due, plan_scheduled_balancing};
use gantry_runtime::Context;
use gantry_wire::RequestId;

use super::WorkflowActor;
use super::driver::Driver;

/// How often the schedule is read. Its times are whole minutes.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

impl WorkflowActor {
    /// Starts a round for each time after `since`. A new master does not make up for a round that
    /// its predecessor has missed, because guests should only move at the chosen times.
    pub(super) fn watch_balance_schedule(since: Timestamp, ctx: &mut Context<Self>) {
        ctx.after(POLL_INTERVAL, move |actor, ctx| {
            let now = actor.driver.context.now();
            let is_due = is_balancing_due(&actor.driver.context.state(), since, now);
            // `verify` reports a schedule that cannot be read.
            if !is_due.unwrap_or(false) {
                return Self::watch_balance_schedule(now, ctx);
            }
            let request = RequestId(ctx.system().platform().random_uuid());
            ctx.spawn_then(actor.driver.clone().balance(request), move |actor, started, ctx| {
                if let Err(fault) = started {
                    tracing::warn!(fault = fault.one_line(), "scheduled balancing did not start");
                }
                actor.start_drivers(ctx);
                Self::watch_balance_schedule(now, ctx);
            });
        })
        .detach();
    }
}

impl Driver {
    async fn balance(self, request: RequestId) -> Result<(), Fault> {
        let Some(plan) = self.compute(None, plan_scheduled_balancing).await?? else {
            tracing::info!("scheduled balancing moves nothing in this round");
            return Ok(());
        };
        let reason = Reason::new(
            "gantry:balance-schedule",
            "the schedule of the cluster",
            self.context.now(),
        );
        let job_defaults = JobDefaults { reason: vec![reason], ..JobDefaults::default() };
        let spec = WorkflowSpec::Moves(plan);
        self.start(StartWorkflow { request, spec, job_defaults, commands: Vec::new() })
            .await
            .map(drop)
    }
}
