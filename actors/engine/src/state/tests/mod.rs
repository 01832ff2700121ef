//! Tests of the replicated state, and a sample cluster that other tests of this crate share.

mod config_history;
mod membership;
mod replica_model;
pub(crate) mod sample;
mod writers;

mod acme;
mod config;
mod difference;
mod find;
mod history;
mod jobs;
mod level;
mod replicas;
mod second_factors;
mod secrets;
mod tags;
mod tasks;
mod transitions;
mod trust;
mod workflows;
