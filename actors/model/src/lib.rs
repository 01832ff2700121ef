//! The data model of a cluster: IDs, units, objects, opcodes, node calls, messages and errors.
//!
//! This crate contains only values that can be copied, compared, encoded and printed. It has no
//! async code, I/O, clocks or actors. Decisions are made in `gantry-engine` and the logical units.
//!
//! The modules form layers, and each imports only from those before it: basic values such as
//! [`ids`], [`names`], [`units`] and [`errors`]; [`params`]; [`config`]; [`opcodes`]; [`deltas`];
//! [`rpc`]; [`jobs`]; [`workflows`]; [`messages`]; [`compat`].

/// Whether this build has test-only features: the next state version, or fault injection. A release
/// build of `gantry` fails if this is true; a release build of the simulation may have them.
pub const HAS_TEST_FEATURES: bool =
    cfg!(any(feature = "next-version", feature = "fault-injection"));

pub mod accounts;
pub mod acme;
pub mod compat;
pub mod config;
pub mod deltas;
pub mod errors;
pub mod fault_injection;
pub mod fence_agent;
pub mod fencing;
pub mod forecast;
pub mod formats;
pub mod hooks;
pub mod ids;
pub mod jobs;
pub mod lease;
pub mod levels;
pub mod messages;
pub mod metrics_text;
pub mod names;
pub mod notifications;
pub mod objects;
pub mod oob;
pub mod opcodes;
pub mod params;
pub mod query;
pub mod reasons;
pub mod rpc;
pub mod san_lock;
pub mod schedule;
pub mod search_paths;
pub mod sizes;
pub mod storage_units;
pub mod tags;
pub mod tasks;
mod text;
pub mod transitions;
pub mod units;
pub mod verify;
pub mod workflows;
