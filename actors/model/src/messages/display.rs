//! Messages that tunnel a connection to a guest's VNC server, for viewers that cannot reach the
//! node. They must not be retried: after a failure, connect again.

use serde::{Deserialize, Serialize};

use super::{ConsoleChunk, DisplayTicket};
use crate::errors::Fault;
use crate::units::Millis;

/// Connects to the VNC server. The connection is closed if nobody reads it for a minute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectDisplay {}

/// A new connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DisplayConnection {
    /// Identifies the connection in later messages.
    pub connection: u64,
    /// Only with `one_time_password`.
    pub ticket: Option<DisplayTicket>,
}

/// Reads what the server has sent, waiting up to `wait` for data. The reply's offset is always 0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadDisplay {
    pub connection: u64,
    pub wait: Millis,
}

/// Sends bytes to the server. An empty write closes the connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteDisplay {
    pub connection: u64,
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
}

super::messages! {
    ConnectDisplay = "instance.connect-display", Operate, Result<DisplayConnection, Fault>;
    ReadDisplay = "instance.read-display", Operate, Result<ConsoleChunk, Fault>;
    WriteDisplay = "instance.write-display", Operate, Result<(), Fault>;
}
