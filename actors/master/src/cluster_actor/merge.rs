//! Both sides of a merge of clusters (row C258). `crate::merging` decides what is added.

use gantry_engine::state::Command;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::messages::{HandOver, Holdings, Merge, MergeReport, QueryHoldings};
use gantry_runtime::{Context, Handler, Reply};

use super::ClusterActor;
use crate::context::MasterContext;
use crate::merging;

impl Handler<QueryHoldings> for ClusterActor {
    fn handle(
        &mut self,
        _message: QueryHoldings,
        reply: Reply<Result<Box<Holdings>, Fault>>,
        _ctx: &mut Context<Self>,
    ) {
        reply.send(merging::holdings(&self.context.state()).map(Box::new));
    }
}

impl Handler<HandOver> for ClusterActor {
    fn handle(
        &mut self,
        message: HandOver,
        reply: Reply<Result<(), Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let HandOver { successor, expected, epochs } = message;
        if self.context.state().successor.as_ref().is_some_and(|it| it.uuid == successor.uuid) {
            return reply.send(Ok(()));
        }
        let deltas = vec![ConfigDelta::ClusterHandOver { successor, expected, epochs }];
        ctx.spawn_then(commit(self.context.clone(), deltas), |_, done, _| reply.send(done));
    }
}

impl Handler<Merge> for ClusterActor {
    fn handle(
        &mut self,
        message: Merge,
        reply: Reply<Result<MergeReport, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let place = match self.questions.admit(ctx.delivery()) {
            Ok(place) => place,
            Err(fault) => return reply.send(Err(fault)),
        };
        let (context, until) = (self.context.clone(), ctx.delivery().deadline);
        let merging = async move {
            let turn = place.plan().await;
            let (state, now, is_dry) = (context.state(), context.now(), message.dry_run);
            let plan = move || merging::plan(&state, &message, now);
            let (report, deltas) = turn.compute(&context, ("plan a merge", until), plan).await??;
            if !is_dry && report.conflicts.is_empty() {
                commit(context, deltas).await?;
            }
            Ok(report)
        };
        ctx.spawn_then(merging, |_, merged, _| reply.send(merged));
    }
}

async fn commit(context: MasterContext, deltas: Vec<ConfigDelta>) -> Result<(), Fault> {
    context.commit_asked(Command::Config { reign: context.reign, deltas }).await.map(drop)
}
