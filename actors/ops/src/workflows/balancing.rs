//! Decides when the cluster's schedule starts a balancing, and what that moves.

use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::schedule::ScheduleError;
use gantry_model::units::Timestamp;
use gantry_model::workflows::MovePlan;

use super::StepInput;
use crate::steps::allocator::balancer::plan_balancing;
use crate::steps::departures::Reports;

/// Whether the schedule has a time after `since`, and not after `now`.
///
/// # Errors
/// If this version cannot read the schedule or its time zone.
pub fn is_balancing_due(
    state: &ClusterState,
    since: Timestamp,
    now: Timestamp,
) -> Result<bool, ScheduleError> {
    let Some(settings) = state.cluster.as_ref().map(|cluster| &cluster.settings) else {
        return Ok(false);
    };
    let Some(schedule) = &settings.balance_schedule else { return Ok(false) };
    let time_zone = settings.balance_time_zone.clone().unwrap_or_default();
    Ok(schedule.next_after(since, &time_zone)? <= now)
}

/// Returns the moves of a round that is due; `None` if there are none, or an operator is at work.
///
/// # Errors
/// If the cluster cannot be described to the balancer.
pub fn plan_scheduled_balancing(input: &StepInput) -> Result<Option<MovePlan>, Fault> {
    let StepInput { state, observed, now, .. } = input;
    let is_held_back = state.watcher_pause(*now).is_some()
        || state.cluster.as_ref().is_none_or(|cluster| cluster.settings.queue_drained)
        || state.workflows.values().any(|record| !record.status.is_final());
    if is_held_back {
        return Ok(None);
    }
    let plan = plan_balancing(state, Reports::Observed(observed))?;
    Ok(Some(plan).filter(|plan| !plan.sets.is_empty()))
}
