//! A trace of the simulated network's events, for comparing two runs with the same seed.

use std::collections::BTreeMap;
use std::time::Duration;

use gantry_wire::NodeId;
use sha2::{Digest, Sha256};

/// Maximum number of stored events, enough for a run of several minutes. Later events only update
/// the digest, to bound memory use. A lower limit shows less of a failed run.
pub const TRACE_EVENTS_MAX: usize = 500_000;

/// The kind of a [`TraceEvent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TraceKind {
    /// A tell was delivered.
    Tell,
    /// An ask was delivered.
    Ask,
    /// A reply was delivered.
    Reply,
    /// `to` counts `from` as connected.
    Up,
    /// `to` lost its connection to `from` and does not know whether `from` is alive.
    DownSilent,
    /// `to` knows that this boot of `from` is over.
    DownGone,
    /// A packet was lost and will arrive later.
    Retransmitted,
    /// A packet was duplicated, but delivered once.
    Duplicated,
    /// A packet is held back by a partition.
    Stalled,
    /// A packet arrived for a connection that is not up.
    Dropped,
    /// A partition or isolation began.
    Cut,
    /// A partition or isolation ended.
    Healed,
    /// `from` was killed.
    Crashed,
    /// `from` was started.
    Started,
}

/// An event on the simulated network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceEvent {
    /// Virtual time since the network was created.
    pub at: Duration,
    /// The sender, or the node that the event is about.
    pub from: NodeId,
    /// The receiver, or the node that observed the event.
    pub to: NodeId,
    /// The kind of event.
    pub kind: TraceKind,
    /// The message's wire name, or empty if there is none.
    pub message: String,
    /// Size of the message body in bytes.
    pub bytes: usize,
}

/// What one node has sent and received together, in all of its boots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SimTraffic {
    /// Delivered tells, asks and replies.
    pub n_messages: u64,
    /// The size of their bodies.
    pub n_bytes: u64,
    /// Established connections, including those of bulk transfers.
    pub n_handshakes: u64,
}

/// The events so far, and a digest of all of them.
#[derive(Default)]
pub(super) struct Trace {
    events: Vec<TraceEvent>,
    digest: Sha256,
    traffic: BTreeMap<NodeId, SimTraffic>,
}

impl Trace {
    pub(super) fn add(&mut self, event: TraceEvent) {
        self.digest.update(event.at.as_nanos().to_be_bytes());
        self.digest.update(event.from.0.as_bytes());
        self.digest.update(event.to.0.as_bytes());
        self.digest.update([event.kind as u8]);
        self.digest.update(event.bytes.to_be_bytes());
        self.digest.update(event.message.as_bytes());
        // Hash the length too, so that "ab" + "c" and "a" + "bc" give different digests.
        self.digest.update(event.message.len().to_be_bytes());
        if matches!(event.kind, TraceKind::Tell | TraceKind::Ask | TraceKind::Reply) {
            for node in [event.from, event.to] {
                let traffic = self.traffic.entry(node).or_default();
                traffic.n_messages += 1;
                traffic.n_bytes += event.bytes as u64;
            }
        } else if event.kind == TraceKind::Up {
            self.count_handshake(event.to);
        }
        if self.events.len() < TRACE_EVENTS_MAX {
            self.events.push(event);
        }
    }

    pub(super) fn count_handshake(&mut self, node: NodeId) {
        self.traffic.entry(node).or_default().n_handshakes += 1;
    }

    pub(super) fn traffic_of(&self, node: NodeId) -> SimTraffic {
        self.traffic.get(&node).copied().unwrap_or_default()
    }

    pub(super) fn events(&self) -> Vec<TraceEvent> {
        self.events.clone()
    }

    pub(super) fn digest(&self) -> [u8; 32] {
        self.digest.clone().finalize().into()
    }
}
