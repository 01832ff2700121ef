//! Benchmarks that compare Gantry with a baseline, the *peer*, measured in the same run.
//!
//! Each benchmark has its own file and is listed in [`QUESTIONS`]. It runs Gantry and the peer in
//! short interleaved passes, so that machine load and clock drift affect both alike. The result is
//! the median of the per-pass ratios. The programs under test are taken from the directory of the
//! harness binary. The benchmarks do not check correctness, and report only medians and
//! percentiles. `RESULTS.md` holds the latest figures.

mod backups;
mod child;
mod config_write;
mod daemon_rig;
mod disk_copy;
mod earlier;
mod fair_queue;
mod fsync_floor;
mod ganeti;
mod guests;
mod harness;
mod idle_actor;
mod jobs;
mod large;
mod lists;
mod local_ask;
mod local_rig;
mod local_tell;
mod locks_1000;
mod made_cluster;
mod placement;
mod quinn_peer;
mod remote_ask;
mod snapshot;
mod steady;
mod submitters;
mod takeover;
mod timed_jobs;
mod udp_peer;
mod voters;
mod voters_rig;

pub use child::serve;
pub use harness::{Budget, Figure, Options, Question, Report};

/// All benchmarks, in the order in which they run.
pub const QUESTIONS: &[Question] = &[
    Question { name: "local_tell", run: local_tell::run },
    Question { name: "local_ask", run: local_ask::run },
    Question { name: "idle_actor", run: idle_actor::run },
    Question { name: "remote_ask", run: remote_ask::run },
    Question { name: "locks_1000", run: locks_1000::run },
    Question { name: "jobs", run: jobs::run },
    Question { name: "fair_queue", run: fair_queue::run },
    Question { name: "lists", run: lists::run },
    Question { name: "config_write", run: config_write::run },
    Question { name: "takeover", run: takeover::run },
    Question { name: "voters", run: voters::run },
    Question { name: "snapshot", run: snapshot::run },
    Question { name: "steady", run: steady::run },
    Question { name: "large", run: large::run },
    Question { name: "disk_copy", run: disk_copy::run },
    Question { name: "guests", run: guests::run },
    Question { name: "backups", run: backups::run },
    Question { name: "from_image", run: guests::from_image },
    Question { name: "earlier", run: earlier::run },
    Question { name: "ganeti", run: ganeti::run },
    Question { name: "placement", run: placement::run },
];
