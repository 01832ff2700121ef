//! The `gantry node modify` command.

use std::path::PathBuf;

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::inherited_params::{
    parse_disk_states, parse_hypervisor_states, parse_node_parameter_changes,
    parse_replication_address,
};
use gantry_framework::jobs::run_modify;
use gantry_framework::options::{Choice, JobArgs};
use gantry_framework::parse::arguments::{
    KeyValuesArgument, parse_address, parse_key_values_argument,
};
use gantry_framework::parse::keyval::{KeyValues, parse_named_key_values};
use gantry_model::names::NodeName;
use gantry_model::opcodes::NodeSetParams;
use gantry_model::query::Resource;

use crate::os::hidden_parameters;

/// Change the settings of a node
///
/// A node is a master candidate, drained, offline, or none of these. Master candidates store the
/// cluster's state. When you demote a candidate, the command returns once it is safe to switch the
/// node off. To choose another master, use `gantry cluster master-failover`.
///
/// Example: gantry node modify --drained yes node2.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Node name
    #[arg(value_name = "NODE")]
    node_name: NodeName,
    /// Whether the node is a master candidate
    #[arg(short = 'C', long, value_name = "yes|no", hide_possible_values = true)]
    master_candidate: Option<Choice>,
    /// Stop (yes) or allow (no) placing new instances on the node
    #[arg(short = 'D', long, value_name = "yes|no", hide_possible_values = true)]
    drained: Option<Choice>,
    /// Mark the node offline (yes) or online (no)
    #[arg(short = 'O', long, value_name = "yes|no", hide_possible_values = true)]
    offline: Option<Choice>,
    /// Whether the node can become a master candidate
    #[arg(long, value_name = "yes|no", hide_possible_values = true)]
    master_capable: Option<Choice>,
    /// Whether the node can run instances
    #[arg(long, value_name = "yes|no", hide_possible_values = true)]
    vm_capable: Option<Choice>,
    /// Whether the node is a witness: it votes but never becomes the master. Requires
    /// --master-capable=no
    #[arg(long, value_name = "yes|no", hide_possible_values = true)]
    witness: Option<Choice>,
    /// If necessary, make another node a master candidate
    #[arg(long)]
    auto_promote: bool,
    /// New address of the node's daemon
    ///
    /// If the address of a machine changes, its node reconnects to the others automatically. This
    /// option tells the others the new address.
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    address: Option<String>,
    /// IP address for disk replication, migrations and disk copies
    #[arg(short, long, value_name = "ADDRESS")]
    secondary_ip: Option<String>,
    /// Node parameters; `default` restores the group's value
    #[arg(long, value_name = "KEY=VALUE,...", value_parser = parse_key_values_argument)]
    node_parameters: Option<KeyValuesArgument>,
    /// Read the credentials of the node's fence agent from a file; `-` is standard input
    ///
    /// Each line is NAME=VALUE. The names are password, community and snmp_priv_passwd, and the
    /// value `default` removes one. They are stored encrypted and never displayed.
    #[arg(long, value_name = "FILE")]
    fence_secrets_from: Option<PathBuf>,
    /// Record whether the machine of the node is powered; requires a fence_agent or an oob_program
    #[arg(long, value_name = "yes|no", hide_possible_values = true)]
    node_powered: Option<Choice>,
    /// Memory and CPUs that instances cannot use, for example kvm:mem_node=4096 (MiB)
    #[arg(long, value_name = "HV:KEY=VALUE,...", value_parser = parse_named_key_values)]
    hypervisor_state: Vec<(String, KeyValues)>,
    /// Space that disks cannot use, for example plain/xenvg:disk_reserved=10240 (MiB)
    #[arg(long, value_name = "TYPE/NAME:KEY=VALUE,...", value_parser = parse_named_key_values)]
    disk_state: Vec<(String, KeyValues)>,
    /// Do not ask for confirmation. With --offline=yes, ignore instances that run on the node, and
    /// do not wait for its jobs: they fail within seconds. On the master, allow it to be the first
    /// or last node with a secondary IP address.
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    job: JobArgs,
}

const NO_CHANGES_MESSAGE: &str = "Please give at least one of the parameters.";

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    ctx.record_typed_names(Resource::Node, &[args.node_name.to_string()]);
    let mut op = build_opcode(&args)?;
    if let Some(file) = &args.fence_secrets_from {
        op.fence_secrets = hidden_parameters::read_file(ctx, file).await?.into_iter().collect();
    }
    if op.changes_nothing() {
        let failure = Failure::Message(NO_CHANGES_MESSAGE.to_owned());
        return Err(CommandError::new(CommandErrorKind::Failed, failure));
    }
    let subject = format!("node {}", op.node_name);
    let request = ctx.request(op, &args.job.op_options());
    run_modify(ctx, &subject, request, args.job.submit).await
}

fn build_opcode(args: &Args) -> Result<NodeSetParams, CommandError> {
    let is_yes = |choice: Option<Choice>| choice.map(|choice| choice == Choice::Yes);
    let non_empty = |states: gantry_framework::inherited_params::ResourceStates| {
        (!states.is_empty()).then_some(states)
    };
    Ok(NodeSetParams {
        force: args.force,
        master_candidate: is_yes(args.master_candidate),
        offline: is_yes(args.offline),
        drained: is_yes(args.drained),
        auto_promote: args.auto_promote,
        master_capable: is_yes(args.master_capable),
        vm_capable: is_yes(args.vm_capable),
        secondary_ip: args.secondary_ip.as_deref().map(parse_replication_address).transpose()?,
        ndparams: args.node_parameters.as_ref().map(parse_node_parameter_changes).transpose()?,
        powered: is_yes(args.node_powered),
        hv_state: non_empty(parse_hypervisor_states(&args.hypervisor_state)?),
        disk_state: non_empty(parse_disk_states(&args.disk_state)?),
        witness: is_yes(args.witness),
        address: args.address.clone(),
        ..NodeSetParams::new(args.node_name.clone())
    })
}
