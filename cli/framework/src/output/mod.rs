//! Output formats: tables, trees, timestamps and JSON.
//!
//! Programs parse this output. In Ganeti's dialect, tables and trees match Ganeti's byte for byte.

pub mod cells;
pub mod escape;
pub mod facts;
pub mod info;
pub mod json;
pub mod plain;
pub mod python;
mod roman;
pub mod table;
pub mod time;
pub mod values;
