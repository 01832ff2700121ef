//! The `gantry instance info` command.

use futures_util::StreamExt;
use gantry_client::{Client, ClientError, View as _};
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::full_names::reword_unknown_instance;
use gantry_framework::history::{AtArgs, describe_guest_event};
use gantry_framework::options::{IgnoredPriorityArgs, RomanArgs};
use gantry_framework::output::info::Info;
use gantry_framework::output::json::table_document;
use gantry_framework::output::time::format_time;
use gantry_framework::output::values::{effective_parameters, or_none};
use gantry_model::config::AdminState;
use gantry_model::config::firewall::RuleSetList;
use gantry_model::ids::InstanceUuid;
use gantry_model::messages::{LocalActionKind, LocalActionOutcome};
use gantry_model::names::NodeName;
use gantry_model::query::{InstanceStatus, Resource};
use gantry_model::transitions::TransitionCause;
use gantry_model::units::Timestamp;
use gantry_model::verify::format_age;
use jiff::tz::TimeZone;
use serde::Deserialize as _;
use serde_json::Value;

use super::details::{Configuration, GuestEvent, LastLocalAction, LiveState};
use super::disk_info::{ReplicaStatuses, disk_info};
use super::display::Display;

/// Show all details of instances
///
/// Example: gantry instance info web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    names: Vec<String>,
    /// Show all instances
    #[arg(long)]
    all: bool,
    /// Show only the configuration, not the current state
    #[arg(short = 's', long = "static")]
    is_static: bool,
    #[command(flatten)]
    roman: RomanArgs,
    #[command(flatten)]
    at: AtArgs,
    #[command(flatten)]
    priority: IgnoredPriorityArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    args.at.apply_and_print_note(ctx).await?;
    check_selection(ctx, &args)?;
    ctx.record_typed_names(Resource::Instance, &args.names);
    let client = ctx.client().await?;
    let mut fields = Configuration::fields().to_vec();
    if !args.is_static {
        fields.extend_from_slice(LiveState::fields());
    }
    let table = client.query(Resource::Instance, &fields, &args.names).await;
    let table = table.map_err(|error| reword_unknown_instance(error, &args.names, "not known"))?;
    if ctx.json() {
        ctx.set_document(table_document(&table));
        return Ok(());
    }
    if table.rows.is_empty() {
        ctx.print_line("No instances.")?;
        return Err(silent_error());
    }
    let zone = (ctx.io.time_zone)();
    let instances = Configuration::from_table(&table)?;
    let states = if args.is_static { Vec::new() } else { LiveState::from_table(&table)? };
    let mut queries = Vec::new();
    for (index, instance) in instances.iter().enumerate() {
        queries.push(query_addresses(
            client.clone(),
            uuid_if_agent_enabled(instance, states.get(index)),
        ));
    }
    let answers: Vec<_> =
        futures_util::stream::iter(queries).buffered(CONCURRENT_AGENT_QUERIES).collect().await;
    let replicas = ReplicaStatuses::query(ctx, &instances, &states).await?;
    let now = (ctx.io.now)();
    let mut trees = Vec::new();
    for (index, (instance, addresses)) in instances.iter().zip(answers).enumerate() {
        trees.push(instance_info(instance, states.get(index), &replicas, addresses, now, &zone));
    }
    ctx.print(&args.roman.apply(Info::List(trees)).to_text())
}

/// How many guest agents are queried concurrently. A missing agent takes two seconds to time out.
const CONCURRENT_AGENT_QUERIES: usize = 64;

/// Returns the instance's UUID if it is running and has a guest agent channel.
fn uuid_if_agent_enabled(
    instance: &Configuration,
    live: Option<&LiveState>,
) -> Option<InstanceUuid> {
    let has_agent = is_enabled(instance, "use_guest_agent");
    (has_agent && is_running(live)).then_some(instance.uuid)
}

fn is_enabled(instance: &Configuration, hypervisor_parameter: &str) -> bool {
    instance.hvparams.get(hypervisor_parameter) == Some(&Value::Bool(true))
}

pub(super) fn is_running(live: Option<&LiveState>) -> bool {
    live.is_some_and(|live| live.runs == Some(true))
}

/// Asks the guest agent for the guest's addresses. Returns `None` if `instance` is `None`.
async fn query_addresses(client: Client, instance: Option<InstanceUuid>) -> Option<String> {
    Some(match client.query_guest_addresses(instance?).await {
        Ok(addresses) if addresses.is_empty() => "none".to_owned(),
        Ok(addresses) => addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
        Err(ClientError::Fault(fault)) => {
            format!("unknown ({})", fault.chain.last().unwrap_or(&fault.message))
        }
        Err(error) => format!("unknown ({})", gantry_wire::ErrorChain(&error)),
    })
}

/// Requires either names or `--all`, with Ganeti's messages and exit code.
fn check_selection(ctx: &mut Context<'_>, args: &Args) -> Result<(), CommandError> {
    let lines: &[&str] = match (args.names.is_empty(), args.all) {
        (true, false) => &[
            "No instance selected. Please pass in --all if you want to query all instances.",
            "Note that this can take a long time on a big cluster.",
        ],
        (false, true) => &["Cannot use --all if you specify instance names."],
        (true, true) | (false, false) => return Ok(()),
    };
    for line in lines {
        ctx.warn(line)?;
    }
    Err(silent_error())
}

/// Returns an error that prints nothing, because the message has already been printed.
fn silent_error() -> CommandError {
    CommandError::new(CommandErrorKind::Failed, Failure::Declined)
}

fn backup_entries(live: &LiveState, now: Timestamp, zone: &TimeZone) -> Vec<(&'static str, Info)> {
    let describe =
        |at| Info::text(format!("{} ({} ago)", format_time(at, zone), format_age(at, now)));
    let times = [("Last good backup", live.last_backup), ("Last passed drill", live.last_drill)];
    times.into_iter().filter_map(|(title, at)| Some((title, describe(at?)))).collect()
}

/// Builds the output for one instance. `live` is `None` with `--static`.
fn instance_info(
    instance: &Configuration,
    live: Option<&LiveState>,
    replicas: &ReplicaStatuses,
    addresses: Option<String>,
    now: Timestamp,
    zone: &TimeZone,
) -> Info {
    let mut entries = vec![
        ("Instance name", Info::text(&instance.name)),
        ("UUID", Info::text(instance.uuid)),
        ("Serial number", Info::text(instance.serial_no)),
        ("Creation time", Info::time(instance.ctime, zone)),
        ("Modification time", Info::time(instance.mtime, zone)),
        ("State", Info::text(describe_state(instance.admin_state, live))),
    ];
    if !instance.tags.is_empty() {
        entries.push(("Tags", Info::words(&instance.tags)));
    }
    if let Some(action) = live.and_then(|live| live.local_action.as_ref()) {
        entries.push(("Done without the master", Info::text(describe_local_action(action, zone))));
    }
    entries.extend(live.into_iter().flat_map(|live| backup_entries(live, now, zone)));
    if !instance.settings.is_empty() {
        let settings = instance.settings.iter().map(|(name, text)| {
            let lines: Vec<Info> = text.lines().map(Info::text).collect();
            (name.as_str(), if lines.len() > 1 { Info::List(lines) } else { Info::text(text) })
        });
        entries.push(("Settings", Info::map(settings.collect())));
    }
    let pending = live.and_then(|live| live.pending_changes.as_deref()).unwrap_or_default();
    if !pending.is_empty() {
        let lines = pending.iter().map(Info::text).collect();
        entries.push(("Changes at the next restart", Info::List(lines)));
    }
    let events = live.and_then(|live| live.events.as_deref()).unwrap_or_default();
    if !events.is_empty() {
        let lines = events.iter().map(|event| event_line(event, zone)).collect();
        entries.push(("Events", Info::List(lines)));
    }
    entries.extend([
        ("Nodes", nodes_info(instance)),
        ("Operating system", Info::text(instance.os.as_deref().unwrap_or_default())),
        (
            "Operating system parameters",
            effective_parameters(&instance.osparams, &instance.custom_osparams),
        ),
        ("Allocated network port", Info::text(or_none(instance.network_port))),
        ("Hypervisor", Info::text(instance.hypervisor.as_str())),
    ]);
    if let Some(uuid) = &instance.machine_uuid {
        entries.push(("Machine UUID", Info::text(uuid)));
    }
    if let Some(console) = describe_console(instance) {
        entries.push(("console connection", Info::text(console)));
    }
    let nics = (0..instance.nic_macs.len()).map(|index| nic_info(instance, index)).collect();
    entries.extend([
        ("Hypervisor parameters", hypervisor_parameters(instance)),
        ("Back-end parameters", backend_parameters(instance)),
        ("NICs", Info::List(nics)),
    ]);
    if let Some(addresses) = addresses {
        entries.push(("Addresses in the guest", Info::text(addresses)));
    }
    let disks = (0..instance.disk_sizes.len())
        .map(|index| disk_info(instance, live, replicas, index))
        .collect();
    entries.push(("Disk template", Info::text(instance.disk_template)));
    entries.push(("Disks", Info::List(disks)));
    for (title, medium) in super::cdrom::drives(&instance.hvparams) {
        entries.push((title, Info::text(medium)));
    }
    Info::map(entries)
}

fn describe_state(admin_state: AdminState, live: Option<&LiveState>) -> String {
    let configured = format!("configured to be {}", admin_state.as_str());
    let Some(live) = live else { return configured };
    let actual = match (live.runs, live.status) {
        (Some(true), _) => "up",
        (Some(false), Some(InstanceStatus::UserDown)) => "user down",
        (Some(false), Some(InstanceStatus::AdminOffline)) => "offline",
        (Some(false), _) => "down",
        (None, _) => "unknown",
    };
    let reason = match (&live.fault, live.status) {
        (Some(fault), _) => format!(" ({fault})"),
        // The node has not reported, and the status explains why.
        (None, Some(status)) if live.runs.is_none() => format!(" ({status})"),
        (None, _) => String::new(),
    };
    format!("{configured}, actual state is {actual}{reason}")
}

/// Describes an action that was performed on the node with `gantry local`.
fn describe_local_action(action: &LastLocalAction, zone: &TimeZone) -> String {
    let LastLocalAction { node, epoch, run_epoch, .. } = action;
    let at = format_time(action.at, zone);
    let (kind, done) = match action.kind {
        LocalActionKind::Start => ("start", "started"),
        LocalActionKind::Stop => ("stop", "stopped"),
    };
    let text = match &action.end {
        LocalActionOutcome::Failed(reason) => format!("{kind} on {node} at {at} failed: {reason}"),
        LocalActionOutcome::Open => format!("{kind} on {node} begun at {at}"),
        LocalActionOutcome::Done => format!("{done} on {node} at {at}"),
    };
    if epoch < run_epoch {
        format!("{text}; that guest is from epoch {epoch}, the cluster is at {run_epoch}")
    } else {
        text
    }
}

fn event_line(event: &GuestEvent, zone: &TimeZone) -> Info {
    let node = event.node.as_ref().map_or("a node that was removed", NodeName::as_str);
    let description = match TransitionCause::deserialize(&event.cause) {
        Ok(cause) => describe_guest_event(cause, event.signal, node),
        Err(_) => format!("{} on {node}", event.cause),
    };
    Info::text(format!("{} {description}", format_time(event.at, zone)))
}

/// Describes how to reach the instance's console, if it has one.
fn describe_console(instance: &Configuration) -> Option<String> {
    let Configuration { name, primary, hvparams, network_port, .. } = instance;
    if let Some(display) = Display::from_config(name, primary, hvparams, *network_port) {
        return Some(display.describe());
    }
    is_enabled(instance, "serial_console")
        .then(|| format!("serial, with `gnt-instance console {name}`"))
}

fn nodes_info(instance: &Configuration) -> Info {
    let groups = instance.secondary_groups.iter().zip(&instance.secondary_group_uuids);
    let secondaries: Vec<String> = instance
        .secondaries
        .iter()
        .zip(groups)
        .map(|(name, (group, uuid))| format!("{name} (group {group}, group UUID {uuid})"))
        .collect();
    let group = format!("{} (UUID {})", instance.primary_group, instance.primary_group_uuid);
    Info::List(vec![
        Info::map(vec![("primary", Info::text(&instance.primary)), ("group", Info::text(group))]),
        Info::map(vec![("secondaries", Info::text(secondaries.join(", ")))]),
    ])
}

/// Returns the hypervisor parameters that can be set per instance.
fn hypervisor_parameters(instance: &Configuration) -> Info {
    let mut parameters = instance.hvparams.clone();
    parameters.retain(|name, _| !CLUSTER_ONLY_PARAMETERS.contains(&name.as_str()));
    effective_parameters(&parameters, &instance.custom_hvparams)
}

/// Hypervisor parameters that only exist at cluster level. As in Ganeti, instances omit them.
const CLUSTER_ONLY_PARAMETERS: [&str; 3] =
    ["migration_bandwidth", "migration_mode", "migration_port"];

/// Returns all backend parameters, plus `memory`, which Ganeti shows as an alias of `maxmem`.
fn backend_parameters(instance: &Configuration) -> Info {
    let mut parameters = instance.beparams.clone();
    if let Some(memory) = instance.beparams.get("maxmem") {
        parameters.insert("memory".to_owned(), memory.clone());
    }
    effective_parameters(&parameters, &instance.custom_beparams)
}

/// Returns the item at `index` if it exists and is set.
pub(super) fn item<T>(list: &[Option<T>], index: usize) -> Option<&T> {
    list.get(index)?.as_ref()
}

fn nic_info(instance: &Configuration, index: usize) -> Info {
    let title = format!("nic/{index}");
    let networks = instance.nic_networks.as_deref().unwrap_or_default();
    let mut rows = vec![
        (title.as_str(), String::new()),
        ("MAC", or_none(instance.nic_macs.get(index))),
        ("IP", or_none(item(&instance.nic_ips, index))),
        ("mode", or_none(instance.nic_modes.get(index))),
        ("link", or_none(instance.nic_links.get(index))),
        ("vlan", or_none(instance.nic_vlans.get(index))),
        ("network", or_none(item(networks, index))),
        ("UUID", or_none(instance.nic_uuids.get(index))),
        ("name", or_none(item(&instance.nic_names, index))),
    ];
    if let Some(slot) = item(instance.nic_slots.as_deref().unwrap_or_default(), index) {
        rows.push(("bus address", slot.clone()));
    }
    if let Some(ip6) = item(&instance.nic_ip6s, index) {
        rows.insert(3, ("IPv6", ip6.to_string()));
    }
    if let Some(Some(antispoof)) = instance.nic_antispoof.get(index) {
        rows.push(("antispoof", antispoof.to_string()));
    }
    if let Some(names) = instance.nic_firewalls.get(index).filter(|names| !names.is_empty()) {
        rows.push(("firewall", RuleSetList(names.clone()).to_string()));
    }
    Info::Map(rows.into_iter().map(|(key, text)| (key.to_owned(), Info::Text(text))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_includes_the_guests_fault() {
        let unreadable =
            LiveState { fault: Some("process 17 runs it".into()), ..LiveState::default() };
        let misplaced = LiveState {
            status: Some(InstanceStatus::WrongNode),
            fault: Some("it runs on node3".into()),
            runs: Some(false),
            ..LiveState::default()
        };
        let states =
            [unreadable, misplaced].map(|live| describe_state(AdminState::Up, Some(&live)));
        let expected = [
            "configured to be up, actual state is unknown (process 17 runs it)",
            "configured to be up, actual state is down (it runs on node3)",
        ];
        assert_eq!(states, expected);
    }
}
