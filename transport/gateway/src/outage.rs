//! Detects outages of the master.
//!
//! The client waits half a minute for a master, which bridges an election or a restart. During a
//! longer outage, browsers and monitoring systems need an immediate error instead.

use std::sync::Arc;
use std::time::Duration;

use gantry_client::ATTEMPT_TIMEOUT;
use gantry_model::messages::{QueryStamp, cluster_path};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::Gateway;
use crate::response::{ApiError, ApiResult};

/// How long the master may be unreachable before that counts as an outage. A lower value rejects
/// requests during an election. With a higher value, Prometheus times out first.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Holds the error message once the master has been unreachable for longer than [`GRACE_PERIOD`].
#[derive(Clone, Default)]
pub(crate) struct Outage(watch::Sender<Option<String>>);

impl Outage {
    pub(crate) fn check(&self) -> ApiResult<()> {
        match self.0.borrow().as_ref() {
            Some(reason) => Err(ApiError::unavailable(reason)),
            None => Ok(()),
        }
    }

    /// Waits until there is an outage.
    pub(crate) async fn wait_for_outage(&self) -> ApiError {
        let mut state = self.0.subscribe();
        let reason = state.wait_for(Option::is_some).await.ok().and_then(|current| current.clone());
        ApiError::unavailable(reason.unwrap_or_default())
    }
}

pub(crate) async fn watch(gateway: Arc<Gateway>) {
    let mut last_reached = Instant::now();
    loop {
        sleep(PROBE_INTERVAL).await;
        let probe = async {
            Ok(gateway.client.ask(&cluster_path(), &QueryStamp {}, ATTEMPT_TIMEOUT).await??)
        };
        // A slow master does not count as an outage.
        let is_unreachable =
            |error: &ApiError| matches!(error.code, "not_master" | "not_delivered");
        let failure = probe.await.err().filter(is_unreachable);
        if failure.is_none() {
            last_reached = Instant::now();
        }
        gateway.outage.0.send_replace(
            failure.filter(|_| last_reached.elapsed() >= GRACE_PERIOD).map(|error| {
                let advice = "run `gantry doctor` on its node, or use the gateway of another node";
                format!("the gateway cannot reach the master: {}; {advice}", error.text)
            }),
        );
    }
}
