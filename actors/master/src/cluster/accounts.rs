//! Shows and changes users, tokens and projects.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_engine::state::{ClusterState, Command};
use gantry_model::accounts::{Accounts, Resources};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::StepAction;
use gantry_model::messages::{AccountsOutcome, ChangeAccounts, QueryAccounts, QueryProjectUsage};
use gantry_model::names::ProjectName;
use gantry_ops::projection::apply_action;
use gantry_runtime::{Context, Handler, Reply};

use super::ClusterActor;
use crate::context::MasterContext;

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
        reply: Reply<Result<AccountsOutcome, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let changing = change_accounts(self.context.clone(), message);
        ctx.spawn_then(changing, |_, changed, _| reply.send(changed));
    }
}

async fn change_accounts(
    context: MasterContext,
    message: ChangeAccounts,
) -> Result<AccountsOutcome, Fault> {
    let ChangeAccounts { changes, expected, request } = message;
    let is_repeated = || request.is_some_and(|id| context.state().requests.contains_key(&id));
    let mut deltas = Vec::from_iter(request.map(ConfigDelta::Request));
    deltas.extend(expected.map(ConfigDelta::Expect));
    deltas.extend(changes.into_iter().map(Box::new).map(ConfigDelta::Account));
    if changes_nothing(&context, &deltas) {
        return Ok(AccountsOutcome::Unchanged);
    }
    match context.commit_for_client(Command::Config { term: context.term, deltas }).await {
        Ok(_) => Ok(AccountsOutcome::Changed),
        Err(_) if is_repeated() => Ok(AccountsOutcome::Repeated),
        Err(fault) => Err(fault),
    }
}

fn changes_nothing(context: &MasterContext, deltas: &[ConfigDelta]) -> bool {
    let Ok(before) = context.verified_state() else { return false };
    let mut after = ClusterState::clone(&before);
    let Accounts { revision: _, users, tokens, projects } = before.accounts.as_ref();
    apply_action(&mut after, &StepAction::Config(deltas.to_vec()), context.now()).is_ok()
        && after.accounts.users == *users
        && after.accounts.tokens == *tokens
        && after.accounts.projects == *projects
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
