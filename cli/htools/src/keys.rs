//! `KEY=value` output for `--machine-readable`.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;

use super::outcome::show;

/// Quotes a value for the shell if necessary.
fn quoted(value: &str) -> String {
    if value.chars().all(|c| c.is_alphanumeric() || c == '.') {
        value.to_owned()
    } else {
        format!("'{value}'")
    }
}

/// Prints one `PREFIX_KEY=value` line per entry, with the key in upper case.
pub(super) fn print_keys(
    ctx: &mut Context<'_>,
    prefix: &str,
    keys: &[(String, String)],
) -> Result<(), CommandError> {
    let line = |(key, value): &(String, String)| {
        format!("{prefix}_{}={}\n", key.to_uppercase(), quoted(value))
    };
    let text: String = keys.iter().map(line).collect();
    show(ctx, &text)
}

/// A switch that may have `yes` or `no` behind it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum YesNo {
    /// Enable
    Yes,
    /// Disable
    No,
}
