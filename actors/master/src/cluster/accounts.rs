//! Shows and changes users, tokens and projects.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_engine::state::{ClusterState, Command};
use gantry_model::accounts::{Accounts, Resources};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::messages::{ChangeAccounts, QueryAccounts, QueryProjectUsage};
use gantry_model::names::ProjectName;
use gantry_runtime::{Context, Handler, Reply};

use super::ClusterActor;

impl Handler<QueryAccounts> for ClusterActor {
    fn handle(
        &mut self,
        message: QueryAccounts,
        reply: Reply<Result<Option<Arc<Accounts>>, Fault>>,
        _: &mut Context<Self>,
    ) {
        reply.send(self.context.verified_state().map(|state| {
            (message.known != Some(state.accounts.revision)).then(|| Arc::clone(&state.accounts))
        }));
    }
}

impl Handler<ChangeAccounts> for ClusterActor {
    fn handle(
        &mut self,
        message: ChangeAccounts,
        reply: Reply<Result<(), Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let context = self.context.clone();
        let deltas = message.changes.into_iter().map(Box::new).map(ConfigDelta::Account).collect();
        let command = Command::Config { term: context.term, deltas };
        let changing = async move { context.commit_for_client(command).await.map(drop) };
        ctx.spawn_then(changing, |_, changed, _| reply.send(changed));
    }
}

impl Handler<QueryProjectUsage> for ClusterActor {
    fn handle(
        &mut self,
        message: QueryProjectUsage,
        reply: Reply<Result<BTreeMap<ProjectName, Resources>, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let state = self.context.verified_state();
        let delivery = ctx.delivery().clone();
        let reading = async move { state.map(|state| ClusterState::clone(&state)) };
        let answer = move |state: ClusterState| {
            let projects = message.projects.iter();
            Ok(projects.map(|name| (name.clone(), state.project_usage(name))).collect())
        };
        self.answer_on_pool("add up the usage of projects", reading, answer, reply, &delivery, ctx);
    }
}
