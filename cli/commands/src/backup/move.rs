//! `gantry backup move`, which replaces Ganeti's `move-instance`.
//!
//! The guest never runs twice, even if this command is interrupted: the old instance is marked
//! offline before the new one exists, and the new one starts only after the old one is removed
//! or, with `--keep-source-instance`, left offline.

use std::collections::BTreeSet;
use std::path::PathBuf;

use gantry_client::View;
use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::{Context, OtherCluster};
use gantry_framework::error::CommandError;
use gantry_framework::full_names;
use gantry_framework::jobs::{JobEnd, run_job};
use gantry_framework::options::{Allocator, OpOptions, SubmitArgs, parse_allocator};
use gantry_framework::parse::arguments::{
    KeyValuesArgument, parse_address, parse_key_values_argument,
};
use gantry_framework::parse::duration::parse_duration;
use gantry_framework::parse::keyval::{KeyValues, parse_named_key_values};
use gantry_framework::parse::nic::{NicOption, collect_nics, parse_nic};
use gantry_framework::parse::params::{parse_backend_overrides, parse_hypervisor_overrides};
use gantry_framework::parse::template::parse_template;
use gantry_model::config::exports::{HANDSHAKE_KEYS, HANDSHAKE_SECRET_KEY};
use gantry_model::config::metadata::NIC_PREFIX;
use gantry_model::config::{AdminState, Cluster, DiskTemplate};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::{
    BackupPrepare, CreateMode, InstanceCreate, InstanceRemove, InstanceSetParams, InstanceShutdown,
    InstanceStartup, MoveOffer, OpRequest,
};
use gantry_model::params::{HvOverrides, PrivateParams, RawHvParams};
use gantry_model::query::Resource;
use gantry_model::units::Millis;
use serde::Deserialize;
use serde_json::json;
use uuid::Uuid;

use crate::instance::query_default_template;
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
    compress: String,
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

/// The fields of a source instance that a move needs.
#[derive(Deserialize)]
struct SourceInstance {
    name: InstanceName,
    admin_state: AdminState,
    disk_template: DiskTemplate,
    #[serde(rename = "nic.names")]
    nic_names: Vec<Option<String>>,
}

impl View for SourceInstance {
    const RESOURCE: Resource = Resource::Instance;
}

/// The state of one instance's move.
struct InstanceMove {
    name: InstanceName,
    /// The admin state just before the move.
    admin_state: AdminState,
    /// The instance's serial number, known once the source cluster has offered it.
    serial: Option<u64>,
    /// The opcode that creates the new instance, still without the handshake.
    create: InstanceCreate,
}

async fn run_ops(
    ctx: &mut Context<'_>,
    ops: Vec<OpRequest>,
) -> Result<Option<JobEnd>, CommandError> {
    let with_reason = |op: OpRequest| {
        let dry_run = op.common.dry_run;
        ctx.request(op, &OpOptions { dry_run, ..OpOptions::default() })
    };
    let ops = ops.into_iter().map(with_reason).collect();
    run_job(ctx, ops, SubmitArgs::default()).await
}

/// Runs a job that ends with [`BackupPrepare`].
async fn make_offer(ctx: &mut Context<'_>, ops: Vec<OpRequest>) -> Result<MoveOffer, CommandError> {
    let offer = match run_ops(ctx, ops).await? {
        Some(end) => end.output::<BackupPrepare>()?,
        None => None,
    };
    offer.ok_or_else(|| CommandError::failure("the source cluster has not offered the instance"))
}

async fn run_on_destination(
    ctx: &mut Context<'_>,
    destination: &mut OtherCluster,
    op: impl Into<OpRequest>,
) -> Result<(), CommandError> {
    ctx.swap_cluster(destination);
    let result = run_ops(ctx, vec![op.into()]).await;
    ctx.swap_cluster(destination);
    // The usual hints suggest commands that would run against the source cluster.
    let hints = vec!["this is the answer of the other cluster".to_owned()];
    result.map(drop).map_err(|error| CommandError { hints, ..error })
}

fn new_secret() -> PrivateParams {
    let secret = format!("{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple());
    [(HANDSHAKE_SECRET_KEY.to_owned(), secret)].into_iter().collect()
}

fn build_create_op(
    args: &Args,
    name: &InstanceName,
    template: DiskTemplate,
) -> Result<InstanceCreate, CommandError> {
    let hvparams = args.hypervisor_parameters.as_ref();
    let hvparams =
        hvparams.map(|(kind, pairs)| parse_hypervisor_overrides(kind, pairs)).transpose()?;
    let beparams =
        args.backend_parameters.as_ref().map(|params| parse_backend_overrides(&params.0));
    Ok(InstanceCreate {
        mode: CreateMode::RemoteImport,
        start: false,
        pnode: args.dest_primary_node.clone(),
        snode: args.dest_secondary_node.clone(),
        iallocator: args.iallocator.clone().and_then(Allocator::into_name),
        nics: collect_nics(args.net.is_empty(), &args.net)?,
        hypervisor: hvparams.as_ref().map(HvOverrides::kind),
        hvparams: hvparams.as_ref().map(RawHvParams::from).unwrap_or_default(),
        beparams: beparams.transpose()?.unwrap_or_default(),
        osparams: parse_os_parameters(args.os_parameters.as_ref())?,
        osparams_private: parse_private_changes(args.os_parameters_private.as_deref())?,
        ignore_ipolicy: args.ignore_ipolicy,
        compress: args.compress.clone(),
        ..InstanceCreate::new(args.dest_instance_name.as_ref().unwrap_or(name).clone(), template)
    })
}

impl InstanceMove {
    fn prepare_op(&self, offer: PrivateParams) -> BackupPrepare {
        let instance_name = self.name.clone();
        let serial = self.serial;
        BackupPrepare { instance_name, offer, serial, preview: false, mark: false }
    }

    /// Builds the import opcode. `offered` must come from an offer that was made with `secret`.
    fn import_op(&self, secret: &PrivateParams, offered: &MoveOffer) -> InstanceCreate {
        let keys = HANDSHAKE_KEYS.map(str::to_owned);
        let values = [&offered.node, &offered.address, &offered.authority].map(String::clone);
        let source_handshake = secret.merged_with(&keys.into_iter().zip(values).collect());
        InstanceCreate { source_handshake, ..self.create.clone() }
    }

    /// Dry-runs the import and start on the destination while the guest still runs here.
    async fn check(
        &self,
        ctx: &mut Context<'_>,
        destination: &mut OtherCluster,
    ) -> Result<(), CommandError> {
        let preview =
            |offer| vec![BackupPrepare { preview: true, ..self.prepare_op(offer) }.into()];
        let secret = new_secret();
        let import = self.import_op(&secret, &make_offer(ctx, preview(secret.clone())).await?);
        let mut op =
            OpRequest::from(InstanceCreate { start: self.admin_state == AdminState::Up, ..import });
        op.common.dry_run = true;
        let checked = run_on_destination(ctx, destination, op).await;
        checked.and(run_ops(ctx, preview(PrivateParams::default())).await.map(drop))
    }

    /// Reloads the admin state, which may have changed during the prompt or earlier moves.
    async fn refresh(&mut self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        let source: SourceInstance = ctx.client().await?.get(self.name.as_str()).await?;
        self.admin_state = source.admin_state;
        Ok(())
    }

    async fn copy(
        &mut self,
        ctx: &mut Context<'_>,
        destination: &mut OtherCluster,
        timeout: Millis,
    ) -> Result<(), CommandError> {
        let secret = new_secret();
        let shutdown = InstanceShutdown {
            instance_name: self.name.clone(),
            timeout: timeout.into(),
            no_remember: false,
            force: false,
            ignore_offline_nodes: false,
        };
        let mark = self.admin_state != AdminState::Offline;
        let offer = BackupPrepare { mark, ..self.prepare_op(secret.clone()) }.into();
        let mut ops: Vec<OpRequest> = Vec::new();
        if mark {
            ops.push(shutdown.into());
        }
        ops.push(offer);
        let offered = make_offer(ctx, ops).await?;
        self.serial = Some(offered.serial);
        run_on_destination(ctx, destination, self.import_op(&secret, &offered)).await
    }

    /// Restores the source instance after a failed copy. This is safe even if the import job is
    /// still running, because the new instance stays stopped. Only this move's offline mark is
    /// removed: another mark may mean that the guest runs elsewhere, and must prevent the start.
    async fn roll_back(&self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        if self.serial.is_some() {
            let mark = self.admin_state != AdminState::Offline;
            let withdraw = BackupPrepare { mark, ..self.prepare_op(PrivateParams::default()) };
            run_ops(ctx, vec![withdraw.into()]).await?;
        }
        if self.admin_state == AdminState::Up {
            run_ops(ctx, vec![InstanceStartup::new(self.name.clone()).into()]).await?;
        }
        Ok(())
    }

    async fn run(
        &mut self,
        ctx: &mut Context<'_>,
        destination: &mut OtherCluster,
        args: &Args,
    ) -> Result<(), CommandError> {
        let name = self.name.clone();
        let new_name = self.create.instance_name.clone();
        ctx.print_line(&format!("Checking that the other cluster can take instance {name}"))?;
        let untouched = format!("instance {name} was not touched");
        self.refresh(ctx).await?;
        self.check(ctx, destination).await.map_err(|error| error.hint(untouched))?;
        ctx.print_line(&format!("Moving instance {name}"))?;
        ctx.hint_if_interrupted = Some(format!(
            "if {name} is still here, cancel the job in the other cluster, remove {new_name} \
             there, and set {name} online here; otherwise start it there"
        ));
        if let Err(error) = self.copy(ctx, destination, args.shutdown_timeout).await {
            return Err(error.hint(match self.roll_back(ctx).await {
                Ok(()) => format!(
                    "instance {name} stays here, and is {} again",
                    self.admin_state.as_str()
                ),
                Err(_) => format!("instance {name} stays here, but may be offline or stopped"),
            }));
        }
        let remove = InstanceRemove {
            instance_name: name.clone(),
            shutdown_timeout: args.shutdown_timeout.into(),
            ignore_failures: false,
            serial: self.serial,
        };
        let remove = (!args.keep_source_instance).then(|| remove.into());
        let withdraw = self.prepare_op(PrivateParams::default());
        let ops = [withdraw.into()].into_iter().chain(remove);
        run_ops(ctx, ops.collect()).await.map_err(|error| {
            error.hint(format!(
                "the other cluster has a stopped copy {new_name}; remove one of them"
            ))
        })?;
        let next: Option<OpRequest> = match self.admin_state {
            AdminState::Up => Some(InstanceStartup::new(new_name.clone()).into()),
            AdminState::Offline => Some(
                InstanceSetParams {
                    offline: Some(true),
                    ..InstanceSetParams::new(new_name.clone())
                }
                .into(),
            ),
            AdminState::Down => None,
        };
        if let Some(op) = next {
            let hint =
                format!("instance {new_name} has moved, and is stopped in the other cluster");
            run_on_destination(ctx, destination, op).await.map_err(|error| error.hint(hint))?;
        }
        ctx.hint_if_interrupted = None;
        ctx.print_line(&format!("Instance {new_name} is in the other cluster"))
    }
}

/// Returns the destination's configuration, the disk template to use and its instance names.
async fn query_destination(
    ctx: &mut Context<'_>,
    args: &Args,
) -> Result<(Cluster, DiskTemplate, Vec<InstanceName>), CommandError> {
    let client = ctx.client().await?;
    let template = match args.dest_disk_template {
        Some(template) => template,
        None => query_default_template(ctx).await?,
    };
    let names: Vec<InstanceName> = client.list_column(Resource::Instance, "name", &[]).await?;
    Ok((Cluster::clone(&client.query_cluster().await?.cluster), template, names))
}

async fn move_all(
    ctx: &mut Context<'_>,
    destination: &mut OtherCluster,
    args: &Args,
) -> Result<(), CommandError> {
    let names: BTreeSet<_> =
        full_names::expand_instances(ctx, &args.instances).await?.into_iter().collect();
    let texts: Vec<_> = names.iter().map(ToString::to_string).collect();
    ctx.record_typed_names(Resource::Instance, &texts);
    let client = ctx.client().await?;
    let sources: Vec<SourceInstance> = client.list(&texts).await?;
    ctx.swap_cluster(destination);
    let result = query_destination(ctx, args).await;
    ctx.swap_cluster(destination);
    let (cluster, template, taken) = result?;
    if cluster.uuid == client.query_cluster().await?.cluster.uuid {
        let error = CommandError::argument("--to names this cluster");
        return Err(error.hint("`gantry instance move` moves an instance to another node"));
    }
    let mut moves = Vec::new();
    for name in &names {
        let source = sources.iter().find(|source| source.name == *name);
        let source = source.ok_or_else(|| CommandError::argument(format!("no instance {name}")))?;
        let is_diskless = source.disk_template == DiskTemplate::Diskless;
        let mut create = build_create_op(
            args,
            name,
            if is_diskless { DiskTemplate::Diskless } else { template },
        )?;
        let mut nics = source.nic_names.iter().flatten();
        create.instance_communication = nics.any(|nic_name| nic_name.starts_with(NIC_PREFIX));
        if taken.contains(&create.instance_name) {
            let text = format!("cluster {} has an instance {}", cluster.name, create.instance_name);
            return Err(
                CommandError::argument(text).hint("choose a name with --dest-instance-name")
            );
        }
        moves.push(InstanceMove {
            name: name.clone(),
            admin_state: source.admin_state,
            serial: None,
            create,
        });
    }
    if !args.force {
        let fate = if args.keep_source_instance { "stay offline" } else { "are removed" };
        let question = format!(
            "This will shut down and copy to cluster {}: {}. The originals {fate}, with their \
             snapshots.\nContinue?",
            cluster.name,
            texts.join(", ")
        );
        confirm_or_abort(ctx, &question, "Move the instances").await?;
    }
    for instance_move in &mut moves {
        instance_move.run(ctx, destination, args).await?;
    }
    ctx.set_document(json!({ "cluster": cluster.name, "moved": texts }));
    Ok(())
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    if args.instances.len() > 1 && (args.dest_instance_name.is_some() || !args.net.is_empty()) {
        let text = "--dest-instance-name and --net are for a single instance";
        return Err(CommandError::argument(text));
    }
    // Report invalid options before contacting either cluster.
    for name in &args.instances {
        build_create_op(&args, name, DiskTemplate::File)?;
    }
    let mut destination = OtherCluster::new(args.to.clone(), args.to_endpoint.clone());
    let moved = move_all(ctx, &mut destination, &args).await;
    destination.close().await;
    moved
}
