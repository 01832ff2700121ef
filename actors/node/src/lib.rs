//! The node agent, which carries out the cluster's work on one node.
//!
//! It owns the actors of the node and of its instances, disks and storage backends, the
//! [intent journal](journal) that makes each effect happen once, the node calls with their
//! recovery, consoles, and the [`feed`] of events to the master. The daemon starts it with
//! [`NodeAgent::start`]; jobs reach it only through messages.
//!
//! The agent does not read the cluster configuration, because each call carries everything that it
//! needs. The master makes all decisions. Hypervisors and storage backends live in other crates.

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
mod fencing;
mod firewall;
mod health_check;
pub mod journal;
mod machine;
mod master_ip;
mod metadata;
mod networks;
mod scripts;
mod shell;
mod storage;
mod transfer;
mod usage;

pub use agent::{ADOPT_TIMEOUT, NodeAgent, PlatformBlocking, StartError};
pub use config::{JOURNAL_FILE, Membership, NodeConfig};
pub use console::{CONSOLE_RING_BYTES, ConsoleRing};
pub use failpoints::{CrashAt, CrashPoints, CrashSpec, CrashSpecError};
pub use fencing::MIGRATIONS_TIMEOUT;
pub use firewall::Ruleset;
pub use machine::{FixedMachine, Machine, ThisMachine};
pub use master_ip::MasterAddress;
pub use scripts::{
    FakeRuns, FakeScripts, RestrictedCommandError, Script, ScriptDirectories, Scripts,
};
