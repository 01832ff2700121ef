//! Tests of the certificate renewal schedule.

use futures_util::FutureExt;
use gantry_model::errors::FaultCode;
use gantry_runtime::simulate;
use parking_lot::Mutex;

use super::*;

const DAY_S: u64 = 24 * 3600;

/// A real certificate lives for a year, in which a daemon wakes up more than a million times.
const LIFETIME_DAYS: u64 = 9;

fn lifetime(from_unix_s: u64) -> CertificateLifetime {
    CertificateLifetime {
        not_before_unix_s: from_unix_s,
        not_after_unix_s: from_unix_s + LIFETIME_DAYS * DAY_S,
    }
}

#[test]
fn a_certificate_is_due_after_two_thirds_of_its_life_or_when_another_authority_signs() {
    let lifetime = lifetime(1_000);
    let two_thirds = 1_000 + LIFETIME_DAYS * DAY_S / 3 * 2;
    assert_eq!(RenewalDue::evaluate(lifetime, true, two_thirds - 1), RenewalDue::No);
    assert_eq!(RenewalDue::evaluate(lifetime, true, two_thirds), RenewalDue::Age);
    assert_eq!(RenewalDue::evaluate(lifetime, false, 1_000), RenewalDue::Authority);
}

/// A fake node with a certificate on the simulated clock, and a master that may be unreachable.
struct FakeNode {
    platform: Platform,
    state: Mutex<State>,
}

struct State {
    lifetime: CertificateLifetime,
    renewed_at: Vec<u64>,
    n_checks: u64,
    unreachable_until: u64,
}

impl FakeNode {
    fn new() -> Self {
        let platform = Platform::simulated(3);
        let now = platform.clock().wall().as_secs();
        let state = State {
            lifetime: lifetime(now),
            renewed_at: Vec::new(),
            n_checks: 0,
            unreachable_until: 0,
        };
        Self { platform, state: Mutex::new(state) }
    }

    fn now(&self) -> u64 {
        self.platform.clock().wall().as_secs()
    }

    fn with_state<T>(&self, action: impl FnOnce(&mut State) -> T) -> T {
        action(&mut self.state.lock())
    }

    async fn run_for(&self, check_now: &Notify, time: Duration) {
        let (_stop_tx, stop) = watch::channel(false);
        let renewal = run_renewal(self, &self.platform, check_now, stop);
        drop(tokio::time::timeout(time, renewal).await);
    }
}

impl Renewer for FakeNode {
    fn check(&self) -> BoxFuture<'_, Result<CheckOutcome, Fault>> {
        let now = self.now();
        let outcome = self.with_state(|state| {
            state.n_checks += 1;
            if now < state.unreachable_until {
                return Err(Fault::new(FaultCode::NotDelivered, "no master"));
            }
            if RenewalDue::evaluate(state.lifetime, true, now) == RenewalDue::No {
                return Ok(CheckOutcome::UpToDate);
            }
            state.lifetime = lifetime(now);
            state.renewed_at.push(now);
            Ok(CheckOutcome::Changed)
        });
        async move { outcome }.boxed()
    }

    fn remaining_lifetime(&self) -> Duration {
        let expiry = self.with_state(|state| state.lifetime.not_after_unix_s);
        Duration::from_secs(expiry.saturating_sub(self.now()))
    }
}

fn days(days: u64) -> Duration {
    Duration::from_secs(days * DAY_S)
}

#[test]
fn a_node_renews_in_time_repeatedly() {
    simulate(async {
        let node = FakeNode::new();
        let started_at = node.now();
        node.run_for(&Notify::new(), days(3 * LIFETIME_DAYS)).await;
        let renewed_at = node.with_state(|state| state.renewed_at.clone());
        assert_eq!(renewed_at.len(), 4, "each after two thirds of its life: {renewed_at:?}");
        let due = LIFETIME_DAYS * DAY_S / 3 * 2;
        let first = renewed_at[0] - started_at;
        assert!((due..=due + CHECK_INTERVAL.as_secs()).contains(&first), "{first}");
    });
}

#[test]
fn a_node_without_a_master_retries_with_backoff() {
    simulate(async {
        let node = FakeNode::new();
        let back_at = node.now() + LIFETIME_DAYS * DAY_S - DAY_S;
        node.with_state(|state| state.unreachable_until = back_at);
        node.run_for(&Notify::new(), days(LIFETIME_DAYS)).await;
        let (n_checks, renewed_at) =
            node.with_state(|state| (state.n_checks, state.renewed_at.clone()));
        assert_eq!(renewed_at.len(), 1, "on the last day");
        assert!(
            renewed_at[0] < back_at + RETRY_DELAY_MAX.as_secs(),
            "soon after the master was back"
        );
        let checks_max = LIFETIME_DAYS * DAY_S / (RETRY_DELAY_MAX.as_secs() * 8 / 10) + 100;
        assert!(n_checks <= checks_max, "{n_checks} checks, at most {checks_max}");
    });
}

#[test]
fn a_notification_triggers_an_immediate_check() {
    simulate(async {
        let node = FakeNode::new();
        let check_now = Notify::new();
        node.run_for(&check_now, Duration::from_secs(60)).await;
        assert_eq!(node.with_state(|state| state.n_checks), 1);
        check_now.notify_one();
        node.run_for(&check_now, Duration::from_secs(60)).await;
        assert_eq!(
            node.with_state(|state| state.n_checks),
            3,
            "at each start, and for the notification"
        );
    });
}

#[test]
fn a_notification_resets_the_backoff() {
    simulate(async {
        let node = FakeNode::new();
        let check_now = Notify::new();
        let back_at = node.now() + LIFETIME_DAYS * DAY_S - DAY_S;
        node.with_state(|state| state.unreachable_until = back_at);
        let too_early = async {
            tokio::time::sleep(Duration::from_secs(back_at - node.now() - 1)).await;
            check_now.notify_one();
        };
        tokio::join!(node.run_for(&check_now, days(LIFETIME_DAYS)), too_early);
        let renewed_at = node.with_state(|state| state.renewed_at[0]);
        assert!(
            renewed_at <= back_at + 4 * RETRY_DELAY_MIN.as_secs().max(1),
            "{}",
            renewed_at - back_at
        );
    });
}
