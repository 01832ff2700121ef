//! The vocabulary of a cluster: ids, units, objects, opcodes, node calls, messages, errors.
//!
//! Values only: everything here can be copied, compared, encoded and printed. Deliberately absent:
//! async, I/O, clocks, actors, and every decision (those are in `engine` and in the logical units).
//!
//! The modules form layers, and each imports only from those before it: basic values such as
//! [`ids`], [`names`], [`units`] and [`errors`]; [`params`]; [`config`]; [`opcodes`]; [`deltas`];
//! [`rpc`]; [`jobs`]; [`messages`]; [`compat`].

/// Whether this was built with what only tests may have: the version after this one, and guards
/// that can be taken away. The program `gantry` refuses to be built as a release with it; a release
/// of the simulation may have it.
pub const FOR_TESTS: bool = cfg!(any(feature = "next-version", feature = "sabotage"));

pub mod compat;
pub mod config;
pub mod deltas;
pub mod errors;
pub mod fault_injection;
pub mod forecast;
pub mod hooks;
pub mod ids;
pub mod jobs;
pub mod levels;
pub mod messages;
pub mod names;
pub mod oob;
pub mod opcodes;
pub mod params;
pub mod query;
pub mod reasons;
pub mod rpc;
pub mod search_paths;
pub mod storage_units;
pub mod tags;
mod text;
pub mod transitions;
pub mod units;
pub mod verify;
