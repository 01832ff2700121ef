//! The daemon's side of the local link: the listening socket and admission control.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use gantry_wire::{BootId, ErrorChain, NodeId};
use tokio::net::{UnixListener, UnixStream};
use tokio::runtime::Handle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::permits::{ConnectionLimiter, ConnectionPermit};
use super::serving::serve;
use super::{LocalCredentials, LocalGate, fits_socket_address};
use crate::contract::Inbound;
use crate::hello::HelloRefused;
use crate::identity::ClusterUuid;
use crate::limits::HELLO_TIMEOUT;

/// Delay after a failed `accept`, which happens when file descriptors run out. A lower value spins
/// until one is free; a higher one delays commands.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Configuration of a [`LocalListener`].
pub struct LocalConfig {
    /// The socket path. An existing file is removed, so the caller must ensure that no other
    /// process is listening on it.
    pub path: PathBuf,
    /// The socket's permission bits. They decide who can connect; `gate` then assigns the role.
    pub mode: u32,
    /// The cluster that this node belongs to.
    pub cluster: ClusterUuid,
    /// This node's id.
    pub node: NodeId,
    /// The boot id of this daemon process.
    pub boot: BootId,
    /// The handler for incoming messages.
    pub inbound: Arc<dyn Inbound>,
    /// Assigns roles to connecting processes.
    pub gate: Arc<dyn LocalGate>,
    /// The runtime for the listener's tasks. As for any link, it must never be blocked.
    pub runtime: Handle,
}

/// An error from [`LocalListener::start`].
#[derive(Debug, thiserror::Error)]
pub enum LocalStartError {
    /// The path does not fit into a Unix socket address.
    #[error(
        "the path of {} is longer than the {} bytes allowed for a socket",
        path.display(), super::LOCAL_PATH_BYTES_MAX
    )]
    PathTooLong {
        /// The socket path.
        path: PathBuf,
    },
    /// A system call failed.
    #[error("cannot {action} {}", path.display())]
    Socket {
        /// The operation that failed, as a verb phrase.
        action: &'static str,
        /// The socket path.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
}

/// State shared by all connections of a listener.
pub(super) struct Shared {
    pub(super) cluster: ClusterUuid,
    pub(super) node: NodeId,
    pub(super) boot: BootId,
    pub(super) inbound: Arc<dyn Inbound>,
    gate: Arc<dyn LocalGate>,
    pub(super) stop: CancellationToken,
}

/// Serves commands on a Unix socket until it is closed or dropped.
pub struct LocalListener {
    path: PathBuf,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl LocalListener {
    /// Creates the socket and starts serving.
    ///
    /// # Errors
    /// [`LocalStartError::PathTooLong`] if the path is too long for a socket;
    /// [`LocalStartError::Socket`] if the socket cannot be created.
    pub fn start(config: LocalConfig) -> Result<Self, LocalStartError> {
        let LocalConfig { path, mode, cluster, node, boot, inbound, gate, runtime } = config;
        if !fits_socket_address(&path) {
            return Err(LocalStartError::PathTooLong { path });
        }
        let listener = {
            let _entered = runtime.enter();
            bind(&path, mode)?
        };
        let stop = CancellationToken::new();
        let tasks = TaskTracker::new();
        let shared = Shared { cluster, node, boot, inbound, gate, stop: stop.clone() };
        let listener = Arc::new(listener);
        let shared = Arc::new(shared);
        let tracker = tasks.clone();
        let accepting = gantry_tasks::restart_after_panic("local-accept", move || {
            accept_loop(Arc::clone(&listener), Arc::clone(&shared), tracker.clone())
        });
        drop(tasks.spawn_on(accepting, &runtime));
        Ok(Self { path, stop, tasks })
    }

    /// The socket path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Closes all connections, waits for their tasks and removes the socket.
    pub async fn close(self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

impl Drop for LocalListener {
    fn drop(&mut self) {
        self.stop.cancel();
        if let Err(error) = std::fs::remove_file(&self.path) {
            tracing::debug!(path = %self.path.display(), %error, "could not remove the socket");
        }
    }
}

fn bind(path: &Path, mode: u32) -> Result<UnixListener, LocalStartError> {
    let socket_error = |action| {
        let path = path.to_owned();
        move |source| LocalStartError::Socket { action, path, source }
    };
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(socket_error("remove the old socket")(error));
        }
        _ => {}
    }
    let listener = UnixListener::bind(path).map_err(socket_error("listen on"))?;
    // The mode alone grants no access, so the window between `bind` and `chmod` is harmless.
    std::fs::set_permissions(path, PermissionsExt::from_mode(mode))
        .map_err(socket_error("set the permissions of"))?;
    Ok(listener)
}

async fn accept_loop(listener: Arc<UnixListener>, shared: Arc<Shared>, tasks: TaskTracker) {
    let limiter = ConnectionLimiter::new();
    loop {
        let accepted = tokio::select! {
            biased;
            () = shared.stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        let stream = match accepted {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a command on the local socket");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        let credentials = match stream.peer_cred() {
            Ok(cred) => LocalCredentials { uid: cred.uid(), gid: cred.gid(), pid: cred.pid() },
            Err(error) => {
                tracing::debug!(%error, "a local process has no credentials");
                continue;
            }
        };
        // Over the limit, drop the connection. The client treats that as a busy daemon.
        let Some(permit) =
            limiter.try_acquire(credentials.uid, shared.gate.is_owner(credentials.uid))
        else {
            if let Some(n_refused) = limiter.record_refusal() {
                tracing::warn!(
                    %credentials,
                    n_refused,
                    "too many commands from this user, or in total"
                );
            }
            continue;
        };
        let shared = shared.clone();
        drop(tasks.spawn(async move {
            let stop = shared.stop.clone();
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = admit(shared, stream, credentials, &permit) => {}
            }
        }));
    }
}

async fn admit(
    shared: Arc<Shared>,
    stream: UnixStream,
    credentials: LocalCredentials,
    permit: &ConnectionPermit,
) {
    let verdict = match timeout(HELLO_TIMEOUT, shared.gate.lookup_role(credentials)).await {
        Ok(Ok(role)) => Ok(role),
        Ok(Err(error)) => Err(HelloRefused { reason: ErrorChain(&*error).to_string() }),
        Err(_) => {
            Err(HelloRefused { reason: "its groups could not be looked up in time".to_owned() })
        }
    };
    if let Err(HelloRefused { reason }) = &verdict
        && let Some(n_refused) = permit.record_refusal()
    {
        tracing::warn!(%credentials, reason, n_refused, "a local process was refused");
    }
    serve(shared, stream, credentials, verdict, permit).await;
}
