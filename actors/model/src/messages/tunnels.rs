//! Messages that tunnel a connection to a guest's VNC or ssh server, for clients that cannot reach
//! it. They must not be retried: after a failure, connect again.

use gantry_wire::ActorPath;
use serde::{Deserialize, Serialize};

use super::{ConsoleChunk, DisplayTicket};
use crate::errors::Fault;
use crate::ids::NodeUuid;
use crate::units::Millis;

/// An open connection. It is closed if nobody reads it for a minute.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TunnelId {
    /// The node that has the socket. It keeps it when the guest migrates.
    pub node: NodeUuid,
    pub connection: u64,
}

impl TunnelId {
    /// `/node/<uuid>/tunnels`: the actor that reads and writes this connection.
    #[must_use]
    pub fn path(self) -> ActorPath {
        crate::rpc::calls::path(&format!("/node/{}/tunnels", self.node))
    }
}

/// Connects to the VNC server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConnectDisplay {}

/// A new connection to a VNC server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DisplayConnection {
    pub tunnel: TunnelId,
    /// Only with `one_time_password`.
    pub ticket: Option<DisplayTicket>,
}

/// Connects from the guest's node to a TCP port of the guest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConnectGuest {
    pub port: u16,
    /// How long each of the guest's addresses is tried; at most ten seconds.
    pub timeout: Millis,
}

/// Asks how to log in to a running guest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryLogin {}

/// What an ssh client should know about a guest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Login {
    /// The account that cloud-init has given the keys, unless it is the image's own.
    pub user: Option<String>,
    /// The public host key as in `known_hosts`, if Gantry has given the guest one.
    pub host_key: Option<String>,
    /// Changes whenever cloud-init creates new host keys.
    pub installation: String,
}

/// Reads what the server has sent, waiting up to `wait` for data. The reply's offset is always 0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReadTunnel {
    pub connection: u64,
    pub wait: Millis,
}

/// Sends bytes to the server. An empty write closes the connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WriteTunnel {
    pub connection: u64,
    #[serde(with = "serde_bytes")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u8>"))]
    pub bytes: Vec<u8>,
}

/// How long a write waits for a server that does not read, as during a migration's downtime. It
/// must be below the time after which a connection counts as idle.
pub const TUNNEL_WRITE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(45);

super::messages! {
    ConnectDisplay = "instance.connect-display", Operate, Result<DisplayConnection, Fault>;
    ConnectGuest = "instance.connect-guest", Operate, Result<TunnelId, Fault>;
    QueryLogin = "instance.query-login", Operate, Result<Login, Fault>;
    ReadTunnel = "node.read-tunnel", Operate, Result<ConsoleChunk, Fault>;
    WriteTunnel = "node.write-tunnel", Operate, Result<(), Fault>;
}
