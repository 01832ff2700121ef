//! Keeps a daemon that was frozen from continuing calls that the cluster has given up on.
//!
//! While a daemon is stopped, swapped out or in a debugger, an operator can mark its node offline
//! and fail its instances over. A call that then continued could start a guest a second time, or
//! change a shared disk under it.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::{CallNode, ConfirmStep, cluster_path};
use gantry_runtime::System;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::NodeFencing;
use crate::env::NodeEnv;

/// The shortest pause of the daemon that counts as a freeze. With a higher value, the master could
/// give up on a call during a pause that goes unnoticed. A false alarm costs one round trip.
const FREEZE_MIN: Duration = Duration::from_secs(5);

/// How often an idle daemon shows that it runs. It must be well below [`FREEZE_MIN`].
const TICK_INTERVAL: Duration = Duration::from_secs(2);

/// A call that arrives this soon after a freeze may have been waiting in the socket's buffer.
const BUFFERED_MAX: Duration = Duration::from_secs(5);

/// The timeout of one request. With a higher value, a dead master would delay its successor's
/// answer.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);

const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Notices freezes as gaps between the times at which it is consulted.
pub(super) struct FreezeDetector(Mutex<Ticks>);

struct Ticks {
    last: Instant,
    freeze_ended_at: Option<Instant>,
}

impl FreezeDetector {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Ticks { last: Instant::now(), freeze_ended_at: None }))
    }

    /// Returns when the last freeze ended, which may be now.
    fn tick(&self) -> Option<Instant> {
        let mut ticks = self.0.lock();
        let now = Instant::now();
        let gap = now - std::mem::replace(&mut ticks.last, now);
        if gap >= FREEZE_MIN {
            tracing::warn!(?gap, "the daemon did not run; its calls wait for the master's consent");
            ticks.freeze_ended_at = Some(now);
        }
        ticks.freeze_ended_at
    }
}

/// Starts the task without which an idle daemon would seem to have been frozen.
pub(crate) fn watch_for_freezes(system: &System, fencing: &Arc<NodeFencing>) {
    // A sleeping task must not keep the journal open after the node has stopped.
    let fencing = Arc::downgrade(fencing);
    system.supervise("freezes", move || {
        let fencing = Weak::clone(&fencing);
        async move {
            while let Some(fencing) = fencing.upgrade().filter(|kept| !kept.env.is_closing()) {
                fencing.freezes.tick();
                drop(fencing);
                tokio::time::sleep(TICK_INTERVAL).await;
            }
        }
    });
}

/// Runs the work of a call. After a freeze, the work is not polled again until the master has
/// confirmed that its job still waits for it.
///
/// # Errors
/// If the job does not, or no master answers. The work is then dropped, as in a crash.
pub(crate) async fn run_while_awaited<T>(
    system: &System,
    fencing: &NodeFencing,
    message: &CallNode,
    work: impl Future<Output = T>,
) -> Result<T, Fault> {
    let mut work = pin!(work);
    let freezes = &fencing.freezes;
    let mut handled_freeze = freezes.tick().filter(|ended_at| ended_at.elapsed() > BUFFERED_MAX);
    loop {
        let until_freeze = poll_fn(|cx| match freezes.tick() {
            freeze if freeze == handled_freeze => work.as_mut().poll(cx).map(Ok),
            freeze => Poll::Ready(Err(freeze)),
        });
        match until_freeze.await {
            Ok(result) => return Ok(result),
            Err(freeze) => handled_freeze = freeze,
        }
        confirm(system, &fencing.env, message).await?;
    }
}

async fn confirm(system: &System, env: &NodeEnv, message: &CallNode) -> Result<(), Fault> {
    let cluster = system.actor_ref::<ConfirmStep>(cluster_path());
    let deadline = Instant::now() + message.call.timeout();
    loop {
        let answer = cluster.ask(ConfirmStep { step: message.step }, CONFIRM_TIMEOUT).await;
        match answer.map_err(|error| Fault::from_ask(&error)).flatten() {
            Ok(true) => return Ok(()),
            Ok(false) => {
                let text = "its job has given up on it while the daemon did not run";
                return Err(Fault::new(FaultCode::WrongState, text));
            }
            Err(fault) if env.is_closing() || Instant::now() >= deadline => {
                return Err(fault.context("ask whether the call is still wanted"));
            }
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}
