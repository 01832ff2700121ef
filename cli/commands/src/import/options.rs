//! The options of `gantry import`, and the opcode that they make.

use std::path::PathBuf;

use gantry_convert::{Connection, Import, ImportOptions, Source, SourceDisk};
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::options::{OpOptions, PriorityArgs};
use gantry_framework::parse::arguments::{KeyValuesArgument, parse_key_values_argument};
use gantry_framework::parse::keyval::{KeyValues, parse_named_key_values};
use gantry_framework::parse::nic::{NicOption, collect_nics, parse_nic};
use gantry_framework::parse::node_pair::{NodePair, parse_node_pair};
use gantry_framework::parse::params::{parse_backend_overrides, parse_hypervisor_overrides};
use gantry_framework::parse::template::parse_template;
use gantry_framework::parse::words::split_words;
use gantry_model::config::DiskTemplate;
use gantry_model::names::{GroupName, InstanceName, NetworkName, NodeName};
use gantry_model::opcodes::{CreateMode, DiskRequest, InstanceCreate};
use gantry_model::params::{HvOverrides, RawHvParams};

use crate::backup::identity::IdentityArg;
use crate::instance::add::query_default_template;
use crate::instance::settings::InstanceSettingsArgs;

/// Import a machine from Proxmox, libvirt or VMware
///
/// It lists each setting as kept, changed or lost, and asks before it copies the disks. The source
/// is only read, and its guest must be shut down. If the import is interrupted, the same command
/// continues it. Run it on a node whose export directory has room for the data of all disks.
///
/// Example: gantry import root@pve1:100 --bridge vmbr0=br0
///
/// Example: gantry import vzdump-qemu-100.vma.zst --storage drbd --plan
#[derive(Clone, Debug, clap::Args)]
#[command(mut_arg("identity", |arg| {
    let help = "Keep the machine's UUID and disk ids, which is the default, or get new ones";
    arg.help(help).long_help(None)
}))]
pub(crate) struct Args {
    /// A Proxmox guest as [USER@]HOST:VMID, or a file
    ///
    /// A VMID alone is a guest of this machine. A file is a vzdump archive, a copy of a Proxmox
    /// configuration, the XML of a libvirt domain, an OVA or OVF package, or a VMware .vmx file or
    /// its folder. The disks that a file names must be beside it.
    pub(super) source: Source,
    /// Name of the instance; the default is the name in the source
    #[arg(long)]
    name: Option<InstanceName>,
    /// Kind of storage for the disks, such as thin or drbd; the default is the first enabled one
    #[arg(short = 't', long, value_name = "NAME", value_parser = parse_template)]
    disk_template: Option<DiskTemplate>,
    /// Connect the interfaces on a bridge of the source to another bridge
    ///
    /// Without it, a bridge keeps its name. vmbr0.20=br20 takes only VLAN 20 of vmbr0, and leaves
    /// the VLAN out. For VMware and libvirt, FROM can also be the name of a network.
    #[arg(long, value_name = "FROM=BRIDGE", value_parser = parse_mapping::<String>)]
    bridge: Vec<(String, String)>,
    /// Connect the interfaces on a bridge of the source to a network of the cluster
    ///
    /// The cluster does not know the guest's address; --net 0:ip=ADDRESS reserves it.
    #[arg(long, value_name = "FROM=NETWORK", value_parser = parse_mapping::<NetworkName>)]
    network: Vec<(String, NetworkName)>,
    /// Node that runs the instance; by default, the cluster chooses it
    #[arg(short, long, value_name = "NODE[:NODE]", value_parser = parse_node_pair)]
    node: Option<NodePair>,
    /// Start the instance afterwards
    #[arg(long)]
    pub(super) start: bool,
    /// Import the machine even if it could not start now
    #[arg(long, conflicts_with = "start")]
    pub(super) no_start_check: bool,
    /// Put the disks from a Proxmox storage into this volume group instead of the cluster's
    #[arg(long, value_name = "STORAGE=GROUP", value_parser = parse_mapping::<String>)]
    volume_group: Vec<(String, String)>,
    /// Node group in which the cluster chooses; the default is any group
    #[arg(short = 'g', long, value_name = "GROUP", conflicts_with = "node")]
    node_group: Option<GroupName>,
    /// Override parameters of the hypervisor, for example kvm:cpu_type=x86-64-v2
    #[arg(short = 'H', long, value_name = "HV[:KEY=VALUE,...]",
        value_parser = parse_named_key_values)]
    hypervisor_parameters: Option<(String, KeyValues)>,
    /// Override backend parameters, for example memory=4G,vcpus=2
    #[arg(short = 'B', long, value_name = "KEY=VALUE,...",
        value_parser = parse_key_values_argument)]
    backend_parameters: Option<KeyValuesArgument>,
    /// Override keys of interface N, for example 0:ip=192.0.2.10 or 0:mac=generate
    #[arg(long, value_name = "N:KEY=VALUE,...", value_parser = parse_nic)]
    net: Vec<NicOption>,
    /// Leave out all network interfaces
    #[arg(long, conflicts_with_all = ["net", "bridge", "network"])]
    no_nics: bool,
    #[command(flatten)]
    identity: IdentityArg,
    /// Import the machine even if it violates the instance policy
    #[arg(long)]
    ignore_ipolicy: bool,
    /// Command that reaches a Proxmox host, for example 'ssh -p 2222 -i key'
    #[arg(long, value_name = "COMMAND")]
    ssh: Option<String>,
    /// Read the files of a libvirt domain at their paths below DIR, such as /
    ///
    /// With this option the domain can name any file, so use it only if you trust the XML.
    #[arg(long, value_name = "DIR")]
    host_root: Option<PathBuf>,
    /// Name of this node; only needed if several nodes share their export directory
    #[arg(long, value_name = "NODE")]
    src_node: Option<NodeName>,
    #[command(flatten)]
    settings: InstanceSettingsArgs,
    /// Show what would be kept, changed and lost, but copy nothing
    #[arg(long)]
    pub(super) plan: bool,
    #[command(flatten)]
    priority: PriorityArgs,
}

fn parse_mapping<T>(text: &str) -> Result<(String, T), String>
where
    T: std::str::FromStr<Err: std::fmt::Display>,
{
    match text.rsplit_once('=') {
        Some((from, to)) if !from.is_empty() && !to.is_empty() => {
            Ok((from.to_owned(), to.parse().map_err(|error: T::Err| error.to_string())?))
        }
        _ => Err("it must be two names with = between them".to_owned()),
    }
}

impl Args {
    pub(super) fn import_options(&self) -> Result<ImportOptions, CommandError> {
        let ssh = split_words(self.ssh.as_deref().unwrap_or_default());
        let ssh = ssh.map_err(|error| CommandError::argument(format!("--ssh: {error}")))?;
        let bridges = self.bridge.iter().cloned().map(|(from, to)| (from, Connection::Bridge(to)));
        let networks = self.network.iter().cloned();
        let networks = networks.map(|(from, to)| (from, Connection::Network(to)));
        let connections: Vec<_> = bridges.chain(networks).collect();
        for (index, (from, _)) in connections.iter().enumerate() {
            if connections[..index].iter().any(|(other, _)| other == from) {
                return Err(CommandError::argument(format!("{from} is mapped twice")));
            }
        }
        Ok(ImportOptions {
            name: self.name.clone(),
            host_root: self.host_root.clone(),
            ssh,
            connections,
            no_nics: self.no_nics,
        })
    }

    pub(super) fn op_options(&self) -> OpOptions {
        OpOptions { dry_run: false, priority: self.priority.priority.number() }
    }

    /// Builds the opcode, still without its export and its disks.
    pub(super) async fn build_opcode(
        &self,
        ctx: &mut Context<'_>,
        import: &Import,
    ) -> Result<InstanceCreate, CommandError> {
        let hvparams = self.hypervisor_parameters.as_ref();
        let hvparams = hvparams.map(|(name, pairs)| parse_hypervisor_overrides(name, pairs));
        let hvparams = hvparams.transpose()?;
        let beparams =
            self.backend_parameters.as_ref().map(|pairs| parse_backend_overrides(&pairs.0));
        let template = match self.disk_template {
            Some(template) => template,
            None => query_default_template(ctx).await?,
        };
        Ok(InstanceCreate {
            mode: CreateMode::Import,
            src_node: self.src_node.clone(),
            nics: collect_nics(self.net.is_empty(), &self.net)?,
            no_nics: self.no_nics,
            pnode: self.node.as_ref().map(|pair| pair.primary.clone()),
            snode: self.node.as_ref().and_then(|pair| pair.secondary.clone()),
            group_name: self.node_group.clone(),
            hypervisor: hvparams.as_ref().map(HvOverrides::kind),
            hvparams: hvparams.as_ref().map(RawHvParams::from).unwrap_or_default(),
            beparams: beparams.transpose()?.unwrap_or_default(),
            // The plan has promised it, even if a trial import is still in the cluster or its bin.
            keep_identity: self.identity.keeps().or(import.has_identity().then_some(true)),
            ignore_ipolicy: self.ignore_ipolicy,
            settings: self.settings.changes(),
            name_check: false,
            ip_check: false,
            start: false,
            ..InstanceCreate::new(import.name().clone(), template)
        })
    }

    /// The volume group for the disks of a storage, unless they go into the cluster's.
    pub(super) fn volume_group(&self, storage: &str) -> Option<&str> {
        let mapping = self.volume_group.iter().rfind(|(from, _)| from == storage);
        mapping.map(|(_, group)| group.as_str())
    }

    /// The disks for the opcode. Without any, the instance gets those of its export.
    pub(super) fn disk_requests(
        &self,
        disks: &[SourceDisk],
    ) -> Result<Vec<DiskRequest>, CommandError> {
        for (storage, _) in &self.volume_group {
            if disks.iter().all(|disk| disk.storage.as_ref() != Some(storage)) {
                let text = format!("--volume-group: the source has no disk on {storage}");
                return Err(CommandError::argument(text));
            }
        }
        let request = |disk: &SourceDisk| DiskRequest {
            size: disk.size,
            name: disk.name.clone(),
            vg: disk.storage.as_deref().and_then(|from| self.volume_group(from)).map(str::to_owned),
            ..DiskRequest::default()
        };
        Ok(disks.iter().filter(|_| !self.volume_group.is_empty()).map(request).collect())
    }
}
