//! Notices a migration that will never end, because its guest writes as fast as memory is sent.

use std::time::Duration;

use gantry_model::rpc::calls::MigrationLimits;
use tokio::time::Instant;

use crate::kvm::qmp::migration::MigrationInfo;

/// A migration is given up after this long and this many passes over the changed memory without
/// coming closer to its end. Lower values give up during a short burst of work; higher ones keep
/// the guest slow and the network busy for longer.
const PATIENCE: Duration = Duration::from_secs(60);
const PASSES_MAX: u64 = 10;

/// The closest that a migration has come to its end.
pub(super) struct Convergence {
    shortest_pause_ms: u64,
    throttle_percent: u64,
    pass: u64,
    at: Instant,
}

impl Convergence {
    pub(super) fn new(now: Instant) -> Self {
        Self { shortest_pause_ms: u64::MAX, throttle_percent: 0, pass: 0, at: now }
    }

    /// Takes the state of an active migration. Returns whether to give it up.
    pub(super) fn is_hopeless(&mut self, info: &MigrationInfo, now: Instant) -> bool {
        let pass = info.ram.dirty_sync_count;
        // During the first pass, QEMU reports the limit instead of an estimate.
        let pause_ms = if pass > 1 { info.expected_downtime } else { u64::MAX };
        let is_shorter = pause_ms < self.shortest_pause_ms / 10 * 9;
        if is_shorter || info.cpu_throttle_percentage > self.throttle_percent {
            *self = Self {
                shortest_pause_ms: pause_ms.min(self.shortest_pause_ms),
                throttle_percent: info.cpu_throttle_percentage.max(self.throttle_percent),
                pass,
                at: now,
            };
        }
        pass >= self.pass + PASSES_MAX && now - self.at >= PATIENCE
    }
}

/// Says why a migration is given up, and what helps.
pub(super) fn explain(info: &MigrationInfo, limits: MigrationLimits) -> String {
    let written = (info.ram.dirty_pages_rate * info.ram.page_size) >> 20;
    let sent = info.ram.mbps * 1e6 / f64::from(8 << 20);
    let (throttled, advice) = match info.cpu_throttle_percentage {
        0 if !limits.throttles => (String::new(), "auto-converge or postcopy-ram"),
        percent => (format!(", although it is slowed down by {percent} %"), "postcopy-ram"),
    };
    format!(
        "the guest changes {written} MiB of its memory per second{throttled}, and {sent:.0} MiB \
         per second are sent. It would be paused for {} ms, and migration_downtime allows {} ms. \
         It keeps running here; raise that parameter or the bandwidth, set migration_caps to \
         {advice}, or use --non-live",
        info.expected_downtime, limits.downtime.0
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn info(pass: u64, pause_ms: u64, throttle: u64) -> MigrationInfo {
        let ram = json!({"transferred": 0, "remaining": 0, "total": 0, "dirty-sync-count": pass});
        let info =
            json!({"expected-downtime": pause_ms, "cpu-throttle-percentage": throttle, "ram": ram});
        serde_json::from_value(info).expect("valid")
    }

    /// The second at which a migration with this state in each second is given up.
    fn given_up_at(state: impl Fn(u64) -> MigrationInfo) -> Option<u64> {
        let start = Instant::now();
        let mut convergence = Convergence::new(start);
        (0..1000).find(|n| convergence.is_hopeless(&state(*n), start + Duration::from_secs(*n)))
    }

    #[test]
    fn a_guest_that_keeps_up_with_the_network_is_given_up_after_a_minute() {
        assert_eq!(given_up_at(|second| info(second, 500 + second % 7, 0)), Some(62));
    }

    #[test]
    fn long_passes_are_waited_for() {
        assert_eq!(given_up_at(|second| info(1 + second / 200, 500, 0)), None);
    }

    #[test]
    fn throttling_gets_its_chance() {
        assert_eq!(given_up_at(|second| info(second, 500, (second / 10 * 10).min(99))), Some(160));
    }
}
