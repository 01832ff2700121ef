//! Bulk transfers on the simulated network.
//!
//! A transfer is a pair of bounded queues. The sender's [`crate::BulkRate`] sets the bandwidth, and
//! a chunk arrives one latency after it was sent. A transfer between partitioned nodes stalls, and
//! fails once it has stalled for [`BULK_IDLE_TIMEOUT`].

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_wire::{BootId, NodeId};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use super::state::{NetworkState, NodePair};
use super::{Shared, SimNetwork};
use crate::bulk::{
    BulkError, BulkOpen, BulkRefusal, BulkSink, BulkSource, BulkStream, Carrier, check_header,
};
use crate::limits::{BULK_IDLE_TIMEOUT, BULK_OPEN_MAX, SIM_BULK_CHUNKS_MAX};

/// The process at one end of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BulkEnd {
    pub(super) node: NodeId,
    pub(super) boot: BootId,
}

/// The state of the network path between the two ends.
pub(super) enum PathState {
    Clear {
        latency: Duration,
    },
    /// The nodes are partitioned, which may heal, or the peer is dead.
    Stalled {
        again: Duration,
    },
    /// The process at this end is gone.
    Dead {
        reason: &'static str,
    },
}

/// Both ends of one transfer.
#[derive(Clone)]
struct TransferEnds {
    network: Weak<Shared>,
    here: BulkEnd,
    there: BulkEnd,
}

fn cut_error(reason: impl Into<String>) -> BulkError {
    BulkError::Interrupted { reason: reason.into() }
}

impl TransferEnds {
    fn path_state(&self) -> PathState {
        match self.network.upgrade().map(SimNetwork) {
            Some(network) => network.with_state(|state, _| state.path_state(self.here, self.there)),
            None => PathState::Dead { reason: "the network is gone" },
        }
    }

    /// Waits until the path is clear and returns its latency.
    async fn wait_until_clear(&self) -> Result<Duration, BulkError> {
        let since = Instant::now();
        loop {
            match self.path_state() {
                PathState::Clear { latency } => return Ok(latency),
                PathState::Stalled { again } if since.elapsed() < BULK_IDLE_TIMEOUT => {
                    sleep(again).await;
                }
                PathState::Stalled { .. } => {
                    return Err(cut_error("nothing came from it for too long"));
                }
                PathState::Dead { reason } => return Err(cut_error(reason)),
            }
        }
    }

    /// The error for a peer that has dropped its half, either deliberately or by dying.
    async fn peer_abort_error(&self) -> BulkError {
        match self.wait_until_clear().await {
            Ok(_) => cut_error("the other end aborted it"),
            Err(error) => error,
        }
    }

    fn reversed(&self) -> Self {
        Self { network: self.network.clone(), here: self.there, there: self.here }
    }
}

/// An item in a transfer's queue.
enum QueueItem {
    Chunk { bytes: Bytes, arrives: Instant },
    End { arrives: Instant },
}

struct SimSink {
    ends: TransferEnds,
    queue: mpsc::Sender<QueueItem>,
}

impl SimSink {
    async fn put(&self, make_item: impl FnOnce(Instant) -> QueueItem) -> Result<(), BulkError> {
        let latency = self.ends.wait_until_clear().await?;
        let permit = self.queue.reserve().await;
        let Ok(permit) = permit else { return Err(self.ends.peer_abort_error().await) };
        permit.send(make_item(Instant::now() + latency));
        Ok(())
    }
}

impl BulkSink for SimSink {
    fn write(&mut self, chunk: Bytes) -> BoxFuture<'_, Result<(), BulkError>> {
        self.put(|arrives| QueueItem::Chunk { bytes: chunk, arrives }).boxed()
    }

    fn finish(&mut self) -> BoxFuture<'_, Result<(), BulkError>> {
        async move {
            self.put(|arrives| QueueItem::End { arrives }).await?;
            // Wait for the acknowledgement.
            sleep(self.ends.wait_until_clear().await? * 2).await;
            self.ends.wait_until_clear().await.map(drop)
        }
        .boxed()
    }
}

struct SimSource {
    ends: TransferEnds,
    queue: mpsc::Receiver<QueueItem>,
    /// Counts an inbound transfer against the limit. `None` on the opener's side.
    _permit: Option<Arc<()>>,
}

impl BulkSource for SimSource {
    fn read(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, BulkError>> {
        async move {
            let item = loop {
                // A dead peer sends no notification, so poll the path.
                let poll_delay = match self.ends.path_state() {
                    PathState::Clear { .. } => Duration::from_millis(100),
                    PathState::Stalled { .. } => self.ends.wait_until_clear().await?,
                    PathState::Dead { reason } => return Err(cut_error(reason)),
                };
                tokio::select! {
                    biased;
                    item = self.queue.recv() => break item,
                    () = sleep(poll_delay) => {}
                }
            };
            let (bytes, arrives) = match item {
                Some(QueueItem::Chunk { bytes, arrives }) => (Some(bytes), arrives),
                Some(QueueItem::End { arrives }) => (None, arrives),
                None => return Err(self.ends.peer_abort_error().await),
            };
            sleep_until(arrives).await;
            self.ends.wait_until_clear().await?;
            Ok(bytes)
        }
        .boxed()
    }
}

impl NetworkState {
    fn path_state(&mut self, here: BulkEnd, there: BulkEnd) -> PathState {
        let is_alive = |end: BulkEnd| {
            self.processes
                .get(&end.node)
                .is_some_and(|process| process.boot == end.boot && !process.closed)
        };
        if !is_alive(here) {
            return PathState::Dead { reason: "this process has ended" };
        }
        let again = self.config().latency_max.max(Duration::from_millis(10));
        // A dead peer looks the same as an unreachable one.
        if !is_alive(there) || self.is_partitioned(NodePair::new(here.node, there.node)) {
            PathState::Stalled { again }
        } else {
            PathState::Clear { latency: self.draw_latency() }
        }
    }
}

/// Opens a transfer from the process `here`.
pub(super) async fn open(
    network: SimNetwork,
    here: BulkEnd,
    to: NodeId,
    open: BulkOpen,
) -> Result<BulkStream, BulkError> {
    check_header(&open)?;
    let node = to.to_string();
    let unreachable =
        |reason: &str| BulkError::Unreachable { node: node.clone(), reason: reason.to_owned() };
    let boot = network.with_state(|state, _| state.processes.get(&to).map(|process| process.boot));
    let there = BulkEnd { node: to, boot: boot.ok_or_else(|| unreachable("nobody answers"))? };
    let known = network.with_state(|state, _| {
        let peer_state =
            state.processes.get(&here.node).and_then(|process| process.peer_states.get(&to));
        peer_state.is_some_and(|peer_state| !peer_state.addrs.is_empty())
            || state.is_up(here.node, to)
    });
    if !known {
        return Err(unreachable("it is not known"));
    }
    let ends = TransferEnds { network: Arc::downgrade(&network.0), here, there };
    let latency = ends.wait_until_clear().await.map_err(|error| unreachable(&error.to_string()))?;
    // Two round trips: the handshake and the hello.
    sleep(latency * 4).await;
    ends.wait_until_clear().await.map_err(|error| unreachable(&error.to_string()))?;
    let (back_sink, source) = mpsc::channel(SIM_BULK_CHUNKS_MAX);
    let (sink, back_source) = mpsc::channel(SIM_BULK_CHUNKS_MAX);
    let admitted = network.with_state(|state, _| {
        state.trace.count_handshake(here.node);
        state.trace.count_handshake(to);
        let from = state.processes.get(&here.node)?.as_peer();
        let process = state.processes.get(&to)?;
        // The process itself holds one reference.
        let is_full = Arc::strong_count(&process.bulk_permit) > BULK_OPEN_MAX;
        let admitted = process.acceptors.admit(&from, &open).and_then(|acceptor| {
            if is_full {
                Err(BulkRefusal::Busy { open: BULK_OPEN_MAX })
            } else {
                Ok((acceptor, process.bulk_permit.clone()))
            }
        });
        Some((admitted, from, process.bulk_limiter.clone()))
    });
    let Some((admitted, from, limiter)) = admitted else {
        return Err(unreachable("it ended just now"));
    };
    let refused = |reason| BulkError::Refused { node: node.clone(), reason };
    let (acceptor, permit) = admitted.map_err(refused)?;
    let their_ends = ends.reversed();
    let theirs = BulkStream::new(
        SimSink { ends: their_ends.clone(), queue: back_sink },
        SimSource { ends: their_ends, queue: back_source, _permit: Some(permit) },
        limiter,
        Carrier::Quic,
    );
    acceptor.accept(&from, open.header, theirs);
    let ours = network.with_state(|state, _| {
        state.processes.get(&here.node).map(|process| process.bulk_limiter.clone())
    });
    let limiter = ours.ok_or_else(|| unreachable("this process has ended"))?;
    Ok(BulkStream::new(
        SimSink { ends: ends.clone(), queue: sink },
        SimSource { ends, queue: source, _permit: None },
        limiter,
        Carrier::Quic,
    ))
}
