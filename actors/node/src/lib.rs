//! The node agent, which carries out the cluster's work on one node.
//!
//! It owns the actors of the node and of its instances, disks and storage backends, the
//! [intent journal](journal) that makes each effect happen once, the node calls with their
//! recovery, consoles, and the [`feed`] of events to the master. The daemon starts it with
//! [`NodeAgent::start`]; jobs reach it only through messages.
//!
//! The agent does not read the cluster configuration, because each call carries everything that it
//! needs. The master makes all decisions. Hypervisors and storage backends live in other crates.

mod agent;
mod backup;
mod bulk;
mod call_output;
mod calls;
mod commands;
mod delays;
mod disk;
mod env;
mod export;
mod facts;
mod failpoints;
mod faults;
mod fencing;
mod health;
mod hypervisor;
mod image;
mod instance;
pub mod journal;
mod machine;
mod master_ip;
mod migration;
mod network;
mod os_script;
mod power;
mod reports;
mod scripts;
mod services;
mod storage;
mod transfers;

pub use agent::config::{JOURNAL_FILE, Membership, NodeConfig};
pub use agent::{ADOPT_TIMEOUT, NodeAgent, PlatformBlocking, StartError};
pub use failpoints::{CrashAt, CrashPoints, CrashSpec, CrashSpecError};
pub use fencing::MIGRATIONS_TIMEOUT;
pub use instance::console::{CONSOLE_RING_BYTES, ConsoleRing};
pub use machine::{FixedMachine, Machine, ThisMachine};
pub use master_ip::address::MasterAddress;
pub use network::firewall::Ruleset;
pub use reports::feed;
pub use scripts::{
    FakeRuns, FakeScripts, RestrictedCommandError, Script, ScriptDirectories, Scripts,
};
