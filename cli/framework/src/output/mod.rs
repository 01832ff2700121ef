//! Output formats: tables, trees, timestamps and JSON.
//!
//! Programs parse this output, so tables and trees match Ganeti's byte for byte.

pub mod cells;
pub mod info;
pub mod json;
pub mod python;
mod roman;
pub mod table;
pub mod time;
pub mod values;

/// Maximum number of names that a message lists.
const LISTED_NAMES_MAX: usize = 10;

/// Joins names for a message: the first few, followed by the number of remaining ones.
pub fn join_names<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let names: Vec<&str> = names.into_iter().collect();
    match names.split_at(names.len().min(LISTED_NAMES_MAX)) {
        (named, []) => named.join(", "),
        (named, more) => format!("{} and {} more", named.join(", "), more.len()),
    }
}
