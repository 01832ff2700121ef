//! Answers queries about objects of any kind.

use gantry_engine::query::query_configuration;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::messages::{Configuration, QueryConfiguration, QueryVersion};
use gantry_model::objects::Version;
use gantry_runtime::{Context, Handler, Reply};

use super::ClusterActor;

impl Handler<QueryVersion> for ClusterActor {
    fn handle(
        &mut self,
        message: QueryVersion,
        reply: Reply<Result<Option<Version>, Fault>>,
        _: &mut Context<Self>,
    ) {
        reply.send(self.context.verified_state().map(|state| state.version_of(&message.object)));
    }
}

impl Handler<QueryConfiguration> for ClusterActor {
    fn handle(
        &mut self,
        message: QueryConfiguration,
        reply: Reply<Result<Configuration, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let state = self.context.verified_state();
        let delivery = ctx.delivery().clone();
        let reading = async move { state.map(|state| ClusterState::clone(&state)) };
        let answer = move |state: ClusterState| query_configuration(&state, &message);
        self.answer_on_pool("read the configuration", reading, answer, reply, &delivery, ctx);
    }
}
