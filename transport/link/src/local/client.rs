//! The client side of the local link: a command's connection to the daemon on this machine.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_wire::{AskError, BootId, Envelope, NotDelivered};
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::fits_socket_address;
use crate::ask::{AskResult, AskTracker, DeadlineState, WaitingAsk, deadline_of};
use crate::frame::{
    FRAME_BYTES_MAX, Frame, FrameReader, FrameWriter, UNAUTHENTICATED_FRAME_BYTES_MAX,
};
use crate::hello::{Hello, HelloReply, PROTOCOL_VERSIONS, derive_node_id};
use crate::limits::{ASKS_PER_PEER_MAX, READ_CHUNK_BYTES, SEND_QUEUE_BYTES_MAX};

/// An error from connecting to the local daemon.
#[derive(Debug, thiserror::Error)]
pub enum LocalDialError {
    /// The socket does not exist, or its daemon has exited.
    #[error("nothing is listening on {}", path.display())]
    Absent {
        /// The socket path.
        path: PathBuf,
    },
    /// This user may not connect, or the system cannot take another connection.
    #[error("cannot use the socket {}", path.display())]
    Socket {
        /// The socket path.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The daemon refused this process.
    #[error("the daemon on {} refused: {reason}", path.display())]
    Refused {
        /// The socket path.
        path: PathBuf,
        /// The reason that the daemon gave.
        reason: String,
    },
    /// The daemon did not answer, exited, or sent something other than a hello reply.
    #[error("no hello on {}: {reason}", path.display())]
    NoHello {
        /// The socket path.
        path: PathBuf,
        /// What happened instead of a hello reply.
        reason: String,
    },
}

/// A connection to the local daemon. Dropping it closes the connection.
pub struct LocalClient {
    path: PathBuf,
    daemon_pid: Option<u32>,
    shared: Arc<Shared>,
    task: JoinHandle<()>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    wake: Notify,
}

#[derive(Default)]
struct State {
    writer: Option<FrameWriter>,
    out: BytesMut,
    asks: BTreeMap<u64, oneshot::Sender<AskResult>>,
    last_id: u64,
    /// Why the connection was lost, or `None` while it is open.
    lost_reason: Option<String>,
}

impl LocalClient {
    /// Connects and waits up to `connect_timeout` for the daemon's hello reply. The connection runs
    /// on the caller's tokio runtime.
    ///
    /// # Errors
    /// [`LocalDialError::Absent`] if no daemon is listening, [`LocalDialError::Socket`] if the
    /// socket cannot be used, [`LocalDialError::Refused`] if the daemon rejects this process, and
    /// [`LocalDialError::NoHello`] if it does not answer in time.
    pub async fn connect(
        path: &Path,
        boot: BootId,
        connect_timeout: Duration,
    ) -> Result<Self, LocalDialError> {
        let no_hello = |reason: String| LocalDialError::NoHello { path: path.to_owned(), reason };
        let (stream, rest) = timeout(connect_timeout, dial(path, boot))
            .await
            .map_err(|_| no_hello(format!("none within {} ms", connect_timeout.as_millis())))??;
        let pid = stream.peer_cred().ok().and_then(|cred| cred.pid());
        let daemon_pid = pid.and_then(|pid| u32::try_from(pid).ok());
        let shared = Arc::new(Shared::default());
        shared.lock().writer = Some(FrameWriter::new());
        let task = gantry_tasks::spawn_once(run(shared.clone(), stream, rest));
        Ok(Self { path: path.to_owned(), daemon_pid, shared, task })
    }

    /// The socket path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The pid of the process that bound the socket, as reported by the kernel.
    #[must_use]
    pub fn daemon_pid(&self) -> Option<u32> {
        self.daemon_pid
    }

    /// Whether the connection is open, as far as this client knows.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.shared.lock().lost_reason.is_none()
    }

    /// Sends a message and waits for the encoded reply until the message's deadline. The message is
    /// queued immediately, not when the future is first polled.
    pub fn ask(&self, envelope: &Envelope) -> BoxFuture<'static, Result<Bytes, AskError>> {
        match begin_ask(&self.shared, envelope) {
            Ok(waiting) => waiting.wait_for_outcome().boxed(),
            Err(error) => std::future::ready(Err(error.into())).boxed(),
        }
    }
}

impl Drop for LocalClient {
    fn drop(&mut self) {
        self.task.abort();
        self.shared.mark_lost("the connection was closed");
    }
}

/// Builds the first frame that a command sends.
pub(super) fn build_hello(boot: BootId) -> Hello {
    Hello {
        versions: PROTOCOL_VERSIONS.to_vec(),
        cluster: None,
        node: derive_node_id(Some(b"local"), boot),
        boot,
        features: Vec::new(),
        dial: 1,
        accepted: None,
    }
}

async fn dial(path: &Path, boot: BootId) -> Result<(UnixStream, Bytes), LocalDialError> {
    let absent = || LocalDialError::Absent { path: path.to_owned() };
    let no_hello = |reason: String| LocalDialError::NoHello { path: path.to_owned(), reason };
    let connect_error = |source: io::Error| match source.kind() {
        io::ErrorKind::NotFound
        | io::ErrorKind::NotADirectory
        | io::ErrorKind::ConnectionRefused => absent(),
        // An exiting daemon resets the connections that it has not accepted yet.
        io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => no_hello(source.to_string()),
        _ => LocalDialError::Socket { path: path.to_owned(), source },
    };
    if !fits_socket_address(path) {
        return Err(absent());
    }
    let mut stream = UnixStream::connect(path).await.map_err(connect_error)?;
    let hello = Frame::Hello(build_hello(boot)).to_bytes().expect("a hello is small");
    // The daemon may refuse us without reading the hello. Its reason is more useful than the write
    // error, so read the reply first.
    let sent = stream.write_all(&hello).await;
    let mut reader = FrameReader::new(UNAUTHENTICATED_FRAME_BYTES_MAX);
    loop {
        match reader.next_frame().map_err(|error| no_hello(error.to_string()))? {
            Some(Frame::HelloReply(HelloReply { version, .. }))
                if PROTOCOL_VERSIONS.contains(&version) =>
            {
                return Ok((stream, reader.into_rest()));
            }
            Some(Frame::HelloRefused(refused)) => {
                let reason = refused.reason;
                return Err(LocalDialError::Refused { path: path.to_owned(), reason });
            }
            Some(other) => return Err(no_hello(format!("a {} instead", other.kind()))),
            None => {}
        }
        let mut buffer = [0; 4096];
        match stream.read(&mut buffer).await {
            Ok(0) => return Err(no_hello("the daemon closed the connection".to_owned())),
            Ok(n) => reader.extend(&buffer[..n]),
            // A killed daemon leaves our hello unread, which shows up as an error instead of EOF.
            Err(error) => return Err(no_hello(sent.err().unwrap_or(error).to_string())),
        }
    }
}

fn begin_ask(shared: &Arc<Shared>, envelope: &Envelope) -> Result<WaitingAsk, NotDelivered> {
    let deadline = deadline_of(envelope, Instant::now());
    let (reply_tx, wait_for_outcome) = oneshot::channel();
    let mut state = shared.lock();
    if let Some(reason) = &state.lost_reason {
        let node = "of this machine".to_owned();
        let reason = reason.clone();
        return Err(NotDelivered::Unreachable { node, reason });
    }
    if state.asks.len() >= ASKS_PER_PEER_MAX || state.out.len() >= SEND_QUEUE_BYTES_MAX {
        return Err(NotDelivered::MailboxFull("the local connection".to_owned()));
    }
    let State { writer, out, asks, last_id, .. } = &mut *state;
    let id = *last_id + 1;
    let writer = writer.get_or_insert_with(FrameWriter::new);
    writer.append_envelope(Some(id), envelope, out).map_err(|error| {
        NotDelivered::NotUnderstood {
            path: envelope.to.to_string(),
            message: envelope.message.to_string(),
            reason: format!("cannot be sent: {error}"),
        }
    })?;
    *last_id = id;
    asks.insert(id, reply_tx);
    drop(state);
    shared.wake.notify_one();
    Ok(WaitingAsk { tracker: shared.clone(), id, wait_for_outcome, deadline })
}

impl AskTracker for Shared {
    fn handle_deadline(&self, _id: u64) -> DeadlineState {
        // The writer task starts sending as soon as bytes are queued, so every ask counts as sent.
        DeadlineState::Sent
    }

    fn abandon(&self, id: u64) {
        drop(self.lock().asks.remove(&id));
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Marks the connection as lost and fails all pending asks with an unknown outcome.
    fn mark_lost(&self, reason: &str) {
        let mut state = self.lock();
        state.lost_reason.get_or_insert_with(|| reason.to_owned());
        let asks = std::mem::take(&mut state.asks);
        drop(state);
        for reply_tx in asks.into_values() {
            // The caller may have stopped waiting.
            drop(reply_tx.send(Err(AskError::Unknown(reason.to_owned()))));
        }
    }

    async fn write(&self, write: &mut OwnedWriteHalf) -> String {
        loop {
            let batch = std::mem::take(&mut self.lock().out);
            if batch.is_empty() {
                self.wake.notified().await;
            } else if let Err(error) = write.write_all(&batch).await {
                return format!("writing to the daemon failed: {error}");
            }
        }
    }

    async fn read(&self, read: &mut OwnedReadHalf, rest: &[u8]) -> String {
        let mut frames = FrameReader::new(FRAME_BYTES_MAX);
        frames.extend(rest);
        let mut buffer = vec![0; READ_CHUNK_BYTES];
        loop {
            match frames.next_frame() {
                Ok(Some(Frame::Reply { id, result })) => {
                    if let Some(reply_tx) = self.lock().asks.remove(&id) {
                        drop(reply_tx.send(result));
                    }
                    continue;
                }
                Ok(Some(other)) => return format!("the daemon sent a {}", other.kind()),
                Ok(None) => {}
                Err(error) => return format!("the daemon sent a bad frame: {error}"),
            }
            match read.read(&mut buffer).await {
                Ok(0) => return "the daemon closed the connection".to_owned(),
                Ok(n) => frames.extend(&buffer[..n]),
                Err(error) => return format!("reading from the daemon failed: {error}"),
            }
        }
    }
}

async fn run(shared: Arc<Shared>, stream: UnixStream, rest: Bytes) {
    let (mut read, mut write) = stream.into_split();
    let reason = tokio::select! {
        biased;
        reason = shared.read(&mut read, &rest) => reason,
        reason = shared.write(&mut write) => reason,
    };
    shared.mark_lost(&reason);
}
