//! `gantry instance info` (C66)

use futures_util::StreamExt;
use gantry_client::{Client, ClientError};
use gantry_model::ids::InstanceUuid;
use gantry_model::query::Resource;
use gantry_model::units::{MiB, Timestamp};
use jiff::tz::TimeZone;
use serde_json::Value;

use super::display::Display;
use crate::context::Context;
use crate::error::{CommandError, CommandErrorKind, Failure};
use crate::full_names::in_words;
use crate::options::RomanArgs;
use crate::output::info::Info;
use crate::output::json::table_document;
use crate::output::python::python;
use crate::output::time::format_time;
use crate::parse::size::{Unit, format_size};
use crate::past::AtArgs;
use crate::past::guest_event;
use crate::records::{Record, filled, filled_with, leaf, records};

/// What the tree is made of, without what the guest does now.
const STATIC_FIELDS: [&str; 35] = [
    "name",
    "uuid",
    "serial_no",
    "ctime",
    "mtime",
    "admin_state",
    "pnode",
    "pnode.group",
    "pnode.group.uuid",
    "snodes",
    "snodes.group",
    "snodes.group.uuid",
    "os",
    "osparams",
    "custom_osparams",
    "network_port",
    "hypervisor",
    "hvparams",
    "custom_hvparams",
    "beparams",
    "custom_beparams",
    "nic.macs",
    "nic.uuids",
    "nic.ips",
    "nic.modes",
    "nic.links",
    "nic.vlans",
    "nic.networks.names",
    "nic.names",
    "disk_template",
    "disk.sizes",
    "disk.modes",
    "disk.logical_ids",
    "disk.uuids",
    "disk.names",
];

/// What the guest does now.
const LIVE_FIELDS: [&str; 6] =
    ["status", "status.fault", "oper_state", "local_act", "events", "disk.problems"];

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
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    args.at.announce(ctx).await?;
    check(ctx, &args)?;
    ctx.typed(Resource::Instance, &args.names);
    let client = ctx.client().await?;
    let mut fields = STATIC_FIELDS.to_vec();
    if !args.is_static {
        fields.extend(LIVE_FIELDS);
    }
    let table = client.query(Resource::Instance, &fields, &args.names).await;
    let table = table.map_err(|error| in_words(error, &args.names, "not known"))?;
    if ctx.json() {
        ctx.set_document(table_document(&table));
        return Ok(());
    }
    if table.rows.is_empty() {
        ctx.say("No instances.")?;
        return Err(refused());
    }
    let zone = (ctx.io.time_zone)();
    let mut questions = Vec::new();
    for row in records(&table) {
        questions.push(addresses(client.clone(), agent_of(&row)));
    }
    let answers: Vec<_> =
        futures_util::stream::iter(questions).buffered(AGENTS_AT_ONCE).collect().await;
    let tree = |(row, addresses)| tree(&row, addresses, args.is_static, &zone);
    let instances = records(&table).zip(answers).map(tree).collect();
    ctx.print(&args.roman.of(Info::List(instances)).to_text())
}

/// How many guest agents are asked at once. One that is missing takes two seconds.
const AGENTS_AT_ONCE: usize = 64;

/// The instance, if it runs and has a channel for an agent.
fn agent_of(instance: &Record<'_>) -> Option<InstanceUuid> {
    let has_agent = instance.value("hvparams")?["use_guest_agent"] == true;
    instance
        .text("uuid")
        .parse()
        .ok()
        .filter(|_| has_agent && instance.flag("oper_state") == Some(true))
}

/// What the guest agent says; empty if there is none to ask.
async fn addresses(client: Client, instance: Option<InstanceUuid>) -> String {
    let Some(instance) = instance else { return String::new() };
    match client.guest_addresses(instance).await {
        Ok(all) if all.is_empty() => "none".to_owned(),
        Ok(all) => all.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
        Err(ClientError::Fault(fault)) => {
            format!("unknown ({})", fault.chain.last().unwrap_or(&fault.message))
        }
        Err(error) => format!("unknown ({})", gantry_wire::ErrorChain(&error)),
    }
}

/// Ganeti's words for what it cannot take, and its exit code.
fn check(ctx: &mut Context<'_>, args: &Args) -> Result<(), CommandError> {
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
    Err(refused())
}

/// Everything has been said.
fn refused() -> CommandError {
    CommandError::new(CommandErrorKind::Failed, Failure::Declined)
}

fn tree(instance: &Record<'_>, addresses: String, is_static: bool, zone: &TimeZone) -> Info {
    let text = |field: &str| Info::text(instance.text(field));
    let time = |field: &str| match instance.number(field) {
        Some(micros) => Info::time(Timestamp(micros), zone),
        None => Info::text(""),
    };
    let value = |field: &str| Info::json(instance.value(field).unwrap_or(&Value::Null));
    // What the cluster does not know is left out, not made up.
    let entry = |title: &'static str, field: &str, value: Info| {
        instance.knows(field).then_some((title, value))
    };
    // Ganeti leaves the console out as well where there is none.
    let optional = |title: &'static str, field: &str, value: Info| {
        let is_empty = [Info::text(""), Info::List(Vec::new())].contains(&value);
        if is_empty { None } else { entry(title, field, value) }
    };
    let entries = [
        entry("Instance name", "name", text("name")),
        entry("UUID", "uuid", text("uuid")),
        entry("Serial number", "serial_no", text("serial_no")),
        entry("Creation time", "ctime", time("ctime")),
        entry("Modification time", "mtime", time("mtime")),
        entry("State", "admin_state", Info::text(state(instance, is_static))),
        optional("Done without the master", "local_act", Info::text(local_act(instance, zone))),
        optional("Events", "events", events(instance, zone)),
        entry("Nodes", "pnode", nodes(instance)),
        entry("Operating system", "os", text("os")),
        entry(
            "Operating system parameters",
            "osparams",
            filled(instance, "osparams", "custom_osparams"),
        ),
        entry("Allocated network port", "network_port", value("network_port")),
        entry("Hypervisor", "hypervisor", text("hypervisor")),
        optional("console connection", "hvparams", console(instance)),
        entry("Hypervisor parameters", "hvparams", hypervisor_parameters(instance)),
        entry("Back-end parameters", "beparams", backend_parameters(instance)),
        entry("NICs", "nic.macs", nics(instance)),
        optional("Addresses in the guest", "hvparams", Info::text(addresses)),
        entry("Disk template", "disk_template", text("disk_template")),
        entry("Disks", "disk.sizes", disks(instance)),
    ];
    Info::map(entries.into_iter().flatten().collect())
}

fn state(instance: &Record<'_>, is_static: bool) -> String {
    let configured = format!("configured to be {}", instance.text("admin_state"));
    if is_static {
        return configured;
    }
    let status = instance.text("status");
    let actual = match (instance.flag("oper_state"), status.as_str()) {
        (Some(true), _) => "up",
        (Some(false), "USER_down") => "user down",
        (Some(false), "ADMIN_offline") => "offline",
        (Some(false), _) => "down",
        (None, _) => "unknown",
    };
    let why = match instance.text("status.fault") {
        // The node has not said: its status says why.
        fault if fault.is_empty() && actual == "unknown" && instance.value("status").is_some() => {
            format!(" ({status})")
        }
        fault if fault.is_empty() => fault,
        fault => format!(" ({fault})"),
    };
    format!("{configured}, actual state is {actual}{why}")
}

/// What somebody did at its node with `gantry local`; empty where nobody did.
fn local_act(instance: &Record<'_>, zone: &TimeZone) -> String {
    let Some(act) = instance.value("local_act") else { return String::new() };
    let number = |field: &str| act.get(field).and_then(Value::as_u64).unwrap_or_default();
    let word = |field: &str| act.get(field).and_then(Value::as_str).unwrap_or_default();
    let at = format_time(Timestamp(number("at")), zone);
    let (node, epoch, current) = (word("node"), number("epoch"), number("run_epoch"));
    let (kind, done) = match word("act") {
        "start" => ("start", "started"),
        _ => ("stop", "stopped"),
    };
    let why = act.get("end").and_then(|end| end.get("failed")).and_then(Value::as_str);
    let text = match (why, word("end")) {
        (Some(why), _) => format!("{kind} on {node} at {at} failed: {why}"),
        (None, "open") => format!("{kind} on {node} begun at {at}"),
        (None, _) => format!("{done} on {node} at {at}"),
    };
    match epoch < current {
        true => format!("{text}; that guest is from epoch {epoch}, the cluster is at {current}"),
        false => text,
    }
}

/// What became of its guest, newest first.
fn events(instance: &Record<'_>, zone: &TimeZone) -> Info {
    let line = |event: &Value| {
        let at = event.get("at").and_then(Value::as_u64).unwrap_or_default();
        let signal = event["signal"].as_i64().and_then(|signal| signal.try_into().ok());
        let node = event["node"].as_str().unwrap_or("a node that was removed");
        let what = match serde_json::from_value(event["event"].clone()) {
            Ok(cause) => guest_event(cause, signal, node),
            Err(_) => format!("{} on {node}", event["event"]),
        };
        Info::text(format!("{} {what}", format_time(Timestamp(at), zone)))
    };
    Info::List(instance.items("events").iter().map(line).collect())
}

/// How its console is reached; empty where it has none.
fn console(instance: &Record<'_>) -> Info {
    let param = |name: &str| instance.value("hvparams").and_then(|params| params.get(name));
    if let Some(display) = Display::of(instance) {
        return Info::text(display.describe());
    }
    match param("serial_console").and_then(Value::as_bool) {
        Some(true) => {
            Info::text(format!("serial, with `gnt-instance console {}`", instance.text("name")))
        }
        _ => Info::text(""),
    }
}

fn nodes(instance: &Record<'_>) -> Info {
    let of = |field: &str, idx: usize| instance.items(field).get(idx).map(leaf).unwrap_or_default();
    let secondary = |(idx, name): (usize, &Value)| {
        let (group, uuid) = (of("snodes.group", idx), of("snodes.group.uuid", idx));
        format!("{} (group {group}, group UUID {uuid})", leaf(name))
    };
    let secondaries: Vec<String> =
        instance.items("snodes").iter().enumerate().map(secondary).collect();
    let mut primary = vec![("primary", Info::text(instance.text("pnode")))];
    if instance.knows("pnode.group") {
        let uuid = instance.text("pnode.group.uuid");
        let group = format!("{} (UUID {uuid})", instance.text("pnode.group"));
        primary.push(("group", Info::text(group)));
    }
    Info::List(vec![
        Info::map(primary),
        Info::map(vec![("secondaries", Info::text(secondaries.join(", ")))]),
    ])
}

/// Those that an instance can have of its own.
fn hypervisor_parameters(instance: &Record<'_>) -> Info {
    match filled(instance, "hvparams", "custom_hvparams") {
        Info::Map(mut entries) => {
            entries.retain(|(name, _)| !OF_THE_CLUSTER.contains(&name.as_str()));
            Info::Map(entries)
        }
        other => other,
    }
}

/// Hypervisor parameters that are the cluster's alone; Ganeti shows them only there.
const OF_THE_CLUSTER: [&str; 3] = ["migration_bandwidth", "migration_mode", "migration_port"];

/// All backend parameters; and `memory` as Ganeti has it since it was split in two.
fn backend_parameters(instance: &Record<'_>) -> Info {
    let memory = instance.value("beparams").and_then(|params| params.get("maxmem"));
    filled_with(instance, "beparams", "custom_beparams", memory.map(|value| ("memory", value)))
}

fn nics(instance: &Record<'_>) -> Info {
    // Title and field. Of what a cluster does not know of interfaces they have none, or it is left
    // out because they must have something.
    const ROWS: [(&str, &str); 8] = [
        ("MAC", "nic.macs"),
        ("IP", "nic.ips"),
        ("mode", "nic.modes"),
        ("link", "nic.links"),
        ("vlan", "nic.vlans"),
        ("network", "nic.networks.names"),
        ("UUID", "nic.uuids"),
        ("name", "nic.names"),
    ];
    let nics = (0..instance.items("nic.macs").len()).map(|i| {
        let rows = ROWS.into_iter().filter_map(|(title, field)| {
            let text = match (instance.items(field).get(i), title) {
                // Ganeti keeps a VLAN as an empty text where there is none.
                (Some(Value::Null), "vlan") => String::new(),
                (Some(Value::Null), _) | (None, "IP" | "network" | "name") => "None".to_owned(),
                (Some(value), _) => leaf(value),
                (None, _) => return None,
            };
            Some((title.to_owned(), Info::Text(text)))
        });
        Info::Map(std::iter::once((format!("nic/{i}"), Info::text(""))).chain(rows).collect())
    });
    Info::List(nics.collect())
}

fn disks(instance: &Record<'_>) -> Info {
    let template = instance.text("disk_template");
    let disks = instance.items("disk.sizes").iter().enumerate().map(|(i, size)| {
        let size = match size.as_u64() {
            Some(mib) => format_size(MiB(mib), Unit::H),
            None => leaf(size),
        };
        let head = (format!("disk/{i}"), Info::text(format!("{template}, size {size}")));
        let of = |field: &str| instance.items(field).get(i);
        let named = |title: &str, field| of(field).map(|value| (title.to_owned(), value));
        let place = named("logical_id", "disk.logical_ids").filter(|(_, value)| !value.is_null());
        // It is there for the guest as long as that runs.
        let runs = instance.flag("oper_state") == Some(true);
        let active = of("disk.logical_ids").filter(|_| runs).and_then(|id| path(&template, id));
        let of_drbd =
            |idx| of("disk.logical_ids").filter(|_| template == "drbd")?.get(idx)?.as_str();
        let numbers = of_drbd(5).map_or("N/A:N/A".to_owned(), |minor| format!("147:{minor}"));
        let active = active.map(|path| Info::text(format!("{path} ({numbers})")));
        let problem = named("problem", "disk.problems").filter(|(_, value)| !value.is_null());
        let details = [
            problem.map(|(title, value)| (title, Info::json(value))),
            named("access mode", "disk.modes").map(|(title, value)| (title, Info::json(value))),
            place.map(|(title, value)| (title, Info::text(python(value)))),
            of_drbd(4).map(|port| ("port".to_owned(), Info::text(port))),
            active.map(|device| ("on primary".to_owned(), device)),
            named("name", "disk.names").map(|(title, value)| (title, Info::json(value))),
            named("UUID", "disk.uuids").map(|(title, value)| (title, Info::json(value))),
        ];
        Info::Map(std::iter::once(head).chain(details.into_iter().flatten()).collect())
    });
    Info::List(disks.collect())
}

/// Where a guest's disk is on its node, by its logical id: a volume group and a volume, or a driver
/// and a file.
fn path(template: &str, logical_id: &Value) -> Option<String> {
    let part = |idx: usize| logical_id.get(idx).and_then(Value::as_str);
    match template {
        "plain" | "thin" => Some(format!("/dev/{}/{}", part(0)?, part(1)?)),
        "drbd" => Some(format!("/dev/drbd{}", part(5)?)),
        // Only the node knows where it has attached them.
        "rbd" | "ext" => None,
        _ => part(1).map(str::to_owned),
    }
}

#[cfg(test)]
mod tests {
    use gantry_model::query::{Cell, FieldDef, FieldKind, Table};

    use super::*;

    // covers: C66
    #[test]
    fn a_volume_is_shown_as_its_device() {
        let id = serde_json::json!(["xenvg", "disk0"]);
        assert_eq!(path("plain", &id).as_deref(), Some("/dev/xenvg/disk0"));
        let id = serde_json::json!(["file:loop", "/srv/disk0"]);
        assert_eq!(path("file", &id).as_deref(), Some("/srv/disk0"));
    }

    #[test]
    fn what_is_wrong_with_a_guest_is_said_with_its_state() {
        let field = |name: &str| FieldDef {
            name: name.into(),
            title: String::new(),
            kind: FieldKind::Text,
            doc: String::new(),
        };
        let names = ["admin_state", "status", "status.fault", "oper_state"];
        let row = |status, fault: &str, runs| {
            vec![Cell::Value("up".into()), status, Cell::Value(fault.into()), runs]
        };
        let wrong = Cell::Value("ERROR_wrongnode".into());
        let table = Table {
            fields: names.map(field).into(),
            rows: vec![
                row(Cell::NoData, "process 17 runs it", Cell::NoData),
                row(wrong, "it runs on node3", Cell::Value(false.into())),
            ],
            caveat: None,
            unknown_fields: Vec::new(),
            rest: None,
        };
        let said: Vec<String> = records(&table).map(|row| state(&row, false)).collect();
        let expected = [
            "configured to be up, actual state is unknown (process 17 runs it)",
            "configured to be up, actual state is down (it runs on node3)",
        ];
        assert_eq!(said, expected);
    }
}
