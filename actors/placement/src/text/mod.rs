//! The text format of Ganeti's htools (`-t FILE`, `-S`, `hscan`).
//!
//! A file has five sections, separated by empty lines: groups, nodes, instances, cluster tags and
//! policies. Columns are separated by `|`. Trailing columns are optional and have defaults.

mod fields;
mod read;
mod read_policy;
mod write;

pub use fields::TextError;
pub use read::{DuplicateNames, read};
pub use write::write;

#[cfg(test)]
mod tests;
