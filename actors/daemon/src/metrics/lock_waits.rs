//! Lock wait times as a Prometheus histogram.
//!
//! The library's histogram counts observations itself, but the master has already counted them.

use std::fmt;
use std::time::Duration;

use gantry_master::LockWaitsSnapshot;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use super::page::add_gauge;

/// Registers the wait times since the daemon started and the current lock counts.
pub(super) fn register_metrics(stats: &LockWaitsSnapshot, registry: &mut Registry) {
    let histogram = WaitHistogram(stats.clone());
    let help = "Time that jobs waited for locks while this node was the master";
    registry.register("lock_wait_seconds", help, histogram);
    add_gauge(registry, "lock_waiters", "Jobs currently waiting for locks", stats.waiting);
    let help = "Locks currently held on the master, counted once per job";
    add_gauge(registry, "locks_granted", help, stats.held);
}

#[derive(Debug)]
struct WaitHistogram(LockWaitsSnapshot);

impl EncodeMetric for WaitHistogram {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> Result<(), fmt::Error> {
        let upper_bound =
            |bound: Option<Duration>| bound.map_or(f64::INFINITY, |bound| bound.as_secs_f64());
        let buckets: Vec<(f64, u64)> =
            self.0.grants.iter().map(|(bound, count)| (upper_bound(*bound), *count)).collect();
        let count = buckets.iter().map(|(_, count)| count).sum();
        let sum = self.0.waited.as_secs_f64();
        encoder.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode;

    use super::*;

    #[test]
    fn the_buckets_add_up_to_the_count() {
        let stats = LockWaitsSnapshot {
            grants: vec![
                (Some(Duration::from_millis(1)), 5),
                (Some(Duration::from_secs(1)), 2),
                (None, 1),
            ],
            waited: Duration::from_millis(4_500),
            waiting: 3,
            held: 7,
        };
        let mut registry = Registry::with_prefix("gantry");
        register_metrics(&stats, &mut registry);
        let mut text = String::new();
        encode(&mut text, &registry).expect("written");
        for line in [
            "# TYPE gantry_lock_wait_seconds histogram",
            "gantry_lock_wait_seconds_bucket{le=\"0.001\"} 5",
            "gantry_lock_wait_seconds_bucket{le=\"1.0\"} 7",
            "gantry_lock_wait_seconds_bucket{le=\"+Inf\"} 8",
            "gantry_lock_wait_seconds_count 8",
            "gantry_lock_wait_seconds_sum 4.5",
            "gantry_lock_waiters 3",
            "gantry_locks_granted 7",
        ] {
            assert!(text.lines().any(|actual| actual == line), "{line}: {text}");
        }
    }
}
