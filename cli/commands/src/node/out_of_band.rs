//! What out-of-band helpers have answered, as `power` and `health` show it: one table, and a
//! failure where a machine did not answer.

use serde_json::Value;

use crate::context::Context;
use crate::error::{CommandError, CommandErrorKind, Failure};
use crate::options::HeaderArgs;
use crate::output::table::{Column, format_table};

/// Shows the answer of OP_OOB_COMMAND, `[[0, name], [status, data]]` of each machine; `texts` has
/// the lines for what one has said.
///
/// # Errors
/// When one could not be asked, or has said nothing that counts.
pub(crate) fn show(
    ctx: &mut Context<'_>,
    headers: &HeaderArgs,
    answer: Option<&Value>,
    texts: impl Fn(&Value) -> Vec<String>,
) -> Result<(), CommandError> {
    let machines = answer.and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
    let mut n_silent = 0;
    let mut rows = Vec::new();
    for machine in machines {
        let name = machine[0][1].as_str().unwrap_or_default();
        let lines = match machine[1][0].as_u64() {
            Some(0) => texts(&machine[1][1]),
            status => {
                n_silent += 1;
                // As in lists with --verbose.
                vec![if status == Some(3) { "(unavail)" } else { "(nodata)" }.to_owned()]
            }
        };
        let names = std::iter::once(name).chain(std::iter::repeat(""));
        rows.extend(names.zip(lines).map(|(name, line)| vec![name.to_owned(), line]));
    }
    if !ctx.json() {
        let columns = ["Node", "Status"].map(Column::left);
        let separator = headers.separator.as_deref();
        for line in format_table(&columns, &rows, !headers.no_headers, separator) {
            ctx.say(&line)?;
        }
    }
    match n_silent {
        0 => Ok(()),
        _ => Err(CommandError::new(CommandErrorKind::Failed, Failure::NothingFound)),
    }
}
