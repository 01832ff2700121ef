//! Holds back the answer to a call until the master has the report of its effect.
//!
//! Answers and reports travel separately. Without this, a list right after a successful start could
//! still show the instance as down.

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::oneshot;

/// The wait normally takes one query of the hypervisor and one round trip. With a lower limit, the
/// jobs of a busy node would end before their reports; a higher one delays them if a guest hangs.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(2);

/// Accompanies the news of a guest from actor to actor. Dropping it ends the wait, so an actor that
/// fails holds back nothing.
#[derive(Debug)]
pub(crate) struct ReportWaiter {
    _sender: oneshot::Sender<Infallible>,
}

/// The other end of a [`ReportWaiter`].
pub(crate) struct PendingReport(oneshot::Receiver<Infallible>);

impl PendingReport {
    pub(crate) fn new() -> (Self, ReportWaiter) {
        let (sender, receiver) = oneshot::channel();
        (Self(receiver), ReportWaiter { _sender: sender })
    }

    pub(crate) async fn wait(self) {
        if tokio::time::timeout(REPORT_WAIT_MAX, self.0).await.is_err() {
            tracing::info!("answering a call before the master has the guest's new state");
        }
    }
}
