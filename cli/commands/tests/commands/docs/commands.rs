//! Gives the commands of the manual to the real parser.

use std::collections::BTreeSet;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command};
use gantry_commands::{GANTRY, Program, build_command, build_gantry_command};

use super::page::read_manual;
use crate::samples::all_commands;

/// Pages whose inline code describes Ganeti, or is written by the lab.
const PAGES_WITH_OTHER_CODE: &[&str] = &["docs/ganeti-rows.md", "docs/parameters.md"];

/// Options of other programs that the manual mentions on their own.
const FOREIGN_OPTIONS: &[&str] = &["--require-authentication"];

/// Pages for Ganeti's users and for programmers, which may show its commands.
const PAGES_WITH_GANETIS_COMMANDS: &[&str] = &[
    "docs/adoption.md",
    "docs/conformance.md",
    "docs/from-ganeti.md",
    "docs/ganeti-differences.md",
];

/// A command line for the parser of one of the dialects.
struct Line {
    words: Vec<String>,
    is_ganetis: bool,
}

/// The parsers of both dialects. That of `gantry` takes only the names that its help shows.
struct Parsers {
    gantry: Command,
    ganeti: Command,
}

impl Parsers {
    fn new() -> Self {
        Self { gantry: build_gantry_command(), ganeti: build_command(Program::Gantry) }
    }
}

/// Rewrites a command of any of our programs, such as `hbal`, as one of `gantry`. Returns `None`
/// for other programs.
fn to_gantry_command(words: &[String]) -> Option<Line> {
    let (path, arguments) = words.split_first()?;
    let name = path.strip_prefix("target/release/").unwrap_or(path);
    let mut head = vec![GANTRY];
    match Program::ALL.into_iter().find(|program| program.name() == name) {
        // This is answered without the parser.
        Some(Program::Gantry) if arguments == ["help", "--all"] => return None,
        Some(program) => {
            head.extend(program.noun());
            head.extend(program.command().into_iter().flatten());
        }
        // The parser refuses a misspelled name as an unknown subcommand.
        None if name.starts_with("gnt-") && !arguments.is_empty() => head.push(name),
        None => return None,
    }
    let words = head.into_iter().map(str::to_owned).chain(arguments.iter().cloned()).collect();
    Some(Line { words, is_ganetis: name != GANTRY })
}

fn parse(parsers: &mut Parsers, line: &Line) -> Result<(), clap::Error> {
    let parser = if line.is_ganetis { &mut parsers.ganeti } else { &mut parsers.gantry };
    let Err(error) = parser.try_get_matches_from_mut(&line.words) else { return Ok(()) };
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => Ok(()),
        _ => Err(error),
    }
}

/// Parses a command in a sentence, which may leave out arguments or have a placeholder for one.
fn parse_mention(parsers: &mut Parsers, line: &Line) -> Result<(), clap::Error> {
    let Err(error) = parse(parsers, line) else { return Ok(()) };
    let is_incomplete = matches!(
        error.kind(),
        ErrorKind::MissingRequiredArgument
            | ErrorKind::MissingSubcommand
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    );
    // clap reports a missing value as an empty one, which passes too.
    let is_placeholder = match error.get(ContextKind::InvalidValue) {
        Some(ContextValue::String(value)) => value.chars().all(|c| c.is_ascii_uppercase()),
        _ => false,
    };
    if is_incomplete || is_placeholder { Ok(()) } else { Err(error) }
}

/// Returns the words of all inline code, each with the name of its page.
fn read_mentions(is_only_for_operators: bool) -> Vec<(String, Vec<String>)> {
    let mut mentions = Vec::new();
    for page in read_manual() {
        let is_wanted = page.is_for_operators() || !is_only_for_operators;
        if is_wanted && !PAGES_WITH_OTHER_CODE.contains(&page.name.as_str()) {
            let commands = page.inline_commands();
            mentions.extend(commands.into_iter().map(|words| (page.name.clone(), words)));
        }
    }
    mentions
}

#[test]
fn every_command_in_a_code_block_parses() {
    let mut parsers = Parsers::new();
    let mut n_commands = 0;
    let mut failures = Vec::new();
    for page in read_manual() {
        for words in page.block_commands() {
            let Some(command) = to_gantry_command(&words) else { continue };
            n_commands += 1;
            if let Err(error) = parse(&mut parsers, &command) {
                failures.push(format!("{}: {}: {error}", page.name, words.join(" ")));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(n_commands > 300, "{n_commands}");
}

#[test]
fn every_command_in_a_sentence_or_a_table_parses() {
    let mut parsers = Parsers::new();
    let mut n_commands = 0;
    let mut failures = Vec::new();
    for (page, words) in read_mentions(false) {
        let Some(command) = to_gantry_command(&words) else { continue };
        n_commands += 1;
        if let Err(error) = parse_mention(&mut parsers, &command) {
            failures.push(format!("{page}: {}: {error}", words.join(" ")));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(n_commands > 300, "{n_commands}");
}

/// A sentence may leave out the noun, as in `migrate --cleanup`.
#[test]
fn every_verb_with_options_parses_with_some_noun() {
    let mut parsers = Parsers::new();
    let paths: Vec<Vec<String>> =
        all_commands(&parsers.gantry).into_iter().map(|(path, _)| path).collect();
    let mut n_commands = 0;
    let mut failures = Vec::new();
    for (page, words) in read_mentions(true) {
        let has_option = words.get(1).is_some_and(|word| word.starts_with('-'));
        let with_verb = paths.iter().filter(|path| path.len() == 2 && path[1] == words[0]);
        let nouns: Vec<&String> = with_verb.map(|path| &path[0]).collect();
        if !has_option || nouns.is_empty() {
            continue;
        }
        n_commands += 1;
        let is_valid = nouns.into_iter().any(|noun| {
            let words = [&[GANTRY.to_owned(), noun.clone()], &words[..]].concat();
            let is_ganetis = PAGES_WITH_GANETIS_COMMANDS.contains(&page.as_str());
            parse_mention(&mut parsers, &Line { words, is_ganetis }).is_ok()
        });
        if !is_valid {
            failures.push(format!("{page}: {}", words.join(" ")));
        }
    }
    assert!(failures.is_empty(), "no noun accepts these:\n{}", failures.join("\n"));
    assert!(n_commands > 20, "{n_commands}");
}

#[test]
fn every_option_without_a_command_belongs_to_one() {
    let Parsers { mut gantry, mut ganeti } = Parsers::new();
    gantry.build();
    ganeti.build();
    let mut known: BTreeSet<String> = BTreeSet::new();
    for (_, command) in all_commands(&gantry).into_iter().chain(all_commands(&ganeti)) {
        let names = command.get_arguments().filter_map(Arg::get_long_and_visible_aliases);
        known.extend(names.flatten().map(|name| format!("--{name}")));
    }
    let mut n_options = 0;
    let mut failures = Vec::new();
    for (page, words) in read_mentions(true) {
        if !words[0].starts_with('-') {
            continue;
        }
        for word in words.iter().filter(|word| word.starts_with("--")) {
            let option = word.split_once('=').map_or(word.as_str(), |(option, _)| option);
            n_options += 1;
            if !known.contains(option) && !FOREIGN_OPTIONS.contains(&option) {
                failures.push(format!("{page}: {option}"));
            }
        }
    }
    assert!(failures.is_empty(), "no command has these:\n{}", failures.join("\n"));
    assert!(n_options > 200, "{n_options}");
}

#[test]
fn a_mention_may_be_incomplete_but_not_wrong() {
    let mut parsers = Parsers::new();
    for (line, is_valid) in [
        ("gnt-instance", true),
        ("gnt-instance modify -H", true),
        ("gnt-job info ID", true),
        ("gnt-instnce list", false),
        ("gnt-instance lst", false),
        ("gnt-instance add -s 1X", false),
        ("hbal --bogus", false),
        ("gantry instance create --memory 1G", true),
        ("gantry instance add", false),
    ] {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let command = to_gantry_command(&words).expect(line);
        assert_eq!(parse_mention(&mut parsers, &command).is_ok(), is_valid, "{line}");
    }
}

#[test]
fn only_the_pages_for_ganetis_users_show_its_commands() {
    let mut found = Vec::new();
    for page in read_manual() {
        let lists = [PAGES_WITH_GANETIS_COMMANDS, PAGES_WITH_OTHER_CODE];
        if page.is_for_operators() && !lists.concat().contains(&page.name.as_str()) {
            let commands = page.block_commands().into_iter().chain(page.inline_commands());
            let commands = commands.filter(|words| words.len() > 1 && words[0].starts_with("gnt-"));
            found.extend(commands.map(|words| format!("{}: {}", page.name, words.join(" "))));
        }
    }
    assert!(found.is_empty(), "use `gantry` instead:\n{}", found.join("\n"));
}
