//! Spreads handshakes over time, so that a reconnect storm leaves the thread time for messages.

use std::collections::VecDeque;
use std::time::Duration;

use gantry_wire::{BootId, NodeId};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::limits::{HANDSHAKE_WINDOW, HANDSHAKES_PER_WINDOW};

/// A queue that lets [`HANDSHAKES_PER_WINDOW`] handshakes start per [`HANDSHAKE_WINDOW`]. It counts
/// starts rather than running handshakes, so a peer that stalls holds nobody up.
#[derive(Default)]
pub(super) struct Pacer {
    /// The most recent starts, oldest first. The mutex is fair, so it is also the queue.
    starts: Mutex<VecDeque<Instant>>,
}

impl Pacer {
    /// Waits until another handshake may start.
    pub(super) async fn wait_for_turn(&self) {
        let mut starts = self.starts.lock().await;
        if starts.len() == HANDSHAKES_PER_WINDOW {
            let due = starts[0] + HANDSHAKE_WINDOW;
            if due > Instant::now() {
                sleep_until(due).await;
            }
            starts.pop_front();
        }
        starts.push_back(Instant::now());
    }
}

/// Shortens `backoff` by up to half, so that dials that failed together are not repeated together.
/// Both ids are random, so each process gets another fraction for each peer.
pub(super) fn with_jitter(backoff: Duration, boot: BootId, peer: NodeId) -> Duration {
    let random = boot.0.as_bytes()[15] ^ peer.0.as_bytes()[15];
    backoff - backoff * u32::from(random) / 512
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_one_burst_starts_per_window() {
        let pacer = Pacer::default();
        let began = Instant::now();
        for n in 0..3 * HANDSHAKES_PER_WINDOW {
            pacer.wait_for_turn().await;
            let window = began.elapsed().as_millis() / HANDSHAKE_WINDOW.as_millis();
            assert_eq!(window, (n / HANDSHAKES_PER_WINDOW) as u128);
        }
    }

    #[test]
    fn processes_redial_at_different_times() {
        let backoff = Duration::from_millis(512);
        let peer = NodeId(Uuid::nil());
        let delays = [0, 100, 255].map(|n| with_jitter(backoff, BootId(Uuid::from_u128(n)), peer));
        assert_eq!(delays, [512, 412, 257].map(Duration::from_millis));
    }
}
