//! A session: a connection that has completed the hello exchange, and the state its tasks share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use bytes::BytesMut;
use gantry_wire::{AskError, NotDelivered, Role};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::close_code::CloseCode;
use super::inbound_asks::{InboundAsks, Origin};
use super::slots::Slot;
use super::tls::Tls;
use crate::ask::AskResult;
use crate::contract::{Peer, PeerTraffic, TrafficCounts};
use crate::frame::{Lane, append_reply_bounded};
use crate::limits::{REFUSED_MESSAGES_MAX, REPLY_QUEUE_BYTES_MAX, UNAUTHENTICATED_MESSAGES_MAX};

/// A connected peer.
pub(super) struct Session {
    /// Unique in this process.
    pub(super) id: u64,
    pub(super) peer: Peer,
    pub(super) connection: quinn::Connection,
    since: Instant,
    /// The TLS settings that the handshake used.
    pub(super) tls: Arc<Tls>,
    /// Cancelled when the session must stop processing incoming frames.
    pub(super) stop: CancellationToken,
    /// The lane tasks.
    pub(super) tasks: TaskTracker,
    /// Whether the peer has announced that its process is exiting.
    pub(super) goodbye_seen: AtomicBool,
    /// One permit per lane on which our goodbye was acknowledged.
    pub(super) goodbyes_sent: Semaphore,
    lanes: [LaneOut; 2],
    pub(super) asks: InboundAsks,
    /// Number of messages counted against the peer: all from a joiner, otherwise forbidden ones.
    n_counted: AtomicU32,
    /// Counts the session against the limit for the peer's role. `None` for nodes.
    _slot: Option<Slot>,
}

struct LaneOut {
    wake: Notify,
    stream: Mutex<LaneStream>,
}

/// The current stream of a lane. Each new stream increments the generation.
struct LaneStream {
    generation: u64,
    stop: CancellationToken,
    replies: BytesMut,
}

impl Session {
    pub(super) fn new(
        id: u64,
        peer: Peer,
        connection: quinn::Connection,
        tls: Arc<Tls>,
        slot: Option<Slot>,
    ) -> Self {
        let stop = CancellationToken::new();
        let lane = || LaneOut {
            wake: Notify::new(),
            stream: Mutex::new(LaneStream {
                generation: 0,
                stop: stop.child_token(),
                replies: BytesMut::new(),
            }),
        };
        Self {
            id,
            peer,
            connection,
            since: Instant::now(),
            tls,
            lanes: [lane(), lane()],
            stop,
            tasks: TaskTracker::new(),
            goodbye_seen: AtomicBool::new(false),
            goodbyes_sent: Semaphore::new(0),
            asks: InboundAsks::default(),
            n_counted: AtomicU32::new(0),
            _slot: slot,
        }
    }

    fn stream(&self, lane: Lane) -> MutexGuard<'_, LaneStream> {
        self.lanes[lane.index()].stream.lock()
    }

    /// The connection's traffic counters.
    pub(super) fn traffic(&self) -> PeerTraffic {
        let stats = self.connection.stats();
        let streams = Lane::ALL.map(|lane| self.stream(lane).generation).iter().sum();
        let counts = TrafficCounts {
            since: self.since,
            rtt: stats.path.rtt,
            sent_bytes: stats.udp_tx.bytes,
            received_bytes: stats.udp_rx.bytes,
            lost_packets: stats.path.lost_packets,
            streams,
        };
        PeerTraffic { peer: self.peer.clone(), counts: Some(counts) }
    }

    /// Whether to process another message from the peer. Unauthenticated peers may send only a few,
    /// and each call uses up one of them.
    pub(super) fn admit_message(&self) -> bool {
        self.peer.role != Role::Joiner || self.count_against_limit(UNAUTHENTICATED_MESSAGES_MAX)
    }

    /// Counts a refused message against the peer if its role forbids that message.
    pub(super) fn record_refusal(&self, reason: &NotDelivered) {
        if self.peer.role != Role::Joiner && matches!(reason, NotDelivered::Forbidden { .. }) {
            self.count_against_limit(REFUSED_MESSAGES_MAX);
        }
    }

    /// Counts a message against the peer. Above `n_max`, disconnects it and returns `false`.
    fn count_against_limit(&self, n_max: u32) -> bool {
        let n_counted = self.n_counted.fetch_add(1, Ordering::Relaxed) + 1;
        if n_counted == n_max + 1 {
            let reason = b"too many messages that this peer may not send";
            self.connection.close(CloseCode::TooBusy.number(), reason);
        }
        n_counted <= n_max
    }

    /// Wakes the lane's writer.
    pub(super) fn wake(&self, lane: Lane) {
        self.lanes[lane.index()].wake.notify_one();
    }

    pub(super) async fn wait_for_wake(&self, lane: Lane) {
        self.lanes[lane.index()].wake.notified().await;
    }

    /// Switches a lane to a new stream and stops reading the previous one. Returns the new stream's
    /// generation and stop token.
    pub(super) fn begin_lane(&self, lane: Lane) -> (u64, CancellationToken) {
        let mut stream = self.stream(lane);
        stream.stop.cancel();
        stream.generation += 1;
        stream.stop = self.stop.child_token();
        stream.replies = BytesMut::new();
        (stream.generation, stream.stop.clone())
    }

    /// Whether `generation` is still the lane's current stream.
    pub(super) fn is_current(&self, lane: Lane, generation: u64) -> bool {
        self.stream(lane).generation == generation
    }

    /// Moves the replies queued for the stream `generation` to `out`.
    pub(super) fn take_replies(&self, lane: Lane, generation: u64, out: &mut BytesMut) {
        let mut stream = self.stream(lane);
        if stream.generation != generation {
            return;
        }
        if out.is_empty() {
            std::mem::swap(out, &mut stream.replies);
        } else {
            out.extend_from_slice(&stream.replies);
            stream.replies.clear();
        }
    }

    /// Queues the reply to an ask. Drops the reply if the ask's stream is gone, because the caller
    /// has already received "unknown" by then.
    pub(super) fn push_reply(&self, origin: Origin, id: u64, result: AskResult) {
        if let Err(AskError::NotDelivered(reason)) = &result {
            self.record_refusal(reason);
        }
        let Origin { lane, generation } = origin;
        let mut stream = self.stream(lane);
        if stream.generation != generation {
            return;
        }
        append_reply_bounded(id, result, REPLY_QUEUE_BYTES_MAX, &mut stream.replies);
        drop(stream);
        self.wake(lane);
    }
}
