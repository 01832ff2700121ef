//! Lists the bin, and submits the jobs that purge it.

use std::time::Duration;

use gantry_engine::automation::BinScheduler;
use gantry_engine::state::ClusterState;
use gantry_model::config::bin::BinEntry;
use gantry_model::errors::Fault;
use gantry_model::messages::QueryBin;
use gantry_runtime::{Context, Handler, Reply};
use gantry_wire::RequestId;

use super::ClusterActor;

/// How often the master looks for expired entries. They stay for up to this much longer.
const POLL_INTERVAL: Duration = Duration::from_secs(30);

impl Handler<QueryBin> for ClusterActor {
    fn handle(
        &mut self,
        _: QueryBin,
        reply: Reply<Result<Vec<BinEntry>, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let state = self.context.verified_state();
        let delivery = ctx.delivery().clone();
        let reading = async move { state.map(|state| ClusterState::clone(&state)) };
        let answer = |state: ClusterState| Ok(state.bin());
        self.answer_on_pool("list the bin", reading, answer, reply, &delivery, ctx);
    }
}

pub(super) fn purge_periodically(mut scheduler: BinScheduler, ctx: &mut Context<ClusterActor>) {
    ctx.after(POLL_INTERVAL, move |actor, ctx| {
        let jobs = scheduler.poll(&actor.context.state(), actor.context.now());
        if jobs.is_empty() {
            return purge_periodically(scheduler, ctx);
        }
        let request = RequestId(ctx.system().platform().random_uuid());
        actor.submit(request, jobs, ctx, |_, submitted, ctx| {
            if let Err(fault) = submitted {
                tracing::debug!(fault = fault.one_line(), "purging the bin is delayed");
            }
            purge_periodically(scheduler, ctx);
        });
    })
    .detach();
}
