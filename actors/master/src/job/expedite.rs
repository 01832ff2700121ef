//! Expedites or abandons a guest shutdown that is already in progress.
//!
//! These messages bypass the order of locks and steps. They can only shorten a running shutdown;
//! every effect of the job itself is still a step under its locks.

use std::convert::Infallible;
use std::time::Duration;

use gantry_engine::jobs::JobEvent;
use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::jobs::steps::StepId;
use gantry_model::messages::{Expedite, ExpediteStop};
use gantry_model::rpc::calls::instance_path;
use gantry_model::units::Millis;
use gantry_runtime::Context;
use tokio::time::Instant;

use super::{JobActor, NODE_REPLY_TIMEOUT};

/// How long a job waits for its locks before it asks the nodes to expedite a running shutdown. Free
/// locks are granted sooner than this; a higher value needlessly delays a kill.
const EXPEDITE_DELAY_MIN: Duration = Duration::from_millis(50);

/// Maximum delay between two expedite messages. The shutdown may start long after the job began to
/// wait, for example in a failover. A lower value sends more messages for each waiting job.
const EXPEDITE_DELAY_MAX: Duration = Duration::from_secs(2);

/// Delay before a node is told again to stop waiting for a guest, since the message may overtake
/// the call that it refers to. A higher value delays the cancellation; a lower one adds load.
const ABANDON_RETRY_DELAY: Duration = Duration::from_millis(200);

impl JobActor {
    /// Returns a future that, while it is polled, limits a running shutdown of the opcode's guest
    /// to this opcode's timeout. A kill must not have to wait for a graceful shutdown.
    pub(super) fn expedite_running_stops(&self) -> impl Future<Output = Infallible> + 'static {
        let system = self.context.system.clone();
        let target = self.machine.as_ref().and_then(|machine| {
            let request = machine.op().filter(|request| !request.common.dry_run)?;
            let (name, timeout) = gantry_ops::stops_guest(&request.op)?;
            let state = self.context.state();
            let instance = state.instance_by_name(name)?;
            Some((instance.uuid, instance.nodes().collect::<Vec<NodeUuid>>(), timeout))
        });
        async move {
            let Some((instance, nodes, timeout)) = target else {
                return std::future::pending().await;
            };
            let deadline = Instant::now() + timeout.into();
            let mut delay = EXPEDITE_DELAY_MIN;
            loop {
                tokio::time::sleep(delay).await;
                delay = (delay * 2).min(EXPEDITE_DELAY_MAX);
                let remaining = deadline.saturating_duration_since(Instant::now());
                let remaining = Millis(u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX));
                for node in &nodes {
                    let guest = system.remote((*node).into(), instance_path(instance));
                    let sent =
                        guest.tell(ExpediteStop { expedite: Expedite::KillWithin(remaining) });
                    tracing::debug!(
                        %instance,
                        %node,
                        ?sent,
                        "shortening the shutdown timeout of a guest"
                    );
                }
            }
        }
    }

    /// Tells a node that this step no longer waits for its guest. Repeats until the call ends.
    pub(super) fn abandon_guest_wait(
        &self,
        step: StepId,
        node: NodeUuid,
        instance: InstanceUuid,
        ctx: &mut Context<Self>,
    ) {
        let guest = self.context.system.remote(node.into(), instance_path(instance));
        let request =
            guest.ask(ExpediteStop { expedite: Expedite::Abort(step) }, NODE_REPLY_TIMEOUT);
        let notifying = async move {
            let reply = request.await;
            tracing::debug!(%instance, %step, ?reply, "no longer waiting for a guest");
            tokio::time::sleep(ABANDON_RETRY_DELAY).await;
        };
        self.spawn_and_feed(ctx, notifying, |_, ()| JobEvent::Cancel);
    }
}
