//! The node side: what a node does for the cluster.
//!
//! It owns the actors `/node/<uuid>`, `/instance/<uuid>` and `/instance/<uuid>/disk/<n>`, the
//! [intent journal](journal) that makes each effect happen once, the node calls with their
//! recovery, consoles, and the [`feed`] of events to the leader. The daemon starts it with
//! [`NodeSide::start`]; jobs reach it by message only.
//!
//! Deliberately absent: configuration (a call is complete), decisions (the leader's), the
//! hypervisors and storages themselves, sockets, and the leader's side of anything.

mod actors;
mod agent;
mod bulk;
mod call_output;
mod calls;
mod config;
mod console;
mod delays;
mod env;
mod facts;
mod failpoints;
mod faults;
pub mod feed;
mod health_check;
pub mod journal;
mod machine;
mod master_ip;
mod metadata;
mod scripts;
mod shell;
mod storage;
mod tables;
mod tasks;
mod transfer;
mod usage;

pub use agent::{ADOPT_DEADLINE, NodeSide, PlatformBlocking, StartError};
pub use config::{JOURNAL_FILE, Membership, NodeConfig};
pub use console::{CONSOLE_RING_BYTES, ConsoleRing};
pub use failpoints::{CrashAt, CrashPoints, CrashSpec, CrashSpecError};
pub use machine::{FixedMachine, Machine, ThisMachine};
pub use master_ip::MasterAddress;
pub use scripts::{FakeScripts, RestrictedCommandError, Script, ScriptDirectories, Scripts};
