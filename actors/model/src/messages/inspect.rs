//! Debugging queries to a node: the last turns of its actors, its connections and its software.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::errors::Fault;
use crate::units::Timestamp;

/// Maximum number of turns in one answer: as many as 300 actors record. A lower limit could hide
/// what led to a fault; a higher one makes the answer too long to read.
pub const FLIGHT_ROWS_MAX: u32 = 10_000;

/// Asks a node for the last turns of its actors, newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryFlight {
    /// Selects the actor at this path.
    pub path: Option<String>,
    /// Maximum number of turns; at most [`FLIGHT_ROWS_MAX`].
    pub limit: u32,
}

/// One turn of an actor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FlightRow {
    /// When it began, by the clock of its node.
    pub at: Timestamp,
    pub path: String,
    /// The message or continuation.
    pub message: String,
    /// How long it took, in nanoseconds. Zero for some turns of a burst; see the flight recorder.
    pub took_ns: u64,
}

/// Asks a node for its connections.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryLinks {}

/// The connections of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LinkTable {
    /// The current time on the node.
    pub now: Timestamp,
    /// One row for each connected peer, by its id.
    pub rows: Vec<LinkRow>,
}

/// A connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LinkRow {
    /// The peer's ID. A CLI command has a new one for each connection.
    pub peer: String,
    pub role: String,
    /// Where its packets come from.
    pub address: String,
    /// The negotiated protocol version.
    pub version: u16,
    /// `None` if the link keeps no statistics.
    pub counts: Option<LinkCounts>,
}

/// Traffic statistics of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LinkCounts {
    /// When the connection was established.
    pub since: Timestamp,
    /// The round-trip time, in microseconds.
    pub rtt_us: u64,
    pub sent_bytes: u64,
    pub received_bytes: u64,
    /// Sent packets that were lost.
    pub lost_packets: u64,
    /// Streams that messages have used so far; more than two mean that some broke.
    pub streams: u64,
}

/// Asks a node for its processor and the versions of its software. The node runs a program for each
/// version, so this needs more than the right to read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QuerySystem {}

/// The hardware and software of a node. Nothing in it identifies the machine or its site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SystemInfo {
    /// Such as `debian 13`; empty if unknown.
    pub distribution: String,
    /// The processor's name, with its family and model if it has them; empty if unknown.
    pub processor: String,
    /// Whether KVM guests are emulated on this node.
    pub emulates_guests: bool,
    /// Numbers such as `6.12.48`, by names such as `gantry`, `linux` and `qemu`. What is not
    /// installed is left out.
    pub versions: BTreeMap<String, String>,
}

super::messages! {
    QueryFlight = "node.query-flight", Read, Result<Vec<FlightRow>, Fault>;
    QueryLinks = "node.query-links", Read, Result<LinkTable, Fault>;
    QuerySystem = "node.query-system", Operate, Result<SystemInfo, Fault>;
}
