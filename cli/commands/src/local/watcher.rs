//! The `gantry local watcher` command, also available as `ganeti-watcher`.

use std::path::PathBuf;

use gantry_client::View;
use gantry_client::views::{InstanceStatusView, JobView};
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind};
use gantry_framework::jobs::{JobEnd, run_quietly};
use gantry_framework::options::Priority;
use gantry_framework::parse::duration::parse_duration;
use gantry_model::jobs::Origin;
use gantry_model::messages::ClusterInfo;
use gantry_model::names::{GroupName, InstanceName};
use gantry_model::opcodes::{
    GroupVerifyDisks, InstanceActivateDisks, InstanceStartup, JobStatus, OpRequest,
};
use gantry_model::query::{InstanceStatus, Resource};
use gantry_model::reasons::Reason;
use gantry_model::units::Millis;
use serde::Deserialize;
use serde_json::json;

/// The source in the reason trail. The master uses it to count attempts to start an instance.
const REASON_SOURCE: &str = "gnt:watcher";

/// Run one round of the watcher, for cron
///
/// The master restarts instances, reconnects replicas and archives jobs without this command. It
/// adds the scripts in the hook directory `watcher`; on the master it also activates disks that are
/// inactive, archives jobs of the given age, and writes a status file. It prints nothing unless
/// something is wrong, and does nothing while the watcher is paused or on a machine that is in no
/// cluster.
///
/// Example: gantry local watcher --job-age 2h
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Look only at the instances of this group
    #[arg(long, value_name = "GROUP")]
    node_group: Option<GroupName>,
    /// Work even while the watcher is paused, and start the instances that are down once
    #[arg(long)]
    ignore_pause: bool,
    /// Archive jobs that have ended longer ago
    #[arg(short = 'A', long, value_name = "TIME", default_value = "6h",
        value_parser = parse_duration)]
    job_age: Millis,
    /// Do not look for inactive disks
    #[arg(long)]
    no_verify_disks: bool,
    /// Skip instances that jobs are using when it looks for inactive disks
    #[arg(long)]
    no_strict: bool,
    /// File in which the master lists all instances with their status, for root only; the default
    /// is instance-status in the state directory
    #[arg(long, value_name = "FILE")]
    status_file: Option<PathBuf>,
    /// Ignored: it has no child processes
    #[arg(long, alias = "no-wait-children")]
    wait_children: bool,
    /// Ignored: the daemon is not probed over the remote API
    #[arg(long, value_name = "ADDRESS")]
    rapi_ip: Option<String>,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let client = match ctx.client().await {
        Err(error) if error.kind == CommandErrorKind::NotACluster => return Ok(()),
        client => client?,
    };
    let info = client.query_cluster().await?;
    let pause = info.cluster.settings.watcher_pause;
    let is_paused = pause.and_then(|pause| pause.in_force_until((ctx.io.now)())).is_some();
    ctx.set_document(json!({ "paused": is_paused }));
    if is_paused && !args.ignore_pause {
        return Ok(());
    }
    let machine = ctx.machine.clone();
    let state_dir = ctx.state_dir();
    let is_master = machine.node_name(&state_dir).as_ref() == Some(&info.master.name);
    for failure in machine.run_watcher_hooks(state_dir).await {
        ctx.warn(&failure)?;
    }
    if !is_master {
        return Ok(());
    }
    client.auto_archive(Some(args.job_age)).await?;
    write_status(ctx, args.status_file.clone()).await?;
    let groups = query_selected_groups(ctx, &info, &args).await?;
    let mut ops = if is_paused { plan_startups(ctx, &groups).await? } else { Vec::new() };
    if !args.no_verify_disks {
        ops.extend(plan_disk_activations(ctx, groups, !args.no_strict).await?);
    }
    submit_and_wait(ctx, ops).await.map(drop)
}

/// Writes the status file with one line per instance, as in Ganeti.
async fn write_status(ctx: &mut Context<'_>, file: Option<PathBuf>) -> Result<(), CommandError> {
    let instances: Vec<InstanceStatusView> = ctx.client().await?.list(&[]).await?;
    let lines = instances.iter().map(|instance| {
        format!("{} {}\n", instance.name, instance.status.map_or("", InstanceStatus::as_str))
    });
    let file = file.unwrap_or_else(|| ctx.state_dir().join("instance-status"));
    crate::state::save(&file, lines.collect::<String>().as_bytes())
}

async fn query_selected_groups(
    ctx: &mut Context<'_>,
    info: &ClusterInfo,
    args: &Args,
) -> Result<Vec<GroupName>, CommandError> {
    let Some(group_name) = &args.node_group else {
        return Ok(info.groups.iter().map(|group| group.name.clone()).collect());
    };
    Ok(ctx.client().await?.list_column(Resource::Group, "name", &[group_name.to_string()]).await?)
}

#[derive(Deserialize)]
struct WatchedInstance {
    name: InstanceName,
    status: Option<InstanceStatus>,
    #[serde(rename = "pnode.group")]
    group: GroupName,
}

impl View for WatchedInstance {
    const RESOURCE: Resource = Resource::Instance;
}

async fn plan_startups(
    ctx: &mut Context<'_>,
    groups: &[GroupName],
) -> Result<Vec<OpRequest>, CommandError> {
    let guests: Vec<WatchedInstance> = ctx.client().await?.list(&[]).await?;
    let down = guests.into_iter().filter(|guest| {
        guest.status == Some(InstanceStatus::ErrorDown) && groups.contains(&guest.group)
    });
    let start = |name| InstanceStartup { if_wanted: true, ..InstanceStartup::new(name) }.into();
    Ok(down.map(|guest| guest.name).map(start).collect())
}

async fn plan_disk_activations(
    ctx: &mut Context<'_>,
    groups: Vec<GroupName>,
    is_strict: bool,
) -> Result<Vec<OpRequest>, CommandError> {
    // Skip this if a check is pending. Otherwise checks would pile up behind long jobs' locks.
    let jobs: Vec<JobView> = ctx.client().await?.list(&[]).await?;
    let is_pending = jobs.iter().any(|job| {
        matches!(job.status, JobStatus::Queued | JobStatus::Waiting | JobStatus::Running)
            && job.summary.iter().any(|op| op.contains("GROUP_VERIFY_DISKS"))
    });
    let groups = groups.into_iter().filter(|_| !is_pending);
    let ops = groups.map(|group_name| GroupVerifyDisks { group_name, is_strict }.into()).collect();
    let ends = submit_and_wait(ctx, ops).await?;
    let mut inactive = Vec::new();
    for end in &ends {
        if let Some(check) = end.output::<GroupVerifyDisks>()? {
            inactive.extend(check.activatable_instances().cloned());
        }
    }
    let activate = |instance_name| InstanceActivateDisks {
        instance_name,
        wait_for_sync: false,
        ignore_consistency: false,
    };
    Ok(inactive.into_iter().map(|name| activate(name).into()).collect())
}

async fn submit_and_wait(
    ctx: &mut Context<'_>,
    ops: Vec<OpRequest>,
) -> Result<Vec<JobEnd>, CommandError> {
    let now = (ctx.io.now)();
    let user = ctx.origin().user().map(str::to_owned);
    let job = |mut op: OpRequest| {
        op.common.priority = Priority::Low.number();
        op.common.origin = Origin::Watcher { after_shutdown: false, user: user.clone() };
        op.common.reason.push(Reason::new(REASON_SOURCE, "cron", now));
        vec![op]
    };
    run_quietly(ctx, ops.into_iter().map(job).collect()).await
}
