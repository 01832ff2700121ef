//! Schedules certificate checks and decides when a certificate is due for renewal.
//!
//! A daemon checks at its start, whenever the connection to the master comes up (it may have missed
//! a rotation), and periodically. A [`Renewer`] does the actual work with files, keys and messages.

use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_link::identity::CertificateLifetime;
use gantry_model::errors::Fault;
use gantry_runtime::Platform;
use tokio::sync::{Notify, watch};

use crate::assembly::wait_until_set;

/// Interval of the periodic check. Certificates are valid for a year and due four months before
/// they expire, so days would do. A shorter interval adds needless requests; a longer one leaves
/// fewer attempts if the clock jumps or the master is unreachable.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(6 * 3600);

/// Initial delay before checking again after a failure or a change. A shorter one would hammer a
/// master that is restarting.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(200);

/// Maximum delay between attempts. A longer one delays a node that missed a rotation and came back
/// before the master; a shorter one adds noise to the log.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(300);

/// How often a daemon checks whether its certificate has expired, as it can when the clock jumps.
/// A higher value keeps the node out of the cluster for longer.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(20);

/// Failed renewals are logged as warnings once less than this remains of the certificate's
/// lifetime. By then, half of the four-month renewal period has passed.
pub(crate) const EXPIRY_WARNING: Duration = Duration::from_secs(60 * 24 * 3600);

/// The random share of each delay, so that nodes that started together do not stay in lockstep.
const JITTER_PERCENT: u64 = 20;

/// Whether a certificate is due for renewal, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RenewalDue {
    No,
    /// Two thirds of its lifetime have passed.
    Age,
    /// It was not issued by the current signing CA.
    Authority,
    /// The node was demoted, and is a master candidate again.
    Revoked,
}

impl RenewalDue {
    /// Decides from the certificate's lifetime and issuer. Never returns `Revoked`.
    pub(crate) fn evaluate(
        lifetime: CertificateLifetime,
        is_from_signing_ca: bool,
        now_unix_s: u64,
    ) -> Self {
        if !is_from_signing_ca {
            Self::Authority
        } else if lifetime.is_renewal_due(now_unix_s) {
            Self::Age
        } else {
            Self::No
        }
    }
}

/// The outcome of a certificate check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckOutcome {
    UpToDate,
    /// A certificate or the CA bundle was replaced, so another check should follow.
    Changed,
}

/// Checks and renews the certificates of a node.
pub(crate) trait Renewer: Send + Sync {
    /// Checks the certificates and renews those that are due.
    fn check(&self) -> BoxFuture<'_, Result<CheckOutcome, Fault>>;

    /// The remaining lifetime of the node's own certificate; zero if it has expired.
    fn remaining_lifetime(&self) -> Duration;
}

/// Checks immediately and then periodically, until `stop` is set. `check_now` triggers an early
/// check.
pub(crate) async fn run_renewal(
    renewer: &dyn Renewer,
    platform: &Platform,
    check_now: &Notify,
    mut stop: watch::Receiver<bool>,
) {
    let mut backoff = RETRY_DELAY_MIN;
    loop {
        let outcome = tokio::select! {
            biased;
            () = wait_until_set(&mut stop) => return,
            outcome = renewer.check() => outcome,
        };
        let wait = match outcome {
            Ok(CheckOutcome::UpToDate) => {
                backoff = RETRY_DELAY_MIN;
                CHECK_INTERVAL
            }
            Ok(CheckOutcome::Changed) | Err(_) => {
                let wait = backoff;
                backoff = (backoff * 2).min(RETRY_DELAY_MAX);
                wait
            }
        };
        if let Err(fault) = outcome {
            log_failure(&fault, renewer.remaining_lifetime());
        }
        tokio::select! {
            biased;
            () = wait_until_set(&mut stop) => return,
            // The cause of the earlier failures may be gone, so reset the backoff.
            () = check_now.notified() => backoff = RETRY_DELAY_MIN,
            () = platform.clock().sleep(apply_jitter(wait, platform)) => {}
            () = wait_for_expiry(renewer, platform) => {}
        }
    }
}

/// Waits until the node's certificate expires. Never returns if it has expired already.
async fn wait_for_expiry(renewer: &dyn Renewer, platform: &Platform) {
    if renewer.remaining_lifetime().is_zero() {
        return std::future::pending().await;
    }
    while !renewer.remaining_lifetime().is_zero() {
        platform.clock().sleep(EXPIRY_CHECK_INTERVAL).await;
    }
}

fn log_failure(fault: &Fault, remaining: Duration) {
    let fault = fault.one_line();
    let days = remaining.as_secs() / (24 * 3600);
    if remaining.is_zero() {
        tracing::error!(fault, "the certificate of this node has expired and cannot be renewed");
    } else if remaining < EXPIRY_WARNING {
        tracing::warn!(
            fault,
            days,
            "the certificate of this node will expire and has not been renewed"
        );
    } else {
        tracing::debug!(fault, days, "certificates could not be checked");
    }
}

/// Shortens `wait` by a random amount of up to [`JITTER_PERCENT`].
fn apply_jitter(wait: Duration, platform: &Platform) -> Duration {
    let percent = platform.random_u64() % (JITTER_PERCENT + 1);
    wait.mul_f64(1.0 - percent as f64 / 100.0)
}

#[cfg(test)]
mod tests;
