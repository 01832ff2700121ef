//! The `gantry instance console` command.

use gantry_client::View;
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::full_names::reword_unknown_instance;
use gantry_framework::options::IgnoredPriorityArgs;
use gantry_framework::output::values::Parameters;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::InstanceUuid;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::query::{InstanceStatus, Resource};
use serde::Deserialize;
use serde_json::{Value, json};

use super::console_io::{ConsoleHandle, SessionEnd, attach};
use super::display::Display;

/// Connect to the console of an instance
///
/// The guest's latest output is shown first, also that of earlier boots.
/// Your input goes to the guest; press Ctrl-] to disconnect. If standard input is not a terminal,
/// its content is sent to the guest, and the output is printed until the guest ends. If the
/// instance is not running, the command prints its last output and fails. Several people can
/// be connected at once.
///
/// With --graphical, or if the guest has no serial console, the command prints the address of the
/// VNC or SPICE display, and a new password if the instance has `one_time_password`.
///
/// Example: gantry instance console web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Print the command that connects instead of running it
    #[arg(long)]
    show_cmd: bool,
    /// Print how to connect a VNC or SPICE viewer
    #[arg(short = 'g', long, conflicts_with = "show_cmd")]
    graphical: bool,
    #[command(flatten)]
    priority: IgnoredPriorityArgs,
}

/// The fields that determine which console an instance has and whether it is reachable.
#[derive(Deserialize)]
struct ConsoleView {
    name: InstanceName,
    hvparams: Parameters,
    #[serde(rename = "pnode")]
    primary: NodeName,
    network_port: Option<u16>,
    status: Option<InstanceStatus>,
}

impl View for ConsoleView {
    const RESOURCE: Resource = Resource::Instance;
}

impl ConsoleView {
    fn is_down(&self) -> bool {
        use InstanceStatus::{AdminDown, AdminSuspended, ErrorDown, UserDown};
        matches!(self.status, Some(AdminDown | AdminSuspended | ErrorDown | UserDown))
    }
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let name = args.instance_name;
    ctx.record_typed_names(Resource::Instance, &[name.to_string()]);
    if args.show_cmd {
        find_instance(ctx, &name).await?;
        let command = command_line(ctx, &name);
        ctx.set_document(json!({"command": command}));
        return if ctx.json() { Ok(()) } else { ctx.print_line(&command.join(" ")) };
    }
    if ctx.json() && !args.graphical {
        let text = "--json can only be used with --show-cmd or --graphical";
        return Err(CommandError::argument(text));
    }
    let instance = find_instance(ctx, &name).await?;
    let guest: ConsoleView = ctx.client().await?.get(name.as_str()).await?;
    if matches!(guest.status, Some(InstanceStatus::NodeDown | InstanceStatus::NodeOffline)) {
        let text = format!("node {} of instance {name} is down or offline", guest.primary);
        let fault = Fault::new(FaultCode::WrongState, text);
        return Err(CommandError::new(CommandErrorKind::Failed, Failure::Rejected(fault)));
    }
    let has_serial = guest.hvparams.get("serial_console") != Some(&Value::Bool(false));
    let has_display =
        Display::from_config(&guest.name, &guest.primary, &guest.hvparams, guest.network_port)
            .is_some();
    let start_command = format!("gantry instance startup {name}");
    if args.graphical || (has_display && !has_serial) {
        if has_display && guest.is_down() {
            return Err(not_running_error(&name, &start_command));
        }
        return print_display(ctx, instance, &guest).await;
    }
    if has_display {
        ctx.warn("This is the serial console. For the screen, use --graphical.")?;
    }
    let line = ConsoleHandle::via_cluster(ctx.client().await?, instance);
    connect(ctx, &line, &name, &start_command).await
}

fn not_running_error(name: &InstanceName, start_command: &str) -> CommandError {
    let fault = Fault::new(FaultCode::WrongState, format!("instance {name} is not running"));
    let error = CommandError::new(CommandErrorKind::Failed, Failure::Rejected(fault));
    error.hint(format!("start it with `{start_command}`"))
}

fn no_display_error(name: &InstanceName) -> CommandError {
    let fault = Fault::new(FaultCode::WrongState, format!("instance {name} has no display"));
    let error = CommandError::new(CommandErrorKind::Failed, Failure::Rejected(fault));
    error.hint("set the parameter vnc_bind_address or spice_bind, and reboot it")
}

/// Prints the connection details for a viewer. They come from the node, not from the configuration,
/// because a running guest keeps the display settings that it was started with.
async fn print_display(
    ctx: &mut Context<'_>,
    instance: InstanceUuid,
    guest: &ConsoleView,
) -> Result<(), CommandError> {
    if guest.is_down() || guest.hvparams.get("vnc_bind_address").is_none_or(Value::is_null) {
        return Err(no_display_error(&guest.name));
    }
    let opened = ctx.client().await?.open_display(instance).await?;
    let display = Display::from_running(&guest.name, &guest.primary, &opened);
    let display = display.ok_or_else(|| no_display_error(&guest.name))?;
    let ticket = opened.ticket;
    let (password, seconds) =
        ticket.map(|ticket| (ticket.password, ticket.valid_for.0 / 1000)).unzip();
    ctx.set_document(json!({
        "url": display.url(), "only_from": display.restricted_to_node(), "password": password,
        "valid_seconds": seconds, "password_file": display.password_file,
    }));
    if ctx.json() {
        return Ok(());
    }
    let restriction = display.restricted_to_node().map(|node| format!(" (only from node {node})"));
    ctx.print_line(&format!("Display: {}{}", display.url(), restriction.unwrap_or_default()))?;
    match (password.zip(seconds), &display.password_file) {
        (Some((password, seconds)), _) => {
            ctx.print_line(&format!("Password: {password} (for one connection within {seconds} s)"))
        }
        (None, Some(file)) => ctx.print_line(&format!("Password: see {file} on the node")),
        (None, None) => ctx.print_line("Password: none"),
    }
}

/// Connects the terminal, or standard input and output, to the console until either end closes.
/// `start_command` is suggested in the hint if the guest is not running.
pub(crate) async fn connect(
    ctx: &mut Context<'_>,
    line: &ConsoleHandle,
    name: &InstanceName,
    start_command: &str,
) -> Result<(), CommandError> {
    let raw = if ctx.io.stdin_is_terminal {
        ctx.warn(&format!("Connected to the console of {name}. Press Ctrl-] to disconnect."))?;
        let terminal = ctx.io.terminal.clone();
        Some(terminal.enter_raw_mode().map_err(|source| {
            let action = "switch the terminal to raw mode";
            CommandError::new(CommandErrorKind::Failed, Failure::Stream { action, source })
        })?)
    } else {
        None
    };
    let end = attach(ctx, line, raw.is_some()).await;
    // Restore the terminal before printing anything else.
    drop(raw);
    match end? {
        SessionEnd::Escaped => ctx.warn(&format!("\nDisconnected from the console of {name}.")),
        SessionEnd::Closed => ctx.warn(&format!("\nInstance {name} is not running any more.")),
        SessionEnd::NotRunning => Err(not_running_error(name, start_command)),
    }
}

pub(crate) async fn find_instance(
    ctx: &mut Context<'_>,
    name: &InstanceName,
) -> Result<InstanceUuid, CommandError> {
    let uuid = ctx.client().await?.find_instance_uuid(name.as_str()).await;
    uuid.map_err(|error| reword_unknown_instance(error, &[name.to_string()], "does not exist"))
}

/// Returns the shell-quoted words of the command that connects to this console.
fn command_line(ctx: &Context<'_>, name: &InstanceName) -> Vec<String> {
    let mut words = vec!["gantry".to_owned(), "instance".to_owned(), "console".to_owned()];
    words.push("--state-dir".to_owned());
    words.push(shell_quote(&ctx.state_dir().display().to_string()));
    if let Some(endpoint) = &ctx.globals.endpoint {
        words.push("--endpoint".to_owned());
        words.push(shell_quote(endpoint));
    }
    words.push(name.to_string());
    words
}

// Not shlex: the printed command uses only single quotes, as Ganeti's does.
pub(crate) fn shell_quote(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:,+@%=[]".contains(&byte);
    if !text.is_empty() && text.bytes().all(is_plain) && !text.contains(['[', ']']) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_quoted_for_the_shell() {
        for (text, word) in [
            ("/var/lib/gantry", "/var/lib/gantry"),
            ("a b", "'a b'"),
            ("it's", r"'it'\''s'"),
            ("", "''"),
            ("[::1]:1811", "'[::1]:1811'"),
        ] {
            assert_eq!(shell_quote(text), word);
        }
    }
}
