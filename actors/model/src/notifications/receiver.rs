//! The receivers of notifications.

use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use super::Severity;
use crate::names::ReceiverName;
use crate::params::PrivateParams;

/// The size of about ten certificates. Every snapshot of the state contains them.
pub const CA_CERTIFICATES_BYTES_MAX: usize = 20_000;

/// The name of the secret with the URL. Many services put their access token into it.
pub const URL: &str = "url";
/// The name of the secret that signs the requests of a webhook.
pub const SIGNING_KEY: &str = "signing_key";
/// The name of the secret with the password for the mail server.
pub const PASSWORD: &str = "password";

/// The key lengths that the Standard Webhooks specification allows.
const SIGNING_KEY_BYTES: RangeInclusive<usize> = 24..=64;

/// Decodes a key of the form `whsec_BASE64`, where the prefix is optional.
#[must_use]
pub fn decode_signing_key(text: &str) -> Option<Vec<u8>> {
    let key = STANDARD.decode(text.strip_prefix("whsec_").unwrap_or(text)).ok()?;
    SIGNING_KEY_BYTES.contains(&key.len()).then_some(key)
}

/// A destination of notifications, with its filters.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Receiver {
    pub name: ReceiverName,
    pub target: Target,
    /// The lowest severity that it is told about.
    pub severity: Severity,
    /// If there are any, it is told only about objects that have one of them.
    pub tags: Vec<String>,
    /// PEM certificates that replace the CAs of the system.
    pub ca_certificates: Option<String>,
    /// Those of [`URL`], [`SIGNING_KEY`] and [`PASSWORD`] that the target needs.
    pub secrets: PrivateParams,
}

impl Receiver {
    /// A copy without the values of its secrets, for views.
    #[must_use]
    pub fn redacted(&self) -> Self {
        Self { secrets: self.secrets.redacted(), ..self.clone() }
    }
}

/// How a receiver is reached.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Target {
    Mail(MailSettings),
    /// A signed POST request for each message.
    Webhook,
    /// Regular GET requests instead of messages. The receiver raises the alarm when they stop.
    Heartbeat,
}

impl Target {
    #[must_use]
    pub fn kind(&self) -> ReceiverKind {
        match self {
            Self::Mail(_) => ReceiverKind::Mail,
            Self::Webhook => ReceiverKind::Webhook,
            Self::Heartbeat => ReceiverKind::Heartbeat,
        }
    }
}

/// A [`Target`] without its settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ReceiverKind {
    Mail,
    Webhook,
    Heartbeat,
}

/// The SMTP server and the addresses of a mail receiver.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MailSettings {
    /// A host name or an IP address.
    pub server: String,
    /// `None` means the usual port for `tls`.
    pub port: Option<u16>,
    pub tls: MailTls,
    pub user: Option<String>,
    pub from: String,
    pub to: Vec<String>,
}

impl MailSettings {
    #[must_use]
    pub fn effective_port(&self) -> u16 {
        self.port.unwrap_or(match self.tls {
            MailTls::Starttls => 587,
            MailTls::Implicit => 465,
            MailTls::None => 25,
        })
    }
}

/// How the connection to a mail server is encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MailTls {
    /// The server must offer STARTTLS.
    Starttls,
    /// TLS from the first byte.
    Implicit,
    None,
}
