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
mod async_replica;
mod backup;
mod call_output;
mod calls;
mod commands;
mod config;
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
mod membership;
mod migration;
mod network;
mod os_script;
mod power;
mod reports;
mod scripts;
mod services;
mod storage;
mod streams;
mod transfers;

pub use self::agent::{ADOPT_TIMEOUT, NodeAgent, PlatformBlocking, StartError};
pub use self::config::{JOURNAL_FILE, NodeConfig};
pub use self::failpoints::{CrashAt, CrashPoints, CrashSpec, CrashSpecError};
pub use self::fencing::MIGRATIONS_TIMEOUT;
pub use self::instance::console::{CONSOLE_RING_BYTES, ConsoleRing};
pub use self::machine::master_address::MasterAddress;
pub use self::machine::{FixedMachine, Machine, ThisMachine};
pub use self::membership::Membership;
pub use self::network::firewall::Ruleset;
pub use self::reports::feed;
pub use self::scripts::{
    FakeRuns, FakeScripts, RestrictedCommandError, Script, ScriptDirectories, Scripts,
};
