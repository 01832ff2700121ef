//! Lists the commands that can be run, each with its names in both dialects.

use clap::builder::Resettable;
use clap::{Arg, ArgAction, Command, Id, Subcommand as _};
use gantry_client::wording::gantry_name;
use gantry_framework::program::Program;

use super::commands::GantryOnlyCommand;
use crate::app::base_command;

/// The id of `--yes`.
pub(super) const YES: &str = "yes";

/// The id of `--format json`, which other programs have instead of `--json`.
pub(super) const OUTPUT_FORMAT: &str = "output_format";

/// The id of the argument that selects the row of a [`Kind::RowOfList`].
pub(super) const ROW: &str = "row";

/// The nouns whose `show` is one row of their `list`, each with the value name of that row.
const SHOWN_BY_LIST: [(&str, &str); 6] = [
    ("image", "IMAGE"),
    ("notification", "RECEIVER"),
    ("project", "PROJECT"),
    ("repository", "REPOSITORY"),
    ("token", "TOKEN"),
    ("user", "USER"),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Shared,
    GantryOnly,
    RowOfList { value_name: &'static str },
}

/// A command without subcommands.
pub(super) struct Leaf<'a> {
    /// The noun and the verb, or a single word.
    pub(super) path: Vec<&'a str>,
    /// The same in Ganeti's dialect, as the reason trail and the command log record it.
    pub(super) ganeti_path: Vec<&'a str>,
    pub(super) kind: Kind,
    definition: &'a Command,
}

/// The definitions from which leaves are made.
pub(super) struct Definitions {
    pub(super) shared: Command,
    gantry_only: Command,
}

impl Definitions {
    /// `shared` is the program in Ganeti's dialect, with all of its nouns or only one.
    pub(super) fn new(shared: Command) -> Self {
        Self { shared, gantry_only: GantryOnlyCommand::augment_subcommands(Command::new("")) }
    }

    pub(super) fn leaves(&self) -> Vec<Leaf<'_>> {
        let mut leaves = Vec::new();
        for noun in self.shared.get_subcommands() {
            if !noun.has_subcommands() {
                leaves.push(Leaf::shared(vec![noun.get_name()], vec![noun.get_name()], noun));
            }
            for verb in noun.get_subcommands() {
                let ganeti_path = vec![noun.get_name(), verb.get_name()];
                let path = gantry_name(noun.get_name(), verb.get_name());
                leaves.push(Leaf::shared(path.into(), ganeti_path.clone(), verb));
                let shown = SHOWN_BY_LIST.iter().find(|(noun, _)| path == [*noun, "list"]);
                if let Some(&(noun, value_name)) = shown {
                    let kind = Kind::RowOfList { value_name };
                    let path = vec![noun, "show"];
                    leaves.push(Leaf { path, ganeti_path, kind, definition: verb });
                }
            }
        }
        for definition in self.gantry_only.get_subcommands() {
            let path: Vec<&str> = definition.get_name().split(' ').collect();
            let kind = Kind::GantryOnly;
            match leaves.iter_mut().find(|leaf| leaf.path == path) {
                Some(leaf) => (leaf.kind, leaf.definition) = (kind, definition),
                None => leaves.push(Leaf { ganeti_path: path.clone(), path, kind, definition }),
            }
        }
        leaves
    }
}

impl<'a> Leaf<'a> {
    fn shared(path: Vec<&'a str>, ganeti_path: Vec<&'a str>, definition: &'a Command) -> Self {
        Self { path, ganeti_path, kind: Kind::Shared, definition }
    }

    /// The definition with `gantry`'s options. It keeps its name, by which clap finds its type.
    pub(super) fn command(&self) -> Command {
        let mut command = self.definition.clone().mut_args(|arg| match arg.get_long() {
            Some("disk-template") => arg.long("storage").alias("disk-template"),
            Some(YES) => arg.short('y'),
            Some("cdrom") => arg.alias("iso"),
            _ => arg,
        });
        command = with_exclusive_selections(command);
        if command.get_arguments().all(|arg| arg.get_long() != Some("format")) {
            let format = Arg::new(OUTPUT_FORMAT).long("format").value_parser(["json", "table"]);
            command = command.arg(format.hide(true));
        }
        let Kind::RowOfList { value_name } = self.kind else { return command };
        let noun = self.path[0];
        let name = Arg::new(ROW).value_name(value_name).required(true);
        let about = format!("Show all fields of one {}", value_name.to_lowercase());
        command
            .long_about(format!("{about}\n\nExample: gantry {noun} show {value_name}"))
            .about(about)
            .arg(name.help(format!("As in the first column of `gantry {noun} list`")))
            .mut_arg("output", |arg| arg.default_value("all").hide(true))
    }
}

/// In Ganeti the last way of selecting instances wins, so `--node a --tags b` selects by the tags
/// `a` and `b`. Its user has meant something narrower.
fn with_exclusive_selections(command: Command) -> Command {
    let is_selection = |arg: &Arg| arg.get_help_heading() == Some("Selection");
    let selections = command.get_arguments().filter(|arg| is_selection(arg));
    let selections: Vec<Id> = selections.map(|arg| arg.get_id().clone()).collect();
    command.mut_args(|arg| {
        if !is_selection(&arg) {
            return arg;
        }
        let id = arg.get_id().clone();
        let others = selections.iter().filter(|other| **other != id);
        arg.overrides_with(Resettable::Reset).conflicts_with_all(others)
    })
}

/// The program with its global options, and without commands.
pub(super) fn root_command() -> Command {
    let yes = Arg::new(YES).long(YES).short('y').global(true).action(ArgAction::SetTrue);
    let command = base_command(Program::Gantry)
        .arg(yes.help("Do not ask for confirmation").help_heading("Global options"))
        .disable_help_subcommand(true)
        .propagate_version(false);
    // An abbreviation that works today would break with the next option.
    command.infer_long_args(false)
}
