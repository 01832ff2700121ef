//! `gantry cluster info`
//!
//! It prints all of Ganeti's sections and keys in Ganeti's order, because scripts search for them.
//! Keys for features that Gantry lacks show "none", "no" or the stored value.

use std::collections::{BTreeMap, BTreeSet};

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::history::AtArgs;
use gantry_framework::options::RomanArgs;
use gantry_framework::output::info::Info;
use gantry_model::config::{
    COLLECTORS, Cluster, ClusterSettings, Collector, DISK_PARAMETERS, DetachedDisk, DiskTemplate,
    InstancePolicy, InstanceSpec, JobPlacement, NicParams, SpecBounds,
};
use gantry_model::levels::LevelStatus;
use gantry_model::messages::{ClusterInfo, RaftMembers};
use gantry_model::params::ParameterSet;
use gantry_model::search_paths::{EXTSTORAGE_SEARCH_PATH, OS_SEARCH_PATH};
use jiff::tz::TimeZone;
use serde_json::{Value, json};

/// Show the configuration of the cluster
///
/// Example: gantry cluster info
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    roman: RomanArgs,
    #[command(flatten)]
    at: AtArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    args.at.apply_and_print_note(ctx).await?;
    let client = ctx.client().await?;
    let info = client.query_cluster().await?;
    if ctx.json() {
        ctx.set_document(to_json(&info));
        return Ok(());
    }
    let zone = (ctx.io.time_zone)();
    let tree = build_info(&info, &zone);
    ctx.print_info(args.roman.apply(tree))
}

fn to_json(info: &ClusterInfo) -> Value {
    json!({
        "cluster": info.cluster,
        "master": info.master,
        "groups": info.groups,
        "master_term": info.term,
        "revision": info.revision,
        "software_version": info.software_version,
        "architecture": info.architecture,
        "versions": info.versions,
        "level": info.level,
        "raft_members": info.raft_members,
        "master_ip": info.master_ip,
        "detached_disks": info.detached.iter().map(|(disk, _)| disk).collect::<Vec<_>>(),
    })
}

fn build_info(info: &ClusterInfo, zone: &TimeZone) -> Info {
    let cluster = &info.cluster;
    // The effective parameters of a node without overrides.
    let node_parameters = Info::json(&cluster.settings.ndparams.filled().to_json());
    let kinds: Vec<String> = cluster.enabled_hypervisors.iter().map(ToString::to_string).collect();
    let backend = cluster.beparams.rows().into_iter().map(|(key, value)| (key, Info::text(value)));
    let default = kinds.first().cloned().unwrap_or_default();
    let mut rows = vec![
        ("Cluster name", Info::text(&cluster.name)),
        ("Cluster UUID", Info::text(cluster.uuid)),
        ("Creation time", Info::time(cluster.ctime, zone)),
        ("Modification time", Info::time(cluster.mtime, zone)),
        ("Master node", Info::text(&info.master.name)),
        ("Architecture (this node)", Info::text(format_architecture(info))),
        ("Tags", Info::words(&cluster.tags)),
        ("Default hypervisor", Info::text(default)),
        ("Enabled hypervisors", Info::text(kinds.join(", "))),
        ("Hypervisor parameters", hypervisor_parameters(cluster)),
        (
            "OS-specific hypervisor parameters",
            Info::json(&json!(cluster.settings.os.hvparams_tree())),
        ),
        ("OS parameters", Info::json(&json!(cluster.settings.os.parameters))),
        ("Hidden OSes", Info::text(cluster.settings.os.hidden.join(", "))),
        ("Blacklisted OSes", Info::text(cluster.settings.os.blacklisted.join(", "))),
        ("Cluster parameters", cluster_parameters(info)),
    ];
    let default = |rows| Info::map(vec![("default", rows)]);
    rows.extend([
        ("Default node parameters", node_parameters),
        ("Default instance parameters", default(Info::map(backend.collect()))),
        ("Default nic parameters", default(interface_parameters(cluster))),
        ("Default disk parameters", disk_parameters(cluster)),
        ("Instance policy - limits for instances", instance_policy(&cluster.policy)),
        ("Data collectors", collectors_info(&cluster.settings)),
        ("Master IP", Info::text(describe_master_ip(info))),
    ]);
    // Ganeti has no such rows, so they appear only when they are relevant.
    let RaftMembers { silent, keyless, voters, learners } = &info.raft_members;
    if !keyless.is_empty() {
        rows.push(("Master candidates without cluster.key", Info::words(keyless)));
    }
    if voters.len() + learners.len() > 1 {
        rows.push(("Voting nodes", Info::words(voters)));
        rows.push(("Nodes with a copy of the log, but no vote", Info::words(learners)));
        if !silent.is_empty() {
            rows.push(("Not responding", Info::words(silent)));
        }
    }
    if cluster.settings.queue_drained {
        rows.push(("Job queue", Info::text("drained")));
    }
    // Ganeti's scripts do not expect the row.
    let bin = cluster.settings.bin;
    if bin.is_for_ganeti || (bin.time.0 > 0 && bin != Default::default()) {
        let users = if bin.is_for_ganeti { ", also for Ganeti's commands" } else { "" };
        let time = gantry_model::config::async_replica::format_interval(bin.time);
        rows.push(("Bin", Info::text(format!("{time}{users}"))));
    }
    if cluster.settings.auto_failover {
        rows.push(("Automatic failover", Info::flag(true)));
    }
    if let Some(schedule) = &cluster.settings.balance_schedule {
        let zone = cluster.settings.balance_time_zone.clone().unwrap_or_default();
        rows.push(("Balancing", Info::text(format!("{schedule} ({zone})"))));
    }
    if cluster.settings.job_placement == JobPlacement::Spread {
        rows.push(("Jobs run on", Info::text("all master candidates with a vote")));
    }
    if let Some(text) = describe_held_back_level(&info.level) {
        rows.push(("State level", Info::text(text)));
    }
    if !info.detached.is_empty() {
        rows.push((
            "Detached disks",
            Info::List(info.detached.iter().map(detached_disk_info).collect()),
        ));
    }
    Info::map(rows)
}

fn collectors_info(settings: &ClusterSettings) -> Info {
    let collector_entry = |name| {
        let Collector { active, interval_s } = settings.collector(name);
        let interval = Info::text(format!("{interval_s}.000s"));
        (name, Info::map(vec![("active", Info::flag(active)), ("interval", interval)]))
    };
    Info::map(BTreeSet::from(COLLECTORS).into_iter().map(collector_entry).collect())
}

fn detached_disk_info(
    (DetachedDisk { disk, owner, .. }, nodes): &(DetachedDisk, Vec<String>),
) -> Info {
    Info::map(vec![
        ("UUID", Info::text(disk.uuid)),
        ("name", Info::text(disk.name.as_deref().unwrap_or("None"))),
        ("template", Info::text(disk.template())),
        ("size", Info::text(disk.size)),
        ("nodes", if nodes.is_empty() { Info::text("all") } else { Info::words(nodes) }),
        ("last instance", Info::text(owner)),
    ])
}

/// Describes the master IP and whether it is up.
fn describe_master_ip(info: &ClusterInfo) -> String {
    let settings = &info.cluster.settings;
    let status = &info.master_ip;
    let problem = status.trouble.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    let Some(ip) = settings.master_ip else { return format!("none{problem}") };
    if status.is_up {
        format!("{ip} on {}{problem}", info.master.name)
    } else if settings.master_ip_off_in == Some(info.term) {
        format!("{ip}, deactivated{problem}")
    } else {
        format!("{ip}, not up{problem}")
    }
}

/// Describes which nodes keep the state level from being raised, if any do.
fn describe_held_back_level(status: &LevelStatus) -> Option<String> {
    let LevelStatus { level, newest, held_by } = status;
    if held_by.is_empty() {
        return None;
    }
    let nodes: Vec<String> = held_by.iter().map(ToString::to_string).collect();
    Some(format!("{level}, {newest} is held back by {}", nodes.join(", ")))
}

/// Formats the architecture as Ganeti does.
fn format_architecture(info: &ClusterInfo) -> String {
    let (bits, machine) = info.ganeti_architecture();
    format!("{bits}bits ({machine})")
}

fn hypervisor_parameters(cluster: &Cluster) -> Info {
    let entries = cluster.enabled_hypervisors.iter().map(|kind| {
        let values = cluster.hvparams.values(*kind).into_iter();
        let mut rows: Vec<(&str, Info)> =
            values.map(|(key, value)| (key, Info::text(value.to_text()))).collect();
        rows.sort_by_key(|(key, _)| *key);
        (kind.as_str(), Info::map(rows))
    });
    Info::map(entries.collect())
}

fn cluster_parameters(info: &ClusterInfo) -> Info {
    let cluster = &info.cluster;
    let settings = &cluster.settings;
    let address_version = if info.master.address.starts_with('[') { 6 } else { 4 };
    let templates: Vec<String> =
        cluster.enabled_disk_templates.iter().map(ToString::to_string).collect();
    let mut rows = vec![
        ("candidate pool size", Info::text(cluster.candidate_pool_size)),
        ("maximal number of jobs running simultaneously", Info::text(cluster.max_running_jobs)),
        ("maximal number of unfinished jobs per user", Info::text(cluster.max_jobs_per_user)),
        (
            "maximal number of jobs simultaneously tracked by the scheduler",
            Info::text(cluster.max_tracked_jobs),
        ),
        ("mac prefix", Info::text(&cluster.mac_prefix)),
        ("master netdev", or_none(settings.master_netdev.as_ref())),
        ("master netmask", or_none(settings.master_netmask.as_ref())),
        (
            "use external master IP address setup script",
            Info::flag(settings.use_external_mip_script),
        ),
        ("lvm volume group", or_none(settings.vg_name.as_ref())),
        (
            "lvm reserved volumes",
            Info::text(if settings.reserved_lvs.is_empty() {
                "(none)".to_owned()
            } else {
                settings.reserved_lvs.join(", ")
            }),
        ),
        ("drbd usermode helper", or_none(settings.drbd_helper.as_ref())),
        ("file storage path", Info::text(&cluster.file_storage_dir)),
        ("shared file storage path", Info::text(&cluster.shared_file_storage_dir)),
        ("gluster storage path", Info::text(&settings.gluster_storage_dir)),
        ("maintenance of node health", Info::flag(settings.maintain_node_health)),
        ("uid pool", Info::text(format_uid_pool(settings))),
        ("default instance allocator", Info::text(&settings.default_iallocator)),
        ("default instance allocator parameters", map_or_none(&settings.default_iallocator_params)),
        ("primary ip version", Info::text(settings.primary_ip_version.unwrap_or(address_version))),
        ("preallocation wipe disks", Info::flag(settings.prealloc_wipe_disks)),
        ("OS search path", Info::text(OS_SEARCH_PATH.join(", "))),
        ("ExtStorage Providers search path", Info::text(EXTSTORAGE_SEARCH_PATH.join(", "))),
    ];
    rows.extend([
        ("enabled disk templates", Info::text(templates.join(", "))),
        ("install image", Info::text(&settings.install_image)),
        (
            "instance communication network",
            settings
                .communication_network
                .as_ref()
                .map_or_else(none, |network| Info::text(network.as_str())),
        ),
        ("zeroing image", Info::text(&settings.zeroing_image)),
        ("compression tools", list_or_none(&settings.compression_tools)),
        ("enabled user shutdown", Info::flag(settings.user_shutdown)),
        // Nodes authenticate with certificates, not with ssh.
        ("modify ssh setup", Info::flag(false)),
        ("ssh_key_type", Info::text("None")),
        ("ssh_key_bits", Info::text("None")),
    ]);
    Info::map(rows)
}

/// An empty value, as Ganeti prints it.
fn none() -> Info {
    Info::text("")
}

fn or_none(value: Option<&impl ToString>) -> Info {
    Info::text(value.map_or_else(|| "None".to_owned(), ToString::to_string))
}

fn list_or_none(words: &[String]) -> Info {
    if words.is_empty() { none() } else { Info::List(words.iter().map(Info::text).collect()) }
}

fn map_or_none(values: &BTreeMap<String, String>) -> Info {
    if values.is_empty() {
        none()
    } else {
        Info::map(values.iter().map(|(key, value)| (key, Info::text(value))).collect())
    }
}

fn format_uid_pool(settings: &ClusterSettings) -> String {
    let ranges = settings.uid_pool.iter().map(|(lower, higher)| {
        if lower == higher { lower.to_string() } else { format!("{lower}-{higher}") }
    });
    ranges.collect::<Vec<_>>().join(", ")
}

fn interface_parameters(cluster: &Cluster) -> Info {
    let NicParams { mode, link, vlan } = &cluster.nicparams;
    Info::map(vec![
        ("link", Info::text(link)),
        ("mode", Info::text(mode)),
        ("vlan", Info::text(vlan)),
    ])
}

/// Lists the parameters of all Ganeti templates and of Gantry's own templates, which have none.
fn disk_parameters(cluster: &Cluster) -> Info {
    let ours = DiskTemplate::ALL.map(DiskTemplate::as_str).into_iter();
    let names: BTreeSet<&str> = DISK_PARAMETERS.iter().map(|(name, _)| *name).chain(ours).collect();
    let entries = names.into_iter().map(|name| {
        let parameters = cluster.settings.diskparams.filled_json(name);
        let entry = match Info::json(&parameters) {
            Info::Map(entries) if !entries.is_empty() => Info::Map(entries),
            Info::Map(_)
            | Info::Inline(_)
            | Info::Padded(..)
            | Info::Text(_)
            | Info::Inherited(_)
            | Info::List(_) => none(),
        };
        (name, entry)
    });
    Info::map(entries.collect())
}

/// Formats an instance policy in Ganeti's layout.
fn instance_policy(policy: &InstancePolicy) -> Info {
    Info::map(policy_rows(policy).map(|(_, label, value)| (label, value)).to_vec())
}

/// The settings that an instance policy consists of.
#[derive(Clone, Copy)]
pub(crate) enum PolicyPart {
    Bounds,
    Std,
    DiskTemplates,
    VcpuRatio,
    SpindleRatio,
}

/// Returns each part of the policy with its label and value, in Ganeti's order.
pub(crate) fn policy_rows(policy: &InstancePolicy) -> [(PolicyPart, &'static str, Info); 5] {
    let spec = |spec: &InstanceSpec| {
        Info::map(spec.values().map(|(name, value)| (name, Info::text(value))).to_vec())
    };
    let bounds = policy.bounds.iter().enumerate().map(|(idx, SpecBounds { min, max })| {
        Info::map(vec![(format!("min/{idx}"), spec(min)), (format!("max/{idx}"), spec(max))])
    });
    let templates: Vec<&str> =
        policy.disk_templates.iter().map(|template| template.as_str()).collect();
    [
        (PolicyPart::Bounds, "bounds specs", Info::List(bounds.collect())),
        (PolicyPart::Std, "std", spec(&policy.std)),
        (PolicyPart::DiskTemplates, "allowed disk templates", Info::text(templates.join(", "))),
        (PolicyPart::VcpuRatio, "vcpu-ratio", Info::text(policy.vcpu_ratio)),
        (PolicyPart::SpindleRatio, "spindle-ratio", Info::text(policy.spindle_ratio)),
    ]
}

#[cfg(test)]
mod tests {
    use gantry_model::ids::NodeUuid;
    use gantry_model::levels::{LevelBlocker, Levels};
    use gantry_model::names::NodeName;

    use super::*;

    #[test]
    fn nodes_that_hold_back_the_state_level_are_listed() {
        let mut status = LevelStatus { level: 5, newest: 6, held_by: Vec::new() };
        assert_eq!(describe_held_back_level(&status), None);
        for (number, knows) in [(2, Some(Levels { lowest: 1, newest: 5 })), (3, None)] {
            let name = NodeName::new(&format!("node{number}")).expect("valid");
            let node = NodeUuid(uuid::Uuid::from_u128(number));
            status.held_by.push(LevelBlocker { node, name: Some(name), knows });
        }
        let text = "5, 6 is held back by node2 (knows 1 to 5), node3 (did not answer)";
        assert_eq!(describe_held_back_level(&status).as_deref(), Some(text));
    }
}
