//! The `gantry instance add` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_job;
use gantry_framework::options::{Allocator, Choice, JobArgs, parse_allocator, parse_size_argument};
use gantry_framework::output::time::format_log_time;
use gantry_framework::parse::arguments::{
    KeyValuesArgument, hypervisor_help, parse_key_values_argument,
};
use gantry_framework::parse::device_options::keys_help;
use gantry_framework::parse::disk::{DiskOption, collect_disks, parse_disk};
use gantry_framework::parse::duration::parse_duration;
use gantry_framework::parse::keyval::{KeyValues, parse_named_key_values};
use gantry_framework::parse::nic::{NicOption, collect_nics, parse_nic};
use gantry_framework::parse::node_pair::{NodePair, parse_node_pair};
use gantry_framework::parse::params::{parse_backend_overrides, parse_hypervisor_overrides};
use gantry_framework::parse::template::parse_template;
use gantry_model::config::DiskTemplate;
use gantry_model::config::disks::DiskKind;
use gantry_model::config::images::image_name_of;
use gantry_model::config::os::base_os_name;
use gantry_model::names::{GroupName, InstanceName};
use gantry_model::opcodes::DiskRequest;
use gantry_model::opcodes::NicRequest;
use gantry_model::opcodes::{CreateMode, ImageAdd, InstanceCreate};
use gantry_model::params::{BackendOverrides, GuestProfile, HvOverrides, ParamValue, RawHvParams};
use gantry_model::query::Resource;
use gantry_model::units::{MiB, Millis};

use super::like::{self, Definition};
use crate::image::{CloudInitArgs, PublishedArgs};
use crate::os::hidden_parameters::HiddenParameters;
use crate::os::parameters::parse_os_parameters;

/// Create an instance
///
/// Name an OS, an image that is copied to the first disk, a CD to install from, or --no-install.
/// The new instance is started, except with --no-install. With only --cdrom, it boots from the CD
/// once. If something fails, everything created so far is removed.
///
/// Example: gantry instance add -t file -s 4G -O os-image=/srv/debian.raw -B memory=1G web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Copy the definition of this instance; other options override it
    ///
    /// The new instance gets the same parameters, OS image, tags, and kinds of disks and
    /// interfaces, but not its data, addresses, private parameters or settings such as the project
    /// and rate limits. --disk and --net replace all of its disks or interfaces.
    #[arg(long, value_name = "INSTANCE")]
    pub(super) like: Option<InstanceName>,
    /// Operating system to install, as in `gantry os list`, or image:NAME
    ///
    /// With an image of `gantry image list`, the first disk has 10 GiB unless you give -s or
    /// --disk, and cloud-init gets the instance's name and addresses. Its OS parameters are user,
    /// ssh-keys, dns, user-data, and cloud-init=no. The images debian-12 and debian-13 are
    /// downloaded if the cluster lacks them.
    #[arg(short, long, value_name = "NAME")]
    pub(super) os_type: Option<String>,
    /// Accept a variant that the OS does not list
    #[arg(long)]
    force_variant: bool,
    /// Image to copy to the first disk, which has 10 GiB unless you give -s or --disk
    ///
    /// This is short for -O os-image=PATH. The image is a file on the node, or a URL that is not
    /// verified: raw (also compressed by gzip, xz or zstd), qcow2, vdi, vhdx or vmdk. A cloud
    /// image also needs --ssh-key or --user-data, which turn cloud-init on.
    #[arg(long, value_name = "PATH")]
    pub(super) image: Option<String>,
    /// Do not install an operating system
    #[arg(long)]
    pub(super) no_install: bool,
    /// Choose hardware that suits this kind of KVM guest; -H overrides it
    ///
    /// linux: discard, an I/O thread, the guest agent's channel and a watchdog. windows: q35,
    /// secure boot, a TPM, Hyper-V enlightenments and two CD drives.
    #[arg(long, value_name = "NAME", value_parser = ["linux", "windows"])]
    profile: Option<String>,
    #[command(flatten)]
    pub(super) cdroms: super::cdrom::CdromArgs,
    #[command(flatten)]
    cloud_init: CloudInitArgs,
    #[command(flatten)]
    published: PublishedArgs,
    #[command(flatten)]
    pub(super) new: NewInstanceArgs,
}

const NET_HELP: &str = "Add network interface N\n\nWithout --net, a new instance gets one \
    interface with the cluster's defaults, and an imported one those of its export.";

const DISK_HELP: &str = "Create disk N with size=SIZE and, optionally, mode=ro|rw\n\nKVM has no \
    read-only disks. With template plain, adopt=VOLUME instead of size= turns an existing LVM \
    volume into a disk and keeps its data. The volume is renamed and must not be in \
    use.\n\nTemplates rbd and ext take \
    access=userspace, and ext takes provider=NAME with its parameters.";

fn template_help() -> String {
    let real = DiskTemplate::ALL.into_iter().filter(|template| {
        *template == DiskTemplate::Diskless || template.rules().kind != DiskKind::Fake
    });
    let names: Vec<&str> = real.map(DiskTemplate::as_str).collect();
    format!("Disk template: {}; the default is the first enabled one", names.join(", "))
}

/// Options that `add` and `import` share.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct NewInstanceArgs {
    /// Name of the instance
    instance_name: InstanceName,
    #[arg(short = 't', long, value_name = "NAME", value_parser = parse_template,
        help = template_help())]
    disk_template: Option<DiskTemplate>,
    /// Create one disk of this size, for example 512, 1.5G or 2T
    #[arg(short = 's', long, value_name = "SIZE", value_parser = parse_size_argument)]
    os_size: Option<MiB>,
    /// Create disk N with size=SIZE and, optionally, mode=ro|rw, name=TEXT and vg=GROUP
    #[arg(long = "disk", value_name = "N:KEY=VALUE,...", value_parser = parse_disk,
        long_help = keys_help(DISK_HELP, DiskRequest::OPTIONS))]
    pub(super) disks: Vec<DiskOption>,
    /// Node that runs the instance; by default, the cluster chooses it
    ///
    /// The cluster picks a node that keeps it balanced and able to survive the loss of any node.
    /// For mirrored disks, give the secondary node after a colon; other templates ignore it.
    #[arg(short, long, value_name = "NODE[:NODE]", value_parser = parse_node_pair)]
    node: Option<NodePair>,
    /// Allocator that chooses the node: hail (built in) or a program on the master
    ///
    /// The default is the cluster's allocator, which can also be written as a dot. Programs must be
    /// in /etc/gantry/iallocators or in one of Ganeti's directories; allocators written for Ganeti
    /// work.
    #[arg(short = 'I', long, value_name = "NAME", conflicts_with = "node",
        value_parser = parse_allocator)]
    iallocator: Option<Allocator>,
    /// Node group in which the allocator chooses; the default is any group
    #[arg(short = 'g', long, value_name = "GROUP", conflicts_with = "node")]
    node_group: Option<GroupName>,
    /// OS parameters, as in `gantry os info`
    #[arg(short = 'O', long, value_name = "KEY=VALUE,...",
        value_parser = parse_key_values_argument)]
    pub(super) os_parameters: Option<KeyValuesArgument>,
    #[command(flatten)]
    hidden: HiddenParameters,
    /// Hypervisor and its parameters
    #[arg(short = 'H', long, value_name = "HV[:KEY=VALUE,...]",
        value_parser = parse_named_key_values,
        long_help = hypervisor_help("Hypervisor and its parameters"))]
    pub(super) hypervisor_parameters: Option<(String, KeyValues)>,
    /// Backend parameters, for example memory=1G,vcpus=2
    #[arg(short = 'B', long, value_name = "KEY=VALUE,...",
        value_parser = parse_key_values_argument)]
    pub(super) backend_parameters: Option<KeyValuesArgument>,
    /// Tags of the instance
    #[arg(long, value_name = "TAG,...", value_delimiter = ',')]
    tags: Vec<String>,
    /// Do not start the instance
    #[arg(long)]
    no_start: bool,
    /// Add network interface N
    #[arg(long, value_name = "N:KEY=VALUE,...", value_parser = parse_nic,
        long_help = keys_help(NET_HELP, NicRequest::OPTIONS))]
    pub(super) net: Vec<NicOption>,
    /// Create the instance without network interfaces
    #[arg(long)]
    pub(super) no_nics: bool,
    /// Allow an IP address that is reserved, or already in use on the same link
    #[arg(long)]
    no_conflicts_check: bool,
    /// Subdirectory for the disks of template `file`
    #[arg(long, value_name = "DIR")]
    file_storage_dir: Option<String>,
    /// Driver for file disks; only `loop` works
    #[arg(long, value_name = "DRIVER", value_parser = ["loop", "blktap", "blktap2"])]
    file_driver: Option<String>,
    /// Do not wait until the replicas of mirrored disks are in sync
    #[arg(long)]
    no_wait_for_sync: bool,
    /// Ignored: without -n, all nodes are locked until one is chosen
    #[arg(long)]
    opportunistic_locking: bool,
    /// Create the instance even if it violates the instance policy
    #[arg(long)]
    ignore_ipolicy: bool,
    /// Add an interface on which the guest reaches the metadata service
    #[arg(short = 'c', long, value_name = "yes|no", hide_possible_values = true)]
    communication: Option<Choice>,
    /// Time for the helper guest of an untrusted OS to ask the metadata service
    #[arg(long, value_name = "TIME", default_value = "300", value_parser = parse_duration)]
    helper_startup_timeout: Millis,
    /// Time for it to install the OS and shut down
    #[arg(long, value_name = "TIME", default_value = "7200", value_parser = parse_duration)]
    helper_shutdown_timeout: Millis,
    #[command(flatten)]
    settings: super::settings::InstanceSettingsArgs,
    /// Only reserve the name, the addresses and a place on the nodes
    #[arg(long, conflicts_with = "commit")]
    pub(super) forthcoming: bool,
    /// Create an instance that was added with --forthcoming
    ///
    /// It keeps its nodes, disks and interfaces. You can still give its OS and parameters.
    #[arg(long)]
    pub(super) commit: bool,
    #[command(flatten)]
    checks: NameCheckArgs,
    #[command(flatten)]
    job: JobArgs,
}

/// Options that control how a new instance name is checked.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(super) struct NameCheckArgs {
    /// Refuse a name that does not resolve on the master
    #[arg(long)]
    pub(super) name_check: bool,
    /// With --name-check, also refuse it if a machine answers at its address
    #[arg(long)]
    pub(super) ip_check: bool,
    /// Deprecated and ignored: this is the default
    #[arg(long, conflicts_with = "name_check")]
    no_name_check: bool,
    /// Deprecated and ignored: this is the default
    #[arg(long, conflicts_with = "ip_check")]
    no_ip_check: bool,
}

impl NameCheckArgs {
    pub(super) fn warn_deprecated(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        let deprecated =
            [(self.no_name_check, "--no-name-check"), (self.no_ip_check, "--no-ip-check")];
        for (is_given, option) in deprecated {
            if is_given {
                ctx.warn(&format!("Warning: {option} is deprecated and ignored"))?;
            }
        }
        Ok(())
    }
}

/// The default disk size for `--image`. Common cloud images fit, with free space to spare.
pub(crate) const IMAGE_DISK_SIZE: MiB = MiB(10 * 1024);

impl Args {
    /// Implements `--like`: fills in everything the options leave open from another instance.
    fn fill_from(&mut self, mut other: Definition) {
        let new = &mut self.new;
        let is_same_template = new.disk_template.is_none_or(|template| template == other.template);
        let template = *new.disk_template.get_or_insert(other.template);
        if new.disks.is_empty() && template != DiskTemplate::Diskless {
            for disk in other.disks.iter_mut().filter(|_| !is_same_template) {
                disk.request.vg = None;
            }
            if let Some(first) = other.disks.first_mut() {
                first.request.size = new.os_size.take().unwrap_or(first.request.size);
            }
            new.disks = other.disks;
        }
        if new.net.is_empty() && !new.no_nics {
            // Skip the communication NIC: the new instance gets its own, named after it.
            let n_nics = other.nics.len();
            other.nics.retain(|nic| !nic.request.is_for_communication());
            new.communication =
                new.communication.or((other.nics.len() < n_nics).then_some(Choice::Yes));
            for (index, nic) in (0..).zip(&mut other.nics) {
                nic.index = index;
            }
            new.no_nics = other.nics.is_empty();
            new.net = other.nics;
        }
        let default = (other.hypervisor.clone(), KeyValues::new());
        let (hypervisor, given) = new.hypervisor_parameters.get_or_insert(default);
        if *hypervisor == other.hypervisor {
            like::fill_defaults(given, other.hvparams);
        }
        like::fill_defaults(&mut new.backend_parameters.get_or_insert_default().0, other.beparams);
        let osparams = &mut new.os_parameters.get_or_insert_default().0;
        let has_image_file =
            self.image.is_some() || osparams.iter().any(|(key, _)| key == "os-image");
        let other_os = Some(other.os.clone()).filter(|os| !os.is_empty());
        let is_replaced = has_image_file && image_name_of(&other.os).is_some();
        self.os_type = self.os_type.take().or(other_os.filter(|_| !is_replaced));
        let os = self.os_type.as_deref().unwrap_or_default();
        let takes_image = !has_image_file
            && !self.no_install
            && image_name_of(os).is_none()
            && !new.disks.is_empty();
        // A different OS has different parameters.
        let is_same_os = base_os_name(os) == base_os_name(&other.os);
        // Without an OS, the parameters are for cloud-init, which needs an image.
        let takes_parameters = is_same_os && (!os.is_empty() || has_image_file || takes_image);
        other
            .osparams
            .retain(|(key, _)| if key == "os-image" { takes_image } else { takes_parameters });
        like::fill_defaults(osparams, other.osparams);
        // Like the original instance, the copy may have nothing to install.
        self.no_install |= self.image.is_none()
            && self.os_type.is_none()
            && osparams.iter().all(|(key, _)| key != "os-image");
        if new.tags.is_empty() {
            new.tags = other.tags;
        }
    }
}

pub(crate) async fn run(ctx: &mut Context<'_>, mut args: Args) -> Result<(), CommandError> {
    if let Some(other) = args.like.clone() {
        args.fill_from(like::fetch_definition(ctx, &other).await?);
    }
    let uses_stored_image =
        args.os_type.as_deref().and_then(image_name_of).is_some() && !args.no_install;
    if (args.image.is_some() || uses_stored_image) && args.new.disks.is_empty() && !args.new.commit
    {
        args.new.os_size.get_or_insert(IMAGE_DISK_SIZE);
    }
    let mut op = args.new.build_opcode(ctx, CreateMode::Create).await?;
    args.cloud_init.add_to(&mut op.osparams)?;
    if args.image.and_then(|path| op.osparams.insert("os-image".into(), path)).is_some() {
        return Err(CommandError::argument("--image and -O os-image cannot be used together"));
    }
    op.profile = args
        .profile
        .as_deref()
        .map(|name| if name == "windows" { GuestProfile::Windows } else { GuestProfile::Linux });
    for (name, medium) in args.cdroms.parameters() {
        op.hvparams.insert(name, ParamValue::Text(medium.into()));
    }
    let has_content = args.os_type.is_some() || op.osparams.contains_key("os-image");
    op.boot_cdrom = args.cdroms.cdrom.is_some() && !has_content && !args.no_install;
    args.no_install |= op.boot_cdrom;
    let Args { os_type, force_variant, no_install, published, new, .. } = args;
    let image = match &os_type {
        Some(os) if uses_stored_image => published.download_if_missing(ctx, os).await?,
        _ => None,
    };
    if let Some(image) = image.as_ref().filter(|_| !new.job.takes_effect()) {
        let text = format!(
            "image {} would be downloaded first, so the rest cannot be checked",
            image.image_name
        );
        return Err(CommandError::argument(text).hint(format!("it comes from {}", image.source)));
    }
    new.submit_with_download(
        ctx,
        image,
        InstanceCreate { os_type, force_variant, no_install, ..op },
    )
    .await
}

impl NewInstanceArgs {
    pub(crate) async fn build_opcode(
        &self,
        ctx: &mut Context<'_>,
        mode: CreateMode,
    ) -> Result<InstanceCreate, CommandError> {
        self.checks.warn_deprecated(ctx)?;
        if let Some(driver) = self.file_driver.as_deref().filter(|driver| *driver != "loop") {
            let text = format!("--file-driver {driver}: only Xen supports this driver");
            return Err(CommandError::argument(text)
                .hint("use --file-driver loop, or leave the option out"));
        }
        let hvparams = match &self.hypervisor_parameters {
            Some((name, pairs)) => Some(parse_hypervisor_overrides(name, pairs)?),
            None => None,
        };
        let beparams = match &self.backend_parameters {
            Some(KeyValuesArgument(pairs)) => parse_backend_overrides(pairs)?,
            None => BackendOverrides::default(),
        };
        let osparams = parse_os_parameters(self.os_parameters.as_ref())?;
        let (osparams_private, secret) = self.hidden.read(ctx).await?;
        let disk_template = match self.disk_template {
            Some(template) => template,
            None => query_default_template(ctx).await?,
        };
        let is_import = mode == CreateMode::Import;
        let has_devices = is_import || self.commit;
        let pair = self.node.as_ref();
        Ok(InstanceCreate {
            disks: if has_devices && self.os_size.is_none() && self.disks.is_empty() {
                Vec::new()
            } else {
                collect_disks(disk_template, self.os_size, &self.disks)?
            },
            nics: collect_nics(self.no_nics || (has_devices && self.net.is_empty()), &self.net)?,
            no_nics: is_import && self.no_nics,
            wait_for_sync: !self.no_wait_for_sync,
            group_name: self.node_group.clone(),
            name_check: self.checks.name_check,
            ip_check: self.checks.ip_check,
            conflicts_check: !self.no_conflicts_check,
            file_storage_dir: self.file_storage_dir.clone(),
            ignore_ipolicy: self.ignore_ipolicy,
            pnode: pair.map(|pair| pair.primary.clone()),
            snode: pair
                .and_then(|pair| pair.secondary.clone())
                .filter(|_| disk_template.is_mirrored()),
            iallocator: self.iallocator.clone().and_then(Allocator::into_name),
            hypervisor: hvparams.as_ref().map(HvOverrides::kind),
            hvparams: hvparams.as_ref().map(RawHvParams::from).unwrap_or_default(),
            beparams,
            osparams,
            osparams_private,
            osparams_secret: secret.into(),
            start: !self.no_start,
            instance_communication: self.communication == Some(Choice::Yes),
            helper_startup_timeout: self.helper_startup_timeout.into(),
            helper_shutdown_timeout: self.helper_shutdown_timeout.into(),
            tags: self.tags.clone(),
            settings: self.settings.changes(),
            forthcoming: self.forthcoming,
            commit: self.commit,
            mode,
            ..InstanceCreate::new(self.instance_name.clone(), disk_template)
        })
    }

    pub(crate) async fn submit(
        &self,
        ctx: &mut Context<'_>,
        op: InstanceCreate,
    ) -> Result<(), CommandError> {
        self.submit_with_download(ctx, None, op).await
    }

    async fn submit_with_download(
        &self,
        ctx: &mut Context<'_>,
        image: Option<ImageAdd>,
        op: InstanceCreate,
    ) -> Result<(), CommandError> {
        // The instance is new, so a "not found" error can only be about a node.
        let nodes = op.pnode.iter().chain(&op.src_node);
        ctx.record_typed_names(Resource::Node, &nodes.map(ToString::to_string).collect::<Vec<_>>());
        let names_secondary = self.node.as_ref().is_some_and(|pair| pair.secondary.is_some());
        if names_secondary && !op.disk_template.is_mirrored() {
            let time = format_log_time((ctx.io.now)(), &(ctx.io.time_zone)());
            let text = "Secondary node will be ignored on non-mirrored disk template";
            // Ganeti prints this from the job, so it is formatted as a line of the job's log.
            ctx.print_line(&format!("{time}  - WARNING: {text}"))?;
        }
        let download = image.map(|image| ctx.request(image, &self.job.op_options()));
        let ops = download.into_iter().chain([ctx.request(op, &self.job.op_options())]).collect();
        run_job(ctx, ops, self.job.submit).await.map(drop)
    }
}

pub(crate) async fn query_default_template(
    ctx: &mut Context<'_>,
) -> Result<DiskTemplate, CommandError> {
    let info = ctx.client().await?.query_cluster().await?;
    info.cluster.enabled_disk_templates.first().copied().ok_or_else(|| {
        CommandError::argument("the cluster has no disk template enabled: give --disk-template")
    })
}
