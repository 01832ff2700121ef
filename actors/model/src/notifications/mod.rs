//! Notifications: who is told about problems, what is wrong now, and what remains to be sent.

mod incident;
mod receiver;
mod record;

pub use incident::{Incident, Notice, NoticeKind, Severity, Silence, SilenceScope, Subject};
pub use receiver::{
    CA_CERTIFICATES_BYTES_MAX, MailSettings, MailTls, PASSWORD, Receiver, ReceiverKind,
    SIGNING_KEY, Target, URL, decode_signing_key,
};
pub use record::{DeliveryFailure, NotificationChange, Notifications, Outbox};
