//! The `gantry instance info` command.

use futures_util::StreamExt;
use gantry_client::{Client, ClientError};
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::full_names::reword_unknown_instance;
use gantry_framework::history::{AtArgs, describe_guest_event};
use gantry_framework::options::{IgnoredPriorityArgs, RomanArgs};
use gantry_framework::output::info::Info;
use gantry_framework::output::json::table_document;
use gantry_framework::output::time::format_time;
use gantry_framework::output::values::{effective_parameters, or_none, to_parameters};
use gantry_model::config::AdminState;
use gantry_model::ids::InstanceUuid;
use gantry_model::messages::{
    GuestEvent, InstanceDetails, LastLocalAction, LocalActionKind, LocalActionOutcome, NicDetails,
    NodeInGroup, ObservedInstance, os_label,
};
use gantry_model::names::NodeName;
use gantry_model::params::ParamRef;
use gantry_model::query::{InstanceStatus, Resource};
use gantry_model::units::Timestamp;
use gantry_model::verify::format_age;
use jiff::tz::TimeZone;

use super::disk_info::{ReplicaStatuses, disk_info};
use super::display::Display;

/// The columns that `--json` prints.
const CONFIGURED_FIELDS: &str = "name uuid serial_no ctime mtime admin_state settings tags pnode \
    pnode.group pnode.group.uuid snodes snodes.group snodes.group.uuid os osparams custom_osparams \
    network_port hypervisor hvparams custom_hvparams beparams custom_beparams nic.macs nic.uuids \
    nic.ips nic.ip6s nic.modes nic.links nic.vlans nic.antispoof nic.firewalls nic.networks.names \
    nic.names nic.options disk_template disk.sizes disk.modes disk.logical_ids disk.uuids \
    disk.names machine.uuid disk.serials disk.slots nic.slots";

/// Those that it adds without `--static`.
const OBSERVED_FIELDS: &str = "status status.fault oper_state local_action events disk.problems \
    pending_changes.details last_backup last_drill";

/// Show all details of instances
///
/// Example: gantry instance info web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    pub(super) names: Vec<String>,
    /// Show all instances
    #[arg(long)]
    pub(super) all: bool,
    /// Show only the configuration, not the current state
    #[arg(short = 's', long = "static")]
    is_static: bool,
    #[command(flatten)]
    roman: RomanArgs,
    #[command(flatten)]
    pub(super) at: AtArgs,
    #[command(flatten)]
    priority: IgnoredPriorityArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    args.at.apply_and_print_note(ctx).await?;
    check_selection(ctx, &args)?;
    ctx.record_typed_names(Resource::Instance, &args.names);
    let client = ctx.client().await?;
    let reword = |error| reword_unknown_instance(error, &args.names, "not known");
    if ctx.json() {
        let mut fields = Vec::from_iter(CONFIGURED_FIELDS.split(' '));
        fields.extend(OBSERVED_FIELDS.split(' ').filter(|_| !args.is_static));
        let table = client.query(Resource::Instance, &fields, &args.names).await.map_err(reword)?;
        ctx.set_document(table_document(&table));
        return Ok(());
    }
    let mut instances = client.get_instances(&args.names).await.map_err(reword)?;
    if instances.is_empty() {
        ctx.print_line("No instances.")?;
        return Err(silent_error());
    }
    for instance in instances.iter_mut().filter(|_| args.is_static) {
        instance.observed = ObservedInstance::default();
        instance.disks.iter_mut().for_each(|disk| disk.problem = None);
    }
    let queries: Vec<_> = instances
        .iter()
        .map(|instance| query_addresses(client.clone(), uuid_if_agent_enabled(instance)))
        .collect();
    let answers: Vec<_> =
        futures_util::stream::iter(queries).buffered(CONCURRENT_AGENT_QUERIES).collect().await;
    let replicas = ReplicaStatuses::query(ctx, &instances).await?;
    let now = (ctx.io.now)();
    let zone = (ctx.io.time_zone)();
    let mut trees = Vec::new();
    for (instance, addresses) in instances.iter().zip(answers) {
        trees.push(instance_info(instance, args.is_static, &replicas, addresses, now, &zone));
    }
    ctx.print_info(args.roman.apply(Info::List(trees)))
}

/// How many guest agents are queried concurrently. A missing agent takes two seconds to time out.
const CONCURRENT_AGENT_QUERIES: usize = 64;

/// Returns the instance's UUID if it is running and has a guest agent channel.
pub(super) fn uuid_if_agent_enabled(instance: &InstanceDetails) -> Option<InstanceUuid> {
    let has_agent = is_enabled(instance, "use_guest_agent");
    (has_agent && instance.observed.is_running == Some(true)).then_some(instance.uuid)
}

fn is_enabled(instance: &InstanceDetails, hypervisor_parameter: &str) -> bool {
    instance
        .hvparams
        .iter()
        .any(|parameter| parameter == (hypervisor_parameter, ParamRef::Flag(true)))
}

/// Asks the guest agent for the guest's addresses. Returns `None` if `instance` is `None`.
pub(super) async fn query_addresses(
    client: Client,
    instance: Option<InstanceUuid>,
) -> Option<String> {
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

fn backup_entries(
    live: &ObservedInstance,
    now: Timestamp,
    zone: &TimeZone,
) -> Vec<(&'static str, Info)> {
    let describe =
        |at| Info::text(format!("{} ({} ago)", format_time(at, zone), format_age(at, now)));
    let times = [("Last good backup", live.last_backup), ("Last passed drill", live.last_drill)];
    times.into_iter().filter_map(|(title, at)| Some((title, describe(at?)))).collect()
}

/// Builds the output for one instance.
fn instance_info(
    instance: &InstanceDetails,
    is_static: bool,
    replicas: &ReplicaStatuses,
    addresses: Option<String>,
    now: Timestamp,
    zone: &TimeZone,
) -> Info {
    let live = &instance.observed;
    let hvparams = to_parameters(&instance.hvparams);
    let osparams = to_parameters(&instance.osparams);
    let mut entries = vec![
        ("Instance name", Info::text(&instance.name)),
        ("UUID", Info::text(instance.uuid)),
        ("Serial number", Info::text(instance.serial)),
        ("Creation time", Info::time(instance.ctime, zone)),
        ("Modification time", Info::time(instance.mtime, zone)),
        ("State", Info::text(describe_state(instance.admin_state, (!is_static).then_some(live)))),
    ];
    if !instance.tags.is_empty() {
        entries.push(("Tags", Info::words(&instance.tags)));
    }
    if let Some(action) = &live.local_action {
        entries.push(("Done without the master", Info::text(describe_local_action(action, zone))));
    }
    entries.extend(backup_entries(live, now, zone));
    let settings = instance.settings.rows();
    if !settings.is_empty() {
        let settings = settings.iter().map(|(name, text)| {
            let lines: Vec<Info> = text.lines().map(Info::text).collect();
            (*name, if lines.len() > 1 { Info::List(lines) } else { Info::text(text) })
        });
        entries.push(("Settings", Info::map(settings.collect())));
    }
    if !live.pending_changes.is_empty() {
        let lines = live.pending_changes.iter().map(Info::text).collect();
        entries.push(("Changes at the next restart", Info::List(lines)));
    }
    if !live.events.is_empty() {
        let lines = live.events.iter().map(|event| event_line(event, zone)).collect();
        entries.push(("Events", Info::List(lines)));
    }
    entries.extend([
        ("Nodes", nodes_info(instance)),
        (
            "Operating system",
            Info::text(os_label(&instance.os, &instance.osparams).unwrap_or_default()),
        ),
        ("Operating system parameters", effective_parameters(&osparams, &osparams)),
        ("Allocated network port", Info::text(or_none(instance.network_port))),
        ("Hypervisor", Info::text(instance.hypervisor.as_str())),
    ]);
    if let Some(uuid) = &instance.machine_uuid {
        entries.push(("Machine UUID", Info::text(uuid)));
    }
    if let Some(console) = describe_console(instance) {
        entries.push(("console connection", Info::text(console)));
    }
    let nics = instance.nics.iter().enumerate().map(nic_info).collect();
    entries.extend([
        (
            "Hypervisor parameters",
            effective_parameters(&hvparams, &to_parameters(&instance.own_hvparams)),
        ),
        ("Back-end parameters", backend_parameters(instance)),
        ("NICs", Info::List(nics)),
    ]);
    if let Some(addresses) = addresses {
        entries.push(("Addresses in the guest", Info::text(addresses)));
    }
    let disks =
        (0..instance.disks.len()).map(|index| disk_info(instance, replicas, index)).collect();
    entries.push(("Disk template", Info::text(instance.disk_template)));
    entries.push(("Disks", Info::List(disks)));
    for (title, medium) in super::cdrom::drives(&hvparams) {
        entries.push((title, Info::text(medium)));
    }
    Info::map(entries)
}

fn describe_state(admin_state: AdminState, live: Option<&ObservedInstance>) -> String {
    let configured = format!("configured to be {}", admin_state.as_str());
    let Some(live) = live else { return configured };
    let actual = match (live.is_running, live.status) {
        (Some(true), _) => "up",
        (Some(false), Some(InstanceStatus::UserDown)) => "user down",
        (Some(false), Some(InstanceStatus::AdminSuspended)) => "suspended",
        (Some(false), Some(InstanceStatus::AdminOffline)) => "offline",
        (Some(false), _) => "down",
        (None, _) => "unknown",
    };
    let reason = match (&live.fault, live.status) {
        (Some(fault), _) => format!(" ({fault})"),
        // The node has not reported, and the status explains why.
        (None, Some(status)) if live.is_running.is_none() => format!(" ({status})"),
        (None, _) => String::new(),
    };
    format!("{configured}, actual state is {actual}{reason}")
}

/// Describes an action that was performed on the node with `gantry local`.
fn describe_local_action(action: &LastLocalAction, zone: &TimeZone) -> String {
    let LastLocalAction { node, epoch, run_epoch, .. } = action;
    let at = format_time(action.at, zone);
    let (kind, done) = match action.action {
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
    let description = describe_guest_event(event.event, event.signal, node);
    Info::text(format!("{} {description}", format_time(event.at, zone)))
}

/// Describes how to reach the instance's console, if it has one.
fn describe_console(instance: &InstanceDetails) -> Option<String> {
    let InstanceDetails { name, primary, hvparams, network_port, .. } = instance;
    let hvparams = to_parameters(hvparams);
    if let Some(display) = Display::from_config(name, &primary.name, &hvparams, *network_port) {
        return Some(display.describe());
    }
    is_enabled(instance, "serial_console")
        .then(|| format!("serial, with `gnt-instance console {name}`"))
}

fn nodes_info(instance: &InstanceDetails) -> Info {
    let secondary = instance.secondary.as_ref().map(|NodeInGroup { name, group, group_uuid }| {
        format!("{name} (group {group}, group UUID {group_uuid})")
    });
    let primary = &instance.primary;
    let group = format!("{} (UUID {})", primary.group, primary.group_uuid);
    let mut nodes = vec![
        Info::map(vec![("primary", Info::text(&primary.name)), ("group", Info::text(group))]),
        Info::map(vec![("secondaries", Info::text(secondary.unwrap_or_default()))]),
    ];
    let replica = instance.replica.iter().map(|replica| Info::text(&replica.node));
    nodes.extend(replica.map(|node| Info::map(vec![("replica", node)])));
    Info::List(nodes)
}

/// Returns all backend parameters, plus `memory`, which Ganeti shows as an alias of `maxmem`.
fn backend_parameters(instance: &InstanceDetails) -> Info {
    let mut parameters = to_parameters(&instance.beparams);
    parameters.insert("memory".to_owned(), instance.beparams.maxmem.into());
    effective_parameters(&parameters, &to_parameters(&instance.own_beparams))
}

fn nic_info((index, nic): (usize, &NicDetails)) -> Info {
    let title = format!("nic/{index}");
    let mut rows = vec![
        (title.as_str(), String::new()),
        ("MAC", nic.config.mac.to_string()),
        ("IP", or_none(nic.config.ip)),
        ("mode", nic.params.mode.to_string()),
        ("link", nic.params.link.clone()),
        ("vlan", nic.params.vlan.clone()),
        ("network", or_none(nic.network.as_ref())),
        ("UUID", nic.config.uuid.to_string()),
        ("name", or_none(nic.config.name.as_ref())),
    ];
    rows.extend(nic.slot.clone().map(|slot| ("bus address", slot)));
    for (key, value) in nic.to_request().extra_options() {
        match key {
            "ip6" => rows.insert(3, ("IPv6", value)),
            _ => rows.push((key, value)),
        }
    }
    Info::Map(rows.into_iter().map(|(key, text)| (key.to_owned(), Info::Text(text))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_includes_the_guests_fault() {
        let unreadable = ObservedInstance {
            fault: Some("process 17 runs it".into()),
            ..ObservedInstance::default()
        };
        let misplaced = ObservedInstance {
            status: Some(InstanceStatus::WrongNode),
            fault: Some("it runs on node3".into()),
            is_running: Some(false),
            ..ObservedInstance::default()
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
