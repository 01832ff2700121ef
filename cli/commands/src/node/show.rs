//! The `gantry node show` command, which only `gantry`'s dialect has.

use gantry_client::View;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::vocabulary::role_word;
use gantry_framework::output::facts::{Fact, fact, print_facts};
use gantry_model::query::{DisplayedRole, Resource};
use gantry_model::units::MiB;
use serde::Deserialize;

use super::info;

/// Show the state, the resources and the instances of nodes
///
/// Example: gantry node show node1
///
/// Example: gantry node show node1 --full
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Args {
    /// Show every flag and parameter instead
    #[arg(long)]
    full: bool,
    #[command(flatten)]
    info: info::Args,
}

#[derive(Deserialize)]
struct NodeSummary {
    name: String,
    role: DisplayedRole,
    group: String,
    vm_capable: bool,
    in_maintenance: bool,
    pip: String,
    sip: String,
    ctotal: Option<u32>,
    mtotal: Option<MiB>,
    mfree: Option<MiB>,
    dtotal: Option<MiB>,
    dfree: Option<MiB>,
    pinst_list: Vec<String>,
    sinst_list: Vec<String>,
    tags: Vec<String>,
}

impl View for NodeSummary {
    const RESOURCE: Resource = Resource::Node;
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { full, info } = args;
    // The past has a configuration, but no state.
    if full || ctx.json() || info.at.is_given() {
        return info::run(ctx, info).await;
    }
    let nodes: Vec<NodeSummary> = ctx.client().await?.list(&info.names).await?;
    nodes.iter().enumerate().try_for_each(|(nth, node)| print_facts(ctx, nth, &describe(node)))
}

fn describe(node: &NodeSummary) -> Vec<Fact> {
    let status = match node.role {
        DisplayedRole::Offline => "offline",
        _ if node.vm_capable && node.mtotal.is_none() => "not answering",
        _ if node.in_maintenance => "in maintenance",
        DisplayedRole::Drained => "drained",
        _ => "in service",
    };
    let room = |free: Option<MiB>, total: Option<MiB>| match free.zip(total) {
        Some((free, total)) => format!("{} of {} is free", free.in_words(), total.in_words()),
        None => String::new(),
    };
    let instances = node.pinst_list.join(", ");
    vec![
        fact("Name", &node.name),
        fact("Status", status),
        fact("Role", role_word(node.role)),
        fact("Group", &node.group),
        fact("Address", &node.pip),
        fact("Replication address", if node.sip == node.pip { "" } else { &node.sip }),
        fact("CPUs", node.ctotal.map(|count| count.to_string()).unwrap_or_default()),
        fact("Memory", room(node.mfree, node.mtotal)),
        fact("Disk space", room(node.dfree, node.dtotal)),
        fact("Instances", if instances.is_empty() { "none" } else { &instances }),
        fact("Replicas of", node.sinst_list.join(", ")),
        fact("Tags", node.tags.join(", ")),
    ]
}
