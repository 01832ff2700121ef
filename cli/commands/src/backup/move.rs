//! `gantry backup move`, which replaces Ganeti's `move-instance`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::join;
use gantry_client::Client;
use gantry_client::cross_cluster::{
    MoveError, MoveEvent, MoveFailure, MoveOptions, MoveState, Side, plan_move,
};
use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::{CLIENT_CLOSE_TIMEOUT, Context};
use gantry_framework::error::{CommandError, Failure};
use gantry_framework::full_names;
use gantry_framework::jobs::{BatchPosition, follow};
use gantry_framework::options::{Allocator, parse_allocator};
use gantry_framework::parse::arguments::{
    KeyValuesArgument, parse_address, parse_key_values_argument,
};
use gantry_framework::parse::duration::parse_duration;
use gantry_framework::parse::keyval::{KeyValues, parse_named_key_values};
use gantry_framework::parse::nic::{NicOption, collect_nics, parse_nic};
use gantry_framework::parse::params::{parse_backend_overrides, parse_hypervisor_overrides};
use gantry_framework::parse::template::parse_template;
use gantry_model::config::DiskTemplate;
use gantry_model::ids::JobId;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::Compression;
use gantry_model::query::Resource;
use gantry_model::units::Millis;
use serde_json::json;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::os::hidden_parameters::parse_private_changes;
use crate::os::parameters::parse_os_parameters;

/// Move instances to another cluster
///
/// Each guest is shut down, and its disks go directly from its node to the new one, which must
/// reach that node's port, as must the new master. The other cluster checks first that it could run
/// the guest. If anything fails before the old instance is removed, it runs again where it was.
/// Snapshots and backups do not move.
///
/// Example: gantry backup move --to /root/for-east --to-endpoint east.example:1811 web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instances to move, one after the other
    #[arg(value_name = "INSTANCE", required = true)]
    instances: Vec<InstanceName>,
    /// Directory with an administrator's certificate for the other cluster
    ///
    /// `gantry cluster issue-certificate --role admin` makes one there.
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    /// Address of a master candidate of the other cluster, if that directory has none
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    to_endpoint: Option<String>,
    /// New name of the instance
    #[arg(long, value_name = "NAME")]
    dest_instance_name: Option<InstanceName>,
    /// Node that runs it; by default, the other cluster chooses
    #[arg(long, value_name = "NODE")]
    dest_primary_node: Option<NodeName>,
    /// Node for the replicas of its disks
    #[arg(long, value_name = "NODE", requires = "dest_primary_node")]
    dest_secondary_node: Option<NodeName>,
    /// Its disk template; the default is the first one that the other cluster has enabled
    #[arg(long, value_name = "NAME", value_parser = parse_template)]
    dest_disk_template: Option<DiskTemplate>,
    /// Allocator that chooses the nodes
    #[arg(short = 'I', long, value_name = "NAME", conflicts_with = "dest_primary_node",
        value_parser = parse_allocator)]
    iallocator: Option<Allocator>,
    /// Replace all its interfaces, as in `gantry instance add`
    #[arg(long, value_name = "N:KEY=VALUE,...", value_parser = parse_nic)]
    net: Vec<NicOption>,
    /// Hypervisor parameters that change
    #[arg(short = 'H', long, value_name = "HV[:KEY=VALUE,...]",
        value_parser = parse_named_key_values)]
    hypervisor_parameters: Option<(String, KeyValues)>,
    /// Backend parameters that change
    #[arg(short = 'B', long, value_name = "KEY=VALUE,...",
        value_parser = parse_key_values_argument)]
    backend_parameters: Option<KeyValuesArgument>,
    /// OS parameters that change
    #[arg(short = 'O', long, value_name = "KEY=VALUE,...",
        value_parser = parse_key_values_argument)]
    os_parameters: Option<KeyValuesArgument>,
    /// Private OS parameters that change, or that the other cluster asks you to repeat
    #[arg(long, value_name = "KEY=VALUE,...")]
    os_parameters_private: Option<String>,
    /// Move it even if it violates the other cluster's instance policy
    #[arg(long)]
    ignore_ipolicy: bool,
    /// Compress the data on their way, for slow networks: gzip, gzip-fast or gzip-slow
    #[arg(long, value_name = "TOOL", default_value = "none")]
    compress: Compression,
    /// Time for the guest to shut down
    #[arg(long, value_name = "TIME", default_value = "120", value_parser = parse_duration)]
    shutdown_timeout: Millis,
    /// Keep the old instance, marked offline
    #[arg(long)]
    keep_source_instance: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
}

impl Args {
    fn move_options(&self, ctx: &Context<'_>) -> Result<MoveOptions, CommandError> {
        let hvparams = self.hypervisor_parameters.as_ref();
        let hypervisor =
            hvparams.map(|(kind, pairs)| parse_hypervisor_overrides(kind, pairs)).transpose()?;
        let beparams =
            self.backend_parameters.as_ref().map(|params| parse_backend_overrides(&params.0));
        Ok(MoveOptions {
            new_name: self.dest_instance_name.clone(),
            primary_node: self.dest_primary_node.clone(),
            secondary_node: self.dest_secondary_node.clone(),
            allocator: self.iallocator.clone().and_then(Allocator::into_name),
            disk_template: self.dest_disk_template,
            nics: collect_nics(self.net.is_empty(), &self.net)?,
            hypervisor,
            backend_parameters: beparams.transpose()?.unwrap_or_default(),
            os_parameters: parse_os_parameters(self.os_parameters.as_ref())?,
            private_os_parameters: parse_private_changes(self.os_parameters_private.as_deref())?,
            ignore_ipolicy: self.ignore_ipolicy,
            compress: self.compress.clone(),
            shutdown_timeout: self.shutdown_timeout,
            keep_source: self.keep_source_instance,
            jobs: ctx.job_options(),
        })
    }
}

/// The clients of the two clusters.
struct Clients {
    source: Client,
    destination: Client,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    // Report invalid options before contacting either cluster.
    let options = args.move_options(ctx)?;
    options.check(args.instances.len()).map_err(convert_error)?;
    let names: BTreeSet<InstanceName> =
        full_names::expand_instances(ctx, &args.instances).await?.into_iter().collect();
    let names: Vec<InstanceName> = names.into_iter().collect();
    let source = ctx.client().await?;
    let connector = ctx.connector();
    let destination = connector.connect(args.to.clone(), args.to_endpoint.clone()).await?;
    let clients = Clients { source, destination };
    let moved = move_all(ctx, &clients, &names, options, args.force).await;
    clients.destination.close(CLIENT_CLOSE_TIMEOUT).await;
    moved
}

async fn move_all(
    ctx: &mut Context<'_>,
    clients: &Clients,
    names: &[InstanceName],
    options: MoveOptions,
    is_confirmed: bool,
) -> Result<(), CommandError> {
    let texts: Vec<String> = names.iter().map(ToString::to_string).collect();
    ctx.record_typed_names(Resource::Instance, &texts);
    let fate = if options.keep_source { "stay offline" } else { "are removed" };
    let plan = plan_move(&clients.source, &clients.destination, names, options).await;
    let plan = plan.map_err(convert_error)?;
    let cluster = plan.destination_name().clone();
    if !is_confirmed {
        let question = format!(
            "This will shut down and copy to cluster {cluster}: {}. The originals {fate}, with \
             their snapshots.\nContinue?",
            texts.join(", ")
        );
        confirm_or_abort(ctx, &question, "Move the instances").await?;
    }
    // Following a job is asynchronous, so the events wait in a queue; there are about ten for each
    // instance. If the output fails, the move still continues, because a guest may be down.
    let (sender, events) = unbounded_channel();
    let moving = Box::pin(plan.run(move |event| drop(sender.send(event))));
    let (moved, printed) = join(moving, print_events(ctx, clients, events)).await;
    moved.map_err(convert_failure)?;
    printed?;
    ctx.set_document(json!({ "cluster": cluster, "moved": texts }));
    Ok(())
}

async fn print_events(
    ctx: &mut Context<'_>,
    clients: &Clients,
    mut events: UnboundedReceiver<MoveEvent>,
) -> Result<(), CommandError> {
    while let Some(event) = events.recv().await {
        match event {
            MoveEvent::Checking(name) => {
                ctx.print_line(&format!(
                    "Checking that the other cluster can take instance {name}"
                ))?;
            }
            MoveEvent::Moving { instance: name, new_name } => {
                ctx.hint_if_interrupted = Some(format!(
                    "if {name} is still here, cancel the job in the other cluster, remove \
                     {new_name} there, and set {name} online here; otherwise start it there"
                ));
                ctx.print_line(&format!("Moving instance {name}"))?;
            }
            MoveEvent::JobSubmitted { side: Side::Source, job } => {
                print_job_log(ctx, &clients.source, job).await?;
            }
            MoveEvent::JobSubmitted { side: Side::Destination, job } => {
                print_job_log(ctx, &clients.destination, job).await?;
            }
            MoveEvent::Moved { new_name, .. } => {
                ctx.hint_if_interrupted = None;
                ctx.print_line(&format!("Instance {new_name} is in the other cluster"))?;
            }
        }
    }
    Ok(())
}

/// Prints the log of a job. The move watches the job too, and reports a cluster that does not
/// answer.
async fn print_job_log(
    ctx: &mut Context<'_>,
    client: &Client,
    job: JobId,
) -> Result<(), CommandError> {
    let client = client.clone().with_delay_callback(Arc::new(|_error, _left| {}));
    match follow(ctx, &client, job, BatchPosition::SINGLE, false).await {
        Ok(end) => ctx.set_document(end.to_json()),
        Err(error) if matches!(*error.error, Failure::Client(_)) => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

fn convert_error(error: MoveError) -> CommandError {
    match error {
        MoveError::SeveralInstances => {
            CommandError::argument("--dest-instance-name and --net are for a single instance")
        }
        MoveError::SameCluster => CommandError::argument("--to names this cluster")
            .hint("`gantry instance move` moves an instance to another node"),
        MoveError::NoSuchInstance(_) => CommandError::argument(error.to_string()),
        MoveError::NoDiskTemplate => {
            CommandError::argument("the cluster has no disk template enabled: give --disk-template")
        }
        MoveError::NameTaken { .. } => CommandError::argument(error.to_string())
            .hint("choose a name with --dest-instance-name"),
        MoveError::Query { source, .. } => source.into(),
        MoveError::Job { side: Side::Source, source } => source.into(),
        // The usual hints suggest commands that would run against the source cluster.
        MoveError::Job { side: Side::Destination, source } => CommandError::from(source)
            .without_hints()
            .hint("this is the answer of the other cluster"),
        MoveError::NotOffered => CommandError::failure(error),
    }
}

fn convert_failure(failure: MoveFailure) -> CommandError {
    let MoveFailure { instance, new_name, state, error } = failure;
    convert_error(*error).hint(match state {
        MoveState::Untouched => format!("instance {instance} was not touched"),
        MoveState::Restored(admin_state) => {
            format!("instance {instance} stays here, and is {} again", admin_state.as_str())
        }
        MoveState::NotRestored => {
            format!("instance {instance} stays here, but may be offline or stopped")
        }
        MoveState::Duplicated => {
            format!("the other cluster has a stopped copy {new_name}; remove one of them")
        }
        MoveState::Moved => {
            format!("instance {new_name} has moved, and is stopped in the other cluster")
        }
    })
}
