//! The tasks of a lane, which read frames from one stream and write to it in batches.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::BytesMut;
use gantry_wire::{Envelope, NotDelivered, Role};
use quinn::{ReadError, RecvStream, SendStream, WriteError};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::cell::{PeerCell, QueuedMessage};
use super::close_code::CloseCode;
use super::hub::Hub;
use super::inbound_asks::{InboundAsks, Origin};
use super::session::Session;
use crate::ask::deadline_of;
use crate::frame::{
    FRAME_BYTES_MAX, Frame, FrameError, FrameReader, FrameWriter, Lane,
    UNAUTHENTICATED_FRAME_BYTES_MAX,
};
use crate::limits::{HELLO_TIMEOUT, LANE_REOPEN_DELAY, READ_CHUNK_BYTES};

/// Why a lane's stream ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum LaneEnd {
    #[error("the peer sent a bad frame")]
    Frame(#[from] FrameError),
    #[error("reading failed")]
    Read(#[from] ReadError),
    #[error("writing failed")]
    Write(#[from] WriteError),
    #[error("the peer finished the stream")]
    Finished,
    #[error("the peer did not say in time what the stream is for")]
    Timeout,
    #[error("the stream was replaced")]
    Replaced,
}

/// The state for running a lane on one stream.
struct LaneRunner {
    hub: Arc<Hub>,
    cell: Arc<PeerCell>,
    session: Arc<Session>,
    lane: Lane,
    generation: u64,
    stop: CancellationToken,
}

/// Runs the dialing side of a lane: opens its stream, and reopens it whenever it breaks.
pub(super) async fn dial_lane(
    hub: Arc<Hub>,
    cell: Arc<PeerCell>,
    session: Arc<Session>,
    lane: Lane,
) {
    loop {
        let opened = tokio::select! {
            biased;
            () = session.stop.cancelled() => return,
            opened = session.connection.open_bi() => opened,
        };
        let Ok((send, recv)) = opened else { return };
        let run = LaneRunner::begin(hub.clone(), cell.clone(), session.clone(), lane);
        let first_frame = Frame::Lane(lane).to_bytes().expect("a number can be encoded").into();
        let reader = FrameReader::new(FRAME_BYTES_MAX);
        run.run(send, recv, reader, first_frame).await;
        let has_ended = session.stop.is_cancelled()
            || session.connection.close_reason().is_some()
            || session.goodbye_seen.load(Ordering::Relaxed);
        if has_ended {
            return;
        }
        sleep(LANE_REOPEN_DELAY).await;
    }
}

/// Runs the accepting side of both lanes.
pub(super) async fn accept_lanes(hub: Arc<Hub>, cell: Arc<PeerCell>, session: Arc<Session>) {
    loop {
        let accepted = tokio::select! {
            biased;
            () = session.stop.cancelled() => return,
            accepted = session.connection.accept_bi() => accepted,
        };
        let Ok((send, recv)) = accepted else { return };
        let hub = hub.clone();
        let cell = cell.clone();
        let session = session.clone();
        let tasks = session.tasks.clone();
        let link_tasks = hub.tasks.clone();
        link_tasks.spawn(tasks.track_future(accept_lane(hub, cell, session, send, recv)));
    }
}

async fn accept_lane(
    hub: Arc<Hub>,
    cell: Arc<PeerCell>,
    session: Arc<Session>,
    mut send: SendStream,
    mut recv: RecvStream,
) {
    let limit = match session.peer.role {
        Role::Joiner => UNAUTHENTICATED_FRAME_BYTES_MAX,
        _ => FRAME_BYTES_MAX,
    };
    let mut reader = FrameReader::new(limit);
    let read_lane = async {
        match read_frame(&mut recv, &mut reader).await? {
            Frame::Lane(lane) => Ok(lane),
            other => Err(LaneEnd::Frame(FrameError::Unexpected { frame: other.kind() })),
        }
    };
    match timeout(HELLO_TIMEOUT, read_lane).await {
        Ok(Ok(lane)) => {
            LaneRunner::begin(hub, cell, session, lane)
                .run(send, recv, reader, BytesMut::new())
                .await;
        }
        Ok(Err(end)) => end_stream(&session, &end, &mut send, &mut recv),
        Err(_) => end_stream(&session, &LaneEnd::Timeout, &mut send, &mut recv),
    }
}

/// Reads from the stream until a complete frame is available.
pub(super) async fn read_frame(
    recv: &mut RecvStream,
    reader: &mut FrameReader,
) -> Result<Frame, LaneEnd> {
    loop {
        if let Some(frame) = reader.next_frame()? {
            return Ok(frame);
        }
        match recv.read_chunk(READ_CHUNK_BYTES, true).await? {
            Some(chunk) => reader.extend(&chunk.bytes),
            None => {
                reader.finish()?;
                return Err(LaneEnd::Finished);
            }
        }
    }
}

fn end_stream(session: &Session, end: &LaneEnd, send: &mut SendStream, recv: &mut RecvStream) {
    if let LaneEnd::Frame(error) = end {
        let cause = std::error::Error::source(error).map(ToString::to_string);
        tracing::warn!(
            peer = %session.peer.node, role = %session.peer.role, addr = %session.peer.addr,
            error = %error, cause, "closing a stream"
        );
    }
    let code = match end {
        LaneEnd::Frame(_) => CloseCode::BadFrame,
        LaneEnd::Timeout => CloseCode::HelloTimeout,
        LaneEnd::Replaced => CloseCode::Superseded,
        // The peer ended the stream.
        LaneEnd::Read(_) | LaneEnd::Write(_) | LaneEnd::Finished => return,
    };
    // Either half may already be closed, which is fine.
    drop(recv.stop(code.number()));
    drop(send.reset(code.number()));
}

impl Drop for LaneRunner {
    fn drop(&mut self) {
        // The inbound handler must not panic. If it does, close the connection, which would
        // otherwise look alive although nothing reads from it.
        if std::thread::panicking() {
            let code = CloseCode::ReceiverFailed.number();
            self.session.connection.close(code, b"the receiver of a message panicked");
        }
    }
}

impl LaneRunner {
    fn begin(hub: Arc<Hub>, cell: Arc<PeerCell>, session: Arc<Session>, lane: Lane) -> Self {
        let (generation, stop) = session.begin_lane(lane);
        cell.fail_asks_on_lane(session.id, lane, "its stream was replaced");
        Self { hub, cell, session, lane, generation, stop }
    }

    /// Runs until the stream ends. `first` is written before anything else.
    async fn run(
        self,
        mut send: SendStream,
        mut recv: RecvStream,
        reader: FrameReader,
        first: BytesMut,
    ) {
        if self.lane == Lane::Control {
            // The default is 0. This fails only if the stream is closed, which writing reports too.
            drop(send.set_priority(1));
        }
        let end = {
            let mut read = pin!(self.read(&mut recv, reader));
            let mut write = pin!(self.write(&mut send, first));
            tokio::select! {
                biased;
                end = &mut read => match end {
                    // The peer has read our goodbye, but its acknowledgement is still to come.
                    LaneEnd::Finished if self.cell.is_closing() => write.await,
                    other => other,
                },
                end = &mut write => match end {
                    // Still process the data that arrived before the connection was lost.
                    LaneEnd::Write(WriteError::ConnectionLost(_)) => read.await,
                    other => other,
                },
            }
        };
        end_stream(&self.session, &end, &mut send, &mut recv);
        if self.session.is_current(self.lane, self.generation) {
            let reason = match std::error::Error::source(&end) {
                Some(cause) => format!("{end}: {cause}"),
                None => end.to_string(),
            };
            self.cell.fail_asks_on_lane(self.session.id, self.lane, &reason);
        }
    }

    async fn read(&self, recv: &mut RecvStream, mut reader: FrameReader) -> LaneEnd {
        loop {
            // Read the clock once for all frames that arrived together.
            let now = Instant::now();
            loop {
                match reader.next_frame() {
                    Ok(Some(frame)) => {
                        if let Err(error) = self.handle_frame(frame, now) {
                            return error.into();
                        }
                    }
                    Ok(None) => break,
                    Err(error) => return error.into(),
                }
            }
            // Yield, so that a flooding peer cannot starve the other tasks.
            tokio::task::consume_budget().await;
            let read = tokio::select! {
                biased;
                () = self.stop.cancelled() => return LaneEnd::Replaced,
                read = recv.read_chunk(READ_CHUNK_BYTES, true) => read,
            };
            match read {
                Ok(Some(chunk)) => reader.extend(&chunk.bytes),
                Ok(None) => {
                    return reader.finish().map_or_else(LaneEnd::from, |()| LaneEnd::Finished);
                }
                Err(error) => return error.into(),
            }
        }
    }

    /// Dispatches one frame.
    fn handle_frame(&self, frame: Frame, now: Instant) -> Result<(), FrameError> {
        let peer = &self.session.peer;
        match frame {
            Frame::Tell(_) | Frame::Ask { .. } if !self.session.admit_message() => {}
            Frame::Tell(envelope) => {
                let to = envelope.to.clone();
                let message = envelope.message.clone();
                if let Err(reason) = self.hub.inbound.tell(peer, envelope) {
                    tracing::debug!(peer = %peer.node, %to, %message, %reason, "tell not accepted");
                    self.session.record_refusal(&reason);
                }
            }
            Frame::Ask { id, envelope } => self.handle_ask(id, envelope, now),
            Frame::Reply { id, result } => self.cell.complete(self.session.id, id, result),
            Frame::Goodbye => self.session.goodbye_seen.store(true, Ordering::Relaxed),
            Frame::Hello(_)
            | Frame::HelloReply(_)
            | Frame::HelloRefused(_)
            | Frame::Bulk(_)
            | Frame::BulkReply(_)
            | Frame::Lane(_) => {
                return Err(FrameError::Unexpected { frame: frame.kind() });
            }
        }
        Ok(())
    }

    fn handle_ask(&self, id: u64, envelope: Envelope, now: Instant) {
        let origin = Origin { lane: self.lane, generation: self.generation };
        let deadline = deadline_of(&envelope, now);
        if let Some(answer) = InboundAsks::begin(&self.session, origin, id, deadline) {
            self.hub.inbound.ask(&self.session.peer, envelope, answer);
        }
    }

    async fn write(&self, send: &mut SendStream, mut out: BytesMut) -> LaneEnd {
        let mut batch = Vec::new();
        let mut writer = FrameWriter::new();
        loop {
            self.session.take_replies(self.lane, self.generation, &mut out);
            if !self.cell.append_next_batch(self.session.id, self.lane, &mut batch) {
                return LaneEnd::Replaced;
            }
            for queued in batch.drain(..) {
                self.encode(&mut writer, &queued, &mut out);
            }
            if !out.is_empty() {
                // The buffer's remaining capacity is reused for the next batch.
                let batch = out.split().freeze();
                if let Err(error) = send.write_chunk(batch).await {
                    return error.into();
                }
            } else if self.cell.is_drained(self.lane) {
                return self.send_goodbye(send).await;
            } else {
                self.session.wait_for_wake(self.lane).await;
            }
        }
    }

    fn encode(&self, writer: &mut FrameWriter, queued: &QueuedMessage, out: &mut BytesMut) {
        let QueuedMessage { ask, envelope, .. } = queued;
        let Err(error) = writer.append_envelope(*ask, envelope, out) else { return };
        let Some(id) = *ask else {
            return tracing::warn!(peer = %self.cell.node, %error, "a tell cannot be sent");
        };
        let outcome = NotDelivered::NotUnderstood {
            path: envelope.to.to_string(),
            message: envelope.message.to_string(),
            reason: format!("cannot be sent: {error}"),
        };
        self.cell.complete(self.session.id, id, Err(outcome.into()));
    }

    /// Sends the final frame and waits for its acknowledgement.
    async fn send_goodbye(&self, send: &mut SendStream) -> LaneEnd {
        let goodbye = Frame::Goodbye.to_bytes().expect("a goodbye can be encoded");
        if let Err(error) = send.write_chunk(goodbye).await {
            return error.into();
        }
        // This fails only if the stream is already closed, which `stopped` also reports.
        drop(send.finish());
        match send.stopped().await {
            Ok(_) => {
                self.session.goodbyes_sent.add_permits(1);
                LaneEnd::Write(self.session.connection.closed().await.into())
            }
            Err(_) => LaneEnd::Finished,
        }
    }
}
