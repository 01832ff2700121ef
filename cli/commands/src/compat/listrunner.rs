//! `gantry debug listrunner`, also available as `ganeti-listrunner`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::StreamExt as _;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::machine::{Machine, MachineError};
use gantry_framework::parse::duration::parse_duration;
use gantry_framework::parse::words::quote_shell_word;
use gantry_model::units::Millis;
use gantry_wire::ErrorChain;
use serde_json::json;

/// Run a command or a script on many machines, over ssh
///
/// It prepares machines that are not nodes yet; for nodes, use `gantry cluster command`. It uses
/// your ssh keys and configuration, and never asks for a password. The exit code is 1 if it fails
/// on any machine.
///
/// Example: gantry debug listrunner -l /var/log/setup -h node4.example,node5.example -c uptime
#[derive(Clone, Debug, clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Args {
    /// Directory for the output, one file HOST.log for each machine
    #[arg(short, long, value_name = "DIR")]
    logdir: PathBuf,
    /// The machines
    #[arg(
        short,
        long,
        value_name = "HOST,...",
        value_delimiter = ',',
        required_unless_present = "hostfile"
    )]
    hosts: Vec<String>,
    /// File with one machine on each line
    #[arg(short = 'f', long, value_name = "FILE", conflicts_with = "hosts")]
    hostfile: Option<PathBuf>,
    /// Shell command to run
    #[arg(short, long, value_name = "COMMAND", required_unless_present = "executable")]
    command: Option<String>,
    /// Program to copy to a temporary directory and run there
    #[arg(short = 'x', long, value_name = "FILE", conflicts_with = "command")]
    executable: Option<PathBuf>,
    /// Arguments for that program, as in a shell
    #[arg(long, value_name = "ARGUMENTS", conflicts_with = "command", allow_hyphen_values = true)]
    args: Option<String>,
    /// Another file to copy there; can be repeated
    #[arg(short, long, value_name = "FILE", conflicts_with = "command")]
    auxfile: Vec<PathBuf>,
    /// Number of machines at the same time
    #[arg(short, long, value_name = "NUMBER", default_value = "15",
        value_parser = clap::value_parser!(u8).range(1..))]
    batch_size: u8,
    /// User on the machines
    #[arg(short, long, value_name = "NAME", default_value = "root")]
    user: String,
    /// Give up on a machine after this time
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration)]
    timeout: Millis,
    /// Ignored: ssh always asks the agent
    #[arg(short = 'A', long)]
    agent: bool,
    /// Print help
    #[arg(long, action = clap::ArgAction::Help)]
    help: Option<bool>,
}

pub(crate) async fn run(ctx: &mut Context<'_>, mut args: Args) -> Result<(), CommandError> {
    let hosts = read_hosts(&args)?;
    let machine = ctx.machine.clone();
    let mut files = args.executable.iter().chain(&args.auxfile);
    if let Some(path) = files.find(|path| !path.is_file()) {
        return Err(CommandError::argument(format!("there is no file {}", path.display())));
    } else if !args.logdir.is_dir() {
        let text = format!("--logdir: there is no directory {}", args.logdir.display());
        return Err(CommandError::argument(text));
    }
    for path in args.executable.iter_mut().chain(&mut args.auxfile) {
        *path = std::path::absolute(&path)?;
    }
    let runs = Vec::from_iter(hosts.iter().map(|host| run_on_host(machine.as_ref(), host, &args)));
    let mut results = futures_util::stream::iter(runs).buffered(args.batch_size.into());
    let mut failed = Vec::new();
    for host in &hosts {
        let Some(result) = results.next().await else { break };
        let log = args.logdir.join(format!("{host}.log"));
        let status = if result.is_ok() { "ok" } else { "FAILED" };
        if result.is_err() {
            failed.push(host.as_str());
        }
        let output = result.unwrap_or_else(|error| format!("{}\n", ErrorChain(&error)));
        // Only warn, because the other machines are still running their commands.
        if crate::state::save(&log, output.as_bytes()).is_err() {
            ctx.warn(&format!("Cannot write {}, so here is its text:\n{output}", log.display()))?;
        }
        ctx.print_line(&format!("{host}: {status}, see {}", log.display()))?;
    }
    ctx.set_document(json!({ "hosts": hosts, "failed": failed }));
    if failed.is_empty() {
        Ok(())
    } else {
        Err(CommandError::failure(format!("it failed on {}", failed.join(", "))))
    }
}

fn read_hosts(args: &Args) -> Result<Vec<String>, CommandError> {
    let mut names = args.hosts.clone();
    if let Some(file) = &args.hostfile {
        let text = std::fs::read_to_string(file).map_err(|error| {
            CommandError::argument(format!("cannot read {}: {error}", file.display()))
        })?;
        let lines =
            text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        names.extend(lines.map(str::to_owned));
    }
    // The host name becomes part of a file name.
    let is_host = |name: &str| {
        name.starts_with(char::is_alphanumeric)
            && name.len() <= 250
            && name.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c))
    };
    match names.iter().find(|name| !is_host(name)) {
        Some(name) => Err(CommandError::argument(format!("--hosts: {name:?} is not a host name"))),
        None if names.is_empty() => Err(CommandError::argument("--hostfile names no machine")),
        None => Ok(names),
    }
}

async fn run_on_host(
    machine: &dyn Machine,
    host: &str,
    args: &Args,
) -> Result<String, MachineError> {
    let login = format!("{}@{host}", args.user);
    let timeout = Duration::from(args.timeout);
    // Send files through stdin, because a fresh machine may not support scp.
    let ssh = |line: &str, input: &Path| {
        let input = input.to_string_lossy();
        let line = format!("exec 2>&1; {line}");
        let words =
            ["/bin/sh", "-c", r#"exec ssh -o BatchMode=yes -- "$@" <"$0""#, &input, &login, &line];
        machine.run_program(words.map(str::to_owned).to_vec(), timeout)
    };
    let no_input = Path::new("/dev/null");
    let Some(executable) = &args.executable else {
        return ssh(args.command.as_deref().unwrap_or_default(), no_input).await;
    };
    let dir =
        quote_shell_word(ssh("mktemp -d", no_input).await?.lines().last().unwrap_or_default());
    let name =
        |path: &Path| quote_shell_word(&path.file_name().unwrap_or_default().to_string_lossy());
    for file in [executable].into_iter().chain(&args.auxfile) {
        ssh(&format!("cd {dir} && cat >./{}", name(file)), file).await?;
    }
    let name = name(executable);
    let words = args.args.as_deref().unwrap_or_default();
    let run = format!("cd {dir} && chmod +x ./{name} && (./{name} {words})");
    ssh(&format!("{run}; status=$?; rm -r {dir}; exit $status"), no_input).await
}
