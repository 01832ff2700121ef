//! Seals the secret parameters of a job before it is written to the log.
//!
//! They are removed from the opcodes and stored as cluster secrets until the job ends.

use std::collections::BTreeMap;

use gantry_model::config::backups::{ACCESS_KEY, KEY, SECRET_KEY};
use gantry_model::config::trust::SealedSecret;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::names::SecretName;
use gantry_model::opcodes::{NewJob, OpCode};
use gantry_model::params::PrivateParams;
use gantry_wire::RequestId;

use crate::context::MasterContext;
use crate::keys::data_key::seal_private;

/// Checks that a submitted job has secret values and no names of sealed secrets. A name could refer
/// to another user's secret.
pub(super) fn check_no_sealed_references(job: &NewJob) -> Result<(), Fault> {
    match job.ops.iter().find_map(|op| op.op.secret()) {
        Some(name) => {
            let text = format!("the job refers to the secret {name}; give the parameters instead");
            Err(Fault::new(FaultCode::WrongInput, text))
        }
        None => Ok(()),
    }
}

/// Seals the private and secret parameters of a submission. Secret ones are replaced by names.
pub(super) async fn seal(
    context: &MasterContext,
    request: RequestId,
    jobs: &mut [NewJob],
) -> Result<BTreeMap<SecretName, SealedSecret>, Fault> {
    let mut taken: Vec<(SecretName, Vec<u8>)> = Vec::new();
    for (job_idx, job) in jobs.iter_mut().enumerate() {
        for (op_idx, op) in job.ops.iter_mut().enumerate() {
            for private in op.op.private_mut() {
                if private.is_sealed() {
                    let text = "the value of a private parameter must be a string";
                    return Err(Fault::new(FaultCode::WrongInput, text));
                }
                seal_private(context, private).await?;
            }
            let name = SecretName::parameters(request, job_idx, op_idx);
            let Some(mut params) =
                op.op.secret_mut().and_then(|params| params.take_plaintext(name.clone()))
            else {
                continue;
            };
            if matches!(op.op, OpCode::RepositorySet(_)) {
                let credentials = params.clone().keep_only(&[ACCESS_KEY, SECRET_KEY]);
                taken.push((name.credentials(), encode_params(&credentials)?));
                params = params.keep_only(&[KEY]);
            }
            taken.push((name, encode_params(&params)?));
        }
    }
    if taken.is_empty() {
        return Ok(BTreeMap::new());
    }
    let sealing = context.with_signer("seal secret parameters", move |keys, state| {
        let sealed = taken
            .into_iter()
            .map(|(name, params)| Ok((name.clone(), keys.seal(state, &name, &params)?)));
        sealed.collect()
    });
    sealing.await
}

fn encode_params(params: &PrivateParams) -> Result<Vec<u8>, Fault> {
    let attempted = "encode secret parameters";
    gantry_wire::encode(params)
        .map_err(|error| Fault::from_error(FaultCode::InternalError, attempted, &error))
}
