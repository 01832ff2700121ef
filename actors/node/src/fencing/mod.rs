//! The node's part of fencing: it holds a lease that its watchdog enforces, and announces when it
//! is about to fall silent. `docs/design/fencing.md` explains the protocol.
//!
//! *Invariant: while the log may have an armed lease for this node, either its watchdog runs, or it
//! has no guest and starts none.*

mod absence;
mod freezes;
mod lease;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gantry_host::watchdog::{WATCHDOG_MARKER_FILE, Watchdog};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::lease::WatchdogTimeout;
use gantry_model::rpc::facts::Fact;
use gantry_model::verify::{Code, Problem};
use gantry_wire::ErrorChain;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

pub use self::absence::MIGRATIONS_TIMEOUT;
pub(crate) use self::absence::announce;
use self::freezes::FreezeDetector;
pub(crate) use self::freezes::{run_while_awaited, watch_for_freezes};
pub(crate) use self::lease::start_renewals;
use crate::env::NodeEnv;

/// How long the start of a guest waits for the lease. A lower value fails starts during a change of
/// the master; a higher one keeps an operator waiting when there is none.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a watchdog that has failed is left alone. Each new attempt costs two log entries.
const FAILURE_PAUSE: Duration = Duration::from_secs(300);

/// What the task that renews the lease shares with the rest of the node.
pub(crate) struct NodeFencing {
    env: Arc<NodeEnv>,
    watchdog: Arc<dyn Watchdog>,
    /// False while the master may rely on a watchdog that is not known to run.
    may_start_guests: watch::Sender<bool>,
    /// When and why the watchdog last failed.
    failure: Mutex<Option<(Instant, String)>>,
    /// Held by the task, so that there is at most one.
    renewing: Arc<tokio::sync::Mutex<()>>,
    /// Whether this run of the daemon has been pinged, so that its silence could get it fenced.
    is_monitored: AtomicBool,
    is_host_shutting_down: AtomicBool,
    freezes: FreezeDetector,
}

impl NodeFencing {
    pub(crate) fn new(env: Arc<NodeEnv>, watchdog: Arc<dyn Watchdog>) -> Self {
        Self {
            env,
            may_start_guests: watch::Sender::new(!watchdog.has_marker()),
            watchdog,
            failure: Mutex::new(None),
            renewing: Arc::default(),
            is_monitored: AtomicBool::new(false),
            is_host_shutting_down: AtomicBool::new(false),
            freezes: FreezeDetector::new(),
        }
    }

    /// Whether the log may have a lease for this node.
    pub(crate) fn may_hold_lease(&self) -> bool {
        self.watchdog.has_marker()
    }

    pub(crate) fn record_ping(&self) {
        self.is_monitored.store(true, Ordering::Relaxed);
    }

    /// Whether the guests are being stopped together with the machine.
    pub(crate) fn is_host_shutting_down(&self) -> bool {
        self.is_host_shutting_down.load(Ordering::Acquire)
    }

    /// Waits until the task has ended, because the lease is released or the node is closing.
    pub(crate) async fn wait_for_renewals_to_end(&self) {
        drop(self.renewing.lock().await);
    }

    /// Answers `FactQuery::Watchdog`.
    pub(crate) fn test_watchdog(&self, timeout: WatchdogTimeout) -> Fact {
        match self.watchdog.test(timeout.duration()) {
            Ok(()) => {
                *self.failure.lock() = None;
                Fact::Watchdog
            }
            Err(error) => Fact::No { reason: ErrorChain(&error).to_string() },
        }
    }

    /// The finding of `verify` if the watchdog is unusable.
    pub(crate) fn find_problem(&self) -> Option<Problem> {
        let reason = match self.watchdog.check() {
            Ok(()) => self.failure.lock().as_ref()?.1.clone(),
            Err(error) => ErrorChain(&error).to_string(),
        };
        let text = format!("its watchdog cannot fence it: {reason}");
        let fix = "`wdctl` shows the device; Gantry tries again within five minutes";
        Some(Problem::new(Code::NodeWatchdog, text, fix.to_owned()))
    }

    fn is_watchdog_broken(&self) -> bool {
        let failed_at = self.failure.lock().as_ref().map(|(at, _)| *at);
        failed_at.is_some_and(|at| at.elapsed() < FAILURE_PAUSE) || self.watchdog.check().is_err()
    }
}

/// Waits until a guest may start here. The caller must be counted by [`NodeEnv::track_call`].
pub(crate) async fn admit_guest(fencing: &NodeFencing) -> Result<(), Fault> {
    if fencing.is_host_shutting_down() {
        return Err(Fault::new(FaultCode::WrongState, "the machine is shutting down"));
    }
    let mut may_start = fencing.may_start_guests.subscribe();
    let waiting = async { may_start.wait_for(|may_start| *may_start).await.is_ok() };
    if tokio::time::timeout(START_TIMEOUT, waiting).await == Ok(true) {
        return Ok(());
    }
    let text = format!(
        "this node cannot renew its watchdog lease, so a master could start its instances \
         elsewhere; if the other voting nodes are off and stay off, remove {}",
        fencing.env.state_dir.join(WATCHDOG_MARKER_FILE).display()
    );
    Err(Fault::new(FaultCode::WrongState, text))
}
