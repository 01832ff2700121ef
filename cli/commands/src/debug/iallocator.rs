//! `gantry debug iallocator`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_op;
use gantry_framework::options::{Allocator, JobArgs, parse_allocator, parse_size_argument};
use gantry_framework::parse::number::whole_number;
use gantry_framework::parse::template::parse_template;
use gantry_model::config::DiskTemplate;
use gantry_model::names::{GroupName, InstanceName};
use gantry_model::opcodes::{DiskRequest, NicRequest, TestAllocator};
use gantry_model::units::MiB;
use serde_json::{Value, json};

/// Show what an allocator is given, or what it answers
///
/// Nothing is changed. The options from --memory to --count describe new instances.
///
/// Example: gantry debug iallocator --dir out -m allocate -t file --disks 10G web9
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The name of a new instance, or the instances that are to move
    #[arg(value_name = "INSTANCE", required = true)]
    names: Vec<InstanceName>,
    /// Print the allocator's input, or run it and print its output
    #[arg(long = "dir", value_name = "DIRECTION", default_value = "in")]
    #[arg(value_parser = ["in", "out"])]
    direction: String,
    /// What the allocator is asked for
    #[arg(short, long, value_name = "MODE", default_value = "relocate",
        value_parser = ["allocate", "multi-allocate", "relocate", "node-evacuate", "change-group"])]
    mode: String,
    /// Allocator: hail (built in) or a program on the master
    #[arg(short = 'I', long, value_name = "NAME", value_parser = parse_allocator)]
    iallocator: Option<Allocator>,
    /// Memory size
    #[arg(long, value_name = "SIZE", default_value = "128", value_parser = parse_size_argument)]
    memory: MiB,
    /// Sizes of the disks
    #[arg(long, value_name = "SIZE,...", default_value = "4096,4096", value_delimiter = ',',
        value_parser = parse_size_argument)]
    disks: Vec<MiB>,
    /// Disk template; the default is the first enabled one
    #[arg(short = 't', long, value_name = "NAME", value_parser = parse_template)]
    disk_template: Option<DiskTemplate>,
    /// Network interfaces; each part can be empty
    #[arg(
        long,
        value_name = "MAC/IP/LINK,...",
        default_value = "00:11:22:33:44:55",
        value_delimiter = ','
    )]
    nics: Vec<String>,
    /// Operating system
    #[arg(short, long, value_name = "NAME")]
    os_type: Option<String>,
    /// Number of virtual CPUs
    #[arg(short = 'p', long, value_name = "N", default_value_t = 1,
        value_parser = whole_number::<u32>(1, 1024, "a whole number from 1 to 1024"))]
    vcpus: u32,
    /// Tags
    #[arg(long, value_name = "TAG,...", value_delimiter = ',')]
    tags: Vec<String>,
    /// Number of spindles that each uses
    #[arg(long, value_name = "N", default_value_t = 1,
        value_parser = whole_number::<u32>(0, 1024, "a whole number from 0 to 1024"))]
    spindle_use: u32,
    /// Number of instances in a multi-allocation
    #[arg(long, value_name = "N", default_value_t = 2,
        value_parser = whole_number::<u32>(1, 200, "a whole number from 1 to 200"))]
    count: u32,
    /// Which nodes the instances leave in an evacuation
    #[arg(long, value_name = "MODE", default_value = "all",
        value_parser = ["primary-only", "secondary-only", "all"])]
    evac_mode: String,
    /// A group to which the instances may move; can be repeated
    #[arg(long, value_name = "GROUP")]
    target_groups: Vec<GroupName>,
    #[command(flatten)]
    job: JobArgs,
}

fn parse_option<T: serde::de::DeserializeOwned>(
    option: &str,
    value: Value,
) -> Result<T, CommandError> {
    serde_json::from_value(value)
        .map_err(|error| CommandError::argument(format!("{option}: {error}")))
}

fn parse_nic(text: &str) -> Result<NicRequest, CommandError> {
    let parts = ["mac", "ip", "link"].into_iter().zip(text.splitn(3, '/'));
    let present = parts.filter(|(_, value)| !value.is_empty());
    parse_option(
        "--nics",
        Value::Object(present.map(|(key, value)| (key.into(), json!(value))).collect()),
    )
}

pub(crate) async fn run(ctx: &mut Context<'_>, mut args: Args) -> Result<(), CommandError> {
    if !args.mode.contains("allocate") {
        args.names = gantry_framework::full_names::expand_instances(ctx, &args.names).await?;
    }
    let disk = |size| DiskRequest { size, ..DiskRequest::default() };
    let op = TestAllocator {
        direction: parse_option("--dir", json!(args.direction))?,
        mode: parse_option("--mode", json!(args.mode))?,
        name: parse_option("instance", json!(args.names.first()))?,
        instances: args.names,
        iallocator: args.iallocator.and_then(Allocator::into_name),
        memory: Some(parse_option("--memory", json!(args.memory))?),
        vcpus: Some(args.vcpus),
        spindle_use: Some(args.spindle_use),
        disk_template: args.disk_template,
        hypervisor: None,
        disks: args.disks.into_iter().map(disk).collect(),
        nics: args.nics.iter().map(|text| parse_nic(text)).collect::<Result<_, _>>()?,
        os: args.os_type,
        tags: args.tags,
        group_name: None,
        count: args.count,
        evac_mode: parse_option("--evac-mode", json!(args.evac_mode))?,
        target_groups: args.target_groups,
    };
    let text = run_op(ctx, op, &args.job.op_options(), args.job.submit).await?;
    if let Some(text) = text
        && !ctx.json()
    {
        ctx.print_line(text.trim_end())?;
    }
    Ok(())
}
