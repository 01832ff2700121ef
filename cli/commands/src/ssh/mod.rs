//! The `gantry ssh` command.

pub(crate) mod profile;
mod proxy;
pub(crate) mod target;

use std::str::FromStr;

use gantry_client::View;
use gantry_framework::context::{CLIENT_CLOSE_TIMEOUT, Context};
use gantry_framework::error::CommandError;
use gantry_framework::jobs::follow_briefly;
use gantry_framework::options::OpOptions;
use gantry_model::names::{InstanceName, NameError};
use gantry_model::opcodes::{InstanceStartup, NewJob};
use gantry_model::query::{InstanceStatus, Resource};
use serde::Deserialize;

use self::target::{SSH_PORT, Target};
use crate::instance::console::find_instance;
use crate::launch::boot::{BOOT_TIMEOUT_S, await_login};
use crate::launch::home::wake_own_cluster;

/// Log in to an instance with ssh, through the connection to the cluster
///
/// Your machine needs no route to the guest: the guest's node connects to it. This needs the same
/// rights as typing on the console. The session survives a live migration, unless the guest has
/// user-mode networking. The host key of a guest from `gantry launch` is known in advance; that of
/// any other is remembered at the first login. The exit status is that of ssh.
///
/// For scp, Ansible and editors, put the output of --config into your ssh configuration, and
/// use names such as web1.gantry.
///
/// Example: gantry ssh web1 uname -a
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name, with the account to log in to if it is not the usual one
    #[arg(value_name = "[USER@]INSTANCE", required_unless_present = "config")]
    destination: Option<Destination>,
    /// Command to run instead of a shell
    #[arg(value_name = "COMMAND", trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
    /// Account to log in to
    #[arg(short = 'l', long, value_name = "USER")]
    user: Option<String>,
    /// Port of the guest's ssh server
    #[arg(short, long, value_name = "PORT", default_value_t = SSH_PORT)]
    port: u16,
    /// Option for ssh, such as 'LocalForward=8080 localhost:80'; can be repeated
    #[arg(short = 'o', long, value_name = "NAME=VALUE")]
    option: Vec<String>,
    /// Give the command a terminal
    #[arg(short = 't', long)]
    tty: bool,
    /// Print an ssh configuration for the instance, or for all running ones
    #[arg(long, conflicts_with_all = ["command", "option", "tty", "stdio"])]
    config: bool,
    /// Connect standard input and output to the port, as the ProxyCommand of ssh
    #[arg(long, conflicts_with_all = ["command", "user", "option", "tty"])]
    stdio: bool,
}

impl Args {
    pub(crate) fn is_proxy(&self) -> bool {
        self.stdio
    }
}

#[derive(Clone, Debug)]
struct Destination {
    user: Option<String>,
    instance: InstanceName,
}

impl FromStr for Destination {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let (user, instance) = match text.rsplit_once('@') {
            Some((user, instance)) => (Some(user.to_owned()), instance),
            None => (None, text),
        };
        Ok(Self { user, instance: instance.parse()? })
    }
}

#[derive(Deserialize)]
struct StatusView {
    name: InstanceName,
    status: Option<InstanceStatus>,
}

impl View for StatusView {
    const RESOURCE: Resource = Resource::Instance;
}

#[derive(Deserialize)]
struct AdminView {
    admin_up: bool,
}

impl View for AdminView {
    const RESOURCE: Resource = Resource::Instance;
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    if ctx.json() {
        return Err(CommandError::argument("--json cannot be used with ssh"));
    }
    let Some(Destination { user, instance }) = args.destination else {
        return print_all(ctx, args.port, args.user.as_deref()).await;
    };
    ctx.record_typed_names(Resource::Instance, &[instance.to_string()]);
    if args.stdio {
        return proxy::run(ctx, &instance, args.port).await;
    }
    if wake_own_cluster(ctx).await? {
        start_after_reboot(ctx, &instance).await?;
    }
    let target = Target::find(ctx, &instance, args.port, user.or(args.user)).await?;
    if args.config {
        return ctx.print(&target.config_block());
    }
    // ssh uses the first value of each option, so the user's own come first.
    let mut words: Vec<String> = args.option.iter().map(|option| format!("-o{option}")).collect();
    words.extend(args.tty.then(|| "-t".to_owned()));
    words.extend(target.arguments());
    words.extend(args.command);
    ctx.client().await?.close(CLIENT_CLOSE_TIMEOUT).await;
    Ok(ctx.machine.exec_ssh(words)?)
}

/// The daemon would start the guest soon, but too late for this login.
async fn start_after_reboot(
    ctx: &mut Context<'_>,
    name: &InstanceName,
) -> Result<(), CommandError> {
    let instance = find_instance(ctx, name).await?;
    let client = ctx.client().await?;
    if client.get::<AdminView>(name.as_str()).await?.admin_up {
        let startup = ctx.request(InstanceStartup::new(name.clone()), &OpOptions::default());
        let job = client.submit(vec![NewJob { ops: vec![startup] }]).await?.pop();
        let job = job.ok_or_else(|| CommandError::failure("the job was not accepted"))??;
        follow_briefly(ctx, &client, job).await?.into_result()?;
        await_login(ctx, name, instance, BOOT_TIMEOUT_S).await?;
    }
    Ok(())
}

async fn print_all(
    ctx: &mut Context<'_>,
    port: u16,
    user: Option<&str>,
) -> Result<(), CommandError> {
    let instances: Vec<StatusView> = ctx.client().await?.list(&[]).await?;
    for StatusView { name, status } in instances {
        if status == Some(InstanceStatus::Running) {
            let target = Target::find(ctx, &name, port, user.map(str::to_owned)).await?;
            ctx.print(&target.config_block())?;
        }
    }
    Ok(())
}
