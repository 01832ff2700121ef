//! The `gantry status` command.

use std::collections::BTreeMap;

use gantry_client::ClientError;
use gantry_client::views::JobView;
use gantry_client::wording::job_title;
use gantry_client::{Client, View};
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::vocabulary::status_word;
use gantry_framework::output::escape::escape_controls;
use gantry_model::opcodes::JobStatus;
use gantry_model::query::{DisplayedRole, Filter, FilterValue, InstanceStatus, Resource};
use gantry_model::units::{MiB, Timestamp};
use gantry_model::verify::format_age;
use gantry_model::verify::{Code, Finding, Problem};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::cluster::findings::{format_finding, sort_findings};

/// How many jobs, and how many problems, are listed. More would not fit on a screen of 24 lines.
const LISTED_MAX: usize = 4;

/// Show the cluster at a glance: nodes, instances, room, backups, jobs and problems
///
/// The exit code is 0 even if there are problems; `gantry cluster verify` fails then.
///
/// Example: gantry status
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {}

#[derive(Deserialize)]
struct NodeRoom {
    name: String,
    role: DisplayedRole,
    vm_capable: bool,
    mtotal: Option<MiB>,
    mfree: Option<MiB>,
    dfree: Option<MiB>,
}

impl View for NodeRoom {
    const RESOURCE: Resource = Resource::Node;
}

impl NodeRoom {
    fn condition(&self) -> &'static str {
        match self.role {
            DisplayedRole::Offline => "offline",
            _ if self.vm_capable && self.mtotal.is_none() => NOT_ANSWERING,
            DisplayedRole::Drained => "drained",
            _ => IN_SERVICE,
        }
    }
}

const IN_SERVICE: &str = "in service";
const NOT_ANSWERING: &str = "not answering";

#[derive(Deserialize)]
struct InstanceHealth {
    status: Option<InstanceStatus>,
    last_backup: Option<Timestamp>,
}

impl View for InstanceHealth {
    const RESOURCE: Resource = Resource::Instance;
}

/// The resources of the nodes that take new instances. Free disk space is not added up, because
/// nodes can share their storage.
#[derive(Serialize)]
struct Room {
    memory_mib: u64,
    free_memory_mib: u64,
    largest_free_memory_mib: u64,
    largest_free_disk_mib: u64,
}

#[derive(Serialize)]
struct Backups {
    repositories: usize,
    instances_with_backup: usize,
    /// Of the instance whose last backup is the oldest.
    oldest: Option<Timestamp>,
}

pub(crate) async fn run(ctx: &mut Context<'_>, _args: Args) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let (info, nodes, instances, activity, health, repositories) = tokio::try_join!(
        client.query_cluster(),
        client.list::<NodeRoom>(&[]),
        client.list::<InstanceHealth>(&[]),
        query_activity(&client),
        client.query_health(None),
        client.query_repositories(),
    )?;
    let reported = sort_findings(&health);
    let silent = find_silent_nodes(&nodes, &reported);
    let findings = Vec::from_iter(silent.iter().chain(reported));

    let node_counts = count(nodes.iter().map(NodeRoom::condition));
    let statuses = instances.iter().map(|instance| instance.status.map_or("unknown", status_word));
    let instance_counts = count(statuses);
    let room = measure_room(&nodes);
    let last_backups = instances.iter().filter_map(|instance| instance.last_backup);
    let backups = Backups {
        repositories: repositories.len(),
        instances_with_backup: last_backups.clone().count(),
        oldest: last_backups.min(),
    };
    if ctx.json() {
        ctx.set_document(json!({
            "cluster": info.cluster.name,
            "master": info.master.name,
            "nodes": node_counts,
            "instances": instance_counts,
            "room": room,
            "backups": backups,
            "jobs": activity,
            "problems": findings,
        }));
        return Ok(());
    }

    let problems = findings.iter().map(|finding| format_finding(finding));
    let sections = [
        ("Cluster", format!("{}, with the master {}", info.cluster.name, info.master.name)),
        ("Nodes", describe_counts(&node_counts)),
        ("Instances", describe_counts(&instance_counts)),
        ("Room", describe_room(&room)),
        ("Backups", describe_backups(&backups, instances.len(), health.now)),
        ("Jobs", abridge(activity, "gantry job list --running --pending")),
        ("Problems", abridge(problems.collect(), "gantry cluster verify")),
    ];
    for (title, text) in sections {
        for (index, line) in text.lines().enumerate() {
            let title = if index == 0 { title } else { "" };
            ctx.print_message(&format!("{title:<10} {line}"))?;
        }
    }
    Ok(())
}

/// The master checks nodes only now and then, so it may not know yet what this query has shown.
fn find_silent_nodes(nodes: &[NodeRoom], reported: &[&Finding]) -> Vec<Finding> {
    let is_reported = |name: &str| {
        reported.iter().any(|finding| finding.object == name && finding.problem.is_error)
    };
    let silent = nodes.iter().filter(|node| node.condition() == NOT_ANSWERING);
    let finding = |node: &NodeRoom| {
        let text = "it has not reported its resources".to_owned();
        let fix = "if this lasts, read the log of its daemon".to_owned();
        let problem = Problem::new(Code::NodeRpc, text, fix);
        Finding { object: node.name.clone(), problem, since: None, cause: None }
    };
    silent.filter(|node| !is_reported(&node.name)).map(finding).collect()
}

/// Returns one line for each workflow and job that has not ended.
async fn query_activity(client: &Client) -> Result<Vec<String>, ClientError> {
    let mut lines = Vec::new();
    for workflow in client.list_workflows().await? {
        if !workflow.status.is_final() {
            let status = workflow.status.as_str();
            lines.push(format!("workflow {}, {status}: {}", workflow.id, workflow.progress));
        }
    }
    let unfinished = JobStatus::ALL.into_iter().filter(|status| !status.is_final());
    let words = unfinished.map(|status| FilterValue::Text(status.as_str().to_owned()));
    let mut jobs: Vec<JobView> = client.list_matching(Filter::one_of("status", words)).await?;
    jobs.sort_by_key(|job| job.status != JobStatus::Running);
    for JobView { id, status, summary, .. } in jobs {
        lines.push(format!("job {id}, {}: {}", status.as_str(), job_title(summary.into_iter())));
    }
    Ok(lines.iter().map(|line| escape_controls(line)).collect())
}

type Counts = BTreeMap<&'static str, usize>;

fn count(words: impl Iterator<Item = &'static str>) -> Counts {
    let mut counts = Counts::new();
    for word in words {
        *counts.entry(word).or_default() += 1;
    }
    counts
}

fn describe_counts(counts: &Counts) -> String {
    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
    let parts: Vec<String> = counts.iter().map(|(word, count)| format!("{count} {word}")).collect();
    if parts.is_empty() { "none".to_owned() } else { parts.join(", ") }
}

fn measure_room(nodes: &[NodeRoom]) -> Room {
    let hosts = nodes.iter().filter(|node| node.vm_capable && node.condition() == IN_SERVICE);
    let sizes =
        |size: fn(&NodeRoom) -> Option<MiB>| hosts.clone().filter_map(size).map(|size| size.0);
    Room {
        memory_mib: sizes(|node| node.mtotal).sum(),
        free_memory_mib: sizes(|node| node.mfree).sum(),
        largest_free_memory_mib: sizes(|node| node.mfree).max().unwrap_or_default(),
        largest_free_disk_mib: sizes(|node| node.dfree).max().unwrap_or_default(),
    }
}

fn describe_room(room: &Room) -> String {
    let size = |mib| MiB(mib).in_words();
    format!(
        "{} of {} of memory is free\nat most {} of memory and {} of disk on one node",
        size(room.free_memory_mib),
        size(room.memory_mib),
        size(room.largest_free_memory_mib),
        size(room.largest_free_disk_mib),
    )
}

fn describe_backups(backups: &Backups, n_instances: usize, now: Timestamp) -> String {
    if backups.repositories == 0 {
        return "none; `gantry repository add` sets them up".to_owned();
    }
    let coverage = format!("{} of {n_instances} instances have one", backups.instances_with_backup);
    match backups.oldest {
        Some(oldest) => format!("{coverage}, at most {} old", format_age(oldest, now)),
        None => coverage,
    }
}

/// Joins the first entries, and names the command that lists all.
fn abridge(mut entries: Vec<String>, command: &str) -> String {
    if entries.is_empty() {
        return "none".to_owned();
    }
    let n_more = entries.len().saturating_sub(LISTED_MAX);
    entries.truncate(LISTED_MAX);
    entries.extend((n_more > 0).then(|| format!("and {n_more} more; see `{command}`")));
    entries.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_without_figures_is_a_problem_once() {
        let node = |name: &str, mtotal| NodeRoom {
            name: name.to_owned(),
            role: DisplayedRole::Regular,
            vm_capable: true,
            mtotal,
            mfree: None,
            dfree: None,
        };
        let nodes = [node("well", Some(MiB(1))), node("silent", None)];
        let found = find_silent_nodes(&nodes, &[]);
        assert_eq!(Vec::from_iter(found.iter().map(|finding| &finding.object)), ["silent"]);
        assert_eq!(find_silent_nodes(&nodes, &[&found[0]]), []);
    }
}
