//! The `gantry node add` command.
//!
//! It issues a token, which the new node uses with `gantry join`: by hand, or through ssh.

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::inherited_params::{
    parse_disk_states, parse_hypervisor_states, parse_replication_address,
    parse_single_node_parameters,
};
use gantry_framework::options::{Choice, Priority};
use gantry_framework::output::time::format_time;
use gantry_framework::parse::ParseError;
use gantry_framework::parse::arguments::{KeyValuesArgument, parse_key_values_argument};
use gantry_framework::parse::duration::parse_duration;
use gantry_framework::parse::keyval::{KeyValues, parse_named_key_values};
use gantry_framework::program::Program;
use gantry_framework::spelling::find_nearest;
use gantry_model::config::{JoinOptions, NodeChange, NodeGroup};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::GroupUuid;
use gantry_model::messages::TokenIssue;
use gantry_model::names::NodeName;
use gantry_model::units::Millis;
use serde_json::json;

use super::ssh_join::{SshLogin, query_ssh_port};

/// Add a machine to the cluster as a node
///
/// With --ssh, the command logs in to the machine as root, joins it, and starts its daemon. Gantry
/// must be installed there. As in Ganeti, this is the default of the `gnt-node` program.
///
/// With --print-token, the default of the `gantry` program, it prints a one-time token and the
/// command to run on the machine. Anyone who has the token can join as this node until it expires.
///
/// With --readd, a node rejoins the cluster: one that has lost its disk or its log, or a new
/// machine with the name of an old one. It keeps its instances, addresses and parameters, and is no
/// longer offline or drained. Its old state directory is kept.
///
/// Of two master candidates only one votes, so it must not fail. A small third machine solves
/// this: with --witness it stores a copy of the cluster's state and votes, but it never becomes the
/// master, and it runs no instances unless you add --vm-capable=yes.
///
/// Example: gantry node add --print-token --valid 2h node2.example
///
/// Example: gantry node add --readd --print-token node2.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the new node
    node_name: NodeName,
    /// How long the token is valid
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_validity)]
    valid: Millis,
    /// Node group (name or UUID); required if there is more than one
    #[arg(short = 'g', long, value_name = "GROUP")]
    node_group: Option<String>,
    /// Whether the node can become a master candidate; the default is yes
    #[arg(long, value_name = "yes|no", hide_possible_values = true)]
    master_capable: Option<Choice>,
    /// Whether the node can run instances; the default is yes
    #[arg(long, value_name = "yes|no", hide_possible_values = true)]
    vm_capable: Option<Choice>,
    /// Add the node as a witness: it votes but never becomes the master
    #[arg(long, conflicts_with = "readd")]
    witness: bool,
    /// IP address for disk replication, migrations and disk copies
    #[arg(short, long, value_name = "ADDRESS")]
    secondary_ip: Option<String>,
    /// Node parameters, for example exclusive_storage or oob_program
    #[arg(long, value_name = "KEY=VALUE,...", value_parser = parse_key_values_argument)]
    node_parameters: Option<KeyValuesArgument>,
    /// Memory and CPUs that instances cannot use, for example kvm:mem_node=4096 (MiB)
    #[arg(long, value_name = "HV:KEY=VALUE,...", value_parser = parse_named_key_values)]
    hypervisor_state: Vec<(String, KeyValues)>,
    /// Space that disks cannot use, for example plain/xenvg:disk_reserved=10240 (MiB)
    #[arg(long, value_name = "TYPE/NAME:KEY=VALUE,...", value_parser = parse_named_key_values)]
    disk_state: Vec<(String, KeyValues)>,
    /// Join the machine through ssh, and fail if that is not possible
    #[arg(long, conflicts_with = "print_token")]
    ssh: bool,
    /// Only print the token with which the machine can join
    #[arg(long)]
    print_token: bool,
    /// Accept the ssh host key of a machine that is not in known_hosts yet
    #[arg(long)]
    no_ssh_key_check: bool,
    /// Ignored: the machine's ssh setup is never changed
    #[arg(long)]
    no_node_setup: bool,
    /// Ignored: a machine that is in another cluster must leave that first
    #[arg(long)]
    force_join: bool,
    /// Ignored: the command has no further messages
    #[arg(short, long)]
    verbose: bool,
    /// Priority of the job that adds the node when it joins
    #[arg(long, value_enum, default_value_t = Priority::Normal, hide_default_value = true)]
    priority: Priority,
    /// Let a node of the cluster join again
    #[arg(long)]
    readd: bool,
}

/// Parses `--valid`. Zero is rejected, because the token would already have expired when printed.
fn parse_validity(text: &str) -> Result<Millis, ParseError> {
    let invalid = || ParseError::time(text, "more than 0");
    parse_duration(text).and_then(|time| if time.0 > 0 { Ok(time) } else { Err(invalid()) })
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    if !ctx.machine.is_root() && crate::launch::home::is_own_cluster(ctx)? {
        let error = CommandError::argument("a cluster that was launched without root cannot grow");
        return Err(error.hint("run `gantry launch` as root to get one that can"));
    }
    let (options, change) = if args.readd {
        build_readd_options(ctx, &args).await?
    } else {
        (build_join_options(ctx, &args).await?, None)
    };
    let mut login = None;
    if args.ssh || (ctx.program != Program::Gantry && !args.print_token) {
        let ndparams = parse_single_node_parameters(args.node_parameters.as_ref())?;
        login = Some(SshLogin {
            node: args.node_name.clone(),
            port: query_ssh_port(ctx, &args.node_name, options.group, &ndparams).await?,
            accepts_new_key: args.no_ssh_key_check,
        });
    }
    let readd = change.map(Box::new);
    let origin = ctx.origin();
    let reason = ctx.reason();
    let name = args.node_name;
    let valid = args.valid;
    let priority = args.priority.number();
    let request = TokenIssue {
        node_name: name.clone(),
        valid,
        join_options: options,
        readd,
        priority,
        origin,
        reason,
    };
    let issued = ctx.client().await?.issue_token(&request).await;
    let issued = issued.map_err(|error| match error.fault().map(|fault| fault.code) {
        Some(FaultCode::AlreadyExists) => already_in_cluster_error(&name),
        Some(FaultCode::UnknownEntity) if args.readd => message_error(format!(
            "Node {name} not in the cluster - please retry without '--readd'"
        )),
        _ => error.into(),
    })?;
    if let Some(login) = login {
        return login.join(ctx, &issued.token, issued.address.as_deref(), args.readd).await;
    }
    // Without an address, the node detects its own. Its name often resolves to 127.0.1.1 locally.
    let address = issued.address.map(|address| format!("--address {address} ")).unwrap_or_default();
    let join = format!("gantry join {address}{}", issued.token);
    if ctx.json() {
        ctx.set_document(json!({
            "node_name": name,
            "token": issued.token,
            "expires_us": issued.expires.0,
            "command": join,
            "replaces_earlier": issued.replaces,
        }));
        return Ok(());
    }
    if issued.replaces {
        ctx.print_line(&format!("The earlier token for node {name} is no longer valid."))?;
    }
    let expires = format_time(issued.expires, &(ctx.io.time_zone)());
    ctx.print_line(&format!("Token for node {name}, valid until {expires}:"))?;
    ctx.print_line(&format!("\n  {}\n", issued.token))?;
    if args.readd {
        ctx.print_line(&format!("Run on {name}, as root, while no daemon runs there:"))?;
    } else {
        ctx.print_line(&format!("Run on {name}, as root:"))?;
    }
    ctx.print_line(&format!("\n  {join}\n  systemctl enable --now gantry\n"))?;
    ctx.print_line("--address IP:PORT chooses its address. Without systemd, run `gantry daemon`.")?;
    if args.readd {
        ctx.print_line("If this is a new machine, the old one must never be started again.")?;
    }
    Ok(())
}

fn message_error(text: String) -> CommandError {
    CommandError::new(CommandErrorKind::Failed, Failure::Message(text))
}

/// Returns Ganeti's error for a node that is already in the cluster.
fn already_in_cluster_error(name: &NodeName) -> CommandError {
    message_error(format!(
        "Node {name} already in the cluster (as {name}) - please retry with '--readd'"
    ))
}

/// Builds the join options and changes for a node that rejoins the cluster. The node keeps its
/// addresses and all settings that are not given.
async fn build_readd_options(
    ctx: &mut Context<'_>,
    args: &Args,
) -> Result<(JoinOptions, Option<NodeChange>), CommandError> {
    let info = ctx.client().await?.query_cluster().await?;
    if info.master.name == args.node_name {
        let text = format!("Node {} is the master, cannot readd", args.node_name);
        return Err(message_error(text));
    }
    if args.secondary_ip.is_some() {
        ctx.warn("Note: a node that joins again keeps its secondary IP.")?;
    }
    let is_yes = |choice: Option<Choice>| choice.map(|choice| choice == Choice::Yes);
    let ndparams = parse_single_node_parameters(args.node_parameters.as_ref())?;
    let hv_state = parse_hypervisor_states(&args.hypervisor_state)?;
    let disk_state = parse_disk_states(&args.disk_state)?;
    let change = NodeChange {
        master_capable: is_yes(args.master_capable),
        vm_capable: is_yes(args.vm_capable),
        ndparams: (!ndparams.is_empty()).then_some(ndparams),
        hv_state: (!hv_state.is_empty()).then_some(hv_state),
        disk_state: (!disk_state.is_empty()).then_some(disk_state),
        ..NodeChange::default()
    };
    let group = args.node_group.as_deref().map(|name| find_group(&info.groups, name));
    Ok((JoinOptions { group: group.transpose()?, ..JoinOptions::default() }, Some(change)))
}

async fn build_join_options(
    ctx: &mut Context<'_>,
    args: &Args,
) -> Result<JoinOptions, CommandError> {
    let is_capable =
        |choice: Option<Choice>| choice.map_or(!args.witness, |choice| choice == Choice::Yes);
    let options = JoinOptions {
        group: None,
        master_capable: is_capable(args.master_capable),
        vm_capable: is_capable(args.vm_capable),
        witness: args.witness,
        secondary_ip: args.secondary_ip.as_deref().map(parse_replication_address).transpose()?,
        ndparams: parse_single_node_parameters(args.node_parameters.as_ref())?,
        hv_state: parse_hypervisor_states(&args.hypervisor_state)?,
        disk_state: parse_disk_states(&args.disk_state)?,
    };
    let Some(name) = &args.node_group else { return Ok(options) };
    let groups = ctx.client().await?.query_cluster().await?.groups;
    Ok(JoinOptions { group: Some(find_group(&groups, name)?), ..options })
}

fn find_group(groups: &[NodeGroup], name_or_uuid: &str) -> Result<GroupUuid, CommandError> {
    let is_match = |group: &&NodeGroup| {
        group.name.as_str() == name_or_uuid || group.uuid.to_string() == name_or_uuid
    };
    if let Some(group) = groups.iter().find(is_match) {
        return Ok(group.uuid);
    }
    let text = format!("Node group '{name_or_uuid}' not found");
    let error = CommandError::from(Fault::new(FaultCode::UnknownEntity, text));
    let names: Vec<&str> = groups.iter().map(|group| group.name.as_str()).collect();
    Err(match find_nearest(name_or_uuid, &names) {
        Some(suggestion) => error.hint(format!("did you mean '{suggestion}'?")),
        None => error.hint(format!("there are: {}", names.join(", "))),
    })
}
