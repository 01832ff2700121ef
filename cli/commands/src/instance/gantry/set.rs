//! The `gantry instance set` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::parse::ParseError;
use gantry_framework::parse::device_change::parse_disk_change;
use gantry_framework::parse::size::parse_size;
use gantry_model::opcodes::{DeviceAction, DeviceChange, DeviceRef, DiskValues, NicRequest};

use super::hardware::{HardwareArgs, add_parameters, parse_network, with_address};
use crate::instance::modify;

/// Change the hardware or the settings of instances
///
/// A running guest gets new disks and interfaces at once, and loses removed ones. The answer names
/// the changes that need a restart. `gantry instance grow-disk` makes a disk larger.
///
/// For --disk and --net, a device is named by its number, name or UUID; -1 is the last one. In -B
/// and -H, the value `default` restores the cluster's value.
///
/// Example: gantry instance set web1 --cpus 4 --memory 8G
///
/// Example: gantry instance set web1 --add-disk 50G --add-network dmz
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
#[command(mut_arg("disk", |arg| arg.value_parser(parse_change_of_disk)))]
pub(crate) struct Args {
    #[command(flatten)]
    hardware: HardwareArgs,
    /// Add a disk of this size, such as 50G or 50G,name=data
    #[arg(long, value_name = "SIZE", value_parser = parse_added_disk, conflicts_with = "disk")]
    add_disk: Vec<DeviceChange<DiskValues>>,
    /// Add an interface with a free address of this network
    #[arg(long, value_name = "NETWORK", value_parser = parse_network, conflicts_with = "net")]
    add_network: Vec<NicRequest>,
    #[command(flatten)]
    modify: modify::Args,
}

fn parse_added_disk(text: &str) -> Result<DeviceChange<DiskValues>, ParseError> {
    parse_disk_change(&format!("add:size={text}"))
}

/// A size alone could mean a new disk or a larger one, and would be taken for a disk's name.
fn parse_change_of_disk(text: &str) -> Result<DeviceChange<DiskValues>, ParseError> {
    if parse_size(text).is_ok() {
        let expected = "a change; use --add-disk SIZE for a new disk, or `gantry instance \
                        grow-disk INSTANCE DISK SIZE --absolute` for a larger one";
        return Err(ParseError::new("disk", text, expected));
    }
    parse_disk_change(text)
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { hardware, add_disk, add_network, mut modify } = args;
    if !modify.tags
        && !modify.filter
        && let Some(pair) = modify.names.iter().find(|name| name.contains('='))
    {
        let error = CommandError::argument(format!("{pair} is not the name of an instance"));
        return Err(error.hint("settings are options: `gantry instance set web1 --memory 8G`"));
    }
    for (given, added) in [
        (&mut modify.backend_parameters, hardware.backend_parameters()),
        (&mut modify.hypervisor_parameters, hardware.hypervisor_parameters()),
    ] {
        if !added.is_empty() {
            add_parameters(&mut given.get_or_insert_default().0, added)?;
        }
    }
    modify.disk.extend(add_disk);
    for nic in add_network {
        let values = with_address(ctx, nic).await?;
        modify.net.push(DeviceChange {
            action: DeviceAction::Add,
            device: DeviceRef::LAST,
            values,
        });
    }
    modify::run(ctx, modify).await
}
