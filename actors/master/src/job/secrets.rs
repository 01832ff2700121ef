//! Unseals secrets just before they are sent to a node. Unsealed values never enter the log.

use gantry_model::config::backups::{ACCESS_KEY, KEY, NODE_KEY, Repository, SECRET_KEY};
use gantry_model::config::repository_key::{InvalidKey, RepositoryKey};
use gantry_model::config::trust::TrustChange;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::names::SecretName;
use gantry_model::params::{PrivateParams, SecretParams};
use gantry_model::rpc::calls::{BackupAction, NodeCall};
use gantry_model::rpc::facts::{Fact, FactQuery};

use crate::context::{MasterContext, SignError};
use crate::keys::data_key::{DataKeys, seal_private, unseal_private};

async fn unseal_params(
    context: &MasterContext,
    params: &SecretParams,
) -> Result<PrivateParams, Fault> {
    let name = match params {
        SecretParams::Given(given) => return Ok(given.clone()),
        SecretParams::Sealed { secret, .. } => secret.clone(),
    };
    context
        .with_signer("open secret parameters", move |keys, state| {
            gantry_wire::decode(&keys.unseal(state, &name)?)
                .map_err(|error| SignError { reason: error.to_string() })
        })
        .await
}

async fn unseal_key(
    context: &MasterContext,
    params: &SecretParams,
) -> Result<RepositoryKey, Fault> {
    let parsed = unseal_params(context, params).await?.reveal(KEY).unwrap_or_default().parse();
    parsed.map_err(|error: InvalidKey| Fault::new(FaultCode::WrongInput, error.to_string()))
}

fn node_key(key: &RepositoryKey) -> SecretParams {
    PrivateParams::from_iter([(NODE_KEY.to_owned(), key.node_key())]).into()
}

/// Unseals a repository for another cluster's master. The result includes the operator's key.
pub(crate) async fn unseal_repository(
    context: &MasterContext,
    repository: &Repository,
) -> Result<Repository, Fault> {
    let mut pending_keys = Vec::new();
    for key in &repository.pending_keys {
        pending_keys.push(SecretParams::from(unseal_params(context, key).await?.keep_only(&[KEY])));
    }
    Ok(Repository {
        key: unseal_params(context, &repository.key).await?.keep_only(&[KEY]).into(),
        pending_keys,
        credentials: unseal_params(context, &repository.credentials)
            .await?
            .keep_only(&[ACCESS_KEY, SECRET_KEY])
            .into(),
        ..repository.clone()
    })
}

/// Seals the secrets of another cluster's repository. Returns the changes that store them.
pub(crate) async fn seal_repository(
    context: &MasterContext,
    repository: &mut Repository,
) -> Result<Vec<ConfigDelta>, Fault> {
    let mut deltas = Vec::new();
    let secrets = [&mut repository.key, &mut repository.credentials];
    for params in secrets.into_iter().chain(&mut repository.pending_keys) {
        let name = SecretName(format!("repository/{}", context.system.platform().random_uuid()));
        let Some(values) = params.take_plaintext(name.clone()) else { continue };
        let sealing = context.with_signer("seal the key of a repository", move |keys, state| {
            let bytes = gantry_wire::encode(&values)
                .map_err(|error| SignError { reason: error.to_string() })?;
            let secret = keys.seal(state, &name, &bytes)?;
            Ok(ConfigDelta::Trust(Box::new(TrustChange::SecretSet { name, secret })))
        });
        deltas.push(sealing.await?);
    }
    Ok(deltas)
}

/// Unseals a repository and replaces the operator's keys with node keys. Returns the operator's
/// current key.
async fn unseal_for_node(
    context: &MasterContext,
    repository: &mut Repository,
) -> Result<RepositoryKey, Fault> {
    *repository = unseal_repository(context, repository).await?;
    let key = unseal_key(context, &repository.key).await?;
    repository.key = node_key(&key);
    for pending in &mut repository.pending_keys {
        let pending_key = unseal_key(context, pending).await?;
        *pending = node_key(&pending_key);
    }
    Ok(key)
}

/// Gives a call the secrets that its node needs, and signs a new backup.
pub(crate) async fn unseal_call(context: &MasterContext, call: &mut NodeCall) -> Result<(), Fault> {
    if let Some(params) = call.secret_mut() {
        *params = unseal_params(context, params).await?.into();
    }
    unseal_private_params(context, call).await?;
    add_link_secrets(context, call).await;
    let NodeCall::NodeBackup(call) = call else { return Ok(()) };
    let key = unseal_for_node(context, &mut call.repository).await?;
    match &mut call.action {
        BackupAction::Create(new) => key.sign(&mut new.description, &new.name, new.id),
        BackupAction::Copy { from } => {
            unseal_for_node(context, from).await?;
        }
        BackupAction::ChangeKey(new) => {
            let new_key = unseal_key(context, new).await?;
            if new_key.node_key() == key.node_key() {
                let text = "the new key is the present one; name a file that does not exist yet";
                return Err(Fault::new(FaultCode::WrongInput, text));
            }
            *new = node_key(&new_key);
        }
        _ => {}
    }
    Ok(())
}

async fn unseal_private_params(context: &MasterContext, call: &mut NodeCall) -> Result<(), Fault> {
    let mut needs_key = false;
    call.visit_private(|private| needs_key |= private.is_sealed());
    if !needs_key {
        return Ok(());
    }
    let key = DataKeys::load(context).await?;
    let mut outcomes = Vec::new();
    call.visit_private(|private| outcomes.push(key.open(private)));
    outcomes.into_iter().collect()
}

/// Adds the secrets of DRBD links to a call. This cannot fail, because a failover must not depend
/// on the cluster key.
async fn add_link_secrets(context: &MasterContext, call: &mut NodeCall) {
    for location in call.locations_mut() {
        let Some(link) = location.link_mut().filter(|link| !link.is_ganeti_style()) else {
            continue;
        };
        match DataKeys::derive_link_secret(context, &link.salt).await {
            Ok(secret) => link.secret = Some(secret),
            Err(fault) => tracing::warn!(
                fault = fault.one_line(),
                "a DRBD link gets a secret that can be read from the log"
            ),
        }
    }
}

/// Returns copies of the queries with their secrets unsealed for the node.
pub(crate) async fn unseal_queries(
    context: &MasterContext,
    queries: &[FactQuery],
) -> Result<Vec<FactQuery>, Fault> {
    let mut opened = queries.to_vec();
    for query in &mut opened {
        match query {
            FactQuery::Catalog { repository, .. }
            | FactQuery::PrunePreview { repository, .. }
            | FactQuery::Backup { repository, .. } => {
                unseal_for_node(context, repository).await?;
            }
            FactQuery::Power(agent) => unseal_private(context, &mut agent.secrets).await?,
            FactQuery::CrossClusterOffer { handshake } => {
                unseal_private(context, handshake).await?;
            }
            _ => {}
        }
    }
    Ok(opened)
}

/// Checks the signature of a backup that a node has found, and seals the private parameters of a
/// backup or an export.
pub(crate) async fn receive_fact(context: &MasterContext, query: &FactQuery, fact: &mut Fact) {
    let (private, harmless) = match (query, &mut *fact) {
        (FactQuery::Backup { repository, instance, .. }, Fact::Backup(found)) => {
            let key = unseal_key(context, &repository.key).await;
            found.is_signed =
                key.is_ok_and(|key| key.has_signed(&found.description, instance, found.id));
            (&mut found.description.private, &mut found.harmless_private)
        }
        (_, Fact::Export(Some(found))) => (&mut found.config.private, &mut found.harmless_private),
        _ => return,
    };
    if private.is_sealed() {
        // A sealed value could belong to another instance, and have been copied from the log.
        *fact = Fact::No { reason: "one of its private parameters is not a string".to_owned() };
        return;
    }
    *harmless = gantry_ops::find_harmless_private(private);
    if let Err(fault) = seal_private(context, private).await {
        *fact = Fact::No { reason: fault.one_line() };
    }
}
