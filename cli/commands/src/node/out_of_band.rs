//! Prints the results of out-of-band helpers for `node power` and `node health`.

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::options::HeaderArgs;
use gantry_framework::output::table::{Column, format_table};
use gantry_model::oob::OobAnswer;
use gantry_model::opcodes::{OobOutcome, OobReport};

/// Prints a table of the reports. `format_answer` returns the lines for one machine's answer.
///
/// # Errors
/// Returns `Failure::NothingFound` if a helper was unavailable or failed for any node.
pub(crate) fn print_reports(
    ctx: &mut Context<'_>,
    headers: &HeaderArgs,
    reports: &[OobReport],
    format_answer: impl Fn(Option<&OobAnswer>) -> Vec<String>,
) -> Result<(), CommandError> {
    let mut rows = Vec::new();
    for report in reports {
        let name = report.node.as_str();
        // Lists use the same markers with --verbose.
        let lines = match &report.outcome {
            OobOutcome::Done(answer) => format_answer(answer.as_ref()),
            OobOutcome::Unavailable => vec!["(unavail)".to_owned()],
            OobOutcome::Failed => vec!["(nodata)".to_owned()],
        };
        let names = std::iter::once(name).chain(std::iter::repeat(""));
        rows.extend(names.zip(lines).map(|(name, line)| vec![name.to_owned(), line]));
    }
    if !ctx.json() {
        let columns = ["Node", "Status"].map(Column::left);
        let separator = headers.separator.as_deref();
        for line in format_table(&columns, &rows, !headers.no_headers, separator) {
            ctx.print_line(&line)?;
        }
    }
    if reports.iter().all(|report| matches!(report.outcome, OobOutcome::Done(_))) {
        Ok(())
    } else {
        Err(CommandError::new(CommandErrorKind::Failed, Failure::NothingFound))
    }
}
