//! Keys and values that shells read.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;

use super::outcome::show;

/// A value as a shell takes it.
fn quoted(value: &str) -> String {
    if value.chars().all(|c| c.is_alphanumeric() || c == '.') {
        value.to_owned()
    } else {
        format!("'{value}'")
    }
}

/// Prints keys behind a prefix, in capitals.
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
