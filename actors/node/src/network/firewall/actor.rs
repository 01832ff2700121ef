//! The actor at `/node/<uuid>/firewall`, which alone changes the node's nftables tables.

use std::sync::Arc;
use std::time::Duration;

use gantry_model::errors::{Fault, FaultCode};
use gantry_runtime::{Actor, Context, Protocol, TimerHandle};
use tokio::sync::oneshot;

use super::tables::{Request, Tables};
use crate::env::NodeEnv;
use crate::services::handle::ActorHandle;

/// How long a call waits for its change, behind those of other guests. A shorter time fails some of
/// many simultaneous starts; a longer one would exceed the timeout of the call.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4 * 60);

type Reply = oneshot::Sender<Result<(), Fault>>;

/// Handles one request at a time, and checks the tables in between.
pub(crate) struct FirewallActor {
    env: Arc<NodeEnv>,
    tables: Tables,
    /// Dropping it cancels the next check.
    timer: Option<TimerHandle>,
    /// Why the last check failed, until a request succeeds. A lasting failure is logged once.
    pub(super) failure: Option<String>,
}

impl FirewallActor {
    pub(crate) fn new(env: Arc<NodeEnv>) -> Self {
        Self { env, tables: Tables::default(), timer: None, failure: None }
    }

    pub(super) fn run(&mut self, request: Request, reply: Option<Reply>, ctx: &mut Context<Self>) {
        drop(self.timer.take());
        let env = Arc::clone(&self.env);
        let mut tables = std::mem::take(&mut self.tables);
        let work = async move {
            let result = tables.handle(&env, request).await;
            (tables, result)
        };
        ctx.hold_then(work, move |actor, (tables, result), ctx| {
            actor.tables = tables;
            actor.report(result, reply);
            actor.timer = actor.tables.check_interval().map(|interval| {
                ctx.after(interval, |actor, ctx| actor.run(Request::Check, None, ctx))
            });
        });
    }

    fn report(&mut self, result: Result<(), Fault>, reply: Option<Reply>) {
        if result.is_ok() {
            self.failure = None;
        }
        if let Some(reply) = reply {
            let _unwanted = reply.send(result);
            return;
        }
        let Err(fault) = result else { return };
        if self.failure.is_none() {
            tracing::error!(fault = fault.one_line(), "guests may run without their firewall");
        }
        self.failure = Some(fault.one_line());
    }
}

impl Actor for FirewallActor {
    const KIND: &'static str = "firewall";

    fn protocol() -> Protocol<Self> {
        Protocol::new()
    }

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.run(Request::Check, None, ctx);
    }
}

impl ActorHandle<FirewallActor> {
    /// Returns once the kernel has the new rules.
    pub(super) async fn request(&self, request: Request) -> Result<(), Fault> {
        let (reply, answer) = oneshot::channel();
        self.tell(move |actor, ctx| actor.run(request, Some(reply), ctx));
        let Ok(Ok(result)) = tokio::time::timeout(REQUEST_TIMEOUT, answer).await else {
            let text = "the firewall actor did not answer; the log of the daemon says why";
            return Err(Fault::new(FaultCode::InternalError, text));
        };
        result
    }
}
