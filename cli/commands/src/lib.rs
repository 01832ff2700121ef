//! The command-line commands as a library: [`run`] executes one and returns its exit code.
//!
//! Commands are invoked through a link as `gnt-<noun> <verb>`, with Ganeti's options, output and
//! exit codes, or as `gantry <noun> <verb>`, whose names and help `dialect` derives from those.
//! Each command has one file, `<noun>/<verb>.rs`,
//! with its options (whose doc comments are the help text) and a `run` function. The binary calls
//! this library, and tests run commands in process against their own cluster.
//!
//! Commands are clients, and depend on neither the runtime nor the engine. Actions on the local
//! machine go through the [`gantry_framework::machine::Machine`] that the binary passes in.

mod adopt;
mod affinity;
mod anonymize;
mod app;
mod arity;
mod backup;
mod cluster;
mod compat;
mod confd;
mod debug;
mod dialect;
mod filter;
mod firewall;
mod gateway;
mod group;
mod image;
mod import;
mod installation;
mod instance;
mod job;
mod launch;
mod local;
mod lvmstrap;
mod manifest;
mod network;
mod node;
mod notification;
mod os;
mod ovf;
mod pci;
mod project;
mod recycle_bin;
mod report;
mod repository;
mod run;
mod ssh;
mod state;
mod storage;
mod tags;
mod token;
mod top;
mod usage_list;
mod user;
mod workflow;

pub use app::build_command;
pub use dialect::build_gantry_command;
pub use gantry_framework::context::{
    Connect, DEFAULT_STATE_DIR, STATE_DIR_VARIABLE, StateDirConnector,
};
pub use gantry_framework::dialect::DIALECT_VARIABLE;
pub use gantry_framework::exit_code::ExitCode;
pub use gantry_framework::io::Io;
pub use gantry_framework::program::{GANTRY, LINKS, Program};
pub use gantry_framework::terminal::{RealTerminal, ScreenSize, Terminal};
pub use run::run;
