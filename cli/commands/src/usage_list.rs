//! The list of subcommands that the `gnt-*` programs print if the subcommand is missing or unknown.
//!
//! Scripts parse this list, so it has Ganeti's format. `gantry` itself prints its help instead.

use clap::Command;

/// Maximum width of the name column.
const NAME_CHARS_MAX: usize = 60;

/// Maximum width of a line.
const LINE_CHARS_MAX: usize = 79;

/// Formats the visible subcommands of `command`, each with its one-line description.
#[must_use]
pub(crate) fn format_usage_list(command: &Command) -> String {
    let program = command.get_name();
    let mut visible: Vec<&Command> =
        command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()).collect();
    visible.sort_by_key(|subcommand| subcommand.get_name());
    let names = visible.iter().map(|subcommand| subcommand.get_name().len());
    let width = names.max().unwrap_or(0).min(NAME_CHARS_MAX);
    let mut text = format!(
        "Usage: {program} {{command}} [options...] [argument...]\n\
         {program} <command> --help to see details, or man {program}\n\nCommands:\n"
    );
    for subcommand in visible {
        let about = subcommand.get_about().map(ToString::to_string).unwrap_or_default();
        let mut name = subcommand.get_name();
        let mut separator = '-';
        for line in wrap_words(&about, LINE_CHARS_MAX - 3 - width) {
            text.push_str(&format!(" {name:<width$} {separator} {line}\n"));
            name = "";
            separator = ' ';
        }
    }
    text.push('\n');
    text
}

/// Wraps `text` at word boundaries into lines of at most `chars_max` characters. A longer word gets
/// a line to itself. Always returns at least one line.
fn wrap_words(text: &str, chars_max: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split_whitespace() {
        let line = lines.last_mut().expect("there is always one line");
        if line.is_empty() {
            line.push_str(word);
        } else if line.chars().count() + 1 + word.chars().count() <= chars_max {
            line.push(' ');
            line.push_str(word);
        } else {
            lines.push(word.to_owned());
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use gantry_framework::program::Program;

    use super::*;
    use crate::app::build_command;

    // covers: C224
    #[test]
    fn list_has_ganetis_format() {
        let text = format_usage_list(&build_command(Program::Job));
        let mut lines = text.lines();
        let head = "Usage: gnt-job {command} [options...] [argument...]";
        assert_eq!(lines.next(), Some(head));
        assert_eq!(lines.next(), Some("gnt-job <command> --help to see details, or man gnt-job"));
        assert_eq!([lines.next(), lines.next()], [Some(""), Some("Commands:")]);
        let archive = lines.next().expect("the first command");
        assert!(archive.starts_with(" archive         - "), "{archive}");
        assert!(text.ends_with("\n\n"), "{text:?}");
    }

    #[test]
    fn long_descriptions_wrap_with_a_hanging_indent() {
        let command = Command::new("gnt-x").subcommand(Command::new("b").about("long ".repeat(30)));
        let text = format_usage_list(&command);
        let lines: Vec<&str> = text.lines().skip(4).collect();
        assert!(lines[0].starts_with(" b - long"), "{text}");
        assert!(lines[1].starts_with("     long"), "{text}");
        assert!(lines.iter().all(|line| line.len() <= LINE_CHARS_MAX), "{text}");
        assert_eq!(wrap_words("", 5), [""]);
    }
}
