//! `gantry placement hspace`, also installed as `hspace`: computes the remaining capacity.

use std::path::PathBuf;

use clap::ValueHint;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_placement::allocate::{AllocateOptions, Targets};
use gantry_placement::cluster::{Cluster, Layout, PrepareOptions};
use gantry_placement::description::{
    AllocPolicy, Disk, DiskTemplate, Instance, InstanceStatus, Spec,
};
use gantry_placement::fill::{FillResult, Filler, fill_in_tiers};
use gantry_placement::index::{GroupIdx, NodeIdx};
use gantry_placement::redundancy::find_groups_at_risk;
use gantry_placement::sizes::{SizeError, parse_size_mib};
use gantry_placement::text::DuplicateNames;

use super::arguments::{LimitArgs, VerbosityArgs};
use super::keys::YesNo;
use super::source::{SourceArgs, build_cluster};
use super::space_report::{AllocationMode, SpaceReport};
use super::tables::show_nodes;
use crate::chart::Chart;
use crate::dump::save;
use crate::output::{error, reject_arguments};

/// Find out how many more instances fit
///
/// The command places instances until the cluster is full: first large ones, which become smaller
/// as space runs out (tiered), then instances of one size (standard). The sizes come from the
/// cluster's policy.
///
/// Example: gantry placement hspace --simulate p,20,8t,64g,16 --disk-template drbd
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    #[arg(hide = true, help = "Not accepted")]
    arguments: Vec<String>,
    #[command(flatten)]
    source: SourceArgs,
    /// Simulate a cluster, for example p,20,8t,64g,16; repeat the option for further groups
    #[arg(long, value_name = "SPEC")]
    simulate: Vec<String>,
    /// Disk template of the instances
    #[arg(long, value_name = "TEMPLATE", value_parser = parse_template)]
    disk_template: Option<DiskTemplate>,
    /// Number of spindles that an instance uses
    #[arg(long, value_name = "SPINDLES", value_parser = clap::value_parser!(i64).range(0..))]
    spindle_use: Option<i64>,
    /// Size of a standard instance: disk, memory, CPUs and, optionally, spindles
    #[arg(long, value_name = "DISK,MEMORY,CPUS", value_parser = parse_size)]
    standard_alloc: Option<Size>,
    /// Size of the largest instance; later ones are smaller
    #[arg(long, value_name = "DISK,MEMORY,CPUS", value_parser = parse_size)]
    tiered_alloc: Option<Size>,
    /// Maximum number of instances to place
    #[arg(short = 'l', long, value_name = "N", allow_negative_numbers = true)]
    max_length: Option<i64>,
    /// Only exclude groups that already cannot survive the loss of a node
    #[arg(long)]
    independent_groups: bool,
    /// Place instances even if the cluster already cannot survive the loss of a node
    #[arg(long)]
    accept_existing_errors: bool,
    /// Do not check whether the cluster can survive the loss of a node
    #[arg(long)]
    no_capacity_checks: bool,
    /// Print keys and values for scripts
    #[arg(
        long, value_name = "yes|no", value_enum,
        num_args = 0..=1, require_equals = true, default_missing_value = "yes"
    )]
    machine_readable: Option<YesNo>,
    /// Show the nodes, with these fields; with + in front, they are added to the default fields
    #[arg(
        short = 'p', long, value_name = "FIELD,...",
        num_args = 0..=1, require_equals = true, default_missing_value = ""
    )]
    print_nodes: Option<String>,
    /// Save the cluster to FILE.tiered and FILE.standard
    #[arg(short = 'S', long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    save: Option<PathBuf>,
    /// Draw the nodes before and after to this SVG file
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    svg: Option<PathBuf>,
    #[command(flatten)]
    verbosity: VerbosityArgs,
    #[command(flatten)]
    limits: LimitArgs,
}

/// Why an option that describes the instances is invalid.
#[derive(Debug, thiserror::Error)]
enum SpecError {
    #[error("there is no disk template '{0}'")]
    UnknownTemplate(String),
    #[error("Invalid specification: '{0}', expected disk,ram,cpu")]
    Malformed(String),
    #[error("cannot parse string '{0}'")]
    Count(String),
    #[error(transparent)]
    Size(#[from] SizeError),
}

fn parse_template(text: &str) -> Result<DiskTemplate, SpecError> {
    DiskTemplate::from_name(text).ok_or_else(|| SpecError::UnknownTemplate(text.to_owned()))
}

/// The size of instances that are placed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Size {
    pub(super) memory_mib: i64,
    pub(super) disk_mib: i64,
    pub(super) n_vcpus: i64,
    pub(super) n_spindles: i64,
}

fn parse_size(text: &str) -> Result<Size, SpecError> {
    let parts: Vec<&str> = text.split(',').collect();
    let count = |text: &str| {
        let count = text.parse::<i64>().ok().filter(|count| (0..=1 << 40).contains(count));
        count.ok_or_else(|| SpecError::Count(text.to_owned()))
    };
    match parts.as_slice() {
        &[disk, memory, cpus, ref spindles @ ..] if spindles.len() < 2 => Ok(Size {
            disk_mib: parse_size_mib(disk)?,
            memory_mib: parse_size_mib(memory)?,
            n_vcpus: count(cpus)?,
            n_spindles: spindles.first().map_or(Ok(1), |text| count(text))?,
        }),
        _ => Err(SpecError::Malformed(text.to_owned())),
    }
}

impl From<&Spec> for Size {
    fn from(spec: &Spec) -> Self {
        Self {
            memory_mib: spec.memory_mib,
            disk_mib: spec.disk_mib,
            n_vcpus: spec.n_cpus,
            n_spindles: spec.spindle_use,
        }
    }
}

impl Size {
    fn instance(self, template: DiskTemplate, spindle_use: i64) -> Instance {
        Instance {
            name: "new".to_owned(),
            memory_mib: self.memory_mib,
            disk_mib: self.disk_mib,
            disks: vec![Disk { size_mib: self.disk_mib, n_spindles: Some(self.n_spindles) }],
            n_vcpus: self.n_vcpus,
            status: InstanceStatus::Running,
            auto_balance: true,
            is_pinned: false,
            constraints: Default::default(),
            primary: NodeIdx(0),
            secondary: None,
            template,
            tags: Vec::new(),
            spindle_use,
            networks: Vec::new(),
            is_forthcoming: false,
        }
    }
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    reject_arguments(&args.arguments)?;
    let verbosity = args.verbosity.level();
    let description =
        args.source.load_description(ctx, &args.simulate, DuplicateNames::Reject).await?;
    let mut preparation = PrepareOptions {
        kvm_node_memory_mib: args.source.kvm_node_memory_mib(),
        ..PrepareOptions::default()
    };
    args.limits.apply_to(&mut preparation);
    let mut cluster = build_cluster(ctx, description, &preparation, verbosity)?;
    let layout = args.source.layout(&cluster);
    let nodes: Vec<NodeIdx> = cluster.nodes().collect();
    let policy = cluster.description.policy.clone();
    let first = policy.disk_templates.first().copied();
    let template = args.disk_template.or(first);
    let template =
        template.ok_or_else(|| error("null list of disk templates received from cluster"))?;
    let spindle_use = args.spindle_use.unwrap_or(policy.std.spindle_use);
    let suffix = cluster.common_suffix();
    if !suffix.is_empty() && verbosity > 1 {
        ctx.warn(&format!("Note: Stripping common suffix of '{suffix}' from names"))?;
    }
    let fields = args.print_nodes.as_deref();
    show_nodes(ctx, fields, "Initial cluster", &cluster, &layout, &nodes)?;
    let for_scripts = args.machine_readable == Some(YesNo::Yes);
    let mut report = SpaceReport::new(&cluster, &layout, template, for_scripts);
    report.print_cluster(ctx)?;

    let allocation = Allocation::new(ctx, &args, &mut cluster, &layout, template)?;
    let n_max = args.max_length.and_then(|n| usize::try_from(n).ok());
    let start = FillResult::new(layout);
    let initial = start.clone();

    let largest: Vec<Size> = match args.tiered_alloc {
        Some(size) => vec![size],
        None => policy.bounds.iter().map(|bounds| Size::from(&bounds.max)).collect(),
    };
    let &largest_first =
        largest.first().ok_or_else(|| error("Empty list of specs received from the cluster"))?;
    let mut tiered = start.clone();
    if let Some(targets) = &allocation.targets {
        let mut filler = Filler::new(&mut cluster, targets, &allocation.options);
        for size in &largest {
            let instance = size.instance(template, spindle_use);
            tiered = fill_in_tiers(&mut filler, tiered, &instance, n_max);
        }
        filler.finish(&tiered);
    }
    allocation.mark_if_skipped(&mut tiered);
    print_and_save(ctx, &args, &cluster, AllocationMode::Tiered, &tiered)?;
    report.print_tiered(ctx, &cluster, largest_first, &tiered)?;

    let standard_size = args.standard_alloc.unwrap_or_else(|| Size::from(&policy.std));
    let mut standard = start;
    if let Some(targets) = &allocation.targets {
        let mut filler = Filler::new_after(&mut cluster, targets, &allocation.options, &standard);
        let instance = standard_size.instance(template, spindle_use);
        standard = filler.fill(standard, &instance, n_max);
        filler.finish(&standard);
    } else {
        Filler::reset(&mut cluster, &standard);
    }
    allocation.mark_if_skipped(&mut standard);
    print_and_save(ctx, &args, &cluster, AllocationMode::Standard, &standard)?;
    draw(ctx, &args, &cluster, [&initial, &tiered, &standard])?;
    report.print_standard(ctx, &cluster, standard_size, &standard)
}

/// Draws the initial cluster, and the cluster after tiered and after standard allocation.
fn draw(
    ctx: &mut Context<'_>,
    args: &Args,
    cluster: &Cluster,
    [initial, tiered, standard]: [&FillResult; 3],
) -> Result<(), CommandError> {
    let n_tiered = tiered.placed.len();
    let n_standard = standard.placed.len();
    let title = format!("Room for {n_tiered} instances in tiers, or {n_standard} standard ones");
    let states = [
        ("now", &initial.layout),
        ("tiered", &tiered.layout),
        ("standard instances", &standard.layout),
    ];
    let nodes: Vec<NodeIdx> = cluster.nodes().collect();
    let chart = Chart { title: &title, cluster, nodes: &nodes, states: &states, steps: &[] };
    chart.write(ctx, args.svg.as_deref())
}

/// Where and how instances may be allocated.
struct Allocation {
    options: AllocateOptions,
    /// `None` if existing N+1 failures forbid any allocation.
    targets: Option<Targets>,
}

impl Allocation {
    fn new(
        ctx: &mut Context<'_>,
        args: &Args,
        cluster: &mut Cluster,
        layout: &Layout,
        template: DiskTemplate,
    ) -> Result<Self, CommandError> {
        let mut options = AllocateOptions {
            capacity_checks: !args.no_capacity_checks,
            accept_existing: args.accept_existing_errors,
            ..AllocateOptions::default()
        };
        let nodes: Vec<NodeIdx> = cluster.nodes().collect();
        let (bad_nodes, _) = cluster.find_n1_failures(layout, &nodes);
        let at_risk = if args.independent_groups || args.verbosity.level() > 3 {
            find_groups_at_risk(cluster, layout, &options)
        } else {
            Vec::new()
        };
        if args.verbosity.level() > 3 && !at_risk.is_empty() {
            let name = |group: &GroupIdx| cluster.description.groups[group.index()].name.as_str();
            let names: Vec<&str> = at_risk.iter().map(name).collect();
            ctx.warn(&format!("Bad groups: {names:?}"))?;
        }
        if !args.accept_existing_errors {
            let bad_groups = bad_nodes.iter().map(|&node| cluster.capacity(node).group);
            mark_unallocable(cluster, bad_groups.collect());
        }
        if args.independent_groups {
            mark_unallocable(cluster, at_risk.clone());
            options.unchecked_groups = at_risk;
        }
        let is_open = |group: &gantry_placement::description::Group| {
            group.alloc_policy != AllocPolicy::Unallocable
        };
        let some_open = cluster.description.groups.iter().any(is_open);
        let may_allocate = args.accept_existing_errors
            || (args.independent_groups && some_open)
            || bad_nodes.is_empty();
        if !may_allocate && some_open {
            ctx.warn(
                "Note: nothing is counted, because some nodes fail N+1. --independent-groups \
                 counts the other groups, and --accept-existing-errors all of them.",
            )?;
        }
        let targets = Targets::select(cluster, &nodes, &options, template.n_nodes(), true);
        if may_allocate && let Some(shortage) = targets.empty_error(cluster) {
            return Err(error(format_args!("failure during allocation: {shortage}")));
        }
        Ok(Self { options, targets: may_allocate.then_some(targets) })
    }

    /// Records the failure reason if allocation was not even attempted.
    fn mark_if_skipped(&self, filled: &mut FillResult) {
        if self.targets.is_none() {
            filled.mark_not_redundant();
        }
    }
}

/// Marks groups as unallocable.
fn mark_unallocable(cluster: &mut Cluster, groups: Vec<GroupIdx>) {
    for group in groups {
        cluster.description.groups[group.index()].alloc_policy = AllocPolicy::Unallocable;
    }
}

fn print_and_save(
    ctx: &mut Context<'_>,
    args: &Args,
    cluster: &Cluster,
    kind: AllocationMode,
    filled: &FillResult,
) -> Result<(), CommandError> {
    let name = kind.name();
    let nodes: Vec<NodeIdx> = cluster.nodes().collect();
    let title = format!("{name} allocation");
    if args.verbosity.level() > 1 {
        ctx.warn(&format!("{title} map"))?;
        for instance in &filled.placed {
            let node = |node: NodeIdx| cluster.description.node(node).name.as_str();
            ctx.warn(&format!(
                " {} {} {} {} {} {}",
                instance.name,
                node(instance.primary),
                instance.secondary.map_or("", node),
                instance.memory_mib,
                instance.disk_mib,
                instance.n_vcpus
            ))?;
        }
    }
    show_nodes(ctx, args.print_nodes.as_deref(), &title, cluster, &filled.layout, &nodes)?;
    if args.save.is_some() {
        let lower = name.to_lowercase();
        let when = format!("after {lower} allocation");
        let described = cluster.describe(&filled.layout, None);
        save(ctx, args.save.as_deref(), &lower, &when, &described)?;
    }
    Ok(())
}
