//! Runs the commands in process against a scripted cluster.
//!
//! The expected output is in `snapshots/`. Use `cargo insta review` to inspect and accept changes.

mod cluster;
mod console;
mod docs;
mod fake_cluster;
mod fake_inside;
mod fake_machine;
mod fake_model;
mod fake_tables;
mod fake_uneven;
mod gateway;
mod group;
mod harness;
mod help;
mod installation;
mod instance;
mod job;
mod local;
mod node;
mod opcode_files;
mod placement;
mod power;
mod refusal;
mod refusals;
mod samples;
mod state;
mod tags;
mod top;
mod troubles;
mod values;
mod yaml;
