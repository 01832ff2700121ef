//! Submits jobs, waits for them and reports their progress.

mod many;
mod one;
mod plan;
pub mod progress;
mod status_line;

pub use many::{
    Submitted, end_many, follow_submitted, run_many, run_named, run_quietly, run_with_follow_ups,
};
pub use one::{run_job, run_modify, run_one, run_op, run_query};
pub use plan::change_line;
pub use progress::{JobEnd, failure_of, follow, is_success};
pub use status_line::Place;
