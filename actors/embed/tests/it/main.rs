//! Tests of embedded clusters, whose nodes are real and run in the test's process.
//!
//! The programs of the example project are included with their tests. `cargo xtask embedding`
//! builds them as an embedder would, which takes too long for every run.

mod cluster;
#[expect(clippy::print_stdout, reason = "an example shows what it does")]
#[path = "../../example/src/main.rs"]
mod first_instance;
mod guide;
#[expect(clippy::print_stdout, reason = "an example shows what it does")]
#[path = "../../example/src/bin/own_backends/main.rs"]
mod own_backends;
mod providers;
#[expect(clippy::print_stdout, reason = "an example shows what it does")]
#[path = "../../example/src/bin/three_nodes.rs"]
mod three_nodes;
