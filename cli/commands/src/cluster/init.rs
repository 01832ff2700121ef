//! `gantry cluster init`

pub(super) mod policy;
pub(crate) mod settings;

use std::path::PathBuf;

use clap::{Args as _, FromArgMatches as _};
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::machine::InitArgs;
use gantry_framework::parse::ParseError;
use gantry_framework::parse::arguments::{
    KeyValuesArgument, hypervisor_help, parse_address, parse_key_values_argument,
};
use gantry_framework::parse::keyval::{KeyValues, parse_named_key_values};
use gantry_framework::parse::nic::parse_nic_overrides;
use gantry_framework::parse::params::{
    ParamsError, parse_backend_overrides, parse_hypervisor, parse_hypervisor_overrides,
};
use gantry_framework::parse::template::parse_template;
use gantry_model::config::{DiskTemplate, NicOverrides, NicParams};
use gantry_model::names::{ClusterName, NodeName};
use gantry_model::params::{BackendParams, HypervisorDefaults, HypervisorKind};
use serde_json::json;

use self::policy::PolicyArgs;
use self::settings::SettingsArgs;
use crate::installation::unit::print_start_hint;

/// Create a cluster with this machine as its first node
///
/// The state directory must not hold a cluster yet. Start the daemon afterwards.
///
/// Example: gantry cluster init --enabled-hypervisors kvm cluster.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the cluster
    cluster_name: ClusterName,
    /// Name of this node; the default is the name of the host
    #[arg(long, value_name = "NAME")]
    node_name: Option<NodeName>,
    /// Address at which the other nodes reach this one
    ///
    /// The default is the address of the host's name, with port 1811. The daemon listens on this
    /// port on all addresses of the machine, unless `gantry daemon --listen` names one.
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    address: Option<String>,
    /// Hypervisors to enable; the first is the default for new instances
    #[arg(long, value_name = "NAMES", value_delimiter = ',', default_value = "kvm")]
    enabled_hypervisors: Vec<String>,
    /// Disk templates to enable; the first is the default for new instances
    #[arg(
        long,
        value_name = "NAMES",
        value_delimiter = ',',
        default_value = "file,diskless",
        value_parser = parse_template
    )]
    enabled_disk_templates: Vec<DiskTemplate>,
    /// Directory for the disks of template `file` on every node
    #[arg(long, value_name = "DIR")]
    file_storage_dir: Option<PathBuf>,
    /// Directory for the disks of template `sharedfile`; all nodes must see the same files in it
    #[arg(long, value_name = "DIR", default_value = "/srv/gantry/shared-file-storage")]
    shared_file_storage_dir: PathBuf,
    /// Default parameters of network interfaces: mode=, link=, vlan=
    ///
    /// The default link is a bridge of this machine, if there is one.
    #[arg(short = 'N', long, value_name = "KEY=VALUE,...",
        value_parser = parse_key_values_argument)]
    nic_parameters: Option<KeyValuesArgument>,
    /// First three bytes of generated MAC addresses
    #[arg(short, long, value_name = "XX:XX:XX", default_value = "aa:00:00",
        value_parser = parse_mac_prefix)]
    mac_prefix: String,
    /// Number of master candidates: nodes that store the cluster's state
    #[arg(short = 'C', long, value_name = "N", default_value_t = 10,
        value_parser = parse_pool_size)]
    candidate_pool_size: u32,
    /// Default hypervisor parameters, for example kvm:acpi=false
    #[arg(short = 'H', long, value_name = "HV:KEY=VALUE,...",
        value_parser = parse_named_key_values, long_help = hypervisor_help(
            "Default hypervisor parameters, for example kvm:acpi=false"))]
    hypervisor_parameters: Vec<(String, KeyValues)>,
    /// Default backend parameters, for example maxmem=1G,vcpus=2
    #[arg(short = 'B', long, value_name = "KEY=VALUE,...",
        value_parser = parse_key_values_argument)]
    backend_parameters: Option<KeyValuesArgument>,
    #[command(flatten)]
    settings: SettingsArgs,
    #[command(flatten)]
    policy: PolicyArgs,
}

/// Parses the candidate pool size for clap.
pub(crate) fn parse_pool_size(text: &str) -> Result<u32, ParseError> {
    let size = text.parse().ok().filter(|size| *size > 0);
    size.ok_or_else(|| ParseError::new("size", text, "a whole number of nodes (1 or more)"))
}

fn parse_mac_prefix(text: &str) -> Result<String, ParseError> {
    let expected = "three hexadecimal bytes separated by colons, with an even first byte";
    let invalid = || ParseError::new("MAC prefix", text, expected);
    let bytes: Vec<u8> = text
        .split(':')
        .map(|byte| {
            if byte.len() == 2 && byte.bytes().all(|digit| digit.is_ascii_hexdigit()) {
                u8::from_str_radix(byte, 16).map_err(|_| invalid())
            } else {
                Err(invalid())
            }
        })
        .collect::<Result<_, _>>()?;
    match bytes.as_slice() {
        // An odd first byte makes a multicast address, which an interface must not have.
        [first, _, _] if first % 2 == 0 => Ok(text.to_ascii_lowercase()),
        _ => Err(invalid()),
    }
}

fn without_final_slash(path: PathBuf) -> PathBuf {
    path.components().collect()
}

fn build_init_args(args: Args, state_dir: PathBuf) -> Result<InitArgs, CommandError> {
    Ok(InitArgs {
        settings: args.settings.build_settings(&args.enabled_disk_templates)?,
        master_ip: args.settings.master_ip,
        policy: args.policy.build_policy(&args.enabled_disk_templates)?,
        secondary_ip: args.settings.secondary_ip()?,
        state_dir,
        enabled_hypervisors: parse_hypervisors(&args.enabled_hypervisors)?,
        nicparams: parse_nic_parameters(args.nic_parameters.as_ref())?,
        hvparams: parse_hypervisor_defaults(&args.hypervisor_parameters)?,
        beparams: parse_backend_defaults(args.backend_parameters.as_ref())?,
        cluster_name: args.cluster_name,
        node_name: args.node_name,
        address: args.address,
        enabled_disk_templates: args.enabled_disk_templates,
        file_storage_dir: args.file_storage_dir.map(without_final_slash),
        shared_file_storage_dir: without_final_slash(args.shared_file_storage_dir),
        mac_prefix: args.mac_prefix,
        candidate_pool_size: args.candidate_pool_size,
    })
}

/// Returns what `gantry cluster init NAME` would do without any option.
pub(crate) fn default_init_args(name: &str, state_dir: PathBuf) -> Result<InitArgs, CommandError> {
    let matches =
        Args::augment_args(clap::Command::new("init")).try_get_matches_from(["init", name]);
    let args = matches.and_then(|matches| Args::from_arg_matches(&matches));
    build_init_args(args.map_err(CommandError::failure)?, state_dir)
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let state_dir = ctx.state_dir();
    for note in args.settings.ignored_option_notes(&args.enabled_disk_templates) {
        ctx.warn(note)?;
    }
    let init = build_init_args(args, state_dir.clone())?;
    let cluster_name = init.cluster_name.clone();
    let machine = ctx.machine.clone();
    let created = machine.init_cluster(init).await?;
    ctx.set_document(json!({
        "cluster": created.cluster,
        "cluster_name": cluster_name,
        "node_name": created.node_name,
        "address": created.address,
        "master_ip": created.master_ip,
        "link": created.link,
    }));
    ctx.print_line(&format!("Created cluster {cluster_name} with node {}", created.node_name))?;
    if let Some(ip) = created.master_ip {
        ctx.print_line(&format!("Clients always reach the master at {ip}"))?;
    }
    let link = &created.link;
    ctx.print_line(&format!("By default, guests are connected to {link}"))?;
    if !created.has_link {
        ctx.print_message(&format!(
            "{link} does not exist on this node: create this bridge, choose another one with \
             `gnt-cluster modify -N link=BRIDGE`, or give guests a network from \
             `gantry network create`"
        ))?;
    }
    print_start_hint(ctx, &state_dir)
}

fn parse_hypervisors(names: &[String]) -> Result<Vec<HypervisorKind>, CommandError> {
    let mut kinds = Vec::new();
    for name in names {
        let kind = parse_hypervisor(name)?;
        if !kinds.contains(&kind) {
            kinds.push(kind);
        }
    }
    Ok(kinds)
}

fn parse_hypervisor_defaults(
    input: &[(String, KeyValues)],
) -> Result<HypervisorDefaults, CommandError> {
    let mut defaults = HypervisorDefaults::default();
    for (name, pairs) in input {
        let params = parse_hypervisor_overrides(name, pairs)?.apply_to(&defaults);
        defaults.put(params);
    }
    defaults.check().map_err(ParamsError::Param)?;
    Ok(defaults)
}

fn parse_nic_parameters(input: Option<&KeyValuesArgument>) -> Result<NicOverrides, CommandError> {
    let overrides = match input {
        Some(KeyValuesArgument(pairs)) => parse_nic_overrides(pairs)?,
        None => NicOverrides::default(),
    };
    // Whether a NIC has an IP address can only be checked on the NIC itself.
    let params = overrides.apply_to(&NicParams::default());
    params.check(None, false).map_err(|error| CommandError::argument(error.to_string()))?;
    Ok(overrides)
}

fn parse_backend_defaults(
    input: Option<&KeyValuesArgument>,
) -> Result<BackendParams, CommandError> {
    let defaults = BackendParams::default();
    let Some(KeyValuesArgument(pairs)) = input else { return Ok(defaults) };
    let params = parse_backend_overrides(pairs)?.apply_to(&defaults);
    if let Some(name) = params.first_zero_resource() {
        return Err(CommandError::argument(format!("backend parameter {name} must not be 0")));
    }
    params.check_memory_range().map_err(|error| {
        CommandError::argument(error.to_string()).hint("-B memory=SIZE sets both")
    })?;
    Ok(params)
}

#[cfg(test)]
mod tests {
    use gantry_framework::parse::keyval::parse_key_values;

    use super::*;

    #[test]
    fn addresses_have_a_host_and_a_port() {
        for good in ["192.0.2.1:1811", "node1.example:1", "[::1]:65535"] {
            assert!(parse_address(good).is_ok(), "{good}");
        }
        for bad in ["", "node1", ":1811", "node1:", "node1:0", "node1:65536", "node1:x"] {
            assert!(parse_address(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn mac_prefix_must_be_three_bytes_and_unicast() {
        assert_eq!(parse_mac_prefix("AA:00:0f").as_deref(), Ok("aa:00:0f"));
        for bad in ["", "aa", "aa:00", "aa:00:00:00", "ab:00:00", "aa:0:00", "aa:+1:00", "gg:0:0"] {
            assert!(parse_mac_prefix(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn repeated_options_for_one_hypervisor_are_merged() {
        let given = [
            ("kvm".to_owned(), parse_key_values("acpi=false").expect("parses")),
            ("kvm".to_owned(), parse_key_values("kernel_args=quiet").expect("parses")),
        ];
        let defaults = parse_hypervisor_defaults(&given).expect("known");
        assert!(!defaults.kvm.acpi);
        assert_eq!(defaults.kvm.kernel_args, "quiet");
    }
}
