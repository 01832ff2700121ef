//! `gantry placement`: Ganeti's htools, which are also installed under their original names.
//!
//! Options, output and exit codes match the originals, because scripts depend on them. In addition,
//! `--json` prints a single document. The algorithms are in `gantry-placement`; this crate handles
//! input and output.

#![expect(unnameable_types, reason = "only clap builds the arguments")]

mod arguments;
mod chart;
mod commands;
pub mod completions;
mod dump;
mod getopt;
mod hail;
mod harep;
mod hbal;
mod hcheck;
mod hinfo;
mod hroller;
mod hscan;
mod hspace;
mod hsqueeze;
mod http;
mod keys;
mod local_cluster;
mod monitoring;
mod move_plan;
mod output;
mod source;
mod space_report;
mod tables;

pub use completions::format_completions;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
pub use getopt::rewrite_short_options;
pub use hbal::{BalanceArgs, balance_cluster, propose_moves};
pub use http::get as http_get;
pub use local_cluster::wait_for_node_reports;

/// Tools that look at where instances are.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum PlacementCommand {
    #[command(infer_long_args = true)]
    Hbal(Box<hbal::Args>),
    #[command(infer_long_args = true)]
    Hail(hail::Args),
    #[command(infer_long_args = true)]
    Hspace(Box<hspace::Args>),
    #[command(infer_long_args = true)]
    Hcheck(Box<hcheck::Args>),
    #[command(infer_long_args = true)]
    Hroller(hroller::Args),
    #[command(infer_long_args = true)]
    Hinfo(hinfo::Args),
    #[command(infer_long_args = true)]
    Hsqueeze(hsqueeze::Args),
    #[command(infer_long_args = true)]
    Hscan(hscan::Args),
    #[command(infer_long_args = true)]
    Harep(harep::Args),
}

impl PlacementCommand {
    /// Whether the command handles Ctrl-C itself instead of being terminated by it.
    pub fn handles_interrupt(&self) -> bool {
        matches!(self, Self::Hbal(_))
    }

    pub async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Hbal(args) => hbal::run(ctx, *args).await,
            Self::Hail(args) => hail::run(ctx, args).await,
            Self::Hspace(args) => hspace::run(ctx, *args).await,
            Self::Hcheck(args) => hcheck::run(ctx, *args).await,
            Self::Hroller(args) => hroller::run(ctx, args).await,
            Self::Hinfo(args) => hinfo::run(ctx, args).await,
            Self::Hsqueeze(args) => hsqueeze::run(ctx, args).await,
            Self::Hscan(args) => hscan::run(ctx, args).await,
            Self::Harep(args) => harep::run(ctx, args).await,
        }
    }
}
