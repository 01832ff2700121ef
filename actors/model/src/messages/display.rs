//! A connection to the VNC server of a guest, carried in messages, for viewers that cannot reach
//! the node. None of them may be repeated: after a failure, connect again.

use serde::{Deserialize, Serialize};

use super::{ConsoleChunk, DisplayTicket};
use crate::errors::Fault;
use crate::units::Millis;

/// Connects to the VNC server. The connection is closed if nobody reads it for a minute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectDisplay {}

/// A new connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DisplayLine {
    /// Names it in the other messages.
    pub line: u64,
    /// Only with `one_time_password`.
    pub ticket: Option<DisplayTicket>,
}

/// Takes what the server has sent; waits up to `wait` if that is nothing. The offset is always 0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadDisplay {
    pub line: u64,
    pub wait: Millis,
}

/// Sends bytes to the server. None close the connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteDisplay {
    pub line: u64,
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
}

super::messages! {
    ConnectDisplay = "instance.connect-display", Operate, Result<DisplayLine, Fault>;
    ReadDisplay = "instance.read-display", Operate, Result<ConsoleChunk, Fault>;
    WriteDisplay = "instance.write-display", Operate, Result<(), Fault>;
}
