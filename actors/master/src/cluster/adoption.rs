//! Handles the requests of `gantry adopt`.

use gantry_model::config::adoption::{AdoptionChange, AdoptionPhase};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::{ChangeAdoption, ImportObjects};
use gantry_runtime::{Context, Handler, Reply};

use super::ClusterActor;
use super::merge::{commit, seal_secrets};

impl Handler<ImportObjects> for ClusterActor {
    fn handle(
        &mut self,
        message: ImportObjects,
        reply: Reply<Result<(), Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let context = self.context.clone();
        let importing = async move {
            let mut deltas = message.deltas;
            if context.state().adoption_phase() != Some(AdoptionPhase::Importing) {
                return Err(Fault::new(FaultCode::WrongState, "no adoption is importing objects"));
            }
            if !deltas.iter().all(adds_object) {
                return Err(Fault::new(
                    FaultCode::WrongInput,
                    "deltas: an import only adds objects",
                ));
            }
            for delta in &mut deltas {
                seal_secrets(&context, delta).await?;
            }
            commit(context, deltas).await
        };
        ctx.spawn_then(importing, |_, done, _| reply.send(done));
    }
}

fn adds_object(delta: &ConfigDelta) -> bool {
    matches!(
        delta,
        ConfigDelta::NetworkSet { expected: None, .. }
            | ConfigDelta::GroupAdd(_)
            | ConfigDelta::NodeAdd(_)
            | ConfigDelta::InstanceAdd(_)
            | ConfigDelta::DiskDetach(_)
            | ConfigDelta::OsPrivate { .. }
            | ConfigDelta::Adoption(AdoptionChange::Owner { .. })
    )
}

impl Handler<ChangeAdoption> for ClusterActor {
    fn handle(
        &mut self,
        message: ChangeAdoption,
        reply: Reply<Result<(), Fault>>,
        ctx: &mut Context<Self>,
    ) {
        if matches!(
            message.change,
            AdoptionChange::BeginHandover { .. } | AdoptionChange::Owner { .. }
        ) {
            let text = "change: only a job can give an instance another owner";
            return reply.send(Err(Fault::new(FaultCode::WrongInput, text)));
        }
        let deltas = vec![ConfigDelta::Adoption(message.change)];
        ctx.spawn_then(commit(self.context.clone(), deltas), |_, done, _| reply.send(done));
    }
}
