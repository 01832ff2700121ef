//! The `gantry instance modify` command.

use std::collections::BTreeMap;

use gantry_framework::confirm::{asks_more_than_ganeti, confirm_or_abort};
use gantry_framework::context::Context;
use gantry_framework::dialect::Dialect;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_modify;
use gantry_framework::options::{Allocator, JobArgs, parse_allocator};
use gantry_framework::parse::arguments::{KeyValuesArgument, parse_key_values_argument};
use gantry_framework::parse::device_change::{parse_disk_change, parse_nic_change};
use gantry_framework::parse::device_options::keys_help;
use gantry_framework::parse::params::{parse_backend_changes, parse_hypervisor_changes};
use gantry_framework::parse::template::parse_template;
use gantry_model::config::DiskTemplate;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::{
    DeviceAction, DeviceChange, DiskValues, InstanceSetParams, NicRequest,
};
use gantry_model::query::Resource;

use super::many::submit_for_each;
use super::replicate::ReplicaArgs;
use super::selection::{InstanceSelectionArgs, Target};
use crate::os::hidden_parameters::parse_private_changes;
use crate::os::parameters::parse_os_changes;
use crate::recycle_bin;

const NET_HELP: &str =
    "Change an interface: add[:KEY=VALUE], N:add, N:modify,KEY=VALUE, N:remove or remove";

const DISK_HELP: &str = "Change a disk: add:size=SIZE, N:add,size=SIZE, N:modify,KEY=VALUE, \
    N:remove or remove\n\nRemoving a disk deletes its data, so unmount it in the guest first. The \
    first disk of a diskless instance takes dev_type=TEMPLATE. mode=ro|rw says whether the guest \
    may write.\n\nN:detach takes a disk from the instance and keeps its data. attach:name=NAME or \
    attach:uuid=UUID gives it to an instance on the same node.";

/// Change the parameters, disks or network interfaces of instances
///
/// A running guest gets new disks and interfaces at once, and loses removed ones. The answer names
/// the changes that need a restart. The value `default` restores the cluster's value.
///
/// A disk or interface is named by its number, name or UUID; -1 is the last one. --disk and --net
/// can be repeated, and are applied in order.
///
/// Example: gantry instance modify -B memory=2G,vcpus=2 --disk add:size=10G web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance names; or tags, or a filter
    #[arg(value_name = "INSTANCE", required = true)]
    pub(super) names: Vec<String>,
    /// Select instances with one of these tags
    #[arg(long)]
    pub(super) tags: bool,
    /// Select the instances that match a filter, as in `gantry instance list`
    #[arg(long, conflicts_with = "tags")]
    pub(super) filter: bool,
    /// Do not ask for confirmation if several instances are selected
    #[arg(long)]
    force_multiple: bool,
    /// Backend parameters, for example memory=1G,vcpus=2
    #[arg(short = 'B', long, value_name = "KEY=VALUE,...",
        value_parser = parse_key_values_argument)]
    pub(super) backend_parameters: Option<KeyValuesArgument>,
    /// Hypervisor parameters, for example boot_order=cdrom
    #[arg(short = 'H', long, value_name = "KEY=VALUE,...",
        value_parser = parse_key_values_argument)]
    pub(super) hypervisor_parameters: Option<KeyValuesArgument>,
    #[command(flatten)]
    cdroms: super::cdrom::CdromArgs,
    /// Change a disk: add:size=SIZE, N:add,size=SIZE, N:modify,KEY=VALUE, N:remove or remove
    #[arg(long, value_name = "CHANGE[,KEY=VALUE...]", value_parser = parse_disk_change,
        long_help = keys_help(DISK_HELP, DiskValues::OPTIONS))]
    pub(super) disk: Vec<DeviceChange<DiskValues>>,
    /// Change an interface: add[:KEY=VALUE], N:add, N:modify,KEY=VALUE, N:remove or remove
    #[arg(long, value_name = "CHANGE[,KEY=VALUE...]", value_parser = parse_nic_change,
        long_help = keys_help(NET_HELP, NicRequest::OPTIONS))]
    pub(super) net: Vec<DeviceChange<NicRequest>>,
    /// Record another operating system; nothing is installed
    #[arg(short, long, value_name = "NAME")]
    os_type: Option<String>,
    /// OS parameters; -KEY removes one
    #[arg(short = 'O', long, value_name = "KEY=VALUE,...",
        value_parser = parse_key_values_argument)]
    os_parameters: Option<KeyValuesArgument>,
    /// OS parameters that are never displayed
    #[arg(long, value_name = "KEY=VALUE,...")]
    os_parameters_private: Option<String>,
    /// Add or remove the interface on which the guest reaches the metadata service
    #[arg(short = 'c', long, value_name = "yes|no", hide_possible_values = true)]
    communication: Option<gantry_framework::options::Choice>,
    /// Mark a stopped instance offline, so that it cannot be started
    #[arg(long)]
    offline: bool,
    /// Remove the offline mark
    #[arg(long, conflicts_with = "offline")]
    online: bool,
    /// Give the display of a stopped instance another TCP port, if another program uses its port
    #[arg(long)]
    new_display_port: bool,
    /// Record another primary node for a stopped instance whose disks you have copied there
    #[arg(long, value_name = "NODE")]
    new_primary: Option<NodeName>,
    /// Do not ask for confirmation, and make the change even if the node could not run the instance
    #[arg(short, long)]
    force: bool,
    /// Bypass the bin, and delete the data of removed disks at once
    #[arg(long)]
    purge: bool,
    /// Make the change even if it violates the instance policy
    #[arg(long)]
    ignore_ipolicy: bool,
    /// Allow an IP address that is reserved, or already in use on the same link
    #[arg(long)]
    no_conflicts_check: bool,
    /// Return before the replicas of new disks are in sync
    #[arg(long)]
    no_wait_for_sync: bool,
    /// Leave the running guest alone: it gets the changes at its next start
    #[arg(long)]
    no_hotplug: bool,
    /// Accept a variant that the OS does not list
    #[arg(long)]
    force_variant: bool,
    /// Ignored: hotplug is the default
    #[arg(long, hide = true, conflicts_with = "no_hotplug")]
    hotplug: bool,
    /// Memory that the running guest uses from now on, between minmem and maxmem (default unit MiB)
    #[arg(short = 'm', long, value_name = "SIZE",
        value_parser = gantry_framework::parse::size::parse_size)]
    runtime_memory: Option<gantry_model::units::MiB>,
    /// Convert the disks to this template; a KVM guest can keep running
    #[arg(short = 't', long, value_name = "NAME", value_parser = parse_template)]
    disk_template: Option<DiskTemplate>,
    /// Provider and parameters for new or converted disks of template ext
    #[arg(short = 'e', long, value_name = "provider=NAME,KEY=VALUE,...",
        value_parser = gantry_framework::parse::disk::parse_ext_params)]
    ext_params: Option<BTreeMap<String, String>>,
    /// The secondary node for a conversion to a mirrored template
    #[arg(short = 'n', long, value_name = "NODE")]
    node: Option<NodeName>,
    /// Allocator that chooses the secondary node: hail (built in) or a program on the master
    #[arg(short = 'I', long, value_name = "NAME", value_parser = parse_allocator)]
    #[arg(conflicts_with = "node")]
    iallocator: Option<Allocator>,
    /// For a conversion to files: their subdirectory in the cluster's storage directory
    #[arg(long, value_name = "DIR")]
    file_storage_dir: Option<String>,
    /// Driver for file disks; only `loop` works
    #[arg(long, value_name = "DRIVER", value_parser = ["loop"])]
    file_driver: Option<String>,
    #[command(flatten)]
    settings: super::settings::InstanceSettingsArgs,
    #[command(flatten)]
    replica: ReplicaArgs,
    #[command(flatten)]
    job: JobArgs,
}

fn build_opcode(
    dialect: Dialect,
    args: Args,
    instance_name: InstanceName,
) -> Result<InstanceSetParams, CommandError> {
    let mut hvparams =
        args.hypervisor_parameters.map(|pairs| parse_hypervisor_changes(&pairs.0)).transpose()?;
    for (name, medium) in args.cdroms.parameters() {
        hvparams.get_or_insert_default().insert(name, medium);
    }
    let removes_disk = args.disk.iter().any(|change| change.action == DeviceAction::Remove);
    Ok(InstanceSetParams {
        use_bin: recycle_bin::use_bin(dialect, args.purge).filter(|_| removes_disk),
        beparams: args
            .backend_parameters
            .map(|pairs| parse_backend_changes(&pairs.0))
            .transpose()?,
        hvparams,
        osparams: Some(parse_os_changes(args.os_parameters.as_ref())?)
            .filter(|changes| !changes.is_empty()),
        osparams_private: parse_private_changes(args.os_parameters_private.as_deref())?,
        instance_name,
        hotplug: !args.no_hotplug,
        runtime_mem: args.runtime_memory,
        instance_communication: args
            .communication
            .map(|choice| choice == gantry_framework::options::Choice::Yes),
        nics: args.net,
        disks: args.disk,
        os_name: args.os_type,
        offline: (args.offline || args.online).then_some(args.offline),
        new_display_port: args.new_display_port,
        pnode: args.new_primary,
        settings: args.settings.changes(),
        disk_template: args.disk_template,
        remote_node: args.node,
        iallocator: args.iallocator.and_then(Allocator::into_name),
        file_storage_dir: args.file_storage_dir,
        ext_params: args.ext_params.unwrap_or_default(),
        force: args.force,
        force_variant: args.force_variant,
        ignore_ipolicy: args.ignore_ipolicy,
        conflicts_check: !args.no_conflicts_check,
        wait_for_sync: !args.no_wait_for_sync,
    })
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let job = args.job;
    if args.replica.is_given() {
        return modify_replica(ctx, args).await;
    }
    let dialect = ctx.dialect;
    let opcode = |name: InstanceName| match build_opcode(dialect, args.clone(), name)? {
        op if op.changes_nothing() => {
            Err(CommandError::argument("Please give at least one of the parameters."))
        }
        op => Ok(op),
    };
    let name = match args.names.as_slice() {
        [name] if !args.tags && !args.filter => name.clone(),
        _ if args.disk.iter().any(|change| change.action == DeviceAction::Remove) => {
            return Err(CommandError::argument("disks are removed from one instance at a time"));
        }
        names => {
            let selection = InstanceSelectionArgs::new(
                names.to_vec(),
                args.tags,
                args.filter,
                args.force_multiple,
            );
            let target_op = |target: &Target| opcode(target.name.clone()).map(Into::into);
            return submit_for_each(ctx, "modify", &selection, job, target_op).await;
        }
    };
    let instance_name =
        InstanceName::new(&name).map_err(|error| CommandError::argument(error.to_string()));
    let op = opcode(instance_name?)?;
    ctx.record_typed_names(Resource::Instance, std::slice::from_ref(&name));
    let removes_disk = op.disks.iter().any(|change| change.action == DeviceAction::Remove);
    let (force, use_bin) = (op.force, op.use_bin);
    let mut request = ctx.request(op, &job.op_options());
    if removes_disk && !force && job.takes_effect() && asks_more_than_ganeti(ctx) {
        let question = if recycle_bin::keeps_data(ctx, use_bin).await? {
            request.require_bin();
            format!("This puts a disk of instance {name} into the bin. Continue?")
        } else {
            format!("This deletes a disk of instance {name} with all its data. Continue?")
        };
        confirm_or_abort(ctx, &question, "Delete the disk").await?;
    }
    run_modify(ctx, &format!("instance {name}"), request, job.submit).await
}

async fn modify_replica(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let name = match args.names.as_slice() {
        [name] if !args.tags && !args.filter => name,
        _ => return Err(CommandError::argument("replicas are set for one instance at a time")),
    };
    let name =
        InstanceName::new(name).map_err(|error| CommandError::argument(error.to_string()))?;
    if !build_opcode(ctx.dialect, args.clone(), name.clone())?.changes_nothing() {
        return Err(CommandError::argument(
            "--replicate-to, --every and --max-loss cannot be combined with other changes",
        ));
    }
    args.replica.apply(ctx, name, args.force, args.job).await
}
