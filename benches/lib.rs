//! Benchmarks that compare Gantry with a baseline, the *peer*, measured in the same run.
//!
//! Each benchmark has its own file and is listed in [`BENCHMARKS`]. It runs Gantry and the peer in
//! short interleaved passes, so that machine load and clock drift affect both alike. The result is
//! the median of the per-pass ratios. The programs under test are taken from the directory of the
//! harness binary. The benchmarks do not check correctness, and report only medians and
//! percentiles. `README.md` says how `RESULTS.md` is generated from them.

mod against;
mod apply;
mod backups;
mod bare_voters;
mod changing_guest;
mod child;
mod clone;
mod config_write;
mod control_plane;
mod daemon_fixture;
mod disk_copy;
mod distant_copy;
mod earlier;
mod evacuation;
mod fair_queue;
mod firewall;
mod fsync_floor;
mod ganeti;
mod generated_cluster;
mod growth;
mod guests;
mod harness;
mod idle_actor;
mod jobs;
mod large;
mod launch;
mod lists;
mod local_ask;
mod local_fixture;
mod local_tell;
mod locks_1000;
mod lower_bounds;
mod migration;
mod placement;
mod private_network;
mod quinn_peer;
mod remote_ask;
mod replayed_qemu;
mod replicas;
mod results;
mod scale;
mod snapshot;
mod start_stop;
mod steady;
mod submitters;
mod takeover;
mod timed_jobs;
mod udp_peer;
mod virtual_cluster;
mod voters;
mod voters_fixture;

pub use against::compare_builds;
pub use child::serve;
pub use harness::{Benchmark, Budget, ClusterSize, Figure, Options, Report};
pub use results::{ResultsDir, RunRecord};

/// All benchmarks, in the order in which they run.
pub const BENCHMARKS: &[Benchmark] = &[
    Benchmark { name: "control_plane", run: control_plane::run },
    Benchmark { name: "lower_bounds", run: lower_bounds::run },
    Benchmark { name: "local_tell", run: local_tell::run },
    Benchmark { name: "local_ask", run: local_ask::run },
    Benchmark { name: "idle_actor", run: idle_actor::run },
    Benchmark { name: "remote_ask", run: remote_ask::run },
    Benchmark { name: "locks_1000", run: locks_1000::run },
    Benchmark { name: "jobs", run: jobs::run },
    Benchmark { name: "fair_queue", run: fair_queue::run },
    Benchmark { name: "lists", run: lists::run },
    Benchmark { name: "apply", run: apply::run },
    Benchmark { name: "config_write", run: config_write::run },
    Benchmark { name: "takeover", run: takeover::run },
    Benchmark { name: "voters", run: voters::run },
    Benchmark { name: "snapshot", run: snapshot::run },
    Benchmark { name: "steady", run: steady::run },
    Benchmark { name: "large", run: large::run },
    Benchmark { name: "scale", run: scale::run },
    Benchmark { name: "growth", run: growth::run },
    Benchmark { name: "disk_copy", run: disk_copy::run },
    Benchmark { name: "distant_copy", run: distant_copy::run },
    Benchmark { name: "clone", run: clone::run },
    Benchmark { name: "firewall", run: firewall::run },
    Benchmark { name: "private_network", run: private_network::run },
    Benchmark { name: "guests", run: guests::run },
    Benchmark { name: "launch", run: launch::run },
    Benchmark { name: "migration", run: migration::run },
    Benchmark { name: "evacuation", run: evacuation::run },
    Benchmark { name: "start_stop", run: start_stop::run },
    Benchmark { name: "backups", run: backups::run },
    Benchmark { name: "replicas", run: replicas::run },
    Benchmark { name: "from_image", run: guests::run_from_image },
    Benchmark { name: "earlier", run: earlier::run },
    Benchmark { name: "ganeti", run: ganeti::run },
    Benchmark { name: "placement", run: placement::run },
];
