//! The options for an instance's hardware, which `create` and `set` share.

use gantry_client::views::NetworkView;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::parse::ParseError;
use gantry_framework::parse::disk::{DiskOption, parse_disk};
use gantry_framework::parse::keyval::{KeyValue, KeyValues};
use gantry_framework::parse::nic::parse_nic;
use gantry_framework::parse::size::parse_size;
use gantry_model::config::OrNone;
use gantry_model::opcodes::{IpChoice, NicRequest};
use gantry_model::params::Firmware;
use gantry_model::query::Resource;
use gantry_model::units::MiB;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct HardwareArgs {
    /// Number of virtual CPUs
    #[arg(long, value_name = "N", aliases = ["cpu", "cores", "vcpus"],
        value_parser = clap::value_parser!(u32).range(1..))]
    cpus: Option<u32>,
    /// Memory, such as 512M or 4G
    #[arg(long, value_name = "SIZE", aliases = ["mem", "ram"], value_parser = parse_size)]
    memory: Option<MiB>,
    /// Firmware of a KVM guest
    #[arg(long, value_name = "NAME", value_parser = Firmware::WORDS.to_vec())]
    firmware: Option<String>,
    /// What a KVM guest boots from, such as disk, cdrom or network
    #[arg(long, value_name = "DEVICE")]
    boot_order: Option<String>,
    /// CPU model that a KVM guest sees, such as host
    #[arg(long, value_name = "MODEL")]
    cpu_model: Option<String>,
}

impl HardwareArgs {
    /// The options as pairs of `-B`.
    pub(super) fn backend_parameters(&self) -> KeyValues {
        to_key_values([
            ("vcpus", self.cpus.map(|count| count.to_string())),
            ("memory", self.memory.map(|size| size.0.to_string())),
        ])
    }

    /// The options as pairs of `-H`.
    pub(super) fn hypervisor_parameters(&self) -> KeyValues {
        to_key_values([
            ("firmware", self.firmware.clone()),
            ("boot_order", self.boot_order.clone()),
            ("cpu_type", self.cpu_model.clone()),
        ])
    }
}

fn to_key_values<const N: usize>(options: [(&str, Option<String>); N]) -> KeyValues {
    let pair = |(key, text): (&str, Option<String>)| Some((key.to_owned(), KeyValue::Text(text?)));
    options.into_iter().filter_map(pair).collect()
}

/// Adds the parameters that options stand for to those of `-B` or `-H`.
pub(super) fn add_parameters(given: &mut KeyValues, added: KeyValues) -> Result<(), CommandError> {
    for (key, value) in added {
        if given.iter().any(|(other, _)| *other == key) {
            let text = format!("{key} is given twice: by its option, and in -B or -H");
            return Err(CommandError::argument(text));
        }
        given.push((key, value));
    }
    Ok(())
}

/// A new disk. Without a number, it follows the previous one.
#[derive(Clone, Debug)]
pub(super) struct NewDisk {
    pub(super) is_numbered: bool,
    pub(super) option: DiskOption,
}

/// Parses `SIZE[,KEY=VALUE...]`, or Ganeti's `N:KEY=VALUE,...`.
pub(super) fn parse_new_disk(text: &str) -> Result<NewDisk, ParseError> {
    let is_numbered = text.split_once(':').is_some_and(|(index, _)| index.parse::<u32>().is_ok());
    let begins_with_key = text.split(',').next().is_some_and(|first| first.contains('='));
    let option = match (is_numbered, begins_with_key) {
        (true, _) => parse_disk(text),
        (false, true) => parse_disk(&format!("0:{text}")),
        (false, false) => parse_disk(&format!("0:size={text}")),
    };
    Ok(NewDisk { is_numbered, option: option? })
}

/// Parses `NETWORK[,KEY=VALUE...]`.
pub(super) fn parse_network(text: &str) -> Result<NicRequest, ParseError> {
    parse_nic(&format!("0:network={text}")).map(|option| option.request)
}

/// Gives the interface an address from its network, unless it names one or there are none.
pub(super) async fn with_address(
    ctx: &mut Context<'_>,
    mut nic: NicRequest,
) -> Result<NicRequest, CommandError> {
    let Some(OrNone(Some(name))) = &nic.network else { return Ok(nic) };
    ctx.record_typed_names(Resource::Network, &[name.to_string()]);
    let network: NetworkView = ctx.client().await?.get(name.as_str()).await?;
    if network.subnet.is_some() || network.subnet6.is_some() {
        nic.ip.get_or_insert(IpChoice::Pool);
    }
    Ok(nic)
}
