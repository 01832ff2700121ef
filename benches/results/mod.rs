//! Generates `RESULTS.md` and its plots from one run and from hand-written notes.

mod files;
mod page;
mod plot;
mod record;

pub use files::ResultsDir;
pub use record::RunRecord;
