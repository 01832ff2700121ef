//! Options and helpers shared by the confd clients.

use std::net::{Ipv6Addr, SocketAddr};

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::machine::tools::Confd;
use serde_json::Value;

use crate::installation::gateway::DirectoryArgs;

const PORT: u16 = 1814;

/// confd request types, with Ganeti's numbers.
pub(crate) const PING: u8 = 0;
pub(crate) const NODE_ROLE: u8 = 1;
pub(crate) const NODE_OF_ADDRESS: u8 = 2;
pub(crate) const MASTER: u8 = 3;
pub(crate) const NODE_ADDRESSES: u8 = 4;
pub(crate) const CANDIDATE_ADDRESSES: u8 = 5;
pub(crate) const INSTANCE_ADDRESSES: u8 = 6;
pub(crate) const CONFIGURATION: u8 = 10;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ConfdArgs {
    /// Host of confd; the port is 1814 unless you add another one
    #[arg(short, long, alias = "addr", value_name = "HOST[:PORT]", default_value = "127.0.0.1")]
    address: String,
    /// Key to use instead of hmac.key; other users of this machine can see it
    #[arg(long, value_name = "KEY")]
    hmac: Option<String>,
    #[command(flatten)]
    directory: DirectoryArgs,
}

impl From<ConfdArgs> for Confd {
    fn from(ConfdArgs { address, hmac, directory }: ConfdArgs) -> Self {
        let address = match address.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
            Ok(ip) => SocketAddr::from((ip, PORT)).to_string(),
            Err(_) if address.contains(':') => address,
            Err(_) => format!("{address}:{PORT}"),
        };
        Self { address, key: hmac, key_file: directory.directory.join("hmac.key") }
    }
}

/// Sends a query to confd. `description` names the query in error messages.
pub(crate) async fn ask(
    ctx: &Context<'_>,
    confd: &Confd,
    description: &str,
    query: (u8, Value),
) -> Result<Value, CommandError> {
    let answer = ctx.machine.query_confd(confd, query).await?;
    answer.map_err(|failure| {
        CommandError::failure(format!(
            "confd has no answer to {description}: {}",
            describe_failure(&failure)
        ))
    })
}

/// Describes the error code or message in a failed confd reply.
pub(crate) fn describe_failure(answer: &Value) -> &str {
    match answer.as_u64() {
        Some(0 | 2) => "it does not know that",
        _ => answer.as_str().unwrap_or("it has an internal error"),
    }
}
