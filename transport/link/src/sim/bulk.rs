//! Bulk transfers on the simulated network.
//!
//! A transfer is a pair of bounded queues. The sender's [`crate::BulkRate`] sets the bandwidth, and
//! a chunk arrives one latency after it was sent. A transfer between partitioned nodes stalls, and
//! fails once it has stalled for [`BULK_SILENCE`].

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_wire::{BootId, NodeId};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use super::world::{Between, World};
use super::{Shared, SimNetwork};
use crate::bulk::{
    BulkError, BulkOpen, BulkRefusal, BulkSink, BulkSource, BulkStream, check_header,
};
use crate::limits::{BULK_OPEN_MAX, BULK_SILENCE, SIM_BULK_CHUNKS_MAX};

/// The process at one end of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BulkEnd {
    pub(super) node: NodeId,
    pub(super) boot: BootId,
}

/// The state of the network path between the two ends.
pub(super) enum Line {
    Clear {
        latency: Duration,
    },
    /// The nodes are partitioned, which may heal, or the peer is dead.
    Still {
        again: Duration,
    },
    /// The process at this end is gone.
    Dead {
        reason: &'static str,
    },
}

/// Both ends of one transfer.
#[derive(Clone)]
struct Ends {
    network: Weak<Shared>,
    here: BulkEnd,
    there: BulkEnd,
}

fn cut(reason: impl Into<String>) -> BulkError {
    BulkError::Cut { reason: reason.into() }
}

impl Ends {
    fn line(&self) -> Line {
        match self.network.upgrade().map(SimNetwork) {
            Some(network) => network.with(|world, _| world.line(self.here, self.there)),
            None => Line::Dead { reason: "the network is gone" },
        }
    }

    /// Waits until the path is clear and returns its latency.
    async fn clear(&self) -> Result<Duration, BulkError> {
        let since = Instant::now();
        loop {
            match self.line() {
                Line::Clear { latency } => return Ok(latency),
                Line::Still { again } if since.elapsed() < BULK_SILENCE => sleep(again).await,
                Line::Still { .. } => return Err(cut("nothing came from it for too long")),
                Line::Dead { reason } => return Err(cut(reason)),
            }
        }
    }

    /// The error for a peer that has dropped its half, either deliberately or by dying.
    async fn given_up(&self) -> BulkError {
        match self.clear().await {
            Ok(_) => cut("the other end aborted it"),
            Err(error) => error,
        }
    }

    fn reversed(&self) -> Self {
        Self { network: self.network.clone(), here: self.there, there: self.here }
    }
}

/// An item in a transfer's queue.
enum Piece {
    Chunk { bytes: Bytes, arrives: Instant },
    End { arrives: Instant },
}

struct SimSink {
    ends: Ends,
    queue: mpsc::Sender<Piece>,
}

impl SimSink {
    async fn put(&self, make_item: impl FnOnce(Instant) -> Piece) -> Result<(), BulkError> {
        let latency = self.ends.clear().await?;
        let permit = self.queue.reserve().await;
        let Ok(permit) = permit else { return Err(self.ends.given_up().await) };
        permit.send(make_item(Instant::now() + latency));
        Ok(())
    }
}

impl BulkSink for SimSink {
    fn write(&mut self, chunk: Bytes) -> BoxFuture<'_, Result<(), BulkError>> {
        self.put(|arrives| Piece::Chunk { bytes: chunk, arrives }).boxed()
    }

    fn finish(&mut self) -> BoxFuture<'_, Result<(), BulkError>> {
        async move {
            self.put(|arrives| Piece::End { arrives }).await?;
            // Wait for the acknowledgement.
            sleep(self.ends.clear().await? * 2).await;
            self.ends.clear().await.map(drop)
        }
        .boxed()
    }
}

struct SimSource {
    ends: Ends,
    queue: mpsc::Receiver<Piece>,
    /// Counts an inbound transfer against the limit. `None` on the opener's side.
    _seat: Option<Arc<()>>,
}

impl BulkSource for SimSource {
    fn read(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, BulkError>> {
        async move {
            let item = loop {
                // A dead peer sends no notification, so poll the path.
                let poll_delay = match self.ends.line() {
                    Line::Clear { .. } => Duration::from_millis(100),
                    Line::Still { .. } => self.ends.clear().await?,
                    Line::Dead { reason } => return Err(cut(reason)),
                };
                tokio::select! {
                    biased;
                    item = self.queue.recv() => break item,
                    () = sleep(poll_delay) => {}
                }
            };
            let (bytes, arrives) = match item {
                Some(Piece::Chunk { bytes, arrives }) => (Some(bytes), arrives),
                Some(Piece::End { arrives }) => (None, arrives),
                None => return Err(self.ends.given_up().await),
            };
            sleep_until(arrives).await;
            self.ends.clear().await?;
            Ok(bytes)
        }
        .boxed()
    }
}

impl World {
    fn line(&mut self, here: BulkEnd, there: BulkEnd) -> Line {
        let is_alive = |end: BulkEnd| {
            self.ends
                .get(&end.node)
                .is_some_and(|process| process.boot == end.boot && !process.closed)
        };
        if !is_alive(here) {
            return Line::Dead { reason: "this process has ended" };
        }
        let again = self.config().latency_max.max(Duration::from_millis(10));
        // A dead peer looks the same as an unreachable one.
        if !is_alive(there) || self.is_cut(Between::new(here.node, there.node)) {
            Line::Still { again }
        } else {
            Line::Clear { latency: self.latency() }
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
    let boot = network.with(|world, _| world.ends.get(&to).map(|process| process.boot));
    let there = BulkEnd { node: to, boot: boot.ok_or_else(|| unreachable("nobody answers"))? };
    let known = network.with(|world, _| {
        let peer_state = world.ends.get(&here.node).and_then(|process| process.toward.get(&to));
        peer_state.is_some_and(|peer_state| !peer_state.addrs.is_empty())
            || world.is_up(here.node, to)
    });
    if !known {
        return Err(unreachable("it is not known"));
    }
    let ends = Ends { network: Arc::downgrade(&network.0), here, there };
    let latency = ends.clear().await.map_err(|error| unreachable(&error.to_string()))?;
    // Two round trips: the handshake and the hello.
    sleep(latency * 4).await;
    ends.clear().await.map_err(|error| unreachable(&error.to_string()))?;
    let (back_sink, source) = mpsc::channel(SIM_BULK_CHUNKS_MAX);
    let (sink, back_source) = mpsc::channel(SIM_BULK_CHUNKS_MAX);
    let admitted = network.with(|world, _| {
        let from = world.ends.get(&here.node)?.as_peer();
        let process = world.ends.get(&to)?;
        // The process itself holds one reference.
        let is_full = Arc::strong_count(&process.bulk_seat) > BULK_OPEN_MAX;
        let admitted = process.acceptors.admit(&from, &open).and_then(|acceptor| {
            if is_full {
                Err(BulkRefusal::Busy { open: BULK_OPEN_MAX })
            } else {
                Ok((acceptor, process.bulk_seat.clone()))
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
        SimSource { ends: their_ends, queue: back_source, _seat: Some(permit) },
        limiter,
    );
    acceptor.accept(&from, open.header, theirs);
    let ours = network
        .with(|world, _| world.ends.get(&here.node).map(|process| process.bulk_limiter.clone()));
    let limiter = ours.ok_or_else(|| unreachable("this process has ended"))?;
    Ok(BulkStream::new(
        SimSink { ends: ends.clone(), queue: sink },
        SimSource { ends, queue: source, _seat: None },
        limiter,
    ))
}
