//! Delivers notifications to real mail and web servers.

mod mail;
mod webhook;

use futures_util::future::BoxFuture;
use gantry_http::{RequestError, Trust};
use gantry_master::{Delivery, NotificationSender};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::notifications::{Receiver, Target};

/// The sender of a daemon on a real machine.
pub(crate) struct NetworkSender;

impl NotificationSender for NetworkSender {
    fn send(&self, delivery: Delivery) -> BoxFuture<'static, Result<(), Fault>> {
        Box::pin(async move {
            let sent = match (&delivery.receiver.target, &delivery.notice) {
                (Target::Mail(mail), Some(notice)) => mail::send(&delivery, mail, notice).await,
                (Target::Webhook, Some(notice)) => webhook::post(&delivery, notice).await,
                (Target::Heartbeat, _) | (_, None) => webhook::ping(&delivery.receiver).await,
            };
            let attempted = format!("send to receiver {}", delivery.receiver.name);
            sent.map_err(|error| Fault::from_error(FaultCode::EnvironmentError, attempted, &error))
        })
    }
}

/// Why a delivery failed. It never contains a URL or another secret.
#[derive(Debug, thiserror::Error)]
enum SendError {
    #[error("its {0} is missing or invalid; set it with `gantry notification modify`")]
    Secret(&'static str),
    #[error(transparent)]
    Http(#[from] RequestError),
    #[error(transparent)]
    Trust(#[from] gantry_http::TrustError),
    #[error("load the CAs")]
    Thread(#[from] tokio::task::JoinError),
    #[error("parse a mail address")]
    Address(#[from] lettre::address::AddressError),
    #[error("compose the mail")]
    Compose(#[from] lettre::error::Error),
    // Not a source, because the text of this error includes its own sources already.
    #[error("{0}")]
    Smtp(lettre::transport::smtp::Error),
}

fn secret<'a>(receiver: &'a Receiver, name: &'static str) -> Result<&'a str, SendError> {
    receiver.secrets.reveal(name).ok_or(SendError::Secret(name))
}

fn trust(receiver: &Receiver) -> Trust {
    receiver.ca_certificates.clone().map_or(Trust::System, Trust::CaPem)
}
