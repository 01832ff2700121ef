//! Handles both sides of a cluster merge. `gantry_ops::merge` decides what is added.

use std::sync::Arc;

use gantry_engine::state::{ClusterState, Command};
use gantry_model::config::backups::RepositoryChange;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::messages::{
    ClusterInventory, HandOver, Merge, MergeReport, QueryClusterInventory,
};
use gantry_ops::merge;
use gantry_runtime::{Context, Handler, Reply};

use super::ClusterActor;
use crate::context::MasterContext;
use crate::job::secrets;
use crate::keys::data_key::{seal_private, unseal_private};

impl Handler<QueryClusterInventory> for ClusterActor {
    fn handle(
        &mut self,
        _message: QueryClusterInventory,
        reply: Reply<Result<Box<ClusterInventory>, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let context = self.context.clone();
        let holdings = async move {
            merge::collect_inventory(&state_with_unsealed_secrets(&context).await?).map(Box::new)
        };
        ctx.spawn_then(holdings, |_, holdings, _| reply.send(holdings));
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
        if self
            .context
            .state()
            .successor
            .as_ref()
            .is_some_and(|current| current.uuid == successor.uuid)
        {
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
        let slot = match self.query_pool.admit(ctx.delivery()) {
            Ok(slot) => slot,
            Err(fault) => return reply.send(Err(fault)),
        };
        let context = self.context.clone();
        let deadline = ctx.delivery().deadline;
        let merging = async move {
            let permit = slot.acquire_for_plan().await;
            let state = state_with_unsealed_secrets(&context).await?;
            let now = context.now();
            let is_dry_run = message.dry_run;
            let plan = move || merge::plan(&state, &message, now);
            let (report, mut deltas) =
                permit.compute(&context, "plan a merge", deadline, plan).await??;
            if !is_dry_run && report.conflicts.is_empty() {
                let mut sealed = Vec::new();
                for delta in &mut deltas {
                    sealed.extend(seal_secrets(&context, delta).await?);
                }
                commit(context, [sealed, deltas].concat()).await?;
            }
            Ok(report)
        };
        ctx.spawn_then(merging, |_, merged, _| reply.send(merged));
    }
}

pub(super) async fn commit(context: MasterContext, deltas: Vec<ConfigDelta>) -> Result<(), Fault> {
    context.commit_for_client(Command::Config { term: context.term, deltas }).await.map(drop)
}

/// Returns a copy of the state with its secrets unsealed. The two clusters seal with different
/// keys, so they compare and exchange the plain values.
async fn state_with_unsealed_secrets(context: &MasterContext) -> Result<ClusterState, Fault> {
    let mut state = ClusterState::clone(&context.state());
    for (name, repository) in state.repositories.clone() {
        state
            .repositories
            .insert(name, secrets::unseal_repository(context, &repository).await?.into());
    }
    for (os, mut private) in state.os_private.clone() {
        unseal_private(context, &mut private).await?;
        state.os_private.insert(os, private);
    }
    for (uuid, mut instance) in state.instances.clone() {
        if instance.osparams_private.is_sealed() {
            unseal_private(context, &mut Arc::make_mut(&mut instance).osparams_private).await?;
            state.instances.insert(uuid, instance);
        }
    }
    Ok(state)
}

/// Seals the secrets in a delta from the other cluster. Returns the deltas that must precede it.
pub(super) async fn seal_secrets(
    context: &MasterContext,
    delta: &mut ConfigDelta,
) -> Result<Vec<ConfigDelta>, Fault> {
    match delta {
        ConfigDelta::Repository(RepositoryChange::Set(repository)) => {
            return secrets::seal_repository(context, repository).await;
        }
        ConfigDelta::InstanceAdd(instance) => {
            seal_private(context, &mut instance.osparams_private).await?;
        }
        ConfigDelta::OsPrivate { parameters, .. } => seal_private(context, parameters).await?,
        _ => {}
    }
    Ok(Vec::new())
}
