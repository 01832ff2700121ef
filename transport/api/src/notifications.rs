//! Who is told about problems.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Severity, Time};

/// The receivers, the silences and the open incidents.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Notifications {
    pub receivers: Vec<Receiver>,
    pub silences: Vec<Silence>,
    pub incidents: Vec<Incident>,
}

/// A receiver of notifications, without its secrets. A URL counts as one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Receiver {
    pub name: String,
    pub kind: ReceiverKind,
    /// The lowest that it is told about.
    pub severity: Severity,
    /// If there are any, it is told only about objects that have one of them.
    pub tags: Vec<String>,
    pub ca_certificates: Option<String>,
    pub smtp_server: Option<String>,
    pub smtp_port: Option<u16>,
    pub smtp_tls: Option<MailTls>,
    pub smtp_user: Option<String>,
    pub mail_from: Option<String>,
    pub mail_to: Vec<String>,
    /// The number of messages that wait.
    pub queued: usize,
    /// Why they cannot be delivered.
    pub failure: Option<String>,
}

/// A `heartbeat` gets regular requests, and raises the alarm when they stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReceiverKind {
    Mail,
    Webhook,
    Heartbeat,
}

/// How the connection to a mail server is encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MailTls {
    Starttls,
    Implicit,
    None,
}

/// A new receiver.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewReceiver {
    pub name: String,
    pub kind: ReceiverKind,
    pub settings: ReceiverPatch,
}

/// The settings of a receiver.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ReceiverPatch {
    pub severity: Option<Severity>,
    pub tags: Option<Vec<String>>,
    /// For a webhook or a heartbeat.
    pub url: Option<String>,
    /// For a webhook.
    pub signing_key: Option<String>,
    /// In PEM. They replace those of the system.
    pub ca_certificates: Option<String>,
    pub smtp_server: Option<String>,
    pub smtp_port: Option<u16>,
    pub smtp_tls: Option<MailTls>,
    pub smtp_user: Option<String>,
    pub smtp_password: Option<String>,
    pub mail_from: Option<String>,
    pub mail_to: Option<Vec<String>>,
}

/// Holds back the messages about the problems that match all given fields.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Silence {
    pub node: Option<String>,
    pub instance: Option<String>,
    pub code: Option<String>,
    pub until: Time,
}

/// Starts or ends a silence.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSilence {
    /// 0 ends the silence that has the same fields.
    pub duration_s: u32,
    pub node: Option<String>,
    pub instance: Option<String>,
    /// Such as `ENODERPC`.
    pub code: Option<String>,
}

/// A problem that has been reported and is not resolved yet.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Incident {
    pub code: String,
    pub object: String,
    pub severity: Severity,
    pub since: Time,
    pub summary: String,
    pub details: Vec<String>,
}
