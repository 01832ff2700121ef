//! Messages that show and test notifications.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::errors::Fault;
use crate::names::ReceiverName;
use crate::notifications::{DeliveryFailure, Incident, Receiver, Silence};

/// How long a receiver may take to accept a message. Some mail servers delay their greeting by
/// several seconds; with a higher value, a receiver that hangs is noticed later.
pub const DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);

/// Asks for the receivers, the silences and the open incidents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryNotifications {}

/// The answer to [`QueryNotifications`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NotificationStatus {
    pub receivers: Vec<ReceiverStatus>,
    /// Those that have not expired.
    pub silences: Vec<Silence>,
    pub incidents: Vec<Incident>,
}

/// A receiver without its secrets, and the state of its outbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReceiverStatus {
    pub receiver: Receiver,
    pub n_queued: usize,
    pub n_dropped: u64,
    pub failure: Option<DeliveryFailure>,
}

/// Sends a test message at once, and answers when the receiver has accepted it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TestReceiver {
    pub name: ReceiverName,
}

super::messages! {
    QueryNotifications = "cluster.query-notifications", Read, Result<NotificationStatus, Fault>;
    TestReceiver = "cluster.test-receiver", Operate, Result<(), Fault>;
}
