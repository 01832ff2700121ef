//! Opcodes on the receivers of notifications, and on silences. Ganeti has none.

use super::declare::opcode;
use crate::names::{InstanceName, NodeName, ReceiverName};
use crate::notifications::{MailTls, ReceiverKind, Severity};
use crate::params::PrivateParams;
use crate::units::Seconds;
use crate::verify::Code;

opcode! {
    /// Adds a receiver of notifications, or changes the given settings of an existing one.
    NotificationSet(name) {
        name: ReceiverName,
        /// Adds a receiver of this kind.
        kind: Option<ReceiverKind>,
        /// `url` and `signing_key` for a webhook, `url` for a heartbeat, `password` for mail.
        secrets: PrivateParams as Private,
        /// The lowest severity that is sent. A new receiver has `warning`.
        severity: Option<Severity>,
        /// Only problems of objects with one of these tags are sent; an empty list means all.
        tags: Option<Vec<String>>,
        /// The CAs that may sign the server's certificate, as PEM; empty for the system's.
        ca_certificates: Option<String>,
        /// The host name or IP address of the mail server.
        smtp_server: Option<String>,
        /// The port of the mail server, if it is not the usual one for `smtp_tls`.
        smtp_port: Option<u32>,
        /// A new receiver has `starttls`.
        smtp_tls: Option<MailTls>,
        /// The user who logs in to the mail server; empty for no login.
        smtp_user: Option<String>,
        /// The sender's address.
        mail_from: Option<String>,
        /// The recipients' addresses.
        mail_to: Option<Vec<String>>,
    }
}

opcode! {
    /// Removes a receiver, with the messages that wait for it.
    NotificationRemove(name) {
        name: ReceiverName,
    }
}

opcode! {
    /// Holds back the messages about problems that match all given fields.
    NotificationSilence {
        /// How long from now; 0 ends the silence that has the same fields.
        duration: Seconds,
        /// Only problems of this node.
        node: Option<NodeName>,
        /// Only problems of this instance.
        instance: Option<InstanceName>,
        /// Only problems with this code.
        code: Option<Code>,
    }
}
