//! The `gantry instance replicate` command, and the options that set up a replica.

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::{run_job, run_one};
use gantry_framework::options::JobArgs;
use gantry_framework::output::time::format_time;
use gantry_framework::parse::ParseError;
use gantry_framework::parse::duration::parse_opcode_duration;
use gantry_model::config::async_replica::{INTERVALS, format_interval};
use gantry_model::messages::ReplicaDetails;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::{InstanceReplicate, InstanceSetReplica};
use gantry_model::units::Seconds;

const NONE: &str = "none";

/// Update the replica of an instance now
///
/// `gantry instance modify --replicate-to NODE` gives an instance with local disks a replica, which
/// the cluster then updates at intervals.
///
/// Example: gantry instance replicate web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Compare all blocks, not only those that the guest has written
    #[arg(long)]
    full: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { instance_name, full, job } = args;
    let request = ctx.request(InstanceReplicate { instance_name, full }, &job.op_options());
    run_one(ctx, request, job.submit).await.map(drop)
}

/// The options of `modify` that concern the replica.
#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
pub(super) struct ReplicaArgs {
    /// Keep a replica of the local disks on this node; none removes it
    #[arg(long, value_name = "NODE")]
    replicate_to: Option<NodeName>,
    /// Time between updates of the replica, from 10s to 1d; a new replica has 1m
    #[arg(long, value_name = "TIME", value_parser = parse_interval)]
    every: Option<Seconds>,
    /// Writes that a failover to the replica may lose without consent, such as 10m, or none
    ///
    /// This also lets the cluster's automatic failover start the instance on its replica. The time
    /// counts until the dead node is fenced.
    #[arg(long, value_name = "TIME", value_parser = parse_loss)]
    max_loss: Option<Seconds>,
}

fn parse_interval(text: &str) -> Result<Seconds, ParseError> {
    let interval = parse_opcode_duration(text).ok().filter(|time| INTERVALS.contains(&time.0));
    interval.ok_or_else(|| ParseError::new("interval", text, "a time from 10s to 1d, such as 5m"))
}

fn parse_loss(text: &str) -> Result<Seconds, ParseError> {
    if text == NONE { Ok(Seconds::default()) } else { parse_opcode_duration(text) }
}

impl ReplicaArgs {
    pub(super) fn is_given(&self) -> bool {
        *self != Self::default()
    }

    /// Changes the replica, and fills a new one.
    pub(super) async fn apply(
        self,
        ctx: &mut Context<'_>,
        instance_name: InstanceName,
        force: bool,
        job: JobArgs,
    ) -> Result<(), CommandError> {
        let remove = self.replicate_to.as_ref().is_some_and(|node| node.as_str() == NONE);
        if remove && !force && job.takes_effect() {
            let question =
                format!("This deletes the replica of instance {instance_name}. Continue?");
            confirm_or_abort(ctx, &question, "Delete the replica").await?;
        }
        let set = InstanceSetReplica {
            instance_name: instance_name.clone(),
            target_node: self.replicate_to.filter(|_| !remove),
            interval: self.every,
            max_loss: self.max_loss,
            remove,
        };
        // A dry run leaves no replica that a round could be planned for.
        let fills = set.target_node.is_some() && job.takes_effect();
        let mut ops = vec![ctx.request(set, &job.op_options())];
        if fills {
            ops.push(
                ctx.request(InstanceReplicate { instance_name, full: false }, &job.op_options()),
            );
        }
        run_job(ctx, ops, job.submit).await.map(drop)
    }
}

/// Describes a replica in one line.
pub(super) fn describe(ctx: &Context<'_>, replica: &ReplicaDetails) -> String {
    let state = match replica.as_of {
        _ if replica.is_current => "has all data".to_owned(),
        Some(at) => format!("data of {}", format_time(at, &(ctx.io.time_zone)())),
        None => "incomplete".to_owned(),
    };
    let loss = replica.loss_max.map(|loss| format!(", max. loss {}", format_interval(loss)));
    let interval = format_interval(replica.interval);
    format!("{}, every {interval}{}; {state}", replica.node, loss.unwrap_or_default())
}
