//! `KEY=value` output for `--machine-readable`.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::parse::words::quote_shell_word;

use crate::output::print_text;

/// Quotes a value for the shell if necessary.
// Not shlex: Ganeti's htools quote other values, for example those with a `-`.
fn shell_quote(value: &str) -> String {
    if value.chars().all(|c| c.is_alphanumeric() || c == '.') {
        value.to_owned()
    } else {
        quote_shell_word(value)
    }
}

/// Prints one `PREFIX_KEY=value` line per entry, with the key in upper case.
pub(super) fn print_keys(
    ctx: &mut Context<'_>,
    prefix: &str,
    keys: &[(String, String)],
) -> Result<(), CommandError> {
    let line = |(key, value): &(String, String)| {
        format!("{prefix}_{}={}\n", key.to_uppercase(), shell_quote(value))
    };
    let text: String = keys.iter().map(line).collect();
    print_text(ctx, &text)
}

/// The optional `yes` or `no` value of a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum YesNo {
    /// Enable
    Yes,
    /// Disable
    No,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_cannot_end_its_quotes() {
        assert_eq!(shell_quote("1.5"), "1.5");
        assert_eq!(shell_quote("a b"), "'a b'");
        assert_eq!(shell_quote("it's"), r"'it'\''s'");
    }
}
