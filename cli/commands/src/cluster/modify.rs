//! `gantry cluster modify`

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::jobs::run_one;
use gantry_framework::options::{Choice, JobArgs};
use gantry_framework::parse::ParseError;
use gantry_framework::parse::arguments::{
    KeyValuesArgument, hypervisor_help, parse_key_values_argument,
};
use gantry_framework::parse::duration::parse_opcode_duration;
use gantry_framework::parse::keyval::{KeyValue, KeyValues, parse_named_key_values};
use gantry_framework::parse::nic::parse_nic_overrides;
use gantry_framework::parse::params::{
    ParamsError, parse_backend_overrides, parse_hypervisor_defaults,
};
use gantry_model::config::{JobPlacement, MasterIpChoice};
use gantry_model::opcodes::ClusterSetParams;
use gantry_model::params::DefaultsChange;
use gantry_model::units::Seconds;

use super::allocators::AllocatorArgs;
use super::init::parse_pool_size;
use super::init::policy::PolicyChangeArgs;
use super::init::settings::SettingChangeArgs;
use super::master_ip::{MasterIpArgs, parse_master_ip};

/// Change the settings of the cluster
///
/// Default parameters apply to all instances that have no value of their own. Running guests use
/// them after their next start. A larger candidate pool is filled at once; a smaller one never
/// demotes a node. If the new master IP cannot be activated, the setting is changed anyway, and the
/// master keeps trying.
///
/// With --auto-failover, the master restarts the instances of a dead node on other nodes that have
/// access to their disks. It first needs proof that they have stopped: a power-off by the node's
/// `fence_agent` or `oob_program`, or an expired lease in a group with `watchdog`. These are node
/// parameters. After an orderly shutdown or a stop of the daemon, it waits for `reboot_timeout`.
///
/// With --job-placement=spread, the master candidates take turns running jobs on instances. This
/// relieves a busy master, but makes each of these jobs a little slower.
///
/// Example: gantry cluster modify -N link=br1 -H kvm:kernel_path=/boot/guest
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Number of master candidates: nodes that store the cluster's state
    #[arg(short = 'C', long, value_name = "N", value_parser = parse_pool_size)]
    candidate_pool_size: Option<u32>,
    /// Maximum number of jobs that run at the same time
    #[arg(long, value_name = "N", value_parser = parse_job_count)]
    max_running_jobs: Option<u32>,
    /// Maximum number of unfinished jobs of an API user without the right write
    #[arg(long, value_name = "N")]
    max_jobs_per_user: Option<u32>,
    /// Stored for Ganeti's scripts, and otherwise ignored: Gantry tracks every running job
    #[arg(long, value_name = "N", value_parser = parse_job_count)]
    max_tracked_jobs: Option<u32>,
    /// Automatically restart instances elsewhere when their node is confirmed dead
    #[arg(long, value_name = "yes|no", hide_possible_values = true)]
    auto_failover: Option<Choice>,
    /// When to balance the nodes by live migration: a cron expression, times such as 03:00, or none
    #[arg(long, value_name = "WHEN")]
    balance_schedule: Option<String>,
    /// Time zone of that schedule, such as Europe/Berlin (default UTC)
    #[arg(long, value_name = "ZONE")]
    balance_time_zone: Option<String>,
    /// How long the bin keeps deleted instances and disks, such as 3d; 0 deletes them at once
    #[arg(long, value_name = "TIME", value_parser = parse_opcode_duration)]
    bin_time: Option<Seconds>,
    /// Use the bin also for Ganeti's commands and version 2 of the API
    #[arg(long, value_name = "yes|no", hide_possible_values = true)]
    bin_for_ganeti: Option<Choice>,
    /// IP address that always leads to the master
    #[arg(long, value_name = "ADDRESS|none", value_parser = parse_master_ip)]
    master_ip: Option<MasterIpChoice>,
    /// Where jobs run: on the master, or spread over the master candidates
    #[arg(long, value_name = "master|spread", hide_possible_values = true)]
    job_placement: Option<PlacementArg>,
    #[command(flatten)]
    address: MasterIpArgs,
    #[command(flatten)]
    allocators: AllocatorArgs,
    /// Default parameters of network interfaces: mode=, link=, vlan=
    #[arg(short = 'N', long, value_name = "KEY=VALUE,...",
        value_parser = parse_key_values_argument)]
    nic_parameters: Option<KeyValuesArgument>,
    /// Default hypervisor parameters, for example kvm:kernel_path=/boot/guest
    #[arg(short = 'H', long, value_name = "HV:KEY=VALUE,...",
        value_parser = parse_named_key_values, long_help = hypervisor_help(
            "Default hypervisor parameters, for example kvm:kernel_path=/boot/guest"))]
    hypervisor_parameters: Vec<(String, KeyValues)>,
    /// Default backend parameters, for example maxmem=1G,vcpus=2
    #[arg(short = 'B', long, value_name = "KEY=VALUE,...",
        value_parser = parse_key_values_argument)]
    backend_parameters: Option<KeyValuesArgument>,
    #[command(flatten)]
    policy: PolicyChangeArgs,
    #[command(flatten)]
    settings: SettingChangeArgs,
    /// Ignored: no setting needs a confirmation yet
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    job: JobArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum PlacementArg {
    Master,
    Spread,
}

fn parse_job_count(text: &str) -> Result<u32, ParseError> {
    let jobs = text.parse().ok().filter(|jobs| *jobs > 0);
    jobs.ok_or_else(|| ParseError::new("number", text, "a whole number of jobs (1 or more)"))
}

/// Rejects the value `default`. Elsewhere it refers to the defaults that this command changes.
fn check_no_default(pairs: &KeyValues) -> Result<(), CommandError> {
    let is_default = |value: &KeyValue| matches!(value, KeyValue::Text(text) if text == "default");
    match pairs.iter().find(|(_, value)| is_default(value)) {
        None => Ok(()),
        Some((name, _)) => Err(ParamsError::NoDefault(name.clone()).into()),
    }
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let plain = [&args.nic_parameters, &args.backend_parameters];
    let plain = plain.into_iter().flatten().map(|KeyValuesArgument(pairs)| pairs);
    for pairs in plain {
        check_no_default(pairs)?;
    }
    let op = ClusterSetParams {
        candidate_pool_size: args.candidate_pool_size,
        max_running_jobs: args.max_running_jobs,
        max_jobs_per_user: args.max_jobs_per_user,
        max_tracked_jobs: args.max_tracked_jobs,
        balance_schedule: args.balance_schedule.clone(),
        balance_time_zone: args.balance_time_zone.clone(),
        auto_failover: args.auto_failover.map(|choice| choice == Choice::Yes),
        bin_time: args.bin_time,
        bin_for_ganeti: args.bin_for_ganeti.map(|choice| choice == Choice::Yes),
        job_placement: args.job_placement.map(|placement| match placement {
            PlacementArg::Master => JobPlacement::Master,
            PlacementArg::Spread => JobPlacement::Spread,
        }),
        default_iallocator: args.allocators.name(),
        default_iallocator_params: args.allocators.parse_parameters()?,
        master_ip: args.master_ip,
        master_netdev: args.address.master_netdev,
        master_netmask: args.address.master_netmask,
        use_external_mip_script: args
            .address
            .use_external_mip_script
            .map(|choice| choice == Choice::Yes),
        hvparams: parse_hypervisor_changes(&args.hypervisor_parameters)?,
        beparams: match &args.backend_parameters {
            Some(KeyValuesArgument(pairs)) => Some(parse_backend_overrides(pairs)?),
            None => None,
        },
        nicparams: match &args.nic_parameters {
            Some(KeyValuesArgument(pairs)) => Some(parse_nic_overrides(pairs)?),
            None => None,
        },
        ipolicy: args.policy.to_change()?,
        ..args.settings.into_opcode()?
    };
    if op == ClusterSetParams::default() {
        let text = "Please give at least one of the parameters.".to_owned();
        return Err(CommandError::new(CommandErrorKind::Failed, Failure::Message(text)));
    }
    let has_follow_ups = op.instance_communication_network.is_some();
    let request = ctx.request(op, &args.job.op_options());
    if has_follow_ups {
        gantry_framework::jobs::run_with_follow_ups(ctx, request, args.job.submit).await
    } else {
        run_one(ctx, request, args.job.submit).await.map(drop)
    }
}

fn parse_hypervisor_changes(
    options: &[(String, KeyValues)],
) -> Result<Option<DefaultsChange>, CommandError> {
    let mut change = DefaultsChange::default();
    for (name, pairs) in options {
        if let Some(previous) = change.put(parse_hypervisor_defaults(name, pairs)?) {
            let kind = previous.kind();
            let text = format!("-H is given twice for {kind}: give its parameters in one list");
            return Err(CommandError::argument(text));
        }
    }
    Ok((!options.is_empty()).then_some(change))
}
