//! Answers queries about objects of any kind.

use gantry_model::errors::Fault;
use gantry_model::messages::QueryVersion;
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
