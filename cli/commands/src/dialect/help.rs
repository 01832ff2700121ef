//! Builds the tree of all commands with their help. `-h` shows examples and the usual options.

use clap::builder::StyledStr;
use clap::{Arg, Command};
use gantry_framework::dialect::Dialect;
use gantry_framework::program::Program;

use super::leaves::{Definitions, Leaf, YES, root_command};
use crate::app::{allow_hyphen_values, build_command};

/// What `gantry --help` lists. `gantry help --all` has the other commands.
const OVERVIEW: &[(&str, &[&str])] = &[
    ("Get started", &["launch", "ssh", "import", "status", "doctor"]),
    ("Guests", &["instance", "snapshot", "backup", "image", "network", "firewall", "bin"]),
    ("Cluster", &["cluster", "node", "storage", "repository", "job", "history", "undo", "apply"]),
    ("Access", &["user", "project", "token"]),
];

const OVERVIEW_EXAMPLES: &str = "Examples:
  gantry launch debian-13 web1
  gantry instance list";

/// The nouns that mean more, or something else, than in Ganeti.
const NOUN_DESCRIPTIONS: &[(&str, &str)] = &[
    ("instance", "Manage instances: virtual machines and containers"),
    ("snapshot", "Take snapshots of instances, and go back to them"),
    ("backup", "Back up and restore instances"),
    ("bin", "Restore deleted instances and disks"),
    ("storage", "Attach storage, and show its free space"),
];

/// These verbs come first under each noun.
const COMMON_VERBS: &[&str] = &[
    "init", "create", "add", "list", "show", "set", "delete", "start", "stop", "restart", "migrate",
];

/// Only the long help of a noun lists these.
const RARE_VERBS: &[&str] = &[
    "activate-disks",
    "activate-master-ip",
    "batch-create",
    "copyfile",
    "deactivate-disks",
    "deactivate-master-ip",
    "getmaster",
    "list-export-fields",
    "list-fields",
    "master-ping",
    "recreate-disks",
    "redist-conf",
    "repair-disk-sizes",
    "search-tags",
    "show-ispecs-cmd",
];

/// The options that the short help of a command shows. For other commands, it shows the first ones.
const USUAL_OPTIONS: &[(&str, &str)] = &[
    ("instance create", "image cpus memory disk network cdrom ssh-key node"),
    ("import", "name storage bridge network node start"),
    ("instance set", "cpus memory add-disk add-network cdrom notes protected"),
    ("instance clone", "snapshot node storage start"),
    ("instance start", "all node tags boot-cdrom paused"),
    ("instance stop", "force timeout all node tags"),
    ("instance migrate", "allow-failover cleanup"),
    ("cluster qualify", "node storage skip fence cleanup timeout"),
    ("backup restore", "from backup repository live node storage"),
    ("cluster set", "auto-failover enabled-hypervisors enabled-disk-templates master-ip"),
    ("node set", "drained offline master-candidate address"),
    ("repository create", "key-file schedule tag keep-daily s3-credentials"),
];

/// How many options the short help shows of a command that is not in [`USUAL_OPTIONS`].
const FIRST_OPTIONS_MAX: usize = 6;

/// Options that many commands have, and that few users need.
const RARE_OPTIONS: &[&str] = &[
    "at",
    "filter",
    "iallocator",
    "no-headers",
    "print-jobid",
    "priority",
    "separator",
    "submit",
    "units",
    "verbose",
    "instance",
];

/// Examples for the shared commands whose own example needs Ganeti's terms.
const EXAMPLES: &[(&str, &[&str])] = &[
    ("node list", &["", "-o name,role,instances"]),
    ("group list", &[""]),
    ("network list", &[""]),
    ("job list", &["--running"]),
    ("backup restore", &["web1", "old1 --from web1 --no-nics"]),
    ("backup delete", &["--instance web1"]),
];

/// Builds the definition of `gantry` in its own dialect, for help, completion and the manual.
#[must_use]
pub fn build_gantry_command() -> Command {
    let definitions = Definitions::new(build_command(Program::Gantry));
    let mut leaves = definitions.leaves();
    leaves.sort_by_key(|leaf| {
        let verb = leaf.path.get(1);
        COMMON_VERBS.iter().position(|common| Some(common) == verb).unwrap_or(COMMON_VERBS.len())
    });
    let listed = OVERVIEW.iter().flat_map(|(_, nouns)| nouns.iter().copied());
    let mut nouns: Vec<&str> = listed.collect();
    let shared_nouns = definitions.shared.get_subcommands().map(Command::get_name);
    for noun in shared_nouns.chain(leaves.iter().map(|leaf| leaf.path[0])) {
        if !nouns.contains(&noun) {
            nouns.push(noun);
        }
    }

    let about = definitions.shared.get_about().cloned().unwrap_or_default();
    let is_usual = |arg: &Arg| matches!(arg.get_long(), Some("json" | YES));
    let mut root = root_command().about(about).long_about(None).mut_args(|arg| {
        let is_hidden = !is_usual(&arg);
        arg.hide_short_help(is_hidden)
    });
    for noun in nouns {
        let verbs = leaves.iter().filter(|leaf| leaf.path[0] == noun);
        root = root.subcommand(match verbs.clone().find(|leaf| leaf.path.len() == 1) {
            Some(leaf) => document(leaf),
            None => Command::new(noun.to_owned())
                .about(describe_noun(&definitions.shared, noun))
                .subcommand_required(true)
                .subcommands(verbs.map(document)),
        });
    }
    allow_hyphen_values(root)
}

fn describe_noun(shared: &Command, noun: &str) -> StyledStr {
    match NOUN_DESCRIPTIONS.iter().find(|(other, _)| *other == noun) {
        Some((_, description)) => (*description).into(),
        None => {
            shared.find_subcommand(noun).and_then(Command::get_about).cloned().unwrap_or_default()
        }
    }
}

/// Gives a command its name, puts its examples first, and chooses the options of its short help.
fn document(leaf: &Leaf<'_>) -> Command {
    let name = leaf.path.join(" ");
    let command = leaf.command().name(leaf.path[leaf.path.len() - 1].to_owned());
    let command = command.alias(None).display_order(None);
    let about = reword(command.get_about());
    let text = reword(command.get_long_about());
    let (examples, paragraphs): (Vec<&str>, Vec<&str>) =
        text.split("\n\n").partition(|paragraph| paragraph.starts_with("Example: "));
    // The default fields that such a paragraph names are Ganeti's.
    let paragraphs =
        paragraphs.into_iter().filter(|text| !text.starts_with("By default, the fields"));
    let long_about = paragraphs.collect::<Vec<_>>().join("\n\n");

    let mut examples: Vec<String> =
        examples.iter().map(|line| line.trim_start_matches("Example: ").to_owned()).collect();
    if let Some((_, own)) = EXAMPLES.iter().find(|(other, _)| *other == name) {
        examples = own.iter().map(|arguments| format!("gantry {name} {arguments}")).collect();
    }
    if command.get_arguments().any(|arg| arg.get_id() == "force" && is_replaced(&command, arg)) {
        for example in &mut examples {
            *example = example.replace(" --force ", " ").replace(" -f ", " ");
        }
    }
    let examples = examples.iter().map(|example| format!("\n  {}", example.trim_end()));
    let examples = format!("Examples:{}", examples.collect::<String>());

    let usual = list_usual_options(&name, &command);
    let replaced = command.get_arguments().filter(|arg| is_replaced(&command, arg));
    let replaced: Vec<_> = replaced.map(|arg| arg.get_id().clone()).collect();
    command.before_help(examples).about(about).long_about(long_about).mut_args(|arg| {
        let is_usual = arg.get_long().is_none_or(|long| usual.iter().any(|other| other == long));
        let is_hidden = arg.is_hide_set() || replaced.contains(arg.get_id());
        let help = reword(arg.get_help());
        let long_help = arg.get_long_help().map(|text| StyledStr::from(reword(Some(text))));
        let arg = arg.help(help).hide(is_hidden).hide_short_help(!is_usual);
        match long_help {
            Some(text) => arg.long_help(text),
            None => arg,
        }
    })
}

fn reword(text: Option<&StyledStr>) -> String {
    Dialect::Gantry.reword(&text.map(ToString::to_string).unwrap_or_default())
}

/// Whether an option of Ganeti does nothing, or nothing more than `--yes` or `--plan`. It is still
/// accepted, but not shown.
fn is_replaced(command: &Command, arg: &Arg) -> bool {
    let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    let only_skips_question = (help.starts_with("Do not ask") && !help.contains([',', ';']))
        || help.starts_with("Confirm ");
    let has_plan = || command.get_arguments().any(|other| other.get_long() == Some("plan"));
    match arg.get_long() {
        Some(YES) => false,
        Some("roman") => true,
        Some("dry-run") => has_plan(),
        _ => only_skips_question || help.starts_with("Ignored") || help.starts_with("Deprecated"),
    }
}

fn list_usual_options(name: &str, command: &Command) -> Vec<String> {
    let shown = command.get_arguments().filter(|arg| !arg.is_hide_set());
    let shown: Vec<_> = shown.filter(|arg| !is_replaced(command, arg)).collect();
    let required =
        shown.iter().filter(|arg| arg.is_required_set()).filter_map(|arg| arg.get_long());
    let chosen: Vec<&str> = match USUAL_OPTIONS.iter().find(|(other, _)| *other == name) {
        Some((_, options)) => options.split(' ').collect(),
        None => {
            let options = shown.iter().filter_map(|arg| arg.get_long());
            options.filter(|long| !RARE_OPTIONS.contains(long)).take(FIRST_OPTIONS_MAX).collect()
        }
    };
    required.chain(chosen).chain(["plan", YES]).map(str::to_owned).collect()
}

/// The examples of a command, under their heading.
pub(super) fn format_examples(command: &Command) -> String {
    command.get_before_help().map(ToString::to_string).unwrap_or_default()
}

/// The help of `gantry` itself.
pub(super) fn format_overview(root: &Command) -> String {
    let mut text = format!("{OVERVIEW_EXAMPLES}\n\n{}\n\n", reword(root.get_about()));
    text += "Usage: gantry <COMMAND>\n\n";
    for &(heading, names) in OVERVIEW {
        let commands = names.iter().filter_map(|name| root.find_subcommand(name));
        text += &format_commands(heading, commands);
    }
    text + "`gantry COMMAND -h` explains a command, and `gantry help --all` lists all of them.\n"
}

/// The help of `gantry help --all`.
pub(super) fn format_all_commands(root: &Command) -> String {
    let commands = format_commands("Commands", root.get_subcommands());
    format!("Usage: gantry <COMMAND>\n\n{}\n", commands.trim_end())
}

/// The help of a noun. The short one leaves out the verbs that are rarely needed.
pub(super) fn format_noun(noun: &Command, is_long: bool) -> String {
    let name = noun.get_name();
    let first_example =
        |verb: &Command| Some(format!("\n{}", format_examples(verb).lines().nth(1)?));
    let examples: String = noun.get_subcommands().take(2).filter_map(first_example).collect();
    let is_listed = |verb: &&Command| is_long || !RARE_VERBS.contains(&verb.get_name());
    let mut text = format!("Examples:{examples}\n\n{}\n\n", reword(noun.get_about()));
    text += &format!("Usage: gantry {name} <COMMAND>\n\n");
    text += &format_commands("Commands", noun.get_subcommands().filter(is_listed));
    text += &format!("`gantry {name} COMMAND -h` explains a command");
    if !noun.get_subcommands().all(|verb| is_listed(&verb)) {
        text += &format!(", and `gantry {name} --help` lists all of them");
    }
    text + ".\n"
}

fn format_commands<'a>(heading: &str, commands: impl Iterator<Item = &'a Command>) -> String {
    let commands: Vec<&Command> = commands.filter(|command| !command.is_hide_set()).collect();
    let longest = commands.iter().map(|command| command.get_name().len()).max();
    let width = longest.unwrap_or_default().max("repository".len());
    let line = |command: &&Command| {
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        format!("  {:<width$}  {about}\n", command.get_name())
    };
    format!("{heading}:\n{}\n", commands.iter().map(line).collect::<String>())
}
