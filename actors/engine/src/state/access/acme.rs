//! Applies changes of the certificate that the master orders for the gateways.

use std::sync::Arc;

use gantry_model::acme::{
    Acme, AcmeChange, AcmeCommand, AcmeFailure, AcmeSettings, AcmeStatus, DOMAINS_MAX, OrderEvent,
};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::notifications::CA_CERTIFICATES_BYTES_MAX;
use gantry_model::units::Timestamp;

use crate::state::ClusterState;
use crate::state::find::refuse;

impl ClusterState {
    pub(in crate::state) fn change_acme(
        &mut self,
        change: &AcmeChange,
        at: Timestamp,
    ) -> Result<(), Fault> {
        let revision = self.revision;
        match change {
            AcmeChange::Command(AcmeCommand::Enable(settings)) => self.enable_acme(settings)?,
            AcmeChange::Command(AcmeCommand::Renew) => {
                let status = &mut self.acme_mut()?.status;
                status.revision = revision;
                status.is_order_requested = true;
                status.failure = None;
            }
            AcmeChange::Command(AcmeCommand::Disable) => self.acme = None,
            AcmeChange::Order { began_at, event } => {
                let acme = self.acme_mut()?;
                if acme.status.revision != *began_at {
                    return refuse(FaultCode::WrongState, "a command has replaced this order");
                }
                record_event(acme, event, at);
            }
        }
        Ok(())
    }

    fn acme_mut(&mut self) -> Result<&mut Acme, Fault> {
        self.acme.as_mut().map(Arc::make_mut).ok_or_else(|| {
            let text = "ACME is not enabled; `gantry gateway enable-acme` does that";
            Fault::new(FaultCode::WrongState, text)
        })
    }

    fn enable_acme(&mut self, new: &AcmeSettings) -> Result<(), Fault> {
        if !(1..=DOMAINS_MAX).contains(&new.domains.len()) {
            let text = format!("a certificate must have 1 to {DOMAINS_MAX} names");
            return refuse(FaultCode::WrongInput, text);
        }
        if new.ca_certificates.as_ref().is_some_and(|pem| pem.len() > CA_CERTIFICATES_BYTES_MAX) {
            let text = format!("the CAs must have at most {CA_CERTIFICATES_BYTES_MAX} bytes");
            return refuse(FaultCode::WrongInput, text);
        }
        let status = AcmeStatus {
            revision: self.revision,
            settings: new.clone(),
            certificate: None,
            is_order_requested: true,
            failure: None,
        };
        let mut acme = Acme { status, account_key: None, certificate_key: None };
        if let Some(Acme { status: old, account_key, certificate_key }) = self.acme.as_deref() {
            let is_same_ca = old.settings.directory == new.directory;
            let is_same_account = is_same_ca && old.settings.contact == new.contact;
            acme.account_key = account_key.clone().filter(|_| is_same_account);
            acme.certificate_key.clone_from(certificate_key);
            acme.status.certificate.clone_from(&old.certificate);
            // CAs limit the certificates for the same names, so a repeated command orders none.
            acme.status.is_order_requested =
                old.is_order_requested || !is_same_ca || old.settings.domains != new.domains;
        }
        self.acme = Some(Arc::new(acme));
        Ok(())
    }
}

fn record_event(acme: &mut Acme, event: &OrderEvent, at: Timestamp) {
    let status = &mut acme.status;
    match event.clone() {
        OrderEvent::AccountKey(key) => acme.account_key = Some(key),
        OrderEvent::Issued { certificate, key } => {
            acme.certificate_key = Some(key);
            status.certificate = Some(certificate);
            status.is_order_requested = false;
            status.failure = None;
        }
        OrderEvent::Failed { reason } => {
            let n_earlier = status.failure.as_ref().map_or(0, |failure| failure.n_attempts);
            let n_attempts = n_earlier.saturating_add(1);
            status.failure = Some(AcmeFailure { n_attempts, at, reason });
        }
    }
}
