//! Orders the certificate of the gateways when it is due.
//!
//! The time of the next order follows from the log alone, so a new master keeps the schedule and
//! the delay after a failure.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt as _;
use gantry_engine::state::Command;
use gantry_link::identity::parse_lifetime;
use gantry_model::acme::{
    Acme, AcmeCertificate, AcmeChange, KeyAndChain, KeyText, ORDER_TIMEOUT, OrderEvent,
};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::units::Timestamp;

use super::Reconciler;
use crate::acme::AcmeOrder;
use crate::context::MasterContext;
use crate::keys::data_key::{seal_text, unseal_text};
use crate::notifications::has_majority;

/// How often the state is read. A higher value keeps an operator waiting for the first order.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The wait after an outcome that the log has not accepted. The log then has no delay for it, and a
/// lower value could use up the certificates that the CA allows.
const UNRECORDED_DELAY: Duration = Duration::from_secs(120);

/// The reason for a failure quotes the CA, which must not be able to fill the log.
const REASON_CHARS_MAX: usize = 500;

pub(super) struct AcmeReconciler(pub(super) MasterContext);

impl Reconciler for AcmeReconciler {
    async fn run_once(&mut self) {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Self(context) = self;
        let now = context.now();
        let acme = Some(context.state()).filter(|state| !state.has_ended());
        let acme = acme.and_then(|state| state.acme.clone());
        let Some(acme) = acme.filter(|acme| acme.status.is_order_due(now)) else { return };
        // A master that is cut off could not store the certificate.
        if !has_majority(context).await {
            return;
        }
        tokio::select! {
            biased;
            () = wait_for_command(context, &acme) => {}
            () = attempt(context, &acme) => {}
        }
        context.acme_challenges.clear();
    }
}

/// Waits until an operator's command has made the order for `acme` obsolete.
async fn wait_for_command(context: &MasterContext, acme: &Acme) {
    let revision = || context.state().acme.as_ref().map(|current| current.status.revision);
    while revision() == Some(acme.status.revision) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn attempt(context: &MasterContext, acme: &Acme) {
    let event = order(context, acme).await.unwrap_or_else(|fault| {
        let text = fault.one_line().replace(char::is_control, " ");
        let reason: String = text.chars().take(REASON_CHARS_MAX).collect();
        tracing::warn!(reason, "the order of the gateways' certificate failed and will be retried");
        OrderEvent::Failed { reason }
    });
    if let Err(fault) = record(context, acme, event).await {
        tracing::info!(fault = fault.one_line(), "the outcome of an ACME order was not recorded");
        tokio::time::sleep(UNRECORDED_DELAY).await;
    }
}

async fn record(context: &MasterContext, acme: &Acme, event: OrderEvent) -> Result<(), Fault> {
    let change = AcmeChange::Order { began_at: acme.status.revision, event };
    let deltas = vec![ConfigDelta::Acme(Box::new(change))];
    context.commit(Command::Config { term: context.term, deltas }).await.map(drop)
}

async fn order(context: &MasterContext, acme: &Acme) -> Result<OrderEvent, Fault> {
    let order = AcmeOrder {
        settings: acme.status.settings.clone(),
        account_key: account_key(context, acme).await?,
        challenges: context.acme_challenges.clone(),
    };
    let failed = |text: String| Fault::new(FaultCode::EnvironmentError, text);
    // Some malformed answers make the ACME library panic. That must count as a failure, or the
    // order would be repeated at once and never be reported.
    let ordering = AssertUnwindSafe(context.config.acme_client.order(order)).catch_unwind();
    let KeyAndChain { key, chain } = tokio::time::timeout(ORDER_TIMEOUT.into(), ordering)
        .await
        .map_err(|_| failed(format!("the order took more than {} s", ORDER_TIMEOUT.seconds())))?
        .map_err(|_| failed("the ACME client has panicked; see the master's log".to_owned()))??;
    let certificate = read_certificate(chain, context.now())?;
    tracing::info!(
        expires = certificate.expires.to_rfc3339(),
        "got a certificate for the gateways"
    );
    Ok(OrderEvent::Issued { certificate, key: seal_text(context, &key.0).await? })
}

async fn account_key(context: &MasterContext, acme: &Acme) -> Result<KeyText, Fault> {
    if let Some(sealed) = &acme.account_key {
        return unseal_text(context, "the key of the ACME account", sealed).await.map(KeyText);
    }
    let key = context.config.acme_client.generate_account_key()?;
    record(context, acme, OrderEvent::AccountKey(seal_text(context, &key.0).await?)).await?;
    Ok(key)
}

fn read_certificate(chain: String, now: Timestamp) -> Result<AcmeCertificate, Fault> {
    let refuse = |text| Fault::new(FaultCode::EnvironmentError, text);
    let lifetime = parse_lifetime(&chain).ok_or_else(|| refuse("the CA sent no certificate"))?;
    let timestamp = |seconds: u64| Timestamp(seconds.saturating_mul(1_000_000));
    let usable_from = timestamp(lifetime.not_before_unix_s).max(now);
    let expires = timestamp(lifetime.not_after_unix_s);
    if expires <= usable_from {
        return Err(refuse("the new certificate has expired already; check the master's clock"));
    }
    Ok(AcmeCertificate { chain, usable_from, expires })
}
