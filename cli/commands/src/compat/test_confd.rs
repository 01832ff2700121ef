//! `gantry gateway test-confd`, also available as `confd-client`.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::machine::tools::Confd;
use gantry_framework::output::python::python_str;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::confd::{
    CANDIDATE_ADDRESSES, ConfdArgs, INSTANCE_ADDRESSES, MASTER, NODE_ADDRESSES, NODE_OF_ADDRESS,
    NODE_ROLE, PING, ask,
};

/// At most this many items of a list are printed. `--json` includes all of them.
const SHOWN_MAX: usize = 5;

/// Addresses per query, limited so that the reply fits into a datagram.
const ADDRESSES_MAX: usize = 500;

/// Check that confd answers, and measure how fast
///
/// It needs confd's key, but no daemon. The exit code is 1 if an answer is missing or wrong.
///
/// Example: gantry gateway test-confd --address node2.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    confd: ConfdArgs,
    /// Number of requests for each measurement; 0 measures nothing
    #[arg(short, long, value_name = "NUMBER", default_value = "100")]
    requests: u16,
}

async fn check(
    ctx: &mut Context<'_>,
    confd: &Confd,
    title: &str,
    query: (u8, Value),
) -> Result<Value, CommandError> {
    let answer = ask(ctx, confd, &format!("the question {title:?}"), query).await?;
    let items = answer.as_array().map_or(std::slice::from_ref(&answer), Vec::as_slice);
    let more = (items.len() > SHOWN_MAX).then(|| format!("and {} more", items.len() - SHOWN_MAX));
    let shown = Vec::from_iter(items.iter().take(SHOWN_MAX).map(python_str).chain(more));
    let shown = if shown.is_empty() { "none".to_owned() } else { shown.join(", ") };
    ctx.print_line(&format!("{title}: OK ({shown})"))?;
    Ok(answer)
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let confd = &args.confd.into();
    let version = check(ctx, confd, "Ping", (PING, Value::Null)).await?;
    let master = check(ctx, confd, "Master", (MASTER, Value::Null)).await?;
    check(ctx, confd, "Master's addresses", (MASTER, json!({ "3": ["1", "2"] }))).await?;
    let role = ask(ctx, confd, "the role of the master", (NODE_ROLE, master.clone())).await?;
    if role != 0 {
        return Err(CommandError::failure(format!("the master has the role {role} instead of 0")));
    }
    let nodes = check(ctx, confd, "Addresses of nodes", (NODE_ADDRESSES, Value::Null)).await?;
    let candidates =
        check(ctx, confd, "Addresses of master candidates", (CANDIDATE_ADDRESSES, Value::Null))
            .await?;
    let instances =
        check(ctx, confd, "Addresses of instances", (INSTANCE_ADDRESSES, Value::Null)).await?;
    let addresses = Vec::from_iter(instances.as_array().into_iter().flatten().take(ADDRESSES_MAX));
    check(ctx, confd, "Their nodes", (NODE_OF_ADDRESS, json!({ "2": addresses }))).await?;
    let mut document = json!({
        "version": version, "master": master, "nodes": nodes, "master_candidates": candidates,
        "instances": instances,
    });
    let timed =
        [("ping", "ping_ms", PING), ("list of instances", "instances_ms", INSTANCE_ADDRESSES)];
    for (name, key, kind) in timed.into_iter().filter(|_| args.requests > 0) {
        let started_at = Instant::now();
        for _ in 0..args.requests {
            ask(ctx, confd, name, (kind, Value::Null)).await?;
        }
        let mean_ms = started_at.elapsed().as_secs_f64() * 1e3 / f64::from(args.requests);
        ctx.print_line(&format!("{mean_ms:.3} ms per {name}"))?;
        document[key] = json!(mean_ms);
    }
    ctx.set_document(document);
    Ok(())
}
