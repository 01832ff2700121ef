//! Parses the query filter language into a [`Filter`].
//!
//! ```text
//! filter    = all, { "or", all } ;
//! all       = negated, { "and", negated } ;
//! negated   = "not", negated | "(", filter, ")" | condition ;
//! condition = field, [ operator, value | ("=~" | "!~"), pattern | ("=*" | "!*"), quoted ]
//!           | value, [ "not" ], "in", field ;
//! field     = letter, { letter | digit | "_" | "/" | "." } ;
//! value     = [ "+" | "-" ], digit, { digit } | quoted ;
//! quoted    = text between ' or ", kept verbatim including backslashes ;
//! pattern   = [ "m" ], text between a pair of / # ^ or |, { "s" | "i" } ;
//! ```
//!
//! The syntax and the results match Ganeti's, including that a pattern drops the backslash before
//! any character (write `\\d` for a digit). Keywords match only whole words, so `notname` is a
//! field. Every error has a position in the text. Recursion is limited to
//! [`FILTER_DEPTH_MAX`](gantry_model::query::FILTER_DEPTH_MAX) levels.
//!
//! [`Filter`]: gantry_model::query::Filter

mod arguments;
mod error;
#[cfg(test)]
mod fuzz;
mod grammar;
mod lexer;
#[cfg(test)]
mod tests;

pub use arguments::{RowKey, RowSelection, RowSelectionError, parse_row_selection};
pub use error::FilterError;
pub use grammar::parse_filter;

/// Maximum length of a filter. A lower limit would reject filters that scripts build from many
/// names. Longer filters would exceed the limits on their parts anyway.
pub const FILTER_INPUT_BYTES_MAX: usize = 64 * 1024;
