//! The details of one object in `gantry`'s dialect: a label and a text on each line.

use super::escape::escape_controls;
use super::table::{Column, format_table};
use crate::context::Context;
use crate::error::CommandError;

/// A label and its text. One without a label continues the previous one.
pub type Fact = (String, String);

pub fn fact(label: &str, text: impl ToString) -> Fact {
    (label.to_owned(), text.to_string())
}

/// Prints the facts that have a text. An empty line comes first, unless this is object 0.
///
/// # Errors
/// If the output cannot be written.
pub fn print_facts(ctx: &mut Context<'_>, nth: usize, facts: &[Fact]) -> Result<(), CommandError> {
    if nth > 0 {
        ctx.print_line("")?;
    }
    let known = facts.iter().filter(|(_, text)| !text.is_empty());
    let heading = |label: &str| if label.is_empty() { String::new() } else { format!("{label}:") };
    let rows: Vec<Vec<String>> =
        known.map(|(label, text)| vec![heading(label), escape_controls(text)]).collect();
    let lines = format_table(&[Column::left(""), Column::left("")], &rows, false, None);
    lines.iter().try_for_each(|line| ctx.print_line(line))
}
