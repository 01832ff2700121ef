//! Parses a command line in `gantry`'s dialect, and explains one that is invalid.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command, FromArgMatches as _};
use gantry_framework::dialect::Dialect;
use gantry_framework::io::Io;
use gantry_framework::options::GlobalArgs;
use gantry_framework::program::{GANTRY, Program};
use gantry_framework::spelling::find_nearest;
use gantry_model::query::Resource;

use super::commands::GantryOnlyCommand;
use super::help::{
    build_gantry_command, format_all_commands, format_examples, format_noun, format_overview,
};
use super::leaves::{Definitions, Kind, Leaf, OUTPUT_FORMAT, ROW, YES, root_command};
use super::words::{Line, find_advice, find_option_advice};
use crate::app::{
    EarlyExit, GantryCommand, HELP_COLUMNS, Invocation, allow_hyphen_values, build_command,
    build_noun_command, expand_tool_args, name_invalid_utf8_args,
};
use crate::app::{check_flag_is_no_value, innermost_matches};

/// Parses the command line. The first argument is the program's name.
pub(crate) fn parse(args: &[OsString], io: &Io) -> Result<Invocation, EarlyExit> {
    let line = Line::new(args.get(1..).unwrap_or_default());
    let definitions = define_commands(&line);
    let leaves = definitions.leaves();
    let Some((leaf, n_names)) = line.find_leaf(&leaves) else {
        return Err(explain_missing_command(&line, line.find_noun(&leaves)));
    };
    let arguments = [&line.options[..], &line.words[n_names..]].concat();
    parse_arguments(leaf, &arguments)
        .map_err(|error| explain_arguments(leaf, &arguments, error, io))
}

/// Returns the words of a line that begins with a command, with `gantry`'s names for it.
pub(crate) fn respell(words: &[String]) -> Vec<String> {
    let line = Line::new(&words.iter().map(OsString::from).collect::<Vec<_>>());
    let definitions = define_commands(&line);
    let leaves = definitions.leaves();
    let (names, n_names) = match (line.find_leaf(&leaves), line.find_noun(&leaves)) {
        (Some((leaf, n_names)), _) => (leaf.path.clone(), n_names),
        (None, Some(noun)) => (vec![noun], 1),
        (None, None) => return words.to_vec(),
    };
    let text = |word: &OsString| word.to_string_lossy().into_owned();
    let options = line.options.iter().map(text);
    let arguments = line.words[n_names..].iter().map(text);
    names.into_iter().map(str::to_owned).chain(options).chain(arguments).collect()
}

/// Defines only the line's noun if it can, because defining all takes longer than most commands.
fn define_commands(line: &Line) -> Definitions {
    let shared = line.word(0).and_then(build_noun_command);
    Definitions::new(shared.unwrap_or_else(|| build_command(Program::Gantry)))
}

fn to_argv(names: &[&str], arguments: &[OsString]) -> Vec<OsString> {
    let names = std::iter::once(&GANTRY).chain(names).map(OsString::from);
    expand_tool_args(Program::Gantry, &names.chain(arguments.iter().cloned()).collect::<Vec<_>>())
}

/// The types of the commands know them by their definitions' names, so this parses under those.
fn parse_arguments(leaf: &Leaf<'_>, arguments: &[OsString]) -> Result<Invocation, clap::Error> {
    let definition = leaf.command();
    let mut names = vec![definition.get_name()];
    let mut top = definition.clone();
    if let (Kind::Shared | Kind::RowOfList { .. }, [noun, _]) = (leaf.kind, &leaf.ganeti_path[..]) {
        names.insert(0, noun);
        top = Command::new((*noun).to_owned()).subcommand(top);
    }
    let root = allow_hyphen_values(root_command().subcommand(top));
    let matches = root.try_get_matches_from(to_argv(&names, arguments))?;
    let command = match leaf.kind {
        Kind::GantryOnly => {
            GantryCommand::GantryOnly(GantryOnlyCommand::from_arg_matches(&matches)?)
        }
        Kind::Shared | Kind::RowOfList { .. } => GantryCommand::from_arg_matches(&matches)?,
    };
    let given = innermost_matches(&matches);
    for (id, option) in [("plan", "--plan"), ("dry_run", "--dry-run")] {
        check_flag_is_no_value(given, id, option, arguments)?;
    }
    let verb = leaf.ganeti_path[leaf.ganeti_path.len() - 1].to_owned();
    let text_of = |id| given.try_get_one::<String>(id).ok().flatten().cloned();
    let mut globals = GlobalArgs::from_arg_matches(&matches)?;
    globals.yes = given.get_flag(YES);
    globals.json |= text_of(OUTPUT_FORMAT).is_some_and(|format| format == "json");
    Ok(Invocation {
        globals,
        name: (command.noun(), verb),
        command,
        shown_row: text_of(ROW),
        typed_names: list_typed_names(&definition, given),
    })
}

/// The names of objects on the command line, by the value names of their arguments.
fn list_typed_names(definition: &Command, given: &ArgMatches) -> Vec<(Resource, Vec<String>)> {
    let kinds = [
        ("INSTANCE", Resource::Instance),
        ("NODE", Resource::Node),
        ("GROUP", Resource::Group),
        ("NETWORK", Resource::Network),
    ];
    let mut typed = Vec::new();
    for (value_name, resource) in kinds {
        let arguments = definition.get_arguments().filter(|arg| {
            arg.get_value_names().and_then(<[_]>::first).is_some_and(|name| *name == value_name)
        });
        let values = arguments.filter_map(|arg| given.get_raw(arg.get_id().as_str())).flatten();
        let names: Vec<String> = values.map(|name| name.to_string_lossy().into_owned()).collect();
        typed.extend((!names.is_empty()).then_some((resource, names)));
    }
    typed
}

/// Parses the arguments again under the names that the user knows, for the help or the error.
fn explain_arguments(
    leaf: &Leaf<'_>,
    arguments: &[OsString],
    first_error: clap::Error,
    io: &Io,
) -> EarlyExit {
    let mut root = build_gantry_command();
    if !io.stdout_is_terminal {
        root = root.term_width(HELP_COLUMNS);
    }
    let argv = to_argv(&leaf.path, arguments);
    let error = root.try_get_matches_from_mut(&argv).err().unwrap_or(first_error);
    let rendered = error.render();
    let text = |coloured| if coloured { rendered.ansi().to_string() } else { rendered.to_string() };
    if error.kind() == ErrorKind::DisplayHelp {
        return EarlyExit::Help(text(io.stdout_is_terminal && io.var("NO_COLOR").is_none()));
    }
    let text = name_invalid_utf8_args(&text(io.stderr_is_coloured()), &argv);
    let text = Dialect::Gantry.reword(&text);
    // Examples say more than the line of usage, or the advice to try --help.
    let paragraphs = text.trim_end().split("\n\n");
    let is_kept = |text: &&str| !text.contains("Usage:") && !text.starts_with("For more");
    let mut paragraphs: Vec<String> = paragraphs.filter(is_kept).map(str::to_owned).collect();
    if let Some(ContextValue::String(option)) = error.get(ContextKind::InvalidArg)
        && error.kind() == ErrorKind::UnknownArgument
        && let Some(advice) = find_option_advice(&leaf.path, option)
    {
        paragraphs.truncate(1);
        paragraphs.push(format!("hint: {advice}"));
    }
    let command = leaf.path.iter().try_fold(&root, |parent, name| parent.find_subcommand(name));
    paragraphs.extend(command.map(format_examples));
    paragraphs.push(format!("`gantry {} -h` shows the options.\n", leaf.path.join(" ")));
    EarlyExit::Usage(paragraphs.join("\n\n"))
}

/// Returns the help of `gantry` or of a noun, or says that a word names no command.
fn explain_missing_command(line: &Line, noun: Option<&str>) -> EarlyExit {
    let root = build_gantry_command();
    let parent = noun.and_then(|noun| root.find_subcommand(noun));
    let help =
        |is_long| parent.map_or_else(|| format_overview(&root), |noun| format_noun(noun, is_long));
    let word = line.words.get(usize::from(parent.is_some())).map(|word| word.to_string_lossy());
    match word.as_deref() {
        None => EarlyExit::NoSubcommand { message: help(false), list: String::new() },
        Some("-h") => EarlyExit::Help(help(false)),
        Some("--help" | "help") => EarlyExit::Help(help(true)),
        Some("--all" | "-a") if parent.is_none() => EarlyExit::Help(format_all_commands(&root)),
        Some("--version" | "-V") => EarlyExit::Version(Program::Gantry.version_line()),
        Some(word) => {
            let message = describe_unknown_command(&root, parent, word);
            EarlyExit::NoSubcommand { message, list: String::new() }
        }
    }
}

fn describe_unknown_command(root: &Command, noun: Option<&Command>, word: &str) -> String {
    let program = noun.map_or(GANTRY.to_owned(), |noun| format!("{GANTRY} {}", noun.get_name()));
    let commands = noun.unwrap_or(root).get_subcommands().filter(|command| !command.is_hide_set());
    let names: Vec<&str> = commands.map(Command::get_name).collect();
    let mut text = format!("error: `{program}` has no command '{}'\n", word.escape_debug());
    if let Some(advice) = find_advice(noun.map(Command::get_name), word) {
        text += &format!("hint: {advice}\n");
    } else if let Some(near) = find_nearest(word, &names) {
        text += &format!("hint: did you mean `{program} {near}`?\n");
    } else if let Some(noun) = noun {
        return format!("{text}\n{}", format_noun(noun, false));
    }
    text + &format!("hint: `{program} -h` lists the commands\n")
}
