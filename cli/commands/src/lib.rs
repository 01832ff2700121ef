//! The commands as a library: [`run`] takes arguments and surroundings and gives an exit code.
//!
//! `gantry <noun> <verb>`, or by the name of a link `gnt-<noun> <verb>`, with Ganeti's options,
//! output and exit codes for what is there. One file per command: `<noun>/<verb>.rs` holds the
//! options (their comments are the help) and an async function. The binary is the caller; tests run
//! commands in process against a cluster of their own.
//!
//! Commands are clients. Deliberately absent: the runtime, the engine, and everything that acts on
//! this machine; that is asked of the [`gantry_framework::machine::Machine`] that the binary passes in.

mod app;
mod arity;
mod backup;
mod cluster;
mod compat;
mod confd;
mod debug;
mod filter;
mod gateway;
mod group;
mod image;
mod installation;
mod instance;
mod job;
mod local;
mod lvmstrap;
mod network;
mod node;
mod os;
mod ovf;
mod repository;
mod run;
mod state;
mod storage;
mod tags;
mod top;
mod usage_list;

pub use app::command_of;
pub use gantry_framework::context::{ByStateDir, Connect, DEFAULT_STATE_DIR, STATE_DIR_VARIABLE};
pub use gantry_framework::exit_code::ExitCode;
pub use gantry_framework::io::Io;
pub use gantry_framework::program::{GANTRY, LINKS, Program};
pub use gantry_framework::terminal::{RealTerminal, Terminal};
pub use run::run;
