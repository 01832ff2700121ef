//! The `gantry join` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::machine::JoinArgs;
use gantry_framework::parse::arguments::parse_address;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};

use crate::installation::unit::print_start_hint;

/// Make this machine a node of a cluster
///
/// Get the token with `gantry node add NAME` on a master candidate. It is valid for one node and
/// for a limited time. Start the daemon afterwards.
///
/// A node of the cluster can join again with a token from `gantry node add --readd NAME`, even if
/// its old state directory still exists: its guests keep running, and its old log is put aside.
///
/// Example: gantry join --address 192.0.2.12:1811 gantry-join-1.0a1b2c
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Address at which the other nodes reach this one
    ///
    /// The default is the node's previous address, or the address of its name with port 1811. The
    /// daemon listens on this port on all addresses of the machine, unless `gantry daemon --listen`
    /// names one.
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    address: Option<String>,
    /// Token that `gantry node add` printed; `-` reads it from standard input
    ///
    /// Other users of this machine can see the arguments of a command, but not its input.
    token: String,
}

/// The maximum number of bytes that are read as a token: several times the length of a real one.
const TOKEN_BYTES_MAX: u64 = 4096;

async fn read_token(ctx: &mut Context<'_>) -> Result<String, CommandError> {
    let mut token = String::new();
    let input = (&mut ctx.io.stdin).take(TOKEN_BYTES_MAX);
    BufReader::new(input).read_line(&mut token).await?;
    Ok(token.trim().to_owned())
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let state_dir = ctx.state_dir();
    let machine = ctx.machine.clone();
    let token = if args.token == "-" { read_token(ctx).await? } else { args.token };
    let join = JoinArgs { state_dir: state_dir.clone(), address: args.address, token };
    let joined = machine.join(join).await?;
    ctx.set_document(json!({
        "cluster": joined.cluster,
        "node_name": joined.node_name,
        "address": joined.address,
    }));
    let cluster = &joined.cluster_name;
    let name = &joined.node_name;
    let address = &joined.address;
    ctx.print_line(&format!("Joined cluster {cluster} as node {name}, reachable at {address}"))?;
    print_start_hint(ctx, &state_dir)
}
