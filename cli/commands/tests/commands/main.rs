//! Runs the commands in process against a scripted cluster.
//!
//! The expected output is in `snapshots/`. Use `cargo insta review` to inspect and accept changes.

mod actors;
mod cluster;
mod console;
mod dialect;
mod docs;
mod error_format;
mod error_messages;
mod failures;
mod fake_cluster;
mod fake_diagnostics;
mod fake_instances;
mod fake_machine;
mod fake_model;
mod fake_tables;
mod fake_unbalanced;
mod fake_workflows;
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
mod samples;
mod sequences;
mod state;
mod tags;
mod top;
mod values;
mod workflow;
mod yaml;
