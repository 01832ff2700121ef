//! Takes over a running Ganeti cluster, and hands it back.

mod config;
mod report;
