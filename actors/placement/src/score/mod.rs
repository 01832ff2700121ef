//! The cluster score, which measures imbalance and rule violations. Lower is better.
//!
//! The score is a weighted sum of [`METRICS`]. Most are standard deviations over the online nodes;
//! the others count violations. [`Balance`] computes the exact score, bit for bit as Ganeti's
//! htools do, in time linear in the number of nodes. `ScoreEstimator` estimates the effect of a
//! change in constant time, to about one millionth, and so selects the few changes that are scored
//! exactly.

mod balance;
mod estimator;
mod exclusions;
mod footprint;
mod lower_bound;
mod metrics;
mod optimum;
mod running;
mod statistics;
#[cfg(test)]
mod tests;

pub use balance::Balance;
pub(crate) use estimator::{Finalists, HalfDelta, Moments, NodeDelta, ScoreEstimator, TOLERANCE};
pub(crate) use footprint::{Estimate, Footprint, NodeRef};
pub use lower_bound::score_lower_bound;
pub(crate) use metrics::{
    DISTINCT_LANES_PER_HALF, LANES_PER_HALF, Lanes, free_disk, free_memory, lane_factors,
};
pub use metrics::{METRICS, Metric, N_METRICS};
pub use optimum::unavoidable_n1_score;
pub(crate) use running::RunningScore;
pub(crate) use statistics::Statistics;
