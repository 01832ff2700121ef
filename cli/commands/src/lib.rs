//! The commands as a library: [`run`] takes arguments and surroundings and gives an exit code.
//!
//! `gantry <noun> <verb>`, or by the name of a link `gnt-<noun> <verb>`, with Ganeti's options,
//! output and exit codes for what is there. One file per command: `<noun>/<verb>.rs` holds the
//! options (their comments are the help) and an async function. The binary is the caller; tests run
//! commands in process against a cluster of their own.
//!
//! Commands are clients. Deliberately absent: the runtime, the engine, and everything that acts on
//! this machine; that is asked of the [`machine::Machine`] that the binary passes in.

mod app;
mod arity;
mod backup;
mod cluster;
mod columns;
mod command_log;
mod compat;
mod confirm;
mod context;
mod debug;
mod error;
mod error_text;
mod exit_code;
mod filter;
mod full_names;
mod gateway;
mod group;
mod image;
mod installation;
mod instance;
mod io;
mod job;
mod jobs;
mod listing;
mod local;
mod lvmstrap;
pub mod machine;
mod network;
mod node;
mod options;
mod os;
pub mod output;
mod ovf;
pub mod parse;
mod past;
mod placement;
mod plain_params;
mod program;
mod reached;
mod records;
mod repository;
mod rows;
mod run;
mod state;
mod storage;
mod suggest;
mod tags;
mod terminal;
pub mod tools;
mod top;
mod usage_list;

pub use app::command_of;
pub use context::{ByStateDir, Connect, DEFAULT_STATE_DIR, STATE_DIR_VARIABLE};
pub use exit_code::ExitCode;
pub use io::Io;
pub use program::{GANTRY, LINKS, Program};
pub use run::run;
pub use terminal::{RealTerminal, Terminal};
