//! Serves one local connection on the daemon's side.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::BytesMut;
use gantry_wire::{AskError, Envelope, NotDelivered, Role};
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use super::LocalCredentials;
use super::listener::Shared;
use super::permits::{ConnectionPermit, SMALL_FRAME_BYTES};
use crate::ask::{AskResult, deadline_of};
use crate::contract::{Peer, PresentedCertificate};
use crate::deadline_timer::DeadlineTimer;
use crate::frame::{
    FRAME_BYTES_MAX, Frame, FrameError, FrameReader, UNAUTHENTICATED_FRAME_BYTES_MAX,
    append_reply_bounded,
};
use crate::hello::{
    Hello, HelloRefused, HelloReply, PROTOCOL_VERSIONS, derive_node_id, newest_common_version,
};
use crate::limits::{
    ASK_GRACE, HELLO_TIMEOUT, INBOUND_ASKS_PER_PEER_MAX, READ_CHUNK_BYTES, REPLY_QUEUE_BYTES_MAX,
};
use crate::responder::{AskProgress, ReplySink, Responder, abandon_ask, expire};

/// Timeout from the first to the last byte of a frame. Sending 16 MiB locally takes milliseconds. A
/// lower value disconnects commands on a machine that swaps; a higher one lets a stalled command
/// hold memory longer.
const FRAME_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
enum SessionEnd {
    #[error("the command sent a bad frame")]
    Frame(#[from] FrameError),
    #[error("the connection failed")]
    Stream(#[from] std::io::Error),
    #[error("the command did not end a frame within {FRAME_TIMEOUT:?}")]
    FrameTimeout,
    #[error("the command has ended")]
    Finished,
}

/// Serves one connection until it ends. Errors are logged and affect no other connection.
pub(super) async fn serve(
    shared: Arc<Shared>,
    stream: UnixStream,
    credentials: LocalCredentials,
    verdict: Result<Role, HelloRefused>,
    permit: &ConnectionPermit,
) {
    let (mut read, mut write) = stream.into_split();
    let mut reader = FrameReader::new(UNAUTHENTICATED_FRAME_BYTES_MAX);
    let greeting = async {
        let role = match verdict {
            Ok(role) => role,
            Err(HelloRefused { reason }) => return refuse(&mut write, reason).await,
        };
        match next_frame(&mut read, &mut reader).await? {
            Frame::Hello(hello) => {
                answer_hello(&shared, &mut write, &hello, credentials.uid, role).await
            }
            other => Err(FrameError::Unexpected { frame: other.kind() }.into()),
        }
    };
    let peer = match timeout(HELLO_TIMEOUT, greeting).await {
        Ok(Ok(Some(peer))) => peer,
        Ok(Ok(None)) => return,
        Ok(Err(error)) => {
            return tracing::debug!(%credentials, %error, "no hello on the local socket");
        }
        Err(_) => {
            return tracing::debug!(%credentials, "no hello in time on the local socket");
        }
    };
    // Bytes that arrived after the hello belong to the following frames.
    let mut frames = FrameReader::new(FRAME_BYTES_MAX);
    frames.extend(&reader.into_rest());
    let session = Arc::new(Session {
        shared,
        peer,
        state: Mutex::default(),
        wake: Notify::new(),
        timer: DeadlineTimer::default(),
    });
    let end = tokio::select! {
        biased;
        end = session.write(&mut write) => end,
        end = session.read(&mut read, frames, permit) => end,
        () = session.timer.run(|now| session.sweep(now)) => return,
    };
    match end {
        SessionEnd::Finished => {}
        error => tracing::debug!(%credentials, error = %gantry_wire::ErrorChain(&error),
            "a local connection ended"),
    }
}

async fn refuse(write: &mut OwnedWriteHalf, reason: String) -> Result<Option<Peer>, SessionEnd> {
    let refused = Frame::HelloRefused(HelloRefused { reason });
    write.write_all(&refused.to_bytes().expect("a string can be encoded")).await?;
    Ok(None)
}

async fn answer_hello(
    shared: &Shared,
    write: &mut OwnedWriteHalf,
    hello: &Hello,
    uid: u32,
    role: Role,
) -> Result<Option<Peer>, SessionEnd> {
    let Some(version) = newest_common_version(PROTOCOL_VERSIONS, &hello.versions) else {
        let theirs = &hello.versions;
        let reason = format!("no common protocol version: {PROTOCOL_VERSIONS:?}, {theirs:?}");
        return refuse(write, reason).await;
    };
    let cluster = shared.cluster;
    let node = shared.node;
    let boot = shared.boot;
    let reply = HelloReply { version, cluster, node, boot, features: Vec::new() };
    let reply = Frame::HelloReply(reply).to_bytes().expect("a reply is small");
    write.write_all(&reply).await?;
    let peer = Peer {
        // The id is derived here rather than taken from the hello, so that a command cannot pose as
        // a node.
        node: derive_node_id(Some(b"local"), hello.boot),
        role,
        boot: hello.boot,
        addr: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
        version,
        features: std::iter::empty().collect(),
        certificate: PresentedCertificate::NONE,
        local_user: Some(uid),
    };
    Ok(Some(peer))
}

async fn next_frame(
    read: &mut OwnedReadHalf,
    reader: &mut FrameReader,
) -> Result<Frame, SessionEnd> {
    loop {
        if let Some(frame) = reader.next_frame()? {
            return Ok(frame);
        }
        let mut buffer = [0; 4096];
        match read.read(&mut buffer).await? {
            0 => return Err(SessionEnd::Finished),
            n => reader.extend(&buffer[..n]),
        }
    }
}

/// A connection that has completed the hello exchange.
struct Session {
    shared: Arc<Shared>,
    peer: Peer,
    state: Mutex<State>,
    /// Wakes the writer when replies are queued.
    wake: Notify,
    timer: DeadlineTimer,
}

#[derive(Default)]
struct State {
    asks: BTreeMap<u64, Arc<LocalAsk>>,
    replies: BytesMut,
}

/// An inbound ask in progress.
struct LocalAsk {
    stage: AskProgress,
    session: Weak<Session>,
    id: u64,
    deadline: Instant,
}

impl ReplySink for LocalAsk {
    fn progress(&self) -> &AskProgress {
        &self.stage
    }

    fn send_result(&self, result: AskResult) {
        // If the session has ended, there is no one to reply to.
        if let Some(session) = self.session.upgrade() {
            session.reply(self.id, result);
        }
    }

    fn discard(&self) {
        if let Some(session) = self.session.upgrade() {
            let ended = session.remove_ask(&mut session.lock(), self.id);
            drop(ended);
        }
    }
}

impl Session {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn remove_ask(&self, state: &mut State, id: u64) -> Option<Arc<LocalAsk>> {
        let ask = state.asks.remove(&id);
        if state.asks.is_empty() {
            self.timer.clear();
        }
        ask
    }

    fn reply(&self, id: u64, result: AskResult) {
        let mut state = self.lock();
        let ended = self.remove_ask(&mut state, id);
        append_reply_bounded(id, result, REPLY_QUEUE_BYTES_MAX, &mut state.replies);
        drop(state);
        drop(ended);
        self.wake.notify_one();
    }

    async fn read(
        self: &Arc<Self>,
        read: &mut OwnedReadHalf,
        mut frames: FrameReader,
        permit: &ConnectionPermit,
    ) -> SessionEnd {
        let mut buffer = vec![0; READ_CHUNK_BYTES];
        let mut large_frame_permit = None;
        let mut frame_deadline = None;
        loop {
            let now = Instant::now();
            loop {
                match frames.next_frame() {
                    Ok(Some(frame)) => {
                        frame_deadline = None;
                        if let Err(error) = self.handle_frame(frame, now) {
                            return error.into();
                        }
                    }
                    Ok(None) => break,
                    Err(error) => return error.into(),
                }
            }
            // Yield, so that a flooding command cannot starve the other tasks.
            tokio::task::consume_budget().await;
            // Buffering a large incomplete frame requires a permit.
            if frames.n_buffered() <= SMALL_FRAME_BYTES {
                large_frame_permit = None;
            } else if large_frame_permit.is_none() {
                large_frame_permit = permit.acquire_large_frame().await;
                frame_deadline = None;
            }
            let next_read = read.read(&mut buffer);
            let read = match frames.n_buffered() {
                0 => Ok(next_read.await),
                _ => {
                    let frame_deadline =
                        *frame_deadline.get_or_insert_with(|| Instant::now() + FRAME_TIMEOUT);
                    timeout_at(frame_deadline, next_read).await
                }
            };
            match read {
                Ok(Ok(0)) => {
                    return frames
                        .finish()
                        .map_or_else(SessionEnd::from, |()| SessionEnd::Finished);
                }
                Ok(Ok(n)) => frames.extend(&buffer[..n]),
                Ok(Err(error)) => return error.into(),
                Err(_) => return SessionEnd::FrameTimeout,
            }
        }
    }

    fn handle_frame(self: &Arc<Self>, frame: Frame, now: Instant) -> Result<(), FrameError> {
        match frame {
            Frame::Tell(envelope) => {
                let to = envelope.to.clone();
                let message = envelope.message.clone();
                if let Err(reason) = self.shared.inbound.tell(&self.peer, envelope) {
                    tracing::debug!(%to, %message, %reason, "local tell not accepted");
                }
                Ok(())
            }
            Frame::Ask { id, envelope } => {
                self.handle_ask(id, envelope, now);
                Ok(())
            }
            other => Err(FrameError::Unexpected { frame: other.kind() }),
        }
    }

    fn handle_ask(self: &Arc<Self>, id: u64, envelope: Envelope, now: Instant) {
        let session = Arc::downgrade(self);
        let deadline = deadline_of(&envelope, now);
        let ask = Arc::new(LocalAsk { stage: AskProgress::default(), session, id, deadline });
        let mut state = self.lock();
        let n_asks = state.asks.len();
        let is_accepted = n_asks < INBOUND_ASKS_PER_PEER_MAX && !state.asks.contains_key(&id);
        if is_accepted {
            state.asks.insert(id, ask.clone());
            self.timer.add(deadline);
        } else {
            let full = format!("the link ({n_asks} requests from this command are in progress)");
            let error = AskError::from(NotDelivered::MailboxFull(full));
            append_reply_bounded(id, Err(error), REPLY_QUEUE_BYTES_MAX, &mut state.replies);
        }
        drop(state);
        if is_accepted {
            self.shared.inbound.ask(&self.peer, envelope, Responder::new(ask));
        } else {
            self.wake.notify_one();
        }
    }

    async fn write(&self, write: &mut OwnedWriteHalf) -> SessionEnd {
        loop {
            let batch = std::mem::take(&mut self.lock().replies);
            if batch.is_empty() {
                self.wake.notified().await;
            } else if let Err(error) = write.write_all(&batch).await {
                return error.into();
            }
        }
    }

    /// Expires the asks whose deadline has passed. Returns the earliest deadline that is left.
    fn sweep(&self, now: Instant) -> Option<Instant> {
        let late: Vec<Arc<LocalAsk>> = {
            let state = self.lock();
            state.asks.values().filter(|ask| ask.deadline <= now).cloned().collect()
        };
        for ask in late {
            if ask.deadline + ASK_GRACE <= now {
                abandon_ask(ask.as_ref());
            } else {
                expire(ask.as_ref());
            }
        }
        self.lock().asks.values().map(|ask| ask.deadline).min()
    }
}

#[cfg(test)]
mod tests;
