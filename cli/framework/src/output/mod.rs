//! How results are written: tables, trees, times, JSON.
//!
//! Programs read this output, so tables and trees are Ganeti's byte for byte. Deliberately absent:
//! anything that decides what is shown.

pub mod cells;
pub mod info;
pub mod json;
pub mod python;
mod roman;
pub mod table;
pub mod time;
pub mod values;

/// Most objects that a sentence names.
const NAMED_MAX: usize = 10;

/// Names for a sentence: the first few, and how many more there are.
pub fn listed<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let names: Vec<&str> = names.into_iter().collect();
    match names.split_at(names.len().min(NAMED_MAX)) {
        (named, []) => named.join(", "),
        (named, more) => format!("{} and {} more", named.join(", "), more.len()),
    }
}
