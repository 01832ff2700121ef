//! Output of `--help-completion`: each option with the kind of its value, in the format that
//! Ganeti's shell completion reads.

use clap::{Arg, Command, ValueHint};

/// Lists all options of a tool, then its positional arguments.
pub fn format_completions(command: &Command) -> String {
    let options = command.get_arguments().filter(|arg| !arg.is_positional());
    let mut text: String = options.map(format_option).collect();
    if command.get_positionals().any(|arg| !arg.is_hide_set()) {
        text.push_str("file 0 none\n");
    }
    text
}

fn format_option(arg: &Arg) -> String {
    let short = arg.get_short().map(|short| format!("-{short}"));
    let long = arg.get_long().map(|long| format!("--{long}"));
    let names: Vec<String> = short.into_iter().chain(long).collect();
    let choices: Vec<String> =
        arg.get_possible_values().iter().map(|value| value.get_name().to_owned()).collect();
    let kind = match (arg.get_action().takes_values(), arg.get_value_hint()) {
        (false, _) => "none".to_owned(),
        (true, ValueHint::FilePath) => "file".to_owned(),
        (true, ValueHint::DirPath) => "dir".to_owned(),
        (true, _) if !choices.is_empty() => format!("choices={}", choices.join(",")),
        (true, _) => "string".to_owned(),
    };
    format!("{} {kind}\n", names.join(","))
}
