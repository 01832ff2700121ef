//! The `gantry instance create` command.

use gantry_client::views::NetworkView;
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, Failure};
use gantry_framework::parse::disk::{DiskOption, DisksError};
use gantry_framework::parse::nic::NicOption;
use gantry_framework::spelling::find_nearest;
use gantry_model::config::OrNone;
use gantry_model::config::images::{IMAGE_OS, is_download};
use gantry_model::opcodes::NicRequest;
use gantry_model::params::HypervisorKind;

use super::hardware::{
    HardwareArgs, NewDisk, add_parameters, parse_network, parse_new_disk, with_address,
};
use crate::image::published_names;
use crate::instance::add;
use crate::launch::DEFAULT_NETWORK;

const IMAGE_HELP: &str = "Image for the first disk: a name such as debian-13, a path, or a URL";

const IMAGE_DETAILS: &str = "`gantry image list` shows the stored images; well-known ones are \
    downloaded when they are first used. A path is a file on the node. A URL is not verified. The \
    disk has 10 GiB unless you give --disk. To log in, add --ssh-key.";

/// Create an instance and start it
///
/// Install it from an image or from a CD. If something fails, everything created so far is removed.
/// `gantry launch` also sets up your ssh key, and waits until you can log in.
///
/// Example: gantry instance create web1 --image debian-13 --cpus 2 --memory 4G --disk 20G
///
/// Example: gantry instance create win1 --cdrom windows-11 --profile windows --disk 64G
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
#[command(
    mut_arg("image", |arg| {
        let long_help = format!("{IMAGE_HELP}\n\n{IMAGE_DETAILS}");
        arg.value_name("IMAGE").help(IMAGE_HELP).long_help(long_help)
    }),
    mut_arg("disks", |arg| arg.long("numbered-disk").hide(true)),
    mut_arg("node", |arg| arg.alias("target"))
)]
pub(crate) struct Args {
    #[command(flatten)]
    hardware: HardwareArgs,
    /// Size of a disk, such as 20G; repeat it for more disks
    ///
    /// More keys can follow the size, as in 20G,name=data. They are name, mode=ro|rw, vg, metavg,
    /// spindles, access and provider. adopt=VOLUME instead of a size takes an existing LVM volume.
    #[arg(long, value_name = "SIZE", value_parser = parse_new_disk)]
    disk: Vec<NewDisk>,
    /// Network of an interface; repeat it for more interfaces
    ///
    /// The interface gets a free address of the network. The keys of --net can follow the name, as
    /// in lan,ip=192.0.2.10. Without this option, the instance is in the network `default` if there
    /// is one, and otherwise gets an interface with the cluster's defaults.
    #[arg(long, value_name = "NETWORK", value_parser = parse_network,
        conflicts_with_all = ["net", "no_nics"])]
    network: Vec<NicRequest>,
    #[command(flatten)]
    add: add::Args,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { hardware, disk, mut network, mut add } = args;
    let is_predefined = add.like.is_some() || add.new.commit;
    let adopts_disks = disk.iter().any(|disk| disk.option.request.adopt.is_some());
    if !is_predefined && !adopts_disks && !has_content(&add) {
        let error = CommandError::argument("it is not clear what to install");
        return Err(error.hint("add --image NAME, --cdrom ISO or --no-install"));
    }
    if let Some(name) = add.image.take_if(|image| !image.contains('/') && !is_download(image)) {
        if add.os_type.is_some() {
            return Err(CommandError::argument("--image and --os-type cannot be used together"));
        }
        add.os_type = Some(find_image(ctx, name.trim_start_matches(IMAGE_OS)).await?);
    }

    let new = &mut add.new;
    let backend = &mut new.backend_parameters.get_or_insert_default().0;
    add_parameters(backend, hardware.backend_parameters())?;
    let added = hardware.hypervisor_parameters();
    if !added.is_empty() {
        let kvm = (HypervisorKind::Kvm.as_str().to_owned(), Vec::new());
        add_parameters(&mut new.hypervisor_parameters.get_or_insert(kvm).1, added)?;
    }
    for (index, NewDisk { is_numbered, option }) in (0..).zip(disk) {
        new.disks.push(if is_numbered { option } else { DiskOption { index, ..option } });
    }
    if network.is_empty() && new.net.is_empty() && !new.no_nics && !is_predefined {
        network.extend(find_default_network(ctx).await?);
    }
    for (index, nic) in (0..).zip(network) {
        new.net.push(NicOption { index, request: with_address(ctx, nic).await? });
    }

    add::run(ctx, add).await.map_err(|error| match *error.error {
        Failure::Disks(DisksError::NoDisks(_)) => {
            CommandError::argument("the instance has no disk").hint("add --disk SIZE, such as 20G")
        }
        _ => error,
    })
}

fn has_content(add: &add::Args) -> bool {
    let mut parameters = add.new.os_parameters.iter().flat_map(|parameters| &parameters.0);
    add.image.is_some()
        || add.os_type.is_some()
        || add.cdroms.cdrom.is_some()
        || add.no_install
        || add.new.forthcoming
        || parameters.any(|(key, _)| key == "os-image")
}

/// Returns the OS that stands for a stored or a published image.
async fn find_image(ctx: &mut Context<'_>, name: &str) -> Result<String, CommandError> {
    let stored = ctx.client().await?.query_cluster().await?.cluster.images;
    if let Some(image) = stored.iter().find(|image| image.name.as_str() == name) {
        return image.os_name().ok_or_else(|| {
            CommandError::argument(format!("{name} is an ISO, not the image of a disk"))
                .hint(format!("to install from it, use --cdrom {name}"))
        });
    }
    let mut known: Vec<&str> = published_names().collect();
    if known.contains(&name) {
        return Ok(format!("{IMAGE_OS}{name}"));
    }
    let published = known.join(", ");
    known.extend(stored.iter().map(|image| image.name.as_str()));
    let hint = match find_nearest(name, &known) {
        Some(near) => format!("did you mean '{near}'?"),
        None => format!("choose one of `gantry image list`, or {published}"),
    };
    Err(CommandError::argument(format!("there is no image {name}")).hint(hint))
}

async fn find_default_network(ctx: &mut Context<'_>) -> Result<Option<NicRequest>, CommandError> {
    let networks: Vec<NetworkView> = ctx.client().await?.list(&[]).await?;
    let mut names = networks.into_iter().map(|network| network.name);
    let name = names.find(|name| name.as_str() == DEFAULT_NETWORK);
    Ok(name.map(|name| NicRequest { network: Some(OrNone(Some(name))), ..NicRequest::default() }))
}
