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
use crate::answer::{Outcome, Refusal};

/// A lower value rejects requests during an election. With a higher one, Prometheus times out
/// first.
const BRIDGED: Duration = Duration::from_secs(5);

const ASK_EVERY: Duration = Duration::from_millis(500);

/// Holds the error message once the master has been unreachable for longer than [`BRIDGED`].
#[derive(Default)]
pub(crate) struct Outage(watch::Sender<Option<String>>);

impl Outage {
    pub(crate) fn check(&self) -> Outcome<()> {
        self.0.borrow().as_ref().map_or(Ok(()), |why| Err(Refusal::unavailable(why)))
    }

    /// Waits until there is an outage.
    pub(crate) async fn begun(&self) -> Refusal {
        let mut state = self.0.subscribe();
        let why = state.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
        Refusal::unavailable(why.unwrap_or_default())
    }
}

pub(crate) async fn watch(gateway: Arc<Gateway>) {
    let mut reached = Instant::now();
    loop {
        sleep(ASK_EVERY).await;
        let asking = async {
            Ok(gateway.client.ask(&cluster_path(), &QueryStamp {}, ATTEMPT_TIMEOUT).await??)
        };
        // A slow master does not count as an outage.
        let is_absent = |it: &Refusal| matches!(it.code, "not_master" | "not_delivered");
        let absent = asking.await.err().filter(is_absent);
        if absent.is_none() {
            reached = Instant::now();
        }
        gateway.outage.0.send_replace(absent.filter(|_| reached.elapsed() >= BRIDGED).map(|it| {
            let advice = "run `gantry doctor` on its node, or use the gateway of another node";
            format!("the gateway cannot reach the master: {}; {advice}", it.text)
        }));
    }
}
