//! The `gantry instance show` command.

use gantry_client::wording::describe_pending_change;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::vocabulary::status_word;
use gantry_framework::output::facts::{Fact, fact, print_facts};
use gantry_framework::output::time::format_time;
use gantry_model::messages::{DiskDetails, InstanceDetails, NicDetails, os_label};
use gantry_model::names::join_names;
use gantry_model::params::ParamRef;
use gantry_model::units::MiB;

use crate::instance::{info, replicate};

/// Show the state, the hardware and the addresses of instances
///
/// Example: gantry instance show web1
///
/// Example: gantry instance show web1 --full
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
#[command(mut_arg("is_static", |arg| arg.requires("full")))]
pub(crate) struct Args {
    /// Show every parameter, the replicas of the disks, and the latest events
    #[arg(long)]
    full: bool,
    #[command(flatten)]
    info: info::Args,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { full, info } = args;
    if info.names.is_empty() != info.all {
        let error = CommandError::argument("name the instances, or give --all");
        return Err(error.hint("`gantry status` shows the whole cluster"));
    }
    if full || ctx.json() {
        return info::run(ctx, info).await;
    }
    info.at.apply_and_print_note(ctx).await?;
    let client = ctx.client().await?;
    for (index, instance) in client.get_instances(&info.names).await?.iter().enumerate() {
        let agent = info::uuid_if_agent_enabled(instance);
        let addresses = info::query_addresses(client.clone(), agent).await;
        let mut facts = describe_state(ctx, instance);
        facts.extend(describe_hardware(instance));
        facts.extend(addresses.map(|addresses| fact("Guest reports", addresses)));
        facts.extend(describe_care(ctx, instance));
        print_facts(ctx, index, &facts)?;
    }
    Ok(())
}

fn describe_state(ctx: &Context<'_>, instance: &InstanceDetails) -> Vec<Fact> {
    let observed = &instance.observed;
    let mut facts = vec![
        fact("Name", &instance.name),
        fact("Status", observed.status.map_or("unknown", status_word)),
    ];
    let problems = instance.disks.iter().filter_map(|disk| disk.problem.as_ref());
    let problems = observed.fault.iter().chain(problems);
    facts.extend(problems.map(|problem| fact("Problem", ctx.dialect.reword(problem))));
    let pending = observed.pending_changes.iter().map(describe_pending_change);
    facts.extend(pending.map(|text| fact("After a restart", text)));
    facts.push(fact("Node", &instance.primary.name));
    facts.extend(instance.secondary.iter().map(|node| fact("Secondary node", &node.name)));
    let replica = instance.replica.iter().map(|replica| replicate::describe(ctx, replica));
    facts.extend(replica.map(|text| fact("Replica", text)));
    facts.extend(os_label(&instance.os, &instance.osparams).map(|os| fact("OS", os)));
    facts
}

fn describe_hardware(instance: &InstanceDetails) -> Vec<Fact> {
    let mut facts = vec![
        fact("Hypervisor", instance.hypervisor.as_str()),
        fact("CPUs", instance.beparams.vcpus),
        fact("Memory", MiB(instance.beparams.maxmem.into()).in_words()),
    ];
    for (name, value) in instance.hvparams.iter() {
        let label = match name {
            "firmware" => "Firmware",
            "cpu_type" => "CPU model",
            "boot_order" => "Boot order",
            "cdrom_image_path" => "CD drive",
            _ => continue,
        };
        if let ParamRef::Text(text) = value
            && !text.is_empty()
        {
            facts.push(fact(label, text));
        }
    }
    for (index, disk) in instance.disks.iter().enumerate() {
        facts.push((format!("Disk {index}"), describe_disk(instance, disk)));
    }
    for (index, nic) in instance.nics.iter().enumerate() {
        facts.push((format!("Interface {index}"), describe_nic(nic)));
    }
    facts.push(fact("PCI devices", join_names(&instance.settings.pci_devices)));
    facts
}

fn describe_disk(instance: &InstanceDetails, disk: &DiskDetails) -> String {
    let name = disk.request.name.as_ref().map(|name| format!(" ({name})")).unwrap_or_default();
    format!("{} on {}{name}", disk.request.size.in_words(), instance.disk_template)
}

fn describe_nic(nic: &NicDetails) -> String {
    let addresses = nic.config.ip.iter().chain(&nic.config.ip6);
    let mut parts: Vec<String> = addresses.map(ToString::to_string).collect();
    parts.push(match &nic.network {
        Some(network) => format!("network {network}"),
        None => format!("{} {}", nic.params.mode.as_str(), nic.params.link).trim_end().to_owned(),
    });
    parts.push(format!("MAC {}", nic.config.mac));
    parts.join(", ")
}

/// What the operators have done for the instance, and have written about it.
fn describe_care(ctx: &Context<'_>, instance: &InstanceDetails) -> Vec<Fact> {
    let zone = (ctx.io.time_zone)();
    let settings = &instance.settings;
    let snapshots: Vec<&str> =
        instance.snapshots.iter().map(|snapshot| snapshot.name.as_str()).collect();
    let last_backup = instance.observed.last_backup.map(|at| format_time(at, &zone));
    vec![
        fact("Snapshots", snapshots.join(", ")),
        fact("Last backup", last_backup.as_deref().unwrap_or("never")),
        fact("Project", settings.project.as_ref().map_or("", |project| project.as_str())),
        fact("Kept apart by", join_names(&settings.affinity.apart)),
        fact("Kept together by", join_names(&settings.affinity.together)),
        fact("Tags", instance.tags.join(", ")),
        fact("Protected", if settings.protected { "yes" } else { "" }),
        fact("Notes", &settings.notes),
        fact("Created", format_time(instance.ctime, &zone)),
    ]
}
