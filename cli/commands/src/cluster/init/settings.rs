//! The options for [`ClusterSettings`] in `cluster init` and `cluster modify`, including Ganeti
//! options that Gantry ignores.

use std::net::IpAddr;

use gantry_framework::error::CommandError;
use gantry_framework::inherited_params::{
    InheritedArgs, parse_cluster_node_parameters, parse_disk_parameters, parse_disk_states,
    parse_hypervisor_states, parse_replication_address,
};
use gantry_framework::options::Choice;
use gantry_framework::parse::ParseError;
use gantry_framework::parse::arguments::{KeyValuesArgument, parse_key_values_argument};
use gantry_framework::parse::keyval::{KeyValues, parse_named_key_values};
use gantry_framework::parse::number::whole_number;
use gantry_framework::parse::params::parse_hypervisor;
use gantry_framework::parse::template::parse_template;
use gantry_model::config::disks::check_group_name;
use gantry_model::config::{
    COMPRESSION_TOOLS, ClusterSettings, DiskTemplate, JobPlacement, MacPrefix, MasterIpChoice,
};
use gantry_model::opcodes::ClusterSetParams;
use gantry_model::params::is_normalized_abs_path;

use crate::cluster::allocators::AllocatorArgs;
use crate::cluster::master_ip::{MasterIpArgs, parse_master_ip};

/// The default volume group, as in Ganeti.
pub(crate) const VG_DEFAULT: &str = "xenvg";

/// Miscellaneous cluster settings.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct SettingsArgs {
    /// IP address that always leads to the master; the default is the address of the cluster's
    /// name, if it has one
    #[arg(long, value_name = "ADDRESS|none", value_parser = parse_master_ip)]
    pub(super) master_ip: Option<MasterIpChoice>,
    #[command(flatten)]
    address: MasterIpArgs,
    #[arg(
        short,
        long,
        value_name = "ADDRESS",
        help = "IP address of this node for disk replication"
    )]
    secondary_ip: Option<String>,
    #[arg(
        long,
        value_name = "4|6",
        help = "IP version of this node's address and of the master IP"
    )]
    primary_ip_version: Option<String>,
    /// LVM volume group for the disks of template `plain`; the default is xenvg
    ///
    /// It must exist on every node that runs such instances.
    #[arg(long, value_name = "VG", value_parser = parse_volume_group)]
    vg_name: Option<String>,
    /// Do not use LVM (the default)
    #[arg(long, conflicts_with = "vg_name")]
    no_lvm_storage: bool,
    #[arg(
        long,
        value_name = "PATH",
        help = "Program that DRBD's module must have as its helper (default: /bin/true)"
    )]
    drbd_usermode_helper: Option<String>,
    #[arg(long, value_name = "DIR", default_value = gantry_model::config::disks::GLUSTER_DIRECTORY,
        value_parser = parse_directory, help = "Directory for the mount points of \
        Gluster volumes")]
    gluster_storage_dir: String,
    #[arg(
        long,
        value_name = "yes|no",
        hide_possible_values = true,
        help = "Stop guests that should not run on a node"
    )]
    maintain_node_health: Option<Choice>,
    /// User ids for kvm guests whose security_model is `pool`; only ids with an account on the node
    /// are used
    #[arg(long, value_name = "ID,ID-ID,...", value_parser = parse_uid_pool)]
    uid_pool: Option<UidPool>,
    #[command(flatten)]
    allocators: AllocatorArgs,
    /// Overwrite new disks before an instance can read them (default: yes)
    #[arg(long, value_name = "yes|no", hide_possible_values = true)]
    prealloc_wipe_disks: Option<Choice>,
    /// Treat a guest that powers itself off as shut down by its user, not as failed
    #[arg(long, value_name = "yes|no", hide_possible_values = true)]
    user_shutdown: Option<Choice>,
    #[arg(long, value_name = "KEY=VALUE,...", value_parser = parse_key_values_argument,
        help = "Default node parameters")]
    node_parameters: Option<KeyValuesArgument>,
    #[arg(short = 'D', long, value_name = "TEMPLATE:KEY=VALUE,...",
        value_parser = parse_named_key_values,
        help = "Default parameters of a disk template, for example drbd:protocol=C")]
    disk_parameters: Vec<(String, KeyValues)>,
    #[arg(long, value_name = "HV:KEY=VALUE,...", value_parser = parse_named_key_values,
        help = "Memory and CPUs that instances cannot use, for example kvm:mem_node=4096 (MiB)")]
    hypervisor_state: Vec<(String, KeyValues)>,
    #[arg(long, value_name = "TYPE/NAME:KEY=VALUE,...", value_parser = parse_named_key_values,
        help = "Space that disks cannot use, for example plain/xenvg:disk_reserved=10240 (MiB)")]
    disk_state: Vec<(String, KeyValues)>,
    #[arg(long, value_name = "IMAGE", value_parser = parse_image,
        help = "Image of the guest that runs untrusted OS scripts: a path or a URL")]
    install_image: Option<String>,
    #[arg(long, value_name = "IMAGE", value_parser = parse_image,
        help = "Image of the guest that zeroes free space for exports: a path or a URL")]
    zeroing_image: Option<String>,
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = parse_program_name,
        help = "Values that `instance move --compress` may have")]
    compression_tools: Vec<String>,
    /// Ignored: Gantry never changes /etc/hosts
    #[arg(long)]
    no_etc_hosts: bool,
    /// Ignored: nodes use certificates instead of ssh
    #[arg(long)]
    no_ssh_init: bool,
    /// Ignored: nodes use certificates instead of ssh
    #[arg(long, value_name = "BITS",
        value_parser = whole_number::<u32>(1, 65_536, "a whole number of bits from 1 to 65536"))]
    ssh_key_bits: Option<u32>,
    /// Ignored: nodes use certificates instead of ssh
    #[arg(long, value_name = "rsa|dsa|ecdsa", value_parser = ["rsa", "dsa", "ecdsa"],
        hide_possible_values = true)]
    ssh_key_type: Option<String>,
}

/// The same settings for `cluster modify`.
#[derive(Clone, Debug, clap::Args)]
pub(in crate::cluster) struct SettingChangeArgs {
    /// Hypervisors to enable; the first is the default for new instances
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    enabled_hypervisors: Vec<String>,
    /// Disk templates to enable; the first is the default for new instances
    ///
    /// The instance policy allows the new ones, unless you also give --ipolicy-disk-templates.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = parse_template)]
    enabled_disk_templates: Vec<DiskTemplate>,
    /// LVM volume group for new disks of template `plain`; it must exist on every node
    #[arg(long, value_name = "VG", value_parser = parse_volume_group)]
    vg_name: Option<String>,
    /// First three bytes of new MAC addresses
    #[arg(short, long, value_name = "PREFIX")]
    mac_prefix: Option<MacPrefix>,
    /// Replace the user ids for kvm guests whose security_model is `pool`
    #[arg(long, value_name = "ID,ID-ID,...", value_parser = parse_uid_pool)]
    uid_pool: Option<UidPool>,
    /// Add user ids to that pool
    #[arg(long, value_name = "ID,ID-ID,...", value_parser = parse_uid_pool)]
    add_uids: Option<UidPool>,
    /// Remove user ids from that pool
    #[arg(long, value_name = "ID,ID-ID,...", value_parser = parse_uid_pool)]
    remove_uids: Option<UidPool>,
    /// Overwrite new disks before an instance can read them
    #[arg(long, value_name = "yes|no", hide_possible_values = true)]
    prealloc_wipe_disks: Option<Choice>,
    /// Treat a guest that powers itself off as shut down by its user, not as failed
    #[arg(long, value_name = "yes|no", hide_possible_values = true)]
    user_shutdown: Option<Choice>,
    /// Stored, and otherwise ignored: Gantry never changes /etc/hosts
    #[arg(long, value_name = "yes|no", hide_possible_values = true)]
    modify_etc_hosts: Option<Choice>,
    #[arg(
        long,
        value_name = "yes|no",
        hide_possible_values = true,
        help = "Stop guests that should not run on a node"
    )]
    maintain_node_health: Option<Choice>,
    /// Directory for new disks of template `file`; each node must list it in file-storage-paths
    #[arg(long, value_name = "DIR", value_parser = parse_optional_directory)]
    file_storage_dir: Option<String>,
    /// Directory for new disks of template `sharedfile`; it must be listed in the same way
    #[arg(long, value_name = "DIR", value_parser = parse_optional_directory)]
    shared_file_storage_dir: Option<String>,
    #[arg(
        long,
        value_name = "PATH",
        help = "Program that DRBD's module must have as its helper (default: /bin/true)"
    )]
    drbd_usermode_helper: Option<String>,
    #[arg(long, value_name = "DIR", value_parser = parse_directory,
        help = "Directory for the mount points of Gluster volumes")]
    gluster_storage_dir: Option<String>,
    /// Network of the metadata service; it is created and connected to all groups. Empty is none
    #[arg(long, value_name = "NAME")]
    instance_communication_network: Option<String>,
    #[arg(long, value_name = "IMAGE", value_parser = parse_image,
        help = "Image of the guest that runs untrusted OS scripts: a path or a URL")]
    install_image: Option<String>,
    #[arg(long, value_name = "IMAGE", value_parser = parse_image,
        help = "Image of the guest that zeroes free space for exports: a path or a URL")]
    zeroing_image: Option<String>,
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = parse_program_name,
        help = "Values that `instance move --compress` may have")]
    compression_tools: Vec<String>,
    #[arg(
        long,
        value_name = "PATTERNS",
        help = "Logical volumes that `verify` accepts: regular expressions for GROUP/NAME, \
                separated by commas; empty for none"
    )]
    reserved_lvs: Option<String>,
    /// Switch collectors of the monitoring agent on or off
    #[arg(long, value_name = "NAME=true|false,...", value_parser = parse_map::<bool>)]
    enabled_data_collectors: Option<std::collections::BTreeMap<String, bool>>,
    /// Seconds between the measurements of collectors
    #[arg(long, value_name = "NAME=SECONDS,...", value_parser = parse_map::<u32>)]
    data_collector_interval: Option<std::collections::BTreeMap<String, u32>>,
    #[command(flatten)]
    inherited: InheritedArgs,
}

fn parse_map<T: std::str::FromStr>(
    text: &str,
) -> Result<std::collections::BTreeMap<String, T>, ParseError> {
    let pair = |pair: &str| {
        let (name, value) = pair.split_once('=')?;
        Some((name.to_owned(), value.to_lowercase().parse().ok()?))
    };
    let values = text.split(',').map(pair).collect::<Option<_>>();
    values.ok_or_else(|| ParseError::new("list", text, "NAME=VALUE, separated by commas"))
}

impl SettingChangeArgs {
    /// Builds an opcode that contains only these changes.
    pub(in crate::cluster) fn into_opcode(self) -> Result<ClusterSetParams, CommandError> {
        fn non_empty<T>(items: Vec<T>) -> Option<Vec<T>> {
            Some(items).filter(|items| !items.is_empty())
        }
        let to_bool = |choice: Option<Choice>| choice.map(|choice| choice == Choice::Yes);
        let kinds = self.enabled_hypervisors.iter().map(|name| parse_hypervisor(name));
        Ok(ClusterSetParams {
            enabled_hypervisors: non_empty(kinds.collect::<Result<_, _>>()?),
            enabled_disk_templates: non_empty(self.enabled_disk_templates),
            vg_name: self.vg_name,
            mac_prefix: self.mac_prefix,
            uid_pool: self.uid_pool.map(|pool| pool.0),
            add_uids: self.add_uids.map(|pool| pool.0),
            remove_uids: self.remove_uids.map(|pool| pool.0),
            prealloc_wipe_disks: to_bool(self.prealloc_wipe_disks),
            enabled_user_shutdown: to_bool(self.user_shutdown),
            modify_etc_hosts: to_bool(self.modify_etc_hosts),
            maintain_node_health: to_bool(self.maintain_node_health),
            drbd_helper: self.drbd_usermode_helper,
            file_storage_dir: self.file_storage_dir,
            shared_file_storage_dir: self.shared_file_storage_dir,
            gluster_storage_dir: self.gluster_storage_dir,
            install_image: self.install_image,
            instance_communication_network: self.instance_communication_network,
            zeroing_image: self.zeroing_image,
            compression_tools: non_empty(self.compression_tools)
                .map(|names| compression_tools(&names)),
            reserved_lvs: self.reserved_lvs.map(|patterns| {
                patterns
                    .split(',')
                    .filter(|pattern| !pattern.is_empty())
                    .map(str::to_owned)
                    .collect()
            }),
            enabled_data_collectors: self.enabled_data_collectors,
            data_collector_interval: self.data_collector_interval.map(|intervals| {
                intervals
                    .into_iter()
                    .map(|(name, seconds)| (name, u64::from(seconds) * 1_000_000))
                    .collect()
            }),
            ndparams: self.inherited.ndparams()?,
            diskparams: self.inherited.diskparams()?,
            hv_state: self.inherited.hv_state()?,
            disk_state: self.inherited.disk_state()?,
            ..ClusterSetParams::default()
        })
    }
}

/// As in Ganeti, an empty list selects the default tools.
fn compression_tools(input: &[String]) -> Vec<String> {
    let names: Vec<String> = input.iter().filter(|name| !name.is_empty()).cloned().collect();
    if names.is_empty() { COMPRESSION_TOOLS.map(str::to_owned).to_vec() } else { names }
}

/// A newtype, because clap would treat a plain `Vec` as a repeatable option.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct UidPool(Vec<(u32, u32)>);

fn parse_directory(text: &str) -> Result<String, ParseError> {
    let path = text.trim_end_matches('/');
    if is_normalized_abs_path(path) {
        Ok(path.to_owned())
    } else {
        Err(ParseError::new("directory", text, "an absolute path without . and .."))
    }
}

/// An empty value unsets the directory of a template that is not enabled.
fn parse_optional_directory(text: &str) -> Result<String, ParseError> {
    if text.is_empty() { Ok(String::new()) } else { parse_directory(text) }
}

/// Parses a volume group name. An empty name means no volume group.
fn parse_volume_group(text: &str) -> Result<String, ParseError> {
    if text.is_empty() || check_group_name(text).is_ok() {
        Ok(text.to_owned())
    } else {
        Err(ParseError::new("volume group", text, "a name that LVM accepts"))
    }
}

fn parse_image(text: &str) -> Result<String, ParseError> {
    if text.is_empty()
        || is_normalized_abs_path(text)
        || gantry_model::config::images::is_download(text)
    {
        Ok(text.to_owned())
    } else {
        Err(ParseError::new("image", text, "an absolute path, or an http or https URL"))
    }
}

fn parse_program_name(text: &str) -> Result<String, ParseError> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if text.len() <= 64 && !text.starts_with(['-', '.']) && text.chars().all(plain) {
        Ok(text.to_owned())
    } else {
        Err(ParseError::new("name", text, "the name of a program, without a path"))
    }
}

fn parse_uid_pool(text: &str) -> Result<UidPool, ParseError> {
    let invalid = || ParseError::new("uid pool", text, "a list of ids such as 1000-5000,8000");
    let mut ranges = Vec::new();
    for range in text.split(',').filter(|range| !range.is_empty()) {
        let (lower, higher) = range.split_once('-').unwrap_or((range, range));
        let id = |text: &str| text.parse::<u32>().map_err(|_| invalid());
        let range = (id(lower)?, id(higher)?);
        if range.0 > range.1 {
            return Err(invalid());
        }
        ranges.push(range);
    }
    ranges.sort_unstable();
    Ok(UidPool(ranges))
}

fn is_yes(choice: Option<Choice>) -> bool {
    choice == Some(Choice::Yes)
}

impl SettingsArgs {
    /// Builds the settings of the new cluster.
    pub(super) fn build_settings(
        &self,
        templates: &[DiskTemplate],
    ) -> Result<ClusterSettings, CommandError> {
        let version = self.ip_version()?;
        let default =
            templates.iter().any(|template| template.is_on_lvm()).then(|| VG_DEFAULT.to_owned());
        let vg_name = self.vg_name.clone().or(default).filter(|name| !name.is_empty());
        Ok(ClusterSettings {
            master_ip: None,
            master_ip_off_in: None,
            master_netdev: self.address.master_netdev.clone(),
            master_netmask: self.netmask(version.unwrap_or(4))?,
            use_external_mip_script: is_yes(self.address.use_external_mip_script),
            vg_name,
            drbd_helper: self.drbd_usermode_helper.clone().filter(|path| !path.is_empty()),
            gluster_storage_dir: self.gluster_storage_dir.clone(),
            maintain_node_health: is_yes(self.maintain_node_health),
            uid_pool: self.uid_pool.clone().map(|UidPool(ranges)| ranges).unwrap_or_default(),
            default_iallocator: self.allocators.name().unwrap_or_default(),
            default_iallocator_params: self.allocators.parse_parameters()?.unwrap_or_default(),
            primary_ip_version: version,
            prealloc_wipe_disks: self.prealloc_wipe_disks != Some(Choice::No),
            user_shutdown: is_yes(self.user_shutdown),
            watcher_pause: None,
            queue_drained: false,
            reserved_lvs: Vec::new(),
            collectors: std::collections::BTreeMap::new(),
            communication_network: None,
            install_image: self.install_image.clone().unwrap_or_default(),
            zeroing_image: self.zeroing_image.clone().unwrap_or_default(),
            compression_tools: compression_tools(&self.compression_tools),
            ndparams: parse_cluster_node_parameters(self.node_parameters.as_ref())?,
            diskparams: parse_disk_parameters(&self.disk_parameters, self.vg_name.as_deref())?,
            hv_state: parse_hypervisor_states(&self.hypervisor_state)?,
            disk_state: parse_disk_states(&self.disk_state)?,
            no_etc_hosts: self.no_etc_hosts,
            os: gantry_model::config::os::OsSettings::default(),
            // There are no other nodes yet.
            auto_failover: false,
            balance_schedule: None,
            balance_time_zone: None,
            bin: Default::default(),
            job_placement: JobPlacement::Master,
        })
    }

    /// Returns the node's address for disk replication.
    pub(super) fn secondary_ip(&self) -> Result<Option<IpAddr>, CommandError> {
        let Some(text) = self.secondary_ip.as_deref() else {
            if self.ip_version()? == Some(6) {
                let text = "When using a IPv6 primary address, a valid IPv4 address must be given \
                            as secondary";
                return Err(CommandError::argument(text));
            }
            return Ok(None);
        };
        parse_replication_address(text).map(Some)
    }

    /// Returns notes about options that were given but have no effect.
    pub(super) fn ignored_option_notes(&self, templates: &[DiskTemplate]) -> Vec<&'static str> {
        let lvm = templates.iter().any(|template| template.as_str() == "plain");
        let drbd = templates.iter().any(|template| template.as_str() == "drbd");
        let ssh = self.no_ssh_init || self.ssh_key_bits.is_some() || self.ssh_key_type.is_some();
        let is_set = |value: &Option<String>| value.as_ref().is_some_and(|text| !text.is_empty());
        [
            (
                is_set(&self.vg_name) && !lvm && !drbd,
                "You specified a volume group with --vg-name, but you did not enable any disk \
                 template that uses lvm.",
            ),
            (
                is_set(&self.drbd_usermode_helper) && !drbd,
                "Note: You specified a DRBD usermode helper, while DRBD storage is not enabled.",
            ),
            (ssh, "Note: ssh options are ignored, because nodes use certificates."),
            (self.no_etc_hosts, "Note: Gantry never changes /etc/hosts."),
        ]
        .into_iter()
        .filter_map(|(applies, note)| applies.then_some(note))
        .collect()
    }

    fn ip_version(&self) -> Result<Option<u8>, CommandError> {
        match self.primary_ip_version.as_deref() {
            None => Ok(None),
            Some("4") => Ok(Some(4)),
            Some("6") => Ok(Some(6)),
            Some(other) => {
                Err(CommandError::argument(format!("Invalid primary ip version: {other}.")))
            }
        }
    }

    fn netmask(&self, version: u8) -> Result<Option<u8>, CommandError> {
        let max = if version == 6 { 128 } else { 32 };
        match self.address.master_netmask {
            Some(bits) if bits == 0 || bits > max => Err(CommandError::argument(format!(
                "CIDR netmask ({bits}) not valid for IPv{version}"
            ))),
            bits => Ok(bits),
        }
    }
}
