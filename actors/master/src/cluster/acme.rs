//! Answers operators and gateways about the certificate that the master orders with ACME.

use std::collections::BTreeMap;
use std::time::Duration;

use gantry_engine::state::{ClusterState, Command};
use gantry_model::acme::{AcmeChange, AcmeCommand, AcmeStatus, KeyAndChain, KeyText};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::StepAction;
use gantry_model::messages::{ChangeAcme, FetchAcmeKey, QueryAcme, QueryAcmeChallenges};
use gantry_ops::projection::apply_action;
use gantry_runtime::{Context, Handler, Reply};

use super::ClusterActor;
use crate::context::MasterContext;
use crate::keys::data_key::unseal_text;

/// How long the CA may take to send its directory. With a higher value, the client gives up first.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(20);

impl Handler<QueryAcme> for ClusterActor {
    fn handle(
        &mut self,
        _: QueryAcme,
        reply: Reply<Result<Option<AcmeStatus>, Fault>>,
        _: &mut Context<Self>,
    ) {
        let state = self.context.verified_state();
        reply.send(state.map(|state| state.acme.as_ref().map(|acme| acme.status.clone())));
    }
}

impl Handler<QueryAcmeChallenges> for ClusterActor {
    fn handle(
        &mut self,
        _: QueryAcmeChallenges,
        reply: Reply<Result<BTreeMap<String, String>, Fault>>,
        _: &mut Context<Self>,
    ) {
        reply.send(Ok(self.context.acme_challenges.answers()));
    }
}

impl Handler<FetchAcmeKey> for ClusterActor {
    fn handle(
        &mut self,
        _: FetchAcmeKey,
        reply: Reply<Result<Option<KeyAndChain>, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        ctx.spawn_then(fetch_key(self.context.clone()), |_, fetched, _| reply.send(fetched));
    }
}

async fn fetch_key(context: MasterContext) -> Result<Option<KeyAndChain>, Fault> {
    let Some(acme) = context.verified_state()?.acme.clone() else { return Ok(None) };
    let (Some(certificate), Some(sealed)) = (&acme.status.certificate, &acme.certificate_key)
    else {
        return Ok(None);
    };
    let key = unseal_text(&context, "the key of the gateways' certificate", sealed).await?;
    Ok(Some(KeyAndChain { key: KeyText(key), chain: certificate.chain.clone() }))
}

impl Handler<ChangeAcme> for ClusterActor {
    fn handle(
        &mut self,
        message: ChangeAcme,
        reply: Reply<Result<(), Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let changing = change(self.context.clone(), message.command);
        ctx.spawn_then(changing, |_, changed, _| reply.send(changed));
    }
}

async fn change(context: MasterContext, command: AcmeCommand) -> Result<(), Fault> {
    let deltas = vec![ConfigDelta::Acme(Box::new(AcmeChange::Command(command.clone())))];
    if let AcmeCommand::Enable(settings) = command {
        // The CA is not contacted for settings that the log would refuse.
        let mut copy = ClusterState::clone(&*context.verified_state()?);
        apply_action(&mut copy, &StepAction::Config(deltas.clone()), context.now())?;
        let checking = context.config.acme_client.check_directory(settings);
        tokio::time::timeout(DIRECTORY_TIMEOUT, checking).await.map_err(|_| {
            let text = format!("the CA did not answer within {} s", DIRECTORY_TIMEOUT.as_secs());
            Fault::new(FaultCode::EnvironmentError, text)
        })??;
    }
    context.commit_for_client(Command::Config { term: context.term, deltas }).await.map(drop)
}
