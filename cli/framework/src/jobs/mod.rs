//! Submits jobs, waits for them and reports their progress.

mod many;
mod one;
mod plan;
mod prefetch;
pub mod progress;
mod progress_bar;
mod status_line;

pub use many::{
    NamedSubmissions, finish_batch, follow_submitted, print_summary, run_many, run_many_jobs,
    run_quietly, run_with_follow_ups,
};
pub use one::{run_job, run_modify, run_one, run_op, run_query};
pub(crate) use plan::{change_line, plain_change_lines};
pub use progress::{JobEnd, follow, follow_briefly, is_success, job_error_message};
pub use status_line::{BatchPosition, LocalProgress};
