//! Tests of the replicated state, and a sample cluster that other tests of this crate share.

mod replica_model;
pub(crate) mod sample;

mod config;
mod difference;
mod fencing;
mod find;
mod history;
mod holders;
mod jobs;
mod level;
mod past;
mod replicas;
mod secrets;
mod tags;
mod transitions;
mod trust;
mod watcher;
