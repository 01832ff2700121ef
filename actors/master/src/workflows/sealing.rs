//! Seals the command lines of a workflow, which may contain passwords, like secret parameters.

use gantry_model::config::trust::SealedSecret;
use gantry_model::errors::Fault;
use gantry_model::names::SecretName;

use crate::context::{MasterContext, SignError};

pub(super) async fn seal_commands(
    context: &MasterContext,
    name: SecretName,
    commands: Vec<String>,
) -> Result<SealedSecret, Fault> {
    let sealing = context.with_signer("seal the commands of a workflow", move |keys, state| {
        let bytes = gantry_wire::encode(&commands)
            .map_err(|error| SignError { reason: error.to_string() })?;
        keys.seal(state, &name, &bytes)
    });
    sealing.await
}

pub(super) async fn unseal_commands(
    context: &MasterContext,
    name: SecretName,
) -> Result<Vec<String>, Fault> {
    let unsealing = context.with_signer("open the commands of a workflow", move |keys, state| {
        gantry_wire::decode(&keys.unseal(state, &name)?)
            .map_err(|error| SignError { reason: error.to_string() })
    });
    unsealing.await
}
