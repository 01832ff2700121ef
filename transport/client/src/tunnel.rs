//! Connections to a guest's servers, which run through the connection to the cluster.

use std::time::Duration;

use gantry_model::ids::InstanceUuid;
use gantry_model::messages::{
    ConnectGuest, ConsoleChunk, Login, QueryLogin, ReadTunnel, TUNNEL_WRITE_TIMEOUT, TunnelId,
    WriteTunnel,
};
use gantry_model::rpc::calls::instance_path;
use gantry_model::units::Millis;

use crate::client::{Client, flatten_reply};
use crate::{ATTEMPT_TIMEOUT, ClientError};

/// How long a node may take to try all addresses of a guest.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

impl Client {
    /// The account and the host key with which to log in to a running guest.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the guest is not running.
    pub async fn query_login(&self, instance: InstanceUuid) -> Result<Login, ClientError> {
        self.read(&instance_path(instance), &QueryLogin {}).await
    }

    /// Connects to a TCP port of a guest. Each of its addresses is tried for `timeout`.
    ///
    /// # Errors
    /// [`ClientError::Fault`] with `WrongState` if the guest is not running or has no address, and
    /// with `EnvironmentError` if it does not accept the connection.
    pub async fn connect_to_guest(
        &self,
        instance: InstanceUuid,
        port: u16,
        timeout: Millis,
    ) -> Result<TunnelId, ClientError> {
        let message = ConnectGuest { port, timeout };
        self.ask(&instance_path(instance), &message, CONNECT_TIMEOUT).await.and_then(flatten_reply)
    }

    /// Returns what the server has sent; no bytes if nothing has arrived within `wait`.
    ///
    /// # Errors
    /// Any [`ClientError`]. Data may have been lost, so the connection cannot be used any more.
    pub async fn read_tunnel(
        &self,
        tunnel: TunnelId,
        wait: Millis,
    ) -> Result<ConsoleChunk, ClientError> {
        let message = ReadTunnel { connection: tunnel.connection, wait };
        let timeout = Duration::from(wait) + ATTEMPT_TIMEOUT;
        self.ask(&tunnel.path(), &message, timeout).await.and_then(flatten_reply)
    }

    /// Sends bytes to the server. Without any, it closes the connection.
    ///
    /// # Errors
    /// As for [`Self::read_tunnel`].
    pub async fn write_tunnel(&self, tunnel: TunnelId, bytes: Vec<u8>) -> Result<(), ClientError> {
        let message = WriteTunnel { connection: tunnel.connection, bytes };
        let timeout = TUNNEL_WRITE_TIMEOUT + ATTEMPT_TIMEOUT;
        self.ask(&tunnel.path(), &message, timeout).await.and_then(flatten_reply)
    }
}
