//! The transport over the local daemon's Unix socket.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gantry_link::local::{LocalClient, LocalDialError};
use gantry_wire::{Access, AskError, BootId, Envelope, ErrorChain, NotDelivered};
use tokio::sync::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use crate::{CONNECT_TIMEOUT, ClientError, Transport};

/// The daemon's socket, relative to its state directory.
pub const SOCKET_FILE: &str = "socket/gantry.sock";

/// A lock file in the state directory. A daemon holds the lock while it has a socket or is about to
/// open one.
pub const SERVING_FILE: &str = "serving";

/// How long a starting daemon may take to open its socket. A shorter time would fail commands on a
/// busy node whose role changes; a longer one delays the error if the daemon cannot start.
const START_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A connection to the local daemon. Like the network transport, it reconnects after the daemon has
/// restarted.
pub struct LocalTransport {
    shared: Arc<Shared>,
}

struct Shared {
    path: PathBuf,
    client: Mutex<Option<LocalClient>>,
}

impl LocalTransport {
    /// Connects to the daemon of a state directory, or returns `None` if none is running. Waits for
    /// a daemon that is starting; a daemon also restarts to reopen its log.
    ///
    /// # Errors
    /// [`ClientError::NotPermitted`] if the daemon or the operating system rejects this user, and
    /// [`ClientError::NoDaemon`] if the daemon does not reply in time.
    pub async fn connect(state_dir: &Path) -> Result<Option<Self>, ClientError> {
        let path = state_dir.join(SOCKET_FILE);
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            match dial(&path).await {
                Ok(client) => return Ok(Some(Self::new(client))),
                Err(LocalDialError::Absent { .. }) if !is_serving(state_dir) => return Ok(None),
                Err(LocalDialError::Absent { .. }) if Instant::now() < deadline => {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                Err(error) => return Err(to_client_error(error)),
            }
        }
    }

    /// Waits until the daemon of a state directory has exited; `false` if it still runs after 20 s.
    pub async fn wait_for_exit(state_dir: &Path) -> bool {
        let Ok(file) = File::open(state_dir.join(SERVING_FILE)) else { return true };
        let gone = async {
            while matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(START_TIMEOUT, gone).await.is_ok()
    }

    /// Creates a transport from an established connection.
    #[must_use]
    pub fn new(client: LocalClient) -> Self {
        let path = client.path().to_owned();
        Self { shared: Arc::new(Shared { path, client: Mutex::new(Some(client)) }) }
    }
}

fn is_serving(state_dir: &Path) -> bool {
    let file = File::open(state_dir.join(SERVING_FILE));
    file.is_ok_and(|file| matches!(file.try_lock(), Err(TryLockError::WouldBlock)))
}

async fn dial(path: &Path) -> Result<LocalClient, LocalDialError> {
    LocalClient::connect(path, BootId(Uuid::new_v4()), CONNECT_TIMEOUT).await
}

fn to_client_error(error: LocalDialError) -> ClientError {
    match error {
        LocalDialError::Refused { path, reason } => ClientError::NotPermitted { path, reason },
        LocalDialError::Socket { path, source }
            if source.kind() == std::io::ErrorKind::PermissionDenied =>
        {
            ClientError::NotPermitted { path, reason: source.to_string() }
        }
        LocalDialError::Socket { path, source } => ClientError::File { path, source },
        LocalDialError::NoHello { path, reason } => {
            ClientError::NoDaemon { address: path.display().to_string(), reason }
        }
        LocalDialError::Absent { path } => {
            let reason = "nobody listens there".to_owned();
            ClientError::NoDaemon { address: path.display().to_string(), reason }
        }
    }
}

impl Shared {
    async fn ask(&self, envelope: Envelope) -> Result<Bytes, AskError> {
        let mut client = self.client.lock().await;
        let connected = match client.take() {
            Some(connected) if connected.is_connected() => connected,
            _ => dial(&self.path).await.map_err(|error| {
                let node = self.path.display().to_string();
                NotDelivered::Unreachable { node, reason: ErrorChain(&error).to_string() }
            })?,
        };
        let answer = client.insert(connected).ask(&envelope);
        drop(client);
        answer.await
    }
}

impl Transport for LocalTransport {
    fn ask(
        &self,
        envelope: Envelope,
        _access: Access,
    ) -> BoxFuture<'static, Result<Bytes, AskError>> {
        let shared = self.shared.clone();
        async move { shared.ask(envelope).await }.boxed()
    }

    fn describe(&self) -> String {
        self.shared.path.display().to_string()
    }

    fn close(&self, _grace: Duration) -> BoxFuture<'static, ()> {
        let shared = self.shared.clone();
        // Closing the socket is enough: the kernel notifies the daemon.
        async move { drop(shared.client.lock().await.take()) }.boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_daemon_without_a_socket_is_waited_for_only_while_it_lives() {
        let dir = tempfile::tempdir().expect("tempdir");
        let daemon = File::create(dir.path().join(SERVING_FILE)).expect("made");
        daemon.lock_shared().expect("locked");
        let mut connecting = std::pin::pin!(LocalTransport::connect(dir.path()));
        assert!(tokio::time::timeout(START_TIMEOUT / 2, &mut connecting).await.is_err());
        drop(daemon);
        assert!(matches!(connecting.await, Ok(None)));
    }
}
