//! The top-level command line: global options, subcommands and argument parsing.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Args as _, Command, FromArgMatches as _, Subcommand};
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::io::Io;
use gantry_framework::options::GlobalArgs;
use gantry_framework::parse::words::split_words;
use gantry_framework::program::{GANTRY, Program};
use gantry_htools::{PlacementCommand, format_completions, rewrite_short_options};
use gantry_model::query::Resource;

use crate::adopt::AdoptCommand;
use crate::arity::argument_error;
use crate::backup::BackupCommand;
use crate::cluster::ClusterCommand;
use crate::debug::DebugCommand;
use crate::dialect::{GantryOnlyCommand, build_gantry_command};
use crate::filter::FilterCommand;
use crate::gateway::GatewayCommand;
use crate::group::GroupCommand;
use crate::image::ImageCommand;
use crate::instance::InstanceCommand;
use crate::job::JobCommand;
use crate::local::LocalCommand;
use crate::lvmstrap::LvmstrapCommand;
use crate::network::NetworkCommand;
use crate::node::NodeCommand;
use crate::os::OsCommand;
use crate::ovf::OvfCommand;
use crate::state::StateCommand;
use crate::storage::StorageCommand;
use crate::top::{
    complete, completion, daemon, demo, doctor, history, install, join, monitor, simulate,
    uninstall,
};
use crate::usage_list::format_usage_list;
use crate::workflow::WorkflowCommand;
use crate::{launch, ssh};

/// The subcommand that contains the placement tools.
const PLACEMENT: &str = "placement";

/// The width of help text when stdout is not a terminal, as in pipes and tests.
pub(crate) const HELP_COLUMNS: usize = 100;

/// All commands.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum GantryCommand {
    Launch(launch::Args),
    Ssh(ssh::Args),
    Teardown(launch::teardown::Args),
    /// Manage the cluster itself
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Manage nodes
    #[command(subcommand)]
    Node(NodeCommand),
    /// Manage node groups
    #[command(subcommand)]
    Group(GroupCommand),
    /// Manage networks and their IP addresses
    #[command(subcommand)]
    Network(NetworkCommand),
    /// Manage the firewall rule sets of interfaces and networks
    #[command(subcommand)]
    Firewall(crate::firewall::FirewallCommand),
    /// Manage the pools of PCI devices that guests can have
    #[command(subcommand)]
    Pci(crate::pci::PciCommand),
    /// Manage the rules that keep instances together or apart
    #[command(subcommand)]
    Affinity(crate::affinity::AffinityCommand),
    /// Manage instances
    #[command(subcommand)]
    Instance(InstanceCommand),
    /// Manage jobs
    #[command(subcommand)]
    Job(JobCommand),
    /// Watch and control long operations, such as maintenance and balancing
    #[command(subcommand)]
    Workflow(WorkflowCommand),
    /// Manage rules that pause, reject or limit jobs
    #[command(subcommand)]
    Filter(FilterCommand),
    /// Back up, restore, export and import instances
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Manage the repositories of backups
    #[command(subcommand)]
    Repository(crate::repository::RepositoryCommand),
    /// Send mails and webhooks about problems
    #[command(subcommand)]
    Notification(crate::notification::NotificationCommand),
    /// Manage the users of the web interface and the remote API
    #[command(subcommand)]
    User(crate::user::UserCommand),
    /// Manage tokens for the remote API
    #[command(subcommand)]
    Token(crate::token::TokenCommand),
    /// Manage projects, their members and their quotas
    #[command(subcommand)]
    Project(crate::project::ProjectCommand),
    /// Manage cloud images and templates
    #[command(subcommand)]
    Image(ImageCommand),
    /// Manage OS definitions
    #[command(subcommand)]
    Os(OsCommand),
    /// Inspect external storage providers
    #[command(subcommand)]
    Storage(StorageCommand),
    /// Debugging tools
    #[command(subcommand)]
    Debug(DebugCommand),
    /// Create an LVM volume group on this machine
    #[command(subcommand)]
    Lvmstrap(LvmstrapCommand),
    /// Take over a running Ganeti cluster, or hand it back
    #[command(subcommand)]
    Adopt(AdoptCommand),
    /// Convert between OVF packages and exports
    #[command(subcommand)]
    Ovf(OvfCommand),
    /// Balance instances and plan capacity
    #[command(subcommand)]
    Placement(PlacementCommand),
    /// Control the guests of this machine without the master
    #[command(subcommand)]
    Local(LocalCommand),
    /// Back up the cluster's state, and restore it after a disaster
    #[command(subcommand)]
    State(StateCommand),
    /// Serve the remote API and the web interface, and manage their users
    #[command(subcommand)]
    Gateway(GatewayCommand),
    Monitor(monitor::Args),
    History(history::Args),
    Simulate(simulate::Args),
    Daemon(daemon::Args),
    Join(join::Args),
    Demo(demo::Args),
    Doctor(doctor::Args),
    Report(crate::report::Args),
    Install(install::Args),
    Uninstall(uninstall::Args),
    #[command(hide = true)]
    Complete(complete::Args),
    Completion(completion::Args),
    #[command(skip)]
    GantryOnly(GantryOnlyCommand),
}

impl GantryCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Launch(args) => launch::run(ctx, args).await,
            Self::Ssh(args) => ssh::run(ctx, args).await,
            Self::Teardown(args) => launch::teardown::run(ctx, args).await,
            Self::Cluster(command) => command.run(ctx).await,
            Self::Node(command) => command.run(ctx).await,
            Self::Group(command) => command.run(ctx).await,
            Self::Network(command) => command.run(ctx).await,
            Self::Firewall(command) => command.run(ctx).await,
            Self::Pci(command) => command.run(ctx).await,
            Self::Affinity(command) => command.run(ctx).await,
            Self::Filter(command) => command.run(ctx).await,
            Self::Backup(command) => command.run(ctx).await,
            Self::Repository(command) => command.run(ctx).await,
            Self::User(command) => command.run(ctx).await,
            Self::Token(command) => command.run(ctx).await,
            Self::Project(command) => command.run(ctx).await,
            Self::Notification(command) => command.run(ctx).await,
            Self::Image(command) => command.run(ctx).await,
            Self::Os(command) => command.run(ctx).await,
            Self::Storage(command) => command.run(ctx).await,
            Self::Instance(command) => command.run(ctx).await,
            Self::Job(command) => command.run(ctx).await,
            Self::Workflow(command) => command.run(ctx).await,
            Self::Debug(command) => command.run(ctx).await,
            Self::Lvmstrap(command) => command.run(ctx).await,
            Self::Adopt(command) => command.run(ctx).await,
            Self::Ovf(command) => crate::ovf::run(ctx, command).await,
            Self::Placement(command) => command.run(ctx).await,
            Self::Local(command) => command.run(ctx).await,
            Self::State(command) => command.run(ctx).await,
            Self::Gateway(command) => command.run(ctx).await,
            Self::Monitor(args) => monitor::run(ctx, args).await,
            Self::History(args) => history::run(ctx, args).await,
            Self::Simulate(args) => simulate::run(ctx, args).await,
            Self::Daemon(args) => daemon::run(ctx, args).await,
            Self::Join(args) => join::run(ctx, args).await,
            Self::Demo(args) => demo::run(ctx, args).await,
            Self::Doctor(args) => doctor::run(ctx, args).await,
            Self::Report(args) => crate::report::run(ctx, args).await,
            Self::Install(args) => install::run(ctx, &args, build_documented_command),
            Self::Uninstall(args) => uninstall::run(ctx, &args),
            Self::Complete(args) => complete::run(ctx, args, build_documented_command).await,
            Self::Completion(args) => completion::run(ctx, &args),
            Self::GantryOnly(command) => command.run(ctx).await,
        }
    }

    /// Whether this is a long-running service, which handles Ctrl-C and sets up logging itself.
    pub(crate) fn is_daemon(&self) -> bool {
        matches!(self, Self::Daemon(_) | Self::Demo(_) | Self::Gateway(GatewayCommand::Run(_)))
    }

    /// Whether the command handles Ctrl-C itself and then exits with its partial result.
    pub(crate) fn handles_interrupt(&self) -> bool {
        matches!(self, Self::Placement(command) if command.handles_interrupt())
            || matches!(self, Self::Debug(command) if command.handles_interrupt())
    }

    /// Whether the command goes into the command log. Services and shell completion do not.
    /// Of `ssh`, only the proxy does, because a guest's command line may contain secrets.
    pub(crate) fn is_logged(&self) -> bool {
        match self {
            Self::Complete(_) | Self::Completion(_) => false,
            Self::Ssh(args) => args.is_proxy(),
            _ => !self.is_daemon(),
        }
    }

    pub(crate) fn noun(&self) -> &'static str {
        match self {
            Self::Launch(_) => "launch",
            Self::Ssh(_) => "ssh",
            Self::Teardown(_) => "teardown",
            Self::Cluster(_) => "cluster",
            Self::Node(_) => "node",
            Self::Group(_) => "group",
            Self::Network(_) => "network",
            Self::Firewall(_) => "firewall",
            Self::Pci(_) => "pci",
            Self::Affinity(_) => "affinity",
            Self::Filter(_) => "filter",
            Self::Backup(_) => "backup",
            Self::Repository(_) => "repository",
            Self::User(_) => "user",
            Self::Token(_) => "token",
            Self::Project(_) => "project",
            Self::Notification(_) => "notification",
            Self::Image(_) => "image",
            Self::Os(_) => "os",
            Self::Storage(_) => "storage",
            Self::Instance(_) => "instance",
            Self::Job(_) => "job",
            Self::Workflow(_) => "workflow",
            Self::Debug(_) => "debug",
            Self::Lvmstrap(_) => "lvmstrap",
            Self::Adopt(_) => "adopt",
            Self::Ovf(_) => "ovf",
            Self::Placement(_) => PLACEMENT,
            Self::Local(_) => "local",
            Self::State(_) => "state",
            Self::Gateway(_) => "gateway",
            Self::Monitor(_) => "monitor",
            Self::History(_) => "history",
            Self::Simulate(_) => "simulate",
            Self::Daemon(_) => "daemon",
            Self::Join(_) => "join",
            Self::Demo(_) => "demo",
            Self::Doctor(_) => "doctor",
            Self::Report(_) => "report",
            Self::Install(_) => "install",
            Self::Uninstall(_) => "uninstall",
            Self::Complete(_) => "complete",
            Self::Completion(_) => "completion",
            Self::GantryOnly(command) => command.noun(),
        }
    }
}

/// A parsed command line.
#[derive(Debug)]
pub(crate) struct Invocation {
    pub(crate) globals: GlobalArgs,
    pub(crate) command: GantryCommand,
    /// Noun and verb, for the reason trail.
    pub(crate) name: (&'static str, String),
    /// See [`Context::shown_row`].
    pub(crate) shown_row: Option<String>,
    /// The names of objects among the arguments, for suggestions if one is unknown.
    pub(crate) typed_names: Vec<(Resource, Vec<String>)>,
}

/// The outcome of parsing when there is no command to run: help, the version or an error.
#[derive(Debug)]
pub(crate) enum EarlyExit {
    Help(String),
    Version(String),
    /// The subcommand is missing or unknown. Holds the error and the list of subcommands.
    NoSubcommand {
        message: String,
        list: String,
    },
    Usage(String),
    Arguments(String),
}

/// Builds the settings and global options that all programs share.
pub(crate) fn base_command(program: Program) -> Command {
    let base = Command::new(program.name())
        .version(env!("CARGO_PKG_VERSION"))
        .propagate_version(true)
        .infer_subcommands(false)
        .infer_long_args(true)
        .subcommand_required(true)
        .arg_required_else_help(true)
        // As in Ganeti, the last occurrence of an option wins. This lets the user override defaults
        // from the environment.
        .args_override_self(true);
    GlobalArgs::augment_args(base)
}

/// Defines `gantry` with only one noun and without descriptions. This is a fast path: defining all
/// commands takes longer than running most of them. If parsing fails, the caller retries with the
/// full definition, which produces the error message.
pub(crate) fn build_noun_command(noun: &str) -> Option<Command> {
    let verbs = match noun {
        "cluster" => ClusterCommand::augment_subcommands,
        "node" => NodeCommand::augment_subcommands,
        "group" => GroupCommand::augment_subcommands,
        "network" => NetworkCommand::augment_subcommands,
        "instance" => InstanceCommand::augment_subcommands,
        "job" => JobCommand::augment_subcommands,
        "debug" => DebugCommand::augment_subcommands,
        PLACEMENT => PlacementCommand::augment_subcommands,
        _ => return None,
    };
    let command = verbs(Command::new(noun.to_owned()).subcommand_required(true));
    Some(allow_hyphen_values(base_command(Program::Gantry).subcommand(command)))
}

/// Builds the definition of `program` that manual pages and completion describe.
pub(crate) fn build_documented_command(program: Program) -> Command {
    if program == Program::Gantry { build_gantry_command() } else { build_command(program) }
}

/// Builds the full clap definition of `program` in Ganeti's dialect.
#[must_use]
pub fn build_command(program: Program) -> Command {
    if let Some(words) = program.command() {
        return tool_command(program, words);
    }
    let base = base_command(program);
    let (command, about) = match program {
        Program::Gantry => (
            GantryCommand::augment_subcommands(base),
            "Manage virtual machines on a cluster of nodes",
        ),
        Program::Cluster => (ClusterCommand::augment_subcommands(base), "Manage the cluster"),
        Program::Node => (NodeCommand::augment_subcommands(base), "Manage nodes"),
        Program::Group => (GroupCommand::augment_subcommands(base), "Manage node groups"),
        Program::Network => (NetworkCommand::augment_subcommands(base), "Manage networks"),
        Program::Filter => (FilterCommand::augment_subcommands(base), "Manage job filters"),
        Program::Backup => (
            BackupCommand::augment_subcommands(base),
            "Back up, restore, export and import instances",
        ),
        Program::Image => {
            (ImageCommand::augment_subcommands(base), "Manage cloud images and templates")
        }
        Program::Os => (OsCommand::augment_subcommands(base), "Manage OS definitions"),
        Program::Storage => {
            (StorageCommand::augment_subcommands(base), "Inspect external storage providers")
        }
        Program::Instance => (InstanceCommand::augment_subcommands(base), "Manage instances"),
        Program::Job => (JobCommand::augment_subcommands(base), "Manage jobs"),
        Program::Lvmstrap => (
            LvmstrapCommand::augment_subcommands(base),
            "Create an LVM volume group on this machine",
        ),
        Program::Ovf => {
            (OvfCommand::augment_subcommands(base), "Convert between OVF packages and exports")
        }
        _ => (DebugCommand::augment_subcommands(base), "Debugging tools"),
    };
    // Set last, because `augment_subcommands` overwrites the description.
    allow_hyphen_values(command.about(about).long_about(about))
}

/// Defines a program that is a single `gantry` subcommand under its own name, such as `hbal`.
fn tool_command(program: Program, [noun, verb]: [&str; 2]) -> Command {
    let root = GantryCommand::augment_subcommands(Command::new(GANTRY));
    let tool = root.find_subcommand(noun).and_then(|noun| noun.find_subcommand(verb)).cloned();
    let tool = tool.unwrap_or_default().name(program.name());
    let tool = tool.version(env!("CARGO_PKG_VERSION")).args_override_self(true);
    let tool = program.tool_options().iter().fold(tool, |tool, option| {
        let Some((name, value)) = option.trim_start_matches('-').split_once('=') else {
            return tool;
        };
        tool.mut_arg(name, |arg| arg.default_value(value))
    });
    // Save the description, because `augment_args` overwrites it.
    let about = tool.get_about().cloned();
    let long = tool.get_long_about().cloned();
    let tool = GlobalArgs::augment_args(tool);
    allow_hyphen_values(tool.about(about.unwrap_or_default()).long_about(long.unwrap_or_default()))
}

/// Rewrites a tool's arguments as a `gantry` command line, in the form that clap expects.
pub(crate) fn expand_tool_args(program: Program, args: &[OsString]) -> Vec<OsString> {
    let args = match program.command() {
        Some([noun, verb]) => {
            let head = [GANTRY, noun, verb].into_iter();
            let head = head.chain(program.tool_options().iter().copied()).map(OsString::from);
            head.chain(args.iter().skip(1).cloned()).collect()
        }
        None => args.to_vec(),
    };
    let tool = args.windows(2).position(|pair| {
        pair[0] == PLACEMENT
            && Program::ALL
                .iter()
                .any(|candidate| candidate.is_placement_tool() && pair[1] == candidate.name())
    });
    let Some(index) = tool else { return args };
    let (before, after) = args.split_at(index + 2);
    let name = before.last().and_then(|name| name.to_str()).unwrap_or_default();
    before.iter().cloned().chain(rewrite_short_options(name, after)).collect()
}

/// Lets option values start with a hyphen, as in Ganeti. For example, `-s -1G` is an invalid size
/// rather than an unknown option.
pub(crate) fn allow_hyphen_values(command: Command) -> Command {
    let takes_one = |arg: &Arg| arg.get_num_args().is_none_or(|range| range == 1.into());
    let allow_hyphens = |arg: Arg| {
        if arg.is_positional() {
            arg.allow_negative_numbers(true)
        } else if arg.get_action().takes_values() && takes_one(&arg) {
            arg.allow_hyphen_values(true)
        } else {
            arg
        }
    };
    command.mut_args(allow_hyphens).mut_subcommands(allow_hyphen_values)
}

/// Parses a command line in Ganeti's dialect. The first argument is the program name.
pub(crate) fn parse(args: &[OsString], io: &Io) -> Result<Invocation, EarlyExit> {
    let called = args.first().map_or(Program::Gantry, |path| Program::from_path(path));
    if called.is_placement_tool() && args.iter().any(|arg| arg == "--help-completion") {
        return Err(EarlyExit::Help(format_completions(&build_command(called))));
    }
    let program = if called.is_tool() { Program::Gantry } else { called };
    let args = &expand_tool_args(called, &with_list_defaults(program, args, io)?);
    // Help should show the program's name, not the path by which it was called.
    let argv = || std::iter::once(program.name().into()).chain(args.iter().skip(1).cloned());
    let parse_fully = || {
        let mut command = build_command(program);
        if !io.stdout_is_terminal {
            command = command.term_width(HELP_COLUMNS);
        }
        let matches = command.try_get_matches_from_mut(argv());
        matches.map_err(|error| to_early_exit(called, &command, args, &error, io))
    };
    let noun = args.get(1).and_then(|noun| noun.to_str()).filter(|_| program == Program::Gantry);
    let fast_path = noun.and_then(build_noun_command);
    let fast_path = fast_path.and_then(|command| command.try_get_matches_from(argv()).ok());
    let matches = fast_path.map_or_else(parse_fully, Ok)?;
    let to_exit = |error| to_early_exit(called, &build_command(program), args, &error, io);
    // Ganeti has no --plan, and takes --dry-run for a value.
    check_flag_is_no_value(innermost_matches(&matches), "plan", "--plan", args).map_err(to_exit)?;
    let globals = GlobalArgs::from_arg_matches(&matches).map_err(to_exit)?;
    let command = command_from_matches(program, &matches).map_err(to_exit)?;
    let verb = last_subcommand_name(&matches);
    let name = (command.noun(), verb);
    Ok(Invocation { globals, name, command, shown_row: None, typed_names: Vec::new() })
}

/// The arguments of the command itself, below its noun.
pub(crate) fn innermost_matches(matches: &ArgMatches) -> &ArgMatches {
    matches.subcommand().map_or(matches, |(_, inner)| innermost_matches(inner))
}

/// A value may begin with a hyphen. So with an empty variable, `--reason $WHY --plan` would do what
/// it should only show.
pub(crate) fn check_flag_is_no_value(
    given: &ArgMatches,
    id: &str,
    flag: &str,
    arguments: &[OsString],
) -> Result<(), clap::Error> {
    let is_unset = matches!(given.try_get_one::<bool>(id), Ok(Some(false)));
    // Ganeti's dialect accepts abbreviations.
    let is_flag = |word: &OsString| {
        word.to_str().is_some_and(|word| word.len() > 3 && flag.starts_with(word))
    };
    if is_unset && arguments.iter().take_while(|word| *word != "--").any(is_flag) {
        let text = format!("the option before {flag} needs a value\n");
        return Err(clap::Error::raw(clap::error::ErrorKind::InvalidValue, text));
    }
    Ok(())
}

/// Inserts the default options from a variable such as `GNT_NODE_LIST` after `list`, as in Ganeti.
fn with_list_defaults(
    program: Program,
    args: &[OsString],
    io: &Io,
) -> Result<Vec<OsString>, EarlyExit> {
    let (noun, verb_idx) = match program {
        Program::Gantry => (args.get(1).and_then(|noun| noun.to_str()), 2),
        link => (link.noun(), 1),
    };
    let variable = match noun {
        Some("instance") => "GNT_INSTANCE_LIST",
        Some("node") => "GNT_NODE_LIST",
        Some("group") => "GNT_GROUP_LIST",
        _ => return Ok(args.to_vec()),
    };
    let is_list = args.get(verb_idx).is_some_and(|verb| verb == "list");
    let Some(line) = io.var(variable).filter(|_| is_list) else { return Ok(args.to_vec()) };
    let unreadable = |reason: &dyn std::fmt::Display| {
        EarlyExit::Usage(format!("error: {variable} cannot be read as options: {reason}\n"))
    };
    let line = line.to_str().ok_or_else(|| unreadable(&"it is not valid UTF-8"))?;
    let words = split_words(line).map_err(|error| unreadable(&error))?;
    let (before, after) = args.split_at(verb_idx + 1);
    let words = words.into_iter().map(OsString::from);
    Ok(before.iter().cloned().chain(words).chain(after.iter().cloned()).collect())
}

fn command_from_matches(
    program: Program,
    matches: &ArgMatches,
) -> Result<GantryCommand, clap::Error> {
    Ok(match program {
        Program::Gantry => GantryCommand::from_arg_matches(matches)?,
        Program::Cluster => GantryCommand::Cluster(ClusterCommand::from_arg_matches(matches)?),
        Program::Node => GantryCommand::Node(NodeCommand::from_arg_matches(matches)?),
        Program::Group => GantryCommand::Group(GroupCommand::from_arg_matches(matches)?),
        Program::Network => GantryCommand::Network(NetworkCommand::from_arg_matches(matches)?),
        Program::Filter => GantryCommand::Filter(FilterCommand::from_arg_matches(matches)?),
        Program::Backup => GantryCommand::Backup(BackupCommand::from_arg_matches(matches)?),
        Program::Image => GantryCommand::Image(ImageCommand::from_arg_matches(matches)?),
        Program::Os => GantryCommand::Os(OsCommand::from_arg_matches(matches)?),
        Program::Storage => GantryCommand::Storage(StorageCommand::from_arg_matches(matches)?),
        Program::Instance => GantryCommand::Instance(InstanceCommand::from_arg_matches(matches)?),
        Program::Job => GantryCommand::Job(JobCommand::from_arg_matches(matches)?),
        Program::Lvmstrap => GantryCommand::Lvmstrap(LvmstrapCommand::from_arg_matches(matches)?),
        Program::Ovf => GantryCommand::Ovf(OvfCommand::from_arg_matches(matches)?),
        _ => GantryCommand::Debug(DebugCommand::from_arg_matches(matches)?),
    })
}

fn last_subcommand_name(matches: &ArgMatches) -> String {
    match matches.subcommand() {
        Some((_, inner)) if inner.subcommand().is_some() => last_subcommand_name(inner),
        Some((name, _)) => name.to_owned(),
        None => String::new(),
    }
}

/// clap's message for invalid UTF-8. It does not name the argument.
const INVALID_UTF8: &str = "invalid UTF-8 was detected in one or more arguments";

/// Makes clap's invalid UTF-8 message name the offending arguments and their options.
pub(crate) fn name_invalid_utf8_args(usage: &str, args: &[OsString]) -> String {
    let bad = args.windows(2).filter(|pair| pair[1].to_str().is_none());
    let bad: Vec<String> = bad
        .map(|pair| match pair[0].to_str().filter(|before| before.starts_with('-')) {
            Some(option) => format!("{option} {:?}", pair[1]),
            None => format!("{:?}", pair[1]),
        })
        .collect();
    usage.replace(INVALID_UTF8, &format!("{} is not valid UTF-8", bad.join(", ")))
}

/// Converts a clap error into the text to print. `command` is the definition used for parsing.
fn to_early_exit(
    program: Program,
    command: &Command,
    args: &[OsString],
    error: &clap::Error,
    io: &Io,
) -> EarlyExit {
    if let Some(text) = argument_error(command, args, error) {
        return EarlyExit::Arguments(text);
    }
    let rendered = error.render();
    let text = |coloured: bool| {
        if coloured {
            program.rewrite_command_names(&rendered.ansi().to_string())
        } else {
            program.rewrite_command_names(&rendered.to_string())
        }
    };
    match error.kind() {
        ErrorKind::DisplayHelp => {
            EarlyExit::Help(text(io.stdout_is_terminal && io.var("NO_COLOR").is_none()))
        }
        ErrorKind::DisplayVersion => EarlyExit::Version(program.version_line()),
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
        | ErrorKind::MissingSubcommand
        | ErrorKind::InvalidSubcommand => {
            let is_unknown = error.kind() == ErrorKind::InvalidSubcommand;
            let message = text(io.stderr_is_coloured());
            if program.noun().is_some() {
                EarlyExit::NoSubcommand {
                    message: if is_unknown { message } else { String::new() },
                    list: format_usage_list(&build_command(program)),
                }
            } else {
                EarlyExit::NoSubcommand { message, list: String::new() }
            }
        }
        // Ganeti's htools check values after option parsing, so an invalid value exits with 1.
        ErrorKind::ValueValidation if args.iter().any(|arg| arg == PLACEMENT) => {
            EarlyExit::Arguments(text(io.stderr_is_coloured()))
        }
        ErrorKind::InvalidUtf8 => {
            EarlyExit::Usage(name_invalid_utf8_args(&text(io.stderr_is_coloured()), args))
        }
        _ => EarlyExit::Usage(text(io.stderr_is_coloured())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fast_path_defines_the_same_verbs_as_the_full_definition() {
        let full = build_command(Program::Gantry);
        let mut n_nouns = 0;
        for noun in full.get_subcommands() {
            let Some(fast) = build_noun_command(noun.get_name()) else { continue };
            let fast = fast.find_subcommand(noun.get_name()).expect("the noun is defined");
            let verbs = |noun: &Command| -> Vec<String> {
                noun.get_subcommands().map(|verb| format!("{verb:?}")).collect()
            };
            assert_eq!(verbs(fast), verbs(noun), "{}", noun.get_name());
            n_nouns += 1;
        }
        assert!(n_nouns >= 8, "{n_nouns}");
    }
}
