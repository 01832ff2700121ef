//! The `gantry state shell` command, also available as `cfgshell`.

use std::path::{Path, PathBuf};

use gantry_framework::confirm::{confirm, read_answer};
use gantry_framework::context::Context;
use gantry_framework::error::text::error_lines;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::jobs::run_one;
use gantry_framework::options::{OpOptions, SubmitArgs};
use gantry_framework::output::values::entries;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::{InstanceRemove, NodeRemove, OpRequest, SHUTDOWN_TIMEOUT};
use serde_json::Value;

use super::export::load_configuration;

const HELP: &str = "\
ls [PATH]     list the entries; directories end with /
cd [PATH]     change the directory
pwd           print the directory
cat PATH      print an entry as JSON
load [FILE]   read the cluster again, or a file of `gantry state export`
verify        check the cluster's configuration
rm PATH       remove an instance, even if its node fails, or a node
quit          leave";

/// Browse the configuration like a file system
///
/// It reads commands from standard input; `help` lists them. If no daemon is running, it reads the
/// log in the state directory. Secrets are not shown. The only change that it makes is `rm`, which
/// is an ordinary job: the configuration cannot be edited behind the master's back.
///
/// Example: gantry state shell
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// File of `gantry state export` to read instead of the cluster
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
}

struct Shell {
    config: Value,
    is_file: bool,
    /// The components of the current directory.
    current_dir: Vec<String>,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let mut shell = Shell::load(ctx, args.file.as_deref()).await?;
    let mut has_failed = false;
    loop {
        if ctx.io.stdin_is_terminal {
            ctx.prompt(&format!("(/{}) ", shell.current_dir.join("/")))?;
        }
        let Some(line) = read_answer(ctx).await else { break };
        let (verb, argument) = line.split_once(' ').unwrap_or((&line, ""));
        if matches!(verb, "quit" | "exit") {
            break;
        }
        if let Err(error) = shell.execute(ctx, verb, argument.trim()).await {
            has_failed = true;
            for line in &error_lines(&error, ctx.dialect, false) {
                ctx.warn(line)?;
            }
        }
    }
    // An interactive user has seen the errors, but a script needs the exit code.
    if has_failed && !ctx.io.stdin_is_terminal {
        Err(CommandError::new(CommandErrorKind::Failed, Failure::NothingFound))
    } else {
        Ok(())
    }
}

impl Shell {
    async fn load(ctx: &mut Context<'_>, file: Option<&Path>) -> Result<Self, CommandError> {
        let config = load_configuration(ctx, file).await?;
        Ok(Self { config, is_file: file.is_some(), current_dir: Vec::new() })
    }

    fn resolve(&self, path: &str) -> Result<(Vec<String>, &Value), CommandError> {
        let mut parts = if path.starts_with('/') { Vec::new() } else { self.current_dir.clone() };
        for part in path.split('/').filter(|part| !matches!(*part, "" | ".")) {
            match part {
                ".." => drop(parts.pop()),
                _ => parts.push(part.to_owned()),
            }
        }
        let found = parts.iter().try_fold(&self.config, |value, part| match value {
            Value::Array(items) => items.get(part.parse::<usize>().ok()?),
            _ => value.get(part),
        });
        let missing = || CommandError::argument(format!("there is no /{}", parts.join("/")));
        found.ok_or_else(missing).map(|found| (parts.clone(), found))
    }

    async fn execute(
        &mut self,
        ctx: &mut Context<'_>,
        verb: &str,
        path: &str,
    ) -> Result<(), CommandError> {
        let is_directory = |value: &Value| value.is_object() || value.is_array();
        match verb {
            "" => Ok(()),
            "help" | "?" => ctx.print_line(HELP),
            "pwd" => ctx.print_line(&format!("/{}", self.current_dir.join("/"))),
            "cat" => ctx.print_line(&format!("{:#}", self.resolve(path)?.1)),
            "ls" => {
                let (_, directory) = self.resolve(path)?;
                let numbered = directory.as_array().into_iter().flatten().enumerate();
                let named = entries(directory).map(|(name, value)| (name.clone(), value));
                let numbered = numbered.map(|(index, value)| (index.to_string(), value));
                for (name, value) in named.chain(numbered) {
                    ctx.print_line(&format!(
                        "{name}{}",
                        if is_directory(value) { "/" } else { "" }
                    ))?;
                }
                Ok(())
            }
            "cd" => match self.resolve(if path.is_empty() { "/" } else { path })? {
                (parts, found) if is_directory(found) => {
                    self.current_dir = parts;
                    Ok(())
                }
                _ => Err(CommandError::argument(format!("{path} is not a directory"))),
            },
            "load" => {
                *self = Self::load(ctx, (!path.is_empty()).then(|| Path::new(path))).await?;
                Ok(())
            }
            "save" => ctx.print_line("There is nothing to save: a change takes effect at once."),
            "verify" | "rm" if self.is_file => {
                let error =
                    CommandError::argument(format!("{verb} works on the cluster, not a file"));
                Err(error.hint("`load` reads the cluster"))
            }
            "verify" => verify(ctx).await,
            "rm" => self.remove(ctx, path).await,
            _ => Err(CommandError::argument(format!("there is no command {verb}; try help"))),
        }
    }

    async fn remove(&mut self, ctx: &mut Context<'_>, path: &str) -> Result<(), CommandError> {
        let (parts, _) = self.resolve(path)?;
        let not_removable = || CommandError::argument("only instances and nodes can be removed");
        let [kind, name] = parts.as_slice() else { return Err(not_removable()) };
        let (op, question): (OpRequest, _) = match kind.as_str() {
            "instances" => {
                let op = InstanceRemove {
                    instance_name: InstanceName::new(name).map_err(|_| not_removable())?,
                    shutdown_timeout: SHUTDOWN_TIMEOUT,
                    ignore_failures: true,
                    serial: None,
                    use_bin: Some(false),
                };
                (op.into(), format!("This stops {name} and deletes its disks too. Continue?"))
            }
            "nodes" => {
                let op =
                    NodeRemove { node_name: NodeName::new(name).map_err(|_| not_removable())? };
                (op.into(), format!("Remove node {name} from the cluster?"))
            }
            _ => return Err(not_removable()),
        };
        if !confirm(ctx, &question, "Remove it").await? {
            return Err(CommandError::new(CommandErrorKind::Declined, Failure::Declined));
        }
        run_one(ctx, ctx.request(op, &OpOptions::default()), SubmitArgs::default()).await?;
        *self = Self { current_dir: vec![kind.clone()], ..Self::load(ctx, None).await? };
        Ok(())
    }
}

async fn verify(ctx: &mut Context<'_>) -> Result<(), CommandError> {
    let verdict = ctx.client().await?.query_health(None).await?;
    let parts = verdict.parts.iter().filter(|part| part.group.is_none());
    let problems: Vec<_> =
        parts.flat_map(|part| &part.findings).map(|finding| &finding.problem).collect();
    for problem in &problems {
        ctx.print_line(&format!("{}; {}", problem.text, problem.fix))?;
    }
    if problems.iter().any(|problem| problem.is_error) {
        Err(CommandError::failure("the configuration has errors"))
    } else {
        ctx.print_line("The configuration has no errors.")
    }
}
