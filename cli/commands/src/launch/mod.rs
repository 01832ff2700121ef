//! The `gantry launch` command, and `gantry teardown`, which undoes it.
//!
//! Each step first looks whether it has been done, so a repeated command continues.

pub(crate) mod boot;
pub(crate) mod home;
mod image;
mod plan;
mod record;
pub(crate) mod teardown;

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::path::PathBuf;

use gantry_client::View;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::parse::size::parse_size;
use gantry_model::config::cloud_init::{HOST_KEY_SEED, SSH_KEYS, USER_DATA};
use gantry_model::config::images::Image;
use gantry_model::config::{Cluster, DiskTemplate, NicMode, OrNone, SettingChanges};
use gantry_model::ids::NetworkUuid;
use gantry_model::names::{InstanceName, NetworkName, NodeName, ProjectName};
use gantry_model::opcodes::{
    DiskRequest, InstanceCreate, InstanceStartup, IpChoice, NetworkCreate, NicRequest,
};
use gantry_model::params::{BackendOverrides, HypervisorKind};
use gantry_model::query::Resource;
use gantry_model::units::MiB;
use serde::Deserialize;
use serde_json::json;

use self::image::ImageArgs;
use self::record::{Creation, Launches};
use crate::image::{default_user, read_parameter};
use crate::instance::add::IMAGE_DISK_SIZE;
use crate::ssh::profile::{Profile, create_private_dir};

/// The network of a new guest, unless another one is named.
pub(crate) const DEFAULT_NETWORK: &str = "default";

/// The account in an image whose own account Gantry does not know.
const FALLBACK_USER: &str = "gantry";

/// Start a guest from a cloud image, and wait until you can log in
///
/// If this machine has no cluster, one with a single node is created, and keeps running. As root,
/// the guest is in the private network `default`, and `gantry node add` grows the cluster. Without
/// root, everything stays in your home directory, and the guest has user-mode networking.
///
/// Your ssh key may log in; one is created if you have none. If the command fails or is
/// interrupted, repeat it to continue. `gantry teardown` removes all that it has made.
///
/// Example: gantry launch debian-13 web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    image: ImageArgs,
    /// Name of the new instance
    #[arg(value_name = "NAME")]
    instance_name: InstanceName,
    /// Number of virtual CPUs
    #[arg(long, value_name = "N", default_value = "1")]
    cpus: NonZeroU32,
    /// Memory, such as 512M or 4G
    #[arg(long, value_name = "SIZE", default_value = "1G", value_parser = parse_size)]
    memory: MiB,
    /// Size of the disk; the default is 10G, or that of the image if it is larger
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    disk: Option<MiB>,
    /// File with cloud-init's user data, which all readers of the cluster can see
    #[arg(long, value_name = "FILE")]
    user_data: Option<PathBuf>,
    /// File with public keys that may log in, instead of your own; can be repeated
    #[arg(long, value_name = "FILE")]
    ssh_key: Vec<PathBuf>,
    /// Network of the guest, instead of `default`
    #[arg(long, value_name = "NETWORK")]
    network: Option<NetworkName>,
    /// Project whose members may use the instance
    #[arg(long, value_name = "PROJECT")]
    project: Option<ProjectName>,
    /// Node to run it on; by default the cluster chooses
    #[arg(short, long, value_name = "NODE")]
    node: Option<NodeName>,
    /// How long to wait for ssh after the start, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = boot::BOOT_TIMEOUT_S)]
    timeout: u32,
}

/// What `launch` needs to know about an instance.
#[derive(Deserialize)]
struct InstanceView {
    name: InstanceName,
    os: String,
    tags: Vec<String>,
    oper_state: Option<bool>,
}

impl View for InstanceView {
    const RESOURCE: Resource = Resource::Instance;
}

#[derive(Deserialize)]
struct NetworkView {
    name: NetworkName,
    uuid: NetworkUuid,
    network: Option<String>,
    network6: Option<String>,
    inst_list: Vec<InstanceName>,
}

impl View for NetworkView {
    const RESOURCE: Resource = Resource::Network;
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let mut osparams = read_files(&args)?;
    args.image.check(ctx)?;
    ctx.hint_if_interrupted = Some("repeat the command to continue".to_owned());
    let lock = record::lock(ctx).await?;
    home::ensure_cluster(ctx).await?;
    let cluster = ctx.client().await?.query_cluster().await?.cluster;
    let profile = Profile::new(ctx, cluster.uuid)?;
    let mut launches = Launches::read(&profile)?;
    launches.finish_interrupted_job(ctx).await?;

    if let Some(existing) = find_instance(ctx, &args.instance_name).await? {
        continue_with(ctx, &args, &mut launches, existing).await?;
    } else {
        if !osparams.contains_key(SSH_KEYS) {
            osparams.insert(SSH_KEYS.to_owned(), find_or_create_key(ctx, &profile).await?);
        }
        let template = choose_template(&cluster)?;
        let nic = choose_nic(ctx, &args, &cluster, &mut launches).await?;
        let image = args.image.ensure(ctx, &mut launches).await?;
        let tags = vec![launches.tag(&args.instance_name)];
        let op = InstanceCreate {
            nics: vec![nic],
            tags,
            ..build_opcode(&args, &image, template, osparams)
        };
        ctx.warn(&format!("Creating {}", args.instance_name))?;
        launches.run_job(ctx, op, Creation::Other).await?;
    }
    drop(lock);

    let name = &args.instance_name;
    let instance = crate::instance::console::find_instance(ctx, name).await?;
    let login = boot::await_login(ctx, name, instance, args.timeout).await?;
    ctx.set_document(json!({"name": name, "uuid": instance, "user": login.user}));
    let mut options = String::new();
    if let Some(dir) = &ctx.globals.state_dir {
        options += &format!("--state-dir {} ", dir.display());
    }
    if !login.has_succeeded {
        ctx.warn("Warning: No login with your usual keys succeeded without asking you")?;
        if let Some(key) = args.ssh_key.first() {
            options += &format!("-o IdentityFile={} ", key.with_extension("").display());
        }
    }
    ctx.print_line(&format!("{name} is ready. Log in with: gantry ssh {options}{name}"))
}

/// Reads the user's files first, so that a mistake in one is found before anything is created.
fn read_files(args: &Args) -> Result<BTreeMap<String, String>, CommandError> {
    let mut parameters = BTreeMap::new();
    let keys = args.ssh_key.iter().map(|path| read_parameter(SSH_KEYS, path));
    let keys = keys.collect::<Result<Vec<_>, _>>()?;
    if !keys.is_empty() {
        parameters.insert(SSH_KEYS.to_owned(), keys.join("\n"));
    }
    if let Some(path) = &args.user_data {
        parameters.insert(USER_DATA.to_owned(), read_parameter(USER_DATA, path)?);
    }
    Ok(parameters)
}

/// Looks for exactly this name. Other commands also take `web1` for `web1.example`.
async fn find_instance(
    ctx: &mut Context<'_>,
    name: &InstanceName,
) -> Result<Option<InstanceView>, CommandError> {
    let instances: Vec<InstanceView> = ctx.client().await?.list(&[]).await?;
    Ok(instances.into_iter().find(|instance| instance.name == *name))
}

async fn continue_with(
    ctx: &mut Context<'_>,
    args: &Args,
    launches: &mut Launches,
    existing: InstanceView,
) -> Result<(), CommandError> {
    let name = &existing.name;
    if !launches.has_made(name, &existing.tags) || existing.os != args.image.os_name()? {
        let text =
            format!("instance {name} already exists, and was not launched from this image by you");
        return Err(CommandError::argument(text).hint("choose another name"));
    }
    ctx.warn(&format!("{name} already exists, and keeps its size, network, keys and user data"))?;
    if existing.oper_state != Some(true) {
        launches.run_job(ctx, InstanceStartup::new(name.clone()), Creation::Other).await?;
    }
    Ok(())
}

/// Returns a public key that ssh will offer without being told.
async fn find_or_create_key(
    ctx: &mut Context<'_>,
    profile: &Profile,
) -> Result<String, CommandError> {
    let own = profile.own_key();
    let key = profile.default_keys.first().filter(|_| !own.exists()).unwrap_or(&own);
    if !key.exists() {
        create_private_dir(&profile.dir)?;
        ctx.machine.clone().generate_ssh_key(key).await?;
        ctx.warn(&format!("You have no ssh key, so {} was created", key.display()))?;
    }
    read_parameter(SSH_KEYS, &key.with_extension("pub"))
}

fn choose_template(cluster: &Cluster) -> Result<DiskTemplate, CommandError> {
    if !cluster.enabled_hypervisors.contains(&HypervisorKind::Kvm) {
        let error = CommandError::argument(
            "launch needs the hypervisor kvm, which this cluster has not enabled",
        );
        return Err(error.hint("see `gantry cluster modify --enabled-hypervisors`"));
    }
    let mut templates = cluster.enabled_disk_templates.iter().copied();
    templates.find(|template| *template != DiskTemplate::Diskless).ok_or_else(|| {
        CommandError::argument("this cluster has no storage for disks")
            .hint("see `gantry cluster modify --enabled-disk-templates`")
    })
}

/// Creates the default network if it is needed and missing.
async fn choose_nic(
    ctx: &mut Context<'_>,
    args: &Args,
    cluster: &Cluster,
    launches: &mut Launches,
) -> Result<NicRequest, CommandError> {
    if args.network.is_none() && cluster.nicparams.mode == NicMode::User {
        return Ok(NicRequest::default());
    }
    let name = match &args.network {
        Some(name) => name.clone(),
        None => NetworkName::new(DEFAULT_NETWORK).map_err(CommandError::failure)?,
    };
    let client = ctx.client().await?;
    if args.network.is_none()
        && client.list::<NetworkView>(&[]).await?.iter().all(|network| network.name != name)
    {
        ctx.warn(&format!("Creating the private network {name}"))?;
        let network_name = name.clone();
        let op =
            NetworkCreate { network_name, subnet: None, subnet6: None, mtu: None, project: None };
        let created = launches.run_job(ctx, op, Creation::Network(name.clone())).await;
        created.map_err(|error| error.hint("or name an existing network with --network"))?;
    }
    ctx.record_typed_names(Resource::Network, &[name.to_string()]);
    let network: NetworkView = client.get(name.as_str()).await?;
    let has_pool = network.network.is_some() || network.network6.is_some();
    Ok(NicRequest {
        network: Some(OrNone(Some(network.name))),
        ip: has_pool.then_some(IpChoice::Pool),
        ..NicRequest::default()
    })
}

fn build_opcode(
    args: &Args,
    image: &Image,
    template: DiskTemplate,
    mut osparams: BTreeMap<String, String>,
) -> InstanceCreate {
    if default_user(image.name.as_str()).is_none() {
        osparams.insert("user".to_owned(), FALLBACK_USER.to_owned());
    }
    // Host keys in the user data would replace the one that Gantry expects.
    let has_own_keys = osparams
        .get(USER_DATA)
        .is_some_and(|data| data.lines().any(|line| line.starts_with("ssh_keys:")));
    let seed = || format!("{}{}", uuid::Uuid::new_v4().simple(), uuid::Uuid::new_v4().simple());
    let memory = u32::try_from(args.memory.0).unwrap_or(u32::MAX);
    let size = args.disk.unwrap_or(IMAGE_DISK_SIZE.max(image.content.size));
    InstanceCreate {
        disks: vec![DiskRequest { size, ..DiskRequest::default() }],
        hypervisor: Some(HypervisorKind::Kvm),
        beparams: BackendOverrides {
            vcpus: Some(args.cpus.get()),
            maxmem: Some(memory),
            minmem: Some(memory),
            ..BackendOverrides::default()
        },
        os_type: image.os_name(),
        osparams,
        osparams_private: (!has_own_keys)
            .then(|| (HOST_KEY_SEED.to_owned(), seed()))
            .into_iter()
            .collect(),
        settings: args.project.as_ref().map(SettingChanges::for_project),
        pnode: args.node.clone(),
        name_check: false,
        ip_check: false,
        start: true,
        ..InstanceCreate::new(args.instance_name.clone(), template)
    }
}
