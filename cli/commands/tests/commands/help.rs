//! Checks that every command has help in a consistent format.

use std::collections::{BTreeMap, BTreeSet};

use clap::Command;
use gantry_commands::{LINKS, Program, build_command};
use gantry_model::opcodes::OpCode;

use crate::harness::{Session, check_snapshot};
use crate::samples::{all_commands, help_example};

/// Width of the help text if stdout is not a terminal.
const COLUMNS: usize = 100;

fn gantry() -> Command {
    build_command(Program::Gantry)
}

/// The commands that have no subcommands.
fn leaf_commands(gantry: &Command) -> Vec<(Vec<String>, &Command)> {
    let commands = all_commands(gantry).into_iter();
    commands.filter(|(_, command)| !command.has_subcommands()).collect()
}

// covers: S1
#[test]
fn every_description_is_imperative_without_a_full_stop() {
    for (path, command) in all_commands(&gantry()) {
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        let first = about.split(' ').next().unwrap_or_default();
        assert!(first.starts_with(char::is_uppercase), "{path:?}: {about:?}");
        assert!(!first.ends_with('s'), "{path:?}: not an imperative: {about:?}");
        assert!(!about.ends_with('.'), "{path:?}: {about:?}");
    }
}

#[test]
fn every_command_has_an_example_that_parses() {
    let gantry = gantry();
    for (path, command) in leaf_commands(&gantry) {
        let example = help_example(command).unwrap_or_else(|| panic!("{path:?} has no example"));
        let parsed = gantry.clone().try_get_matches_from(&example);
        assert!(parsed.is_ok(), "{example:?}: {}", parsed.expect_err("checked"));
        assert!(example[1..].starts_with(&path), "{example:?}");
    }
}

#[test]
fn every_option_has_a_help_text_without_a_full_stop() {
    for (path, command) in leaf_commands(&gantry()) {
        for option in command.get_arguments() {
            let help = option.get_help().map(ToString::to_string).unwrap_or_default();
            let id = option.get_id();
            assert!(!help.is_empty(), "{path:?} {id}");
            assert!(!help.ends_with('.'), "{path:?} {id}: {help:?}");
        }
    }
}

#[test]
fn every_tool_is_an_alias_of_a_command() {
    let gantry = gantry();
    for (link, words) in LINKS.iter().filter_map(|link| Some((link, link.command()?))) {
        let command = words.iter().try_fold(&gantry, |parent, word| parent.find_subcommand(word));
        assert_eq!(
            command.and_then(Command::get_about),
            build_command(*link).get_about(),
            "{link:?}"
        );
        assert!(command.is_some(), "{link:?}");
    }
}

#[test]
fn every_link_has_the_commands_of_its_noun() {
    let gantry = gantry();
    let nouns = LINKS.iter().filter_map(|link| Some((link, link.noun()?)));
    for (&link, noun) in nouns {
        let noun_command = gantry.find_subcommand(noun).expect("a noun");
        let names = |command: &Command| {
            command
                .get_subcommands()
                .map(|subcommand| subcommand.get_name().to_owned())
                .collect::<Vec<_>>()
        };
        assert_eq!(names(&build_command(link)), names(noun_command), "{noun}");
    }
}

#[test]
fn every_tool_is_a_command_of_placement() {
    let gantry = gantry();
    let placement = gantry.find_subcommand("placement").expect("a noun");
    let subcommands: Vec<&str> = placement.get_subcommands().map(Command::get_name).collect();
    let tools: Vec<&str> =
        LINKS.iter().filter(|link| link.is_placement_tool()).map(|link| link.name()).collect();
    assert_eq!(tools, subcommands);
}

/// A command is named after the file of its logical unit, apart from the exceptions listed here.
#[test]
fn every_opcode_has_a_command() {
    let dialects = [gantry(), gantry_commands::build_gantry_command()];
    for (op_id, stem) in OpCode::ALL {
        let path = match *stem {
            "instance/create" => "instance/add".to_owned(),
            "instance/hand_over" => "adopt/start".to_owned(),
            "instance/order_wait" => "instance/startup".to_owned(),
            "instance/relocate" => "instance/move".to_owned(),
            "async_replica/set" => "instance/modify".to_owned(),
            "async_replica/replicate" => "instance/replicate".to_owned(),
            "async_replica/drop_old_disks" => "instance/drop-old-disks".to_owned(),
            "recycle_bin/undelete" => "bin/restore".to_owned(),
            "recycle_bin/purge_disk" => "bin/purge".to_owned(),
            "instance/take_snapshot" => "instance/snapshot".to_owned(),
            "backup/prepare" => "backup/move".to_owned(),
            "cluster/query" => "cluster/info".to_owned(),
            "tags/list" => "instance/list-tags".to_owned(),
            "tags/set" => "instance/add-tags".to_owned(),
            "tags/del" => "instance/remove-tags".to_owned(),
            "test/allocator" => "debug/iallocator".to_owned(),
            "cluster/verify_config" | "cluster/verify_group" => "cluster/verify".to_owned(),
            "group/verify_disks" => "cluster/verify-disks".to_owned(),
            "test/jqueue" => "debug/test-jobqueue".to_owned(),
            "test/os_params" => "debug/test-osparams".to_owned(),
            "test/delay" => "debug/delay".to_owned(),
            stem => stem.replace('_', "-"),
        };
        let has_command =
            |root| path.split('/').try_fold(root, clap::Command::find_subcommand).is_some();
        assert!(dialects.iter().any(has_command), "{op_id}");
    }
}

/// Shortens a help text for the snapshot. Drops the options that all commands have, blank lines,
/// and the descriptions of options that are already in `seen`.
fn condense_help(help: &str, seen: &mut BTreeSet<String>) -> String {
    let (specific, _global) =
        help.split_once("\nGlobal options:\n").expect("every command has them");
    let mut blocks: Vec<String> = Vec::new();
    for line in specific.lines().filter(|line| !line.trim().is_empty()) {
        let is_continuation = line.starts_with("          ");
        match blocks.last_mut().filter(|block| is_continuation && block.starts_with("  ")) {
            Some(block) => *block += line,
            None => blocks.push(line.to_owned()),
        }
        *blocks.last_mut().expect("pushed") += "\n";
    }
    let common_options = ["  -h, --help\n", "  -V, --version\n"];
    blocks.retain(|block| !common_options.iter().any(|start| block.starts_with(start)));
    let text = blocks.into_iter().map(|block| {
        let is_option = block.starts_with("  ") && block.trim_start().starts_with('-');
        match block.split_once('\n') {
            Some((name, _)) if is_option && !seen.insert(block.clone()) => format!("{name}\n"),
            _ => block,
        }
    });
    text.collect()
}

// covers: C224 C200
#[tokio::test(start_paused = true)]
async fn usage_errors() {
    let lines = [
        "gantry instance strtup web1",
        "gnt-instance list --bogus",
        "gnt-instance startup --ignore-online web1",
        "gnt-instance add -t file -s 1X web1",
        "gnt-instance startup 'bad name'",
        "gnt-instance add",
        "gnt-instance remove web1 web2",
        "gnt-cluster getmaster now",
        "gnt-job info",
    ];
    Session::new().check("usage-errors", &lines).await;
}

/// There is one snapshot per noun, so that a new command changes only one file.
// covers: S1 C224
#[tokio::test(start_paused = true)]
async fn help_of_every_command() {
    let mut gantry = gantry().term_width(COLUMNS);
    gantry.build();
    let root_help = gantry.clone().render_long_help().to_string();
    let global =
        |help: &str| help.split_once("\nGlobal options:\n").map(|(_, options)| options.to_owned());
    let first = format!("$ gantry --help\n{root_help}\n");
    let mut files = BTreeMap::from([("gantry".to_owned(), (first, BTreeSet::new()))]);
    for (path, command) in all_commands(&gantry).into_iter().skip(1) {
        let help = command.clone().term_width(COLUMNS).render_long_help().to_string();
        assert_eq!(global(&help), global(&root_help), "{path:?}");
        let belongs_to_noun = path.len() > 1 || command.has_subcommands();
        let file = if belongs_to_noun { &path[0] } else { "gantry" };
        let (text, seen) = files.entry(file.to_owned()).or_default();
        *text += &format!("$ gantry {} --help\n{}\n", path.join(" "), condense_help(&help, seen));
    }
    for (name, (text, _)) in files {
        check_snapshot(&format!("help-{name}"), &text);
    }
    let session = Session::new();
    assert_eq!(session.run("gantry --help").await.stdout, root_help);
}

/// The description of each noun is covered by the help snapshots.
// covers: C224
#[tokio::test(start_paused = true)]
async fn a_missing_subcommand_prints_the_list_of_subcommands() {
    let session = Session::new();
    for (path, noun) in all_commands(&gantry()).iter().filter(|(_, noun)| noun.has_subcommands()) {
        let line = format!("gantry {}", path.join(" "));
        let bare = session.run(line.trim_end()).await;
        assert_eq!((bare.code.0, bare.stdout.as_str()), (1, ""), "{path:?}");
        for subcommand in noun.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
            assert!(bare.stderr.contains(&format!("\n  {} ", subcommand.get_name())), "{path:?}");
        }
    }
    for link in LINKS.iter().filter(|link| !link.is_tool()) {
        let bare = session.run(link.name()).await;
        assert_eq!((bare.code.0, bare.stderr.as_str()), (1, ""), "{link:?}");
        for subcommand in build_command(*link).get_subcommands() {
            assert!(bare.stdout.contains(&format!("\n {} ", subcommand.get_name())), "{link:?}");
        }
        let unknown = session.run(&format!("{} lst", link.name())).await;
        assert_eq!((unknown.code.0, unknown.stdout), (1, bare.stdout), "{link:?}");
        assert!(unknown.stderr.starts_with("error: unrecognized subcommand 'lst'"), "{link:?}");
    }
}

// covers: C224
#[tokio::test(start_paused = true)]
async fn versions() {
    let lines = ["gantry --version", "gnt-cluster --version", "gnt-instance list --version"];
    let session = Session::new();
    for line in lines {
        let output = session.run(line).await;
        assert_eq!(output.code.0, 0);
        let version = env!("CARGO_PKG_VERSION");
        assert!(output.stdout.ends_with(&format!(" {version}\n")), "{}", output.stdout);
        assert_eq!(
            output.stdout.contains("(ganeti "),
            line.starts_with("gnt-"),
            "{}",
            output.stdout
        );
    }
}
